//! The subscriptions of one connection: where they begin, how they change, how they are reset.
//!
//! A change of interest happens at one entry of the log: up to it the session receives the events of its
//! former interest, the state at that entry has the initial values, and everything after it is read from
//! the journal with the new interest.

pub mod initial_pages;
mod past_start;

pub(crate) use past_start::PastStart;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::context::GatewayContext;
use crate::delivery::fanout::of_worker::WorkerFanout;
use crate::delivery::fanout::outbox::Outbox;
use crate::delivery::fanout::session_queue::SessionQueue;
use crate::delivery::former_interests::Former;
use crate::delivery::held_state::{GaveWay, HeldState};
use crate::delivery::initial_values::InitialValues;
use crate::delivery::interest::Interest;
use crate::delivery::interest_transition::InterestTransition;
use crate::delivery::item::Encoding;
use crate::delivery::journal_cursor::JournalCursor;
use crate::delivery::log_delivery::LogDelivery;
use crate::delivery::write_buffer::WriteBuffer;
use crate::log::Log;
use quorate_domain::id::{Index, Position, SessionId};
use quorate_domain::limits::SELECTIONS_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::session::delivery_settings::DeliverySettings;
use quorate_protocol::delivery::BY_OTHERS;
use quorate_protocol::handshake::ResetReason;
use quorate_replication::log_state::Read;

/// Streams of initial values of one session that are being sent; each holds a state in memory. The next
/// change of interest is sent when one of them has ended.
const BULKS_UNSENT_MAX: usize = 4;
/// Changes of interest that a [stateless](Encoding::stateless) client has not reached; with one more it is reset. A client
/// may have two more for each of its selections, since it may make all of them before it reads.
const ANNOUNCEMENTS_AHEAD_MAX: usize = 2 * SELECTIONS_MAX;
/// A session that joins the fan-out within so many entries is not slow: until then nothing is conflated.
const CATCH_UP_ENTRIES: u64 = 4_096;

/// The subscriptions of one connection to the topics of one log.
#[derive(Debug)]
pub(crate) struct Subscriber {
    context: Arc<GatewayContext>,
    delivery: Arc<LogDelivery>,
    /// That of the worker which serves the connection.
    fanout: Arc<WorkerFanout>,
    session: SessionId,
    outbox: Arc<Outbox>,
    bulks: AtomicU64,
    /// Permits for streams of initial values.
    unsent: Arc<Semaphore>,
    /// The client is sent past events up to here.
    replays_until: Option<Position>,
    is_stateless: bool,
    is_resumed: bool,
}

/// Initial values that are to be sent on a stream of their own.
#[derive(Debug)]
pub struct BulkOrder {
    /// Number of the stream, as it was announced.
    pub bulk: u64,
    /// The select command that the values belong to, or 0 after a reset or a resume.
    pub request: u64,
    /// The values are those of the state at this position.
    pub position: Position,
    pub(crate) values: InitialValues,
}

impl BulkOrder {
    fn new(request: u64, bulk: u64, values: InitialValues) -> Self {
        let position = Position::end_of_entry(values.as_of());
        Self { bulk, request, position, values }
    }

    /// Appends the next items, and the end after the last; true when the end has been appended.
    ///
    /// # Errors
    /// [`GaveWay`]. The values cannot be completed, so the connection has to end. The client asks for them again when it
    /// resumes.
    pub fn write(&mut self, write_buffer: &mut WriteBuffer) -> Result<bool, GaveWay> {
        self.values.write(write_buffer)
    }
}

/// Where a session's events begin on this connection.
#[derive(Debug, Clone)]
pub(crate) enum StartMode {
    /// With its first selection, by initial values.
    Fresh,
    /// With its first selection, by past events.
    Past(PastStart),
    /// After this position, with what the session had selected there.
    Continuous(Position, Arc<Interest>),
    /// After this position, but the client had not received all that belongs to the changes since, which led to this.
    Unfinished(Position, Arc<Interest>, Arc<Former>),
    /// The same, but the session had not reached the end of the past events that it began with.
    Replaying(Position, Arc<Interest>, Arc<Former>),
    /// With current values: nothing that the client has is valid.
    Reset(ResetReason),
}

impl Subscriber {
    /// The subscriptions of a session that has just been attached.
    #[must_use]
    pub(crate) fn new(
        context: &Arc<GatewayContext>,
        log: Log,
        session: SessionId,
        beginning: StartMode,
    ) -> Self {
        let delivery = context.delivery(log);
        let view = delivery.view();
        let worker = context.supervisor.current_worker(view.applied() as usize);
        let here = Position::end_of_entry(view.applied());
        let slow_after = slow_after(view.applied());
        let bulks = AtomicU64::new(log.mark(0));
        let mut replays_until = None;
        let next_bulk = || bulks.fetch_add(1, Ordering::Relaxed) + 1;
        let is_resumed = matches!(beginning, StartMode::Continuous(..));
        let queue = match beginning {
            StartMode::Fresh | StartMode::Past(_) => {
                SessionQueue::new(here, Arc::default(), slow_after)
            }
            StartMode::Continuous(position, before) => {
                SessionQueue::new(position, before, slow_after)
            }
            StartMode::Unfinished(position, interest, former) => {
                catch_up(context.hold(log, view), interest, position, &former, next_bulk())
            }
            StartMode::Replaying(position, interest, former) => {
                replays_until = Some(here);
                replay(context.hold(log, view), interest, position, &former, next_bulk())
            }
            StartMode::Reset(reason) => {
                let interest = interest_of(context, &context.replication.view(), session);
                let mut queue = SessionQueue::new(here, Arc::clone(&interest), slow_after);
                let view = context.hold(log, view);
                let transition = reset(delivery, view, interest, reason, next_bulk(), &[]);
                queue.switch_now(Arc::clone(queue.interest()), transition);
                queue
            }
        };
        let queue = queue.bounded(context.limits.configured.session_queue_events as usize);
        let outbox = Arc::new(Outbox::new(session, queue));
        let unsent = Arc::new(Semaphore::new(BULKS_UNSENT_MAX));
        let fanout = Arc::clone(delivery.fanout_of(worker));
        let (context, delivery) = (Arc::clone(context), Arc::clone(delivery));
        let is_stateless = false;
        Self {
            context,
            delivery,
            fanout,
            session,
            outbox,
            bulks,
            unsent,
            replays_until,
            is_stateless,
            is_resumed,
        }
    }

    /// The same for a client whose events have this encoding.
    #[must_use]
    pub(crate) fn encoded_as(self, encoding: Encoding) -> Self {
        Self { is_stateless: encoding.is_stateless(), ..self }
    }

    /// The log that it follows.
    #[must_use]
    pub(crate) fn delivery(&self) -> &Arc<LogDelivery> {
        &self.delivery
    }

    /// The fan-out that its event source joins.
    #[must_use]
    pub(crate) fn fanout(&self) -> &WorkerFanout {
        &self.fanout
    }

    /// The queue of the session, for its event source.
    #[must_use]
    pub(crate) fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    /// The reader of the session's event source, if there are events to be sent from the start.
    #[must_use]
    pub(crate) fn begins_with(&self) -> Option<JournalCursor> {
        match self.replays_until {
            Some(position) => Some(JournalCursor::replaying_until(position)),
            None => {
                // A reset is sent also to a session that selects nothing any more.
                let queue = self.outbox.lock();
                let has_events = queue.has_changes_ahead() || !queue.newest_interest().is_empty();
                has_events.then(JournalCursor::default)
            }
        }
    }

    /// The number of a new bulk stream.
    #[must_use]
    pub(crate) fn next_bulk(&self) -> u64 {
        self.bulks.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Follows a change of the session's selections or listeners that was applied at `index`; the item that
    /// ends its announcement names the `request`. `begin`: nothing was sent on the event stream yet, so
    /// events begin right before the change, or at the past position given.
    pub(crate) fn change(&self, request: u64, index: Index, begin: bool, past: Option<&PastStart>) {
        // Outside of the fan-out, only the event source moves the cursor.
        let mut fanout = self.fanout.lock();
        fanout.leave(&self.outbox);
        let mut queue = self.outbox.lock();
        drop(fanout);
        // Taken after the cursor can no longer be moved by the fan-out: the state is at least as new.
        let view = self.delivery.view();
        let here = Position::end_of_entry(view.applied());
        queue.demote(slow_after(view.applied()));
        let after = self.newest_interest(&view);
        let past = past.map(|start| start.position(&after));
        let before = Position::end_of_entry(index.entry().saturating_sub(1));
        if begin {
            let empty = Arc::default();
            let is_by_others = request >= BY_OTHERS && !after.is_empty();
            let earlier =
                is_by_others.then(|| self.before_selections(&view, queue.cursor())).flatten();
            let cursor = past.or(earlier).unwrap_or(before).min(here);
            let dropped = queue.restart(cursor, empty, slow_after(view.applied()));
            debug_assert!(dropped.is_empty(), "a change before the beginning");
        }
        if self.is_stateless {
            // No state is needed for initial values, so the first selection has all events after its command.
            let at = if begin { before.min(here) } else { here };
            let announcement = InterestTransition::announcement(at, request);
            let switched = queue.switch(at.index.entry(), after, announcement);
            debug_assert!(switched, "the state is older than what was handed out");
        } else if !queue.mergeable_transition().is_some_and(|it| it.include(request, index, &after))
        {
            // Merging anew for each request of a burst would take quadratic time.
            let view = self.context.hold(self.delivery.log(), view);
            follow(&mut queue, view, after, request, past, || self.next_bulk());
        }
        let selections =
            queue.interest().selections_len().max(queue.newest_interest().selections_len());
        let is_over = queue.transitions_ahead() > ANNOUNCEMENTS_AHEAD_MAX + 2 * selections;
        drop(queue);
        if is_over {
            self.start_over(ResetReason::SelectionsChanged);
        }
        self.outbox.wake();
    }

    /// A position before the commands with which others have made the session's first selections. `start` is where this connection began.
    fn before_selections(&self, view: &Machine, start: Position) -> Option<Position> {
        if self.is_stateless || self.delivery.log() == Log::Node {
            return None;
        }
        let record = view.session(self.session)?;
        // A backend may have reacted to a new session before this node attached it.
        let start = match record.epoch() {
            1 => Position::end_of_entry(record.opened_at().entry()),
            _ => start,
        };
        // A connected session learns of a selection within moments, so only one that was away has to read from disk.
        Some(match self.delivery.journal().after(start, 1) {
            Read::Gone { oldest } if !self.is_resumed => {
                Position::end_of_entry(oldest.midpoint(view.applied()))
            }
            _ => start,
        })
    }

    /// Starts over from current values, since events after the cursor are gone.
    pub(crate) fn start_over(&self, reason: ResetReason) {
        self.start_over_without(None, reason);
    }

    /// The same in place of a change of interest that has been taken from the queue, and that cannot be completed.
    pub(crate) fn start_over_without(
        &self,
        begun: Option<InterestTransition>,
        reason: ResetReason,
    ) {
        let mut fanout = self.fanout.lock();
        fanout.leave(&self.outbox);
        let mut queue = self.outbox.lock();
        drop(fanout);
        let view = self.delivery.view();
        let here = Position::end_of_entry(view.applied());
        let interest = self.newest_interest(&view);
        let dropped = queue.restart(here, Arc::clone(&interest), slow_after(view.applied()));
        let requests: Vec<u64> = begun
            .into_iter()
            .chain(dropped)
            .flat_map(|transition| transition.into_unsent().1)
            .collect();
        let bulk = self.next_bulk();
        let view = self.context.hold(self.delivery.log(), view);
        let transition =
            reset(&self.delivery, view, Arc::clone(&interest), reason, bulk, &requests);
        queue.switch_now(interest, transition);
    }

    /// The session's interest; `view` is the newest state of the log that it follows.
    fn newest_interest(&self, view: &Machine) -> Arc<Interest> {
        match self.delivery.log() {
            Log::Node => interest_of(&self.context, &self.context.replication.view(), self.session),
            Log::Cluster => interest_of(&self.context, view, self.session),
        }
    }

    /// Whether the queued changes of interest end with the access that the session has in this state of the cluster's log.
    #[must_use]
    pub(crate) fn follows_access(&self, view: &Machine) -> bool {
        let queued = Arc::clone(self.outbox.lock().newest_interest());
        let is_demanded = self.outbox.lock().is_change_demanded();
        !is_demanded && queued.has_access_of(&interest_of(&self.context, view, self.session))
    }

    /// Delivers events in this way from now on.
    pub(crate) fn set_delivery(&self, settings: DeliverySettings) {
        self.outbox.lock().set_delivery(settings);
    }

    /// Changes of interest that have been applied and whose items have not all been sent. For a stateless client, only the
    /// changes that a reset has merged count: the others have their own limit.
    #[must_use]
    pub(crate) fn changes_ahead(&self) -> usize {
        let queue = self.outbox.lock();
        if self.is_stateless { queue.requests_of_next_change() } else { queue.requests_ahead() }
    }

    /// Waits for a permit for a stream of initial values.
    pub(crate) async fn bulk_permit(&self) -> Option<OwnedSemaphorePermit> {
        // It is never closed.
        Arc::clone(&self.unsent).acquire_owned().await.ok()
    }

    /// The session leaves this connection.
    pub(crate) fn leave(&self) {
        self.fanout.lock().leave(&self.outbox);
    }
}

/// Queues a change for a session that catches up: from `view` on its interest is `after`. True: the client
/// does not read the items of its changes, so this one was merged with the newest. `past`: it is the first
/// change, and events begin there.
pub(crate) fn follow(
    queue: &mut SessionQueue,
    view: HeldState,
    after: Arc<Interest>,
    request: u64,
    past: Option<Position>,
    next_bulk: impl FnOnce() -> u64,
) -> bool {
    let newest = queue.take_newest_transition();
    let is_joined = newest.is_some();
    let (before, mut requests) = match newest {
        Some(transition) => transition.into_unsent(),
        None => (Arc::clone(queue.newest_interest()), Vec::new()),
    };
    if request >= BY_OTHERS {
        // The number of the newest change by others counts all of them.
        requests.retain(|request| *request < BY_OTHERS);
    }
    requests.push(request);
    let wants_values = !before.selects_as(&after);
    let bulk = if wants_values { next_bulk() } else { 0 };
    let initial = announcements(&requests, bulk);
    let mut transition =
        InterestTransition::new(view.clone(), Arc::clone(&before), Arc::clone(&after), &initial);
    if wants_values {
        let values = InitialValues::new(view.clone(), Some(before), Arc::clone(&after));
        // Of a beginning in the past, values come as events and not as initial values.
        let values = match past {
            Some(position) => values.without_values().added_until(position),
            None => values,
        };
        let first = requests.first().copied().unwrap_or(request);
        transition.attach_bulk(BulkOrder::new(first, bulk, values));
    }
    match past {
        Some(position) => queue.switch_now(after, transition.at(position)),
        None => {
            let switched = queue.switch(view.applied(), after, transition);
            debug_assert!(switched, "the state is older than what was handed out");
        }
    }
    is_joined
}

/// The queue of a session that continues after `position` and whose client has not received all that
/// belongs to its changes since; `former` is what was selected between them. Which of the topics the client
/// knows is not known.
///
/// So the session first gets the events of everything that it selected at any time, and its client ignores
/// topics that it does not know. Then one transition unsubscribes it from what is no longer selected,
/// notifies its listeners of all that they may have missed, and brings the initial values of all topics
/// that the client may lack.
pub(crate) fn catch_up(
    view: HeldState,
    interest: Arc<Interest>,
    position: Position,
    former: &Arc<Former>,
    bulk: u64,
) -> SessionQueue {
    let wide = Arc::new(interest.and_former(former));
    let mut queue = SessionQueue::new(position, Arc::clone(&wide), slow_after(view.applied()));
    let mut transition = InterestTransition::new(
        view.clone(),
        Arc::clone(&wide),
        Arc::clone(&interest),
        &[(0, bulk)],
    );
    let values = InitialValues::new(view.clone(), Some(wide), Arc::clone(&interest));
    transition.attach_bulk(BulkOrder::new(0, bulk, values));
    let switched = queue.switch(view.applied(), interest, transition);
    debug_assert!(switched, "the state is older than the position");
    queue
}

/// The queue of a session that continues with past events, after `position`. First it is subscribed to all
/// that it selects now, without values, and unsubscribed from what it selected at other times; its listeners
/// are notified of all that they may have missed. The removal of topics that it may know from then is sent
/// at its position in the log.
pub(crate) fn replay(
    view: HeldState,
    interest: Arc<Interest>,
    position: Position,
    former: &Arc<Former>,
    bulk: u64,
) -> SessionQueue {
    let before = Arc::new(interest.and_former(former));
    let mut transition =
        InterestTransition::new(view.clone(), before, Arc::clone(&interest), &[(0, bulk)]);
    let values = InitialValues::new(view.clone(), None, Arc::clone(&interest));
    transition.attach_bulk(BulkOrder::new(0, bulk, values.without_values()));
    let ends = Arc::new(interest.and_former_ends(former));
    let mut queue = SessionQueue::new(position, Arc::clone(&ends), slow_after(view.applied()));
    queue.switch_now(ends, transition.at(position));
    let nothing =
        InterestTransition::new(view.clone(), Arc::clone(&interest), Arc::clone(&interest), &[]);
    let switched = queue.switch(view.applied(), interest, nothing);
    debug_assert!(switched, "the state is older than the position");
    queue
}

/// The transition of a start from current values; it announces the end of `requests` as well.
fn reset(
    delivery: &LogDelivery,
    view: HeldState,
    interest: Arc<Interest>,
    reason: ResetReason,
    bulk: u64,
    requests: &[u64],
) -> InterestTransition {
    let initial = announcements(&[&[0], requests].concat(), bulk);
    let lineage = delivery.lineage();
    let mut transition =
        InterestTransition::reset(view.clone(), Arc::clone(&interest), reason, lineage, &initial);
    let values = InitialValues::new(view, None, interest);
    transition.attach_bulk(BulkOrder::new(0, bulk, values));
    transition
}

/// The end of each of these requests, in order: the first announces the bulk stream of all, and the
/// others are complete with it.
pub(crate) fn announcements(requests: &[u64], bulk: u64) -> Vec<(u64, u64)> {
    let bulks = std::iter::once(bulk).chain(std::iter::repeat(0));
    requests.iter().copied().zip(bulks).collect()
}

fn interest_of(context: &GatewayContext, view: &Machine, session: SessionId) -> Arc<Interest> {
    let interest = |session| context.interest_of(view, session);
    view.session(session).map(interest).map(Arc::new).unwrap_or_default()
}

fn slow_after(applied: u64) -> Position {
    Position::end_of_entry(applied + CATCH_UP_ENTRIES)
}
