//! Unanswered commands that belong to no session.
//!
//! They have no request numbers, so a second copy would be applied too, and could undo what came between the two. When
//! the route to the log breaks after one was sent, a *marker* is sent first: a command without effect. Once this node
//! has applied the marker, it has applied and answered every earlier copy that the log has. The rest is sent again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::admission::has_room;
use super::{Pending, Table};
use crate::log_state::error::Refusal;
use crate::proposing::fair_queue::{Amount, FairQueue};
use quorate_domain::command::entry::{ORIGIN_BYTES, Proposal};
use quorate_domain::command::{Command, ExpireSessions};
use quorate_domain::id::Origin;
use quorate_domain::limits::ClientClass;
use quorate_domain::machine::Answered;

/// What a command depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// This node's state: it is refused in a quarantine.
    State,
    /// Nothing that this node derived from the log: it is accepted in a quarantine too.
    Nothing,
    /// What this node has observed as leader: it is given up when the route to the log changes.
    Leadership,
}

/// The commands, by correlation number.
#[derive(Debug)]
pub(super) struct ClusterCommands {
    waiting: BTreeMap<u64, Waiting>,
    next_correlation: u64,
    /// While there is one, no command is in the queue.
    marker: Option<Marker>,
}

#[derive(Debug)]
struct Waiting {
    command: Bytes,
    basis: Basis,
    answer: oneshot::Sender<Answered>,
}

#[derive(Debug)]
struct Marker {
    correlation: u64,
    /// The waiting commands of which the log may have a copy; never empty.
    sent: BTreeSet<u64>,
}

impl ClusterCommands {
    pub(super) fn new(first_correlation: u64) -> Self {
        Self { waiting: BTreeMap::new(), next_correlation: first_correlation, marker: None }
    }

    /// Ends every wait.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.next_correlation);
    }

    fn draw_correlation(&mut self) -> u64 {
        let correlation = self.next_correlation;
        self.next_correlation = correlation.wrapping_add(1);
        correlation
    }

    fn queue_all(&self, queue: &mut FairQueue) {
        for (correlation, waiting) in &self.waiting {
            queue.push_for_cluster(proposal(*correlation, &waiting.command));
        }
    }

    /// The commands that have left the queue since they were submitted.
    fn sent(&mut self, queue: &FairQueue) -> BTreeSet<u64> {
        if let Some(marker) = self.marker.take() {
            return marker.sent;
        }
        let mut sent: BTreeSet<u64> = self.waiting.keys().copied().collect();
        for queued in queue.of_cluster() {
            sent.remove(&queued.origin.request);
        }
        sent
    }
}

impl Pending {
    /// Accepts a command of the cluster itself. The receiver closes without an answer when its outcome will not be known.
    pub(crate) fn submit_for_cluster(
        &self,
        command: Bytes,
        basis: Basis,
    ) -> Result<(u64, oneshot::Receiver<Answered>), Refusal> {
        let (answer, receiver) = oneshot::channel();
        let mut table = self.lock();
        // They share the reserve like the commands of one principal.
        let own = Amount { commands: table.cluster.waiting.len(), bytes: 0 };
        let has_room =
            has_room(ClientClass::Backend, own, table.usage.total, command.len(), self.permits_max);
        match table.admission_state.admit(has_room) {
            Err(Refusal::Quarantined)
                if basis == Basis::Nothing
                    && table.usage.total.commands.max(table.queue.len()) < self.permits_max => {}
            admitted => admitted?,
        }
        let correlation = table.cluster.draw_correlation();
        table.usage.add(None, ORIGIN_BYTES + command.len());
        if table.cluster.marker.is_none() {
            table.queue.push_for_cluster(proposal(correlation, &command));
        }
        table.cluster.waiting.insert(correlation, Waiting { command, basis, answer });
        drop(table);
        self.wake.notify_one();
        Ok((correlation, receiver))
    }

    /// Stops waiting for a command of the cluster itself; it may still be applied.
    pub(crate) fn forget_for_cluster(&self, correlation: u64) {
        self.lock().end_wait(correlation);
        self.wake.notify_one();
    }
}

impl Table {
    pub(super) fn answer_cluster(&mut self, answered: Answered) {
        if let Some(answer) = self.end_wait(answered.origin.request) {
            // If the receiver is closed, the caller has stopped waiting.
            let _gone = answer.send(answered);
        }
    }

    /// Removes a command or the marker, and queues the commands that have waited for that.
    fn end_wait(&mut self, correlation: u64) -> Option<oneshot::Sender<Answered>> {
        let answer = self.remove_waiting(correlation);
        let is_over = |marker: &mut Marker| {
            marker.sent.remove(&correlation);
            marker.correlation == correlation || marker.sent.is_empty()
        };
        if self.cluster.marker.take_if(is_over).is_some() {
            self.cluster.queue_all(&mut self.queue);
        }
        answer
    }

    fn remove_waiting(&mut self, correlation: u64) -> Option<oneshot::Sender<Answered>> {
        let Waiting { command, answer, .. } = self.cluster.waiting.remove(&correlation)?;
        self.usage.release(None, 1, ORIGIN_BYTES + command.len());
        Some(answer)
    }

    /// Empties the queue, and begins it anew with the commands of the cluster or with a marker. `has_skipped`: this node
    /// will never apply some entries, so it cannot learn the outcome of what it has sent.
    pub(super) fn requeue_cluster(&mut self, has_skipped: bool) {
        let mut sent = self.cluster.sent(&self.queue);
        self.queue.clear();
        let is_given_up = |(correlation, waiting): &(&u64, &Waiting)| {
            waiting.basis == Basis::Leadership
                || waiting.answer.is_closed()
                || (has_skipped && sent.contains(correlation))
        };
        let given_up = self.cluster.waiting.iter().filter(is_given_up);
        for correlation in given_up.map(|(correlation, _)| *correlation).collect::<Vec<_>>() {
            self.remove_waiting(correlation);
            sent.remove(&correlation);
        }
        if sent.is_empty() {
            return self.cluster.queue_all(&mut self.queue);
        }
        let correlation = self.cluster.draw_correlation();
        // Every version can read it.
        let nothing = Command::ExpireSessions(ExpireSessions { sessions: Vec::new() });
        self.queue.push_for_cluster(proposal(correlation, &nothing.encode()));
        self.cluster.marker = Some(Marker { correlation, sent });
    }
}

fn proposal(correlation: u64, command: &Bytes) -> Proposal {
    let origin = Origin { request: correlation, ..Origin::default() };
    Proposal { origin, command: command.clone() }
}
