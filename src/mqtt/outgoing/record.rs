//! The items of a session's events in the form that its connection reads them.
//!
//! They are encoded once for all sessions of a worker, with the properties that all clients get. Flags, packet identifier,
//! alias and subscription identifiers of a PUBLISH differ by session, so each connection makes its packets of these records.
//!
//! ```text
//! 1 (value)     position · QoS u8 · transient u8 · expires u64 · sender u64 · dealt · path · properties · payload
//!               each of the last four behind its length u32
//! 2 (selected)  position · request u64
//! 3 (progress)  position
//! 4 (reset)
//! position = index u64 · ordinal u32
//! ```

use bytes::{Buf, BufMut, BytesMut};

use crate::codec::Qos;
use crate::message::{Envelope, payload_of};
use quorate_domain::id::{Index, Position, SessionId};
use quorate_gateway::delivery::item::{Encoding, Item, Slot};
use quorate_runtime::simulated_host::{PlantedFault, is_planted};

pub(crate) const RECORDS: Encoding = Encoding::new(Slot::Mqtt, put).stateless();

const VALUE: u8 = 1;
const SELECTED: u8 = 2;
const PROGRESS: u8 = 3;
const RESET: u8 = 4;
/// In place of the time at which a message expires.
pub(super) const NEVER: u64 = u64::MAX;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Record<'a> {
    Value(Position, ValueRecord<'a>),
    /// The selections have changed here, by this request or by other sessions.
    Selected(Position, u64),
    /// No further event is at or before this position.
    Progress(Position),
    /// Events are missing.
    Reset,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ValueRecord<'a> {
    pub(super) message: Message<'a>,
    pub(super) transient: bool,
    /// That of the cluster if the message names none.
    pub(super) sender: SessionId,
    dealt: &'a [[u8; 8]],
    pub(super) path: &'a str,
}

/// What all clients get of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Message<'a> {
    /// That of the publisher.
    pub(super) qos: Qos,
    /// In milliseconds since 1970.
    pub(super) expires_ms: u64,
    /// Encoded, without their length.
    pub(super) properties: &'a [u8],
    pub(super) payload: &'a [u8],
}

fn put(buffer: &mut BytesMut, item: &Item<'_>) {
    match *item {
        Item::Value { position, path, topic_type, value, headers, transient, dealt, .. } => {
            let Envelope { qos, expires_ms, sender, properties } = Envelope::of(headers);
            put_head(buffer, VALUE, position);
            buffer.put_slice(&[qos as u8, transient.into()]);
            buffer.put_u64(expires_ms.unwrap_or(NEVER));
            buffer.put_u64(sender.unwrap_or(SessionId::CLUSTER).0);
            buffer.put_u32(size_of_val(dealt) as u32);
            dealt.iter().for_each(|since| buffer.put_u64(since.0));
            let mut encoded = BytesMut::new();
            properties.put_content(&mut encoded);
            for field in [path.as_bytes(), &encoded, &payload_of(topic_type, value, headers)] {
                buffer.put_u32(field.len() as u32);
                buffer.put_slice(field);
            }
        }
        Item::Initial { position, request, .. } => {
            put_head(buffer, SELECTED, position);
            buffer.put_u64(request);
        }
        Item::Progress { position } => put_head(buffer, PROGRESS, position),
        Item::Reset { .. } => buffer.put_u8(RESET),
        _ => {}
    }
}

fn put_head(buffer: &mut BytesMut, kind: u8, Position { index, ordinal }: Position) {
    buffer.put_u8(kind);
    buffer.put_u64(index.0);
    buffer.put_u32(ordinal);
}

impl<'a> Record<'a> {
    /// Takes the next record from whole ones; `None` at their end.
    pub(super) fn take(records: &mut &'a [u8]) -> Option<Self> {
        let kind = records.try_get_u8().ok()?;
        if kind == RESET {
            return Some(Self::Reset);
        }
        let index = Index(records.try_get_u64().ok()?);
        let position = Position { index, ordinal: records.try_get_u32().ok()? };
        Some(match kind {
            VALUE => Self::Value(position, ValueRecord::take(records)?),
            SELECTED => Self::Selected(position, records.try_get_u64().ok()?),
            _ => Self::Progress(position),
        })
    }

    pub(super) fn position(&self) -> Option<Position> {
        match self {
            Self::Value(position, _) | Self::Selected(position, _) | Self::Progress(position) => {
                Some(*position)
            }
            Self::Reset => None,
        }
    }
}

impl<'a> ValueRecord<'a> {
    fn take(records: &mut &'a [u8]) -> Option<Self> {
        let qos = Qos::of(records.try_get_u8().ok()?)?;
        let transient = records.try_get_u8().ok()? == 1;
        let expires_ms = records.try_get_u64().ok()?;
        let sender = SessionId(records.try_get_u64().ok()?);
        let (dealt, path) =
            (field(records)?.as_chunks().0, std::str::from_utf8(field(records)?).ok()?);
        let (properties, payload) = (field(records)?, field(records)?);
        let message = Message { qos, expires_ms, properties, payload };
        Some(Self { message, transient, sender, dealt, path })
    }

    pub(super) fn is_dealt(&self) -> bool {
        !self.dealt.is_empty()
    }

    /// The number of the copy, from 1, that the shared subscription of this command gets.
    pub(super) fn copy_for(&self, since: Index) -> Option<u16> {
        (1..=u16::MAX)
            .zip(self.dealt)
            .find(|(_, one)| {
                **one == since.0.to_be_bytes() || is_planted(PlantedFault::IgnoresDealing)
            })
            .map(|it| it.0)
    }
}

/// Takes bytes that follow their length.
pub(super) fn field<'a>(records: &mut &'a [u8]) -> Option<&'a [u8]> {
    let bytes = records.try_get_u32().ok()? as usize;
    records.split_off(..bytes)
}
