//! The unanswered commands for one log: their numbers, and the frames that are sent again until they are answered.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::time::Instant;

use crate::completion::Waiter;
use quorate_model::id::LOCAL;
use quorate_protocol::frame::LENGTH_BYTES;
use quorate_protocol::{ClientMessage, ErrorCode};

/// Number of answers after which the node is informed that it may discard them. It keeps 128 KiB of their details,
/// and the answer to a removal may have a path of 1 KiB.
const ACK_STEP: u64 = 64;

/// The unanswered commands of one session for one log.
#[derive(Debug)]
pub(super) struct Commands {
    next: u64,
    /// Commands from the first unanswered one to the newest.
    slots: VecDeque<Slot>,
    /// Frames that no connection has sent yet.
    fresh: BytesMut,
    /// Frames that a connection has sent; the front one contains the first unanswered command.
    sent: VecDeque<Batch>,
    /// The next number to send again; `None` if there is none.
    again: Option<u64>,
    /// No command is sent before this time: the node throttled the client.
    paused: Option<Instant>,
    /// Why the node has throttled the client, until it answers a command again.
    pub(super) throttled_by: Option<ErrorCode>,
    acked_below: u64,
}

#[derive(Debug)]
struct Slot {
    /// `None`: answered, or no caller waits.
    waiter: Option<Waiter>,
    weight: u32,
    answered: bool,
}

#[derive(Debug)]
struct Batch {
    last: u64,
    frames: Bytes,
    sent_at: Instant,
}

impl Commands {
    /// An empty list whose first command will have the number `next`.
    pub(super) fn new(next: u64) -> Self {
        Self {
            next,
            slots: VecDeque::new(),
            fresh: BytesMut::new(),
            sent: VecDeque::new(),
            again: None,
            paused: None,
            throttled_by: None,
            acked_below: next - 1,
        }
    }

    /// Numbers a command and writes its frame.
    pub(super) fn push(
        &mut self,
        weight: u32,
        waiter: Option<Waiter>,
        write: impl FnOnce(&mut BytesMut, u64),
    ) -> u64 {
        let request = self.next;
        self.next += 1;
        write(&mut self.fresh, request);
        self.slots.push_back(Slot { waiter, weight, answered: false });
        request
    }

    /// The lowest unanswered number, or the next one.
    pub(super) fn first(&self) -> u64 {
        self.next - self.slots.len() as u64
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// When the oldest unanswered command was sent, unless the node has asked for a pause.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        let oldest = self.sent.front().filter(|_| self.paused.is_none());
        oldest.map(|batch| batch.sent_at)
    }

    /// Informs the node from time to time which answers it may discard.
    pub(super) fn acknowledge_answers(&mut self, buffer: &mut BytesMut) {
        if self.first() > self.acked_below + ACK_STEP {
            self.acked_below = self.first();
            ClientMessage::AckedBelow { below: self.acked_below }.put(buffer);
        }
    }

    /// The next bytes to send. Commands to be sent again precede new ones.
    pub(super) fn take(&mut self, now: Instant) -> Option<Bytes> {
        if self.is_paused(now) {
            return None;
        }
        self.paused = None;
        if let Some(frames) = self.take_again(now) {
            return Some(frames);
        }
        if self.fresh.is_empty() {
            return None;
        }
        let frames = self.fresh.split().freeze();
        self.sent.push_back(Batch { last: self.next - 1, frames: frames.clone(), sent_at: now });
        Some(frames)
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused.is_some_and(|until| now < until)
    }

    /// Records an answer; returns the places of the window that it frees, and its waiter. `None` if the
    /// number was answered before: the node answers repeated requests again.
    pub(super) fn answer(&mut self, request: u64) -> Option<(u32, Option<Waiter>)> {
        let place = request.checked_sub(self.first())?;
        let slot = self.slots.get_mut(place as usize)?;
        if std::mem::replace(&mut slot.answered, true) {
            return None;
        }
        let found = (slot.weight, slot.waiter.take());
        self.throttled_by = None;
        while self.slots.front().is_some_and(|slot| slot.answered) {
            self.slots.pop_front();
        }
        let first = self.first();
        while self.sent.front().is_some_and(|batch| batch.last < first) {
            self.sent.pop_front();
        }
        Some(found)
    }

    /// Gives up all commands; returns the places of the window that they free, and the waiters with
    /// their request numbers.
    pub(super) fn give_up(&mut self) -> (u32, Vec<(u64, Waiter)>) {
        let first = self.first();
        let unanswered = self.slots.iter().filter(|slot| !slot.answered);
        let places = unanswered.map(|slot| slot.weight).sum();
        let slots = (first..).zip(self.slots.drain(..));
        let waiters = slots.filter_map(|(request, slot)| Some((request, slot.waiter?))).collect();
        self.fresh.clear();
        self.sent.clear();
        self.again = None;
        (places, waiters)
    }

    /// A new connection of the session: everything unanswered is sent again.
    pub(super) fn reconnected(&mut self) {
        self.paused = None;
        self.throttled_by = None;
        // The next node has not been informed.
        self.acked_below &= LOCAL;
        self.again = (!self.sent.is_empty()).then(|| self.first());
    }

    /// The node rejected this command and all higher ones for now.
    pub(super) fn throttled(&mut self, first: u64, code: ErrorCode, retry: Duration, now: Instant) {
        // An answered number cannot be throttled; a late message about one changes nothing.
        let first = first.max(self.first());
        if first < self.next {
            self.again = Some(self.again.map_or(first, |again| again.min(first)));
            self.paused = Some(now + retry);
            self.throttled_by = Some(code);
        }
    }

    /// The node accepts commands again, before the end of a pause that it asked for.
    pub(super) fn resumed(&mut self) {
        self.throttled_by = None;
        self.paused = None;
    }

    /// End of a pause that the node asked for.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.paused
    }

    fn take_again(&mut self, now: Instant) -> Option<Bytes> {
        let from = self.again?;
        let Some(batch) = self.sent.iter_mut().find(|batch| batch.last >= from) else {
            self.again = None;
            return None;
        };
        batch.sent_at = now;
        let frames = frames_from(batch.frames.clone(), from);
        self.again = Some(batch.last + 1);
        Some(frames)
    }
}

/// The frames of a batch from the command `from` on.
fn frames_from(mut frames: Bytes, from: u64) -> Bytes {
    // Each frame is `length u32 · kind u8 · request u64 · …`: this library wrote them.
    let request_of = |frames: &Bytes| {
        let request = frames.get(LENGTH_BYTES + 1..)?.first_chunk::<8>()?;
        Some(u64::from_le_bytes(*request))
    };
    while request_of(&frames).is_some_and(|request| request < from) {
        let Some(length) = frames.first_chunk::<LENGTH_BYTES>() else { break };
        frames.advance(LENGTH_BYTES + u32::from_le_bytes(*length) as usize);
    }
    frames
}
