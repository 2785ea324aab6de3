//! The part of a node that delivers events, without network and tasks: a machine, its journal, the fan-out, and a
//! receiver for each session. Each step of a schedule changes it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{CONFLATIONS, PATHS, QUEUE_EVENTS, SELECTORS, SESSIONS, Step};
use crate::delivery::fanout::Fanout;
use crate::delivery::fanout::outbox::Outbox;
use crate::delivery::fanout::session_queue::{Next, ReadOrder, SessionQueue};
use crate::delivery::interest::Interest;
use crate::delivery::interest_transition::InterestTransition;
use crate::delivery::journal_cursor::{JournalCursor, Progress};
use crate::delivery::subscriber::follow;
use crate::delivery::write_buffer::WriteBuffer;
use crate::native::encode::NATIVE;
use crate::tests::frames;
use quorate_domain::command::Transact;
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::step::{Step as TransactionStep, StepAction};
use quorate_domain::command::{AddTopic, Command, OpenSession, RemoveTopics, Select, SetByPath};
use quorate_domain::constraint::Constraint;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Lineage, NodeId, Origin, Position, SessionId, TopicId};
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::Outcome;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Conflation, Specification, TopicType};
use quorate_domain::topic::value::TypedValue;
use quorate_protocol::delivery::{self, EventMessage};
use quorate_protocol::handshake::ResetReason;
use quorate_replication::log_state::Block;

/// What one session has received, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Received {
    Value(TopicId, Position),
    Subscribed(TopicId, Position),
    Removed(TopicId, Position),
    Initial(Position),
    TooSlow(TopicId),
    Other,
}

/// A read that has not been reported yet.
struct Reading {
    order: ReadOrder,
    applied: u64,
    progress: Option<Progress>,
    write_buffer: WriteBuffer,
}

pub(super) struct Receiver {
    pub(super) outbox: Arc<Outbox>,
    reading: Option<Reading>,
    pub(super) cursor: JournalCursor,
    pub(super) received: Vec<Received>,
    /// After the end of this entry it wants this.
    pub(super) cuts: Vec<(u64, Arc<Interest>)>,
    requests: u64,
    /// How many times initial values must be announced.
    pub(super) announcements: usize,
}

pub(super) struct World {
    pub(super) machine: Machine,
    pub(super) blocks: Vec<Arc<Block>>,
    fanout: Fanout,
    pub(super) receivers: BTreeMap<u64, Receiver>,
    pub(super) entry: u64,
    serial: u64,
}

impl World {
    pub(super) fn new() -> Self {
        let mut world = Self {
            machine: Machine::at_level(FeatureLevel::NEWEST),
            blocks: Vec::new(),
            fanout: Fanout::new(0),
            receivers: BTreeMap::new(),
            entry: 0,
            serial: 0,
        };
        for session in 1..=SESSIONS {
            world.cluster(&Command::OpenSession(OpenSession {
                reconnect_timeout_ms: 60_000,
                roles: vec!["TOPIC_CONTROL".to_owned()],
                ..OpenSession::plain(SessionId(session), NodeId(1), 1)
            }));
            let here = Position::end_of_entry(world.entry);
            let queue = SessionQueue::new(here, Arc::default(), here).bounded(QUEUE_EVENTS);
            let receiver = Receiver {
                outbox: Arc::new(Outbox::new(SessionId(session), queue)),
                cursor: JournalCursor::default(),
                reading: None,
                received: Vec::new(),
                cuts: vec![(world.entry, Arc::default())],
                requests: 0,
                announcements: 0,
            };
            world.receivers.insert(session, receiver);
        }
        world
    }

    fn apply(&mut self, commands: Vec<(Origin, Command)>) -> Vec<Outcome> {
        self.entry += 1;
        let proposals = commands
            .into_iter()
            .map(|(origin, command)| Proposal { origin, command: command.encode() })
            .collect();
        let payload = Payload { log_time_ms: 0, wall_time_ms: 0, proposals };
        let applied = self.machine.apply(self.entry, &payload);
        self.blocks.extend(Block::of(self.entry, 0, applied.events));
        applied.outcomes.into_iter().map(|answered| answered.outcome).collect()
    }

    fn cluster(&mut self, command: &Command) {
        self.apply(vec![(Origin::default(), command.clone())]);
    }

    /// As the first session, whose numbers rise with each command.
    fn origin(&mut self, session: u64) -> Origin {
        let receiver = self.receivers.get_mut(&session).unwrap();
        receiver.requests += 1;
        Origin {
            session: SessionId(session),
            epoch: 1,
            role_version: 1,
            request: receiver.requests,
            answered_below: receiver.requests,
        }
    }

    pub(super) fn take(&mut self, step: &Step) {
        match *step {
            Step::Update { path } => self.update(path, 1),
            Step::Updates { path, count } => self.update(path, count),
            Step::Add { path, conflation } => {
                self.add(path, &[("CONFLATION", CONFLATIONS[conflation])])
            }
            Step::Remove { path } => {
                let command = Command::RemoveTopics(RemoveTopics {
                    selector: format!(">{}", PATHS[path]),
                    from: None,
                });
                let origin = self.origin(1);
                self.apply(vec![(origin, command)]);
            }
            Step::Select { session, selector, select } => self.select(session, selector, select),
            Step::StartOver { session } => self.start_over(session),
            Step::FanOut => self.fan_out(),
            Step::Write { session } => self.write(session),
        }
    }

    pub(super) fn add(&mut self, path: usize, properties: &[(&str, &str)]) {
        let specification = Specification::new(TopicType::Int64, properties.iter().copied());
        let command = Command::AddTopic(AddTopic {
            path: TopicPath::parse(PATHS[path]).unwrap(),
            specification: specification.unwrap(),
        });
        let origin = self.origin(1);
        self.apply(vec![(origin, command)]);
    }

    fn update(&mut self, path: usize, count: usize) {
        let commands = (0..count)
            .map(|_| {
                self.serial += 1;
                let value = TypedValue {
                    value_type: TopicType::Int64,
                    bytes: Some(bytes::Bytes::copy_from_slice(&self.serial.to_le_bytes())),
                };
                let path = TopicPath::parse(PATHS[path]).unwrap();
                (self.origin(1), Command::SetByPath(SetByPath { path, value }))
            })
            .collect();
        self.apply(commands);
    }

    /// One transaction of the first session, in which each step sets a topic or publishes a message.
    pub(super) fn transact(&mut self, paths: &[usize], is_message: bool) {
        let step = |path: &usize| {
            let bytes = Some(bytes::Bytes::from_static(&[0; 8]));
            let value = TypedValue { value_type: TopicType::Int64, bytes };
            let action = match is_message {
                true => StepAction::Publish { value, headers: Headers::default() },
                false => StepAction::Set { specification: None, value },
            };
            let path = TopicPath::parse(PATHS[*path]).unwrap();
            TransactionStep { path, constraint: Constraint::default(), action }
        };
        let command = Command::Transact(Transact::new(paths.iter().map(step).collect()).unwrap());
        let origin = self.origin(1);
        let outcomes = self.apply(vec![(origin, command)]);
        assert!(!outcomes[0].is_rejected(), "{outcomes:?}");
    }

    /// The command, and at some later time (here: at once) its consequence, as the subscriber does.
    fn select(&mut self, session: u64, selector: usize, select: bool) {
        let origin = self.origin(session);
        let selector = SELECTORS[selector].to_owned();
        let command = Command::Select(Select { scope: String::new(), selector, select });
        let outcomes = self.apply(vec![(origin, command)]);
        assert!(!matches!(outcomes[..], [Outcome::Rejected(_)]), "{outcomes:?}");
        let after = Interest::of(self.machine.session(SessionId(session)).unwrap());
        let after = Arc::new(after);
        let receiver = self.receivers.get_mut(&session).unwrap();
        self.fanout.leave(&receiver.outbox);
        let mut queue = receiver.outbox.lock();
        queue.demote(Position::end_of_entry(self.entry));
        let view = self.machine.clone();
        if follow(&mut queue, view.into(), Arc::clone(&after), origin.request, None, || 1) {
            // It was merged with the newest change.
            receiver.cuts.pop();
        }
        assert!(queue.requests_ahead() >= 1);
        drop(queue);
        receiver.cuts.push((self.entry, after));
        receiver.announcements += 1;
    }

    /// The events after the cursor are gone, so the session begins with the present.
    fn start_over(&mut self, session: u64) {
        let record = self.machine.session(SessionId(session)).unwrap();
        let interest = Arc::new(Interest::of(record));
        let receiver = self.receivers.get_mut(&session).unwrap();
        self.fanout.leave(&receiver.outbox);
        let here = Position::end_of_entry(self.entry);
        let mut queue = receiver.outbox.lock();
        let dropped = queue.restart(here, Arc::clone(&interest), here);
        let requests = dropped.into_iter().flat_map(|transition| transition.into_unsent().1);
        let mut initial: Vec<_> = requests.map(|request| (request, 0)).collect();
        initial.push((0, 9));
        let view = self.machine.clone();
        let reason = ResetReason::Purged;
        let transition = InterestTransition::reset(
            view.into(),
            Arc::clone(&interest),
            reason,
            Lineage(1),
            &initial,
        );
        queue.switch_now(Arc::clone(&interest), transition);
        drop(queue);
        receiver.received.clear();
        receiver.cuts = vec![(self.entry, interest)];
        receiver.announcements = initial.len();
    }

    fn fan_out(&mut self) {
        let fanned = self.fanout.fanned();
        match self.blocks.iter().find(|block| block.entry > fanned) {
            Some(block) => {
                let block = Arc::clone(block);
                let _ = self.fanout.fan_out(&block, 1);
            }
            None => self.fanout.pass(self.entry),
        }
    }

    /// One half of a step of the event source: it reads, and at its next step reports what it has
    /// read; anything may happen in between.
    fn write(&mut self, session: u64) {
        let receiver = self.receivers.get_mut(&session).unwrap();
        if let Some(reading) = receiver.reading.take() {
            return self.report(session, reading);
        }
        let mut write_buffer = WriteBuffer::new(NATIVE);
        let next = receiver.outbox.lock().next(&mut write_buffer);
        match next {
            Next::Write { .. } | Next::Idle => {}
            Next::InterestTransition(mut transition) => {
                while !transition.write(&mut write_buffer).unwrap() {}
            }
            Next::Read(order) => {
                let rest = self.blocks.iter().filter(|block| !block.after(order.after).is_empty());
                let blocks: Vec<_> = rest.take(2).cloned().collect();
                let progress = (!blocks.is_empty()).then(|| {
                    let excerpt = crate::tests::excerpt(&order, blocks);
                    receiver.cursor.read(&order, &excerpt, &self.machine, &mut write_buffer)
                });
                let write_buffer = std::mem::replace(&mut write_buffer, WriteBuffer::new(NATIVE));
                receiver.reading =
                    Some(Reading { order, applied: self.entry, progress, write_buffer });
                return;
            }
        }
        receiver.received.extend(received(write_buffer));
    }

    fn report(&mut self, session: u64, reading: Reading) {
        let Reading { order, applied, progress, write_buffer } = reading;
        let receiver = self.receivers.get_mut(&session).unwrap();
        match progress {
            Some(progress) => {
                let narrowed = (!progress.unsubscribed.is_empty())
                    .then(|| Arc::new(order.interest.without(progress.unsubscribed)));
                if receiver.outbox.lock().advance(&order, progress.to, narrowed) {
                    receiver.received.extend(received(write_buffer));
                }
            }
            None if order.may_join => {
                match order.interest.without_removed(&self.machine, applied) {
                    Some(kept) => {
                        let kept = Some(Arc::new(kept));
                        let _ = receiver.outbox.lock().advance(&order, order.after, kept);
                    }
                    None => {
                        let _ = self.fanout.join(&receiver.outbox, &order, applied);
                    }
                }
            }
            None => {
                let to = Position::end_of_entry(applied).min(order.until);
                let _ = receiver.outbox.lock().advance(&order, to.max(order.after), None);
            }
        }
    }

    /// No more changes: everybody gets everything.
    pub(super) fn settle(&mut self) {
        for _ in 0..self.blocks.len() + 10 {
            self.fan_out();
        }
        for session in 1..=SESSIONS {
            let mut turns = 0;
            while self.receivers[&session].reading.is_some()
                || !self.receivers[&session].outbox.lock().is_drained()
            {
                self.write(session);
                turns += 1;
                assert!(turns < 10_000, "session {session} does not become idle");
            }
        }
    }

    /// What a session must receive if nothing is left out: each event with its topic's policy.
    pub(super) fn due(&self, session: u64) -> Vec<(Received, Conflation)> {
        let cuts = &self.receivers[&session].cuts;
        let events = self.blocks.iter().flat_map(|block| &block.events);
        events
            .filter_map(|event| {
                let entry = event.position.index.entry();
                let cut = cuts.iter().rev().find(|(cut, _)| *cut < entry)?;
                expected(event, &cut.1)
            })
            .collect()
    }
}

fn expected(event: &Event, interest: &Interest) -> Option<(Received, Conflation)> {
    let position = event.position;
    let (topic, received) = match &event.effect {
        Effect::Value { topic, .. } => (topic, Received::Value(topic.id, position)),
        Effect::TopicAdded(topic) => (topic, Received::Subscribed(topic.id, position)),
        Effect::TopicRemoved(topic) => (topic, Received::Removed(topic.id, position)),
        _ => return None,
    };
    interest.wants(topic).then(|| (received, topic.specification.conflation()))
}

fn received(write_buffer: WriteBuffer) -> Vec<Received> {
    let mut found = Vec::new();
    for (kind, body) in frames(write_buffer) {
        let message = EventMessage::decode(kind, body).unwrap();
        let EventMessage::Event { position, event, .. } = message else { panic!("only events") };
        found.push(match event {
            delivery::Event::Value(new) => Received::Value(new.topic, position),
            delivery::Event::Subscribed { topic, .. } => Received::Subscribed(topic, position),
            delivery::Event::Unsubscribed {
                topic,
                reason: delivery::UnsubscribeReason::Removed,
            } => Received::Removed(topic, position),
            delivery::Event::Initial { .. } => Received::Initial(position),
            delivery::Event::Unsubscribed {
                topic,
                reason: delivery::UnsubscribeReason::BackPressure,
            } => Received::TooSlow(topic),
            _ => Received::Other,
        });
    }
    found
}
