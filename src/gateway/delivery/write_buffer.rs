//! Encoded items that wait to be written: few large chunks out of many small items.
//!
//! A transport's cost is per chunk, so small items are copied into one buffer; a run of items that is
//! large already is passed on as the shared slice that it is.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::delivery::item::{Encoding, Item};
use quorate_runtime::memory::{BufferAccount, LARGE_BYTES, Reservation};

/// No more is added to a buffer that has reached this.
pub const BATCH_BYTES_SOFT: usize = 64 * 1024;
/// A run of shared bytes from this size is passed on instead of copied.
const SHARED_BYTES_MIN: usize = 16 * 1024;
/// What the copying buffer is given when it grows.
const BUFFER_BYTES_MIN: usize = 4 * 1024;

/// Chunks in the order in which they are written.
#[derive(Debug)]
pub struct WriteBuffer {
    encoding: Encoding,
    chunks: VecDeque<Bytes>,
    tail: BytesMut,
    /// Of all chunks and the tail.
    bytes: usize,
    /// Events in them.
    events: u64,
    events_max: Option<u64>,
    /// The last item that was taken from a batch lacks the flag `last`.
    is_open_ended: bool,
    account: Option<BufferAccount>,
    /// The size of an item that has to wait for memory.
    wanted_bytes: Option<usize>,
    /// Lets the buffer take large items while memory is scarce.
    reservation: Option<Reservation>,
}

/// Takes the answers that a connection has gathered. Large answers count for its account, and leave no large buffer behind.
pub fn take_output(output: &mut BytesMut, account: &BufferAccount) -> Bytes {
    match output.len() < LARGE_BYTES {
        true => output.split().freeze(),
        false => account.share(std::mem::take(output).freeze()),
    }
}

impl WriteBuffer {
    /// An empty buffer for items in this encoding.
    #[must_use]
    pub fn new(encoding: Encoding) -> Self {
        let (chunks, tail) = (VecDeque::new(), BytesMut::new());
        Self {
            encoding,
            chunks,
            tail,
            bytes: 0,
            events: 0,
            events_max: None,
            is_open_ended: false,
            account: None,
            wanted_bytes: None,
            reservation: None,
        }
    }

    /// The same for a client whose large chunks count for this account.
    pub(super) fn charged_to(self, account: &BufferAccount) -> Self {
        Self { account: Some(account.clone()), ..self }
    }

    fn lacks_memory(&self) -> bool {
        self.reservation.is_none() && self.account.as_ref().is_some_and(BufferAccount::is_scarce)
    }

    /// Whether an item of this size may be appended now. Otherwise it may after [`Self::await_memory`].
    pub(super) fn admits(&mut self, bytes: impl FnOnce() -> usize) -> bool {
        self.wanted_bytes = self.lacks_memory().then(bytes).filter(|bytes| *bytes >= LARGE_BYTES);
        self.wanted_bytes.is_none()
    }

    pub(super) fn needs_memory(&self) -> bool {
        self.wanted_bytes.is_some()
    }

    /// Reserves memory for the item that was not admitted, until the next [`Self::take`].
    pub(super) async fn await_memory(&mut self) {
        if let Some((account, bytes)) = self.account.as_ref().zip(self.wanted_bytes.take()) {
            self.reservation = Some(account.reserve(bytes).await);
        }
    }

    /// From now on it is full with so many events, if there is a limit.
    pub fn set_events_max(&mut self, events_max: Option<u32>) {
        self.events_max = events_max.map(u64::from);
    }

    /// With how many events it is full.
    #[must_use]
    pub fn events_max(&self) -> Option<u64> {
        self.events_max
    }

    /// How items are encoded here.
    #[must_use]
    pub fn encoding(&self) -> &Encoding {
        &self.encoding
    }

    /// Nothing is waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Bytes that wait.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Events that wait.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.events
    }

    /// No more should be added before some was written.
    #[must_use]
    pub fn is_full(&self) -> bool {
        // Some events have no bytes for clients of earlier versions.
        let has_most = self.events_max.is_some_and(|most| self.events >= most);
        self.bytes >= BATCH_BYTES_SOFT
            || self.bytes > 0 && has_most
            || self.bytes >= LARGE_BYTES / 2 && self.lacks_memory()
    }

    /// Appends items that are encoded already, as many as there are `events`: copied when small, passed on
    /// when large.
    pub fn put_encoded(&mut self, items: &Bytes, events: usize) {
        self.bytes += items.len();
        self.events += events as u64;
        if items.len() >= SHARED_BYTES_MIN {
            self.seal();
            self.chunks.push_back(items.clone());
        } else {
            self.reserve(items.len());
            self.tail.extend_from_slice(items);
        }
    }

    /// Records whether the items that a batch has appended end without the flag `last`.
    pub(super) fn set_open_ended(&mut self, is_open_ended: bool) {
        self.is_open_ended = is_open_ended;
    }

    /// Whether the client could not tell from these items that their last command has no further events.
    pub(super) fn is_open_ended(&self) -> bool {
        self.is_open_ended
    }

    /// Appends one item.
    pub fn put(&mut self, item: &Item<'_>) {
        self.reserve(0);
        let before = self.tail.len();
        self.encoding.put(&mut self.tail, item);
        self.bytes += self.tail.len().saturating_sub(before);
        self.events += u64::from(item.is_event());
        if self.tail.len() >= before + BATCH_BYTES_SOFT {
            // As a separate chunk, it is equal for all sessions, whatever precedes it.
            let earlier = Bytes::copy_from_slice(&self.tail.split_to(before));
            self.chunks.extend((before > 0).then_some(earlier));
            self.seal();
        }
    }

    /// Takes everything that waits.
    pub fn take(&mut self) -> Vec<Bytes> {
        self.seal();
        self.bytes = 0;
        self.events = 0;
        self.is_open_ended = false;
        self.wanted_bytes = None;
        let _until_the_chunks_count = self.reservation.take();
        match &self.account {
            Some(account) => self.chunks.drain(..).map(|chunk| account.share(chunk)).collect(),
            None => self.chunks.drain(..).collect(),
        }
    }

    fn reserve(&mut self, bytes: usize) {
        if self.tail.capacity() - self.tail.len() < bytes.max(256) {
            self.tail.reserve(bytes.max(BUFFER_BYTES_MIN));
        }
    }

    fn seal(&mut self) {
        // The rest of the buffer goes too: an idle session keeps none.
        if !self.tail.is_empty() {
            self.chunks.push_back(std::mem::take(&mut self.tail).freeze());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::item::Slot;

    /// The number of initial values as two letters.
    const LETTERS: Encoding = Encoding::new(Slot::Json, |buffer, item| {
        if let Item::CurrentEnd { count } = item {
            buffer.extend_from_slice(&[b'a' + *count as u8; 2]);
        }
    });

    #[test]
    fn small_items_are_joined_and_large_ones_shared() {
        let mut write_buffer = WriteBuffer::new(LETTERS);
        let large = Bytes::from(vec![7u8; SHARED_BYTES_MIN]);
        write_buffer.put_encoded(&Bytes::from_static(b"xy"), 2);
        write_buffer.put(&Item::CurrentEnd { count: 1 });
        write_buffer.put_encoded(&large, 5);
        write_buffer.put_encoded(&Bytes::from_static(b"ef"), 1);
        assert_eq!((write_buffer.bytes(), write_buffer.events()), (6 + SHARED_BYTES_MIN, 8));
        let chunks = write_buffer.take();
        assert_eq!(chunks, [Bytes::from_static(b"xybb"), large.clone(), Bytes::from_static(b"ef")]);
        assert_eq!(chunks[1].as_ptr(), large.as_ptr());
        assert!(write_buffer.is_empty() && write_buffer.events() == 0);
        assert!(write_buffer.take().is_empty());
    }

    #[test]
    fn it_is_full_at_the_soft_bound() {
        let mut write_buffer = WriteBuffer::new(LETTERS);
        while !write_buffer.is_full() {
            write_buffer.put_encoded(&Bytes::from_static(&[0; 1000]), 1);
        }
        assert!(write_buffer.bytes() < BATCH_BYTES_SOFT + 1000);
    }
}
