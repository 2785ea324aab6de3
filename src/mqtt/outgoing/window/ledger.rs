//! What the log has to know of the messages to a client whose session outlasts its connection, and when. Pure.
//!
//! | QoS | packet identifier | recorded |
//! |---|---|---|
//! | 1 | a function of the message's position, so the same on every node; a counter if that one is in flight | afterwards: the position up to which all are acknowledged, and the progress beyond it |
//! | 2 | the first free one in the range of the lineage | the identifier, before PUBLISH is sent; PUBREC, before PUBREL is sent |

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use super::Bound;
use super::copies::Copies;
use super::progress::Tracker;
use crate::codec::{Acknowledgement, Reason, ServerPacket, Step, Version};
use crate::connection::output::Output;
use quorate_domain::id::{Index, Position};
use quorate_domain::session::messaging::progress::Progress;
use quorate_domain::session::messaging::receipts::{Exchange, Receipts, Stage};
use quorate_runtime::simulated_host::{PlantedFault, is_planted};

/// Identifiers up to this one are functions of positions; the others are counted.
pub(super) const POSITIONAL_IDS: u16 = 60_000;
/// Messages with QoS 2 that are unfinished.
const EXCHANGES_OPEN_MAX: usize = 64;
/// Acknowledgements after which receipts are recorded at once, and the pause between records of fewer. As many messages with
/// QoS 1 are sent again after the loss of a node.
const SETTLED_MAX: usize = 256;
const SETTLED_PAUSE: Duration = Duration::from_secs(1);
/// Between records of a client that gets no messages. Its position has to follow the log, which is purged, and read from there
/// when the client comes back.
const IDLE_PAUSE: Duration = Duration::from_secs(600);
/// The same if the log has grown by more than so many entries.
const BEHIND_PAUSE: Duration = Duration::from_secs(60);
const BEHIND_ENTRIES: u64 = 1_024;

/// Packets that wait until the log has the receipts.
#[derive(Debug, Default)]
struct Held {
    /// From the first new message with QoS 2 on.
    messages: Output,
    releases: BytesMut,
}

#[derive(Debug)]
pub(super) struct Ledger {
    /// All events up to here have been sent, or were not wanted.
    pub(super) handled: Position,
    /// Earlier events were published before this connection began.
    pub(super) resumed_at: Position,
    /// Messages up to here may have been sent on an earlier connection.
    pub(super) repeats_until: Position,
    pub(super) exchanges: Vec<Exchange>,
    pub(super) tracker: Tracker,
    /// `None` while there is no copy of a retained message.
    pub(super) copies: Option<Box<Copies>>,
    /// The position of the last receipts that were taken. Another connection would begin after it.
    pub(super) position: Position,
    /// `handled` at the last record, and the acknowledgements since.
    recorded: (Position, usize),
    /// The receipts in the log say nothing beyond their positions.
    is_plain: bool,
    /// The last record was made together with other sessions, so it may not have reached the log.
    pub(super) is_unconfirmed: bool,
    held: Held,
    /// What waits for the record that is on its way.
    recording: Option<Held>,
    /// What has waited for the last one.
    ready: Output,
}

/// The packet identifier of a copy of the event at a position. Neighbours in an entry have different ones.
pub(super) fn positional_id(Position { index, ordinal }: Position, copy: u16) -> u16 {
    let number = index.entry() * 257
        + u64::from(index.offset())
        + u64::from(ordinal) * 7_919
        + u64::from(copy) * 20_011;
    (number % u64::from(POSITIONAL_IDS)) as u16 + 1
}

impl Ledger {
    /// For the connection with this epoch. Its events begin after `handled`.
    pub(super) fn new(
        receipts: &Receipts,
        epoch: u32,
        handled: Position,
        resumed_at: Position,
    ) -> Self {
        let is_last = receipts.last_epoch > 0 && receipts.last_epoch == epoch - 1;
        let mut tracker = Tracker::new(receipts.progress.as_deref());
        // The copies count as in flight from now on.
        for copy in receipts.copies.iter().flat_map(|it| &it.messages) {
            tracker.sent(&copy.message);
        }
        let mut new = Self {
            handled,
            resumed_at,
            repeats_until: if is_last { receipts.sent } else { resumed_at },
            exchanges: receipts.exchanges.clone(),
            tracker,
            copies: receipts.copies.as_deref().map(|it| Box::new(Copies::of(it))),
            position: handled,
            recorded: (handled, 0),
            is_plain: receipts.are_plain(),
            is_unconfirmed: false,
            held: Held::default(),
            recording: None,
            ready: Output::default(),
        };
        if is_planted(PlantedFault::ForgetsSent) {
            new.exchanges.clear();
        }
        for exchange in new.exchanges.iter().filter(|it| it.stage == Stage::Received) {
            put_release(&mut new.ready, exchange.number);
        }
        new
    }

    pub(super) fn has_room(&self) -> bool {
        self.exchanges.len() < EXCHANGES_OPEN_MAX
    }

    /// The unfinished exchange with this identifier.
    pub(super) fn open_exchange(&mut self, number: u16) -> Option<&mut Exchange> {
        self.exchanges.iter_mut().find(|it| it.number == number && it.stage != Stage::Completed)
    }

    /// Forgets the finished exchanges that will not be met again: those of retained messages, of events up to `position`, and
    /// of later events that the progress covers. Gives that progress.
    pub(super) fn forget_finished(&mut self, position: Position, in_flight: &[&Bound]) -> Progress {
        let progress = Some(self.tracker.of_events(in_flight, self.handled));
        let progress = progress.filter(|it| it.finished > position).unwrap_or_default();
        let is_passed =
            |at: Position| at <= position || at.ordinal == u32::MAX || progress.has_finished(at);
        self.exchanges.retain(|it| it.stage != Stage::Completed || !is_passed(it.position));
        progress
    }

    /// The client has acknowledged the message that had this bound.
    pub(super) fn acknowledged(&mut self, bound: Bound) {
        if let (Bound::Retained(message), Some(copies)) = (&bound, &mut self.copies) {
            copies.remove(message);
            self.copies.take_if(|copies| copies.is_empty());
        }
        self.tracker.acknowledged(bound);
    }

    /// Whether a packet identifier belongs to a copy that has yet to be resent.
    pub(super) fn reserves(&self, number: u16) -> bool {
        self.copies.as_ref().is_some_and(|copies| copies.reserves(number))
    }

    /// Has the acknowledgements and the copies since the last record, if any, recorded at once.
    pub(super) fn record_soon(&mut self) {
        let has_new_copies = self.copies.as_mut().is_some_and(|copies| copies.record());
        if has_new_copies || self.recorded.1 > 0 || self.is_unconfirmed {
            self.recorded.1 += SETTLED_MAX;
        }
    }

    /// Sends PUBREL once the log has the next record.
    pub(super) fn release(&mut self, number: u16) {
        put_release(&mut self.held.releases, number);
    }

    /// A message has been acknowledged, or will not be sent.
    pub(super) fn settled(&mut self) {
        self.recorded.1 += 1;
    }

    /// A message with QoS 2 is complete. Some clients disconnect at a repeated PUBREL, so this is recorded at once.
    pub(super) fn completed(&mut self) {
        self.recorded.1 += SETTLED_MAX;
    }

    /// Where the next message is appended, if not to the output.
    pub(super) fn buffer(&mut self, is_new_exchange: bool) -> Option<&mut Output> {
        (is_new_exchange || !self.held.messages.is_empty()).then_some(&mut self.held.messages)
    }

    /// Whether further messages have to wait for those that are held.
    pub(super) fn holds_back(&self, bytes_max: usize) -> bool {
        self.held.messages.len() >= bytes_max
            || self.recording.as_ref().is_some_and(|held| !held.messages.is_empty())
    }

    /// Whether a record is on its way to the log.
    pub(super) fn is_recording(&self) -> bool {
        self.recording.is_some()
    }

    /// How long after the last record the next one is due; `None` if there is nothing to record.
    pub(super) fn pause(&self, has_queue: bool) -> Option<Duration> {
        let (position, settled) = self.recorded;
        let is_awaited = !self.held.messages.is_empty() || !self.held.releases.is_empty();
        let grown = self.handled.index.entry().saturating_sub(position.index.entry());
        match grown {
            _ if self.recording.is_some() => None,
            _ if is_awaited || settled >= SETTLED_MAX => Some(Duration::ZERO),
            _ if settled > 0 => Some(SETTLED_PAUSE),
            _ if !has_queue => None,
            0 => None,
            1..=BEHIND_ENTRIES => Some(IDLE_PAUSE),
            // Otherwise a client with short connections falls further behind with each.
            _ if position < self.resumed_at => Some(SETTLED_PAUSE),
            _ => Some(BEHIND_PAUSE),
        }
    }

    /// The receipts that are recorded now; all messages up to `position` are acknowledged. Subscriptions up to `walked` have no
    /// retained messages to send.
    pub(super) fn take_receipts(
        &mut self,
        position: Position,
        walked: Index,
        in_flight: &[&Bound],
    ) -> Receipts {
        let unmet: Vec<_> = self.copies.iter().flat_map(|it| it.unmet_bounds()).collect();
        let in_flight: &[&Bound] = &in_flight.iter().copied().chain(&unmet).collect::<Vec<_>>();
        let copies = self.copies.as_mut().and_then(|it| it.take_record(in_flight, walked));
        let copies = copies.map(Arc::new);
        let retained = in_flight.iter().fold(walked, |least, bound| match bound {
            Bound::Retained(message) => least.min(Index(message.renewed.0.saturating_sub(1))),
            _ => least,
        });
        let position =
            if is_planted(PlantedFault::RecordsUnacknowledged) { self.handled } else { position };
        let mut progress = self.forget_finished(position, in_flight);
        self.tracker.add_retained(&mut progress, in_flight, retained, walked);
        let progress = (progress != Progress::default()).then(|| Box::new(progress));
        self.position = position;
        self.recorded = (self.handled, 0);
        // Only the last record of a connection follows another one that is on its way.
        let held = std::mem::take(&mut self.held);
        self.recording.get_or_insert(held);
        let (sent, exchanges) = (self.handled.max(self.repeats_until), self.exchanges.clone());
        let receipts =
            Receipts { position, sent, last_epoch: 0, retained, exchanges, progress, copies };
        self.is_plain = receipts.are_plain();
        self.is_unconfirmed = false;
        receipts
    }

    /// The receipts of a window without messages in flight, if they and the receipts in the log are plain. `position` stays
    /// behind, because the session's own commands may overtake this record.
    pub(super) fn take_plain_receipts(&mut self, walked: Index) -> Option<Receipts> {
        let position = self.handled;
        let has_progress = |tracker: &Tracker| {
            let of_events = Some(tracker.of_events(&[], position));
            let mut progress = of_events.filter(|it| it.finished > position).unwrap_or_default();
            tracker.add_retained(&mut progress, &[], walked, walked);
            progress != Progress::default()
        };
        let has_details =
            !self.exchanges.is_empty() || self.copies.is_some() || has_progress(&self.tracker);
        if has_details || !self.is_plain {
            return None;
        }
        self.recorded = (position, 0);
        self.is_unconfirmed = true;
        let sent = position.max(self.repeats_until);
        Some(Receipts { position, sent, retained: walked, ..Receipts::default() })
    }

    /// The log has them.
    pub(super) fn recorded(&mut self) {
        let Held { messages, releases } = self.recording.take().unwrap_or_default();
        self.ready.unsplit(releases);
        self.ready.append(messages);
    }

    /// Appends the packets that have waited for a record.
    pub(super) fn put_ready(&mut self, output: &mut Output) {
        if !self.ready.is_empty() {
            output.append(std::mem::take(&mut self.ready));
        }
    }
}

fn put_release(buffer: &mut BytesMut, packet_id: u16) {
    let release = Acknowledgement { step: Step::Released, packet_id, reason: Reason::SUCCESS };
    // It is the same in both versions.
    ServerPacket::Acknowledgement(release).put(buffer, Version::Three, "", usize::MAX);
}
