//! Copies of the messages that sessions have not acknowledged, which outlast the log. From feature level 7 on.
//!
//! The queue holds each message once, and does not know who waits for it: a session selects its messages here as it does in the
//! log. A node decides what is added and removed, outside of apply, so publishing does no work for absent sessions.
//!
//! ```text
//! message = position · type u8 · flags u8 (1 value, 2 transient) · count u32 · dealt u64* · path · headers · value
//!           each of the last three behind its length u32
//! ```

use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use imbl::{OrdMap, OrdSet};

use super::receipts::{put_position, take_position};
use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::{Index, Position};
use crate::node::capacity::StateLimit;
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::path_range::PathRange;
use crate::topic::specification::TopicType;
use crate::topic::value::own;

/// The queue takes at most one part in so many of the state limit,
const QUEUE_SHARE: u64 = 4;
/// or so many bytes in a cluster without a limit.
const UNLIMITED_QUEUE_BYTES: u64 = 256 << 20;
/// Estimated memory of a message without its content, in bytes.
const MESSAGE_BYTES: usize = 384;
/// Messages that are looked at for one page.
const PAGE_MESSAGES: usize = 4_096;
/// The position after every event.
const END: Position = Position { index: Index(u64::MAX), ordinal: u32::MAX };

/// A value as it was published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedMessage {
    /// Of its event.
    pub position: Position,
    pub path: TopicPath,
    pub topic_type: TopicType,
    pub value: Option<Bytes>,
    pub headers: Headers,
    /// The topic has kept the value that it had.
    pub transient: bool,
    /// The shared subscriptions that get it.
    pub dealt: Vec<Index>,
}

/// The queued messages of all sessions. A clone is O(1).
#[derive(Debug, Clone, Default)]
pub struct Queue {
    /// Earlier events were purged before the cluster had a queue.
    after: Position,
    until: Position,
    by_position: OrdMap<Position, Arc<QueuedMessage>>,
    by_path: OrdSet<(TopicPath, Position)>,
    bytes: u64,
    sum: ItemSum,
}

impl QueuedMessage {
    /// Estimated memory, in bytes. It is more than the length of the message in a command.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let value = self.value.as_ref().map_or(0, Bytes::len);
        let texts = self.path.as_str().len() + self.headers.as_bytes().len();
        (MESSAGE_BYTES + texts + value + size_of_val(self.dealt.as_slice())) as u64
    }

    /// The encoding that the head of this module describes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_position(&mut bytes, self.position);
        bytes.put_u8(self.topic_type.code());
        bytes.put_u8(u8::from(self.value.is_some()) | u8::from(self.transient) << 1);
        bytes.put_u32_le(self.dealt.len() as u32);
        self.dealt.iter().for_each(|since| bytes.put_u64_le(since.0));
        let value = self.value.as_deref().unwrap_or_default();
        for field in [self.path.as_str().as_bytes(), self.headers.as_bytes(), value] {
            bytes.put_u32_le(field.len() as u32);
            bytes.put_slice(field);
        }
        bytes
    }

    /// `None` if the bytes do not begin with a legal message.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let position = take_position(bytes)?;
        let topic_type = TopicType::from_code(bytes.try_get_u8().ok()?)?;
        let flags = bytes.try_get_u8().ok().filter(|flags| *flags < 4)?;
        let count = bytes.try_get_u32_le().ok()?;
        let dealt =
            (0..count).map(|_| bytes.try_get_u64_le().ok().map(Index)).collect::<Option<_>>()?;
        let path = TopicPath::parse(std::str::from_utf8(take_field(bytes)?).ok()?).ok()?;
        let headers = Headers::from_bytes(take_field(bytes)?).ok()?;
        let value = take_field(bytes).filter(|value| flags & 1 != 0 || value.is_empty())?;
        let value = (flags & 1 != 0).then(|| own(value));
        Some(Self { position, path, topic_type, value, headers, transient: flags & 2 != 0, dealt })
    }

    fn item(&self) -> u64 {
        item(ItemKind::QueuedMessage, [digest(&self.to_bytes())])
    }
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = bytes.try_get_u32_le().ok()? as usize;
    bytes.split_off(..length)
}

impl Queue {
    /// The most that a queue may take, in bytes.
    #[must_use]
    pub fn bytes_max(limit: Option<StateLimit>) -> u64 {
        limit.map_or(UNLIMITED_QUEUE_BYTES, |limit| limit.bytes / QUEUE_SHARE)
    }

    /// Estimated memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The queue says nothing about the events up to here.
    #[must_use]
    pub fn after(&self) -> Position {
        self.after
    }

    /// The events up to here have been examined: the queue has those that sessions wait for, within their limits.
    #[must_use]
    pub fn until(&self) -> Position {
        self.until
    }

    /// The messages after a position, in order.
    pub fn messages_after(&self, after: Position) -> impl Iterator<Item = &QueuedMessage> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        self.by_position.range(range).map(|(_, message)| &**message)
    }

    /// The next messages after one position and up to another, in order, and the position up to which they are complete. They
    /// include all whose paths are in `ranges`, which are disjoint, and may include others.
    #[must_use]
    pub fn page(
        &self,
        ranges: &[PathRange],
        after: Position,
        until: Position,
    ) -> (Vec<&QueuedMessage>, Position) {
        let in_ranges = ranges.iter().flat_map(|range| self.positions_in(range));
        let mut positions: Vec<_> = in_ranges.take(PAGE_MESSAGES).collect();
        if positions.len() < PAGE_MESSAGES {
            positions.retain(|position| after < *position && *position <= until);
            positions.sort_unstable();
            let found = positions.iter().filter_map(|position| self.by_position.get(position));
            return (found.map(|message| &**message).collect(), until);
        }
        let all = self.messages_after(after).take_while(|message| message.position <= until);
        let page: Vec<_> = all.take(PAGE_MESSAGES).collect();
        let end = page.get(PAGE_MESSAGES - 1).map_or(until, |last| last.position);
        (page, end)
    }

    fn positions_in(&self, range: &PathRange) -> impl Iterator<Item = Position> {
        let start = match range.start_bound() {
            Bound::Included(path) => Bound::Included((path.clone(), Position::START)),
            Bound::Excluded(path) => Bound::Excluded((path.clone(), END)),
            Bound::Unbounded => Bound::Unbounded,
        };
        let from_start = self.by_path.range((start, Bound::Unbounded));
        from_start.take_while(move |(path, _)| range.contains(path)).map(|(_, position)| *position)
    }

    /// The events up to `until` have been examined. `after` counts only the first time. False: they had been before.
    pub(crate) fn advance(&mut self, after: Position, until: Position) -> bool {
        if until <= self.until {
            return false;
        }
        if self.until == Position::START {
            self.after = after;
        }
        self.until = until;
        true
    }

    /// False if the queue has a message at its position, or has not examined that position.
    pub(crate) fn add(&mut self, message: QueuedMessage) -> bool {
        let position = message.position;
        let is_examined = Position::START < position && position <= self.until;
        if !is_examined || self.by_position.contains_key(&position) {
            return false;
        }
        self.sum.add(message.item());
        self.bytes += message.bytes();
        self.by_path.insert((message.path.clone(), position));
        self.by_position.insert(position, Arc::new(message));
        true
    }

    /// Removes a message; gives its estimated memory.
    pub(crate) fn remove(&mut self, position: Position) -> Option<u64> {
        let message = self.by_position.remove(&position)?;
        self.sum.remove(message.item());
        self.bytes -= message.bytes();
        self.by_path.remove(&(message.path.clone(), position));
        Some(message.bytes())
    }

    /// The part's share of the state hash, which is zero in a cluster that has never used it.
    pub(crate) fn hash(&self) -> u64 {
        if self.until == Position::START {
            return 0;
        }
        let Self { after, until, .. } = self;
        let words = [after.index.0, after.ordinal.into(), until.index.0, until.ordinal.into()];
        self.sum.value().wrapping_add(item(ItemKind::Queue, words))
    }

    /// The same, computed from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let sum = self.by_position.values().map(|message| message.item()).collect();
        Self { sum, ..self.clone() }.hash()
    }
}
