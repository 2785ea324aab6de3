//! Everything that can be proposed.
//!
//! ```text
//! command = kind u8 · …
//! kind 1 (update)          flags u8 · topic id u64 · value
//! kind 2 (stream update)   flags u8 · topic id u64 · stream id u64 · value
//! kind 3 (set by path)     flags u8 · path length u16 · path · value
//! kind 4 (refused)         0 · code u16
//! kind 128 (archive)       0 · command kind u16 · version u16 · rkyv archive
//! flags = value type (bits 0–2, as TopicType; 0 is illegal) · null (bit 3)
//!         · always (bit 4) · transient (bit 5) · headers (bit 6) · rest zero
//! with headers: length u16 · CBOR map, before the value
//! ```
//!
//! The value type is what the client claims and its host has checked the bytes against; apply only
//! compares it with the topic's. A released archive never changes: new fields are a new version.

pub(crate) mod archive;
pub mod authorize;
pub mod disclosure;
pub mod entry;
mod error;
pub(crate) mod rules;
#[cfg_attr(
    not(any(test, feature = "fuzzing")),
    expect(dead_code, reason = "for tests and fuzz targets")
)]
pub(crate) mod samples;
mod table;
pub mod target;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use self::archive::Packed;
pub use self::error::CommandError;
pub use self::rules::Sender;
pub use self::table::*;
pub use crate::apply::apply_remote::RemoteChange;
pub use crate::apply::control_sessions::SessionControl;
pub use crate::apply::publish_message::TopicAction;
pub use crate::apply::replace_hashes::HashReplacement;
pub use crate::apply::subscribe::SubscriptionLimits;
use crate::id::{StreamId, TopicId};
use crate::topic::path::TopicPath;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// Kinds of command bytes. Stored: never reused, never changed.
mod kind {
    pub(super) const UPDATE: u8 = 1;
    pub(super) const STREAM_UPDATE: u8 = 2;
    pub(super) const SET_BY_PATH: u8 = 3;
    pub(super) const REFUSED: u8 = 4;
    pub(super) const ARCHIVE: u8 = 128;
    /// The kind of archive of [`AppendEvent`](super::AppendEvent).
    pub(super) const EVENT: u16 = 40;
    /// The kind of archive of [`PublishMessage`](super::PublishMessage).
    pub(super) const MESSAGE: u16 = 48;
    /// The kind of archive of [`ReleaseMessage`](super::ReleaseMessage).
    pub(super) const RELEASE: u16 = 49;
    /// The kind of archive of [`RecordReceipts`](super::RecordReceipts).
    pub(super) const RECEIPTS: u16 = 51;
}

impl Command {
    /// The command's bytes. A value is copied into them.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        match self {
            Self::Update(Update { topic, stream, value }) => {
                put_update(&mut bytes, *topic, *stream, value);
            }
            Self::SetByPath(SetByPath { path, value }) => {
                bytes.reserve(4 + path.as_str().len() + value.len());
                bytes.put_u8(kind::SET_BY_PATH);
                bytes.put_u8(value.flags());
                bytes.put_u16_le(path.as_str().len() as u16);
                bytes.put_slice(path.as_str().as_bytes());
                bytes.put_slice(value.bytes.as_deref().unwrap_or_default());
            }
            Self::UpdateWith(UpdateWith { update, options }) => {
                let plain = match update.clone() {
                    AnyUpdate::ById(update) => Self::Update(update),
                    AnyUpdate::ByPath(update) => Self::SetByPath(update),
                };
                let (plain, value_bytes) = (plain.encode(), update.value().len());
                let (head, value) = plain.split_at(plain.len() - value_bytes);
                bytes.put_slice(head);
                if let Some(flags) = bytes.get_mut(1) {
                    *flags |= options.bits();
                }
                options.put(&mut bytes);
                bytes.put_slice(value);
            }
            Self::Refused(Refused { code }) => {
                bytes.put_u8(kind::REFUSED);
                bytes.put_u8(0);
                bytes.put_u16_le(*code);
            }
            structured => {
                if let Some((kind, Packed { version, archive })) = structured.write_archive() {
                    bytes.reserve(6 + archive.len());
                    bytes.put_u8(kind::ARCHIVE);
                    bytes.put_u8(0);
                    bytes.put_u16_le(kind);
                    bytes.put_u16_le(version);
                    bytes.put_slice(&archive);
                }
            }
        }
        bytes.freeze()
    }

    /// Reads a command; its value is a slice of `bytes`.
    ///
    /// # Errors
    /// [`CommandError`]; never panics, whatever the bytes.
    pub fn decode(mut bytes: Bytes) -> Result<Self, CommandError> {
        let kind = bytes.try_get_u8().map_err(|_| CommandError::Short)?;
        let flags = bytes.try_get_u8().map_err(|_| CommandError::Short)?;
        match kind {
            kind::UPDATE | kind::STREAM_UPDATE => {
                let topic = TopicId(bytes.try_get_u64_le().map_err(|_| CommandError::Short)?);
                let stream = match kind {
                    kind::UPDATE => None,
                    _ => Some(StreamId(bytes.try_get_u64_le().map_err(|_| CommandError::Short)?)),
                };
                let (options, flags) = UpdateOptions::take(flags, &mut bytes)?;
                let value = TypedValue::of(flags, bytes).map_err(CommandError::of_flags)?;
                let update = Update { topic, stream, value };
                Ok(match options == UpdateOptions::default() {
                    true => Self::Update(update),
                    false => {
                        Self::UpdateWith(UpdateWith { update: AnyUpdate::ById(update), options })
                    }
                })
            }
            kind::SET_BY_PATH => {
                let length = bytes.try_get_u16_le().map_err(|_| CommandError::Short)?;
                if bytes.len() < usize::from(length) {
                    return Err(CommandError::Short);
                }
                let path = bytes.split_to(usize::from(length));
                let path = std::str::from_utf8(&path).map_err(|_| CommandError::PathEncoding)?;
                let path = TopicPath::parse(path)?;
                let (options, flags) = UpdateOptions::take(flags, &mut bytes)?;
                let value = TypedValue::of(flags, bytes).map_err(CommandError::of_flags)?;
                let update = SetByPath { path, value };
                Ok(match options == UpdateOptions::default() {
                    true => Self::SetByPath(update),
                    false => {
                        Self::UpdateWith(UpdateWith { update: AnyUpdate::ByPath(update), options })
                    }
                })
            }
            kind::REFUSED if flags == 0 => {
                let code = bytes.try_get_u16_le().map_err(|_| CommandError::Short)?;
                match bytes.len() {
                    0 => Ok(Self::Refused(Refused { code })),
                    bytes => Err(CommandError::Trailing { bytes }),
                }
            }
            kind::ARCHIVE if flags == 0 => {
                let kind = bytes.try_get_u16_le().map_err(|_| CommandError::Short)?;
                let version = bytes.try_get_u16_le().map_err(|_| CommandError::Short)?;
                Self::read_archive(kind, version, &bytes)
            }
            kind::REFUSED | kind::ARCHIVE => Err(CommandError::Flags { flags }),
            kind => Err(CommandError::Kind { kind }),
        }
    }

    /// Whether these bytes are an update by identifier or by path, or a message. These commands publish their value to at most
    /// one topic that clients write. Only the kind is looked at.
    #[must_use]
    pub fn is_publication(bytes: &[u8]) -> bool {
        match *bytes {
            [kind::UPDATE | kind::STREAM_UPDATE | kind::SET_BY_PATH, ..] => true,
            _ => Self::archived_kind(bytes) == Some(kind::MESSAGE),
        }
    }

    /// Whether these bytes are a command whose time is in proportion to its length: an update, or a structured command that
    /// publishes or acknowledges one message. Only the kind is looked at.
    pub(crate) fn is_quick(bytes: &[u8]) -> bool {
        let quick = [kind::EVENT, kind::MESSAGE, kind::RELEASE, kind::RECEIPTS];
        Self::archived_kind(bytes).is_none_or(|kind| quick.contains(&kind))
    }

    /// The stored kind of an encoded structured command.
    fn archived_kind(bytes: &[u8]) -> Option<u16> {
        let [kind::ARCHIVE, _, low, high, ..] = *bytes else { return None };
        Some(u16::from_le_bytes([low, high]))
    }

    /// The topic that an update record names; none for any other command, and for no command.
    #[must_use]
    pub fn updated_topic(bytes: &[u8]) -> Option<TopicId> {
        let (&[kind, _flags], behind) = bytes.split_first_chunk()?;
        let is_update = matches!(kind, kind::UPDATE | kind::STREAM_UPDATE);
        is_update.then(|| behind.first_chunk().copied().map(u64::from_le_bytes).map(TopicId))?
    }
}

/// Writes an update record, as [`Command::encode`] does, into a buffer of the caller's.
pub fn put_update(
    bytes: &mut BytesMut,
    topic: TopicId,
    stream: Option<StreamId>,
    value: &TypedValue,
) {
    bytes.reserve(18 + value.len());
    bytes.put_u8(if stream.is_some() { kind::STREAM_UPDATE } else { kind::UPDATE });
    bytes.put_u8(value.flags());
    bytes.put_u64_le(topic.0);
    if let Some(stream) = stream {
        bytes.put_u64_le(stream.0);
    }
    bytes.put_slice(value.bytes.as_deref().unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::archive::StoredCommand as _;
    use super::*;
    use crate::id::{NodeId, SessionId};
    use crate::machine::fuzzing;
    use crate::node::feature_level::FeatureLevel;
    use crate::topic::path::PathError;
    use crate::topic::specification::TopicType;
    use crate::topic::update_options::OptionsError;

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
        let golden = include_str!("../../../tests/fixtures/commands/v1.txt");
        let golden: Vec<&str> = golden.lines().filter(|line| !line.starts_with('#')).collect();
        let commands = fuzzing::every_command();
        let now: Vec<String> = commands.iter().map(|command| hex(&command.encode())).collect();
        assert_eq!(now, golden);
    }

    fn golden_of_version_2(command: &Command) {
        let golden = include_str!("../../../tests/fixtures/commands/v2.txt");
        let bytes = hex(&command.encode());
        assert!(golden.lines().any(|line| line == bytes), "{bytes}");
        assert_eq!(Command::decode(command.encode()).as_ref(), Ok(command));
    }

    #[test]
    fn a_bootstrap_names_the_directories_of_its_members_from_version_2_on() {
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
        golden_of_version_2(&Command::BootstrapCluster(bootstrap));
    }

    #[test]
    fn messages_subscriptions_and_wills_name_limits_and_removals_in_later_versions() {
        for topic in [TopicAction::Add { topics_max: 9 }, TopicAction::Remove] {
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
        let started =
            NodeStarted { node: NodeId(7), incarnation: 3, feature_level: FeatureLevel(2) };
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
        let asked_by = Some(samples::SESSION);
        for command in [
            Command::SetMemberRole(SetMemberRole { asked_by, ..SetMemberRole::sample() }),
            Command::ChangeSecurity(ChangeSecurity { asked_by, ..ChangeSecurity::sample() }),
        ] {
            golden_of_version_2(&command);
            assert_eq!(command.feature_level(), FeatureLevel::VIEWS);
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
                value: TypedValue { bytes: Some(value), .. },
                ..
            })
            | Command::SetTopic(SetTopic {
                value: TypedValue { bytes: Some(value), .. }, ..
            })) = Command::decode(bytes.clone()).unwrap()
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
}
