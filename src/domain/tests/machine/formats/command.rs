//! The stored bytes of commands: golden bytes, later versions, and damaged input.

use bytes::{BufMut, Bytes, BytesMut};
use proptest::prelude::*;
use quorate_domain::command::{
    ChangeSecurity, Command, CommandError, ControlSessions, MoveSession, NodeStarted, OpenSession,
    PublishMessage, PublishWill, Refused, SessionControl, SetByPath, SetMemberRole, SetTopic,
    SetWill, Subscribe, SubscriptionLimits, TopicAction, Update,
};
use quorate_domain::id::{NodeId, SessionId, StreamId, TopicId};
use quorate_domain::machine::fuzzing;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::topic::path::{PathError, TopicPath};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::OptionsError;
use quorate_domain::topic::value::TypedValue;

use crate::machine::sample::Sample as _;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn commands_come_back() {
    for command in fuzzing::every_command() {
        assert_eq!(Command::decode(command.encode()), Ok(command));
    }
}

/// The bytes of every kind, as they were when it was released.
#[test]
fn golden_bytes() {
    let golden = include_str!("../../../../../tests/fixtures/commands/v1.txt");
    let golden: Vec<&str> = golden.lines().filter(|line| !line.starts_with('#')).collect();
    let commands = fuzzing::every_command();
    let now: Vec<String> = commands.iter().map(|command| hex(&command.encode())).collect();
    assert_eq!(now, golden);
}

fn golden_of_version_2(command: &Command) {
    let golden = include_str!("../../../../../tests/fixtures/commands/v2.txt");
    let bytes = hex(&command.encode());
    assert!(golden.lines().any(|line| line == bytes), "{bytes}");
    assert_eq!(Command::decode(command.encode()).as_ref(), Ok(command));
}

#[test]
fn a_bootstrap_names_directories_from_version_2_on_and_a_level_from_version_3_on() {
    let Command::BootstrapCluster(mut bootstrap) = fuzzing::every_command()
        .into_iter()
        .find(|command| matches!(command, Command::BootstrapCluster(_)))
        .unwrap()
    else {
        panic!()
    };
    for (nonce, member) in (0x31..).zip(bootstrap.members.values_mut()) {
        member.nonce = nonce;
    }
    golden_of_version_2(&Command::BootstrapCluster(bootstrap.clone()));
    bootstrap.feature_level = FeatureLevel(9);
    golden_of_version_2(&Command::BootstrapCluster(bootstrap.clone()));
    bootstrap.feature_level = FeatureLevel(0);
    let bytes = Command::BootstrapCluster(bootstrap).encode();
    assert_eq!(Command::decode(bytes), Err(CommandError::Malformed));
}

#[test]
fn messages_subscriptions_and_wills_name_limits_and_removals_in_later_versions() {
    for topic in [TopicAction::Add { topics_max: 9 }, TopicAction::Remove, TopicAction::Convert] {
        golden_of_version_2(&Command::PublishMessage(PublishMessage {
            topic,
            ..PublishMessage::sample()
        }));
    }
    golden_of_version_2(&Command::Subscribe(Subscribe {
        unprefixed_max: Some(9),
        ..Subscribe::sample()
    }));
    golden_of_version_2(&Command::Subscribe(Subscribe {
        unprefixed_max: Some(9),
        limits: Some(SubscriptionLimits { of_session: 10, shared: 11, overlapping: 12 }),
        ..Subscribe::sample()
    }));
    let mut publish = PublishWill::sample();
    publish.will.removes_topic = true;
    golden_of_version_2(&Command::SetWill(SetWill { will: Some(publish.will.clone()) }));
    golden_of_version_2(&Command::PublishWill(publish));
}

#[test]
fn a_start_names_the_feature_level_from_version_2_on() {
    let started = NodeStarted { node: NodeId(7), incarnation: 3, feature_level: FeatureLevel(2) };
    golden_of_version_2(&Command::NodeStarted(started));
}

#[test]
fn an_opening_names_what_its_node_had_seen_from_version_2_on() {
    let open = fuzzing::every_command().into_iter().find_map(|command| match command {
        Command::OpenSession(open) => Some(open),
        _ => None,
    });
    golden_of_version_2(&Command::OpenSession(OpenSession { seen: 9, ..open.unwrap() }));
}

#[test]
fn a_control_of_sessions_selects_from_version_2_on() {
    let selector = ">a".to_owned();
    golden_of_version_2(&Command::ControlSessions(ControlSessions {
        sessions: [SessionId(9)].into(),
        control: SessionControl::Select { scope: Some("s".into()), selector, select: true },
    }));
}

#[test]
fn what_a_session_has_asked_for_names_it_from_version_2_on() {
    let asked_by = Some(OpenSession::sample().session);
    for command in [
        Command::SetMemberRole(SetMemberRole { asked_by, ..SetMemberRole::sample() }),
        Command::ChangeSecurity(ChangeSecurity { asked_by, ..ChangeSecurity::sample() }),
    ] {
        golden_of_version_2(&command);
        assert_eq!(command.feature_level(), FeatureLevel(5));
    }
}

#[test]
fn a_claim_names_the_epoch_that_its_node_saw_from_version_2_on() {
    let claim = |from_epoch| {
        Command::MoveSession(MoveSession {
            session: SessionId(0x0102_0304_0506_0708),
            secret_hash: [0x5e; 32],
            next_secret_hash: [0x5f; 32],
            from_epoch,
            host: NodeId(0x11),
            incarnation: 3,
        })
    };
    golden_of_version_2(&claim(Some(7)));
    for from_epoch in [None, Some(0), Some(u32::MAX)] {
        let command = claim(from_epoch);
        assert_eq!(Command::decode(command.encode()), Ok(command));
    }
}

#[test]
fn hand_laid_bytes() {
    let value = |bytes: &'static [u8]| TypedValue {
        value_type: TopicType::String,
        bytes: Some(Bytes::from_static(bytes)),
    };
    let path = TopicPath::parse("a").unwrap();
    let null = TypedValue { value_type: TopicType::Double, bytes: None };
    let stream = Some(StreamId(3));
    for (command, bytes) in [
        (
            Command::Update(Update { topic: TopicId(2), stream: None, value: value(b"xy") }),
            "010102000000000000007879",
        ),
        (
            Command::Update(Update { topic: TopicId(2), stream, value: null }),
            "020d02000000000000000300000000000000",
        ),
        (Command::SetByPath(SetByPath { path, value: value(b"") }), "0301010061"),
        (Command::Refused(Refused { code: 401 }), "04009101"),
    ] {
        assert_eq!(hex(&command.encode()), bytes);
    }
}

#[test]
fn values_are_slices_of_what_is_read() {
    for command in fuzzing::every_command() {
        let bytes = command.encode();
        let (Command::Update(Update { value: TypedValue { bytes: Some(value), .. }, .. })
        | Command::SetByPath(SetByPath {
            value: TypedValue { bytes: Some(value), .. }, ..
        })
        | Command::SetTopic(SetTopic { value: TypedValue { bytes: Some(value), .. }, .. })) =
            Command::decode(bytes.clone()).unwrap()
        else {
            continue;
        };
        let start = bytes.as_ptr() as usize;
        assert!((start..start + bytes.len()).contains(&(value.as_ptr() as usize)));
    }
}

#[test]
fn errors_have_names() {
    for (bytes, error) in [
        (&b""[..], CommandError::Short),
        (b"\x01", CommandError::Short),
        (b"\x01\x01\0\0\0\0\0\0\0", CommandError::Short),
        (b"\x02\x01\0\0\0\0\0\0\0\0\0", CommandError::Short),
        (b"\x01\x00\0\0\0\0\0\0\0\0", CommandError::ValueType { code: 0 }),
        (b"\x01\x07\0\0\0\0\0\0\0\0", CommandError::ValueType { code: 7 }),
        (b"\x01\x81\0\0\0\0\0\0\0\0", CommandError::Flags { flags: 0x81 }),
        (b"\x01\x41\0\0\0\0\0\0\0\0\x05\0", CommandError::Options(OptionsError::Short)),
        (b"\x01\x09\0\0\0\0\0\0\0\0x", CommandError::Flags { flags: 9 }),
        (b"\x03\x01\x02\0a", CommandError::Short),
        (b"\x03\x01\x01\0\xff", CommandError::PathEncoding),
        (b"\x03\x01\0\0", CommandError::Path(PathError::Empty)),
        (b"\x04\0\x01", CommandError::Short),
        (b"\x04\0\x01\0\0", CommandError::Trailing { bytes: 1 }),
        (b"\x04\x01\x01\0", CommandError::Flags { flags: 1 }),
        (b"\x05\0", CommandError::Kind { kind: 5 }),
        (b"\x80\x01", CommandError::Flags { flags: 1 }),
        (b"\x80\0\x01\0\x01", CommandError::Short),
        (b"\x80\0\x63\0\x01\0", CommandError::Archive { kind: 99, version: 1 }),
        (b"\x80\0\x01\0\x02\0", CommandError::Archive { kind: 1, version: 2 }),
        (b"\x80\0\x01\0\x01\0", CommandError::Malformed),
    ] {
        assert_eq!(Command::decode(Bytes::from_static(bytes)), Err(error), "{bytes:x?}");
    }
}

#[test]
fn damaged_commands_are_read_without_panic() {
    for command in fuzzing::every_command() {
        let bytes = command.encode();
        for cut in 0..bytes.len() {
            fuzzing::command_bytes(&bytes[..cut]);
        }
        for at in 0..bytes.len() {
            for flip in [1, 0x80, 0xff] {
                let mut damaged = bytes.to_vec();
                damaged[at] ^= flip;
                fuzzing::command_bytes(&damaged);
            }
        }
    }
}

proptest! {
    #[test]
    fn any_bytes_are_a_command_or_an_error(
        kind in any::<u16>(),
        archive in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        fuzzing::command_bytes(&archive);
        let mut bytes = BytesMut::new();
        bytes.put_u16_le(128);
        bytes.put_u16_le(kind % 20);
        bytes.put_u16_le(1);
        bytes.put_slice(&archive);
        fuzzing::command_bytes(&bytes);
    }
}
