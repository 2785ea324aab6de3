//! The numbered requests of one connection: what may come next, what waits, what follows an answer.
//!
//! Pure. Numbers are consecutive; after a shed number the client begins again there, and what it had sent
//! after it is ignored until then.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::session::request::translate::InvalidRequest;
use quorate_domain::command::Command;
use quorate_domain::command::target::Target;
use quorate_domain::id::{SessionId, TopicId};
use quorate_domain::limits::SESSION_IN_FLIGHT_MAX;
use quorate_domain::outcome::Rejection;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;

/// The room for topics of unanswered requests that an idle connection keeps.
const IDLE_TOPICS: usize = 4;

/// What to do with a request that has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Take it.
    Take,
    /// It follows a number that was shed: the client sends it again.
    Skip,
    /// It follows a shed number by more than a client may have unanswered: the client ignores that
    /// requests were shed, and breaks the protocol.
    IgnoredShed,
    /// A number before it is missing: the client breaks the protocol.
    Gap {
        /// What should have come.
        expected: u64,
    },
}

/// The requests of one connection.
#[derive(Debug)]
pub(crate) struct RequestWindow {
    /// The lowest number that has not come on this connection; none before the first.
    next: Option<u64>,
    /// The highest number applied when the connection began.
    applied_before: u64,
    shed: Option<u64>,
    answered_below: u64,
    /// The highest number that has been answered on this connection, or that was answered before it.
    answered: Option<u64>,
    /// Numbers whose answer needs more than a code.
    notes: BTreeMap<u64, Note>,
    /// The topics of unanswered requests, by rising number. An outcome does not name its topic.
    topics: VecDeque<(u64, NamedTopic)>,
}

/// The topic of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NamedTopic {
    Id(TopicId, TopicType),
    /// With the type of the value that is written, if there is one.
    Path(TopicPath, Option<TopicType>),
}

impl NamedTopic {
    /// None if the command does not name one topic.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        match command.target() {
            Target::Id(id, value) => Some(Self::Id(id, value.value_type)),
            Target::Path(path, access) => {
                Some(Self::Path(path.clone(), access.value().map(|it| it.value_type)))
            }
            Target::Selector(_) | Target::Copies(_) | Target::Steps(_) | Target::Nothing => None,
        }
    }

    /// The type of the value that is written.
    pub(crate) fn value_type(&self) -> Option<TopicType> {
        match *self {
            Self::Id(_, value_type) => Some(value_type),
            Self::Path(_, value_type) => value_type,
        }
    }
}

/// What is remembered of a request until its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Note {
    /// It was refused by this node; the answer has the text.
    InvalidRequest(InvalidRequest),
    /// It changes the session's interest, and may select topics that are missing.
    ChangesInterest(Option<Selected>),
    /// It selects topics for other sessions.
    SelectsForOthers(Selected),
    /// It asks for this lock, which protects topics.
    AsksForTopics(String),
    /// If the log refuses it for this reason, the answer has the text.
    Explained(Rejection, String),
    /// It is this encoded transaction, which has the path of a step that fails.
    Transaction(Bytes),
    /// It applies this JSON patch, which has the operation that fails.
    Patch(Bytes),
}

/// Topics that a command selects, for handlers of missing topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selected {
    /// For these sessions; empty: for the one that sent the command.
    pub(crate) sessions: Vec<SessionId>,
    pub(crate) selector: String,
}

impl RequestWindow {
    /// A connection that begins when the session's requests up to `applied` have been applied.
    #[must_use]
    pub(crate) fn new(applied: u64) -> Self {
        Self {
            next: None,
            applied_before: applied,
            shed: None,
            answered_below: 0,
            answered: None,
            notes: BTreeMap::new(),
            topics: VecDeque::new(),
        }
    }

    /// A request of this number has come.
    pub(crate) fn admit(&mut self, request: u64) -> Admission {
        if let Some(shed) = self.shed {
            if request > shed {
                let is_on_its_way = request - shed <= SESSION_IN_FLIGHT_MAX as u64;
                return if is_on_its_way { Admission::Skip } else { Admission::IgnoredShed };
            }
            self.shed = None;
            self.next = Some(request + 1);
            return Admission::Take;
        }
        let expected = self.next.unwrap_or(self.applied_before + 1);
        if request == 0 || request > expected {
            return Admission::Gap { expected };
        }
        // A lower number is a request that is sent again; it is answered from the session's ring.
        if self.next.is_none() {
            self.answered = Some(request - 1);
        }
        if self.next.is_none() || request == expected {
            self.next = Some(request + 1);
        }
        Admission::Take
    }

    /// A request that may come next would be one more than `in_flight` without an answer.
    #[must_use]
    pub(crate) fn is_over(&self, request: u64, in_flight: usize) -> bool {
        self.answered.is_some_and(|answered| request.saturating_sub(answered) > in_flight as u64)
    }

    /// The node has answered this request.
    pub(crate) fn answer(&mut self, request: u64) {
        self.answered = self.answered.max(Some(request));
    }

    /// This number and all above it are not taken. False: the client has been notified of a lower one,
    /// and begins again there.
    pub(crate) fn shed_from(&mut self, request: u64) -> bool {
        if self.shed.is_some_and(|shed| shed <= request) {
            return false;
        }
        self.shed = Some(request);
        self.notes.split_off(&request);
        self.topics.retain(|(number, _)| *number < request);
        true
    }

    /// The client holds every answer below this number.
    pub(crate) fn answered(&mut self, below: u64) {
        self.answered_below = self.answered_below.max(below);
    }

    /// The number below which the client holds every answer.
    #[must_use]
    pub(crate) fn answered_below(&self) -> u64 {
        self.answered_below
    }

    /// Remembers something until the answer.
    pub(crate) fn note(&mut self, request: u64, note: Note) {
        self.notes.insert(request, note);
    }

    /// Remembers the topic of a request until the answer. A request that is sent again adds nothing.
    pub(crate) fn note_topic(&mut self, request: u64, topic: NamedTopic) {
        if self.topics.back().is_none_or(|(last, _)| *last < request) {
            self.topics.push_back((request, topic));
        }
    }

    /// The topic of a request, when the answer has come. Answers come in order, so earlier topics are forgotten.
    pub(crate) fn take_topic(&mut self, request: u64) -> Option<NamedTopic> {
        let mut taken = None;
        while self.topics.front().is_some_and(|(number, _)| *number <= request) {
            taken = self.topics.pop_front();
        }
        if self.topics.is_empty() {
            self.topics.shrink_to(IDLE_TOPICS);
        }
        taken.filter(|(number, _)| *number == request).map(|(_, topic)| topic)
    }

    /// What was remembered, when the answer has come.
    pub(crate) fn take_note(&mut self, request: u64) -> Option<Note> {
        let note = self.notes.remove(&request)?;
        if self.notes.is_empty() {
            // An empty map keeps its last node.
            self.notes = BTreeMap::new();
        }
        Some(note)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_consecutive() {
        let mut requests = RequestWindow::new(0);
        assert_eq!(requests.admit(2), Admission::Gap { expected: 1 });
        assert_eq!(requests.admit(0), Admission::Gap { expected: 1 });
        assert_eq!(requests.admit(1), Admission::Take);
        assert_eq!(requests.admit(2), Admission::Take);
        assert_eq!(requests.admit(4), Admission::Gap { expected: 3 });
        // Sent again, and the next one.
        assert_eq!(requests.admit(1), Admission::Take);
        assert_eq!(requests.admit(3), Admission::Take);
    }

    #[test]
    fn a_resumed_session_may_begin_below_what_was_applied() {
        let mut requests = RequestWindow::new(10);
        assert_eq!(requests.admit(12), Admission::Gap { expected: 11 });
        assert_eq!(requests.admit(7), Admission::Take);
        assert_eq!(requests.admit(8), Admission::Take);
        assert_eq!(requests.admit(10), Admission::Gap { expected: 9 });
        assert_eq!(RequestWindow::new(10).admit(11), Admission::Take);
    }

    #[test]
    fn requests_without_an_answer_are_counted() {
        let mut requests = RequestWindow::new(10);
        for request in 8..=11 {
            assert_eq!(requests.admit(request), Admission::Take);
            assert_eq!(requests.is_over(request, 3), request == 11, "{request}");
        }
        requests.answer(8);
        assert!(!requests.is_over(11, 3) && requests.is_over(12, 3));
    }

    #[test]
    fn what_follows_a_shed_number_is_ignored() {
        let mut requests = RequestWindow::new(0);
        for request in 1..=3 {
            assert_eq!(requests.admit(request), Admission::Take);
            requests.note(request, Note::ChangesInterest(None));
        }
        assert!(requests.shed_from(2));
        assert_eq!(requests.take_note(3), None);
        assert!(requests.take_note(1).is_some());
        assert_eq!(requests.admit(4), Admission::Skip);
        assert_eq!(requests.admit(3), Admission::Skip);
        let last = 2 + SESSION_IN_FLIGHT_MAX as u64;
        assert_eq!(requests.admit(last), Admission::Skip);
        assert_eq!(requests.admit(last + 1), Admission::IgnoredShed);
        assert_eq!(requests.admit(2), Admission::Take);
        assert_eq!(requests.admit(3), Admission::Take);
        assert!(requests.shed_from(2) && !requests.shed_from(3));
        assert_eq!(requests.admit(3), Admission::Skip, "the lowest one counts");
        requests.answered(2);
        requests.answered(1);
        assert_eq!(requests.answered_below(), 2);
    }
}
