//! One stream as one end sees it: what it sends, and what it receives.

use std::collections::VecDeque;
use std::task::Waker;

use bytes::{Bytes, BytesMut};

use super::message::{DATA, HEAD_BYTES_MAX, MESSAGE_BYTES_MAX, put_head};
use crate::connection::CloseCode;
use crate::frame_sender::Priority;
use crate::profile::CLIENT_STREAM_WINDOW_BYTES;

/// What a stream may have sent without credit: the data, and 64 bytes for each message.
pub const WINDOW_BYTES: usize = CLIENT_STREAM_WINDOW_BYTES as usize;
/// What a message takes in memory beyond its data: many small ones must not take more than a few large ones.
pub(super) const MESSAGE_COST: usize = 64;
/// Less is not credited before the end of the stream.
const CREDIT_MIN: usize = WINDOW_BYTES / 2;

/// Both directions; a stream to the client has one.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) send: Option<Sending>,
    pub(super) receive: Option<Receiving>,
}

impl Stream {
    pub(super) fn has_signal(&self) -> bool {
        self.receive.as_ref().is_some_and(Receiving::has_signal)
    }

    pub(super) fn has_message(&self) -> bool {
        self.has_signal() || self.send.as_ref().is_some_and(Sending::has_message)
    }
}

/// The direction in which this side sends.
#[derive(Debug)]
pub(super) struct Sending {
    /// The next message; what is written is added to it until it is sent.
    pub(super) next: BytesMut,
    /// The cost of all messages without credit, the next one included.
    pub(super) unread: usize,
    pub(super) priority: Priority,
    /// When it sent last.
    pub(super) turn: u64,
    /// It ends after the next message: clean, or as a reset.
    pub(super) end: Option<Option<CloseCode>>,
    pub(super) is_end_sent: bool,
    /// The other side takes nothing more.
    pub(super) stopped: Option<CloseCode>,
    pub(super) waker: Option<Waker>,
}

impl Sending {
    pub(super) fn new(priority: Priority) -> Self {
        Self {
            next: BytesMut::new(),
            unread: 0,
            priority,
            turn: 0,
            end: None,
            is_end_sent: false,
            stopped: None,
            waker: None,
        }
    }

    pub(super) fn has_message(&self) -> bool {
        !self.next.is_empty() || (self.end.is_some() && !self.is_end_sent)
    }

    #[cfg(feature = "server")]
    pub(super) fn lacks_credit(&self) -> bool {
        self.unread + MESSAGE_COST >= WINDOW_BYTES
    }

    /// Bytes that can be written now.
    pub(super) fn room(&self) -> usize {
        let (cost, used) = match self.next.len() {
            0 => (MESSAGE_COST, HEAD_BYTES_MAX),
            used => (0, used),
        };
        let by_window = WINDOW_BYTES.saturating_sub(self.unread + cost);
        by_window.min(MESSAGE_BYTES_MAX.saturating_sub(used))
    }

    /// Takes bytes from the pieces until the room is used; returns the number of bytes and of whole pieces.
    pub(super) fn write(
        &mut self,
        stream: u64,
        pieces: &mut [Bytes],
        room: usize,
    ) -> (usize, usize) {
        if self.next.is_empty() {
            put_head(&mut self.next, stream, DATA);
            self.unread += MESSAGE_COST;
        }
        let (mut left, mut whole) = (room, 0);
        for piece in pieces {
            let part = piece.split_to(piece.len().min(left));
            self.next.extend_from_slice(&part);
            left -= part.len();
            if !piece.is_empty() {
                break;
            }
            whole += 1;
        }
        self.unread += room - left;
        (room - left, whole)
    }

    pub(super) fn set_end(&mut self, code: Option<CloseCode>) -> bool {
        let is_first = self.end.is_none();
        if is_first {
            self.end = Some(code);
            self.unread += MESSAGE_COST;
        }
        is_first
    }
}

/// The direction in which this side receives.
#[derive(Debug, Default)]
pub(super) struct Receiving {
    pub(super) pieces: VecDeque<Bytes>,
    /// The cost of the pieces.
    pub(super) unread: usize,
    /// The cost of what has been taken, and not credited yet.
    pub(super) taken: usize,
    /// The end has come: clean, or as a reset.
    pub(super) end: Option<Option<CloseCode>>,
    /// To be sent.
    pub(super) stop: Option<CloseCode>,
    /// The end has been read, or nothing more will be.
    pub(super) is_done: bool,
    pub(super) waker: Option<Waker>,
}

impl Receiving {
    pub(super) fn is_over(&self) -> bool {
        self.is_done && self.end.is_some()
    }

    /// Once the end has come, there is one more credit, for everything: then the sender forgets the stream.
    pub(super) fn has_signal(&self) -> bool {
        self.is_over() || self.end.is_none() && (self.stop.is_some() || self.taken >= CREDIT_MIN)
    }

    /// False: it is more than the window allows.
    pub(super) fn add(&mut self, data: &Bytes) -> bool {
        let cost = data.len() + MESSAGE_COST;
        if self.unread + self.taken + cost > WINDOW_BYTES {
            return false;
        }
        if self.is_done {
            self.taken += cost;
        } else {
            self.unread += cost;
            // The data may be a small part of a buffer, which it would keep in memory.
            self.pieces.push_back(Bytes::copy_from_slice(data));
            wake(&mut self.waker);
        }
        true
    }

    pub(super) fn set_end(&mut self, code: Option<CloseCode>) {
        (self.end, self.stop) = (Some(code), None);
        self.taken += MESSAGE_COST;
        if code.is_some() {
            self.drop_pieces();
        }
        wake(&mut self.waker);
    }

    pub(super) fn read(&mut self, places: &mut [Bytes]) -> usize {
        let mut filled = 0;
        for place in places {
            let Some(piece) = self.pieces.pop_front() else { break };
            let cost = piece.len() + MESSAGE_COST;
            self.unread -= cost;
            self.taken += cost;
            filled += 1;
            *place = piece;
        }
        filled
    }

    pub(super) fn drop_pieces(&mut self) {
        self.pieces = VecDeque::new();
        self.taken += std::mem::take(&mut self.unread);
    }
}

/// Wakes the task that waits, if one does.
pub(super) fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}
