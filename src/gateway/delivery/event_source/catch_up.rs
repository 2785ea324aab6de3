//! Reads the journal for a session that is behind, until the session can join the fan-out.

use std::sync::Arc;

use super::EventSource;
use crate::delivery::fanout::Joined;
use crate::delivery::fanout::session_queue::ReadOrder;
use crate::delivery::interest::Interest;
use crate::delivery::item::Item;
use crate::delivery::journal_cursor::filter::SessionFilter;
use crate::delivery::journal_cursor::queued;
use crate::delivery::journal_cursor::turns::{Ticket, Turn};
use crate::log::Log;
use quorate_domain::effect::Effect;
use quorate_domain::id::Position;
use quorate_domain::limits::VALUE_BYTES_MAX;
use quorate_domain::machine::Machine;
use quorate_protocol::handshake::ResetReason;
use quorate_replication::Wait;
use quorate_replication::log_state::{Excerpt, Read, Selected};
use quorate_runtime::telemetry::{event, metrics};

/// The work that one read counts besides the events that it examines.
const READ_WORK: usize = 32;
/// Bytes that a read encodes for the work of one examined event.
const BYTES_PER_WORK: usize = 128;

/// The state of a session from its first read of the journal until it joins the fan-out.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    ticket: Ticket,
    /// The turn for the next read.
    pub(super) turn: Option<Turn>,
    /// The filter of the last read.
    filter: Option<SessionFilter>,
    /// Counts the session as behind, once a read has not been enough.
    behind: Option<Wait>,
}

/// The size of the largest value among the events that a session wants.
fn largest_value(excerpt: &Excerpt, interest: &Interest) -> usize {
    let sizes = excerpt.events().filter_map(|event| match &event.effect {
        Effect::Value { topic, value: Some(value), .. } if interest.wants(topic) => {
            Some(value.len())
        }
        _ => None,
    });
    sizes.max().unwrap_or(0)
}

impl EventSource {
    pub(super) fn needs_turn(&self) -> bool {
        self.catch_up.as_ref().is_some_and(|catch_up| catch_up.ticket.needs_turns())
    }

    pub(super) async fn await_turn(&mut self) {
        let catch_up = self.catch_up.get_or_insert_default();
        let turns = &self.subscriber.fanout().turns;
        catch_up.turn = Some(turns.take(&mut catch_up.ticket, &self.context.supervisor).await);
    }

    /// Selects the next events of an order. The turn is given up if the disk has to be read.
    async fn select(&mut self, order: &ReadOrder, turn: &mut Option<Turn>) -> Selected {
        let is_first = self.catch_up.is_none();
        let CatchUp { ticket, filter, behind, .. } = &mut **self.catch_up.get_or_insert_default();
        let count_as_behind = || self.context.replication.waiting_clients().behind();
        // A session that has asked for few events stays behind on purpose.
        let is_paced = self.write_buffer.events_max().is_some();
        if is_paced {
            *behind = None;
        } else if !is_first {
            behind.get_or_insert_with(count_as_behind);
        }
        filter.take_if(|filter| !filter.is_of(&order.interest));
        let session = self.outbox.session();
        let filter = filter.get_or_insert_with(|| {
            SessionFilter::new(session, &order.interest)
                .following(self.cursor.vanished.as_ref().map(|it| it.reach))
        });
        let mut selecting = std::pin::pin!(self.journal.select(order.after, filter));
        let selected = match futures::future::poll_immediate(&mut selecting).await {
            Some(selected) => selected,
            None => {
                *turn = None;
                if !is_paced {
                    behind.get_or_insert_with(count_as_behind);
                }
                selecting.await
            }
        };
        ticket.count(READ_WORK);
        selected
    }

    /// Carries out one order to read the journal.
    pub(super) async fn read(&mut self, order: &ReadOrder, mut turn: Option<Turn>) {
        if self.cursor.vanished.as_ref().is_some_and(|it| it.is_full()) {
            return self.subscriber.start_over(ResetReason::SelectionsChanged);
        }
        // What had been applied before the read is certainly part of it.
        let applied = *self.applied.borrow_and_update();
        let selected = self.select(order, &mut turn).await;
        turn.take_if(|_| {
            !matches!(selected, Selected::Events(_)) || self.cursor.past.concern(order.after)
        });
        match selected {
            Selected::Events(excerpt) => {
                if self.cursor.past.concern(order.after) {
                    self.prepare_past(order, &excerpt).await;
                }
                let view = self.subscriber.delivery().shared_view();
                if !self.prepare_revocation(order, &view) {
                    drop((excerpt, view, turn));
                    return self.await_change().await;
                }
                if !self.write_buffer.admits(|| largest_value(&excerpt, &order.interest)) {
                    return;
                }
                let read = self.cursor.read(order, &excerpt, &view, &mut self.write_buffer);
                let work = excerpt.examined() + self.write_buffer.bytes() / BYTES_PER_WORK;
                self.catch_up.get_or_insert_default().ticket.count(work);
                drop((excerpt, view, turn));
                if !self.advance(order, &read).await {
                    drop(self.write_buffer.take());
                    return;
                }
                if read.skipped > 0 {
                    metrics::events_skipped(read.skipped);
                    let (position, skipped) = (read.to, read.skipped);
                    self.write_buffer.put(&Item::Lagged { position, skipped });
                }
                if read.awaits_change && self.write_buffer.is_empty() {
                    return self.await_change().await;
                }
                // In the queue, the values for a slow session would wait without being conflated.
                let is_slow =
                    read.to > order.conflate_after || self.write_buffer.events_max().is_some();
                if order.may_join && (self.write_buffer.is_empty() || !is_slow && read.skipped == 0)
                {
                    self.join_at_end(order, read.to).await;
                }
            }
            Selected::CaughtUp => self.caught_up(order, applied).await,
            Selected::Gone { oldest } => match self.read_queued(order, oldest).await {
                Some(to) => {
                    if !self.outbox.lock().advance(order, to, None) {
                        drop(self.write_buffer.take());
                    }
                    tokio::task::yield_now().await;
                }
                None => self.subscriber.start_over(ResetReason::Purged),
            },
        }
    }

    /// Reads messages from before this connection from the cluster's queue; gives the position that it has reached. A client
    /// that falls behind the log while it is connected learns of that instead, since the queue may lack some of its messages.
    async fn read_queued(&mut self, order: &ReadOrder, oldest: u64) -> Option<Position> {
        let began = Position::end_of_entry(self.began_at);
        let is_of_cluster = self.subscriber.delivery().log() == Log::Cluster;
        if order.after >= began || !is_of_cluster || !self.encoding().is_stateless() {
            return None;
        }
        let session = self.outbox.session();
        let until =
            queued::end_of_gap(&self.context.replication, order.after, oldest, session).await?;
        if until == order.after {
            return Some(until);
        }
        // Messages from the queue may have any size.
        if !self.write_buffer.admits(|| VALUE_BYTES_MAX) {
            return Some(order.after);
        }
        queued::read(&self.context, session, order, until.min(began), &mut self.write_buffer).await
    }

    /// Joins the fan-out if no event follows `position`. It cannot wait for the next read: on a busy worker each read finds
    /// new blocks, and each session that has not joined makes the worker busier.
    async fn join_at_end(&mut self, order: &ReadOrder, position: Position) {
        let applied = *self.applied.borrow_and_update();
        if matches!(self.subscriber.delivery().journal().after(position, 1), Read::CaughtUp) {
            self.caught_up(order, applied).await;
        }
    }

    /// Compares the session's access at the cursor with that ahead. False: the session has ended, and receives nothing more.
    fn prepare_revocation(&mut self, order: &ReadOrder, view: &Machine) -> bool {
        // The positions of the local log have no order with those of a revocation.
        if self.subscriber.delivery().log() == Log::Node {
            return true;
        }
        let session = self.outbox.session();
        let Some(record) = view.session(session) else { return false };
        let newest = || Arc::new(self.context.interest_of(view, record));
        let ahead = order.next.clone().unwrap_or_else(newest);
        self.cursor.revocation.prepare(record, view.applied(), order, &ahead);
        true
    }

    /// Waits until the session has queued a change of its interest, or has left the connection.
    pub(super) async fn await_change(&self) {
        self.context.registry.selected(self.outbox.session());
        let _looks_again =
            tokio::time::timeout(self.heartbeats.interval(), self.outbox.woken()).await;
    }

    /// Finds out what the session may receive of these events, which begin before it was opened.
    async fn prepare_past(&mut self, order: &ReadOrder, excerpt: &Excerpt) {
        let rights = {
            let view = self.context.replication.shared_view();
            let record = view.session(self.outbox.session());
            record
                .map(|record| self.context.credentials.rights.of(&view, record))
                .unwrap_or_default()
        };
        let journal = self.subscriber.delivery().journal_reader();
        let events: Vec<_> = excerpt.events().collect();
        self.cursor.past.prepare(order.after, &events, rights, journal).await;
    }

    /// Everything up to the end of the entry `applied` has been read.
    async fn caught_up(&mut self, order: &ReadOrder, applied: u64) {
        if order.may_join {
            if self.forget_removed(order, applied) {
                return;
            }
            if self.write_buffer.encoding().has_deltas() {
                // Values up to here may have been left out in favour of newer ones.
                let read = self.subscriber.delivery().view().applied();
                self.outbox.lock().send_deltas_after(read);
            }
            let mut order = order.clone();
            order.interest = order.interest.grouped();
            let joined = self.subscriber.fanout().join(&self.outbox, &order, applied);
            match joined {
                Joined::Live => {
                    self.cursor.release();
                    self.catch_up = None;
                    if self.outbox.lock().has_caught_up() {
                        let session = self.outbox.session();
                        tracing::info!(event = event::SESSION_CAUGHT_UP, %session, "it has received everything");
                    }
                    // The session has reached the present, whatever was the last event that it wanted.
                    self.put_progress();
                }
                Joined::ReadOn => tokio::task::yield_now().await,
                Joined::Overtaken => {}
            }
            return;
        }
        let to = Position::end_of_entry(applied).min(order.until);
        // Refused when overtaken: the next order shows by what.
        let advanced = self.outbox.lock().advance(order, to.max(order.after), None);
        // The change of interest ahead is at an entry that the machine has applied, and that the journal
        // shows at once.
        if advanced && to < order.until && self.applied.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Drops exceptions of the session's interest for topics that are gone. True: another order follows.
    fn forget_removed(&self, order: &ReadOrder, applied: u64) -> bool {
        if order.interest.except().is_empty() {
            return false;
        }
        let view = self.subscriber.delivery().view();
        let kept = order.interest.without_removed(&view, applied).map(Arc::new);
        kept.is_some() && self.outbox.lock().advance(order, order.after, kept)
    }
}
