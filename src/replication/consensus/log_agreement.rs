//! How far a follower's log agrees with the log of a new leader.
//!
//! The library first probes whether the follower holds everything from before the leader's term. If not, it searches by
//! halving: one request after the other, a dozen for a long log, and nothing is committed until the last is answered. But a
//! follower nearly always lacks only what was on its way. So questions for the entries shortly before are sent together with
//! the probe, and their answers give the library a hint where to continue.
//!
//! A follower that was away during the probe gets the search by halving. Then the leader asks for the end of the log first, as
//! in the Raft paper (Ongaro and Ousterhout, §5.3), and answers the library's next requests itself.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, ConflictHint};
use quorate_storage::Log;

use crate::consensus::raft_types::{LogId, Types, log_id};

/// Consecutive requests without entries, for a follower that lacks purged ones, after which its stream is ended.
const EMPTY_REQUESTS_MAX: u32 = 8;
/// How many entries before the leader's term each question ends. All are sent at once, the oldest first: a follower ends the
/// lane with its first negative answer.
const LAGS: [u64; 6] = [4_096, 1_024, 256, 64, 16, 0];
/// How many entries before the library's probe the first question ends. The distance halves with each further question, so
/// that fewer entries are sent needlessly than the follower lacks.
const PROBE_LAG_MAX: u64 = 4_096;

/// The library's first probe of a term, and the answers to the questions before it.
#[derive(Debug)]
pub(super) struct TailProbe {
    /// The entry that the probe follows.
    previous: LogId,
    unanswered_questions: usize,
    /// The entry of the newest positive answer.
    held: Option<LogId>,
}

impl TailProbe {
    /// Takes the follower's next answer; gives the answer to the probe once that is known.
    pub(super) fn answered(&mut self, answer: AppendResult<Types>) -> Option<AppendResult<Types>> {
        match answer {
            Ok(held) if self.unanswered_questions > 0 => {
                self.unanswered_questions -= 1;
                self.held = held;
                None
            }
            // A log that lacks an earlier entry lacks the probe's too.
            Err(AppendError::Conflict { .. }) => {
                let hint = self.held.map(|held| ConflictHint::new(vec![held]));
                Some(Err(AppendError::Conflict { log_id: self.previous, hint }))
            }
            Ok(_) | Err(AppendError::HigherVote(_)) => Some(answer),
        }
    }
}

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

    /// If `request` is the first of its term and follows all entries of earlier terms: the questions to send right before it.
    pub(super) fn tail_probe(
        &mut self,
        request: &AppendEntriesRequest<Types>,
    ) -> Option<(Vec<AppendEntriesRequest<Types>>, TailProbe)> {
        let term = request.vote.leader_id.term;
        let previous = request.prev_log_id?;
        if term <= self.asked_in || request.entries.first()?.term() != term {
            return None;
        }
        self.begin(term);
        let lags = (0..=PROBE_LAG_MAX.ilog2()).map(|halvings| PROBE_LAG_MAX >> halvings);
        let indices = lags.filter_map(|lag| previous.index().checked_sub(lag));
        let questions: Vec<_> = indices.filter_map(|index| self.question(request, index)).collect();
        let probe = TailProbe { previous, unanswered_questions: questions.len(), held: None };
        Some((questions, probe))
    }

    fn begin(&mut self, term: u64) {
        self.asked_in = term;
        self.confirmed_by = None;
        self.answered_to = 0;
    }

    /// Asks the follower whether it holds this entry.
    fn question(
        &self,
        request: &AppendEntriesRequest<Types>,
        index: u64,
    ) -> Option<AppendEntriesRequest<Types>> {
        Some(AppendEntriesRequest {
            vote: request.vote,
            prev_log_id: Some(log_id(self.log.term_at(index)?, index)),
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        })
    }

    /// The questions to send before `request`, once in each term.
    pub(super) fn questions(
        &mut self,
        request: &AppendEntriesRequest<Types>,
    ) -> Vec<AppendEntriesRequest<Types>> {
        let term = request.vote.leader_id.term;
        if term <= self.asked_in || request.entries.is_empty() {
            return Vec::new();
        }
        self.begin(term);
        let Some((last, last_sent)) = self.last_before(term).zip(request.entries.last()) else {
            return Vec::new();
        };
        let question = |lag| {
            let index =
                last.index().checked_sub(lag).filter(|index| *index > last_sent.id().index())?;
            self.question(request, index)
        };
        LAGS.into_iter().filter_map(question).collect()
    }

    /// Takes the answer to a question from the follower's run `run`; none: the run is not known.
    pub(super) fn answered(&mut self, answer: &AppendResult<Types>, run: Option<u64>) {
        if let Ok(held) = answer {
            (self.last, self.confirmed_by) = (*held, run);
        }
    }

    /// The answer to a request whose entries the follower's run `run` holds already: the entry before them.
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
    fn the_questions_before_the_first_probe_show_where_the_followers_log_ends() {
        let disk = Arc::new(SimulatedDisk::new());
        let (log, _writer, _) = Log::open(disk, Path::new("log"), LogOptions::new(1, 2)).unwrap();
        let payload = bytes::Bytes::new;
        let record = |index| Record { kind: RecordKind::Blank, index, term: 1, payload: payload() };
        log.append((0..100).map(record).collect(), Box::new(|_| {})).unwrap();
        let entries = vec![Entry::new_blank(log_id(2, 100))];
        let first = AppendEntriesRequest { entries, ..request(2, 100) };
        // The answer that the library gets from a follower whose log ends there.
        let answer = |end: u64| {
            let mut agreement = LogAgreement::new(log.clone());
            assert!(agreement.tail_probe(&request(2, 50)).is_none(), "a search by halving");
            let (questions, mut probe) = agreement.tail_probe(&first).unwrap();
            assert!(agreement.tail_probe(&first).is_none(), "once in each term");
            questions.iter().chain([&first]).find_map(|request| {
                probe.answered(match request.prev_log_id.unwrap() {
                    previous if previous.index() <= end => Ok(request.last_log_id()),
                    log_id => Err(AppendError::Conflict { log_id, hint: None }),
                })
            })
        };
        let conflict = |held: Option<u64>| {
            let hint = held.map(|index| ConflictHint::new(vec![log_id(1, index)]));
            Some(Err(AppendError::Conflict { log_id: log_id(1, 99), hint }))
        };
        assert_eq!(answer(99), Some(Ok(Some(log_id(2, 100)))));
        assert_eq!(answer(98), conflict(Some(98)));
        assert_eq!(answer(90), conflict(Some(83)));
        assert_eq!(answer(20), conflict(None));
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
        agreement
            .answered(&Err(AppendError::Conflict { log_id: log_id(2, 83), hint: None }), Some(7));
        assert_eq!(agreement.answer(&request(4, 35), Some(7)), Some(log_id(1, 34)));
        assert_eq!(agreement.answer(&request(4, 36), Some(7)), None);
        // The request asks for the end itself.
        assert!(agreement.questions(&request(5, 99)).is_empty());
    }
}
