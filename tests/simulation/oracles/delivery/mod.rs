//! Every event stream equals the journal: for each topic that it introduces, it has every value
//! that the log publishes from there on, once and in order, across all nodes that serve it; and
//! topics are added and removed in it as in the log.
//!
//! The journal is what [replaying](crate::replay) the log emits, so an update that changes nothing
//! is in no stream. Values of conflatable topics may be skipped where the stream says so. A reset
//! must have a possible reason, and the values after it must be current. The topics of views are
//! topics like all others here: what replaying the log derives. No value follows the loss of the permission to read it;
//! the last ones before it may be missing.

mod planted_faults;

use std::collections::BTreeMap;

use quorate::client::{ResetReason, UnsubscribeReason};
use quorate::domain::effect::{Effect, SessionChange};
use quorate::domain::id::{Index, Position, TopicId};
use quorate::domain::machine::Machine;
use quorate::domain::security::permission::PathPermission;
use quorate::domain::selector::Selector;
use quorate::domain::topic::specification::Conflation;

use super::Violation;
use crate::history::{Delivered, Delivery, History, Stream};
use crate::replay::{Replay, TopicLife};

const NAME: &str = "streams are the journal's";
/// The branch that some sessions may not read at some times.
const SECURED: &str = "s/";
/// Deliveries that a violation shows.
const EARLIER_MAX: usize = 12;

pub(crate) fn check(history: &History, replay: &Replay) -> Result<(), Violation> {
    let is_purged = history.logs.iter().any(|view| view.first > 1);
    for stream in &history.streams {
        let selector = Selector::parse(&stream.selector).map_err(|error| {
            Violation::new(NAME, format!("{stream} has no legal selector: {error}"))
        })?;
        let acknowledged = history
            .operations
            .iter()
            .filter(|operation| operation.answered.is_some_and(|at| at < stream.opened))
            .filter_map(|operation| operation.index())
            .max();
        // The reason of a dropped stream may not have been delivered.
        let sent = |delivery: &Delivery| matches!(delivery.event, Delivered::Lagged { .. });
        let lagged = stream.closed.is_some() || stream.deliveries.iter().any(sent);
        let mut reader = Reader {
            stream,
            lagged,
            replay,
            selector,
            is_purged,
            acknowledged: acknowledged.unwrap_or_default(),
            topics: BTreeMap::new(),
            marks: Marks::default(),
        };
        let mut before = None;
        for (place, delivery) in stream.deliveries.iter().enumerate() {
            reader.take(delivery, before).map_err(|text| {
                let earlier = around(stream, place);
                Violation::new(NAME, format!("{stream}: {delivery}: {text}{earlier}"))
            })?;
            before = Some(delivery);
        }
        if history.ending.is_some() && stream.closed.is_none() {
            reader.rests().map_err(|text| {
                let earlier = around(stream, stream.deliveries.len());
                Violation::new(NAME, format!("{stream}: at rest: {text}{earlier}"))
            })?;
        }
    }
    Ok(())
}

/// The last events of a stream before a place, the last ones of the same topic, and every move, reset and lag.
fn around(stream: &Stream, place: usize) -> String {
    let topic_of = |event: &Delivered| match event {
        Delivered::Value { topic, .. }
        | Delivered::Subscribed { topic, .. }
        | Delivered::Unsubscribed { topic, .. } => Some(*topic),
        _ => None,
    };
    let topic = stream.deliveries.get(place).and_then(|delivery| topic_of(&delivery.event));
    let sent = || stream.deliveries.iter().take(place).enumerate();
    let of_topic = sent().rev().filter(|(_, delivery)| topic_of(&delivery.event) == topic);
    let of_topic = of_topic.take(EARLIER_MAX).last().map_or(place, |(at, _)| at);
    let is_shown = |at: usize, event: &Delivered| match topic_of(event) {
        None => true,
        other => at + EARLIER_MAX >= place || other == topic && at >= of_topic,
    };
    let lines = sent()
        .filter(|(at, delivery)| is_shown(*at, &delivery.event))
        .map(|(_, delivery)| format!("\n    before: {delivery}"));
    lines.collect()
}

/// How far a stream has delivered one topic.
#[derive(Debug, Clone, Copy)]
enum Sent {
    /// It was introduced here, without a value.
    Introduced(Position),
    /// Its current value, which was published here. Later ones that it did not keep may be older than
    /// the subscription.
    Initial(Position),
    /// Every value up to here.
    Until(Position),
}

impl Sent {
    /// Whether this value of the topic had to follow.
    fn owes(self, life: &TopicLife, (at, _): &(Position, Option<i64>)) -> bool {
        !matches!(self, Self::Initial(_)) || !life.transient.contains(at)
    }
}

/// How far the stream as a whole has come.
#[derive(Debug, Default)]
struct Marks {
    /// The newest event other than an initial value.
    newest: Position,
    /// Where it last continued on another connection.
    moved: Option<Position>,
    /// Connections that it continued on since the last event.
    moves: usize,
    /// Where it was last reset.
    reset: Option<Position>,
    current: bool,
    values: usize,
}

struct Reader<'a> {
    stream: &'a Stream,
    replay: &'a Replay,
    selector: Selector,
    /// It reports somewhere that values were skipped.
    lagged: bool,
    /// Some node no longer held all of its log.
    is_purged: bool,
    /// The newest index that any client had received before the stream was opened.
    acknowledged: Index,
    topics: BTreeMap<TopicId, Sent>,
    marks: Marks,
}

impl<'a> Reader<'a> {
    fn life(&self, topic: TopicId) -> Result<&'a TopicLife, String> {
        self.replay.topics.get(&topic).ok_or_else(|| "the log has no such topic".to_owned())
    }

    fn take(&mut self, delivery: &Delivery, before: Option<&Delivery>) -> Result<(), String> {
        let position = delivery.position;
        match &delivery.event {
            Delivered::Subscribed { topic, path } => self.subscribed(*topic, path, position),
            Delivered::Value { topic, value, initial: true } => {
                let introduced = before.is_some_and(|before| {
                    matches!(&before.event, Delivered::Subscribed { topic: other, .. } if other == topic)
                });
                if !introduced {
                    return Err("an initial value without its topic's introduction".to_owned());
                }
                self.initial(*topic, position, *value)
            }
            Delivered::Value { topic, value, initial: false } => {
                self.value(*topic, position, *value)
            }
            Delivered::Unsubscribed { topic, reason } => {
                self.unsubscribed(*topic, position, *reason)
            }
            Delivered::Current => self.current(),
            Delivered::Reset { reason } => self.reset(position, *reason),
            Delivered::Lagged { .. } => Ok(()),
            Delivered::Moved => {
                self.marks.moved = Some(position);
                self.marks.moves += 1;
                Ok(())
            }
        }
    }

    /// Events of the event stream are in the order of their positions.
    fn in_order(&mut self, position: Position) -> Result<(), String> {
        if position < self.marks.newest {
            return Err(format!("comes after {}", self.marks.newest));
        }
        self.marks.newest = position;
        self.marks.moves = 0;
        Ok(())
    }

    fn subscribed(&mut self, topic: TopicId, path: &str, at: Position) -> Result<(), String> {
        let life = self.life(topic)?;
        if life.path != path || !self.selector.matches_str(path) {
            return Err(format!("{topic} is at {:?}, which is not selected", life.path));
        }
        if self.topics.contains_key(&topic) {
            return Err("is subscribed already".to_owned());
        }
        // An initial value has the index of its command only.
        if at.index < life.added.index {
            return Err(format!("the topic was added at {}", life.added));
        }
        self.topics.insert(topic, Sent::Introduced(at));
        Ok(())
    }

    fn initial(&mut self, topic: TopicId, at: Position, value: Option<i64>) -> Result<(), String> {
        let life = self.life(topic)?;
        // One command can set a topic more than once.
        let mut published = life.values.iter().filter(|(position, _)| position.index == at.index);
        let Some((position, _)) = published.clone().rfind(|(_, published)| *published == value)
        else {
            return Err(format!("the log publishes {:?} there", published.next_back()));
        };
        // Missed values are not repeated, so a start over contains nothing older than itself.
        let sent = Sent::Initial(*position);
        let newer = |reset| between(life, *position, reset).iter().find(|one| sent.owes(life, one));
        if let Some(reset) = self.marks.reset
            && let Some(newer) = newer(reset)
        {
            return Err(format!("is older than {newer:?}, which was there at the reset {reset}"));
        }
        self.topics.insert(topic, sent);
        Ok(())
    }

    fn value(&mut self, topic: TopicId, at: Position, value: Option<i64>) -> Result<(), String> {
        let life = self.life(topic)?;
        let Some(sent) = self.topics.get(&topic).copied() else {
            return Err("the topic is not subscribed".to_owned());
        };
        self.in_order(at)?;
        let published = life.values.iter().find(|(position, _)| *position == at);
        if published.is_none_or(|(_, published)| *published != value) {
            return Err(format!("the log publishes {published:?} there"));
        }
        let missed = match sent {
            Sent::Initial(until) | Sent::Until(until) if at <= until => {
                return Err(format!("was sent before, like everything up to {until}"));
            }
            Sent::Initial(until) | Sent::Until(until) => before(life, until, at),
            Sent::Introduced(introduced) => self.missed_first(life, introduced, at),
        };
        if let Some(missed) = missed.iter().find(|one| sent.owes(life, one)) {
            self.may_miss(life, *missed)?;
        }
        self.marks.values += 1;
        self.topics.insert(topic, Sent::Until(at));
        Ok(())
    }

    /// The missing event between the introduction of a topic without a value and its next event.
    ///
    /// Either it had no value then, and everything published later follows; or the stream had
    /// continued on another connection, and what was published after that follows. A topic that
    /// a command of others has given to the session lacks its earlier value if a newer one exists, but no later value.
    fn missed_first(
        &self,
        life: &'a TopicLife,
        introduced: Position,
        at: Position,
    ) -> &'a [(Position, Option<i64>)] {
        let known = life.values_until(introduced);
        let newest = known.last();
        let had_none = newest.is_none_or(|(_, value)| value.is_none());
        if had_none && at > introduced && before(life, introduced, at).is_empty() {
            return &[];
        }
        if self.is_changed_by_others(introduced.index) && known.len() < life.values.len() {
            return before(life, introduced, at);
        }
        match self.marks.moved {
            Some(moved) if newest.is_some_and(|(set, _)| *set > moved) => before(life, moved, at),
            _ if had_none => before(life, introduced, at),
            _ => known,
        }
    }

    /// Whether a command changes the session's selections from outside, or can change its access.
    fn is_changed_by_others(&self, command: Index) -> bool {
        let range = self.replay.command(command).map(|it| it.events.clone()).unwrap_or_default();
        self.replay.events[range].iter().any(|event| match &event.effect {
            Effect::SelectionsChanged { session, by_other, .. } => {
                *by_other && *session == self.stream.session
            }
            Effect::Session(changed) => {
                changed.session == self.stream.session
                    && matches!(changed.change, SessionChange::Changed { .. })
            }
            Effect::Configuration => true,
            _ => false,
        })
    }

    fn may_miss(&self, life: &TopicLife, missed: (Position, Option<i64>)) -> Result<(), String> {
        match life.conflation {
            Conflation::Always | Conflation::Unsubscribe => Ok(()),
            Conflation::Conflate if self.lagged => Ok(()),
            Conflation::Off | Conflation::Conflate => {
                Err(format!("{:?} at {} is missing before it", missed.1, missed.0))
            }
        }
    }

    fn may_read(&self, state: &Machine, path: &str) -> bool {
        state.session(self.stream.session).is_none_or(|session| {
            let rights = state.configuration().security().store().rights(session.roles());
            rights.may(PathPermission::ReadTopic, path)
        })
    }

    /// The session may not read a path in the state after this entry.
    fn is_denied(&self, entry: u64, path: &str) -> bool {
        self.replay.after(entry).is_some_and(|state| !self.may_read(state, path))
    }

    fn unsubscribed(
        &mut self,
        topic: TopicId,
        at: Position,
        reason: UnsubscribeReason,
    ) -> Result<(), String> {
        self.in_order(at)?;
        let life = self.life(topic)?;
        let Some(sent) = self.topics.remove(&topic) else {
            return Err("the topic is not subscribed".to_owned());
        };
        match reason {
            UnsubscribeReason::Removed if life.removed == Some(at) => {}
            // Its own deselection and a change by others may be passed on as one, with one reason.
            UnsubscribeReason::Requested | UnsubscribeReason::Control => {
                let state = self.replay.after(at.index.entry());
                let session = state.and_then(|state| state.session(self.stream.session));
                if session.is_some_and(|session| session.selections().matches_str(&life.path)) {
                    return Err("the session still selects the topic there".to_owned());
                }
            }
            UnsubscribeReason::Authorization => {
                let state = self.replay.after(at.index.entry());
                if state.is_some_and(|state| self.may_read(state, &life.path)) {
                    return Err("the session may still read the topic there".to_owned());
                }
                // The state before its entry counts too: the revocation may be a later command of the same one.
                if let Sent::Until(last) = sent
                    && (last.index.entry().saturating_sub(1)..=at.index.entry())
                        .all(|entry| self.is_denied(entry, &life.path))
                {
                    return Err(format!("the value at {last} was sent after the revocation"));
                }
            }
            UnsubscribeReason::BackPressure if life.conflation == Conflation::Unsubscribe => {
                return Ok(());
            }
            _ => return Err(format!("the topic was removed at {:?}", life.removed)),
        }
        let missed = match sent {
            Sent::Initial(until) | Sent::Until(until) => between(life, until, at),
            Sent::Introduced(introduced) => self.missed_first(life, introduced, at),
        };
        let Some(missed) = missed.iter().find(|one| sent.owes(life, one)) else { return Ok(()) };
        // A removal is sent before the change of interest that has withheld values.
        let end = match reason {
            UnsubscribeReason::Removed => self.replay.last(),
            _ => at.index.entry(),
        };
        match (missed.0.index.entry()..=end).any(|entry| self.is_denied(entry, &life.path)) {
            true => Ok(()),
            false => self.may_miss(life, *missed),
        }
    }

    /// Everything that was acknowledged before the stream was opened has been sent.
    fn current(&mut self) -> Result<(), String> {
        if std::mem::replace(&mut self.marks.current, true) {
            return Ok(());
        }
        let asked = Position { index: self.acknowledged, ordinal: u32::MAX };
        for (topic, life) in &self.replay.topics {
            let lives = life.added <= asked && life.removed.is_none();
            // What it may not read at some time since is not followed here, but at rest.
            let is_secured = life.path.starts_with(SECURED);
            if !lives || is_secured || !self.selector.matches_str(&life.path) {
                continue;
            }
            let Some(sent) = self.topics.get(topic) else {
                return Err(format!("{:?} was there before and is not subscribed", life.path));
            };
            let kept = |(at, _): &&(Position, _)| !life.transient.contains(at);
            let newest = life.values_until(asked).iter().rfind(kept);
            let is_sent = match (sent, newest) {
                (_, None | Some((_, None))) => true,
                (Sent::Initial(until) | Sent::Until(until), Some((newest, _))) => until >= newest,
                // It no longer has one, or its value follows from where the stream continued.
                (Sent::Introduced(at), Some((newest, _))) => {
                    let last = life.values_until(*at).last();
                    let has_none = at >= newest && last.is_some_and(|(_, value)| value.is_none());
                    has_none || self.marks.moved.is_some_and(|moved| *newest > moved)
                }
            };
            if !is_sent {
                return Err(format!(
                    "{:?} was set to {newest:?} before, sent is {sent:?}",
                    life.path
                ));
            }
        }
        Ok(())
    }

    fn reset(&mut self, at: Position, reason: ResetReason) -> Result<(), String> {
        let can_be = match reason {
            // A node that had purged the position may have said so, and ended before its reset
            // arrived.
            ResetReason::Asked => {
                self.marks.values == 0 || (self.is_purged && self.marks.moves > 1)
            }
            ResetReason::Purged | ResetReason::SnapshotInstalled => self.is_purged,
            ResetReason::OtherLineage => false,
            _ => true,
        };
        if !can_be {
            return Err("there was no reason for it".to_owned());
        }
        self.in_order(at)?;
        self.topics.clear();
        self.marks = Marks { newest: at, reset: Some(at), ..Marks::default() };
        Ok(())
    }

    /// Nothing is in flight any more: everything has been sent.
    fn rests(&self) -> Result<(), String> {
        let end = Position::end_of_entry(self.replay.last());
        for (topic, life) in &self.replay.topics {
            let wanted = life.removed.is_none()
                && self.selector.matches_str(&life.path)
                && self.may_read(self.replay.newest(), &life.path);
            match (wanted, self.topics.get(topic)) {
                (false, Some(_)) => {
                    return Err(format!("{:?} was removed, and that was not sent", life.path));
                }
                (true, None) => return Err(format!("{:?} was never subscribed", life.path)),
                (true, Some(sent @ (Sent::Initial(until) | Sent::Until(until)))) => {
                    let mut missed = between(life, *until, end).iter();
                    if let Some(missed) = missed.rfind(|one| sent.owes(life, one)) {
                        return Err(format!("{:?}: {missed:?} was never sent", life.path));
                    }
                }
                (true, Some(Sent::Introduced(_))) => {
                    if let Some((at, Some(value))) = life.values.last() {
                        return Err(format!("{:?}: {value} at {at} was never sent", life.path));
                    }
                }
                (false, None) => {}
            }
        }
        Ok(())
    }
}

/// The values that were published after `from`, up to and including `to`.
fn between(life: &TopicLife, from: Position, to: Position) -> &[(Position, Option<i64>)] {
    let start = life.values.partition_point(|(at, _)| *at <= from);
    let end = life.values.partition_point(|(at, _)| *at <= to);
    life.values.get(start..end).unwrap_or_default()
}

/// The values that were published after `from` and before `to`.
fn before(life: &TopicLife, from: Position, to: Position) -> &[(Position, Option<i64>)] {
    let start = life.values.partition_point(|(at, _)| *at <= from);
    let end = life.values.partition_point(|(at, _)| *at < to);
    life.values.get(start..end).unwrap_or_default()
}
