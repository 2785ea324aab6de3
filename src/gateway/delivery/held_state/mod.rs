//! Versions of the state that are kept for clients while they read them.
//!
//! A clone of the state costs nothing at first, but it keeps everything in memory that is replaced afterwards. So a clone
//! that waits for a client is a [`HeldState`]. The node's keeper (`keeper.rs`) estimates their memory (`ledger.rs`), and
//! takes a state away when there is too much. That needs no help from the task that holds it, which may be waiting for a
//! socket.

pub(crate) mod keeper;
mod ledger;
pub mod topic_walk;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use quorate_domain::id::Index;
use quorate_domain::machine::Machine;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::record::Topic;
use quorate_runtime::telemetry::metrics;

/// A reader that needs no more topics than this keeps them when it gives the state up, and notices nothing.
const PART_TOPICS_MAX: usize = 4_096;
/// The most memory of these topics.
const PART_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The state at one entry, until the node needs its memory. Clones share it.
#[derive(Debug, Clone)]
pub struct HeldState(Arc<Hold>);

/// The node has released a held state before its reader had finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node has no memory for the state that the client was reading")]
pub struct GaveWay;

/// How much a reader depends on its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Without this state it has to start over.
    Exact,
    /// It can continue on a newer state.
    Preferred,
}

#[derive(Debug)]
struct Hold {
    applied: u64,
    has_high_priority: bool,
    content: Mutex<Content>,
    /// Bytes that the reader has passed.
    progress: AtomicU64,
    released: Notify,
}

#[derive(Debug)]
enum Content {
    Whole(Box<Whole>),
    /// All topics that the reader visits, in path order.
    Part(Vec<Topic>),
    Released,
}

#[derive(Debug)]
struct Whole {
    view: Machine,
    /// Together they cover all that the reader visits. Empty if that is not known.
    scopes: Vec<Scope>,
}

/// Computes ranges of paths. Most states are never asked for them.
struct Scope(Box<dyn Fn() -> Vec<PathRange> + Send>);

/// What is left of a state that had to be given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Left {
    Part { topics: u64, bytes: u64 },
    Nothing,
}

impl HeldState {
    /// A state that no keeper knows yet.
    fn new(view: Machine) -> Self {
        metrics::state_held(true);
        let (applied, has_high_priority) = (view.applied(), view.topics().has_high_priority());
        let whole = Box::new(Whole { view, scopes: Vec::new() });
        Self::of(applied, has_high_priority, Content::Whole(whole))
    }

    /// A state without topics, which takes no memory.
    pub(crate) fn empty() -> Self {
        Self::of(0, false, Content::Part(Vec::new()))
    }

    fn of(applied: u64, has_high_priority: bool, content: Content) -> Self {
        let (content, progress) = (Mutex::new(content), AtomicU64::new(0));
        Self(Arc::new(Hold {
            applied,
            has_high_priority,
            content,
            progress,
            released: Notify::new(),
        }))
    }

    /// The newest entry that the state has applied.
    pub(crate) fn applied(&self) -> u64 {
        self.0.applied
    }

    /// Whether any topic has high priority.
    pub(crate) fn has_high_priority(&self) -> bool {
        self.0.has_high_priority
    }

    /// Whether a walk over the state can find a topic.
    pub(crate) fn contains(&self, topic: &TopicInfo) -> bool {
        self.version_of(topic).is_some()
    }

    /// The version of a topic that a walk over the state can find.
    pub(crate) fn version_of(&self, topic: &TopicInfo) -> Option<Index> {
        match &*self.0.content() {
            Content::Whole(whole) => whole.view.topic(topic.id).map(Topic::version),
            Content::Part(part) => {
                let place = part.partition_point(|it| it.info().path < topic.path);
                part.get(place).filter(|it| it.info().id == topic.id).map(Topic::version)
            }
            Content::Released => None,
        }
    }

    /// Declares ranges that will be visited. If one walk over the state declares its ranges, all have to.
    pub(crate) fn will_visit(&self, ranges: impl Fn() -> Vec<PathRange> + Send + 'static) {
        let mut content = self.0.content();
        match &mut *content {
            Content::Whole(whole) => whole.scopes.push(Scope(Box::new(ranges))),
            // The part was chosen without these ranges.
            Content::Part(_) | Content::Released => *content = Content::Released,
        }
    }

    /// Counts bytes that the reader has passed. Readers that pass few give way first.
    pub(crate) fn add_progress(&self, bytes: usize) {
        self.0.progress.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Whether the node has released the state.
    pub(crate) fn is_released(&self) -> bool {
        matches!(*self.0.content(), Content::Released)
    }

    /// Completes when the node has released the state. For one caller only.
    pub(crate) async fn released(&self) {
        self.0.released.notified().await;
    }
}

#[cfg(test)]
impl From<Machine> for HeldState {
    fn from(view: Machine) -> Self {
        Self::new(view)
    }
}

impl Hold {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock()
    }

    /// Reduces a whole state to the reader's topics if they are few, and releases anything else. Adds the topics that it
    /// looks at to `visits`.
    fn give_way(&self, visits: &mut usize) -> Left {
        let mut content = self.content();
        let part = match &*content {
            Content::Whole(whole) => whole.part(visits),
            Content::Part(_) | Content::Released => None,
        };
        let left = part.as_ref().map_or(Left::Nothing, |part| Left::Part {
            topics: part.len() as u64,
            bytes: part.iter().map(Topic::bytes).sum::<usize>() as u64,
        });
        let former =
            std::mem::replace(&mut *content, part.map_or(Content::Released, Content::Part));
        // Freeing a large state takes long, and the reader must not wait for that.
        drop(content);
        drop(former);
        if left == Left::Nothing {
            metrics::reader_gave_way();
            self.released.notify_one();
        }
        left
    }

    /// The memory of the kept topics that `present` does not share.
    fn replaced_bytes(&self, present: &Machine, visits: &mut usize) -> u64 {
        let Content::Part(part) = &*self.content() else { return 0 };
        *visits += part.len();
        let identity = |topic: &Topic| (Arc::as_ptr(topic.info()), topic.version());
        let is_replaced = |topic: &&Topic| {
            present.topics().get(topic.info().id).map(identity) != Some(identity(topic))
        };
        part.iter().filter(is_replaced).map(Topic::bytes).sum::<usize>() as u64
    }
}

impl Whole {
    /// The topics that the reader visits; `None` if they are too many, or not known.
    fn part(&self, visits: &mut usize) -> Option<Vec<Topic>> {
        if self.scopes.is_empty() {
            return None;
        }
        let ranges = PathRange::merged(self.scopes.iter().flat_map(|scope| scope.0()).collect());
        *visits += ranges.len();
        let (mut part, mut bytes) = (Vec::new(), 0);
        for topic in ranges.into_iter().flat_map(|range| self.view.topics().range(range)) {
            *visits += 1;
            bytes += topic.bytes();
            if part.len() == PART_TOPICS_MAX || bytes > PART_BYTES_MAX {
                return None;
            }
            part.push(topic);
        }
        Some(part.into_iter().cloned().collect())
    }
}

impl Drop for Whole {
    fn drop(&mut self) {
        metrics::state_held(false);
    }
}

impl fmt::Debug for Scope {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Scope")
    }
}
