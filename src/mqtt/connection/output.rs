//! Packets that wait to be written. Large payloads are shared with other connections instead of being copied.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};

use bytes::{Buf as _, Bytes, BytesMut};

use quorate_runtime::memory::{BufferAccount, LARGE_BYTES};

/// It dereferences to the buffer at its end, to which packets are appended.
#[derive(Debug, Default)]
pub(crate) struct Output {
    parts: VecDeque<Bytes>,
    tail: BytesMut,
}

impl Output {
    pub(crate) fn len(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum::<usize>() + self.tail.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.tail.is_empty()
    }

    pub(crate) fn put_payload(&mut self, payload: &[u8], account: &BufferAccount) {
        match payload.len() < LARGE_BYTES {
            true => self.tail.extend_from_slice(payload),
            false => self.push(account.share_copy(payload)),
        }
    }

    pub(crate) fn append(&mut self, other: Self) {
        other.parts.into_iter().for_each(|part| self.push(part));
        self.tail.unsplit(other.tail);
    }

    /// Counts the small packets too, for a client that does not take them at once.
    pub(crate) fn count_tail(&mut self, account: &BufferAccount) {
        if self.tail.len() >= LARGE_BYTES {
            self.parts.push_back(account.share(std::mem::take(&mut self.tail).freeze()));
        }
    }

    /// The bytes that are written next.
    pub(crate) fn front(&self) -> &[u8] {
        self.parts.front().map_or(&self.tail[..], |part| part)
    }

    /// Drops bytes of the [front](Self::front).
    pub(crate) fn consume(&mut self, bytes: usize) {
        match self.parts.front_mut() {
            Some(part) => part.advance(bytes),
            None => self.tail.advance(bytes),
        }
        self.parts.pop_front_if(|part| part.is_empty());
    }

    fn push(&mut self, part: Bytes) {
        if !self.tail.is_empty() {
            self.parts.push_back(std::mem::take(&mut self.tail).freeze());
        }
        self.parts.push_back(part);
    }
}

impl Deref for Output {
    type Target = BytesMut;

    fn deref(&self) -> &BytesMut {
        &self.tail
    }
}

impl DerefMut for Output {
    fn deref_mut(&mut self) -> &mut BytesMut {
        &mut self.tail
    }
}
