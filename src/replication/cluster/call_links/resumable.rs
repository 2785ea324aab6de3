//! Messages that arrive once and in order, even if their stream is replaced by another one.
//!
//! ```text
//! frame body = number (u64) received (u64) call (u64) payload
//! ```
//!
//! Each side numbers its messages from 0, and keeps them until a frame of the other side says that it has `received` that
//! many. On a new stream it sends these again, and the other side skips the numbers that it has. Integers are
//! little-endian. The users of this module limit how many messages are kept.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};

use crate::peer::{Frame, FrameReceiver, FrameSender};
use quorate_transport::profile::PEER_FRAME_BYTES_MAX;

/// The kind of a frame that only carries `received`.
const RECEIPT: u8 = 0;
const HEADER_BYTES: usize = 24;
/// The longest payload.
pub(super) const MESSAGE_BYTES_MAX: usize = PEER_FRAME_BYTES_MAX - 1 - HEADER_BYTES;
/// Further messages are copied to the stream only while less than this waits there.
const BATCH_BYTES: usize = 64 * 1024;

/// Both directions of a stream.
pub(super) type Halves = (FrameSender, FrameReceiver);

#[derive(Debug)]
pub(super) struct Message {
    pub(super) kind: u8,
    /// The number of the call that it belongs to.
    pub(super) call: u64,
    pub(super) payload: Bytes,
}

/// The stream has ended, or the other side has broken the rules.
#[derive(Debug)]
pub(super) struct Broken;

#[derive(Debug, Default)]
pub(super) struct ResumableStream {
    halves: Option<Halves>,
    unconfirmed: VecDeque<Message>,
    /// The number of the first unconfirmed message.
    confirmed: u64,
    /// Unconfirmed messages that the present stream has been given.
    written: usize,
    received: u64,
    /// The last value of `received` that was sent.
    reported: u64,
    /// Reused for the body of each frame.
    body: Vec<u8>,
}

impl ResumableStream {
    /// Continues on this stream.
    pub(super) fn attach(&mut self, halves: Halves) {
        self.halves = Some(halves);
        self.written = 0;
    }

    /// Drops the stream. [`next`](Self::next) waits forever without one.
    pub(super) fn detach(&mut self) {
        self.halves = None;
    }

    /// Queues a message, which is sent while [`next`](Self::next) is polled.
    pub(super) fn push(&mut self, kind: u8, call: u64, payload: Bytes) {
        self.unconfirmed.push_back(Message { kind, call, payload });
    }

    /// Messages that the other side is not known to have.
    pub(super) fn unconfirmed(&self) -> usize {
        self.unconfirmed.len()
    }

    /// Confirms the received messages if no message has done so, so that the other side can drop them.
    pub(super) fn confirm(&mut self) {
        if let Some((sender, _)) = self.halves.as_mut().filter(|_| self.reported < self.received) {
            put_header(&mut self.body, [0, self.received, 0]);
            if sender.queue(RECEIPT, &self.body).is_ok() {
                self.reported = self.received;
            }
        }
    }

    /// Sends what is queued, and waits for the next message. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Message, Broken> {
        loop {
            self.write()?;
            let Some((sender, receiver)) = &mut self.halves else {
                return std::future::pending().await;
            };
            let has_output = sender.queued_bytes() > 0;
            let frame = tokio::select! {
                biased;
                flushed = sender.flush(), if has_output => flushed.map(|()| None).map_err(|_| Broken)?,
                frame = receiver.next() => Some(frame.ok().flatten().ok_or(Broken)?),
            };
            if let Some(frame) = frame
                && let Some(message) = self.read(frame)?
            {
                return Ok(message);
            }
        }
    }

    fn write(&mut self) -> Result<(), Broken> {
        let Some((sender, _)) = &mut self.halves else { return Ok(()) };
        while sender.queued_bytes() < BATCH_BYTES
            && let Some(message) = self.unconfirmed.get(self.written)
        {
            let number = self.confirmed + self.written as u64;
            put_header(&mut self.body, [number, self.received, message.call]);
            self.body.put_slice(&message.payload);
            sender.queue(message.kind, &self.body).map_err(|_| Broken)?;
            self.written += 1;
            self.reported = self.received;
        }
        self.body.clear();
        self.body.shrink_to(BATCH_BYTES);
        Ok(())
    }

    /// The message of a frame; `None` for a receipt, and for a message that has arrived before.
    fn read(&mut self, frame: Frame) -> Result<Option<Message>, Broken> {
        let Frame { kind, mut body } = frame;
        if body.len() < HEADER_BYTES {
            return Err(Broken);
        }
        let (number, received, call) = (body.get_u64_le(), body.get_u64_le(), body.get_u64_le());
        while self.confirmed < received {
            self.unconfirmed.pop_front().ok_or(Broken)?;
            self.confirmed += 1;
            self.written = self.written.saturating_sub(1);
        }
        if kind == RECEIPT || number < self.received {
            return Ok(None);
        }
        // Only messages that this side has confirmed can be left out.
        if number > self.received {
            return Err(Broken);
        }
        self.received += 1;
        Ok(Some(Message { kind, call, payload: body }))
    }
}

fn put_header(body: &mut Vec<u8>, fields: [u64; 3]) {
    body.clear();
    for field in fields {
        body.put_u64_le(field);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(number: u64, received: u64) -> Frame {
        let mut body = Vec::new();
        put_header(&mut body, [number, received, 70 + number]);
        Frame { kind: 5, body: body.into() }
    }

    #[test]
    fn repeated_messages_are_skipped_and_confirmed_ones_are_dropped() {
        let mut stream = ResumableStream::default();
        (0..3).for_each(|call| stream.push(7, call, Bytes::new()));
        let calls = [(0, 0), (1, 1), (0, 2), (1, 2), (2, 2)]
            .map(|(number, received)| stream.read(frame(number, received)).unwrap());
        let calls = calls.map(|message| message.map(|message| message.call));
        assert_eq!(calls, [Some(70), Some(71), None, None, Some(72)]);
        assert_eq!(stream.unconfirmed(), 1);
    }

    #[test]
    fn a_gap_a_false_receipt_and_a_short_frame_break_the_stream() {
        let short = Frame { kind: 5, body: Bytes::from_static(&[0; HEADER_BYTES - 1]) };
        for bad in [frame(1, 0), frame(0, u64::MAX), short] {
            assert!(ResumableStream::default().read(bad).is_err());
        }
    }
}
