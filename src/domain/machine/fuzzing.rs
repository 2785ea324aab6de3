//! Bodies of fuzz targets, callable from a stable test.
//!
//! The input's bytes are choices: which command, by which session, with which values. Some choices
//! make bytes that are not a command.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::invariants;
use super::{Applied, Machine};
use crate::command::archive::StoredCommand;
use crate::command::entry::{Payload, Proposal};
use crate::command::samples::{self, Choices};
use crate::command::{
    AddMember, Command, DRAWS, NodeStarted, OpenSession, Refused, Sender, SetByPath, Update,
};
use crate::id::{Origin, SessionId, StreamId, TopicId};
use crate::node::feature_level::FeatureLevel;
use crate::topic::specification::TopicType;
use crate::topic::value::TypedValue;

/// The entries that a few bytes describe, and the machine that applied them.
///
/// Each command's origin is made from the machine as it is then, so most commands are admitted.
/// The limits of its views are low, so that commands leave work to later ones.
#[must_use]
pub fn script(input: &[u8]) -> (Vec<Payload>, Machine) {
    let mut choices = Choices::of(input);
    let mut machine = Machine::new().with_low_limits();
    let mut entries = Vec::new();
    let mut log_time_ms = 0;
    // Stored logs of earlier levels are replayed too, so a third of the scripts begin at any level.
    let level = match choices.below(3) {
        2 => FeatureLevel(1 + choices.below(FeatureLevel::NEWEST.0)),
        _ => FeatureLevel::NEWEST,
    };
    entries.extend(raise_feature_level(&mut machine, level));
    while !choices.have_run_out() && entries.len() < 512 {
        log_time_ms += u64::from(choices.below(8)) * 100;
        let mut next_requests = BTreeMap::new();
        let count = 1 + choices.below(4);
        let proposals = (0..count)
            .map(|_| {
                let mut session = SessionId(u64::from(choices.below(5)));
                // Commands of unknown sessions are rare; usually the cluster opens a session
                // instead.
                if machine.session(session).is_none() && !choices.one_in(16) {
                    session = SessionId::CLUSTER;
                }
                let origin = origin(&mut choices, session, &machine, &mut next_requests);
                Proposal { origin, command: command(&mut choices, session, &machine) }
            })
            .collect();
        let wall_time_ms = log_time_ms + 1_000_000;
        let payload = Payload { log_time_ms, wall_time_ms, proposals };
        machine.apply(entries.len() as u64 + 1, &payload);
        entries.push(payload);
    }
    (entries, machine)
}

/// The entries after which the cluster has this level.
fn raise_feature_level(machine: &mut Machine, feature_level: FeatureLevel) -> [Payload; 2] {
    let mut apply = |entry, command: Command| {
        let proposal = Proposal { origin: Origin::default(), command: command.encode() };
        let payload = Payload { proposals: vec![proposal], ..Payload::default() };
        machine.apply(entry, &payload);
        (payload, machine.configuration().members().iter().next().map(|(node, _)| node))
    };
    let add = AddMember { name: "n1".to_owned(), nonce: 1, replica: false };
    let (added, node) = apply(1, Command::AddMember(add));
    let started = NodeStarted { node: node.unwrap_or_default(), incarnation: 1, feature_level };
    [added, apply(2, Command::NodeStarted(started)).0]
}

/// Applies a script: invariants after each entry; the same again gives the same outcomes, events
/// and hashes; a machine restored from a snapshot taken midway gives the same results too.
///
/// # Panics
/// When one of these does not hold.
pub fn machine_commands(input: &[u8]) {
    let (entries, built) = script(input);
    let mut machine = Machine::new().with_low_limits();
    let mut history: Vec<(Applied, u64)> = Vec::new();
    let middle = entries.len() / 2;
    let mut restored = None;
    for (payload, entry) in entries.iter().zip(1..) {
        let decoded = Payload::decode(payload.encode());
        assert_eq!(decoded.as_ref(), Ok(payload));
        let applied = machine.apply(entry, payload);
        assert_eq!(invariants::check(&machine), Ok(()));
        check_events(entry, &applied);
        history.push((applied, machine.hash()));
        if history.len() == middle {
            restored = Some(reread(&machine));
        }
    }
    assert_eq!(machine.hash(), built.hash(), "the same entries give the same state");
    let mut restored = restored.unwrap_or_default().with_low_limits();
    let rest = entries.iter().zip(1..).zip(&history).skip(middle);
    for ((payload, entry), (applied, hash)) in rest {
        assert_eq!(
            &restored.apply(entry, payload),
            applied,
            "a restored machine gives the same results"
        );
        assert_eq!(restored.hash(), *hash);
    }
    assert!(machine.to_records().eq(restored.to_records()), "equal machines make equal records");
}

/// Reads bytes as one snapshot record, then as several: a machine or a named error.
///
/// # Panics
/// When a restored machine breaks an invariant or differs after a second round trip.
pub fn snapshot_restore(input: &[u8]) {
    let records = input.split(|byte| *byte == 0xfe).map(Bytes::copy_from_slice);
    for machine in
        [Machine::from_records([Bytes::copy_from_slice(input)]), Machine::from_records(records)]
            .into_iter()
            .flatten()
    {
        assert_eq!(invariants::check(&machine), Ok(()));
        reread(&machine);
    }
    // The hash rejects most damage, so one byte of a valid snapshot is changed to reach the field
    // checks.
    let (_, machine) = script(input.get(8..).unwrap_or_default());
    let mut records: Vec<BytesMut> = machine.to_records().map(BytesMut::from).collect();
    if let [a, b, c, d, value, ..] = input {
        let at = u32::from_le_bytes([*a, *b, *c, *d]) as usize;
        let count = records.len().max(1);
        if let Some(record) = records.get_mut(at % count) {
            let length = record.len().max(1);
            if let Some(byte) = record.get_mut(at / count % length) {
                *byte ^= *value;
            }
        }
    }
    if let Ok(machine) = Machine::from_records(records.into_iter().map(BytesMut::freeze)) {
        assert_eq!(invariants::check(&machine), Ok(()));
    }
}

/// Reads bytes as a command; what can be decoded must survive encoding and decoding again.
///
/// # Panics
/// When the second result differs.
pub fn command_bytes(input: &[u8]) {
    if let Ok(command) = Command::decode(Bytes::copy_from_slice(input)) {
        assert_eq!(Command::decode(command.encode()).as_ref(), Ok(&command));
    }
}

/// Reads bytes as a log entry's payload, and its commands.
///
/// # Panics
/// When a decoded payload is encoded to different bytes: an entry has only one encoding.
pub fn entry_payload(input: &[u8]) {
    let input = Bytes::copy_from_slice(input);
    let Ok(payload) = Payload::decode(input.clone()) else { return };
    assert_eq!(payload.encode(), input);
    for proposal in payload.proposals {
        let _unreadable = Command::decode(proposal.command).is_err();
    }
}

/// At least one command of every kind, with no field at its default.
#[must_use]
pub fn every_command() -> Vec<Command> {
    let null = TypedValue { value_type: TopicType::Int64, bytes: None };
    let update = Update { topic: TopicId(0x0a0b), stream: None, value: samples::value() };
    let stream = Some(StreamId(0x0c0d));
    let mut commands = vec![
        Command::Update(update),
        Command::Update(Update { topic: TopicId(1), stream, value: null }),
        Command::SetByPath(SetByPath { path: samples::path(), value: samples::value() }),
        Command::Refused(Refused { code: 401 }),
    ];
    commands.extend(Command::structured_samples());
    commands
}

impl Machine {
    /// The state before the first entry, but at a feature level.
    #[must_use]
    pub fn at_level(level: FeatureLevel) -> Self {
        let mut machine = Self::new();
        machine.configuration.restore_feature_level(level);
        machine
    }

    /// The same state with limits of views that a few commands reach. A snapshot does not keep them.
    pub(crate) fn with_low_limits(mut self) -> Self {
        self.views.lower_limits();
        self
    }

    #[cfg(test)]
    pub(crate) fn topics_mut(&mut self) -> &mut crate::topic::tree::TopicTree {
        &mut self.topics
    }

    #[cfg(test)]
    pub(crate) fn sessions_mut(&mut self) -> &mut crate::session::table::SessionTable {
        &mut self.sessions
    }

    #[cfg(test)]
    pub(crate) fn configuration_mut(&mut self) -> &mut crate::configuration::Configuration {
        &mut self.configuration
    }

    /// Removes all reference topics, and lets the views begin anew.
    #[cfg(test)]
    pub(crate) fn forget_references(&mut self) {
        let references = self.topics.iter().map(|topic| topic.info());
        let references = references.filter(|info| info.is_reference()).map(|info| info.id);
        for id in references.collect::<Vec<_>>() {
            self.topics.remove(id);
        }
        self.views = self.views.anew();
        self.views.restore_rights(self.configuration.security());
    }
}

fn reread(machine: &Machine) -> Machine {
    let restored = Machine::from_records(machine.to_records());
    let restored = restored.expect("a machine can be restored from its own records");
    assert_eq!(restored.hash(), machine.hash());
    assert_eq!(restored.applied(), machine.applied());
    assert_eq!(restored.state_bytes(), machine.state_bytes(), "outcomes depend on it");
    assert_eq!(invariants::check(&restored), Ok(()));
    restored
}

fn check_events(entry: u64, applied: &Applied) {
    let positions = applied.events.iter().map(|event| event.position);
    assert!(positions.is_sorted_by(|one, next| one < next), "positions rise");
    for (event, next) in
        applied.events.iter().zip(applied.events.iter().skip(1).map(Some).chain([None]))
    {
        assert_eq!(event.position.index.entry(), entry);
        let is_last = next.is_none_or(|next| next.position.index != event.position.index);
        assert_eq!(event.last, is_last, "the last event of each command says so");
    }
}

/// Who sends the next command of a session: its next request, or occasionally another one.
fn origin(
    choices: &mut Choices<'_>,
    session: SessionId,
    machine: &Machine,
    next_requests: &mut BTreeMap<SessionId, u64>,
) -> Origin {
    let Some(known) = machine.session(session) else {
        let request = u64::from(choices.below(4));
        return Origin { session, request, ..Origin::default() };
    };
    let next = next_requests.entry(session).or_insert_with(|| known.answered().last() + 1);
    let mut origin = Origin {
        session,
        epoch: known.epoch(),
        role_version: known.role_version(),
        request: *next,
        answered_below: 0,
    };
    match choices.below(16) {
        0 => origin.epoch = origin.epoch.wrapping_sub(1),
        1 => origin.role_version += 1,
        2 => origin.request += 1,
        3 => origin.request = origin.request.saturating_sub(u64::from(choices.below(4))),
        4 => origin.answered_below = origin.request.saturating_sub(u64::from(choices.below(4))),
        _ => *next += 1,
    }
    origin
}

fn command(choices: &mut Choices<'_>, session: SessionId, machine: &Machine) -> Bytes {
    if choices.one_in(16) {
        let bytes: Vec<u8> = (0..choices.below(24)).map(|_| choices.byte()).collect();
        return Bytes::from(bytes);
    }
    let from_cluster = session == SessionId::CLUSTER;
    let command = match from_cluster != choices.one_in(16) {
        // Most commands need a session, so those that open one are more frequent.
        true if choices.one_in(4) => Command::OpenSession(OpenSession::draw(choices, session)),
        true => structured_command(choices, session, Sender::Cluster),
        false => match choices.below(16) {
            0..=4 => Command::Update(update(choices, machine)),
            5 => Command::SetByPath(SetByPath { path: choices.path(), value: choices.value() }),
            6 => Command::Refused(Refused { code: u16::from(choices.byte()) }),
            7 => Command::AppendEvent(StoredCommand::draw(choices, session)),
            _ => structured_command(choices, session, Sender::Session),
        },
    };
    command.encode()
}

/// Any structured command that `sender` may send.
fn structured_command(choices: &mut Choices<'_>, session: SessionId, sender: Sender) -> Command {
    let draws = DRAWS.iter().filter(|(by, _)| *by == sender || *by == Sender::Either);
    let at = choices.below(draws.clone().count() as u8);
    let (_, draw) = draws.clone().nth(at.into()).expect("every sender has a command");
    draw(choices, session)
}

fn update(choices: &mut Choices<'_>, machine: &Machine) -> Update {
    let topic = match choices.one_in(8) {
        true => TopicId(u64::from(choices.byte())),
        false => machine.topic_at(&choices.path()).map_or(TopicId(1), |at| at.info().id),
    };
    let stream = machine.topic(topic).and_then(|topic| topic.stream());
    let stream = match choices.below(4) {
        0 => Some(StreamId(u64::from(choices.byte()))),
        1 => None,
        _ => stream.map(|hold| hold.id),
    };
    Update { topic, stream, value: choices.value() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// The scripts of random bytes reach nearly every outcome of nearly every command; a generator
    /// whose commands are all rejected would prove nothing.
    #[test]
    fn scripts_reach_far() {
        let mut state = 1u64;
        let mut outcomes: BTreeMap<String, u32> = BTreeMap::new();
        for _ in 0..120 {
            let input: Vec<u8> = std::iter::repeat_with(|| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 56) as u8
            })
            .take(4_000)
            .collect();
            let (entries, _) = script(&input);
            let mut machine = Machine::new().with_low_limits();
            for (payload, entry) in entries.iter().zip(1..) {
                for answered in machine.apply(entry, payload).outcomes {
                    let text = format!("{:?}", answered.outcome);
                    let name = match text.strip_prefix("Rejected(") {
                        Some(reason) => reason.trim_end_matches(')').to_owned(),
                        None => text.split([' ', '(']).next().unwrap().to_owned(),
                    };
                    *outcomes.entry(name).or_default() += 1;
                }
            }
        }
        for name in [
            "Done",
            "Unchanged",
            "Topic",
            "Stream",
            "Removed",
            "Session",
            "Sessions",
            "Event",
            "StepRejected",
            "Undecodable",
            "NoSuchSession",
            "StaleEpoch",
            "StaleRoles",
            "Gap",
            "Forgotten",
            "WrongSecret",
            "RefusedByHost",
            "StaleHost",
            "SessionExists",
            "InvalidScope",
            "NoSuchTopic",
            "ExistsMismatch",
            "IncompatibleValue",
            "UnsatisfiedConstraint",
            "InvalidStream",
            "InvalidSelector",
            "PermissionDenied",
            "AlreadyBootstrapped",
        ] {
            let count = outcomes.get(name).copied().unwrap_or(0);
            assert!(count >= 3, "{name} was met {count} times");
        }
    }
}
