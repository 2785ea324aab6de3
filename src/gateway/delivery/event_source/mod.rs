//! One session's events for the stream that a front writes: taken from the session's queue, or read from
//! the journal while the session is behind.
//!
//! A front asks for more when its stream has taken the last bytes. So a slow client shows as a front that
//! does not ask: the session's queue fills, the session falls behind, and no other session waits for it.

mod catch_up;
mod early_change;

use std::sync::Arc;
use std::time::Duration;

use ::metrics::Counter;
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::Instant;

use self::catch_up::CatchUp;
use crate::context::GatewayContext;
use crate::context::heartbeats::Heartbeats;
use crate::delivery::fanout::outbox::Outbox;
use crate::delivery::fanout::session_queue::Next;
use crate::delivery::interest::Interest;
use crate::delivery::interest_transition::InterestTransition;
use crate::delivery::item::{Encoding, Item};
use crate::delivery::journal_cursor::JournalCursor;
use crate::delivery::journal_cursor::past_edits::PastEdits;
use crate::delivery::subscriber::{BulkOrder, Subscriber};
use crate::delivery::write_buffer::WriteBuffer;
use crate::log::Log;
use quorate_domain::id::{Index, Position};
use quorate_domain::session::record::Session;
use quorate_domain::topic::path::TopicPath;
use quorate_protocol::handshake::ResetReason;
use quorate_replication::log_state::JournalReader;
use quorate_runtime::memory::BufferAccount;
use quorate_runtime::telemetry::metrics;

/// A stream that takes longer than this for the last bytes is slower than the node; microseconds.
const SLOW_WRITE_US: u64 = 1_000;

/// Longest pause of a session that wants few events: a changed rate, and changes of its selections, take effect then.
const PACE_MAX: Duration = Duration::from_secs(1);

/// The events of one session, in the encoding of its front.
#[derive(Debug)]
pub struct EventSource {
    context: Arc<GatewayContext>,
    subscriber: Arc<Subscriber>,
    outbox: Arc<Outbox>,
    journal: JournalReader,
    applied: watch::Receiver<u64>,
    cursor: JournalCursor,
    /// The newest entry when the events began.
    began_at: u64,
    /// `None` while the session is live.
    catch_up: Option<Box<CatchUp>>,
    write_buffer: WriteBuffer,
    buffers: BufferAccount,
    /// The newest position that was sent in a progress item.
    progress: Position,
    /// Progress is sent at least as often as heartbeats.
    heartbeats: Arc<Heartbeats>,
    has_begun: bool,
    transition: Option<Transition>,
    renaming: Option<Arc<Interest>>,
    /// The interest of the last read, if an early change has replaced it.
    replaced: Option<Arc<Interest>>,
    /// Batches that were handed out last, and when.
    written: Option<(usize, u64)>,
    linger: Duration,
    /// The session wants no further events before.
    paced_until: Option<Instant>,
    delivered: Counter,
}

/// What a front does next.
#[derive(Debug)]
pub enum Delivery {
    /// Write these bytes to the event stream.
    Events(Vec<Bytes>),
    /// Send these initial values, which the events before have announced, on a stream of their own. The
    /// permit is released when they have been sent.
    InitialValues(Box<BulkOrder>, Option<OwnedSemaphorePermit>),
}

/// A change of interest whose items are being written.
#[derive(Debug)]
struct Transition {
    items: Box<InterestTransition>,
    is_written: bool,
    permit: Option<OwnedSemaphorePermit>,
}

impl Transition {
    fn new(items: Box<InterestTransition>) -> Self {
        Self { items, is_written: false, permit: None }
    }
}

impl EventSource {
    /// The events of a session from its queue's cursor on.
    pub(crate) fn new(
        context: &Arc<GatewayContext>,
        subscriber: &Arc<Subscriber>,
        mut cursor: JournalCursor,
        heartbeats: &Arc<Heartbeats>,
        encoding: Encoding,
        buffers: &BufferAccount,
    ) -> Self {
        // Positions in a node's local log say nothing about the time at which the cluster opened the session.
        if subscriber.delivery().log() == Log::Cluster {
            let view = context.replication.shared_view();
            let opened = view.session(subscriber.outbox().session()).map(Session::opened_at);
            // Of a session that has just ended, everything is past.
            cursor.past = PastEdits::before(opened.unwrap_or(Index(u64::MAX)));
        }
        Self {
            context: Arc::clone(context),
            subscriber: Arc::clone(subscriber),
            outbox: Arc::clone(subscriber.outbox()),
            applied: subscriber.delivery().journal().applied(),
            journal: subscriber.delivery().journal_reader(),
            cursor,
            began_at: subscriber.delivery().journal().applied_now(),
            catch_up: None,
            write_buffer: WriteBuffer::new(encoding).charged_to(buffers),
            buffers: buffers.clone(),
            progress: Position::START,
            heartbeats: Arc::clone(heartbeats),
            has_begun: false,
            transition: None,
            renaming: None,
            replaced: None,
            written: None,
            linger: Duration::ZERO,
            paced_until: None,
            delivered: metrics::events_delivered(),
        }
    }

    /// How its items are encoded.
    pub fn encoding(&self) -> Encoding {
        *self.write_buffer.encoding()
    }

    /// The account for its large events.
    #[must_use]
    pub fn buffers(&self) -> &BufferAccount {
        &self.buffers
    }

    /// The interest by which the last events were chosen.
    pub fn interest(&self) -> Arc<Interest> {
        self.replaced.clone().unwrap_or_else(|| Arc::clone(self.outbox.lock().interest()))
    }

    /// Whether the last values and unsubscriptions need [`known_path`](Self::known_path), because the session has or had a tree.
    #[must_use]
    pub fn renames(&self) -> bool {
        self.renaming.is_some()
    }

    /// The path under which the client knows a topic of the last events. During a change of interest it is the former path.
    #[must_use]
    pub fn known_path(&self, own: &TopicPath) -> Option<TopicPath> {
        let interest = self.renaming.as_ref()?;
        interest.subscribed_path(own).or_else(|| {
            // After an early change, the removal of a known topic may follow the loss of access to it.
            let at_first = self.cursor.vanished.as_ref()?.unrestricted.subscribed_path(own);
            at_first.or_else(|| interest.unrestricted().subscribed_path(own))
        })
    }

    /// Waits for the next bytes or initial values. To be called when the last ones have been written:
    /// the time between the calls is taken for the time that the stream needed. Not cancel-safe: a call
    /// that is dropped may take events with it, so that only a session that ends may drop one.
    pub async fn next(&mut self) -> Delivery {
        if let Some((batches, since_us)) = self.written.take() {
            let is_slow = self.context.uptime.now_us().saturating_sub(since_us) > SLOW_WRITE_US;
            self.pause(batches, is_slow).await;
        }
        if let Some(until) = self.paced_until.take() {
            tokio::time::sleep_until(until).await;
        }
        if !self.has_begun {
            self.has_begun = true;
            self.progress = self.outbox.lock().cursor();
            let lineage = self.subscriber.delivery().lineage();
            self.write_buffer.put(&Item::Begin { lineage, after: self.progress });
            // By itself: what a read has put into the buffer is thrown away when the read is overtaken.
            return Delivery::Events(self.write_buffer.take());
        }
        let mut owes_progress = false;
        loop {
            if self.write_buffer.needs_memory() {
                Box::pin(self.write_buffer.await_memory()).await;
            }
            // For each page: a change of interest can take long, and the rate may be changed meanwhile.
            self.write_buffer.set_events_max(self.outbox.lock().events_per_second());
            let mut batches = None;
            if self.transition.is_some() {
                if let Some(delivery) = self.write_transition().await {
                    return delivery;
                }
            } else {
                let next = self.take_from_queue();
                // A turn is for one read, and is not kept while the session waits for anything else.
                let turn = self.catch_up.as_mut().and_then(|it| it.turn.take());
                let turn = turn.filter(|_| matches!(next, Next::Read(_)));
                match next {
                    Next::Write { blocks } => {
                        self.observe_delay();
                        batches = Some(blocks);
                    }
                    Next::Idle if self.write_buffer.needs_memory() => {}
                    Next::Idle if self.write_buffer.is_empty() && owes_progress => {
                        owes_progress = false;
                        self.put_progress();
                    }
                    Next::Idle if self.write_buffer.is_empty() && self.heartbeats.is_idle() => {
                        // The session wakes it with each heartbeat, which saves a timer.
                        self.outbox.woken().await;
                        owes_progress = true;
                    }
                    Next::Idle if self.write_buffer.is_empty() => {
                        let woken = self.outbox.woken();
                        if tokio::time::timeout(self.heartbeats.interval(), woken).await.is_err() {
                            self.put_progress();
                        }
                    }
                    Next::Idle => {}
                    Next::InterestTransition(mut items) => {
                        items.renew(|| self.subscriber.next_bulk());
                        self.cursor.vanished = None;
                        items.set_withheld_after(self.cursor.revocation.end());
                        self.transition = Some(Transition::new(items));
                    }
                    // The order may be overtaken during the wait, so the queue is asked again.
                    Next::Read(_) if turn.is_none() && self.needs_turn() => {
                        Box::pin(self.await_turn()).await;
                    }
                    // Boxed: a session that keeps up does not need the memory.
                    Next::Read(order) => Box::pin(self.read(&order, turn)).await,
                }
            }
            if !self.write_buffer.is_empty() {
                if self.context.replication.is_quarantined() {
                    // The session is about to be ended, and this with it.
                    std::future::pending::<()>().await;
                }
                self.written = batches.map(|batches| (batches, self.context.uptime.now_us()));
                self.delivered.increment(self.write_buffer.events());
                if self.write_buffer.events() > 0 {
                    self.heartbeats.note_events();
                    self.outbox.activity.events.add(self.write_buffer.events());
                }
                self.pace();
                return Delivery::Events(self.write_buffer.take());
            }
        }
    }

    /// Takes the next events or the next order from the session's queue.
    ///
    /// A session that does not want the last event of a command, such as a transaction, learns of the command's end from
    /// a progress item. A session that catches up gets that item when it joins the fan-out.
    fn take_from_queue(&mut self) -> Next {
        let mut queue = self.outbox.lock();
        self.replaced = None;
        let had_tree = self.cursor.vanished.as_ref().is_some_and(|it| it.unrestricted.has_tree());
        self.renaming = Some(queue.interest()).filter(|it| had_tree || it.has_tree()).cloned();
        let next = queue.next(&mut self.write_buffer);
        if self.write_buffer.is_open_ended() && !self.write_buffer.encoding().is_stateless() {
            // Batches are taken whole, so the cursor is at the end of an entry.
            self.progress = queue.cursor();
            self.write_buffer.put(&Item::Progress { position: self.progress });
        }
        next
    }

    /// Chooses when the next events may be taken, after those in the buffer: it holds at most those of a second.
    fn pace(&mut self) {
        let events = self.write_buffer.events();
        self.paced_until = self.write_buffer.events_max().filter(|_| events > 0).map(|rate| {
            let pause = Duration::from_micros(events * 1_000_000 / rate);
            self.context.clock.now() + pause.min(PACE_MAX)
        });
    }

    /// Writes the next page of a change of interest. When all of it has been handed out, gives the
    /// initial values that belong to it.
    async fn write_transition(&mut self) -> Option<Delivery> {
        let transition = self.transition.as_mut()?;
        if transition.items.has_bulk() && transition.permit.is_none() {
            // Before anything of it is sent: its values follow at once.
            transition.permit = self.subscriber.bulk_permit().await;
        }
        if !transition.is_written {
            let Ok(is_written) = transition.items.write(&mut self.write_buffer) else {
                let begun = self.transition.take().map(|transition| *transition.items);
                self.subscriber.start_over_without(begun, ResetReason::SelectionsChanged);
                return None;
            };
            transition.is_written = is_written;
            if !is_written {
                tokio::task::yield_now().await;
            }
            return None;
        }
        let Transition { mut items, permit, .. } = self.transition.take()?;
        let order = items.take_bulk()?;
        Some(Delivery::InitialValues(Box::new(order), permit))
    }

    fn observe_delay(&self) {
        if let Some(notified_us) = self.outbox.take_notified_at() {
            let waited = self.context.uptime.now_us().saturating_sub(notified_us);
            let waited = Duration::from_micros(waited);
            self.context.deliveries.scheduling_delay.observe(waited);
            self.heartbeats.note_delay(waited);
        }
    }

    /// Waits a little before the next batch while the node is saturated.
    async fn pause(&mut self, batches: usize, is_slow: bool) {
        // A slow stream makes batches by itself; a single one means that nothing has piled up.
        if is_slow || batches < 2 && self.linger.is_zero() {
            self.linger = Duration::ZERO;
            return;
        }
        self.linger = self.context.deliveries.scheduling_delay.linger(self.linger);
        if !self.linger.is_zero() {
            tokio::time::sleep(self.linger).await;
            // This wait was chosen here and says nothing about the node.
            self.outbox.take_notified_at();
        }
    }

    /// Sends the session's position when no event does.
    fn put_progress(&mut self) {
        // Blocks are pushed before the fan-out counts them: what it has counted and is not in the
        // queue was not wanted.
        let fanned = self.subscriber.fanout().lock().fanned();
        // A session that has just joined may be ahead of the fan-out.
        let position = Position::end_of_entry(fanned).max(self.outbox.lock().cursor());
        if self.outbox.lock().is_drained() && position > self.progress {
            self.progress = position;
            self.write_buffer.put(&Item::Progress { position });
        }
    }
}

impl Drop for EventSource {
    fn drop(&mut self) {
        // It may have joined after its session left, as a task that is aborted ends its last poll first.
        self.subscriber.leave();
    }
}
