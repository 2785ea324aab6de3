//! Lets a change by others take effect at its own command.
//!
//! A session queues a change of interest at the newest entry when it learns of the change, which may be long after the command, and
//! after further changes. Its reader therefore stops at each such command, and takes on the interest of that moment. The queued
//! change then only ends the announcement. Where that is not possible, the client gets a reset. MQTT has no resets, so
//! [`revocation`](crate::delivery::journal_cursor::revocation)
//! withholds what the queued change takes away.

use std::sync::Arc;

use super::{EventSource, Transition};
use crate::delivery::fanout::session_queue::ReadOrder;
use crate::delivery::interest::Interest;
use crate::delivery::journal_cursor::Progress;
use crate::delivery::journal_cursor::interest_at::interest_at;
use crate::delivery::journal_cursor::vanished::{Reach, Vanished};
use quorate_domain::effect::{Effect, Event};
use quorate_protocol::handshake::ResetReason;

/// What an event means for the interest at the cursor.
enum Verdict {
    Unchanged,
    Changed(Interest),
    LeftToQueue,
    /// The client could miss messages, so it gets a reset.
    Unknown,
}

impl EventSource {
    /// Reports a read to the queue, with the change at which the read has stopped. False if the read has to be thrown away.
    pub(super) async fn advance(&mut self, order: &ReadOrder, read: &Progress) -> bool {
        let narrowed = (!read.unsubscribed.is_empty())
            .then(|| Arc::new(order.interest.without(read.unsubscribed.iter().copied())));
        let Some(event) = &read.change else {
            return self.outbox.lock().advance(order, read.to, narrowed);
        };
        let current = Arc::clone(narrowed.as_ref().unwrap_or(&order.interest));
        let verdict = Box::pin(self.judge(event, &current)).await;
        if matches!(verdict, Verdict::Unknown) {
            self.subscriber.start_over(ResetReason::SelectionsChanged);
            return false;
        }
        if matches!(verdict, Verdict::Changed(_)) && order.next.is_none() {
            if self.outbox.lock().demand_change() {
                self.await_change().await;
            }
            return false;
        }
        let mut queue = self.outbox.lock();
        if !queue.advance(order, read.to, narrowed) {
            return false;
        }
        match verdict {
            Verdict::Unchanged | Verdict::Unknown => {}
            Verdict::LeftToQueue => self.cursor.revocation.withhold_after(event),
            Verdict::Changed(interest) => {
                let withheld_after = self.cursor.revocation.end();
                let interest = Arc::new(interest);
                self.replaced = Some(Arc::clone(&current));
                let queued = queue.change_early(Arc::clone(&interest));
                if let Some(queued) = queued.filter(|_| !self.encoding().is_stateless()) {
                    let bulk = self.subscriber.next_bulk();
                    let mut part = queued.split_off(read.to, &current, &interest, bulk);
                    part.set_withheld_after(withheld_after);
                    let has_moved = !interest.sees_as(&current);
                    let (state, withheld) =
                        (part.state().clone(), Some(interest).zip(withheld_after));
                    let vanished = self.cursor.vanished.get_or_insert_with(|| {
                        Box::new(Vanished::new(state, &current, read.to.index, withheld))
                    });
                    if has_moved {
                        vanished.reach = Reach::Everywhere;
                    }
                    self.transition = Some(Transition::new(Box::new(part)));
                }
            }
        }
        true
    }

    async fn judge(&mut self, event: &Event, current: &Interest) -> Verdict {
        let is_selection = matches!(event.effect, Effect::SelectionsChanged { .. });
        if current.is_empty() && !is_selection {
            return Verdict::Unchanged;
        }
        // An MQTT session reads its backlog with the access that it had when it connected, and manages its own selections.
        let is_stateless = self.encoding().is_stateless();
        if is_stateless && (is_selection || event.position.index.entry() <= self.began_at) {
            return Verdict::LeftToQueue;
        }
        let found = interest_at(&self.context, self.outbox.session(), event, current).await;
        let may_lack_values = self.cursor.revocation.is_withholding() && !is_stateless;
        match found {
            Some(found) if found == *current => Verdict::Unchanged,
            Some(found) if !may_lack_values => Verdict::Changed(found),
            _ if is_stateless => Verdict::LeftToQueue,
            _ => Verdict::Unknown,
        }
    }
}
