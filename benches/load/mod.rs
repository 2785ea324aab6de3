//! A load on the state machine: one session that updates many topics with a hundred bytes in each.

use bytes::Bytes;
use quorate::domain::command::entry::{Payload, Proposal};
use quorate::domain::command::{AddTopic, Command, OpenSession, Update};
use quorate::domain::id::{NodeId, Origin, SessionId, TopicId};
use quorate::domain::machine::Machine;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::topic::path::TopicPath;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::domain::topic::value::TypedValue;

const SESSION: SessionId = SessionId(1);
/// Commands in one entry.
pub(crate) const BATCH: u64 = 256;

/// Makes the entries of the load, each with its number.
pub(crate) struct Load {
    entries: u64,
    requests: u64,
    random: u64,
}

impl Load {
    /// A machine with the session and so many topics, and the load that continues there.
    pub(crate) fn with_topics(count: u64) -> (Machine, Self) {
        let mut machine = Machine::at_level(FeatureLevel::NEWEST);
        let roles = vec!["ADMINISTRATOR".to_owned()];
        let open = Command::OpenSession(OpenSession {
            roles,
            ..OpenSession::plain(SESSION, NodeId(1), 1)
        });
        let proposals = vec![Proposal { origin: Origin::default(), command: open.encode() }];
        machine.apply(1, &Payload { proposals, ..Payload::default() });
        let mut load = Self { entries: 1, requests: 0, random: 1 };
        let numbers: Vec<u64> = (0..count).collect();
        for batch in numbers.chunks(BATCH as usize) {
            let (entry, payload) = load.entry(batch.iter().map(|number| add(*number)));
            machine.apply(entry, &payload);
            let (entry, payload) = load.entry(batch.iter().map(|number| update(*number, value(0))));
            machine.apply(entry, &payload);
        }
        (machine, load)
    }

    /// The next entry, with these commands of the session.
    pub(crate) fn entry(&mut self, commands: impl Iterator<Item = Command>) -> (u64, Payload) {
        self.entries += 1;
        let proposals = commands
            .map(|command| {
                self.requests += 1;
                let origin = Origin {
                    session: SESSION,
                    epoch: 1,
                    role_version: 1,
                    request: self.requests,
                    answered_below: self.requests.saturating_sub(BATCH),
                };
                Proposal { origin, command: command.encode() }
            })
            .collect();
        let payload = Payload { log_time_ms: self.entries, wall_time_ms: self.entries, proposals };
        (self.entries, payload)
    }

    /// The next entry, which sets any of the first `count` topics to a new value.
    pub(crate) fn updates(
        &mut self,
        count: u64,
        set: impl Fn(u64, TypedValue) -> Command,
    ) -> (u64, Payload) {
        let value = value(self.entries);
        let topics: Vec<u64> = (0..BATCH).map(|_| self.below(count)).collect();
        self.entry(topics.into_iter().map(|number| set(number, value.clone())))
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % bound
    }
}

/// The path of the topic with this number, from 0.
pub(crate) fn path(number: u64) -> TopicPath {
    TopicPath::parse(&format!("sensors/{:03}/{number:07}", number % 997)).unwrap()
}

pub(crate) fn add(number: u64) -> Command {
    let specification = Specification::plain(TopicType::Binary);
    Command::AddTopic(AddTopic { path: path(number), specification })
}

/// Sets the topic with this number by its identifier.
pub(crate) fn update(number: u64, value: TypedValue) -> Command {
    Command::Update(Update { topic: TopicId(number + 1), stream: None, value })
}

fn value(mark: u64) -> TypedValue {
    let mut bytes = mark.to_le_bytes().to_vec();
    bytes.resize(100, b'x');
    TypedValue { value_type: TopicType::Binary, bytes: Some(Bytes::from(bytes)) }
}
