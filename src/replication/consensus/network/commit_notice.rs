//! Commit notices: append requests that only carry a higher commit index, and need no answer.
//!
//! The Raft library matches answers by the last entry of a request. A request without entries that follows the last sent
//! entry would get the answer that the request with that entry gets, so the follower answers it only with an error. The
//! leader never answers in its place: the library would take that for a sign of the follower, and extend its lease.
//!
//! While entries follow each other closely, a notice waits for the next of them, which carries the commit index anyway.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::AppendResult;
use tokio::time::Instant;

use crate::consensus::raft_types::Types;

/// The first version of the peer protocol that has them.
pub(super) const VERSION: u16 = 4;

/// Entries that come within this time after a notice follow closely.
const CLOSELY: Duration = Duration::from_micros(500);
/// The longest that a notice waits; timers have no finer steps.
const DELAY_MAX: Duration = Duration::from_millis(1);
/// Notices that are sent at once after one has waited in vain, at most. A client of a follower sends its next command only
/// after the notice, so that each wait would delay it.
const UNDELAYED_MAX: u32 = 1_024;

/// The leader's end: decides which notices wait. Pure: the caller passes `now`.
#[derive(Debug, Default)]
pub(super) struct NoticeSender {
    /// The head of the newest notice that was not sent, and when it is due.
    waiting: Option<(Bytes, Instant)>,
    /// When the library gave the first notice after the last entries.
    noticed: Option<Instant>,
    follows_closely: bool,
    /// Notices that are still to be sent at once.
    undelayed: u32,
    /// Their number after the last wait in vain; it doubles with each, and falls with each notice that is saved.
    backoff: u32,
}

impl NoticeSender {
    /// Takes a notice; gives it back if it is to be sent now.
    pub(super) fn notice(&mut self, head: Bytes, now: Instant) -> Option<Bytes> {
        self.noticed.get_or_insert(now);
        if self.undelayed > 0 || !self.follows_closely {
            self.undelayed = self.undelayed.saturating_sub(1);
            self.waiting = None;
            return Some(head);
        }
        self.waiting = Some((head, self.due().unwrap_or(now + DELAY_MAX)));
        None
    }

    /// Another request is sent, with a commit index that is at least as high.
    pub(super) fn overtake(&mut self, now: Instant) {
        if let Some(noticed) = self.noticed.take() {
            self.follows_closely = now.duration_since(noticed) < CLOSELY;
        }
        if self.waiting.take().is_some() {
            self.backoff -= self.backoff.div_ceil(8);
        }
    }

    /// When the waiting notice has to be sent.
    pub(super) fn due(&self) -> Option<Instant> {
        self.waiting.as_ref().map(|(_, due)| *due)
    }

    /// The notice that has waited in vain.
    pub(super) fn take_waiting(&mut self) -> Option<Bytes> {
        let (head, _) = self.waiting.take()?;
        self.backoff = (self.backoff * 2).clamp(2, UNDELAYED_MAX);
        self.undelayed = self.backoff;
        Some(head)
    }
}

/// The follower's end: for each request that the library has not answered, whether it is a notice. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct NoticeReceiver(Arc<Mutex<VecDeque<bool>>>);

impl NoticeReceiver {
    /// Takes the next request of the lane.
    pub(crate) fn received(&self, is_notice: bool) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push_back(is_notice);
    }

    /// Takes the library's next answer; true if the leader needs it.
    pub(crate) fn is_needed(&self, answer: &AppendResult<Types>) -> bool {
        let is_notice = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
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

    /// How many of 10,000 notices are sent, and how many of those late. The next entry comes `gap` after the commit, or
    /// after the notice if a client of the follower `awaits` it.
    fn sent_and_late(gap: Duration, awaits: bool) -> (u32, u32) {
        let (mut sender, mut now) =
            (NoticeSender::default(), quorate_runtime::clock::Clock::system().now());
        let (mut sent, mut late) = (0, 0);
        for _ in 0..10_000 {
            sent += u32::from(sender.notice(Bytes::new(), now).is_some());
            if let Some(due) = sender.due().filter(|due| awaits || *due <= now + gap) {
                assert!(sender.take_waiting().is_some() && due - now == DELAY_MAX);
                (sent, late, now) = (sent + 1, late + 1, due);
            }
            now += gap;
            sender.overtake(now);
        }
        (sent, late)
    }

    #[test]
    fn notices_wait_only_while_the_next_entries_make_them_needless() {
        assert_eq!(sent_and_late(CLOSELY / 2, false), (1, 0));
        assert_eq!(sent_and_late(CLOSELY, false), (10_000, 0));
        let (sent, late) = sent_and_late(CLOSELY / 2, true);
        assert!(sent == 10_000 && late < 20, "{sent} {late}");
    }
}
