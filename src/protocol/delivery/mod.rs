//! Delivery of events: the event stream, and bulk streams with initial values and fetched rows.
//!
//! ```text
//! event  = index u64 · ordinal u32 · flags u8 · …      flags: bit 0 last of its command, bit 1 null,
//!                                                      bit 2 transient, bit 3 headers, bit 4 single
//! value  = event · topic id u64 · [headers] · bytes
//! delta  = event · topic id u64 · base u64 · [headers] · bytes, see [`value_delta`](super::value_delta)
//! item   = version u64 · flags u8 · topic id u64 · specification · path · [headers] · bytes
//!                                                      flags: bit 0 value, bit 1 headers
//! headers = length u16 · CBOR map
//! ```
//!
//! On the event stream positions rise; every event means the same on every node. Initial values are sent
//! on a separate bulk stream and announced in the event stream by `initial`, so that a client knows
//! which topics may still be introduced.

mod bulk;
mod value;

use bytes::{BufMut, Bytes, BytesMut};

pub use self::bulk::{BulkBegin, BulkMessage, BulkPurpose, put_item};
use self::value::put_delta_frame;
pub use self::value::{NewValue, put_delta, put_value};
use super::codec::fixed::{FixedReader, put_position, put_text};
use super::codec::later_values::Growing;
use super::frame::put_frame;
use super::handshake::ResetReason;
use super::topic::{WireSpecification, put_specification, take_specification};
use super::{DecodeError, kind};
use quorate_model::id::{Index, Lineage, Position, TopicId};
use quorate_model::topic::headers::Headers;
use quorate_model::topic::path::TopicPath;

const LAST: u8 = 1;
const NULL: u8 = 1 << 1;
const TRANSIENT: u8 = 1 << 2;
const HEADERS: u8 = 1 << 3;
const SINGLE: u8 = 1 << 4;

/// One frame of the event stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventMessage {
    /// Head of the stream, once: `lineage u64 · index u64 · ordinal u32`. Events after this
    /// position follow.
    Begin {
        /// The lineage of its positions.
        lineage: Lineage,
        /// The position before the first event.
        after: Position,
    },
    /// An event.
    Event {
        /// Its position.
        position: Position,
        /// No later event has the same index.
        last: bool,
        /// What happened.
        event: Event,
    },
}

/// An event as a session receives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// `topic id u64 · specification · path`: the session is now subscribed. The topic has no value
    /// yet, or its value follows.
    Subscribed {
        /// The topic's identifier in later events.
        topic: TopicId,
        /// Type and properties.
        specification: WireSpecification,
        /// Its path.
        path: TopicPath,
    },
    /// `topic id u64 · [headers] · bytes`.
    Value(NewValue),
    /// `topic id u64 · reason u8`.
    Unsubscribed {
        /// The topic's identifier.
        topic: TopicId,
        /// The cause of the unsubscription.
        reason: UnsubscribeReason,
    },
    /// `listener u32 · change u8 · topic id u64 · specification · path`: a topic notification.
    Notified {
        /// The listener's number, chosen by the client.
        listener: u32,
        /// What happened to the topic.
        change: NotifiedChange,
        /// The topic's identifier.
        topic: TopicId,
        /// Type and properties.
        specification: WireSpecification,
        /// Its path.
        path: TopicPath,
    },
    /// `reason u8 · lineage u64`: earlier events about topics no longer hold; an `initial` event
    /// follows.
    Reset {
        /// The reason why events could not continue.
        reason: ResetReason,
        /// The lineage of later positions.
        lineage: Lineage,
    },
    /// Every event up to and including this position has been sent.
    Progress,
    /// `request u64 · bulk u64`: initial values as of this position are sent on a bulk stream.
    Initial {
        /// The `select` that asked, or 0 after a reset or a resume.
        request: u64,
        /// The bulk stream's number, or 0: there is nothing to send.
        bulk: u64,
    },
    /// `skipped u64`: the session lagged, and values of conflatable topics were skipped.
    Lagged {
        /// The number of skipped values, as far as the node counted them.
        skipped: u64,
    },
}

/// The base of the request numbers in `initial` events that complete a change of selections by another
/// session. The count of such changes is added to it.
pub const BY_OTHERS: u64 = 1 << 62;

/// The reason why a session is no longer subscribed to a topic. The numeric codes are sent over the network, and are
/// never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "server", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum UnsubscribeReason {
    /// The session deselected the topic itself.
    Requested,
    /// Another session or the node deselected the topic, possibly in addition to the session itself.
    Control,
    /// The topic was removed.
    Removed,
    /// The session has lost the permission to read the topic.
    Authorization,
    /// A reason that this version does not know.
    Unknown,
    /// The session read too slowly, and the topic has `CONFLATION=unsubscribe`.
    BackPressure,
    /// The session's branch mappings now hide the topic, or show it at another path, where it is
    /// subscribed again.
    BranchMappings,
}

impl UnsubscribeReason {
    /// The number on the wire.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Requested => 0,
            Self::Control => 1,
            Self::Removed => 2,
            Self::Authorization => 3,
            Self::Unknown => 4,
            Self::BackPressure => 5,
            Self::BranchMappings => 6,
        }
    }

    fn of_number(number: u8) -> Self {
        match number {
            0 => Self::Requested,
            1 => Self::Control,
            2 => Self::Removed,
            3 => Self::Authorization,
            5 => Self::BackPressure,
            6 => Self::BranchMappings,
            _ => Self::Unknown,
        }
    }
}

/// A topic notification. Numbers are sent, never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "server", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum NotifiedChange {
    /// The topic was added.
    Added,
    /// The topic existed when the listener's selection began to match it.
    Selected,
    /// The topic was removed.
    Removed,
    /// The listener's selection no longer matches the topic.
    Deselected,
    /// A change that this version does not know. Nodes do not send it.
    Unknown,
}

impl NotifiedChange {
    /// The number on the wire.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Added => 0,
            Self::Selected => 1,
            Self::Removed => 2,
            Self::Deselected => 3,
            Self::Unknown => u8::MAX,
        }
    }

    fn of_number(number: u8) -> Self {
        match number {
            0 => Self::Added,
            1 => Self::Selected,
            2 => Self::Removed,
            3 => Self::Deselected,
            _ => Self::Unknown,
        }
    }
}

fn put_headers(body: &mut BytesMut, headers: &Headers) {
    if !headers.is_empty() {
        // The type `Headers` limits them to far less than 64 KiB.
        body.put_u16_le(headers.as_bytes().len() as u16);
        body.put_slice(headers.as_bytes());
    }
}

fn take_headers(reader: &mut FixedReader, has_headers: bool) -> Result<Headers, DecodeError> {
    if !has_headers {
        return Ok(Headers::none());
    }
    let length = reader.u16()?;
    let headers = Headers::from_bytes(&reader.slice(usize::from(length))?);
    let headers = headers.ok().filter(|headers| !headers.is_empty());
    headers.ok_or(DecodeError::Field { field: "headers" })
}

fn put_topic(
    body: &mut BytesMut,
    topic: TopicId,
    specification: &WireSpecification,
    path: &TopicPath,
) {
    body.put_u64_le(topic.0);
    put_specification(body, specification);
    put_text(body, path.as_str());
}

fn take_topic(
    reader: &mut FixedReader,
) -> Result<(TopicId, WireSpecification, TopicPath), DecodeError> {
    let topic = TopicId(reader.u64()?);
    let specification = take_specification(reader)?;
    let text = reader.text("path")?;
    let path = TopicPath::parse(&text).map_err(|_| DecodeError::Field { field: "path" })?;
    Ok((topic, specification, path))
}

impl Event {
    fn kind(&self) -> u8 {
        match self {
            Self::Subscribed { .. } => kind::SUBSCRIBED,
            Self::Value(_) => kind::VALUE,
            Self::Unsubscribed { .. } => kind::UNSUBSCRIBED,
            Self::Notified { .. } => kind::NOTIFIED,
            Self::Reset { .. } => kind::RESET,
            Self::Progress => kind::PROGRESS,
            Self::Initial { .. } => kind::INITIAL,
            Self::Lagged { .. } => kind::LAGGED,
        }
    }

    fn put_body(&self, body: &mut BytesMut) {
        match self {
            Self::Subscribed { topic, specification, path } => {
                put_topic(body, *topic, specification, path);
            }
            // `put_value` writes the whole frame.
            Self::Value(_) => {}
            Self::Unsubscribed { topic, reason } => {
                body.put_u64_le(topic.0);
                body.put_u8(reason.number());
            }
            Self::Notified { listener, change, topic, specification, path } => {
                body.put_u32_le(*listener);
                body.put_u8(change.number());
                put_topic(body, *topic, specification, path);
            }
            Self::Reset { reason, lineage } => {
                body.put_u8(reason.number());
                body.put_u64_le(lineage.0);
            }
            Self::Progress => {}
            Self::Initial { request, bulk } => {
                body.put_u64_le(*request);
                body.put_u64_le(*bulk);
            }
            Self::Lagged { skipped } => body.put_u64_le(*skipped),
        }
    }

    fn decode(kind: u8, flags: u8, mut reader: FixedReader) -> Result<Self, DecodeError> {
        let single = flags & SINGLE != 0;
        let event = match kind {
            kind::SUBSCRIBED => {
                let (topic, specification, path) = take_topic(&mut reader)?;
                Self::Subscribed { topic, specification, path }
            }
            kind::VALUE => {
                let topic = TopicId(reader.u64()?);
                let headers = take_headers(&mut reader, flags & HEADERS != 0)?;
                let transient = flags & TRANSIENT != 0;
                let value = match flags & NULL {
                    0 => Some(reader.rest()),
                    _ => {
                        reader.end()?;
                        None
                    }
                };
                return Ok(Self::Value(NewValue {
                    topic,
                    value,
                    headers,
                    transient,
                    base: None,
                    single,
                }));
            }
            kind::DELTA => {
                let (topic, base) = (TopicId(reader.u64()?), Some(Index(reader.u64()?)));
                let headers = take_headers(&mut reader, flags & HEADERS != 0)?;
                let value = Some(reader.rest());
                return Ok(Self::Value(NewValue {
                    topic,
                    value,
                    headers,
                    transient: false,
                    base,
                    single,
                }));
            }
            kind::UNSUBSCRIBED => Self::Unsubscribed {
                topic: TopicId(reader.u64()?),
                reason: UnsubscribeReason::of_number(reader.u8()?),
            },
            kind::NOTIFIED => {
                let listener = reader.u32()?;
                let change = NotifiedChange::of_number(reader.u8()?);
                let (topic, specification, path) = take_topic(&mut reader)?;
                Self::Notified { listener, change, topic, specification, path }
            }
            kind::RESET => Self::Reset {
                reason: ResetReason::of_number(reader.u8()?).unwrap_or(ResetReason::LATER),
                lineage: Lineage(reader.u64()?),
            },
            kind::PROGRESS => Self::Progress,
            kind::INITIAL => Self::Initial { request: reader.u64()?, bulk: reader.u64()? },
            kind::LAGGED => Self::Lagged { skipped: reader.u64()? },
            kind => return Err(DecodeError::UnknownKind { kind }),
        };
        reader.end()?;
        Ok(event)
    }
}

impl EventMessage {
    /// Its position; of the head of a stream, that before the first event.
    #[must_use]
    pub fn position(&self) -> Position {
        match self {
            Self::Begin { after: position, .. } | Self::Event { position, .. } => *position,
        }
    }

    /// Appends this message as one frame.
    pub fn put(&self, buffer: &mut BytesMut) {
        match self {
            Self::Begin { lineage, after } => put_frame(buffer, kind::EVENTS, |body| {
                body.put_u64_le(lineage.0);
                put_position(body, *after);
            }),
            Self::Event { position, last, event: Event::Value(new) } => {
                let NewValue { topic, value, headers, transient, base, single } = new;
                let (position, marks) = (*position, (*last, *single));
                let (topic, value) = (*topic, value.as_deref());
                match *base {
                    Some(base) => {
                        let delta = value.unwrap_or_default();
                        put_delta_frame(buffer, position, marks, topic, base, delta, headers);
                    }
                    None => put_value(buffer, position, marks, topic, value, (headers, *transient)),
                }
            }
            Self::Event { position, last, event } => put_frame(buffer, event.kind(), |body| {
                put_position(body, *position);
                body.put_u8(if *last { LAST } else { 0 });
                event.put_body(body);
            }),
        }
    }

    /// Reads one frame's body; values are slices of it.
    ///
    /// # Errors
    /// [`DecodeError`]; the client leaves the connection.
    pub fn decode(kind: u8, body: Bytes) -> Result<Self, DecodeError> {
        kind::check(kind, body.len())?;
        if !(kind::EVENTS..=kind::DELTA).contains(&kind) {
            return Err(DecodeError::UnknownKind { kind });
        }
        let mut reader = FixedReader::new(body);
        if kind == kind::EVENTS {
            let (lineage, after) = (Lineage(reader.u64()?), reader.position()?);
            reader.end()?;
            return Ok(Self::Begin { lineage, after });
        }
        let position = reader.position()?;
        let flags = reader.u8()?;
        let legal = match kind {
            kind::VALUE => LAST | NULL | TRANSIENT | HEADERS | SINGLE,
            kind::DELTA => LAST | HEADERS | SINGLE,
            _ => LAST,
        };
        if flags & !legal != 0 {
            return Err(DecodeError::Field { field: "flags" });
        }
        let event = Event::decode(kind, flags, reader)?;
        Ok(Self::Event { position, last: flags & LAST != 0, event })
    }
}
