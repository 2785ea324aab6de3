//! The retained messages that a client has not acknowledged, as they were sent. From feature level 7 on.
//!
//! Other messages are resent from the log or the queue. The value of a retained message may be older than both, and its topic
//! may have another value by the next connection.
//!
//! The rest of the receipts counts these messages as unfinished. So receipts stay right without their copies: the subscriptions
//! then begin again with the present values.
//!
//! ```text
//! copies = complete u64 · count u16 · copy*
//! copy   = renewed u64 · after position · number u16 · path · content
//!          each of the last two behind its length u16
//! ```

use bytes::{Buf, BufMut, Bytes};

use super::progress::RetainedMessage;
use super::receipts::{put_position, take_position};
use crate::id::{Index, Position};
use crate::topic::path::TopicPath;
use crate::topic::value::own;

/// The estimated memory of all copies of one session, in bytes.
pub const COPIES_BYTES_MAX: usize = 16 << 10;
/// Estimated memory of a copy without its path and its content, in bytes.
const COPY_BYTES: usize = 96;

/// The oldest retained messages that a client has not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedCopies {
    /// Subscriptions that were renewed up to here have no other retained messages left.
    pub complete: Index,
    /// In the order in which they were sent.
    pub messages: Vec<RetainedCopy>,
}

/// A retained message as it was sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedCopy {
    pub message: RetainedMessage,
    /// It follows the messages of the events up to here.
    pub after: Position,
    /// By which the client acknowledges it.
    pub number: u16,
    /// Only the front reads it.
    pub content: Bytes,
}

impl RetainedCopy {
    /// Estimated memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        COPY_BYTES + self.message.path.as_str().len() + self.content.len()
    }

    fn take(bytes: &mut impl Buf) -> Option<Self> {
        let renewed = Index(bytes.try_get_u64_le().ok()?);
        let (after, number) = (take_position(bytes)?, bytes.try_get_u16_le().ok()?);
        let path = TopicPath::parse(std::str::from_utf8(&take_field(bytes)?).ok()?).ok()?;
        let content = own(&take_field(bytes)?);
        Some(Self { message: RetainedMessage { renewed, path }, after, number, content })
    }
}

impl RetainedCopies {
    /// Estimated memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.messages.iter().map(RetainedCopy::bytes).sum()
    }

    pub(super) fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64_le(self.complete.0);
        bytes.put_u16_le(self.messages.len() as u16);
        for RetainedCopy { message, after, number, content } in &self.messages {
            bytes.put_u64_le(message.renewed.0);
            put_position(bytes, *after);
            bytes.put_u16_le(*number);
            for field in [message.path.as_str().as_bytes(), content.as_ref()] {
                bytes.put_u16_le(field.len() as u16);
                bytes.put_slice(field);
            }
        }
    }

    /// `None` if the bytes do not begin with legal copies.
    pub(super) fn take(bytes: &mut impl Buf) -> Option<Self> {
        let complete = Index(bytes.try_get_u64_le().ok()?);
        let count = bytes.try_get_u16_le().ok()?;
        let messages = (0..count).map(|_| RetainedCopy::take(bytes)).collect::<Option<_>>()?;
        Some(Self { complete, messages }).filter(|copies| copies.bytes() <= COPIES_BYTES_MAX)
    }
}

fn take_field(bytes: &mut impl Buf) -> Option<Bytes> {
    let length = usize::from(bytes.try_get_u16_le().ok()?);
    (length <= bytes.remaining()).then(|| bytes.copy_to_bytes(length))
}
