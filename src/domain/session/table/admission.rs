//! Whether a numbered command may be applied: the one order of checks that makes a session's
//! commands apply exactly once and in order.

use super::SessionTable;
use crate::id::{Index, Origin};
use crate::outcome::{Outcome, Rejection};
use crate::session::answered::RequestStatus;

/// What to do with a numbered command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It is the next command: apply it.
    Apply,
    /// It is void, but uses its number.
    Spend(Rejection),
    /// It was applied before, with this answer.
    Repeat(Index, Outcome),
    /// It is void and its number stays open, or has been used before.
    Void(Rejection),
}

/// Checks a command's origin; changes nothing. `rights_version`: how often the permissions of roles have changed.
pub(crate) fn admit(sessions: &SessionTable, origin: &Origin, rights_version: u32) -> Admission {
    let Some(session) = sessions.get(origin.session) else {
        return Admission::Void(Rejection::NoSuchSession);
    };
    if origin.epoch != session.epoch() {
        return Admission::Void(Rejection::StaleEpoch);
    }
    match session.answered().status(origin.request) {
        RequestStatus::Repeat(index, outcome) => Admission::Repeat(index, outcome),
        RequestStatus::Forgotten => Admission::Void(Rejection::Forgotten),
        RequestStatus::Gap => Admission::Void(Rejection::Gap),
        RequestStatus::Next
            if origin.role_version != session.role_version().wrapping_add(rights_version) =>
        {
            Admission::Spend(Rejection::StaleRoles)
        }
        RequestStatus::Next => Admission::Apply,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::apply::fixture::{Fixture, ONE, TWO, plain, update};
    use crate::id::SessionId;
    use crate::limits;
    use crate::machine::Answered;
    use crate::topic::specification::TopicType;

    #[test]
    fn a_repeat_has_the_first_answer_and_no_effects() {
        let mut fixture = Fixture::new();
        let topic = fixture.add("a", plain(TopicType::String));
        let origin = fixture.origin(ONE);
        let command = update(topic, "one").encode();
        let (first, effects) = fixture.propose(origin, command.clone());
        assert_eq!(effects.len(), 1);
        fixture.send(TWO, update(topic, "two"));
        let (again, effects) = fixture.propose(origin, command);
        assert_eq!((again, effects), (first, vec![]));
        assert_eq!(fixture.text(topic).as_deref(), Some("two"));
    }

    #[test]
    fn the_order_of_checks() {
        let mut fixture = Fixture::new();
        let topic = fixture.add("a", plain(TopicType::String));
        let next = fixture.origin(ONE);
        let rejected = |reason| Outcome::Rejected(reason);
        let unknown = Origin { session: SessionId(9), epoch: 9, ..next };
        let stale = Origin { epoch: 0, role_version: 9, ..next };
        let gap = Origin { request: next.request + 1, role_version: 9, ..next };
        for (origin, reason) in [
            (unknown, Rejection::NoSuchSession),
            (stale, Rejection::StaleEpoch),
            (Origin { request: 1, ..stale }, Rejection::StaleEpoch),
            (gap, Rejection::Gap),
            (Origin { request: u64::MAX, ..next }, Rejection::Gap),
            (Origin { request: 0, ..next }, Rejection::Forgotten),
        ] {
            let (answered, _) = fixture.propose(origin, update(topic, "x").encode());
            assert_eq!(answered.outcome, rejected(reason), "{origin:?}");
            assert_eq!(fixture.origin(ONE), next, "the number stays open");
        }
        // A repeat is answered before roles are checked. A command whose rights were revoked uses
        // its number.
        let (answered, _) = fixture
            .propose(Origin { request: 1, role_version: 9, ..next }, update(topic, "x").encode());
        assert!(matches!(answered.outcome, Outcome::Topic { created: true, .. }));
        let (answered, _) =
            fixture.propose(Origin { role_version: 9, ..next }, update(topic, "x").encode());
        assert_eq!(answered.outcome, rejected(Rejection::StaleRoles));
        assert_eq!(fixture.text(topic), None);
        assert_eq!(fixture.origin(ONE).request, next.request + 1);
        let (again, _) = fixture.propose(next, update(topic, "x").encode());
        assert_eq!(again, Answered { origin: next, ..answered }, "void for good");
    }

    #[test]
    fn bytes_that_are_no_command_use_the_number() {
        let mut fixture = Fixture::new();
        for (bytes, reason) in [
            (&b""[..], Rejection::Undecodable),
            (b"\xff\x00", Rejection::Undecodable),
            (b"\x80\x00\x01\x00\x63\x00", Rejection::Undecodable),
            (b"\x03\x01\x02\x00//", Rejection::InvalidPath),
        ] {
            let origin = fixture.origin(ONE);
            let (answered, _) = fixture.propose(origin, Bytes::from_static(bytes));
            assert_eq!(answered.outcome, Outcome::Rejected(reason));
            assert_eq!(fixture.origin(ONE).request, origin.request + 1);
        }
        let (answered, _) = fixture.propose(Origin::default(), Bytes::new());
        assert_eq!(answered.outcome, Outcome::Rejected(Rejection::Undecodable));
    }

    #[test]
    fn answers_are_dropped_on_the_clients_word_and_at_the_bound() {
        let mut fixture = Fixture::new();
        let topic = fixture.add("a", plain(TopicType::String));
        let kept = |fixture: &Fixture| fixture.machine.session(ONE).unwrap().answered().len();
        for text in ["1", "2", "3"] {
            fixture.send(ONE, update(topic, text));
        }
        assert_eq!(kept(&fixture), 4);
        let origin = Origin { answered_below: 4, ..fixture.origin(ONE) };
        fixture.propose(origin, update(topic, "4").encode());
        assert_eq!(kept(&fixture), 2, "requests 4 and 5");
        let ask = |fixture: &mut Fixture, request| {
            let origin = Origin { request, ..fixture.origin(ONE) };
            fixture.propose(origin, update(topic, "x").encode()).0.outcome
        };
        assert_eq!(ask(&mut fixture, 3), Outcome::Rejected(Rejection::Forgotten));
        assert_eq!(ask(&mut fixture, 4), Outcome::Done);
        // An acknowledgement beyond the last answer drops only answers that exist.
        let origin = Origin { answered_below: u64::MAX, ..fixture.origin(ONE) };
        fixture.propose(origin, update(topic, "5").encode());
        assert_eq!(kept(&fixture), 1);

        let many = limits::SESSION_IN_FLIGHT_MAX + 10;
        fixture.send_all(ONE, (0..many).map(|i| update(topic, &i.to_string())));
        assert_eq!(kept(&fixture), limits::SESSION_IN_FLIGHT_MAX + 1);
        let last = fixture.machine.session(ONE).unwrap().answered().last();
        let oldest = last - limits::SESSION_IN_FLIGHT_MAX as u64;
        assert_eq!(ask(&mut fixture, oldest), Outcome::Done);
        assert_eq!(ask(&mut fixture, oldest - 1), Outcome::Rejected(Rejection::Forgotten));
    }
}
