//! The event stream of a connection: processes events in order, and drops those that the session has
//! received before.

use std::sync::Arc;

use bytes::Bytes;

use super::{Announced, Replay, Role, SubscriptionState, Taken, Violation};
use crate::deliveries::event::Event;
use quorate_model::id::{Index, Lineage, Position};
use quorate_model::topic::headers::Headers;
use quorate_protocol::delivery::{self, EventMessage, NewValue, NotifiedChange, UnsubscribeReason};
use quorate_protocol::handshake::ResetReason;

/// Limit of topics that end while a bulk stream is being read.
const ENDED_MAX: usize = 65_536;

/// State of the connection's event stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stream {
    /// Its head has not arrived. Changes of selections that the last connection left unfinished may
    /// follow.
    Headless {
        changes_owed: bool,
    },
    /// Unfinished changes are sent again: until their initial values are announced, events of unknown
    /// topics are ignored.
    CatchingUp,
    /// A reset has arrived, and its initial values have not been announced.
    Resetting,
    Flowing,
}

impl SubscriptionState {
    pub(super) fn event_of_log(&mut self, message: EventMessage) -> Result<Taken, Violation> {
        self.end_batch_before(match &message {
            // These may take the place of the rest of a command.
            EventMessage::Begin { .. }
            | EventMessage::Event {
                event: delivery::Event::Reset { .. } | delivery::Event::Lagged { .. },
                ..
            } => None,
            EventMessage::Event { position, .. } => Some(*position),
        });
        match message {
            EventMessage::Begin { lineage, after } => {
                self.log.stream = match self.log.stream {
                    Stream::Headless { changes_owed: true } => Stream::CatchingUp,
                    Stream::Headless { changes_owed: false } => Stream::Flowing,
                    Stream::CatchingUp | Stream::Resetting | Stream::Flowing => {
                        return Err(Violation::SecondHead);
                    }
                };
                if self.log.complete.is_none() {
                    self.log.lineage = lineage;
                    self.log.complete = Some(after);
                    self.log.newest = after;
                }
                if self.log.replay == Replay::Started && !self.log.has_events {
                    // The replay begins earlier than requested if the requested position is inside a command.
                    self.log.complete = self.log.complete.min(Some(after));
                    self.log.first = self.log.first.min(Some(after));
                }
                self.log.first.get_or_insert(after);
                Ok(Taken::Done)
            }
            EventMessage::Event { .. } if matches!(self.log.stream, Stream::Headless { .. }) => {
                Err(Violation::NoHead)
            }
            // A topic that an announced bulk stream will introduce cannot end yet, or the bulk stream
            // would restore it.
            EventMessage::Event {
                position,
                last,
                event: event @ delivery::Event::Unsubscribed { topic, .. },
            } if self.awaits_bulk()
                && (!self.log.topics.contains(topic) || self.log.ended.len() >= ENDED_MAX) =>
            {
                Ok(Taken::Later(EventMessage::Event { position, last, event }))
            }
            // It describes this connection, whatever its position is.
            EventMessage::Event {
                position,
                event: delivery::Event::Initial { request, bulk },
                ..
            } => {
                self.log.has_events = true;
                self.log.stream = Stream::Flowing;
                self.advance(position, true);
                self.log
                    .announced
                    .push_back(Announced { request, bulk: (bulk != 0).then_some(bulk) });
                Ok(self.completed())
            }
            EventMessage::Event { position, last, event } => self.event_at(position, last, event),
        }
    }

    /// Takes an event unless it was received before, and advances the position. `last`: it ends its command.
    fn event_at(
        &mut self,
        position: Position,
        last: bool,
        event: delivery::Event,
    ) -> Result<Taken, Violation> {
        let is_reset = matches!(event, delivery::Event::Reset { .. });
        // A progress event belongs to no command, and never has the flag `last`.
        let is_whole = last || matches!(event, delivery::Event::Progress);
        if !is_reset && !self.is_news(position, &event) {
            return Ok(Taken::Done);
        }
        let listener = match &event {
            delivery::Event::Notified { listener, .. } if position >= self.log.newest => {
                Some(*listener)
            }
            _ if position > self.log.newest => None,
            _ => self.log.newest_listener,
        };
        let taken = match event {
            delivery::Event::Value(new) => {
                if let Err(new) = self.value(position, last, new)? {
                    let event = delivery::Event::Value(new);
                    return Ok(Taken::Later(EventMessage::Event { position, last, event }));
                }
                Taken::Done
            }
            event => self.happened(position, event)?,
        };
        self.log.has_events = true;
        if is_reset {
            // It may belong to another lineage.
            (self.log.newest, self.log.complete) = (position, Some(position));
        }
        self.advance(position, is_whole);
        self.log.newest_listener = listener;
        Ok(taken)
    }

    /// Events up to this position have been received; `whole`: including all at that position.
    pub(super) fn advance(&mut self, position: Position, whole: bool) {
        if position > self.log.newest {
            self.log.newest_listener = None;
        }
        self.log.newest = self.log.newest.max(position);
        if whole {
            self.log.complete = self.log.complete.max(Some(position));
        }
        if let Replay::Until(end) = self.log.replay
            && position > end
        {
            // Events come in order: none of the replay is missing, whether or not this is the last of its command.
            self.log.complete = self.log.complete.max(Some(end));
        }
    }

    /// Positions never decrease; events at the newest position are distinguished by topic.
    fn is_news(&self, position: Position, event: &delivery::Event) -> bool {
        // A node repeats events that it cannot know to have arrived.
        let is_repeated = match event {
            delivery::Event::Notified { change, .. } => {
                matches!(change, NotifiedChange::Selected | NotifiedChange::Deselected)
            }
            delivery::Event::Unsubscribed { .. } => true,
            _ => false,
        };
        let is_other = match event {
            // A bulk stream that was ahead of the events has introduced it already.
            delivery::Event::Subscribed { topic, .. } => !self.log.topics.contains(*topic),
            delivery::Event::Notified { listener, change, .. } => match change {
                NotifiedChange::Selected | NotifiedChange::Deselected => true,
                NotifiedChange::Added | NotifiedChange::Removed | NotifiedChange::Unknown => {
                    self.log.newest_listener.is_none_or(|newest| *listener > newest)
                }
            },
            // A value is checked against its topic's version.
            delivery::Event::Value(_)
            | delivery::Event::Unsubscribed { .. }
            | delivery::Event::Progress
            | delivery::Event::Initial { .. }
            | delivery::Event::Lagged { .. }
            | delivery::Event::Reset { .. } => true,
        };
        position > self.log.newest || is_repeated || (position == self.log.newest && is_other)
    }

    fn happened(&mut self, position: Position, event: delivery::Event) -> Result<Taken, Violation> {
        match event {
            delivery::Event::Value(new) => {
                self.value(position, false, new)?.map_err(|_| Violation::UnknownTopic)?;
            }
            // A node introduces known topics again if it cannot know what had arrived.
            delivery::Event::Subscribed { topic, .. } if self.log.topics.contains(topic) => {}
            delivery::Event::Subscribed { topic, specification, path } => {
                let topic = self.log.topics.describe(topic, specification, path);
                self.introduce(
                    topic,
                    Index::default(),
                    position,
                    (None, Headers::none()),
                    Role::Plain,
                );
            }
            delivery::Event::Unsubscribed { topic, reason } => {
                self.log.taken_too_slowly.remove(&topic);
                if let Some(known) = self.log.topics.remove(topic) {
                    if reason == UnsubscribeReason::BackPressure {
                        self.log.taken_too_slowly.insert(topic);
                    }
                    if self.awaits_bulk() {
                        self.log.ended.insert(topic, position);
                    }
                    let topic = known.topic;
                    let event = Event::Unsubscribed { position, topic, reason };
                    self.streams.push(&known.routes, event, Role::Plain);
                }
            }
            delivery::Event::Notified { listener, change, topic, .. }
                if !self.streams.list(u64::from(listener), change, topic) => {}
            delivery::Event::Notified { listener, change, topic, specification, path } => {
                let topic = Arc::new(self.log.topics.describe(topic, specification, path));
                let event = match change {
                    NotifiedChange::Added => Event::Added { position, topic },
                    NotifiedChange::Removed => Event::Removed { position, topic },
                    NotifiedChange::Selected => Event::Selected { position, topic },
                    NotifiedChange::Deselected => Event::Deselected { position, topic },
                    NotifiedChange::Unknown => return Ok(Taken::Done),
                };
                self.streams.push(&[u64::from(listener)], event, Role::Plain);
            }
            delivery::Event::Reset { reason, lineage } => {
                self.start_over(position, reason, lineage);
                return Ok(Taken::Reset(position));
            }
            delivery::Event::Progress if self.with_progress && !position.index.is_local() => {
                self.streams.push_all(&Event::Progress { position });
            }
            // `Initial` is handled in `event_of_log`.
            delivery::Event::Progress | delivery::Event::Initial { .. } => {}
            delivery::Event::Lagged { skipped } => {
                self.streams.push_all(&Event::Lagged { position, skipped });
            }
        }
        Ok(Taken::Done)
    }

    /// Forgets the topics of this log at a reset, and passes the reset on to the streams that it affects.
    fn start_over(&mut self, position: Position, reason: ResetReason, lineage: Lineage) {
        self.log.lineage = lineage;
        self.log.first = Some(position);
        self.log.replay = Replay::Over;
        self.log.stream = Stream::Resetting;
        // Every stream gets the refused start as its first event.
        let is_first = reason == ResetReason::Asked || self.refused_start.is_some();
        if is_first && !self.log.has_events {
            // No earlier event could have become invalid.
            return;
        }
        let event = Event::Reset { position, reason, lineage };
        let is_local = position.index.is_local();
        if is_local {
            // Only streams with a topic of the local log, and listeners, are affected.
            self.streams.push_to_listeners_and(&self.log.topics.all_routes(), &event);
        } else {
            self.refused_start = None;
            self.streams.push_all(&event);
        }
        self.log.topics.clear();
        self.log.taken_too_slowly.clear();
        let unfinished = self.log.announced.iter().filter_map(|announced| announced.bulk);
        self.log.void_bulks = unfinished.fold(self.log.void_bulks, u64::max);
        self.forget_bulks();
        self.streams.list_again(is_local);
    }

    /// Returns the value if an announced bulk stream may still introduce its topic.
    fn value(
        &mut self,
        position: Position,
        last: bool,
        new: NewValue,
    ) -> Result<Result<(), NewValue>, Violation> {
        let is_alone = new.single || last && position.ordinal == 0;
        // A node skips nothing in a replay either.
        let is_replaceable = is_alone && !new.transient && !self.is_replaying();
        let role = if is_replaceable { Role::Replaceable } else { Role::Plain };
        let Some(known) = self.log.topics.get_mut(new.topic) else {
            return match new {
                // Its value comes with the initial ones.
                _ if self.log.stream == Stream::CatchingUp => Ok(Ok(())),
                new if self.awaits_bulk() => Ok(Err(new)),
                _ => Err(Violation::UnknownTopic),
            };
        };
        if position <= known.version {
            return Ok(Ok(()));
        }
        let NewValue { value, headers, transient, base, .. } = new;
        let value = match base {
            Some(base) => Some(known.next_value(base, value.as_deref()).ok_or(Violation::Delta)?),
            None => value,
        };
        known.version = position;
        if !transient {
            known.position = position;
            if self.retain_values && !known.topic.passes_values_on() {
                // Its own allocation: the frame's memory is not kept for the life of the topic.
                known.value = Some(match base {
                    Some(_) => value.clone(),
                    None => value.as_deref().map(Bytes::copy_from_slice),
                });
                known.headers = headers.clone();
            }
        }
        let topic = Arc::clone(&known.topic);
        let event = Event::Value { position, topic, value, initial: false, headers, transient };
        self.streams.push(&known.routes, event, role);
        Ok(Ok(()))
    }
}
