//! Unanswered commands of this node: every command that was submitted here and is not answered yet,
//! in order per session, and the queue of those to be proposed or forwarded next, in which principals take turns.
//!
//! Answers come from the local apply. When the leader changes or the lane to it breaks, everything
//! unanswered is queued again ([`Pending::requeue_all`]): request numbers make the machine apply
//! each command of a session once and in order, so sending one twice is harmless and losing one is not
//! possible. Commands without a session have no numbers: see `cluster_commands`.

mod admission;
mod answers;
mod cluster_commands;
mod session_proposer;
#[cfg(test)]
mod tests;
mod usage;

pub(crate) use self::admission::AdmissionState;
pub(crate) use self::cluster_commands::Basis;
pub use self::session_proposer::{NumberedCommand, SessionProposer};

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use self::cluster_commands::ClusterCommands;
use self::usage::Usage;
use crate::proposing::fair_queue::{Amount, Batch, ClusterOrder, FairQueue, Principal};
use quorate_domain::command::entry::{ORIGIN_BYTES, Proposal};
use quorate_domain::id::{Origin, SessionId};
use quorate_domain::limits::ClientClass;
use quorate_domain::machine::Answered;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::telemetry::metrics::AppliedMetrics;

/// Unanswered commands on a node, without the reserve for light principals.
pub const PERMITS: usize = 16_384;
/// A principal's commands wait here once this much of them, in number and in size, is forwarded and unanswered. That keeps
/// the leader's window full, and leaves room for other principals in the lane and at the leader.
const FORWARDED_PER_PRINCIPAL: Amount = Amount { commands: 6, bytes: 2 * 1024 * 1024 };
/// The hint in [`Refusal::Overloaded`](crate::log_state::Refusal).
const RETRY_MS: u32 = 20;

/// The table; shared by sessions, the proposer and apply.
#[derive(Debug)]
pub(crate) struct Pending {
    table: Mutex<Table>,
    /// Woken when the queue has something new.
    wake: Notify,
    permits_max: usize,
    attachments: AtomicU64,
    metrics: AppliedMetrics,
}

#[derive(Debug)]
struct Table {
    sessions: HashMap<SessionId, Slot>,
    cluster: ClusterCommands,
    /// To be proposed or forwarded.
    queue: FairQueue,
    /// The queue has commands that may be forwarded only after an answer.
    awaits_answer: bool,
    usage: Usage,
    admission_state: AdmissionState,
}

#[derive(Debug)]
struct Slot {
    attachment: u64,
    /// Whose turns the session's commands use.
    principal: Principal,
    /// Replaces it once no command is unanswered, so that none is overtaken.
    next_principal: Option<Principal>,
    class: ClientClass,
    epoch: u32,
    role_version: u32,
    /// Sorted by request number.
    unanswered: VecDeque<Submitted>,
    answers: mpsc::Sender<Vec<Answered>>,
    /// This number and all above it were refused; the client sends again from here.
    refused_from: Option<u64>,
    /// Everything was queued again after a gap: earlier copies still cause gaps, up to that of this
    /// number.
    stale_up_to: Option<u64>,
}

#[derive(Debug)]
struct Submitted {
    origin: Origin,
    command: Bytes,
    at: Instant,
}

impl Slot {
    /// Queues all unanswered commands again.
    fn requeue(&self, queue: &mut FairQueue) {
        for submitted in &self.unanswered {
            queue.push(&self.principal, submitted.proposal());
        }
    }
}

impl Submitted {
    fn bytes(&self) -> usize {
        ORIGIN_BYTES + self.command.len()
    }

    fn proposal(&self) -> Proposal {
        Proposal { origin: self.origin, command: self.command.clone() }
    }
}

impl Pending {
    /// An empty table. `first_correlation` must be drawn at random: it keeps this node's cluster
    /// commands apart from those of others and of its earlier runs.
    pub(crate) fn new(first_correlation: u64, permits_max: usize) -> Arc<Self> {
        Self::with_order(first_correlation, permits_max, ClusterOrder::AfterEarlier)
    }

    /// As [`Self::new`], for a local log, whose sessions submit commands without waiting until they are opened there.
    pub(crate) fn for_local_log(first_correlation: u64, permits_max: usize) -> Arc<Self> {
        Self::with_order(first_correlation, permits_max, ClusterOrder::First)
    }

    fn with_order(first_correlation: u64, permits_max: usize, order: ClusterOrder) -> Arc<Self> {
        let table = Table {
            sessions: HashMap::default(),
            cluster: ClusterCommands::new(first_correlation),
            queue: FairQueue::new(order),
            awaits_answer: false,
            usage: Usage::default(),
            admission_state: AdmissionState::Open,
        };
        Arc::new(Self {
            table: Mutex::new(table),
            wake: Notify::new(),
            permits_max,
            attachments: AtomicU64::new(0),
            metrics: AppliedMetrics::default(),
        })
    }

    /// Moves commands to `batch` until the next one would take it over `limit`; a larger one is taken alone.
    pub(crate) fn take(&self, limit: Amount, batch: &mut Batch) {
        self.lock().queue.take(limit, batch);
    }

    /// As [`FairQueue::take_unless`].
    pub(crate) fn take_unless(
        &self,
        limit: Amount,
        batch: &mut Batch,
        is_held: impl Fn(&Principal, Amount) -> bool,
    ) {
        self.lock().queue.take_unless(limit, batch, is_held);
    }

    /// As [`Self::take`], up to [`FORWARDED_PER_PRINCIPAL`] and one batch.
    pub(crate) fn take_to_forward(&self, limit: Amount, batch: &mut Batch) {
        let mut table = self.lock();
        let Table { queue, usage, awaits_answer, .. } = &mut *table;
        queue.take_unless(limit, batch, |principal, waiting| {
            // Copies in the queue only make this smaller, so a principal that is held has answers to come.
            let sent = usage.of(principal).without(waiting);
            sent.commands >= FORWARDED_PER_PRINCIPAL.commands
                && sent.bytes >= FORWARDED_PER_PRINCIPAL.bytes
        });
        *awaits_answer = !queue.is_empty();
    }

    /// Returns when there may be something to take.
    pub(crate) async fn queued(&self) {
        self.wake.notified().await;
    }

    /// The route to the log broke: queues everything unanswered again, in order per session.
    pub(crate) fn requeue_all(&self) {
        self.requeue(false);
    }

    /// A snapshot has replaced entries whose commands were never answered here. The answers that sessions keep do that.
    pub(crate) fn requeue_after_snapshot(&self) {
        self.requeue(true);
    }

    fn requeue(&self, has_skipped: bool) {
        let mut table = self.lock();
        table.requeue_cluster(has_skipped);
        let Table { sessions, queue, .. } = &mut *table;
        for slot in sessions.values_mut() {
            slot.stale_up_to = None;
            slot.requeue(queue);
        }
        let woken = !queue.is_empty();
        drop(table);
        if woken {
            self.wake.notify_one();
        }
    }

    /// Counts what this log state applies and answers.
    pub(crate) fn metrics(&self) -> &AppliedMetrics {
        &self.metrics
    }

    /// When an unanswered command was submitted here.
    #[cfg(feature = "otlp")]
    pub(crate) fn submitted_at(&self, origin: &Origin) -> Option<Instant> {
        let table = self.lock();
        let unanswered = &table.sessions.get(&origin.session)?.unanswered;
        let place =
            unanswered.binary_search_by_key(&origin.request, |one| one.origin.request).ok()?;
        Some(unanswered.get(place)?.at)
    }

    /// Whether the node has permanently stopped accepting commands.
    pub(crate) fn is_stopped(&self) -> bool {
        self.lock().admission_state == AdmissionState::Stopped
    }

    /// Unanswered commands on this node.
    pub(crate) fn unanswered(&self) -> usize {
        self.lock().usage.total.commands
    }

    /// Commands that hold a permit, and their bytes.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        let total = self.lock().usage.total;
        (total.commands, total.bytes)
    }

    /// Limit of unanswered commands.
    pub(crate) fn permits_max(&self) -> usize {
        self.permits_max
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }
}

impl Table {
    fn slot(&mut self, session: SessionId, attachment: u64) -> Option<&mut Slot> {
        self.sessions.get_mut(&session).filter(|slot| slot.attachment == attachment)
    }

    fn forget(&mut self, session: SessionId) {
        if let Some(slot) = self.sessions.remove(&session) {
            let bytes = slot.unanswered.iter().map(Submitted::bytes).sum();
            self.usage.release(Some(&slot.principal), slot.unanswered.len(), bytes);
        }
    }
}
