//! The task that copies unacknowledged messages from the log into the cluster's queue, so that they outlast a purge.
//!
//! It follows the log at a distance of some seconds, in which connected clients acknowledge nearly everything. Sessions read
//! the log as long as their node has it, and the queue otherwise. No node purges events that the queue has not examined, unless
//! its disk is short of space.
//!
//! | the queue has not advanced for | who updates it |
//! |---|---|
//! | less than 15 s | the leader |
//! | 15 s | every node, since the leader may have joined with a snapshot and lack the events |
//! | a minute with all members connected, or else ten minutes | the leader also skips the events that it lacks |
//!
//! The first update does not wait for these times, because clients wait for it to learn whether their sessions are complete.
//! Every node attempts it, and the node with the longest log skips the events that were purged before the cluster had a queue.

mod beginning;
mod filters;
mod length;
mod room;
mod round;
mod subscribers;
#[cfg(test)]
mod tests;
mod waiter;
mod waiters;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

pub(crate) use self::length::length;
use self::round::{COMMAND_TIMEOUT, Interruption, Round};
use self::subscribers::Subscribers;
use self::waiters::{Overflow, room_of};
use quorate_domain::command::{Command, QueueMessages};
use quorate_domain::id::Position;
use quorate_domain::machine::Machine;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::delivery::journal_cursor::queued::is_about_to_begin;
use quorate_replication::log_state::Read;
use quorate_runtime::telemetry::{event, metrics};

/// Between two rounds. A connected client records its receipts within half of it.
const INTERVAL: Duration = Duration::from_secs(2);
/// The same while the log grows so fast that its events would leave the memory.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The pause after a round for each unit of work that the next one repeats, so that large queues leave the processor to others.
const PAUSE_PER_WORK: Duration = Duration::from_micros(3);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const TAKEOVER_AFTER: Duration = Duration::from_secs(15);
const SKIP_AFTER: Duration = Duration::from_secs(60);
const SKIP_WITHOUT_MEMBERS_AFTER: Duration = Duration::from_secs(600);
/// How long the first update waits for members that do not say where their logs begin.
const BEGIN_WITHOUT_MEMBERS_AFTER: Duration = Duration::from_secs(20);
/// Between two warnings of full queues.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the task of this node.
pub(crate) fn start(context: &Arc<GatewayContext>) {
    beginning::serve_members(context);
    let keeper = Keeper {
        context: Arc::clone(context),
        target: 0,
        reviewed: 0,
        subscribers: None,
        stall: None,
        warned_at: None,
    };
    context.supervisor.spawn_until_stop("MQTT queue", keeper.run());
}

struct Keeper {
    context: Arc<GatewayContext>,
    /// The entry up to which the next round examines the log.
    target: u64,
    /// The newest entry when the last round began.
    reviewed: u64,
    /// The index of the last round, while this node runs rounds.
    subscribers: Option<Subscribers>,
    stall: Option<Stall>,
    warned_at: Option<Instant>,
}

/// The queue is behind, and has not advanced.
#[derive(Clone, Copy)]
struct Stall {
    after: Position,
    since: Instant,
    /// The last time at which a member was not connected.
    complete_since: Instant,
}

impl Keeper {
    async fn run(mut self) {
        let context = Arc::clone(&self.context);
        let journal = context.replication.journal();
        context.replication.serving().await;
        loop {
            let view = context.replication.view();
            let work = self.update(view.clone()).await;
            self.target = journal.applied_now();
            // Only this state may still hold the sessions that have ended during the round, and freeing them would stall the worker.
            let _is_stopping = context.supervisor.blocking("MQTT queue", move || drop(view)).await;
            let Some(work) = work else {
                sleep(INTERVAL).await;
                continue;
            };
            let until = context.clock.now() + INTERVAL;
            let written_max = journal.written() + journal.capacity() as u64 / 4;
            let pause = PAUSE_PER_WORK.saturating_mul(u32::try_from(work).unwrap_or(u32::MAX));
            sleep(pause.min(PAUSE_MAX)).await;
            loop {
                sleep(INTERVAL_MIN).await;
                if context.clock.now() >= until || journal.written() >= written_max {
                    break;
                }
            }
        }
    }

    /// Runs a round if that is due here; gives its work.
    async fn update(&mut self, view: Machine) -> Option<usize> {
        let context = Arc::clone(&self.context);
        let replication = &context.replication;
        let supervisor = &context.supervisor;
        let queued_bytes = view.sessions().queue().bytes();
        metrics::mqtt_queued(queued_bytes);
        let is_able = !replication.is_quarantined() && replication.reaches_quorum();
        // The index holds a former state in memory.
        let leads = is_able && replication.is_leader();
        let unused = self.subscribers.take_if(|_| !leads);
        // Finding that nobody waits visits all sessions.
        let sessions = view.sessions().clone();
        let search = move || {
            drop(unused);
            sessions.unqueued_after()
        };
        let unqueued_after = supervisor.blocking("MQTT queue", search).await.ok()?;
        if !is_able {
            self.stall = None;
            return None;
        }
        let behind = unqueued_after.filter(|after| self.is_behind(*after));
        self.observe(behind, &view);
        let reviewed = std::mem::replace(&mut self.reviewed, view.applied());
        let has_changed = queued_bytes > 0 && reviewed != view.applied();
        let now = context.clock.now();
        let is_first = is_about_to_begin(&replication.view());
        let is_due = match replication.is_leader() {
            true => behind.is_some() || has_changed,
            false => self.stall.is_some_and(|it| is_first || now >= it.since + TAKEOVER_AFTER),
        };
        let former = self.subscribers.take();
        let keeps_index = is_due || former.is_some() && unqueued_after.is_some();
        if !keeps_index && former.is_none() {
            return None;
        }
        let room = room_of(&view);
        let update = move || keeps_index.then(|| Subscribers::updated(former, &view));
        let subscribers = supervisor.blocking("MQTT queue", update).await.ok()??;
        if !is_due {
            self.subscribers = Some(subscribers);
            return None;
        }
        let is_hopeless = |it: Stall| {
            now >= (it.complete_since + SKIP_AFTER).min(it.since + SKIP_WITHOUT_MEMBERS_AFTER)
        };
        let mut skips = replication.is_leader() && self.stall.is_some_and(is_hopeless);
        let until = Position::end_of_entry(self.target);
        let mut round = Box::new(Round::new(&context, &subscribers, room));
        if let Some(stall) = self.stall.filter(|_| is_about_to_begin(&replication.view())) {
            let needs_all = now < stall.since + BEGIN_WITHOUT_MEMBERS_AFTER;
            skips |= beginning::is_here(replication, stall.after, self.target, needs_all).await;
        }
        let result = Box::pin(round.run(behind.map(|after| (after, until)), skips)).await;
        let (work, overflow) = round.finish();
        self.subscribers = Some(subscribers);
        match result {
            Ok(()) => self.report(&overflow),
            Err(Interruption::Gone) => self.announce().await,
            Err(Interruption::NotApplied) => {
                self.reviewed = 0;
                self.stall.take_if(|_| replication.is_leader());
            }
        }
        Some(work)
    }

    /// Whether the log has to be examined after a position. The entry of the last round's command is no reason, or an idle
    /// cluster would write for ever, unless this node has a snapshot of that entry and so may purge it or lack it.
    fn is_behind(&self, after: Position) -> bool {
        let (replication, entry) = (&self.context.replication, after.index.entry());
        after < Position::end_of_entry(self.target)
            && (entry + 1 < self.target
                || matches!(replication.journal().after(after, 1), Read::Blocks(_))
                || replication.newest_snapshot() >= Some(self.target))
    }

    fn observe(&mut self, behind: Option<Position>, view: &Machine) {
        let (now, configuration) = (self.context.clock.now(), view.configuration());
        let is_up =
            |node| self.context.replication.is_up(node, configuration.run(node).incarnation);
        let stall = behind.map(|after| {
            let new = Stall { after, since: now, complete_since: now };
            let stall = self.stall.filter(|it| it.after == after).unwrap_or(new);
            match configuration.members().iter().all(|(node, _)| is_up(node)) {
                true => stall,
                false => Stall { complete_since: now, ..stall },
            }
        });
        self.stall = stall;
    }

    /// Writes an entry, after which the nodes that have the missing events find the queue behind too. If the log takes no
    /// commands, these nodes cannot update the queue either, so the time until a skip begins again.
    async fn announce(&mut self) {
        let nothing = Command::QueueMessages(QueueMessages::default());
        if self.context.replication.propose(&nothing, COMMAND_TIMEOUT).await.is_err() {
            self.stall = None;
        }
    }

    fn report(&mut self, overflow: &Overflow) {
        metrics::mqtt_not_queued(overflow.messages);
        let now = self.context.clock.now();
        let is_time = self.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL);
        let Some(session) = overflow.session.filter(|_| is_time) else { return };
        self.warned_at = Some(now);
        let view = self.context.replication.view();
        tracing::warn!(
            event = event::MQTT_NOT_QUEUED,
            %session,
            client_id = view.session(session).and_then(|it| it.client()),
            "the queue of a disconnected session is full: its newer messages are kept only until the log is purged"
        );
    }
}
