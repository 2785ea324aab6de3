//! Everything that can be proposed.
//!
//! ```text
//! command = kind u8 · …
//! kind 1 (update)          flags u8 · topic id u64 · value
//! kind 2 (stream update)   flags u8 · topic id u64 · stream id u64 · value
//! kind 3 (set by path)     flags u8 · path length u16 · path · value
//! kind 4 (refused)         0 · code u16
//! kind 5 (keyed)           see `request_key.rs`
//! kind 6 (set or add)      as kind 3
//! kind 128 (archive)       0 · command kind u16 · version u16 · rkyv archive
//! flags = value type (bits 0–2, as TopicType; 0 is illegal) · null (bit 3)
//!         · always (bit 4) · transient (bit 5) · headers (bit 6) · rest zero
//! with headers: length u16 · CBOR map, before the value
//! ```
//!
//! The value type is what the client claims and its host has checked the bytes against; apply only
//! compares it with the topic's, and converts a value that fits. A released archive never changes: new fields are a new version.

pub(crate) mod archive;
pub mod authorize;
pub mod disclosure;
pub mod entry;
mod error;
mod request_key;
pub(crate) mod rules;
#[cfg_attr(
    not(any(test, feature = "fuzzing")),
    expect(dead_code, reason = "for tests and fuzz targets")
)]
pub(crate) mod samples;
pub mod step;
mod table;
pub mod target;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use self::archive::Packed;
pub use self::error::CommandError;
pub use self::request_key::RequestKey;
pub use self::rules::Sender;
pub use self::table::*;
pub use crate::apply::advance_receipts::ReceiptsAdvance;
pub use crate::apply::apply_remote::RemoteChange;
pub use crate::apply::control_sessions::SessionControl;
use crate::apply::publish_message::CONVERTING_VERSION;
pub use crate::apply::publish_message::TopicAction;
pub use crate::apply::replace_hashes::HashReplacement;
pub use crate::apply::revoke_logins::RevocationChange;
pub use crate::apply::subscribe::SubscriptionLimits;
pub use crate::apply::transact::TransactionError;
use crate::constraint::Constraint;
use crate::id::{StreamId, TopicId};
use crate::topic::path::TopicPath;
use crate::topic::specification::TopicType;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::{FLAGS_TYPE, TypedValue};

/// Kinds of command bytes. Stored: never reused, never changed.
mod kind {
    pub(super) const UPDATE: u8 = 1;
    pub(super) const STREAM_UPDATE: u8 = 2;
    pub(super) const SET_BY_PATH: u8 = 3;
    pub(super) const REFUSED: u8 = 4;
    pub(super) const KEYED: u8 = 5;
    pub(super) const SET_OR_ADD: u8 = 6;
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
                put_by_path(&mut bytes, kind::SET_BY_PATH, path, value, &UpdateOptions::default());
            }
            Self::SetOrAdd(set) if set.is_plain() => {
                put_by_path(&mut bytes, kind::SET_OR_ADD, &set.path, &set.value, &set.options);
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
        if let Some((_, command)) = RequestKey::split(&bytes) {
            bytes = bytes.slice_ref(command);
        }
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
            kind::SET_BY_PATH | kind::SET_OR_ADD => {
                let length = bytes.try_get_u16_le().map_err(|_| CommandError::Short)?;
                if bytes.len() < usize::from(length) {
                    return Err(CommandError::Short);
                }
                let path = bytes.split_to(usize::from(length));
                let path = std::str::from_utf8(&path).map_err(|_| CommandError::PathEncoding)?;
                let path = TopicPath::parse(path)?;
                let (options, flags) = UpdateOptions::take(flags, &mut bytes)?;
                let value = TypedValue::of(flags, bytes).map_err(CommandError::of_flags)?;
                if kind == kind::SET_OR_ADD {
                    let (specification, constraint) = (None, Constraint::unconstrained());
                    let set = SetOrAdd { path, specification, constraint, value, options };
                    return Ok(Self::SetOrAdd(set));
                }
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
            [kind::UPDATE | kind::STREAM_UPDATE | kind::SET_BY_PATH | kind::SET_OR_ADD, ..] => true,
            _ => Self::archived_kind(bytes) == Some(kind::MESSAGE),
        }
    }

    /// Whether a topic of this type may have received the value of a [publication](Self::is_publication) in another form
    /// than these bytes have it. Only their head is looked at.
    #[must_use]
    pub fn may_be_converted(bytes: &[u8], topic_type: TopicType) -> bool {
        match *bytes {
            [kind::ARCHIVE, _, _, _, low, high, ..] => {
                u16::from_le_bytes([low, high]) == CONVERTING_VERSION
            }
            [_, flags, ..] => flags & FLAGS_TYPE != topic_type.code(),
            _ => false,
        }
    }

    /// Whether it publishes a value of another type in the type of its topic, if that fits. Payloads of MQTT keep their bytes.
    #[must_use]
    pub fn converts_value(&self) -> bool {
        match self {
            Self::PublishMessage(message) => message.topic == TopicAction::Convert,
            Self::PublishWill(publish) => !publish.will.is_message(),
            _ => true,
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
        let bytes = RequestKey::split(bytes).map_or(bytes, |(_, command)| command);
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

fn put_by_path(
    bytes: &mut BytesMut,
    kind: u8,
    path: &TopicPath,
    value: &TypedValue,
    options: &UpdateOptions,
) {
    bytes.reserve(4 + path.as_str().len() + value.len());
    bytes.put_u8(kind);
    bytes.put_u8(value.flags() | options.bits());
    bytes.put_u16_le(path.as_str().len() as u16);
    bytes.put_slice(path.as_str().as_bytes());
    options.put(bytes);
    bytes.put_slice(value.bytes.as_deref().unwrap_or_default());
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
