//! Connections of sessions as they come and go, and as their sessions change in the log.

use futures::FutureExt;

use super::*;
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::{CloseSession, Command, DetachSession, MoveSession, OpenSession};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::Origin;

const HERE: NodeId = NodeId(1);
const SESSION: SessionId = SessionId(7);

/// The state after these commands of the cluster's own, the first of which opens the session here.
fn state(then: &[Command]) -> Machine {
    let open = Command::OpenSession(OpenSession {
        session: SESSION,
        secret_hash: [0; 32],
        principal: String::new(),
        roles: Vec::new(),
        properties: std::collections::BTreeMap::new(),
        reconnect_timeout_ms: 60_000,
        host: HERE,
        incarnation: 1,
        seen: 0,
    });
    let commands = std::iter::once(&open).chain(then);
    let proposals = commands
        .map(|command| Proposal { origin: Origin::default(), command: command.encode() })
        .collect();
    let mut machine = Machine::new();
    let _ = machine.apply(1, &Payload { log_time_ms: 0, wall_time_ms: 0, proposals });
    machine
}

fn moved_to(host: NodeId) -> Command {
    let (secret_hash, next_secret_hash) = ([0; 32], [1; 32]);
    Command::MoveSession(MoveSession {
        session: SESSION,
        secret_hash,
        next_secret_hash,
        from_epoch: None,
        host,
        incarnation: 1,
    })
}

fn changed(session: SessionId, epoch: u32, change: SessionChange) -> ChangedSession {
    let state = state(&[]);
    let profile = state.session(SESSION).unwrap().profile().clone();
    ChangedSession { session, epoch, host: HERE, profile, change }
}

#[test]
fn a_script_can_read_the_numbers_of_calls() {
    for _ in 0..16 {
        let first = Registry::new(HERE).next_call.load(Ordering::Relaxed);
        assert!(first < 1 << 52, "{first}");
    }
}

#[tokio::test]
async fn a_later_connection_ends_the_earlier_one() {
    let registry = Arc::new(Registry::new(HERE));
    let first = registry.register(SESSION, 1).unwrap();
    assert!(registry.register(SESSION, 1).is_none());
    let second = registry.register(SESSION, 2).unwrap();
    assert_eq!(first.notices().next().await, Notice::Ended(Ending::taken_over()));
    drop(first);
    assert_eq!(registry.len(), 1);

    // A change about the connection that is registered already has no effect.
    let view = || state(&[moved_to(HERE)]);
    let moved = |epoch| changed(SESSION, epoch, SessionChange::Moved { from: NodeId(2) });
    registry.changed(&moved(2), view);
    registry.changed(&changed(SESSION, 2, SessionChange::Detached), view);
    // Nor has an earlier move.
    registry.changed(&moved(1), view);
    assert!(second.ended().is_none());
    registry.changed(&moved(3), view);
    assert_eq!(second.notices().next().await, Notice::Ended(Ending::taken_over()));
    drop(second);
    assert_eq!(registry.len(), 0);
}

#[test]
fn a_connection_that_ends_late_does_not_end_one_after_the_next() {
    let registry = Arc::new(Registry::new(HERE));
    let first = registry.register(SESSION, 1);
    drop(registry.register(SESSION, 2).unwrap());
    let third = registry.register(SESSION, 3).unwrap();
    drop(first);
    assert!(registry.has(SESSION) && third.ended().is_none());
}

#[tokio::test]
async fn the_end_of_a_session_ends_its_connection() {
    let registry = Arc::new(Registry::new(HERE));
    let view = || state(&[Command::DetachSession(DetachSession { session: SESSION, epoch: 1 })]);
    for (change, code) in [
        (SessionChange::Closed(CloseReason::Expired), ErrorCode::Expired),
        (SessionChange::Closed(CloseReason::ByController), ErrorCode::ClosedByController),
        (SessionChange::Detached, ErrorCode::Inquorate),
    ] {
        let registration = registry.register(SESSION, 1).unwrap();
        assert_eq!(registry.len(), 1);
        registry.changed(&changed(SessionId(8), 1, change.clone()), view);
        assert_eq!(registration.ended(), None);
        registry.changed(&changed(SESSION, 1, change), view);
        let ending = registration.ended().unwrap();
        assert_eq!((ending.code, ending.already_recorded), (code, true));
    }
    assert_eq!(registry.len(), 0);
}

#[tokio::test]
async fn a_connection_learns_that_the_roles_or_properties_have_changed() {
    let registry = Arc::new(Registry::new(HERE));
    let registration = registry.register(SESSION, 1).unwrap();
    let mut notices = registration.notices();
    let mut change = changed(SESSION, 1, SessionChange::Detached);
    let before = Arc::clone(&change.profile);
    change.change = SessionChange::Changed { before };
    registry.changed(&change, || state(&[]));
    Arc::make_mut(&mut change.profile).roles = ["operator".to_owned()].into();
    let waits = tokio::time::timeout(Duration::ZERO, notices.next());
    assert!(waits.await.is_err());
    registry.changed(&change, || state(&[]));
    assert_eq!(notices.next().await, Notice::RecordChanged);
    registry.compare_all(|| state(&[]));
    assert_eq!(notices.next().await, Notice::RecordChanged);
}

#[tokio::test]
async fn a_node_is_left_when_its_last_connection_has_ended() {
    let registry = Arc::new(Registry::new(HERE));
    let early = registry.register(SESSION, 1).unwrap();
    let mut early_notices = early.notices();
    let mut leaving = std::pin::pin!(registry.leave(Duration::ZERO));
    assert!((&mut leaving).now_or_never().is_none());
    assert_eq!(early_notices.next().await, Notice::Leave);
    assert!(early_notices.next().now_or_never().is_none(), "it is asked once");
    // A handshake that was under way: its client is asked with the next step.
    let late = registry.register(SessionId(8), 1).unwrap();
    let mut late_notices = late.notices();
    tokio::select! {
        () = &mut leaving => panic!("two are connected"),
        notice = late_notices.next() => assert_eq!(notice, Notice::Leave),
    }
    assert!(registry.is_leaving(SessionId(8)));
    drop(early);
    assert!((&mut leaving).now_or_never().is_none());
    drop(late);
    leaving.await;
}

#[tokio::test]
async fn a_wait_for_a_lock_ends_with_its_connection() {
    let registry = Arc::new(Registry::new(HERE));
    assert!(registry.locks(SESSION).is_none());
    let registration = registry.register(SESSION, 1).unwrap();
    let mut news = registry.locks(SESSION).unwrap();
    registry.locked(SESSION);
    assert!(news.changed().await);
    drop(registration);
    assert!(!news.changed().await);
}

#[test]
fn connections_are_compared_with_the_state() {
    let detach = Command::DetachSession(DetachSession { session: SESSION, epoch: 1 });
    let close =
        Command::CloseSession(CloseSession { session: SESSION, reason: CloseReason::Expired });
    for (then, code) in [
        (vec![], None),
        (vec![detach.clone()], Some(ErrorCode::Inquorate)),
        (vec![close], Some(ErrorCode::NoSuchSession)),
        (vec![moved_to(NodeId(2))], Some(ErrorCode::TakenOver)),
        // Claimed here again: the connection that claimed it is about to be registered.
        (vec![detach, moved_to(HERE)], Some(ErrorCode::TakenOver)),
    ] {
        let registry = Arc::new(Registry::new(HERE));
        let registration = registry.register(SESSION, 1).unwrap();
        registry.compare_all(|| state(&then));
        let ending = registration.ended();
        assert_eq!(ending.map(|ending| ending.code), code, "{then:?}");
        assert!(ending.is_none_or(|ending| ending.already_recorded));
    }
}
