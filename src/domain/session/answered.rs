//! The answers that a session can request again, so that a command sent twice is applied once.

use std::sync::Arc;

use imbl::Vector;

use crate::hash::{ItemKind, digest, item};
use crate::id::{Index, SessionId};
use crate::limits;
use crate::outcome::{Outcome, Rejection};

/// Answers that are kept at most: all that may be in flight, and one more.
pub const ANSWERS_MAX: usize = limits::SESSION_IN_FLIGHT_MAX + 1;

/// Estimated memory of a kept answer, in bytes.
const ANSWER_BYTES: usize = 32;
/// Estimated additional memory of an answer with details, in bytes, without its path.
const DETAIL_BYTES: usize = 64;

/// The most answers in a list, which each clone of a session copies.
const LISTED_MAX: usize = 16;

/// A session's last request number and the newest answers, without a gap up to it.
#[derive(Debug, Clone, Default)]
pub struct AnsweredRing {
    last: u64,
    answers: Answers,
    /// Estimated memory of the answers' details, in bytes.
    detail_bytes: usize,
}

/// Answers, oldest first.
#[derive(Debug, Clone)]
enum Answers {
    /// Most sessions have a few, and the smallest chunk of a vector would take 1.5 KiB.
    Listed(Vec<Answer>),
    /// More than half of [`LISTED_MAX`].
    Chunked(Box<Vector<Answer>>),
}

/// One kept answer. Its request number is its place in the ring.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Answer {
    index: Index,
    outcome: Kept,
}

/// An outcome in compact form: nearly all are one of the first three.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Kept {
    Done,
    Unchanged,
    Rejected(Rejection),
    Other(Arc<Outcome>),
}

/// The relation of a request number to the ring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestStatus {
    /// It is the next.
    Next,
    /// It was applied at this index, with this outcome.
    Repeat(Index, Outcome),
    /// It was applied; its answer is no longer kept.
    Forgotten,
    /// A number before it is missing.
    Gap,
}

impl AnsweredRing {
    /// A ring to be filled from a snapshot.
    pub(crate) fn restored(last: u64) -> Self {
        Self { last, ..Self::default() }
    }

    /// Adds a kept answer while a snapshot is read; oldest first.
    pub(crate) fn restore(&mut self, index: Index, outcome: Outcome) {
        self.keep(Answer { index, outcome: Kept::new(outcome) });
    }

    fn keep(&mut self, answer: Answer) {
        self.detail_bytes += answer.detail_bytes();
        self.answers.push_back(answer);
    }

    /// Estimated memory of the answers without their details, in bytes.
    pub(super) fn word_bytes(&self) -> usize {
        self.answers.len() * ANSWER_BYTES
    }

    /// Estimated memory of the answers' details, in bytes.
    pub(crate) fn detail_bytes(&self) -> usize {
        self.detail_bytes
    }

    /// The last request number that was applied; zero before the first.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }

    /// How many answers are kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.answers.len()
    }

    /// Whether none is kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The kept answers, oldest first: request number, index, outcome.
    pub fn iter(&self) -> impl Iterator<Item = (u64, Index, Outcome)> {
        let first = self.first();
        self.answers
            .iter()
            .zip(first..)
            .map(|(answer, request)| (request, answer.index, answer.outcome.outcome()))
    }

    /// The relation of a request number to the kept answers.
    pub(crate) fn status(&self, request: u64) -> RequestStatus {
        if request > self.last {
            return if request - 1 == self.last { RequestStatus::Next } else { RequestStatus::Gap };
        }
        let kept = request
            .checked_sub(self.first())
            .and_then(|place| self.answers.get(usize::try_from(place).ok()?));
        kept.map_or(RequestStatus::Forgotten, |answer| {
            RequestStatus::Repeat(answer.index, answer.outcome.outcome())
        })
    }

    /// Keeps the answer to the next request, and drops answers that the client has acknowledged or
    /// that exceed the bound. `change` is called for each item that is added to (true) or removed
    /// from (false) the state hash.
    pub(crate) fn push(
        &mut self,
        session: SessionId,
        index: Index,
        outcome: &Outcome,
        answered_below: u64,
        mut change: impl FnMut(u64, bool),
    ) {
        change(self.progress_item(session), false);
        self.last += 1;
        change(self.progress_item(session), true);
        // The client cannot hold the answer that is produced here, whatever it acknowledges.
        let keep_from = answered_below.min(self.last);
        // Older answers leave first, so that a full list seldom has to grow.
        let mut request = self.first().saturating_sub(1);
        while request < keep_from || self.answers.len() >= ANSWERS_MAX {
            let Some(answer) = self.answers.pop_front() else { break };
            self.detail_bytes -= answer.detail_bytes();
            change(answer.item(session, request), false);
            request += 1;
        }
        let answer = Answer { index, outcome: Kept::new(outcome.clone()) };
        change(answer.item(session, self.last), true);
        self.keep(answer);
        self.answers.shrink();
    }

    /// The items of the state hash.
    pub(super) fn items(&self, session: SessionId) -> impl Iterator<Item = u64> {
        let answers = self.answers.iter().zip(self.first()..);
        let answers = answers.map(move |(answer, request)| answer.item(session, request));
        std::iter::once(self.progress_item(session)).chain(answers)
    }

    /// The request number of the oldest kept answer.
    fn first(&self) -> u64 {
        (self.last + 1).saturating_sub(self.answers.len() as u64)
    }

    fn progress_item(&self, session: SessionId) -> u64 {
        item(ItemKind::Progress, [session.0, self.last])
    }
}

impl Default for Answers {
    fn default() -> Self {
        Self::Listed(Vec::new())
    }
}

impl Answers {
    fn len(&self) -> usize {
        match self {
            Self::Listed(listed) => listed.len(),
            Self::Chunked(chunked) => chunked.len(),
        }
    }

    fn get(&self, place: usize) -> Option<&Answer> {
        match self {
            Self::Listed(listed) => listed.get(place),
            Self::Chunked(chunked) => chunked.get(place),
        }
    }

    fn iter(&self) -> impl Iterator<Item = &Answer> {
        (0..).map_while(|place| self.get(place))
    }

    fn push_back(&mut self, answer: Answer) {
        match self {
            Self::Listed(listed) if listed.len() < LISTED_MAX => {
                listed.reserve_exact(1);
                listed.push(answer);
            }
            Self::Listed(listed) => {
                *self = Self::Chunked(Box::new(listed.drain(..).chain([answer]).collect()));
            }
            Self::Chunked(chunked) => chunked.push_back(answer),
        }
    }

    fn pop_front(&mut self) -> Option<Answer> {
        match self {
            Self::Listed(listed) => (!listed.is_empty()).then(|| listed.remove(0)),
            Self::Chunked(chunked) => chunked.pop_front(),
        }
    }

    /// Returns to a list when few are left.
    fn shrink(&mut self) {
        if let Self::Chunked(chunked) = self
            && chunked.len() <= LISTED_MAX / 2
        {
            *self = Self::Listed(chunked.iter().cloned().collect());
        }
    }
}

impl Answer {
    fn detail_bytes(&self) -> usize {
        match &self.outcome {
            Kept::Done | Kept::Unchanged | Kept::Rejected(_) => 0,
            Kept::Other(outcome) => match &**outcome {
                Outcome::Removed { next: Some(path), .. } => DETAIL_BYTES + path.as_str().len(),
                _ => DETAIL_BYTES,
            },
        }
    }

    fn item(&self, session: SessionId, request: u64) -> u64 {
        let (tag, word) = match &self.outcome {
            Kept::Done => (0, 0),
            Kept::Unchanged => (1, 0),
            Kept::Rejected(reason) => (2, u64::from(reason.code())),
            Kept::Other(outcome) => (3, digest(&outcome.encode())),
        };
        item(ItemKind::Answer, [session.0, request, self.index.0, tag, word])
    }
}

impl Kept {
    fn new(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done => Self::Done,
            Outcome::Unchanged => Self::Unchanged,
            Outcome::Rejected(reason) => Self::Rejected(reason),
            other => Self::Other(Arc::new(other)),
        }
    }

    fn outcome(&self) -> Outcome {
        match self {
            Self::Done => Outcome::Done,
            Self::Unchanged => Outcome::Unchanged,
            Self::Rejected(reason) => Outcome::Rejected(*reason),
            Self::Other(outcome) => Outcome::clone(outcome),
        }
    }
}
