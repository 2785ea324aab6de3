//! The fixture of the commands' tests: a machine with two sessions, and the invariants that every
//! entry must keep. The test program `language` includes this file too, so it uses only the public API.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::domain::command::entry::{Payload, Proposal};
use super::domain::command::{
    AddMember, AddTopic, Command, MoveSession, NodeStarted, OpenSession, SetTopic, Update,
};
use super::domain::constraint::Constraint;
use super::domain::effect::{Effect, SessionChange};
use super::domain::id::{NodeId, Origin, SessionId, TopicId};
use super::domain::machine::{Answered, Machine, invariants};
use super::domain::node::feature_level::FeatureLevel;
use super::domain::outcome::Outcome;
use super::domain::topic::path::TopicPath;
use super::domain::topic::specification::{Specification, TopicType};
use super::domain::topic::value::TypedValue;

pub(crate) const ONE: SessionId = SessionId(1);
pub(crate) const TWO: SessionId = SessionId(2);
pub(crate) const NODE: NodeId = NodeId(11);

/// A machine and the place of the next entry.
#[derive(Debug, Clone)]
pub(crate) struct Fixture {
    pub(crate) machine: Machine,
    pub(crate) entry: u64,
    pub(crate) log_time_ms: u64,
}

impl Fixture {
    /// A cluster of the newest feature level with one member. Sessions [`ONE`] and [`TWO`] are open on [`NODE`]. They
    /// have no permissions: the host checks most commands, and the machine checks removals, wills and stale commands.
    pub(crate) fn new() -> Self {
        Self::empty().with_sessions().with_member(FeatureLevel::NEWEST)
    }

    /// As [`Self::new`], but the sessions may read, write and remove every topic.
    pub(crate) fn of_writers() -> Self {
        let mut fixture = Self::empty();
        for session in [ONE, TWO] {
            let open = OpenSession { roles: vec!["TOPIC_CONTROL".to_owned()], ..opening(session) };
            assert_eq!(
                fixture.cluster(Command::OpenSession(open)).0,
                Outcome::Session { epoch: 1 }
            );
        }
        fixture.with_member(FeatureLevel::NEWEST)
    }

    /// A state of the newest feature level without members and sessions.
    pub(crate) fn empty() -> Self {
        Self::empty_at(FeatureLevel::NEWEST)
    }

    /// As [`Self::new`], in a cluster that has risen from the oldest feature level to this one.
    pub(crate) fn of_level(level: FeatureLevel) -> Self {
        Self::empty_at(FeatureLevel::OLDEST).with_sessions().with_member(level)
    }

    pub(crate) fn empty_at(level: FeatureLevel) -> Self {
        Self { machine: Machine::at_level(level), entry: 0, log_time_ms: 1_000 }
    }

    pub(crate) fn with_sessions(mut self) -> Self {
        for session in [ONE, TWO] {
            assert_eq!(self.cluster(open(session)).0, Outcome::Session { epoch: 1 });
        }
        self
    }

    fn with_member(mut self, feature_level: FeatureLevel) -> Self {
        let add = AddMember { name: "n1".to_owned(), nonce: 1, replica: false };
        self.cluster(Command::AddMember(add));
        let members = self.machine.configuration().members();
        let node = members.iter().next().expect("it was added").0;
        let started = NodeStarted { node, incarnation: 1, feature_level };
        self.cluster(Command::NodeStarted(started));
        assert_eq!(self.machine.configuration().feature_level(), feature_level);
        self
    }

    /// The next command of a session, sent as its host would.
    pub(crate) fn send(&mut self, session: SessionId, command: Command) -> (Outcome, Vec<Effect>) {
        let origin = self.origin(session);
        let (answered, effects) = self.propose(origin, command.encode());
        (answered.outcome, effects)
    }

    /// A command of the cluster.
    pub(crate) fn cluster(&mut self, command: Command) -> (Outcome, Vec<Effect>) {
        let (answered, effects) = self.propose(Origin::default(), command.encode());
        (answered.outcome, effects)
    }

    /// The origin of a session's next command.
    pub(crate) fn origin(&self, session: SessionId) -> Origin {
        let known = self.machine.session(session);
        Origin {
            session,
            epoch: known.map_or(1, |session| session.epoch()),
            role_version: known.map_or(1, |session| session.role_version()),
            request: known.map_or(1, |session| session.answered().last() + 1),
            answered_below: 0,
        }
    }

    /// One entry with one command; checks what any entry must keep true.
    pub(crate) fn propose(&mut self, origin: Origin, command: Bytes) -> (Answered, Vec<Effect>) {
        self.entry += 1;
        let (before, hash) = (self.machine.clone(), self.machine.hash());
        let payload = Payload {
            log_time_ms: self.log_time_ms,
            wall_time_ms: self.log_time_ms + 5_000_000,
            proposals: vec![Proposal { origin, command }],
        };
        let mut applied = self.machine.apply(self.entry, &payload);
        assert_eq!(before.hash(), hash, "a clone does not change");
        assert_eq!(invariants::check(&before), Ok(()));
        assert_eq!(invariants::check(&self.machine), Ok(()));
        let count = applied.events.len();
        for (ordinal, event) in applied.events.iter().enumerate() {
            assert_eq!(event.position.ordinal as usize, ordinal);
            assert_eq!(event.position.index.entry(), self.entry);
            assert_eq!(event.last, ordinal + 1 == count);
        }
        assert_eq!(applied.outcomes.len(), 1);
        let answered = applied.outcomes.remove(0);
        assert_eq!(answered.origin, origin);
        if answered.outcome.is_rejected() {
            assert_eq!(count, 0, "a rejection has no events");
        }
        (answered, applied.events.into_iter().map(|event| event.effect).collect())
    }

    /// One entry with many commands of the cluster or of a session, without the checks that cost a
    /// walk over everything; every one must succeed.
    pub(crate) fn send_all(
        &mut self,
        session: SessionId,
        commands: impl IntoIterator<Item = Command>,
    ) {
        self.entry += 1;
        let mut origin = match session {
            SessionId::CLUSTER => Origin::default(),
            session => self.origin(session),
        };
        let mut proposals = Vec::new();
        for command in commands {
            proposals.push(Proposal { origin, command: command.encode() });
            origin.request += 1;
        }
        let payload = Payload { log_time_ms: self.log_time_ms, wall_time_ms: 0, proposals };
        let applied = self.machine.apply(self.entry, &payload);
        for answered in applied.outcomes {
            assert!(!answered.outcome.is_rejected(), "{answered:?}");
        }
    }

    /// Adds a topic as session [`ONE`].
    pub(crate) fn add(&mut self, at: &str, specification: Specification) -> TopicId {
        let (outcome, _) =
            self.send(ONE, Command::AddTopic(AddTopic { path: path(at), specification }));
        let Outcome::Topic { id, created: true } = outcome else { panic!("{outcome:?}") };
        id
    }

    /// The text of a topic's value.
    pub(crate) fn text(&self, topic: TopicId) -> Option<String> {
        let value = self.machine.topic(topic).unwrap().value()?;
        Some(String::from_utf8(value.to_vec()).unwrap())
    }

    /// The paths of all topics.
    pub(crate) fn paths(&self) -> Vec<String> {
        self.machine.topics().iter().map(|topic| topic.info().path.to_string()).collect()
    }
}

/// Checks that a golden snapshot of one record holds the state of a machine. From version 6 on, the machine must also write
/// the same bytes after the version.
pub(crate) fn assert_snapshot(machine: &Machine, hex: &str) {
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    let golden: Bytes = hex.trim().as_bytes().chunks(2).map(byte).collect();
    let restored = Machine::from_records([golden.clone()]).unwrap();
    assert_eq!(invariants::check(&restored), Ok(()));
    assert_eq!(restored.hash(), machine.hash());
    assert!(restored.to_records().eq(machine.to_records()));
    if golden[0] >= 6 {
        assert!(machine.to_records().map(|record| record.slice(1..)).eq([golden.slice(1..)]));
    }
}

/// The changes of sessions among these effects, which are nothing else.
pub(crate) fn session_changes(effects: &[Effect]) -> Vec<(SessionId, SessionChange)> {
    let change = |effect: &Effect| match effect {
        Effect::Session(changed) => (changed.session, changed.change.clone()),
        other => panic!("{other:?}"),
    };
    effects.iter().map(change).collect()
}

pub(crate) fn open(session: SessionId) -> Command {
    Command::OpenSession(opening(session))
}

pub(crate) fn opening(session: SessionId) -> OpenSession {
    OpenSession {
        session,
        secret_hash: [session.0 as u8; 32],
        principal: format!("principal {}", session.0),
        roles: vec!["client".to_owned()],
        properties: BTreeMap::from([("$Transport".to_owned(), "OTHER".to_owned())]),
        reconnect_timeout_ms: 60_000,
        host: NODE,
        incarnation: 1,
        seen: 0,
    }
}

/// [`NODE`] claims session [`ONE`] by its first secret; the next one is `next`.
pub(crate) fn claim(next: u8) -> Command {
    Command::MoveSession(MoveSession {
        session: ONE,
        secret_hash: [1; 32],
        next_secret_hash: [next; 32],
        from_epoch: None,
        host: NODE,
        incarnation: 1,
    })
}

pub(crate) fn path(text: &str) -> TopicPath {
    TopicPath::parse(text).unwrap()
}

pub(crate) fn string(text: &str) -> TypedValue {
    let bytes = Some(Bytes::copy_from_slice(text.as_bytes()));
    TypedValue { value_type: TopicType::String, bytes }
}

pub(crate) fn json(text: &str) -> TypedValue {
    TypedValue { value_type: TopicType::Json, ..string(text) }
}

pub(crate) fn null(value_type: TopicType) -> TypedValue {
    TypedValue { value_type, bytes: None }
}

pub(crate) fn plain(topic_type: TopicType) -> Specification {
    Specification::plain(topic_type)
}

pub(crate) fn with(topic_type: TopicType, properties: &[(&str, &str)]) -> Specification {
    Specification::new(topic_type, properties.iter().copied()).unwrap()
}

pub(crate) fn set(at: &str, value: TypedValue) -> Command {
    Command::SetTopic(SetTopic {
        path: path(at),
        specification: None,
        constraint: Constraint::unconstrained(),
        value,
    })
}

pub(crate) fn update(topic: TopicId, text: &str) -> Command {
    Command::Update(Update { topic, stream: None, value: string(text) })
}
