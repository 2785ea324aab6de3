//! Commit notices: append requests that only carry a higher commit index, and need no answer.
//!
//! The Raft library matches answers by the last entry of a request. A request without entries that follows the last sent
//! entry would get the answer that the request with that entry gets, so the follower answers it only with an error. The
//! leader never answers in its place: the library would take that for a sign of the follower, and extend its lease.

use std::collections::VecDeque;
use std::sync::Arc;

use openraft::raft::AppendResult;
use parking_lot::Mutex;

use crate::consensus::raft_types::Types;

/// The follower's end: for each request that the library has not answered, whether it is a notice. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct NoticeReceiver(Arc<Mutex<VecDeque<bool>>>);

impl NoticeReceiver {
    /// Takes the next request of the lane.
    pub(crate) fn received(&self, is_notice: bool) {
        self.0.lock().push_back(is_notice);
    }

    /// Takes the library's next answer; true if the leader needs it.
    pub(crate) fn is_needed(&self, answer: &AppendResult<Types>) -> bool {
        let is_notice = self.0.lock().pop_front();
        is_notice != Some(true) || answer.is_err()
    }
}

#[cfg(test)]
mod tests {
    use openraft::raft::AppendError;

    use super::*;
    use crate::consensus::raft_types::{Leader, Vote};

    #[test]
    fn a_notice_is_answered_only_with_an_error() {
        let receiver = NoticeReceiver::default();
        for is_notice in [false, true, false, true] {
            receiver.received(is_notice);
        }
        let vote = Vote { leader_id: Leader { term: 2, voted_for: 2 }, committed: true };
        let higher = Err(AppendError::HigherVote(vote));
        let answers = [Ok(None), Ok(None), Ok(None), higher];
        assert_eq!(answers.map(|answer| receiver.is_needed(&answer)), [true, false, true, true]);
    }
}
