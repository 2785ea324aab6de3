//! Keeps copies of the retained messages in flight, so that the next connection can resend them unchanged \[MQTT-4.4.0-1\]. Pure.
//!
//! Most are acknowledged at once. So the receipts include them only when the connection ends or is about to be taken over, and
//! from then on until all are acknowledged.

use std::collections::VecDeque;

use super::{Bound, Ticket, Window};
use crate::codec::{Qos, Step};
use quorate_domain::id::{Index, Position};
use quorate_domain::session::messaging::copies::{COPIES_BYTES_MAX, RetainedCopies, RetainedCopy};
use quorate_domain::session::messaging::progress::RetainedMessage;
use quorate_domain::session::messaging::receipts::Stage;

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The copies of earlier connections that this one has not resent, in their order.
    unmet: VecDeque<RetainedCopy>,
    in_flight: Vec<RetainedCopy>,
    /// The estimated memory of both.
    bytes: usize,
    /// The receipts include them.
    are_recorded: bool,
    /// The last receipts lack one of them.
    has_new: bool,
}

impl Copies {
    pub(super) fn of(recorded: &RetainedCopies) -> Self {
        Self {
            unmet: recorded.messages.iter().cloned().collect(),
            bytes: recorded.messages.iter().map(RetainedCopy::bytes).sum(),
            are_recorded: true,
            ..Self::default()
        }
    }

    fn all(&self) -> impl Iterator<Item = &RetainedCopy> {
        self.in_flight.iter().chain(&self.unmet)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.unmet.is_empty()
    }

    pub(super) fn has(&self, message: &RetainedMessage) -> bool {
        self.all().any(|it| it.message == *message)
    }

    /// Whether a packet identifier belongs to a copy that has yet to be resent.
    pub(super) fn reserves(&self, number: u16) -> bool {
        self.unmet.iter().any(|it| it.number == number)
    }

    /// The bounds that the copies of earlier connections will have in flight.
    pub(super) fn unmet_bounds(&self) -> impl Iterator<Item = Bound> {
        self.unmet.iter().map(|it| Bound::Retained(it.message.clone()))
    }

    /// Forgets the copy of a message in flight, if there is one.
    pub(super) fn remove(&mut self, message: &RetainedMessage) {
        if let Some(place) = self.in_flight.iter().position(|it| it.message == *message) {
            self.bytes -= self.in_flight.remove(place).bytes();
        }
    }

    /// Includes the copies in the receipts from now on. True: the last receipts lack one.
    pub(super) fn record(&mut self) -> bool {
        self.are_recorded = true;
        self.has_new
    }

    /// The copies for the receipts. `open` has the bounds of all unacknowledged messages, and subscriptions up to `walked` have no
    /// retained messages to send.
    pub(super) fn take_record(&mut self, open: &[&Bound], walked: Index) -> Option<RetainedCopies> {
        if !self.are_recorded {
            return None;
        }
        self.has_new = false;
        // The acknowledgement of a resent copy moves the cursor, which must not pass a message that only a walk can resend.
        let uncopied = open.iter().filter_map(|bound| match bound {
            Bound::Retained(message) if !self.has(message) => Some(message),
            _ => None,
        });
        let first_uncopied = uncopied.min();
        let in_flight = (self.in_flight.iter())
            .map(|it| RetainedCopy { after: last_open_event(open, it.after), ..it.clone() });
        let mut messages: Vec<_> = in_flight.chain(self.unmet.iter().cloned()).collect();
        messages.retain(|it| first_uncopied.is_none_or(|first| it.message < *first));
        messages.sort_by(|one, other| one.message.cmp(&other.message));
        let complete =
            first_uncopied.map_or(walked, |it| walked.min(Index(it.renewed.0.saturating_sub(1))));
        (!messages.is_empty()).then_some(RetainedCopies { complete, messages })
    }
}

/// The position of the newest unacknowledged event up to `until`. The next connection meets that event, whereas it may get no
/// record at `until`.
fn last_open_event(open: &[&Bound], until: Position) -> Position {
    let events = open.iter().filter_map(|bound| match bound {
        Bound::Event { at, .. } if *at <= until => Some(*at),
        _ => None,
    });
    events.max().unwrap_or(Position::START)
}

impl Window {
    pub(super) fn copies(&self) -> Option<&Copies> {
        self.ledger.as_ref()?.copies.as_deref()
    }

    pub(in crate::outgoing) fn has_copies(&self) -> bool {
        self.copies().is_some()
    }

    /// The bytes that are left for further copies.
    pub(in crate::outgoing) fn room_for_copies(&self) -> usize {
        match self.keeps_copies {
            true => COPIES_BYTES_MAX.saturating_sub(self.copies().map_or(0, |it| it.bytes)),
            false => 0,
        }
    }

    /// Keeps the copy of a message that has just been sent, if there is room. It follows the events that are handled by now.
    pub(in crate::outgoing) fn keep_copy(&mut self, copy: RetainedCopy) {
        let fits = copy.bytes() <= self.room_for_copies();
        let Some(ledger) = self.ledger.as_mut().filter(|_| fits) else { return };
        let copies = ledger.copies.get_or_insert_default();
        copies.bytes += copy.bytes();
        copies.has_new = true;
        copies.in_flight.push(RetainedCopy { after: ledger.handled, ..copy });
    }

    /// The next copy of an earlier connection, if it comes before the event at `next` or follows no unhandled event.
    pub(in crate::outgoing) fn due_copy(&self, next: Position) -> Option<&RetainedCopy> {
        let ledger = self.ledger.as_ref()?;
        let first = ledger.copies.as_ref()?.unmet.front()?;
        (first.after < next || first.after <= ledger.handled).then_some(first)
    }

    /// How a copy with this QoS is resent; `None` if the client has confirmed it meanwhile.
    pub(in crate::outgoing) fn ticket_of_copy(&self, qos: Qos, packet_id: u16) -> Option<Ticket> {
        let exchanges = &self.ledger.as_ref()?.exchanges;
        let is_open = qos == Qos::AtLeastOnce
            || exchanges.iter().any(|it| it.number == packet_id && it.stage == Stage::Sent);
        let is_free = !self.in_flight.contains(packet_id);
        (is_open && is_free).then_some(Ticket { qos, packet_id, is_repeated: true })
    }

    /// The copy that was due has been appended with this ticket, or else is given up.
    pub(in crate::outgoing) fn met_copy(&mut self, ticket: Option<Ticket>) {
        let Some(ledger) = &mut self.ledger else { return };
        let Some(copies) = &mut ledger.copies else { return };
        let Some(copy) = copies.unmet.pop_front() else { return };
        let bound = Bound::Retained(copy.message.clone());
        copies.in_flight.push(RetainedCopy { after: ledger.handled, ..copy });
        match ticket {
            Some(Ticket { qos: Qos::ExactlyOnce, packet_id, .. }) => {
                self.in_flight.insert(packet_id, (Step::Received, bound));
                self.unmet -= 1;
            }
            Some(Ticket { packet_id, .. }) => {
                self.in_flight.insert(packet_id, (Step::Acknowledged, bound));
            }
            None => {
                ledger.acknowledged(bound);
                ledger.settled();
            }
        }
    }
}
