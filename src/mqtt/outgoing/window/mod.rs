//! The messages on their way to one client: its Receive Maximum, packet identifiers, and the steps of QoS 1 and 2. Pure.

mod copies;
mod in_flight;
mod ledger;
mod progress;

use std::time::Duration;

use self::in_flight::InFlight;
use self::ledger::{Ledger, POSITIONAL_IDS, positional_id};
use self::progress::Tracker;
use crate::codec::{Acknowledgement, Qos, Reason, Step};
use crate::connection::output::Output;
use quorate_domain::id::{Index, Lineage, Position};
use quorate_domain::limits::EXCHANGES_MAX;
use quorate_domain::session::messaging::Messaging;
use quorate_domain::session::messaging::progress::{OPEN_MESSAGES_MAX, RetainedMessage};
use quorate_domain::session::messaging::receipts::{Exchange, Receipts, Stage};
use quorate_domain::topic::path::TopicPath;

/// Messages with QoS 1 or 2 that a client has not acknowledged, whatever it allows.
const IN_FLIGHT_MAX: usize = 1_024;
// The receipts may have to list them all.
const _: () = assert!(IN_FLIGHT_MAX <= OPEN_MESSAGES_MAX);

/// Where a message comes from.
#[derive(Debug, Clone)]
pub(super) enum Source {
    /// An event, and the number of its copy.
    Event(Position, u16),
    /// It was dealt to a session that has ended, and is the first of its remainder after this position. Its QoS is 1.
    Remainder(Position),
    /// A retained message, and the command that has set its value.
    Retained(RetainedMessage, Index),
}

impl Source {
    /// The position and the copy by which another connection recognizes it.
    fn key(&self) -> (Position, u16) {
        match *self {
            Self::Event(position, copy) => (position, copy),
            Self::Remainder(_) => (Position::START, 0),
            Self::Retained(_, version) => (Position { index: version, ordinal: u32::MAX }, 0),
        }
    }
}

/// How a message is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) qos: Qos,
    pub(super) packet_id: u16,
    /// The client may have received it before.
    pub(super) is_repeated: bool,
}

impl Ticket {
    pub(super) const AT_MOST_ONCE: Self =
        Self { qos: Qos::AtMostOnce, packet_id: 0, is_repeated: false };
}

/// Why a message is not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Withheld {
    /// Until the client has acknowledged others.
    Waits,
    Dropped,
}

/// What the receipts may not pass before a message is acknowledged.
#[derive(Debug)]
enum Bound {
    None,
    /// The position `before` its event, which is `at`.
    Event {
        before: Position,
        at: Position,
    },
    /// The renewal of its subscription.
    Retained(RetainedMessage),
    /// Its remainder is not settled beyond this position.
    Remainder(Position),
}

#[derive(Debug)]
pub(super) struct Window {
    in_flight_max: usize,
    /// The step that is expected of the client for each packet identifier.
    in_flight: InFlight<(Step, Bound)>,
    last_id: u16,
    /// See [`Self::exchange_id`].
    pub(super) lineage: Lineage,
    /// The session may outlast the connection, so it records copies of retained messages.
    keeps_copies: bool,
    /// `None` if the session ends with its connection, and shares no subscription.
    ledger: Option<Box<Ledger>>,
    /// Messages with QoS 2 that were sent on an earlier connection, and not on this one so far.
    unmet: usize,
}

impl Window {
    /// The window of the connection with this epoch. `lasting` is the state of a session that may outlast it.
    pub(super) fn of_connection(
        receive_maximum: Option<u32>,
        lasting: Option<&Messaging>,
        epoch: u32,
        resumed_at: Position,
    ) -> Self {
        let ledger = lasting.map(|it| {
            Ledger::new(it.receipts(), epoch, it.queued_after().unwrap_or(resumed_at), resumed_at)
        });
        Self::new(receive_maximum, ledger)
    }

    fn new(receive_maximum: Option<u32>, ledger: Option<Ledger>) -> Self {
        let allowed = receive_maximum.map_or(usize::MAX, |most| most as usize);
        let at =
            |stage| ledger.iter().flat_map(|it| &it.exchanges).filter(move |it| it.stage == stage);
        let in_flight = at(Stage::Received).map(|it| (it.number, (Step::Completed, Bound::None)));
        Self {
            in_flight_max: allowed.min(IN_FLIGHT_MAX),
            in_flight: in_flight.collect(),
            last_id: 0,
            lineage: Lineage::default(),
            keeps_copies: ledger.is_some(),
            unmet: at(Stage::Sent).count(),
            ledger: ledger.map(Box::new),
        }
    }

    /// Whether it keeps receipts.
    pub(super) fn keeps_progress(&self) -> bool {
        self.tracker().is_some()
    }

    fn tracker(&self) -> Option<&Tracker> {
        self.ledger.as_ref().map(|it| &it.tracker)
    }

    /// The path up to which a subscription has no retained message left.
    pub(super) fn finished_path(&self, renewed: Index) -> Option<&TopicPath> {
        self.tracker()?.finished_path(renewed)
    }

    /// Whether an earlier connection has finished a retained message, or has left a copy of it.
    pub(super) fn has_finished(&self, message: &RetainedMessage) -> bool {
        self.tracker().is_some_and(|it| it.earlier().has_finished_retained(message))
            || self.copies().is_some_and(|it| it.has(message))
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// The position before the oldest message of a remainder that is in flight.
    pub(super) fn remainder_bound(&self) -> Option<Position> {
        let bounds = self.in_flight.values().filter_map(|(_, bound)| match bound {
            Bound::Remainder(before) => Some(*before),
            _ => None,
        });
        bounds.min()
    }

    /// The position of the last receipts that were taken; `None` without a ledger.
    pub(super) fn recorded_until(&self) -> Option<Position> {
        self.ledger.as_ref().map(|ledger| ledger.position)
    }

    /// Whether receipts can be taken now, and would be the first to reach the command at `index`.
    pub(super) fn can_record(&self, index: Index) -> bool {
        self.ledger.as_deref().is_some_and(|ledger| {
            !ledger.is_recording()
                && ledger.position.index < index
                && index <= acknowledged_until(&self.in_flight, ledger).index
        })
    }

    pub(super) fn is_full(&self) -> bool {
        self.in_flight.len() >= self.in_flight_max
    }

    /// Whether one more message with QoS 2 can be recorded. Those of an earlier connection may come after it, so it does not
    /// wait for them.
    pub(super) fn has_room_for_exchange(&mut self) -> bool {
        let Some(ledger) = self.ledger.as_mut().filter(|ledger| !ledger.has_room()) else {
            return true;
        };
        let position = acknowledged_until(&self.in_flight, ledger);
        ledger.forget_finished(position, &bounds_of(&self.in_flight));
        ledger.has_room() || self.in_flight.is_empty() && ledger.exchanges.len() < EXCHANGES_MAX
    }

    /// Decides on the next message, while the window is not full.
    pub(super) fn ticket(
        &mut self,
        qos: Qos,
        source: &Source,
        has_expired: bool,
    ) -> Result<Ticket, Withheld> {
        let ((position, copy), is_event) = (source.key(), matches!(source, Source::Event(..)));
        let ledger = self.ledger.as_deref();
        let earlier = ledger.filter(|ledger| position <= ledger.resumed_at);
        let is_unmet = |it: &Exchange| it.stage == Stage::Sent && !self.is_taken(it.number);
        let mut exchanges = earlier.into_iter().flat_map(|ledger| &ledger.exchanges);
        if let Some(former) = exchanges
            .find(|it| (it.position, it.copy) == (position, copy) && (is_event || is_unmet(it)))
        {
            // Also if it has expired meanwhile \[MQTT-4.3.3-7\].
            let again =
                Ticket { qos: Qos::ExactlyOnce, packet_id: former.number, is_repeated: true };
            return if is_unmet(former) { Ok(again) } else { Err(Withheld::Dropped) };
        }
        let is_finished =
            is_event && self.tracker().is_some_and(|it| it.earlier().has_finished(position));
        let (packet_id, is_repeated) = match (qos, ledger) {
            _ if has_expired || is_finished => return Err(Withheld::Dropped),
            // It may have been sent before.
            (Qos::AtMostOnce, _) if is_event && earlier.is_some() => return Err(Withheld::Dropped),
            (Qos::AtMostOnce, _) => return Ok(Ticket::AT_MOST_ONCE),
            (Qos::AtLeastOnce, Some(ledger)) if is_event => {
                let is_repeated = position <= ledger.repeats_until;
                match positional_id(position, copy) {
                    // The client may never acknowledge that one.
                    taken if self.in_flight.contains(taken) => (self.free_id(), is_repeated),
                    packet_id => (packet_id, is_repeated),
                }
            }
            _ => {
                if qos == Qos::ExactlyOnce && !self.has_room_for_exchange() {
                    return Err(Withheld::Waits);
                }
                let of_lineage = (qos == Qos::ExactlyOnce).then(|| self.exchange_id()).flatten();
                (of_lineage.unwrap_or_else(|| self.free_id()), false)
            }
        };
        Ok(Ticket { qos, packet_id, is_repeated })
    }

    pub(super) fn receive_maximum(&self) -> usize {
        self.in_flight_max
    }

    pub(super) fn free_places(&self) -> usize {
        self.in_flight_max.saturating_sub(self.in_flight.len())
    }

    /// The ticket of a job. A worker may acknowledge a job of its previous connection on this one, so the identifiers of each
    /// connection begin elsewhere.
    pub(super) fn job_ticket(&mut self, lease: Index) -> Ticket {
        const SCATTER: u16 = 40_503;
        if self.last_id == 0 {
            self.last_id = POSITIONAL_IDS
                + (lease.entry() as u16).wrapping_mul(SCATTER) % (u16::MAX - POSITIONAL_IDS);
        }
        Ticket { qos: Qos::AtLeastOnce, packet_id: self.free_id(), is_repeated: false }
    }

    pub(super) fn job_sent(&mut self, ticket: Ticket) {
        self.in_flight.insert(ticket.packet_id, (Step::Acknowledged, Bound::None));
    }

    /// Whether a packet identifier is in flight, or will be when the copies have been resent.
    fn is_taken(&self, packet_id: u16) -> bool {
        self.in_flight.contains(packet_id)
            || self.ledger.as_ref().is_some_and(|ledger| ledger.reserves(packet_id))
    }

    /// An identifier for QoS 2 in a persistent session, from the part of its lineage. After a restore, the client may hold
    /// identifiers of exchanges that were lost, and would drop new messages with them as duplicates.
    /// Lineages that know nothing of each other can have the same part, so each one uses few identifiers from its own place in it.
    fn exchange_id(&mut self) -> Option<u16> {
        const PART_IDS: u16 = (u16::MAX - POSITIONAL_IDS) / Lineage::PARTS;
        let place = (self.lineage.0 / u64::from(Lineage::PARTS) % u64::from(PART_IDS)) as u16;
        for offset in (place..PART_IDS).chain(0..place) {
            let next = POSITIONAL_IDS + 1 + self.lineage.part() * PART_IDS + offset;
            if self.ledger.as_mut()?.open_exchange(next).is_none() && !self.is_taken(next) {
                return Some(next);
            }
        }
        None
    }

    fn free_id(&mut self) -> u16 {
        let first = if self.ledger.is_some() { POSITIONAL_IDS + 1 } else { 1 };
        loop {
            let next = self.last_id.checked_add(1).unwrap_or(first).max(first);
            self.last_id = next;
            let is_recorded =
                self.ledger.as_mut().is_some_and(|it| it.open_exchange(next).is_some());
            if !is_recorded && !self.is_taken(next) {
                return next;
            }
        }
    }

    /// The packet of a ticket has been appended.
    pub(super) fn sent(&mut self, Ticket { qos, packet_id, is_repeated }: Ticket, source: Source) {
        let step = match qos {
            Qos::AtMostOnce => {
                // It is finished at once, so that no other connection repeats it.
                if let Source::Retained(message, _) = source
                    && let Some(tracker) = self.ledger.as_mut().map(|it| &mut it.tracker)
                {
                    tracker.sent(&message);
                    tracker.acknowledged(Bound::Retained(message));
                }
                return;
            }
            Qos::AtLeastOnce => Step::Acknowledged,
            Qos::ExactlyOnce => Step::Received,
        };
        let (position, copy) = source.key();
        let bound = match (&mut self.ledger, source) {
            (_, Source::Remainder(before)) => Bound::Remainder(before),
            (None, _) => Bound::None,
            (Some(ledger), Source::Event(at, _)) => Bound::Event { before: ledger.handled, at },
            (Some(ledger), Source::Retained(message, _)) => {
                ledger.tracker.sent(&message);
                Bound::Retained(message)
            }
        };
        self.in_flight.insert(packet_id, (step, bound));
        match &mut self.ledger {
            Some(_) if step == Step::Received && is_repeated => self.unmet -= 1,
            Some(ledger) if step == Step::Received => {
                let number = packet_id;
                ledger.exchanges.push(Exchange { position, copy, number, stage: Stage::Sent });
            }
            _ => {}
        }
    }

    /// All events up to a position have been sent or dropped. Messages with QoS 2 of an earlier connection that were not among
    /// them are released: the client may still hold their identifiers, and would take later messages for copies.
    pub(super) fn handled(&mut self, position: Position) {
        let Some(ledger) = &mut self.ledger else { return };
        ledger.handled = ledger.handled.max(position);
        if self.unmet == 0 {
            return;
        }
        let is_passed =
            |it: &&Exchange| it.position <= ledger.handled || it.position.ordinal == u32::MAX;
        let sent = ledger.exchanges.iter().filter(|it| it.stage == Stage::Sent).filter(is_passed);
        let unmet = (sent.map(|it| it.number))
            .filter(|number| !self.in_flight.contains(*number) && !ledger.reserves(*number));
        for number in unmet.collect::<Vec<_>>() {
            self.advance(number, Stage::Received);
        }
    }

    /// Moves a message with QoS 2 of a session that outlasts its connection to a later stage.
    fn advance(&mut self, number: u16, stage: Stage) {
        let Some(ledger) = &mut self.ledger else { return };
        let Some(exchange) = ledger.open_exchange(number).filter(|it| it.stage != stage) else {
            return;
        };
        exchange.stage = stage;
        match self.in_flight.remove(number) {
            Some((_, bound)) => ledger.acknowledged(bound),
            None => self.unmet -= 1,
        }
        ledger.settled();
        if stage == Stage::Received {
            self.in_flight.insert(number, (Step::Completed, Bound::None));
            ledger.release(number);
        } else {
            ledger.completed();
        }
    }

    /// Takes the client's PUBACK, PUBREC or PUBCOMP; gives the PUBREL that follows at once.
    pub(super) fn acknowledged(&mut self, answer: Acknowledgement) -> Option<Acknowledgement> {
        let Acknowledgement { step, packet_id, reason } = answer;
        let is_receipt = step == Step::Received && !reason.is_failure();
        let recorded = self.ledger.as_mut().and_then(|it| Some(it.open_exchange(packet_id)?.stage));
        if let Some(stage) = recorded {
            match (stage, step) {
                _ if is_receipt => self.advance(packet_id, Stage::Received),
                (Stage::Sent, Step::Received) | (Stage::Received, Step::Completed) => {
                    self.advance(packet_id, Stage::Completed);
                }
                _ => {}
            }
            return None;
        }
        let expected = self.in_flight.get(packet_id).map(|(step, _)| *step);
        if !is_receipt {
            if expected == Some(step)
                && let Some((_, bound)) = self.in_flight.remove(packet_id)
                && let Some(ledger) = &mut self.ledger
            {
                ledger.acknowledged(bound);
                ledger.settled();
            }
            return None;
        }
        let reason = match expected {
            Some(Step::Received | Step::Completed) => {
                self.in_flight.insert(packet_id, (Step::Completed, Bound::None));
                Reason::SUCCESS
            }
            _ => Reason::PACKET_ID_NOT_FOUND,
        };
        Some(Acknowledgement { step: Step::Released, packet_id, reason })
    }

    /// Keeps receipts from now on, even if the session ends with its connection.
    pub(super) fn keep_receipts(&mut self) {
        if self.ledger.is_none() {
            let new = Ledger::new(&Receipts::default(), 1, Position::START, Position::START);
            self.ledger = Some(Box::new(new));
        }
    }

    pub(super) fn keeps_receipts(&self) -> bool {
        self.ledger.is_some()
    }

    /// The position up to which all events have been sent or dropped, on this or an earlier connection; the start of the log
    /// without receipts.
    pub(super) fn handled_until(&self) -> Position {
        let earlier = self.tracker().map_or(Position::START, |it| it.earlier().finished);
        self.ledger.as_ref().map_or(Position::START, |it| it.handled).max(earlier)
    }

    /// Whether an earlier connection may have sent the event at this position.
    pub(super) fn may_repeat(&self, position: Position) -> bool {
        self.ledger.as_ref().is_some_and(|it| position <= it.repeats_until)
    }

    /// Whether the next connection may have to repeat a message of this or an earlier one.
    pub(super) fn has_unfinished(&self) -> bool {
        self.ledger.as_ref().is_some_and(|it| self.in_flight() > 0 || it.handled < it.repeats_until)
    }

    /// Whether further messages have to wait for a record of receipts.
    pub(super) fn holds_back(&self, bytes_max: usize) -> bool {
        self.ledger.as_ref().is_some_and(|it| it.holds_back(bytes_max))
    }

    /// The buffer for the packet of a ticket, if that packet has to wait for a record of receipts.
    pub(super) fn held_buffer(&mut self, ticket: Ticket) -> Option<&mut Output> {
        self.ledger.as_mut()?.buffer(ticket.qos == Qos::ExactlyOnce && !ticket.is_repeated)
    }

    /// Appends the packets that have waited for a record of receipts.
    pub(super) fn put_ready(&mut self, output: &mut Output) {
        self.ledger.iter_mut().for_each(|ledger| ledger.put_ready(output));
    }

    /// Counts a change that the next receipts have to record.
    pub(super) fn settled(&mut self) {
        self.ledger.iter_mut().for_each(|ledger| ledger.settled());
    }

    /// The time from the last record of receipts to the next; `None` if there is nothing to record.
    pub(super) fn record_pause(&self, has_queue: bool) -> Option<Duration> {
        self.ledger.as_ref()?.pause(has_queue)
    }

    /// Has the acknowledgements and the copies so far recorded without a pause.
    pub(super) fn record_soon(&mut self) {
        self.ledger.iter_mut().for_each(|ledger| ledger.record_soon());
    }

    /// The log has the receipts that were taken.
    pub(super) fn recorded(&mut self) {
        self.ledger.iter_mut().for_each(|ledger| ledger.recorded());
    }

    /// As [`take_receipts`](Self::take_receipts), for a record that is not confirmed; `None` unless positions say everything.
    pub(super) fn take_plain_receipts(&mut self, retained: Index) -> Option<Receipts> {
        self.ledger.as_mut().filter(|_| self.in_flight.is_empty())?.take_plain_receipts(retained)
    }

    pub(super) fn has_unconfirmed_receipts(&self) -> bool {
        self.ledger.as_ref().is_some_and(|ledger| ledger.is_unconfirmed)
    }

    /// The receipts that are recorded now. `retained`: subscriptions up to here have no retained messages to send.
    pub(super) fn take_receipts(&mut self, retained: Index) -> Option<Receipts> {
        let ledger = self.ledger.as_mut()?;
        let position = acknowledged_until(&self.in_flight, ledger);
        Some(ledger.take_receipts(position, retained, &bounds_of(&self.in_flight)))
    }
}

fn bounds_of(in_flight: &InFlight<(Step, Bound)>) -> Vec<&Bound> {
    in_flight.values().map(|(_, bound)| bound).collect()
}

/// The position up to which no event has to be sent again.
fn acknowledged_until(in_flight: &InFlight<(Step, Bound)>, ledger: &Ledger) -> Position {
    in_flight.values().fold(ledger.handled, |least, (_, bound)| match bound {
        Bound::Event { before, .. } => least.min(*before),
        _ => least,
    })
}

#[cfg(test)]
mod tests;
