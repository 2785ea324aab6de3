//! The append requests of one lane that the follower has not answered.
//!
//! The Raft library matches answers by the last entry of a request. It concludes that the follower followed this leader when
//! that request was sent, and confirms linearizable reads from before that time. Several requests can end with the same entry,
//! and the answer to the first may be older than such a read, with another leader elected since. So while a read waits, the
//! library gets only the answer to the latest of these requests, whichever of them it would choose.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use openraft::raft::{AppendEntriesRequest, AppendResult};

use crate::consensus::raft_types::{LogId, Types};

/// The linearizable reads that wait for the library's confirmation; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct WaitingReads(Arc<AtomicUsize>);

/// Counts as one of them until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingRead<'a>(&'a AtomicUsize);

impl WaitingReads {
    /// To be called before the library is asked.
    pub(crate) fn begin(&self) -> WaitingRead<'_> {
        self.0.fetch_add(1, Ordering::SeqCst);
        WaitingRead(&self.0)
    }

    fn is_empty(&self) -> bool {
        self.0.load(Ordering::SeqCst) == 0
    }
}

impl Drop for WaitingRead<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The leader's end of one append lane.
#[derive(Debug)]
pub(super) struct Unanswered {
    requests: VecDeque<Request>,
    reads: WaitingReads,
    /// The last entry that was sent on the lane, if it is of the leader's term.
    last_sent: Option<LogId>,
}

#[derive(Debug)]
struct Request {
    /// The entry that a positive answer names.
    last: Option<LogId>,
    bytes: usize,
    is_withheld: bool,
}

/// How a request is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// To be answered.
    Append,
    /// As a [commit notice](super::commit_notice).
    Notice,
}

impl Unanswered {
    pub(super) fn new(reads: WaitingReads) -> Self {
        Self { requests: VecDeque::new(), reads, last_sent: None }
    }

    pub(super) fn count(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn is_read_waiting(&self) -> bool {
        !self.reads.is_empty()
    }

    /// Of their entries.
    pub(super) fn bytes(&self) -> usize {
        self.requests.iter().map(|request| request.bytes).sum()
    }

    /// Takes the next request of the lane.
    pub(super) fn sent(&mut self, request: &AppendEntriesRequest<Types>) -> Form {
        let last = request.entries.last().map(|entry| entry.id()).or(request.prev_log_id);
        if !request.entries.is_empty() {
            // Requests for entries of earlier terms may be answered by the leader's `LogAgreement`.
            let term = request.vote.leader_id.term;
            self.last_sent = last.filter(|last| last.committed_leader_id().term == term);
        } else if !self.withhold(last) && last.is_some() && last == self.last_sent {
            return Form::Notice;
        }
        let bytes = request.entries.iter().map(|entry| entry.payload().bytes().len()).sum();
        self.requests.push_back(Request { last, bytes, is_withheld: false });
        Form::Append
    }

    /// Marks the answers that would confirm a waiting read by a request that ends with `last`; true if there are any.
    fn withhold(&mut self, last: Option<LogId>) -> bool {
        if self.reads.is_empty() {
            return false;
        }
        let mut is_any = false;
        for earlier in self.requests.iter_mut().filter(|earlier| earlier.last >= last) {
            earlier.is_withheld = true;
            is_any = true;
        }
        is_any
    }

    /// Takes the follower's next answer; true if the library may have it.
    pub(super) fn answered(&mut self, answer: &AppendResult<Types>) -> bool {
        let request = self.requests.pop_front();
        answer.is_err() || request.is_none_or(|request| !request.is_withheld)
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;

    use super::Form::{Append, Notice};
    use super::*;
    use crate::consensus::raft_types::{Entry, Leader, Vote, log_id};

    /// A request for the entries after `previous`, up to `last`.
    fn request(previous: u64, last: u64) -> AppendEntriesRequest<Types> {
        let entries = (previous + 1..=last).map(|index| Entry::new_blank(log_id(1, index)));
        AppendEntriesRequest {
            vote: Vote { leader_id: Leader { term: 1, voted_for: 1 }, committed: true },
            prev_log_id: Some(log_id(1, previous)),
            entries: entries.collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn only_a_request_that_repeats_the_last_sent_entry_is_a_notice() {
        let requests = [(5, 5), (5, 7), (7, 7), (7, 7), (6, 6), (7, 8), (8, 8)];
        let mut lane = Unanswered::new(WaitingReads::default());
        let forms = requests.map(|(previous, last)| lane.sent(&request(previous, last)));
        assert_eq!(forms, [Append, Append, Notice, Notice, Append, Append, Notice]);
    }

    #[test]
    fn an_answer_from_before_a_read_does_not_confirm_it() {
        let reads = WaitingReads::default();
        let mut lane = Unanswered::new(reads.clone());
        lane.sent(&request(5, 6));
        lane.sent(&request(6, 7));
        let read = reads.begin();
        assert_eq!(lane.sent(&request(7, 7)), Append);
        let passed = [6, 7, 7].map(|last| lane.answered(&Ok(Some(log_id(1, last)))));
        assert_eq!(passed, [true, false, true]);
        drop(read);
        lane.sent(&request(7, 8));
        lane.sent(&request(8, 8));
        assert!(lane.answered(&Ok(Some(log_id(1, 8)))), "no read waits");
    }
}
