//! The commands that wait for the log, in one queue for each principal.
//!
//! Principals take turns, and each turn is worth the same number of bytes (deficit round robin). The commands of one
//! principal keep their order, and so do those of each of its sessions. The queue has no bound: its owner admits commands.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_domain::command::entry::{ORIGIN_BYTES, Proposal};

/// The worth of one turn. The commands of a session are answered in runs, so shorter turns cost more wakes.
const TURN_BYTES: usize = 4 * 1024;
/// The most commands for which an empty queue keeps its memory.
const SPARE_COMMANDS_MAX: usize = 4_096;

/// The name of a principal. Anonymous sessions share the empty name.
pub(crate) type Principal = Arc<str>;

/// When the commands without a session leave. They always keep their order among themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum ClusterOrder {
    /// As soon as all earlier commands have left, so that the end of a session does not overtake its last updates.
    /// Later commands of sessions do not wait for them.
    #[default]
    AfterEarlier,
    /// Before all commands of sessions, so that a session's commands do not overtake its opening.
    First,
}

/// A number of commands, and their size in an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Amount {
    pub(crate) commands: usize,
    pub(crate) bytes: usize,
}

/// The commands of one entry or one forward frame, while they are collected.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) proposals: Vec<Proposal>,
    pub(crate) bytes: usize,
    /// The bytes of each turn, and whose turn it was.
    pub(crate) turns: Vec<(Principal, usize)>,
}

/// The queue.
#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    /// Only principals with waiting commands.
    backlogs: BTreeMap<Principal, Backlog>,
    /// The same principals. The first has its turn.
    round: VecDeque<Principal>,
    cluster: VecDeque<Queued>,
    cluster_order: ClusterOrder,
    /// The memory of the last backlog that ended: a lone update allocates nothing.
    spare: VecDeque<Queued>,
    next_ticket: u64,
    len: usize,
}

#[derive(Debug)]
struct Backlog {
    commands: VecDeque<Queued>,
    bytes: usize,
    /// Bytes that may leave before the turn passes on.
    credit: usize,
}

#[derive(Debug)]
struct Queued {
    /// Rises with each command that is queued.
    ticket: u64,
    proposal: Proposal,
}

impl Amount {
    /// What remains without `other`.
    pub(crate) fn without(self, other: Self) -> Self {
        Self {
            commands: self.commands.saturating_sub(other.commands),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

impl Batch {
    pub(crate) fn clear(&mut self) {
        self.proposals.clear();
        self.turns.clear();
        self.bytes = 0;
    }

    /// A command that is larger than the limit is taken alone.
    fn has_room(&self, bytes: usize, limit: Amount) -> bool {
        self.proposals.is_empty()
            || (self.proposals.len() < limit.commands && self.bytes + bytes <= limit.bytes)
    }

    fn push(&mut self, proposal: Proposal) {
        self.bytes += size(&proposal);
        self.proposals.push(proposal);
    }
}

impl FairQueue {
    pub(crate) fn new(cluster_order: ClusterOrder) -> Self {
        Self { cluster_order, ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.cluster_order);
    }

    /// Queues a command of a session, and returns its ticket.
    pub(crate) fn push(&mut self, principal: &Principal, proposal: Proposal) -> u64 {
        let bytes = size(&proposal);
        let queued = self.enter(proposal);
        let ticket = queued.ticket;
        if let Some(backlog) = self.backlogs.get_mut(principal) {
            backlog.commands.push_back(queued);
            backlog.bytes += bytes;
        } else {
            let mut commands = std::mem::take(&mut self.spare);
            commands.push_back(queued);
            let backlog = Backlog { commands, bytes, credit: TURN_BYTES };
            self.backlogs.insert(Arc::clone(principal), backlog);
            self.round.push_back(Arc::clone(principal));
        }
        ticket
    }

    /// Queues a command without a session.
    pub(crate) fn push_for_cluster(&mut self, proposal: Proposal) {
        let queued = self.enter(proposal);
        self.cluster.push_back(queued);
    }

    fn enter(&mut self, proposal: Proposal) -> Queued {
        self.next_ticket += 1;
        self.len += 1;
        Queued { ticket: self.next_ticket, proposal }
    }

    /// The waiting commands without a session.
    pub(crate) fn of_cluster(&self) -> impl Iterator<Item = &Proposal> {
        self.cluster.iter().map(|queued| &queued.proposal)
    }

    /// Every command of a session with a lower ticket has left.
    pub(crate) fn oldest_ticket(&self) -> u64 {
        let fronts = self.backlogs.values().filter_map(|backlog| backlog.commands.front());
        fronts.map(|queued| queued.ticket).min().unwrap_or(self.next_ticket + 1)
    }

    /// Moves commands to `batch` until the next one would take it over `limit`.
    pub(crate) fn take(&mut self, limit: Amount, batch: &mut Batch) {
        self.take_unless(limit, batch, |_, _| false);
    }

    /// As [`Self::take`], but a principal misses its turns while `is_held`, which is given the principal's waiting commands.
    pub(crate) fn take_unless(
        &mut self,
        limit: Amount,
        batch: &mut Batch,
        is_held: impl Fn(&Principal, Amount) -> bool,
    ) {
        let before = batch.proposals.len();
        if self.take_for_cluster(limit, batch) {
            self.take_turns(limit, batch, is_held);
            self.take_for_cluster(limit, batch);
        }
        self.len -= batch.proposals.len() - before;
    }

    /// Takes the commands without a session that are due; false if one has no room.
    fn take_for_cluster(&mut self, limit: Amount, batch: &mut Batch) -> bool {
        if self.cluster.is_empty() {
            return true;
        }
        let due_below = match self.cluster_order {
            ClusterOrder::AfterEarlier => self.oldest_ticket(),
            ClusterOrder::First => u64::MAX,
        };
        while let Some(next) = self.cluster.front().filter(|next| next.ticket < due_below) {
            if !batch.has_room(size(&next.proposal), limit) {
                return false;
            }
            if let Some(queued) = self.cluster.pop_front() {
                batch.push(queued.proposal);
            }
        }
        true
    }

    fn take_turns(
        &mut self,
        limit: Amount,
        batch: &mut Batch,
        is_held: impl Fn(&Principal, Amount) -> bool,
    ) {
        let mut missed = 0;
        while missed < self.round.len() {
            let Some(principal) = self.round.pop_front() else { return };
            let Some(backlog) = self.backlogs.get_mut(&principal) else { continue };
            let waiting = Amount { commands: backlog.commands.len(), bytes: backlog.bytes };
            if is_held(&principal, waiting) {
                missed += 1;
                self.round.push_back(principal);
                continue;
            }
            missed = 0;
            let is_alone = self.round.is_empty();
            let has_room = backlog.take_turn(is_alone, limit, batch);
            if backlog.bytes < waiting.bytes {
                batch.turns.push((Arc::clone(&principal), waiting.bytes - backlog.bytes));
            }
            if !has_room {
                self.round.push_front(principal);
                return;
            }
            if !backlog.commands.is_empty() {
                backlog.credit += TURN_BYTES;
                self.round.push_back(principal);
            } else if let Some(ended) = self.backlogs.remove(&principal)
                && ended.commands.capacity() <= SPARE_COMMANDS_MAX
            {
                self.spare = ended.commands;
            }
        }
    }
}

impl Backlog {
    /// Takes what the credit covers, or everything if no other principal waits; false if the batch is full before that.
    fn take_turn(&mut self, is_alone: bool, limit: Amount, batch: &mut Batch) -> bool {
        while let Some(bytes) = self.commands.front().map(|next| size(&next.proposal)) {
            if bytes > self.credit && !is_alone {
                break;
            }
            if !batch.has_room(bytes, limit) {
                return false;
            }
            self.credit = self.credit.saturating_sub(bytes);
            self.bytes -= bytes;
            if let Some(queued) = self.commands.pop_front() {
                batch.push(queued.proposal);
            }
        }
        true
    }
}

/// The bytes of a command in an entry.
pub(crate) fn size(proposal: &Proposal) -> usize {
    ORIGIN_BYTES + proposal.command.len()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use quorate_domain::id::Origin;

    /// A command with this number and this size in an entry.
    fn command(request: u64, bytes: usize) -> Proposal {
        let origin = Origin { request, ..Origin::default() };
        Proposal { origin, command: Bytes::from(vec![0; bytes - ORIGIN_BYTES]) }
    }

    fn fill(queue: &mut FairQueue, name: &str, requests: std::ops::Range<u64>, bytes: usize) {
        for request in requests {
            queue.push(&name.into(), command(request, bytes));
        }
    }

    fn taken(queue: &mut FairQueue, bytes: usize) -> Vec<u64> {
        let mut batch = Batch::default();
        queue.take(Amount { commands: usize::MAX, bytes }, &mut batch);
        batch.proposals.iter().map(|one| one.origin.request).collect()
    }

    #[test]
    fn a_light_principal_is_in_the_next_batch_behind_any_backlog() {
        let mut queue = FairQueue::default();
        fill(&mut queue, "heavy", 0..10_000, 128);
        for light in 20_000..20_010 {
            fill(&mut queue, "light", light..light + 1, 128);
            let batch = taken(&mut queue, 16 * 1024);
            assert!(batch.len() == 128 && batch.contains(&light), "{batch:?}");
        }
        assert_eq!(taken(&mut queue, usize::MAX), (1_270..10_000).collect::<Vec<_>>());
        assert!(queue.is_empty() && queue.backlogs.is_empty() && queue.round.is_empty());
    }

    #[test]
    fn principals_get_equal_bytes_whatever_the_size_of_their_commands() {
        let mut queue = FairQueue::default();
        fill(&mut queue, "small", 0..20_000, 100);
        fill(&mut queue, "large", 20_000..20_100, 50_000);
        let all: Vec<u64> = (0..30).flat_map(|_| taken(&mut queue, 32 * 1024)).collect();
        let (small, large): (Vec<u64>, Vec<u64>) = all.iter().partition(|one| **one < 20_000);
        assert!(small.is_sorted() && large.is_sorted() && large.len() > 5);
        assert!((small.len() * 100).abs_diff(large.len() * 50_000) <= 50_000 + TURN_BYTES);
    }

    #[test]
    fn batches_close_at_their_limits_and_a_large_command_is_sent_alone() {
        let mut queue = FairQueue::default();
        for (request, bytes) in (0..).zip([50, 50, 5_000, 50, 50]) {
            fill(&mut queue, "", request..request + 1, bytes);
        }
        assert_eq!([(); 3].map(|()| taken(&mut queue, 200)), [vec![0, 1], vec![2], vec![3, 4]]);
        fill(&mut queue, "", 0..3, 50);
        queue.take(Amount { commands: 2, bytes: 1_000 }, &mut Batch::default());
        assert_eq!(queue.len(), 1);
    }

    #[test]
    fn a_command_of_the_cluster_waits_for_earlier_commands_only_and_holds_up_nobody() {
        let mut queue = FairQueue::default();
        fill(&mut queue, "heavy", 0..8, TURN_BYTES);
        queue.push_for_cluster(command(100, 50));
        fill(&mut queue, "heavy", 8..90, TURN_BYTES);
        fill(&mut queue, "light", 200..201, TURN_BYTES);
        assert_eq!(taken(&mut queue, 5 * TURN_BYTES), [0, 200, 1, 2, 3]);
        assert_eq!(taken(&mut queue, 5 * TURN_BYTES), [4, 5, 6, 7, 8]);
        assert_eq!(taken(&mut queue, 2 * TURN_BYTES), [100, 9]);
    }

    #[test]
    fn no_command_overtakes_one_of_the_cluster_that_goes_first() {
        let mut queue = FairQueue::new(ClusterOrder::First);
        fill(&mut queue, "", 0..1, 50);
        queue.push_for_cluster(command(100, 100));
        queue.push_for_cluster(command(101, 150));
        assert_eq!(taken(&mut queue, 200), [100]);
        assert_eq!(taken(&mut queue, 200), [101, 0]);
    }

    #[test]
    fn a_principal_that_is_held_misses_its_turns() {
        let mut queue = FairQueue::default();
        fill(&mut queue, "held", 0..3, 50);
        fill(&mut queue, "free", 10..13, TURN_BYTES);
        let mut batch = Batch::default();
        let all = Amount { commands: usize::MAX, bytes: usize::MAX };
        queue.take_unless(all, &mut batch, |principal, _| &**principal == "held");
        assert_eq!(batch.bytes, 3 * TURN_BYTES);
        assert_eq!(taken(&mut queue, usize::MAX), [0, 1, 2]);
    }
}
