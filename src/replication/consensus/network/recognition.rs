//! A follower recognises a commit by its own flush and the leader's [announcement](super::announcements).

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::consensus::raft_types::{LogId, Types, Vote, log_id, parts};

/// The follower's end of one append lane.
#[derive(Debug)]
pub(crate) struct Recognition {
    /// The newest entry that the engine has confirmed on this lane.
    matched: watch::Receiver<Option<LogId>>,
    /// The vote of the lane's leader, from its first request on.
    vote: Option<Vote>,
    announced: u64,
    /// The highest commit index that the engine has from this lane.
    committed: u64,
}

impl Recognition {
    pub(crate) fn new(matched: watch::Receiver<Option<LogId>>) -> Self {
        Self { matched, vote: None, announced: 0, committed: 0 }
    }

    /// Takes each request of the leader.
    pub(crate) fn received(&mut self, request: &AppendEntriesRequest<Types>) {
        self.vote = Some(request.vote);
        self.committed = self.committed.max(request.leader_commit.map_or(0, |id| id.index()));
    }

    /// The leader has flushed the entry of its term with this index.
    pub(crate) fn announced(&mut self, index: u64) {
        self.announced = self.announced.max(index);
    }

    /// Waits until both nodes have flushed a further entry, and returns the commit notice that the leader would send for it.
    pub(crate) async fn next_notice(&mut self) -> AppendEntriesRequest<Types> {
        while self.announced > self.committed {
            if let Some(notice) = self.take_notice() {
                return notice;
            }
            if self.matched.changed().await.is_err() {
                break;
            }
        }
        std::future::pending().await
    }

    fn take_notice(&mut self) -> Option<AppendEntriesRequest<Types>> {
        let (term, matched) = self.matched.borrow_and_update().as_ref().map(parts)?;
        let index = matched.min(self.announced);
        // A majority does not commit an entry of an earlier term.
        let vote =
            self.vote.filter(|vote| vote.leader_id.term == term && index > self.committed)?;
        self.committed = index;
        let last = Some(log_id(term, index));
        let entries = Vec::new();
        Some(AppendEntriesRequest { vote, prev_log_id: last, entries, leader_commit: last })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::consensus::raft_types::Leader;

    #[test]
    fn a_commit_needs_both_flushes_and_an_entry_of_the_leaders_term() {
        let matched = watch::Sender::new(None);
        let mut recognition = Recognition::new(matched.subscribe());
        recognition.received(&AppendEntriesRequest {
            vote: Vote { leader_id: Leader { term: 2, voted_for: 1 }, committed: true },
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: Some(log_id(1, 5)),
        });
        let steps = [(8, (1, 7)), (8, (2, 9)), (8, (2, 10)), (12, (2, 10)), (12, (2, 12))];
        let commits = steps.map(|(announced, (term, index))| {
            recognition.announced(announced);
            matched.send_replace(Some(log_id(term, index)));
            recognition.next_notice().now_or_never()?.leader_commit.as_ref().map(parts)
        });
        assert_eq!(commits, [None, Some((2, 8)), None, Some((2, 10)), Some((2, 12))]);
    }
}
