//! The items of a session's events in the form that its connection reads them.
//!
//! They are encoded once for all sessions of a worker. Flags, packet identifier and subscription identifiers of a
//! PUBLISH differ by session, so each connection makes its packets of these records.
//!
//! ```text
//! 1 (value)     index u64 · transient u8 · path · headers · payload, each of the three behind its length u32
//! 2 (selected)  entry u64 · request u64
//! 3 (reset)
//! ```

use bytes::{Buf, BufMut, BytesMut};

use crate::domain::id::Index;
use crate::gateway::delivery::item::{Encoding, Item};
use crate::gateway::mqtt::message::payload_of;

pub(in crate::gateway::mqtt) const RECORDS: Encoding = Encoding::new(4, put).stateless();

const VALUE: u8 = 1;
const SELECTED: u8 = 2;
const RESET: u8 = 3;

#[derive(Debug, PartialEq, Eq)]
pub(in crate::gateway::mqtt) enum Record<'a> {
    Value(ValueRecord<'a>),
    /// The selections have changed after this entry, by this request or by other sessions.
    Selected {
        entry: u64,
        request: u64,
    },
    /// Events are missing.
    Reset,
}

#[derive(Debug, PartialEq, Eq)]
pub(in crate::gateway::mqtt) struct ValueRecord<'a> {
    /// The command that has published it.
    pub(in crate::gateway::mqtt) index: Index,
    pub(in crate::gateway::mqtt) transient: bool,
    pub(in crate::gateway::mqtt) path: &'a str,
    /// As CBOR.
    pub(in crate::gateway::mqtt) headers: &'a [u8],
    pub(in crate::gateway::mqtt) payload: &'a [u8],
}

fn put(buffer: &mut BytesMut, item: &Item<'_>) {
    match *item {
        Item::Value { position, path, topic_type, value, headers, transient, .. } => {
            buffer.put_u8(VALUE);
            buffer.put_u64(position.index.0);
            buffer.put_u8(transient.into());
            let payload = payload_of(topic_type, value, headers);
            for field in [path.as_bytes(), headers.as_bytes(), &payload] {
                buffer.put_u32(field.len() as u32);
                buffer.put_slice(field);
            }
        }
        Item::Initial { position, request, .. } => {
            buffer.put_u8(SELECTED);
            buffer.put_u64(position.index.entry());
            buffer.put_u64(request);
        }
        Item::Reset { .. } => buffer.put_u8(RESET),
        _ => {}
    }
}

impl<'a> Record<'a> {
    /// Takes the next record from whole ones; `None` at their end.
    pub(in crate::gateway::mqtt) fn take(records: &mut &'a [u8]) -> Option<Self> {
        Some(match records.try_get_u8().ok()? {
            VALUE => Self::Value(ValueRecord {
                index: Index(records.try_get_u64().ok()?),
                transient: records.try_get_u8().ok()? == 1,
                path: std::str::from_utf8(field(records)?).ok()?,
                headers: field(records)?,
                payload: field(records)?,
            }),
            SELECTED => {
                let (entry, request) = (records.try_get_u64().ok()?, records.try_get_u64().ok()?);
                Self::Selected { entry, request }
            }
            _ => Self::Reset,
        })
    }
}

fn field<'a>(records: &mut &'a [u8]) -> Option<&'a [u8]> {
    let bytes = records.try_get_u32().ok()? as usize;
    records.split_off(..bytes)
}
