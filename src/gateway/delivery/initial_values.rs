//! Initial values: the current values of topics that a session has just selected.

use std::sync::Arc;

use crate::delivery::held_state::topic_walk::TopicWalk;
use crate::delivery::held_state::{GaveWay, HeldState};
use crate::delivery::interest::Interest;
use crate::delivery::item::{Item, wire_specification};
use crate::delivery::write_buffer::WriteBuffer;
use quorate_domain::id::{Index, Position};
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::record::Topic;
use quorate_domain::topic::specification::{Priority, Specification};
use quorate_protocol::topic::WireSpecification;

/// Items of one bulk stream, written page by page: topics of high priority first, of low priority
/// last, in path order within.
#[derive(Debug)]
pub(crate) struct InitialValues {
    view: HeldState,
    walk: TopicWalk,
    /// Topics that this interest always contained are known to the client; none: no topic is.
    before: Option<Arc<Interest>>,
    after: Arc<Interest>,
    /// Values that were set after this command come on the event stream; `None` if all values do.
    values_until: Option<Index>,
    /// Topics that were added after this are sent on the event stream.
    added_until: Option<Position>,
    class: Priority,
    low_seen: bool,
    specification: LastSpecification,
    count: u64,
    ended: bool,
}

impl InitialValues {
    /// Everything in `view` that `after` wants and `before` did not, or not at all times.
    #[must_use]
    pub(crate) fn new(
        view: HeldState,
        before: Option<Arc<Interest>>,
        after: Arc<Interest>,
    ) -> Self {
        let interests = (before.clone(), Arc::clone(&after));
        view.will_visit(move || ranges(interests.0.as_deref(), &interests.1));
        Self::of(view, before, after)
    }

    /// The topics that `after` added at an earlier position than `view` has. Their later changes follow as events. `view` must
    /// already hold the ranges of `after`.
    pub(crate) fn at(
        position: Position,
        view: HeldState,
        before: Arc<Interest>,
        after: Arc<Interest>,
    ) -> Self {
        Self { values_until: Some(position.index), ..Self::of(view, Some(before), after) }
            .added_until(position)
    }

    /// The same as [`new`](Self::new), for a `view` that already holds the ranges.
    pub(crate) fn of(view: HeldState, before: Option<Arc<Interest>>, after: Arc<Interest>) -> Self {
        // A pass for topics of high priority takes 0.16 s for a million others.
        let class = match view.has_high_priority() {
            true => Priority::High,
            false => Priority::Default,
        };
        Self {
            view,
            walk: TopicWalk::new(ranges(before.as_deref(), &after)),
            before,
            after,
            values_until: Some(Index(u64::MAX)),
            added_until: None,
            class,
            low_seen: false,
            specification: LastSpecification::default(),
            count: 0,
            ended: false,
        }
    }

    /// The last entry that the values know of.
    #[must_use]
    pub(crate) fn as_of(&self) -> u64 {
        self.view.applied()
    }

    /// Leaves out the values: their events come on the event stream.
    #[must_use]
    pub(crate) fn without_values(self) -> Self {
        Self { values_until: None, ..self }
    }

    /// Leaves out the topics that were added after `position`: they are sent on the event stream.
    #[must_use]
    pub(crate) fn added_until(self, position: Position) -> Self {
        Self { added_until: Some(position), ..self }
    }

    /// Appends the next items, and the end after the last; true when the end has been appended.
    pub(crate) fn write(&mut self, write_buffer: &mut WriteBuffer) -> Result<bool, GaveWay> {
        let Self { view, walk, before, after, values_until, added_until, .. } = self;
        let Self { class, low_seen, specification, count, ended, .. } = self;
        if *ended {
            return Ok(true);
        }
        let mut waiting = None;
        let more = walk.page(view, |topic| {
            let info = topic.info();
            let priority = info.specification.priority();
            *low_seen |= priority == Priority::Low;
            let is_known = before
                .as_ref()
                .is_some_and(|before| before.always_wanted(info) && before.names_as(after, info));
            let added = Position { index: info.added, ordinal: 0 };
            let is_announced = added_until.is_some_and(|until| added > until);
            let new = priority == *class && after.wants(info) && !is_known && !is_announced;
            if new {
                let without_value = values_until.is_none_or(|until| topic.version() > until);
                if !without_value && !write_buffer.admits(|| topic.value().map_or(0, |it| it.len()))
                {
                    waiting = Some(info.path.clone());
                    return false;
                }
                *count += 1;
                let renamed = after.renamed(info);
                let info = renamed.as_ref().unwrap_or(info);
                put_topic(topic, info, specification.of(info), without_value, write_buffer);
            }
            !write_buffer.is_full()
        })?;
        if let Some(path) = waiting {
            walk.revisit(path);
        }
        if more {
            return Ok(false);
        }
        let next = match class {
            Priority::High => Some(Priority::Default),
            Priority::Default if *low_seen => Some(Priority::Low),
            Priority::Default | Priority::Low => None,
        };
        if let Some(next) = next {
            *class = next;
            let ranges = ranges(before.as_deref(), after);
            *walk = TopicWalk::new(ranges);
            return Ok(false);
        }
        write_buffer.put(&Item::CurrentEnd { count: *count });
        *ended = true;
        Ok(true)
    }
}

/// Ranges of paths that contain the topics of `after` that `before` did not contain.
fn ranges(before: Option<&Interest>, after: &Interest) -> Vec<PathRange> {
    before.map_or_else(|| after.ranges(), |before| after.ranges_beyond(before))
}

/// The specification of the last topic, as it travels: most topics share a few.
#[derive(Debug, Default)]
struct LastSpecification(Option<(Arc<Specification>, WireSpecification)>);

impl LastSpecification {
    fn of(&mut self, info: &TopicInfo) -> &WireSpecification {
        let specification = &info.specification;
        let last = self.0.take().filter(|(last, _)| Arc::ptr_eq(last, specification));
        let made = || (Arc::clone(specification), wire_specification(specification));
        &self.0.insert(last.unwrap_or_else(made)).1
    }
}

/// Appends a topic, which the session knows as `info` says.
fn put_topic(
    topic: &Topic,
    info: &TopicInfo,
    specification: &WireSpecification,
    without_value: bool,
    write_buffer: &mut WriteBuffer,
) {
    let value = topic.value().filter(|_| !without_value);
    let version = value.map_or(Index(0), |_| topic.version());
    let headers = if value.is_some() { topic.headers() } else { &Headers::none() };
    let value = value.map(|value| &value[..]);
    write_buffer.put(&Item::Current { version, topic: info, specification, value, headers });
}
