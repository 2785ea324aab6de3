//! The command `AcquireLock`.

use quorate_domain::command::{
    AcquireLock, CloseSession, Command, DetachSession, ReleaseLock, SetByPath, SetTopic,
};
use quorate_domain::constraint::Constraint;
use quorate_domain::effect::{CloseReason, Effect};
use quorate_domain::id::{Index, SessionId};
use quorate_domain::limits;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::locks::LockScope;
use quorate_domain::topic::specification::TopicType;

use crate::machine::fixture::{Fixture, ONE, TWO, claim, open, path, plain, string, update};

const THREE: SessionId = SessionId(3);

fn acquire(name: &str, scope: LockScope) -> Command {
    Command::AcquireLock(AcquireLock { name: path(name), scope, wait: true })
}

fn release(name: &str) -> Command {
    Command::ReleaseLock(ReleaseLock { name: path(name), request: None })
}

/// Sends a request for a lock; gives the sequence if the session holds it.
fn asks(fixture: &mut Fixture, session: SessionId, command: Command) -> Option<Index> {
    let (outcome, effects) = fixture.send(session, command);
    assert_eq!(effects, []);
    let Outcome::Lock { sequence } = outcome else { panic!("{outcome:?}") };
    sequence
}

fn passed(effects: &[Effect]) -> Vec<SessionId> {
    let passed = effects.iter().filter_map(|effect| match effect {
        Effect::LockPassed { session, .. } => Some(*session),
        _ => None,
    });
    passed.collect()
}

#[test]
fn it_is_passed_on_in_order_with_rising_sequences() {
    let mut fixture = Fixture::new();
    fixture.cluster(open(THREE));
    let lock = || acquire("l", LockScope::Session);
    let first = asks(&mut fixture, ONE, lock()).unwrap();
    assert_eq!(asks(&mut fixture, ONE, lock()), Some(first), "the same again");
    for waits in [TWO, THREE, TWO] {
        assert_eq!(asks(&mut fixture, waits, lock()), None);
    }
    let (outcome, effects) = fixture.send(ONE, release("l"));
    assert_eq!((outcome, passed(&effects)), (Outcome::Done, vec![TWO]));
    let second = fixture.machine.sessions().locks().get("l").unwrap().sequence;
    assert!(second > first);
    assert_eq!(fixture.send(ONE, release("l")), (Outcome::Unchanged, vec![]));
    let close = CloseSession { session: TWO, reason: CloseReason::ByClient };
    let (_, effects) = fixture.cluster(Command::CloseSession(close));
    assert_eq!(passed(&effects), [THREE]);
    assert_eq!(fixture.send(THREE, release("l")).0, Outcome::Done);
    assert!(fixture.machine.sessions().locks().get("l").is_none());
}

#[test]
fn those_whose_clients_are_gone_are_passed_over_and_keep_their_places() {
    for (level, expected) in [(FeatureLevel(5), [ONE, THREE]), (FeatureLevel(6), [THREE, ONE])] {
        let mut fixture = Fixture::of_level(level);
        fixture.cluster(open(THREE));
        for session in [TWO, ONE, THREE] {
            asks(&mut fixture, session, acquire("l", LockScope::Session));
        }
        fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
        assert_eq!(passed(&fixture.send(TWO, release("l")).1), [expected[0]], "{level:?}");
        fixture.cluster(claim(2));
        let again = fixture.send(expected[0], release("l"));
        assert_eq!(passed(&again.1), [expected[1]], "{level:?}");
    }
}

#[test]
fn a_lock_for_which_only_those_wait_who_are_gone_goes_to_the_first_of_them() {
    let mut fixture = Fixture::new();
    fixture.cluster(open(THREE));
    for session in [TWO, ONE] {
        asks(&mut fixture, session, acquire("l", LockScope::Session));
    }
    fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
    assert_eq!(passed(&fixture.send(TWO, release("l")).1), [ONE]);
    assert_eq!(asks(&mut fixture, THREE, acquire("l", LockScope::Session)), None);
    assert!(fixture.machine.sessions().is_awaited(THREE));
    assert!(!fixture.machine.sessions().is_awaited(ONE), "it holds the lock");
    assert!(!fixture.machine.sessions().is_awaited(TWO));
    asks(&mut fixture, TWO, acquire("authenticator:staff", LockScope::Connection));
    assert!(fixture.machine.sessions().is_awaited(TWO), "log-ins wait for it");
}

#[test]
fn an_exclusive_writer_is_the_only_one_at_and_below_its_branch() {
    let mut fixture = Fixture::new();
    let topics = ["a", "a/b", "a/b/c", "a/bc", "a/b!"];
    let ids = topics.map(|topic| fixture.add(topic, plain(TopicType::String)));
    let lock = || acquire("writer:a/b", LockScope::Session);
    let sequence = asks(&mut fixture, ONE, lock()).unwrap();
    let refused = Outcome::Rejected(Rejection::ExclusiveWriter);
    for (topic, (id, is_free)) in
        topics.into_iter().zip(ids.into_iter().zip([true, false, false, true, true]))
    {
        let set = Command::SetByPath(SetByPath { path: path(topic), value: string("two") });
        for command in [update(id, "one"), set] {
            let outcome = fixture.send(TWO, command.clone()).0;
            assert_eq!(outcome != refused, is_free, "{topic}: {outcome:?}");
            assert_ne!(fixture.send(ONE, command).0, refused, "{topic}");
        }
    }
    // An update under the lock comes on behalf of its holder.
    let set = |constraint| {
        let (path, value) = (path("a/b/c"), string("three"));
        Command::SetTopic(SetTopic { path, specification: None, constraint, value })
    };
    let locked = |sequence| Constraint::locked(path("writer:a/b"), sequence);
    assert_eq!(fixture.send(TWO, set(Constraint::unconstrained())).0, refused);
    assert_eq!(fixture.send(TWO, set(locked(Index(sequence.0 + 1)))).0, refused);
    assert!(matches!(fixture.send(TWO, set(locked(sequence))).0, Outcome::Topic { .. }));

    // The next in order writes when the first one's session has ended.
    assert_eq!(asks(&mut fixture, TWO, lock()), None);
    let close = CloseSession { session: ONE, reason: CloseReason::Expired };
    assert_eq!(passed(&fixture.cluster(Command::CloseSession(close)).1), [TWO]);
    assert_eq!(fixture.send(TWO, update(ids[1], "four")).0, Outcome::Done);
}

#[test]
fn branches_with_exclusive_writers_do_not_overlap() {
    let mut fixture = Fixture::new();
    asks(&mut fixture, ONE, acquire("writer:a/b", LockScope::Session)).unwrap();
    for session in [ONE, TWO] {
        for (name, reason) in [
            ("writer:a", Rejection::OverlappingWriter),
            ("writer:a/b/c/d", Rejection::OverlappingWriter),
            ("writer:", Rejection::InvalidPath),
            ("writer:/a", Rejection::InvalidPath),
        ] {
            let outcome = fixture.send(session, acquire(name, LockScope::Session)).0;
            assert_eq!(outcome, Outcome::Rejected(reason), "{name}");
        }
    }
    for name in ["writer:a/bc", "writer:a/b!", "writer:b", "a"] {
        asks(&mut fixture, TWO, acquire(name, LockScope::Session)).unwrap();
    }
    fixture.send(ONE, release("writer:a/b"));
    fixture.send(TWO, release("writer:a/bc"));
    fixture.send(TWO, release("writer:a/b!"));
    asks(&mut fixture, TWO, acquire("writer:a", LockScope::Session)).unwrap();
}

#[test]
fn who_does_not_wait_has_no_place() {
    let mut fixture = Fixture::new();
    asks(&mut fixture, ONE, acquire("l", LockScope::Session)).unwrap();
    let name = path("l");
    let scope = LockScope::Session;
    let try_it = Command::AcquireLock(AcquireLock { name, scope, wait: false });
    assert_eq!(asks(&mut fixture, TWO, try_it.clone()), None);
    assert_eq!(passed(&fixture.send(ONE, release("l")).1), []);
    assert!(asks(&mut fixture, TWO, try_it).is_some());
}

#[test]
fn a_try_does_not_renew_the_request_of_a_place_that_waits() {
    let mut fixture = Fixture::new();
    asks(&mut fixture, ONE, acquire("l", LockScope::Session)).unwrap();
    let waits = fixture.origin(TWO).request;
    asks(&mut fixture, TWO, acquire("l", LockScope::Session));
    let (name, scope) = (path("l"), LockScope::Session);
    let try_it = Command::AcquireLock(AcquireLock { name, scope, wait: false });
    assert_eq!(asks(&mut fixture, TWO, try_it), None);
    let place = *fixture.machine.sessions().locks().place_of(TWO, "l").unwrap();
    assert_eq!(place.request, waits);
}

#[test]
fn a_session_whose_client_is_gone_gets_nothing_for_the_time_of_a_connection() {
    let mut fixture = Fixture::new();
    fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
    assert_eq!(asks(&mut fixture, ONE, acquire("l", LockScope::Connection)), None);
    assert!(fixture.machine.sessions().locks().get("l").is_none());
    assert!(asks(&mut fixture, ONE, acquire("l", LockScope::Session)).is_some());
}

#[test]
fn a_lost_connection_ends_what_was_for_its_time() {
    let detach = Command::DetachSession(DetachSession { session: ONE, epoch: 1 });
    for lost in [detach, claim(2)] {
        let mut fixture = Fixture::new();
        asks(&mut fixture, ONE, acquire("short", LockScope::Connection)).unwrap();
        asks(&mut fixture, ONE, acquire("long", LockScope::Session)).unwrap();
        // The shorter scope counts.
        asks(&mut fixture, ONE, acquire("both", LockScope::Session)).unwrap();
        asks(&mut fixture, ONE, acquire("both", LockScope::Connection)).unwrap();
        for name in ["short", "long", "both"] {
            assert_eq!(asks(&mut fixture, TWO, acquire(name, LockScope::Session)), None);
        }
        assert_eq!(passed(&fixture.cluster(lost).1), [TWO, TWO]);
        let locks = fixture.machine.sessions().locks();
        assert_eq!(locks.get("long").unwrap().holder.session, ONE);
        assert_eq!(locks.get("short").unwrap().holder.session, TWO);
    }
}

#[test]
fn those_who_wait_for_a_lock_are_bounded() {
    let mut fixture = Fixture::new();
    let others = 10..10 + limits::LOCK_WAITERS_MAX as u64;
    fixture.send_all(SessionId::CLUSTER, others.clone().map(|id| open(SessionId(id))));
    asks(&mut fixture, ONE, acquire("l", LockScope::Session)).unwrap();
    for session in others {
        fixture.send_all(SessionId(session), [acquire("l", LockScope::Session)]);
    }
    let (outcome, _) = fixture.send(TWO, acquire("l", LockScope::Session));
    assert_eq!(outcome, Outcome::Rejected(Rejection::TooMany));
    let (_, effects) = fixture.send(ONE, release("l"));
    assert_eq!(passed(&effects), [SessionId(10)]);
    assert_eq!(asks(&mut fixture, TWO, acquire("l", LockScope::Session)), None);
}

#[test]
fn the_locks_of_a_session_are_bounded() {
    let mut fixture = Fixture::new();
    for number in 0..limits::LOCKS_MAX {
        asks(&mut fixture, ONE, acquire(&number.to_string(), LockScope::Session)).unwrap();
    }
    let bytes = fixture.machine.session(ONE).unwrap().usage().bytes;
    let (outcome, _) = fixture.send(ONE, acquire("more", LockScope::Session));
    assert_eq!(outcome, Outcome::Rejected(Rejection::TooMany));
    assert!(asks(&mut fixture, ONE, acquire("0", LockScope::Session)).is_some());
    fixture.send(ONE, release("0"));
    assert!(fixture.machine.session(ONE).unwrap().usage().bytes < bytes);
    assert!(asks(&mut fixture, ONE, acquire("more", LockScope::Session)).is_some());
}
