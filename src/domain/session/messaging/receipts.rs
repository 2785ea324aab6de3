//! Which messages a client has acknowledged, as its host has recorded it.
//!
//! ```text
//! receipts = position · sent position · last epoch u32 · retained u64 · count u16 · exchange* · [progress] · [copies]
//!            the count has 32,768 added if progress follows, and 16,384 if copies follow: see `progress.rs` and `copies.rs`
//! exchange = position · copy u16 · number u16 · stage u8
//! position = index u64 · ordinal u32
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut};

use super::copies::RetainedCopies;
use super::progress::Progress;
use crate::hash::digest;
use crate::id::{Index, Position};
use crate::limits::EXCHANGES_MAX;

/// Added to the number of exchanges if progress follows them.
const WITH_PROGRESS: u16 = 1 << 15;
/// The same for copies.
const WITH_COPIES: u16 = 1 << 14;

/// What another host needs to continue the delivery.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Receipts {
    /// No message up to here is sent again.
    pub position: Position,
    /// No later message had been sent.
    pub sent: Position,
    /// The epoch of the connection, if that has sent nothing afterwards; else 0.
    pub last_epoch: u32,
    /// Subscriptions that were renewed up to here have received the values that they began with.
    pub retained: Index,
    /// In the order in which they were sent.
    pub exchanges: Vec<Exchange>,
    /// What is acknowledged beyond `position` and `retained`.
    pub progress: Option<Box<Progress>>,
    /// Retained messages that are not acknowledged, as they were sent.
    pub copies: Option<Arc<RetainedCopies>>,
}

/// A message that is delivered exactly once. It is recorded before it is sent, and before it is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exchange {
    /// Of its event.
    pub position: Position,
    /// Which of the messages of that event: 0, or the place of a shared subscription among those that it was dealt to, from 1.
    pub copy: u16,
    /// By which the client recognizes a copy.
    pub number: u16,
    pub stage: Stage,
}

/// How far an exchange has come. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The client may have the message.
    Sent = 0,
    /// The client has it, and keeps its number until that is released.
    Received = 1,
    /// The client has forgotten its number.
    Completed = 2,
}

impl Receipts {
    /// Whether the client may still need the messages of an event.
    #[must_use]
    pub fn is_open(&self, position: Position) -> bool {
        position > self.position
            && self.progress.as_ref().is_none_or(|progress| !progress.has_finished(position))
    }

    /// Subscriptions that were renewed up to here have no retained messages left, except for the copies.
    #[must_use]
    pub fn retained_or_copied(&self) -> Index {
        self.copies.as_ref().map_or(self.retained, |copies| copies.complete.max(self.retained))
    }

    /// Whether their positions say everything.
    #[must_use]
    pub fn are_plain(&self) -> bool {
        self.exchanges.is_empty() && !self.are_extended()
    }

    /// Whether they have a part that needs feature level 7.
    pub(crate) fn are_extended(&self) -> bool {
        self.progress.is_some() || self.copies.is_some()
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        put_position(&mut bytes, self.position);
        put_position(&mut bytes, self.sent);
        bytes.put_u32_le(self.last_epoch);
        bytes.put_u64_le(self.retained.0);
        let with_progress = if self.progress.is_some() { WITH_PROGRESS } else { 0 };
        let with_copies = if self.copies.is_some() { WITH_COPIES } else { 0 };
        bytes.put_u16_le(self.exchanges.len() as u16 | with_progress | with_copies);
        for exchange in &self.exchanges {
            put_position(&mut bytes, exchange.position);
            bytes.put_u16_le(exchange.copy);
            bytes.put_u16_le(exchange.number);
            bytes.put_u8(exchange.stage as u8);
        }
        self.progress.iter().for_each(|progress| progress.put(&mut bytes));
        self.copies.iter().for_each(|copies| copies.put(&mut bytes));
        bytes
    }

    /// `None` if the bytes do not begin with legal receipts.
    pub(crate) fn take(bytes: &mut impl Buf) -> Option<Self> {
        let (position, sent) = (take_position(bytes)?, take_position(bytes)?);
        let last_epoch = bytes.try_get_u32_le().ok()?;
        let retained = Index(bytes.try_get_u64_le().ok()?);
        let marked = bytes.try_get_u16_le().ok()?;
        let count = Some(marked & !(WITH_PROGRESS | WITH_COPIES))
            .filter(|count| usize::from(*count) <= EXCHANGES_MAX)?;
        let exchange = |_| {
            let position = take_position(bytes)?;
            let (copy, number) = (bytes.try_get_u16_le().ok()?, bytes.try_get_u16_le().ok()?);
            let stages = [Stage::Sent, Stage::Received, Stage::Completed];
            let stage = *stages.get(usize::from(bytes.try_get_u8().ok()?))?;
            Some(Exchange { position, copy, number, stage })
        };
        let exchanges = (0..count).map(exchange).collect::<Option<_>>()?;
        let progress = match marked & WITH_PROGRESS {
            0 => None,
            _ => Some(Box::new(Progress::take(bytes)?)),
        };
        let copies = match marked & WITH_COPIES {
            0 => None,
            _ => Some(Arc::new(RetainedCopies::take(bytes)?)),
        };
        Some(Self { position, sent, last_epoch, retained, exchanges, progress, copies })
    }

    pub(super) fn digest(&self) -> u64 {
        digest(&self.to_bytes())
    }
}

pub(crate) fn put_position(bytes: &mut Vec<u8>, Position { index, ordinal }: Position) {
    bytes.put_u64_le(index.0);
    bytes.put_u32_le(ordinal);
}

pub(crate) fn take_position(bytes: &mut impl Buf) -> Option<Position> {
    let index = Index(bytes.try_get_u64_le().ok()?);
    Some(Position { index, ordinal: bytes.try_get_u32_le().ok()? })
}
