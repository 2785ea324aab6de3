//! How far a follower's log agrees with the log of a new leader.
//!
//! The library finds it by halving: one request after the other, a dozen for a long log, and nothing is
//! committed until the last is answered. But a follower nearly always holds everything from before the
//! leader's term, or lacks only what was on its way. So the leader asks for that first, as in the Raft paper (Ongaro and
//! Ousterhout, §5.3), and answers the library's next requests itself.

use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use quorate_storage::Log;

use crate::consensus::raft_types::{LogId, Types, log_id};

/// Consecutive requests without entries, for a follower that lacks purged ones, after which its stream is ended.
const EMPTY_REQUESTS_MAX: u32 = 8;
/// How many entries before the leader's term each question ends. All are sent at once, the oldest first: a follower ends the
/// lane with its first negative answer.
const LAGS: [u64; 6] = [4_096, 1_024, 256, 64, 16, 0];

/// What one follower is known to hold.
#[derive(Debug)]
pub(super) struct LogAgreement {
    log: Log,
    /// The term in which the follower was asked.
    asked_in: u64,
    /// The entry of the newest positive answer.
    last: Option<LogId>,
    /// The run of the follower that gave the answer. A later one may have lost a part of its log.
    confirmed_by: Option<u64>,
    /// The index up to which the library has had its answers from here.
    answered_to: u64,
    /// Consecutive requests that were empty and ended before the log begins.
    empty_requests: u32,
}

impl LogAgreement {
    pub(super) fn new(log: Log) -> Self {
        Self { log, asked_in: 0, last: None, confirmed_by: None, answered_to: 0, empty_requests: 0 }
    }

    /// Whether the library keeps trying to send entries that were purged without it. It sends a snapshot instead only
    /// after a request has failed. A single empty request may just carry the commit index.
    pub(super) fn is_stuck(&mut self, request: &AppendEntriesRequest<Types>) -> bool {
        let next = request.prev_log_id.map_or(0, |previous| previous.index() + 1);
        let lacks_purged = request.entries.is_empty() && next < self.log.first_index();
        self.empty_requests =
            if lacks_purged { self.empty_requests % EMPTY_REQUESTS_MAX + 1 } else { 0 };
        self.empty_requests == EMPTY_REQUESTS_MAX
    }

    /// The questions to send before `request`, once in each term.
    pub(super) fn questions(
        &mut self,
        request: &AppendEntriesRequest<Types>,
    ) -> Vec<AppendEntriesRequest<Types>> {
        let term = request.vote.leader_id.term;
        if term <= self.asked_in {
            return Vec::new();
        }
        self.asked_in = term;
        self.confirmed_by = None;
        self.answered_to = 0;
        let Some((last, last_sent)) = self.last_before(term).zip(request.entries.last()) else {
            return Vec::new();
        };
        let question = |lag| {
            let index =
                last.index().checked_sub(lag).filter(|index| *index > last_sent.id().index())?;
            Some(AppendEntriesRequest {
                vote: request.vote,
                prev_log_id: Some(log_id(self.log.term_at(index)?, index)),
                entries: Vec::new(),
                leader_commit: request.leader_commit,
            })
        };
        LAGS.into_iter().filter_map(question).collect()
    }

    /// Takes the answer to a question from the follower's run `run`; none: the run is not known.
    pub(super) fn answered(&mut self, answer: &StreamAppendResult<Types>, run: Option<u64>) {
        if let Ok(held) = answer {
            (self.last, self.confirmed_by) = (*held, run);
        }
    }

    /// The answer to a request whose entries the follower's run `run` holds already: the entry before them. To
    /// the library an answer that contains entries is also a sign that the follower follows this leader now,
    /// which nobody has asked it.
    pub(super) fn answer(
        &mut self,
        request: &AppendEntriesRequest<Types>,
        run: Option<u64>,
    ) -> Option<LogId> {
        let is_current = self.asked_in == request.vote.leader_id.term;
        let is_confirmed = is_current && run.is_some() && self.confirmed_by == run;
        let last = self.last.filter(|_| is_confirmed)?;
        let previous = request.prev_log_id?;
        let is_held = request.entries.last()?.id().index() <= last.index();
        // An answer that is no news would not advance the search.
        let is_news = previous.index() > self.answered_to;
        (is_held && is_news).then(|| {
            self.answered_to = previous.index();
            previous
        })
    }

    /// The last entry of an earlier term.
    fn last_before(&self, term: u64) -> Option<LogId> {
        let (mut first, mut end) = (self.log.first_index(), self.log.next_index());
        while first < end {
            let middle = first + (end - first) / 2;
            match self.log.term_at(middle) {
                Some(found) if found < term => first = middle + 1,
                _ => end = middle,
            }
        }
        let index = first.checked_sub(1)?;
        self.log.term_at(index).map(|found| log_id(found, index))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use openraft::entry::RaftEntry;
    use openraft::raft::StreamAppendError;
    use quorate_storage::disk::SimulatedDisk;
    use quorate_storage::{LogOptions, Record, RecordKind};

    use super::*;
    use crate::consensus::raft_types::{Entry, Leader, Vote};

    /// A request of the leader of `term` for one entry.
    fn request(term: u64, index: u64) -> AppendEntriesRequest<Types> {
        let vote = Vote { leader_id: Leader { term, voted_for: 1 }, committed: true };
        let entries = vec![Entry::new_blank(log_id(1, index))];
        let prev_log_id = Some(log_id(1, index - 1));
        AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: None }
    }

    #[test]
    fn empty_requests_for_purged_entries_end_the_stream() {
        let disk = Arc::new(SimulatedDisk::new());
        let (log, mut writer, _) =
            Log::open(disk, Path::new("log"), LogOptions::new(1, 2)).unwrap();
        let payload = bytes::Bytes::new;
        let record = |index| Record { kind: RecordKind::Blank, index, term: 1, payload: payload() };
        log.append((0..100).map(record).collect(), Box::new(|_| {})).unwrap();
        writer.step(None);
        log.purge(49).unwrap();
        let mut agreement = LogAgreement::new(log);
        let mut stuck_at = |next| {
            let empty = AppendEntriesRequest { entries: Vec::new(), ..request(1, next) };
            (1..=2 * EMPTY_REQUESTS_MAX).filter(|_| agreement.is_stuck(&empty)).collect::<Vec<_>>()
        };
        assert_eq!(stuck_at(50), [0; 0]);
        assert_eq!(stuck_at(49), [EMPTY_REQUESTS_MAX, 2 * EMPTY_REQUESTS_MAX]);
    }

    #[test]
    fn a_follower_is_asked_once_in_each_term_and_believed_for_its_run() {
        let disk = Arc::new(SimulatedDisk::new());
        let (log, _writer, _) = Log::open(disk, Path::new("log"), LogOptions::new(1, 2)).unwrap();
        let record = |index: u64| {
            let term = if index < 90 { 1 + index / 50 } else { 3 };
            Record { kind: RecordKind::Blank, index, term, payload: bytes::Bytes::new() }
        };
        log.append((0..100).map(record).collect(), Box::new(|_| {})).unwrap();
        let mut agreement = LogAgreement::new(log);
        assert_eq!(agreement.answer(&request(3, 10), Some(7)), None);

        let questions = agreement.questions(&request(3, 10));
        let asked: Vec<_> = questions.iter().map(|it| (it.prev_log_id, it.entries.len())).collect();
        assert_eq!(
            asked,
            [(1, 25), (2, 73), (2, 89)].map(|(term, at)| (Some(log_id(term, at)), 0))
        );
        assert!(agreement.questions(&request(3, 10)).is_empty());
        assert_eq!(agreement.answer(&request(3, 10), Some(7)), None, "not answered yet");
        agreement.answered(&Ok(Some(log_id(2, 89))), Some(7));
        assert_eq!(agreement.answer(&request(3, 10), Some(8)), None, "another run");
        assert_eq!(agreement.answer(&request(3, 10), None), None, "an unknown run");
        assert_eq!(agreement.answer(&request(4, 10), Some(7)), None, "another term");
        assert_eq!(agreement.answer(&request(3, 89), Some(7)), Some(log_id(1, 88)));
        assert_eq!(agreement.answer(&request(3, 89), Some(7)), None, "no news");
        assert_eq!(agreement.answer(&request(3, 90), Some(7)), None, "of the leader's own term");

        // A follower that lacks the end of the log.
        agreement.questions(&request(4, 10));
        assert_eq!(agreement.answer(&request(4, 10), Some(7)), None);
        agreement.answered(&Ok(Some(log_id(1, 35))), Some(7));
        agreement.answered(&Err(StreamAppendError::Conflict(log_id(2, 83))), Some(7));
        assert_eq!(agreement.answer(&request(4, 35), Some(7)), Some(log_id(1, 34)));
        assert_eq!(agreement.answer(&request(4, 36), Some(7)), None);
        // The request asks for the end itself.
        assert!(agreement.questions(&request(5, 99)).is_empty());
    }
}
