//! The streams of one end of a connection: plain state without I/O, which consumes and produces
//! messages.
//!
//! There is no queue besides the streams: each holds at most one message to send, and the received
//! messages within its window. Credit and stop messages are built from the streams' counters at the
//! moment of sending.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use bytes::Bytes;

use super::SocketMessage;
use super::message::{CREDIT, END, Message, STOP, signal};
use super::pings::Pings;
#[cfg(feature = "server")]
use super::read_ahead::ReadAhead;
use super::stream::{Receiving, Sending, Stream, wake};
use crate::connection::CloseCode;
use crate::error::{Closed, ReceiveError, SendError};
use crate::frame_sender::Priority;
use crate::profile::{CLIENT_STREAMS_MAX, SERVER_STREAMS_MAX};

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// It opens streams for both directions.
    Client,
    /// It opens streams to the client.
    Node,
}

impl Side {
    /// The side that opens the streams of this number.
    fn of(stream: u64) -> Self {
        if stream.is_multiple_of(2) { Self::Client } else { Self::Node }
    }

    /// How many streams it may have open.
    fn streams_max(self) -> usize {
        match self {
            Self::Client => CLIENT_STREAMS_MAX as usize,
            Self::Node => SERVER_STREAMS_MAX as usize,
        }
    }
}

/// What the other side did against the rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("a message that cannot be read")]
    Malformed,
    #[error("a message for stream {stream}, which is not open")]
    NotOpen { stream: u64 },
    #[error("more than {max} open streams")]
    Streams { max: usize },
    #[error("more data on stream {stream} than its window allows")]
    Window { stream: u64 },
    #[error("more credit for stream {stream} than it has used")]
    Credit { stream: u64 },
}

/// The streams of one end.
#[derive(Debug)]
pub(super) struct Multiplexer {
    side: Side,
    streams: BTreeMap<u64, Stream>,
    /// The next stream of this side, and of the other one.
    next: [u64; 2],
    /// The other side has opened them, and nobody has accepted them yet.
    opened: VecDeque<u64>,
    pub(super) closed: Option<Closed>,
    /// What the other side receives as the reason.
    pub(super) last: Option<SocketMessage>,
    /// Counts data messages, so that equal streams take turns.
    turn: u64,
    /// Wait for streams, or for the end of the connection.
    waiters: Vec<Waker>,
    /// Waits for something to send.
    driver: Option<Waker>,
    #[cfg(feature = "server")]
    pub(super) read_ahead: ReadAhead,
    /// Waits until the socket may be read again.
    reader: Option<Waker>,
    pub(super) pings: Pings,
    /// Messages of any kind that have arrived.
    pub(super) received: u64,
}

impl Multiplexer {
    pub(super) fn new(side: Side) -> Self {
        Self {
            side,
            streams: BTreeMap::new(),
            next: if side == Side::Client { [0, 1] } else { [1, 0] },
            opened: VecDeque::new(),
            closed: None,
            last: None,
            turn: 0,
            waiters: Vec::new(),
            driver: None,
            #[cfg(feature = "server")]
            read_ahead: ReadAhead::default(),
            reader: None,
            pings: Pings::default(),
            received: 0,
        }
    }

    /// Opens a stream; none: this side has as many as it may.
    pub(super) fn open(&mut self, waker: &Waker) -> Option<Result<u64, Closed>> {
        if let Some(closed) = &self.closed {
            return Some(Err(closed.clone()));
        }
        let [stream, theirs] = self.next;
        if !self.add(stream) {
            self.wait(waker);
            return None;
        }
        self.next = [stream + 2, theirs];
        Some(Ok(stream))
    }

    /// The next stream that the other side has opened.
    pub(super) fn accept(&mut self, waker: &Waker) -> Option<Result<u64, Closed>> {
        if let Some(stream) = self.opened.pop_front() {
            return Some(Ok(stream));
        }
        self.closed(waker).map(Err)
    }

    /// Why the connection is over.
    pub(super) fn closed(&mut self, waker: &Waker) -> Option<Closed> {
        if self.closed.is_none() {
            self.wait(waker);
        }
        self.closed.clone()
    }

    /// Ends the connection, once. `last` is for the other side.
    pub(super) fn close(&mut self, closed: Closed, last: Option<SocketMessage>) {
        if self.closed.is_some() {
            return;
        }
        (self.closed, self.last) = (Some(closed), last);
        #[cfg(feature = "server")]
        drop(std::mem::take(&mut self.read_ahead));
        for Stream { send, receive } in self.streams.values_mut() {
            send.iter_mut().for_each(|sending| wake(&mut sending.waker));
            receive.iter_mut().for_each(|receiving| wake(&mut receiving.waker));
        }
        self.wake_waiters();
    }

    /// Writes as many bytes as there is room for, at least one; returns the number of bytes and of whole pieces.
    pub(super) fn write(
        &mut self,
        stream: u64,
        pieces: &mut [Bytes],
        waker: &Waker,
    ) -> Option<Result<(usize, usize), SendError>> {
        if let Some(closed) = &self.closed {
            return Some(Err(closed.clone().into()));
        }
        let Some(sending) = self.sending(stream) else { return Some(Err(SendError::Finished)) };
        if let Some(code) = sending.stopped {
            return Some(Err(SendError::Stopped { code }));
        }
        if sending.end.is_some() {
            return Some(Err(SendError::Finished));
        }
        let room = sending.room();
        if room == 0 {
            sending.waker = Some(waker.clone());
            wake(&mut self.reader);
            return None;
        }
        let written = sending.write(stream, pieces, room);
        wake(&mut self.driver);
        Some(Ok(written))
    }

    /// Ends a stream after what was written: clean, or as a reset. False if it had an end before.
    pub(super) fn end(&mut self, stream: u64, code: Option<CloseCode>) -> bool {
        let is_first = self.sending(stream).is_some_and(|sending| sending.set_end(code));
        wake(&mut self.driver);
        is_first
    }

    /// Whether the other side has taken everything of a stream that has ended, as far as that is known.
    pub(super) fn acknowledged(&mut self, stream: u64, waker: &Waker) -> Option<bool> {
        let is_closed = self.closed.is_some();
        let Some(sending) = self.sending(stream) else { return Some(true) };
        if is_closed || sending.stopped.is_some() {
            return Some(false);
        }
        sending.waker = Some(waker.clone());
        None
    }

    pub(super) fn set_priority(&mut self, stream: u64, priority: Priority) {
        if let Some(sending) = self.sending(stream) {
            sending.priority = priority;
        }
    }

    /// Fills places with received pieces and returns their number; none at the clean end.
    pub(super) fn read(
        &mut self,
        stream: u64,
        places: &mut [Bytes],
        waker: &Waker,
    ) -> Option<Result<Option<usize>, ReceiveError>> {
        let receiving = self.streams.get_mut(&stream).and_then(|stream| stream.receive.as_mut());
        let Some(receiving) = receiving.filter(|receiving| !receiving.is_done) else {
            return Some(Err(ReceiveError::Stopped));
        };
        let read = match (receiving.pieces.is_empty(), receiving.end) {
            (false, _) => Ok(Some(receiving.read(places))),
            (true, Some(end)) => {
                receiving.is_done = true;
                end.map_or(Ok(None), |code| Err(ReceiveError::Reset { code }))
            }
            (true, None) => {
                if let Some(closed) = &self.closed {
                    return Some(Err(closed.clone().into()));
                }
                receiving.waker = Some(waker.clone());
                return None;
            }
        };
        if receiving.has_signal() {
            wake(&mut self.driver);
        }
        #[cfg(feature = "server")]
        self.read_ahead.settle(self.unread());
        wake(&mut self.reader);
        Some(read)
    }

    #[cfg(feature = "server")]
    fn unread(&self) -> usize {
        self.streams.values().filter_map(|it| Some(it.receive.as_ref()?.unread)).sum()
    }

    /// Whether the next message may be taken from the socket.
    #[cfg(feature = "server")]
    pub(super) fn may_receive(&mut self, waker: &Waker) -> Option<()> {
        let lacks_credit =
            self.streams.values().filter_map(|it| it.send.as_ref()).any(Sending::lacks_credit);
        let may = self.read_ahead.admits(self.unread(), lacks_credit, waker);
        self.reader = (!may).then(|| waker.clone());
        may.then_some(())
    }

    /// Takes nothing more of a stream.
    pub(super) fn stop(&mut self, stream: u64, code: CloseCode) {
        let receiving = self.streams.get_mut(&stream).and_then(|stream| stream.receive.as_mut());
        if let Some(receiving) = receiving.filter(|receiving| !receiving.is_done) {
            receiving.is_done = true;
            receiving.drop_pieces();
            wake(&mut self.reader);
            receiving.stop = receiving.end.is_none().then_some(code);
            wake(&mut self.driver);
        }
    }

    /// See [`Pings::watch`].
    pub(super) fn watch(&mut self, is_watched: bool) {
        self.pings.watch(is_watched);
        if is_watched {
            wake(&mut self.driver);
        }
    }

    /// The number of received messages, unless the socket is not read or no answer can be expected.
    pub(super) fn signs_of_life(&self) -> Option<u64> {
        (self.reader.is_none() && self.pings.expect_answers()).then_some(self.received)
    }

    /// A ping if one is due, or else the [next message](Self::next_message).
    pub(super) fn next_for_socket(&mut self, waker: &Waker) -> Option<SocketMessage> {
        if let Some(ping) = self.pings.due() {
            return Some(SocketMessage::Ping(ping));
        }
        let message = self.next_message(waker)?;
        self.pings.count(message.len());
        Some(SocketMessage::Binary(message))
    }

    /// The next message for the other side: credits and stops first, then the stream with the highest priority.
    pub(super) fn next_message(&mut self, waker: &Waker) -> Option<Bytes> {
        let message = self.next_signal().or_else(|| self.next_data());
        if message.is_none() {
            self.driver = Some(waker.clone());
        }
        message
    }

    fn next_signal(&mut self) -> Option<Bytes> {
        let (number, stream) = self.streams.iter_mut().find(|(_, stream)| stream.has_signal())?;
        let (number, receiving) = (*number, stream.receive.as_mut()?);
        if let Some(code) = receiving.stop.take() {
            return Some(signal(number, STOP, Some(code.0.into())));
        }
        let credit = std::mem::take(&mut receiving.taken) as u64;
        if receiving.is_over() {
            stream.receive = None;
            self.half_is_over(number);
        }
        Some(signal(number, CREDIT, Some(credit)))
    }

    fn next_data(&mut self) -> Option<Bytes> {
        let due = self.streams.iter_mut().filter_map(|(number, stream)| {
            let sending = stream.send.as_mut().filter(|sending| sending.has_message())?;
            Some((*number, sending))
        });
        let next = due.max_by_key(|(_, sending)| (sending.priority, Reverse(sending.turn)));
        let (number, sending) = next?;
        if sending.next.is_empty() {
            sending.is_end_sent = true;
            let code = sending.end.flatten();
            return Some(signal(number, END, code.map(|code| code.0.into())));
        }
        self.turn += 1;
        sending.turn = self.turn;
        wake(&mut sending.waker);
        // Taken whole: a stream that rests keeps no buffer.
        Some(std::mem::take(&mut sending.next).freeze())
    }

    /// Takes a message of the other side.
    ///
    /// # Errors
    /// [`Violation`]: the connection cannot continue.
    pub(super) fn receive(&mut self, message: Bytes) -> Result<(), Violation> {
        let (number, message) = Message::decode(message).ok_or(Violation::Malformed)?;
        self.open_theirs(number)?;
        let not_open = Violation::NotOpen { stream: number };
        let stream = self.streams.get_mut(&number).ok_or(not_open)?;
        match message {
            Message::Data(data) => {
                let receiving = stream.receive.as_mut().filter(|receiving| receiving.end.is_none());
                if !receiving.ok_or(not_open)?.add(&data) {
                    return Err(Violation::Window { stream: number });
                }
            }
            Message::End(code) => {
                let receiving = stream.receive.as_mut().filter(|receiving| receiving.end.is_none());
                receiving.ok_or(not_open)?.set_end(code);
            }
            Message::Credit(cost) => {
                let sending = stream.send.as_mut().ok_or(not_open)?;
                let cost = usize::try_from(cost).unwrap_or(usize::MAX);
                let left = sending.unread.checked_sub(cost);
                sending.unread = left.ok_or(Violation::Credit { stream: number })?;
                wake(&mut sending.waker);
                if sending.is_end_sent && sending.unread == 0 {
                    stream.send = None;
                    self.half_is_over(number);
                }
            }
            Message::Stop(code) => {
                let sending = stream.send.as_mut().ok_or(not_open)?;
                sending.stopped = sending.stopped.or(Some(code));
                sending.set_end(Some(code));
                wake(&mut sending.waker);
            }
        }
        if self.streams.get(&number).is_some_and(Stream::has_message) {
            wake(&mut self.driver);
        }
        Ok(())
    }

    /// The first message on a stream opens it, and those before it.
    fn open_theirs(&mut self, stream: u64) -> Result<(), Violation> {
        let [own, mut theirs] = self.next;
        while Side::of(stream) != self.side && theirs <= stream {
            if !self.add(theirs) {
                return Err(Violation::Streams { max: Side::of(stream).streams_max() });
            }
            self.opened.push_back(theirs);
            theirs += 2;
            self.next = [own, theirs];
            self.wake_waiters();
        }
        Ok(())
    }

    /// Adds a stream. False: the side that opens it has as many as it may.
    fn add(&mut self, stream: u64) -> bool {
        let opener = Side::of(stream);
        let open = self.streams.keys().filter(|known| Side::of(**known) == opener).count();
        if open >= opener.streams_max() {
            return false;
        }
        // The client's carry commands and answers.
        let (is_two_way, priority) = match opener {
            Side::Client => (true, Priority::High),
            Side::Node => (false, Priority::Normal),
        };
        let send = (is_two_way || opener == self.side).then(|| Sending::new(priority));
        let receive = (is_two_way || opener != self.side).then(Receiving::default);
        self.streams.insert(stream, Stream { send, receive });
        true
    }

    fn sending(&mut self, stream: u64) -> Option<&mut Sending> {
        self.streams.get_mut(&stream)?.send.as_mut()
    }

    /// One direction of a stream has ended on both sides; with the other one the stream is gone.
    fn half_is_over(&mut self, stream: u64) {
        let is_over = |stream: &Stream| stream.send.is_none() && stream.receive.is_none();
        if self.streams.get(&stream).is_some_and(is_over) {
            self.streams.remove(&stream);
            self.wake_waiters();
        }
    }

    fn wait(&mut self, waker: &Waker) {
        if !self.waiters.iter().any(|other| other.will_wake(waker)) {
            self.waiters.push(waker.clone());
        }
    }

    fn wake_waiters(&mut self) {
        self.waiters.drain(..).for_each(Waker::wake);
    }
}
