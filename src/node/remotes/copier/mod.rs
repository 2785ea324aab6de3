//! Turns the events of another cluster into changes of the copied topics. Pure.
//!
//! A session of the link begins in one of two ways:
//!
//! - At the position up to which everything was copied. The other cluster names the topics that it still has from then,
//!   without their values, and sends all events after the position.
//! - With the present topics and their values, if there is no such position. They are compared with the copied ones, and
//!   only differences are written. The position is known when all of them have been.
//!
//! In both cases, what is in the branch and was not named does not exist there any more. A topic that was there at the
//! position and has no copy is [`missing`]: the link could not read it before.
//!
//! A topic and its initial value are copied in one step. Else the link could continue between the two, at a position after
//! which the value is not sent again.

mod missing;
mod specification;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use self::missing::Missing;
use self::specification::specification_of;
pub(super) use self::steps::Step;
use self::steps::Steps;
use quorate_client::{Event, ResetReason, Topic, UnsubscribeReason};
use quorate_domain::command::RemoteChange;
use quorate_domain::id::{Lineage, Position, TopicId};
use quorate_domain::limits::{PAGE_VISITS_MAX, REMOTE_TOPICS_MAX};
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::specification::Specification;
use quorate_domain::topic::tree::TopicTree;
use quorate_domain::topic::tree::remotes::SourcePosition;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::{self, TypedValue, ValueError};

/// Limit of topics that the other cluster sends and that are not copied: the client keeps each of them.
pub(super) const IGNORED_MAX: usize = REMOTE_TOPICS_MAX;
/// Entries of the other cluster's log without a change of its topics here, after which the position is recorded anyway:
/// the other cluster keeps its log for a limited time only.
const QUIET_ENTRIES_MAX: u64 = 10_000;

/// How the report of the topics that are not copied begins.
pub(super) const SKIPPED: &str = "topics not copied: ";
/// The most topics that the report names.
const SKIPPED_NAMED_MAX: usize = 3;

/// What an event asks of the link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Taken {
    /// Nothing more.
    Done,
    /// To be logged: the value is not legal here, and the copy keeps the one before.
    Refused {
        /// The copy.
        path: TopicPath,
        /// What is wrong with the value.
        error: ValueError,
    },
    /// All topics of the other cluster have been named, and all events up to this position were taken.
    AllNamed(Position),
    /// The session has lost its connection and cannot continue. Another one can, at the position:
    ///
    /// - Before all past events had come: topics are named again, before the removal of those that were at their paths.
    /// - While permissions changed there: the present topics would follow, without the values in between.
    Interrupted,
}

/// Why a session cannot be continued: a new one has to begin with the present topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum StartOver {
    #[error("the other cluster cannot continue at the position that was copied")]
    Reset,
    #[error("a topic there was deselected since the link is too slow for it")]
    TooSlow,
}

/// How the session has begun, until all topics have been named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// With the present topics.
    Present,
    /// With the events after a position.
    Past,
    /// All topics have been named.
    Live,
}

/// A topic that was named, and whose value may follow.
#[derive(Debug)]
struct Named {
    topic: TopicId,
    path: TopicPath,
    specification: Specification,
    /// With it, everything up to this position is copied.
    at: Option<Position>,
}

/// Turns the events of one session into steps.
#[derive(Debug)]
pub(super) struct Copier {
    branch: TopicPath,
    lineage: Lineage,
    phase: Phase,
    /// Past events come up to here. None: that is not known before all topics have been named.
    past_end: Option<Position>,
    position: Option<SourcePosition>,
    /// The session sees other topics than at the position.
    is_behind: bool,
    /// The copies of the topics that were named, until all have been.
    named: BTreeSet<TopicPath>,
    /// Topics there that are not copied.
    ignored: BTreeMap<TopicId, Arc<Topic>>,
    missing: Missing,
    last: Option<Named>,
    steps: Steps,
}

impl Copier {
    /// For a session that begins after `position`, or with the present topics.
    pub(super) fn new(
        branch: TopicPath,
        lineage: Lineage,
        position: Option<SourcePosition>,
    ) -> Self {
        let (phase, past_end) = match position {
            Some(_) => (Phase::Past, None),
            None => (Phase::Present, Some(Position::START)),
        };
        Self {
            branch,
            lineage,
            phase,
            past_end,
            position,
            is_behind: false,
            named: BTreeSet::new(),
            ignored: BTreeMap::new(),
            missing: Missing::since(position),
            last: None,
            steps: Steps::default(),
        }
    }

    /// Whether the steps have to be applied before more events are taken.
    pub(super) fn is_full(&self) -> bool {
        self.steps.are_full()
    }

    /// Whether more than `limit` topics are not copied.
    pub(super) fn ignores_more_than(&self, limit: usize) -> bool {
        self.ignored.len().max(self.missing.len()) > limit
    }

    /// The number of selected topics that are not copied, and the first of them with their reasons; none if all are copied.
    pub(super) fn skipped(&self) -> Option<String> {
        let explained = |topic: &Arc<Topic>| {
            let reason = if topic.id.is_local() {
                "is not replicated"
            } else if self.contains_branch(&topic.path) {
                "contains the link's branch"
            } else if topic.topic_type.is_none() {
                "has an unknown type"
            } else {
                "is too long"
            };
            format!("{} {reason}", topic.path)
        };
        let first: Vec<_> = self.ignored.values().take(SKIPPED_NAMED_MAX).map(explained).collect();
        let count = self.ignored.len();
        (count > 0).then(|| format!("{SKIPPED}{count}; {}", first.join("; ")))
    }

    /// The steps so far.
    pub(super) fn take_steps(&mut self) -> Vec<Step> {
        self.steps.take()
    }

    /// Takes the next event. `topics` are those of this cluster when the last steps had been applied.
    pub(super) fn event(&mut self, event: Event, topics: &TopicTree) -> Result<Taken, StartOver> {
        // What is not replicated there differs from node to node.
        let is_local = event.topic().is_some_and(|topic| topic.id.is_local());
        if is_local || event.position().index.is_local() {
            self.ignore(&event);
            return Ok(Taken::Done);
        }
        self.missing.follow(&event);
        if let Event::Value { topic, initial: true, value, headers, .. } = &event
            && let Some(named) = self.last.take_if(|named| named.topic == topic.id)
        {
            if self.is_copied(&named, value.as_ref(), headers, topics) {
                return Ok(Taken::Done);
            }
            let Named { path, specification, at, .. } = named;
            // Which event of its command has set the value is not known.
            let at = at.map(|at| Position { ordinal: u32::MAX, ..at });
            let add = RemoteChange::Add { path, specification, is_empty: false };
            let options = options(false, false, headers);
            return Ok(self.set(vec![add], topic, value.clone(), options, at));
        }
        self.no_value_follows(topics);
        match event {
            Event::Subscribed { position, topic } => self.name(position, &topic, topics),
            Event::Value { position, topic, value, initial, headers, transient } => {
                let options = options(!initial && !transient, transient, &headers);
                let at = (!initial).then_some(position);
                // A transient value is not the one that a missing topic has.
                let add = if transient { None } else { self.add_missing(&topic) };
                return Ok(self.set(add.into_iter().collect(), &topic, value, options, at));
            }
            Event::Unsubscribed { reason: UnsubscribeReason::BackPressure, .. } => {
                return Err(StartOver::TooSlow);
            }
            Event::Unsubscribed { position, topic, .. } => {
                self.ignored.remove(&topic.id);
                self.missing.remove(&topic.path);
                if let Some(path) = self.path_of(&topic) {
                    self.named.remove(&path);
                    // The session sees other topics. With the position after a part of them, the next session would take
                    // the copies that remain for what it sees at their paths.
                    let is_part = is_of_no_event(position);
                    self.is_behind |= is_part;
                    self.push(vec![RemoteChange::Remove { path }], (!is_part).then_some(position));
                }
            }
            Event::Progress { position } => self.keep_up(position),
            Event::Reset { reason: ResetReason::SelectionsChanged, .. }
                if self.phase == Phase::Live =>
            {
                return Ok(Taken::Interrupted);
            }
            Event::Reset { .. } => return Err(StartOver::Reset),
            Event::Moved { position, .. } if self.is_past(position) => {
                return Ok(Taken::Interrupted);
            }
            Event::Current { position } if self.phase != Phase::Live => {
                return Ok(Taken::AllNamed(position));
            }
            _ => {}
        }
        Ok(Taken::Done)
    }

    /// The last event was the last one for now, or something else than an initial value follows it: a topic that it has
    /// named has no value.
    pub(super) fn no_value_follows(&mut self, topics: &TopicTree) {
        if let Some(named) = self.last.take()
            && !self.is_copied(&named, None, &Headers::none(), topics)
        {
            let Named { path, specification, at, .. } = named;
            // A past event may follow at the same position: a topic that is gone by now is named right before its first.
            let is_past = at.is_some_and(|at| self.is_past(at));
            self.is_behind |= is_past;
            let add = RemoteChange::Add { path, specification, is_empty: true };
            self.push(vec![add], at.filter(|_| !is_past));
        }
    }

    /// Whether past events may follow this position.
    fn is_past(&self, position: Position) -> bool {
        self.past_end.is_none_or(|end| position < end)
    }

    /// An event of topics that are not replicated there.
    fn ignore(&mut self, event: &Event) {
        match event {
            Event::Subscribed { topic, .. } => {
                self.ignored.insert(topic.id, Arc::clone(topic));
            }
            Event::Unsubscribed { topic, .. } => {
                self.ignored.remove(&topic.id);
            }
            // Another node serves the session.
            Event::Reset { .. } => self.ignored.retain(|topic, _| !topic.is_local()),
            _ => {}
        }
    }

    /// Nothing has changed here up to this position.
    fn keep_up(&mut self, position: Position) {
        let entries = if self.is_behind { 0 } else { QUIET_ENTRIES_MAX };
        let is_far =
            |known: SourcePosition| position.index.entry() > known.position.index.entry() + entries;
        if self.phase == Phase::Live && self.position.is_some_and(is_far) {
            self.is_behind = false;
            self.position = Some(SourcePosition { lineage: self.lineage, position });
            self.steps.push_position(self.position);
        }
    }

    /// A topic is subscribed.
    fn name(&mut self, position: Position, topic: &Arc<Topic>, topics: &TopicTree) {
        let (Some(path), Some(specification)) = (self.path_of(topic), specification_of(topic))
        else {
            self.ignored.insert(topic.id, Arc::clone(topic));
            return;
        };
        if self.phase != Phase::Live {
            // As many as may be copied, since a step with more is refused.
            self.named.insert(path.clone());
        }
        // The topic was there when the session began.
        let is_old = is_of_no_event(position);
        if self.phase == Phase::Past && is_old {
            let copy = topics.written_at(&path);
            if copy.is_none_or(|copy| *copy.info().specification != specification) {
                self.missing.insert(topic.path.clone());
            }
            return;
        }
        let at = (!is_old).then_some(position);
        self.last = Some(Named { topic: topic.id, path, specification, at });
    }

    /// Whether the copy of a topic that was named is there, and has its value.
    fn is_copied(
        &self,
        named: &Named,
        value: Option<&Bytes>,
        headers: &Headers,
        topics: &TopicTree,
    ) -> bool {
        let copy = topics.written_at(&named.path).filter(|_| !self.steps.change(&named.path));
        copy.is_some_and(|copy| {
            *copy.info().specification == named.specification
                && copy.value() == value
                && copy.headers() == headers
        })
    }

    /// Sets a copy, after these changes and in one step with them.
    fn set(
        &mut self,
        mut changes: Vec<RemoteChange>,
        topic: &Topic,
        bytes: Option<Bytes>,
        options: UpdateOptions,
        at: Option<Position>,
    ) -> Taken {
        let (Some(path), Some(value_type)) = (self.path_of(topic), topic.topic_type) else {
            if let Some(position) = at {
                self.keep_up(position);
            }
            return Taken::Done;
        };
        // The other cluster may have other limits.
        if let Err(error) = value::check(value_type, bytes.as_deref()) {
            self.push(changes, at);
            return Taken::Refused { path, error };
        }
        let value = TypedValue { value_type, bytes };
        changes.push(RemoteChange::Set { path, value, options });
        self.push(changes, at);
        Taken::Done
    }

    /// The path of a topic's copy. None if it would be too long, or if the topic's own path contains the branch.
    fn path_of(&self, topic: &Topic) -> Option<TopicPath> {
        if self.contains_branch(&topic.path) {
            return None;
        }
        TopicPath::parse(&format!("{}/{}", self.branch.as_str(), topic.path.as_str())).ok()
    }

    /// Such a topic may be a copy of what is here, and clusters that copy each other would make copies of copies without end.
    fn contains_branch(&self, path: &TopicPath) -> bool {
        let branch = self.branch.as_str();
        let mut ends =
            successors(Some(path.as_str()), |end| end.split_once('/').map(|(_, end)| end));
        ends.any(|end| {
            end.strip_prefix(branch).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }

    /// Adds changes, which are applied in one step. `at`: with them, everything up to this position is copied.
    fn push(&mut self, changes: Vec<RemoteChange>, at: Option<Position>) {
        if let Some(position) = at.filter(|_| self.phase != Phase::Present) {
            let newest = self.position.map_or(position, |known| known.position.max(position));
            self.position = Some(SourcePosition { lineage: self.lineage, position: newest });
        }
        self.steps.push(changes, self.position);
    }

    /// Removes the copies of topics that were not named, from a path on: one page of them. Gives the start of the next
    /// page.
    pub(super) fn remove_unnamed(
        &mut self,
        topics: &TopicTree,
        from: Option<TopicPath>,
    ) -> Option<TopicPath> {
        let start = from.map_or(Bound::Unbounded, Bound::Included);
        let rest = PathRange::new(start, Bound::Unbounded);
        let copies = topics.range(PathRange::below(&self.branch).intersection(&rest));
        for (visits, copy) in copies.map(|topic| topic.info()).enumerate() {
            if visits == PAGE_VISITS_MAX || self.is_full() {
                return Some(copy.path.clone());
            }
            if !copy.is_reference() && !self.named.contains(&copy.path) {
                self.push(vec![RemoteChange::Remove { path: copy.path.clone() }], None);
            }
        }
        None
    }

    /// The copies are the topics of the other cluster, as of this position at least. Past events come up to `past_end`,
    /// if that is known.
    pub(super) fn all_copied(&mut self, position: Position, past_end: Option<Position>) {
        let began = std::mem::replace(&mut self.phase, Phase::Live);
        self.past_end = past_end;
        self.named = BTreeSet::new();
        if began == Phase::Present {
            self.position = Some(SourcePosition { lineage: self.lineage, position });
            self.steps.push_position(self.position);
        }
    }
}

/// No event has this number: what comes at such a position is about the session, and not from the log.
fn is_of_no_event(position: Position) -> bool {
    position.ordinal == u32::MAX
}

fn options(always: bool, transient: bool, headers: &Headers) -> UpdateOptions {
    UpdateOptions { always, transient, headers: headers.clone() }
}
