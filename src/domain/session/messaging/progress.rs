//! What a client has acknowledged beyond the position of its receipts, from feature level 7 on.
//!
//! ```text
//! progress = finished position · count u16 · open position* · count u16 · (renewed u64 · digest u64)*
//!            · renewed u64 · length u16 · path, which is empty without a cursor
//! ```

use bytes::{Buf, BufMut};

use super::receipts::{put_position, take_position};
use crate::hash::digest;
use crate::id::{Index, Position};
use crate::topic::path::TopicPath;

/// Unacknowledged messages that are recorded before an acknowledged one: so many events, and so many retained messages.
pub const OPEN_MESSAGES_MAX: usize = 1_024;

/// The progress of a client that has left a message unacknowledged, or has not received all retained messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progress {
    /// No event up to here is sent again, except the open ones.
    pub finished: Position,
    /// In rising order.
    pub open: Vec<Position>,
    /// No retained message up to this one is sent again, except the open ones.
    pub cursor: Option<RetainedMessage>,
    pub open_retained: Vec<RetainedKey>,
}

/// A retained message for a subscription. Such messages are sent in this order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RetainedMessage {
    /// The command that has asked for it.
    pub renewed: Index,
    pub path: TopicPath,
}

/// Identifies a [`RetainedMessage`] in a fixed size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetainedKey {
    /// The command that has asked for it.
    pub renewed: Index,
    path_digest: u64,
}

impl RetainedMessage {
    #[must_use]
    pub fn key(&self) -> RetainedKey {
        RetainedKey { renewed: self.renewed, path_digest: digest(self.path.as_str().as_bytes()) }
    }
}

impl Progress {
    /// Whether the messages of an event need not be sent again.
    #[must_use]
    pub fn has_finished(&self, position: Position) -> bool {
        position <= self.finished && self.open.binary_search(&position).is_err()
    }

    /// The same for a retained message.
    #[must_use]
    pub fn has_finished_retained(&self, message: &RetainedMessage) -> bool {
        self.cursor.as_ref().is_some_and(|cursor| message <= cursor)
            && !self.open_retained.contains(&message.key())
    }

    /// The number of open messages.
    pub(super) fn open_count(&self) -> usize {
        self.open.len() + self.open_retained.len()
    }

    pub(super) fn put(&self, bytes: &mut Vec<u8>) {
        put_position(bytes, self.finished);
        bytes.put_u16_le(self.open.len() as u16);
        self.open.iter().for_each(|position| put_position(bytes, *position));
        bytes.put_u16_le(self.open_retained.len() as u16);
        for RetainedKey { renewed, path_digest } in &self.open_retained {
            bytes.put_u64_le(renewed.0);
            bytes.put_u64_le(*path_digest);
        }
        let (renewed, path) =
            self.cursor.as_ref().map_or((0, ""), |it| (it.renewed.0, it.path.as_str()));
        bytes.put_u64_le(renewed);
        bytes.put_u16_le(path.len() as u16);
        bytes.put_slice(path.as_bytes());
    }

    /// `None` if the bytes do not begin with legal progress.
    pub(super) fn take(bytes: &mut impl Buf) -> Option<Self> {
        let finished = take_position(bytes)?;
        let open: Vec<_> =
            (0..take_count(bytes)?).map(|_| take_position(bytes)).collect::<Option<_>>()?;
        let count = take_count(bytes)?;
        let key = |_| {
            let renewed = Index(bytes.try_get_u64_le().ok()?);
            Some(RetainedKey { renewed, path_digest: bytes.try_get_u64_le().ok()? })
        };
        let open_retained = (0..count).map(key).collect::<Option<_>>()?;
        let renewed = Index(bytes.try_get_u64_le().ok()?);
        let length = usize::from(bytes.try_get_u16_le().ok()?);
        let cursor = match (length <= bytes.remaining()).then(|| bytes.copy_to_bytes(length))? {
            path if path.is_empty() && renewed == Index(0) => None,
            path => {
                let path = TopicPath::parse(std::str::from_utf8(&path).ok()?).ok()?;
                Some(RetainedMessage { renewed, path })
            }
        };
        open.is_sorted().then_some(Self { finished, open, cursor, open_retained })
    }
}

fn take_count(bytes: &mut impl Buf) -> Option<u16> {
    bytes.try_get_u16_le().ok().filter(|count| usize::from(*count) <= OPEN_MESSAGES_MAX)
}
