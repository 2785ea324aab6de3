//! Bulk streams, which carry initial values and the rows of a fetch.

use bytes::{BufMut, Bytes, BytesMut};
use minicbor::{Decode, Encode};

use super::{put_headers, put_topic, take_headers, take_topic};
use crate::codec::cbor;
use crate::codec::fixed::FixedReader;
use crate::frame::put_frame;
use crate::read::Row;
use crate::topic::WireSpecification;
use crate::{DecodeError, kind};
use quorate_model::id::{Index, Position, TopicId};
use quorate_model::topic::headers::Headers;
use quorate_model::topic::path::TopicPath;

const HAS_VALUE: u8 = 1;
const HAS_HEADERS: u8 = 1 << 1;

/// One frame of a bulk stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BulkMessage {
    /// Head of the stream.
    Begin(BulkBegin),
    /// A subscription with its initial value.
    Item {
        /// The command that set the value; zero without one. The value includes later value events of
        /// this topic up to this index.
        version: Index,
        /// The topic's identifier in later events.
        topic: TopicId,
        /// Type and properties.
        specification: WireSpecification,
        /// Its path.
        path: TopicPath,
        /// Its value; `None`: it has none, and no value event follows the subscription.
        value: Option<Bytes>,
        /// The headers of the value.
        headers: Headers,
    },
    /// One topic of a fetch, in path order.
    Row(Row),
    /// Everything has been sent.
    End {
        /// How many items or rows there were.
        count: u64,
        /// Whether a limit cut the result of a fetch.
        more: bool,
    },
}

/// Head of a bulk stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct BulkBegin {
    /// Unique in the connection, from 1.
    #[n(0)]
    pub bulk: u64,
    /// Its purpose.
    #[n(1)]
    pub purpose: BulkPurpose,
    /// The state that was read includes every command up to this position.
    #[n(2)]
    pub position: Position,
}

/// Purpose of a bulk stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum BulkPurpose {
    /// Initial values, for this `select` or (0) after a reset or a resume.
    #[n(0)]
    Initial(#[n(0)] u64),
    /// Rows of the read with this correlation id.
    #[n(1)]
    Fetch(#[n(0)] u64),
}

impl BulkMessage {
    /// Appends this message as one frame.
    pub fn put(&self, buffer: &mut BytesMut) {
        match self {
            Self::Begin(begin) => put_frame(buffer, kind::BULK, |body| cbor::put(body, begin)),
            Self::Item { version, topic, specification, path, value, headers } => {
                let value = (value.as_deref(), headers);
                put_item(buffer, *version, *topic, specification, path, value);
            }
            Self::Row(row) => put_frame(buffer, kind::ROW, |body| cbor::put(body, row)),
            Self::End { count, more } => put_frame(buffer, kind::BULK_END, |body| {
                body.put_u64_le(*count);
                body.put_u8(u8::from(*more));
            }),
        }
    }

    /// Reads one frame's body; an item's value is a slice of it.
    ///
    /// # Errors
    /// [`DecodeError`]; the client leaves the connection.
    pub fn decode(kind: u8, body: Bytes) -> Result<Self, DecodeError> {
        kind::check(kind, body.len())?;
        match kind {
            kind::BULK => Ok(Self::Begin(cbor::take(&body)?)),
            kind::ROW => Ok(Self::Row(cbor::take(&body)?)),
            kind::ITEM => {
                let mut reader = FixedReader::new(body);
                let version = Index(reader.u64()?);
                let flags = reader.u8()?;
                if flags & !(HAS_VALUE | HAS_HEADERS) != 0 {
                    return Err(DecodeError::Field { field: "flags" });
                }
                let (topic, specification, path) = take_topic(&mut reader)?;
                let headers = take_headers(&mut reader, flags & HAS_HEADERS != 0)?;
                let value = if flags & HAS_VALUE == 0 {
                    reader.end()?;
                    None
                } else {
                    Some(reader.rest())
                };
                Ok(Self::Item { version, topic, specification, path, value, headers })
            }
            kind::BULK_END => {
                let mut reader = FixedReader::new(body);
                let count = reader.u64()?;
                let more = match reader.u8()? {
                    0 => false,
                    1 => true,
                    _ => return Err(DecodeError::Field { field: "more" }),
                };
                reader.end()?;
                Ok(Self::End { count, more })
            }
            kind => Err(DecodeError::UnknownKind { kind }),
        }
    }
}

/// Appends an item's frame: `version u64 · flags u8 · topic id u64 · specification · path · [headers] · bytes`.
pub fn put_item(
    buffer: &mut BytesMut,
    version: Index,
    topic: TopicId,
    specification: &WireSpecification,
    path: &TopicPath,
    (value, headers): (Option<&[u8]>, &Headers),
) {
    put_frame(buffer, kind::ITEM, |body| {
        body.put_u64_le(version.0);
        let has_value = if value.is_some() { HAS_VALUE } else { 0 };
        body.put_u8(has_value | if headers.is_empty() { 0 } else { HAS_HEADERS });
        put_topic(body, topic, specification, path);
        put_headers(body, headers);
        body.put_slice(value.unwrap_or_default());
    });
}
