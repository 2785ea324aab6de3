//! Whether this node may vote and campaign: not while its log may lack what it once acknowledged.
//!
//! A torn write was never acknowledged, and does not close the gate. A log whose damaged end was cut
//! stays out of elections until a leader has brought it to a commit index of that leader's own term.
//! It takes part earlier if the members' hellos show that too few intact tails are left for a quorum,
//! or if an operator has accepted the loss and the others are no quorum without it.
//!
//! Meanwhile such a node may be needed: the others are no quorum without it when one of them is being
//! removed. While all of them are connected and none leads, the newest of their logs has everything that
//! this node ever acknowledged, and it votes for a candidate whose log is as new as that.
//!
//! A new leader names the commit index that it knew before it won until an entry of its term is
//! committed, and more than that may have been acknowledged. Everything that ever was acknowledged
//! is at or below an entry of its term.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteResponse;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::consensus::raft_types::{LogId, Types, parts};
use crate::consensus::state_store::Raft;

/// The gate; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct VoteGate {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    closed: AtomicBool,
    /// What was cut has not been replaced. The gate may open before that, when too few intact tails
    /// are left.
    lacks: AtomicBool,
    leader: Mutex<Leader>,
    /// Term and index of the newest log among all others, while they are connected and none leads.
    newest_other: Mutex<Option<(u64, u64)>>,
    opened: Notify,
}

/// The newest leader that has contacted this node in this run.
#[derive(Debug, Default)]
struct Leader {
    term: u64,
    /// The highest commit index of its term that it has named.
    committed: Option<u64>,
    /// What this node's log has to reach: the commit index known when the leader first accepted an
    /// answer of this node. Not the latest one: a node that is slower than the others would never
    /// reach it under load. Nor the first one: until its log matches the leader's again, the leader
    /// may still count an acknowledgement that this node has lost.
    target: Option<u64>,
}

impl VoteGate {
    /// A gate that begins closed when the log's end was cut.
    pub(crate) fn new(closed: bool) -> Self {
        let gate = Self::default();
        gate.inner.closed.store(closed, Ordering::Release);
        gate.inner.lacks.store(closed, Ordering::Release);
        gate
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.inner.closed.load(Ordering::Acquire)
    }

    /// Sets what the log of a candidate must reach to get this node's vote while the gate is closed; none
    /// gets it without that.
    pub(crate) fn set_newest_other(&self, newest: Option<(u64, u64)>) {
        *self.inner.newest_other.lock() = newest;
    }

    /// Whether this node may vote for a candidate whose log ends there.
    pub(crate) fn may_vote_for(&self, candidates_last: Option<&LogId>) -> bool {
        let newest = *self.inner.newest_other.lock();
        !self.is_closed() || newest.is_some_and(|newest| candidates_last.map(parts) >= Some(newest))
    }

    /// The leader of `term` named its commit index; one of an older term proves nothing.
    pub(crate) fn leader_commits(&self, term: u64, commit: Option<&LogId>) {
        let mut leader = self.leader();
        if term > leader.term {
            *leader = Leader { term, ..Leader::default() };
        }
        let own = commit.map(parts).filter(|(of, _)| *of == term && term == leader.term);
        leader.committed = leader.committed.max(own.map(|(_, index)| index));
    }

    /// This node's log is that of the leader of `term` up to and including `matched`, flushed. Call
    /// it after [`leader_commits`](Self::leader_commits) of the same request.
    pub(crate) fn matches(&self, term: u64, matched: Option<&LogId>) {
        if !self.lacks() {
            return;
        }
        let reached = {
            let mut leader = self.leader();
            let matched = matched.filter(|_| leader.term == term);
            if matched.is_some() && leader.target.is_none() {
                leader.target = leader.committed;
            }
            let target = leader.target;
            matched.zip(target).is_some_and(|(matched, target)| matched.index() >= target)
        };
        if reached {
            self.inner.lacks.store(false, Ordering::Release);
            self.open();
        }
    }

    /// Whether this node may lack what it had acknowledged.
    pub(crate) fn lacks(&self) -> bool {
        self.inner.lacks.load(Ordering::Acquire)
    }

    fn leader(&self) -> MutexGuard<'_, Leader> {
        self.inner.leader.lock()
    }

    /// Allows this node to vote and campaign.
    pub(crate) fn open(&self) {
        self.inner.closed.store(false, Ordering::Release);
        self.inner.opened.notify_one();
    }

    /// Returns once the gate is open. For one waiter.
    pub(crate) async fn opened(&self) {
        while self.is_closed() {
            self.inner.opened.notified().await;
        }
    }

    /// The answer to a candidate while the gate is closed.
    pub(crate) fn refuse(&self, raft: &Raft) -> VoteResponse<Types> {
        let metrics = raft.server_metrics();
        let vote = metrics.borrow_watched().vote;
        VoteResponse::new(vote, None, false)
    }
}

/// Whether so many members have cut tails that the others are less than a quorum.
pub(crate) fn cuts_outvote(voters: usize, cut: usize) -> bool {
    let quorum = voters / 2 + 1;
    voters.saturating_sub(cut) < quorum
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::raft_types::log_id;

    #[test]
    fn it_opens_only_at_a_commit_index_of_the_leaders_own_term() {
        let gate = VoteGate::new(true);
        gate.matches(1, Some(&log_id(1, 50)));
        assert!(gate.is_closed(), "no leader has named a commit index yet");
        // A new leader knows that entries up to 80 are committed; 100 were acknowledged.
        gate.leader_commits(2, Some(&log_id(1, 80)));
        gate.matches(2, Some(&log_id(1, 80)));
        assert!(gate.is_closed(), "a commit index of an older term");
        gate.leader_commits(2, Some(&log_id(2, 101)));
        gate.matches(2, Some(&log_id(1, 100)));
        gate.matches(2, None);
        assert!(gate.is_closed());
        gate.leader_commits(2, Some(&log_id(1, 80)));
        gate.matches(2, Some(&log_id(2, 101)));
        assert!(!gate.is_closed() && !gate.lacks());
        assert!(!VoteGate::new(false).is_closed());
    }

    #[test]
    fn it_opens_for_a_node_that_never_catches_up_with_the_others() {
        let gate = VoteGate::new(true);
        gate.leader_commits(2, Some(&log_id(2, 101)));
        gate.matches(2, Some(&log_id(2, 90)));
        gate.leader_commits(2, Some(&log_id(2, 500)));
        assert!(gate.is_closed());
        gate.matches(2, Some(&log_id(2, 101)));
        assert!(!gate.is_closed());
    }

    #[test]
    fn what_an_earlier_leader_named_does_not_open_it_under_the_next() {
        let gate = VoteGate::new(true);
        gate.leader_commits(1, Some(&log_id(1, 90)));
        // More was committed before the first leader died; the next has not sent it yet.
        gate.leader_commits(2, Some(&log_id(1, 90)));
        gate.matches(2, Some(&log_id(1, 95)));
        // Nor does a late answer to the first leader.
        gate.matches(1, Some(&log_id(1, 95)));
        gate.leader_commits(1, Some(&log_id(1, 95)));
        gate.matches(1, Some(&log_id(1, 95)));
        assert!(gate.is_closed());
        gate.leader_commits(2, Some(&log_id(2, 101)));
        gate.matches(2, Some(&log_id(2, 101)));
        assert!(!gate.is_closed());
    }

    #[test]
    fn while_closed_only_the_newest_of_all_other_logs_gets_the_vote() {
        let gate = VoteGate::new(true);
        let last = log_id(3, 50);
        assert!(!gate.may_vote_for(Some(&last)), "others may have more");
        gate.set_newest_other(Some((3, 50)));
        assert!(gate.may_vote_for(Some(&last)) && gate.may_vote_for(Some(&log_id(4, 40))));
        assert!(!gate.may_vote_for(Some(&log_id(3, 49))) && !gate.may_vote_for(None));
        gate.set_newest_other(None);
        assert!(!gate.may_vote_for(Some(&last)));
        gate.open();
        assert!(gate.may_vote_for(None), "the engine compares with its own log");
    }

    #[test]
    fn what_was_cut_is_missing_until_it_has_been_replaced() {
        let gate = VoteGate::new(true);
        gate.open();
        assert!(!gate.is_closed() && gate.lacks());
        gate.leader_commits(2, Some(&log_id(2, 101)));
        gate.matches(2, Some(&log_id(2, 100)));
        assert!(gate.lacks());
        gate.matches(2, Some(&log_id(2, 101)));
        assert!(!gate.lacks());
    }

    #[test]
    fn cuts_count_as_torn_writes_when_no_quorum_of_intact_tails_is_left() {
        let cases = [(1, 1, true), (2, 1, true), (3, 1, false), (3, 2, true), (5, 2, false)];
        for (voters, cut, expected) in cases {
            assert_eq!(cuts_outvote(voters, cut), expected, "{cut} of {voters}");
        }
    }
}
