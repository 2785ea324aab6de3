//! One direction of one stream: segments in flight, received segments, waiting tasks.

use std::collections::VecDeque;
use std::task::Waker;

use bytes::Bytes;

use crate::connection::CloseCode;

/// Content of a stream, in order.
#[derive(Debug)]
pub(super) enum Segment {
    Data(Vec<Bytes>),
    Finish,
    Reset(CloseCode),
}

/// One direction of a stream.
#[derive(Debug, Default)]
pub(super) struct Direction {
    /// When a link with a limited rate has sent the newest segment.
    pub(super) sent_at: Option<tokio::time::Instant>,
    /// False for the missing answer direction of a unidirectional stream.
    pub(super) exists: bool,
    /// Part of it has arrived.
    pub(super) announced: bool,
    /// In flight. Each arriving packet of this direction delivers the first segment, so that the order
    /// holds whatever the packets do.
    pub(super) way: VecDeque<Segment>,
    /// Received and unread.
    pub(super) inbox: VecDeque<Bytes>,
    /// Bytes sent for which no credit has come back.
    pub(super) unread: usize,
    pub(super) sender: Sender,
    pub(super) receiver: Receiver,
    pub(super) writers: Vec<Waker>,
    pub(super) readers: Vec<Waker>,
}

/// The state of the sending side.
#[derive(Debug, Default)]
pub(super) struct Sender {
    /// A handle that can write exists.
    pub(super) held: bool,
    /// It was finished or reset.
    pub(super) over: bool,
    /// Everything up to the end has arrived.
    pub(super) acknowledged: bool,
    /// The receiver stopped the stream.
    pub(super) stopped: Option<CloseCode>,
}

/// The state of the receiving side.
#[expect(clippy::struct_excessive_bools, reason = "independent facts, each with a separate event")]
#[derive(Debug, Default)]
pub(super) struct Receiver {
    /// A handle that can read exists.
    pub(super) held: bool,
    /// The end has arrived.
    pub(super) finished: bool,
    pub(super) reset: Option<CloseCode>,
    /// The receiver stopped the stream.
    pub(super) stopped: bool,
    /// The end was read, or nothing more will be.
    pub(super) done: bool,
}

/// Adds a waker once.
pub(super) fn wait(wakers: &mut Vec<Waker>, waker: &Waker) {
    if !wakers.iter().any(|other| other.will_wake(waker)) {
        wakers.push(waker.clone());
    }
}
