//! All work queues of the cluster.

use std::sync::Arc;

use imbl::OrdMap;
use smol_str::SmolStr;

use super::{Definition, Job, Queue};
use crate::context::Context;
use crate::limits::{Limit, PAGE_ITEMS_MAX};
use crate::outcome::Rejection;
use crate::selector::SegmentIndex;
use crate::topic::path::TopicPath;

/// The queues by name.
#[derive(Debug, Clone, Default)]
pub struct QueueTable {
    by_name: OrdMap<SmolStr, Arc<Queue>>,
    by_segments: SegmentIndex,
    bytes: u64,
    /// The part of `bytes` for the jobs of wills and removal policies.
    cluster_bytes: u64,
}

impl QueueTable {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Queue> {
        self.by_name.get(name).map(|it| &**it)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Queue> {
        self.by_name.values().map(|it| &**it)
    }

    pub fn selecting(&self, path: &TopicPath) -> impl Iterator<Item = &Queue> {
        let candidates =
            self.by_segments.candidates(path.as_str()).filter_map(|name| self.get(name));
        candidates.filter(|it| it.definition.selector.matches(path))
    }

    /// The queues in which a lease, a backoff or a delay has ended.
    pub fn due(&self, log_time_ms: u64, wall_time_ms: u64) -> impl Iterator<Item = &Queue> {
        self.iter().filter(move |it| it.next_due(log_time_ms, wall_time_ms).is_some())
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn pool_bytes(&self, is_by_cluster: bool) -> u64 {
        if is_by_cluster { self.cluster_bytes } else { self.bytes - self.cluster_bytes }
    }

    pub(crate) fn hash(&self) -> u64 {
        self.iter().map(Queue::hash).fold(0, u64::wrapping_add)
    }

    pub(crate) fn change<T>(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Queue) -> T,
    ) -> Option<T> {
        let queue = Arc::make_mut(self.by_name.get_mut(name)?);
        self.bytes -= queue.bytes();
        self.cluster_bytes -= queue.pool(true).total.bytes;
        let result = change(queue);
        self.bytes += queue.bytes();
        self.cluster_bytes += queue.pool(true).total.bytes;
        Some(result)
    }

    /// Moves one page of due jobs on, which the queues share equally. Returns `false` if none was due.
    pub(crate) fn advance(&mut self, context: &Context) -> bool {
        let due: Vec<SmolStr> = self
            .due(context.log_time_ms, context.wall_time_ms)
            .map(|it| it.name().into())
            .collect();
        for name in &due {
            self.change(name, |queue| queue.advance(PAGE_ITEMS_MAX / due.len(), context));
        }
        !due.is_empty()
    }

    /// Adds a queue, or changes its options. Returns `false` if it has these options already.
    pub(crate) fn put(&mut self, definition: Definition) -> Result<bool, Rejection> {
        match self.get(&definition.name) {
            Some(former) if *former.options() == definition.options => return Ok(false),
            Some(former)
                if former.options().order != definition.options.order
                    && !former.jobs.is_empty() =>
            {
                return Err(Rejection::QueueNotEmpty);
            }
            Some(_) => {}
            None => Limit::Queues.check(self.by_name.len() + 1)?,
        }
        self.check_overlap(&definition)?;
        let definition = Arc::new(definition);
        let mut queue =
            self.remove(&definition.name).unwrap_or_else(|| Queue::new(Arc::clone(&definition)));
        queue.definition = definition;
        self.insert(queue);
        Ok(true)
    }

    /// Queues that share a path all overlap each other, so a queue that overlaps too few others cannot be one of too many.
    fn check_overlap(&self, new: &Definition) -> Result<(), Rejection> {
        let others =
            self.iter().filter(|it| it.name() != new.name).map(|it| &it.definition.pattern);
        let mut suspects: Vec<_> = others.filter(|it| it.overlaps(&new.pattern)).collect();
        while !suspects.is_empty() {
            let former = suspects.clone();
            suspects.retain(|it| {
                former.iter().filter(|other| it.overlaps(other)).count()
                    >= Limit::OverlappingQueues.fixed()
            });
            if suspects.len() == former.len() {
                return Err(Limit::OverlappingQueues.exceeded().into());
            }
        }
        Ok(())
    }

    fn insert(&mut self, queue: Queue) {
        self.by_segments.insert(queue.name(), queue.definition.pattern.segments());
        self.bytes += queue.bytes();
        self.cluster_bytes += queue.pool(true).total.bytes;
        self.by_name.insert(queue.name().into(), Arc::new(queue));
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Queue> {
        let queue = Arc::unwrap_or_clone(self.by_name.remove(name)?);
        self.by_segments.remove(name, queue.definition.pattern.segments());
        self.bytes -= queue.bytes();
        self.cluster_bytes -= queue.pool(true).total.bytes;
        Some(queue)
    }

    /// Reads the item of a queue. A snapshot has them in the order of their names.
    pub(crate) fn restore_queue(&mut self, bytes: &[u8]) -> Option<()> {
        let is_next = |queue: &Queue| {
            self.by_name.get_max().is_none_or(|(last, _)| last.as_str() < queue.name())
        };
        self.insert(Queue::decode(bytes).filter(is_next)?);
        Some(())
    }

    /// Reads the item of a job, which belongs to the queue before it.
    pub(crate) fn restore_job(&mut self, bytes: &[u8]) -> Option<()> {
        let (name, queue) = self.by_name.get_max()?;
        let job = Job::decode(bytes).filter(|it| queue.job(it.content.position).is_none())?;
        self.change(&name.clone(), |queue| queue.insert(job))
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        if self.bytes != self.iter().map(Queue::bytes).sum::<u64>() {
            return Err("the size of the queues is stale");
        }
        self.iter().try_for_each(Queue::check)
    }
}
