//! The command `OpenSession`.

use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::{
    CloseSession, Command, DetachSession, MoveSession, NodeStarted, OpenSession,
};
use quorate_domain::effect::{CloseReason, SessionChange};
use quorate_domain::id::{Origin, SessionId};
use quorate_domain::limits;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::state::SessionState;

use crate::machine::fixture::{Fixture, NODE, ONE, open, opening, session_changes};

#[test]
fn it_opens_with_what_it_was_given() {
    let mut fixture = Fixture::empty();
    let roles = ["b", "a", "b"].map(str::to_owned).to_vec();
    let command = Command::OpenSession(OpenSession { roles, ..opening(ONE) });
    let (outcome, effects) = fixture.cluster(command);
    assert_eq!(outcome, Outcome::Session { epoch: 1 });
    assert_eq!(session_changes(&effects), [(ONE, SessionChange::Opened)]);
    let session = fixture.machine.session(ONE).unwrap();
    assert_eq!(session.state(), SessionState::Active);
    assert_eq!(session.roles(), ["a", "b"]);
    assert_eq!(session.principal(), "principal 1");
    assert!(session.properties().get("$Transport").is_some_and(|it| it == "OTHER"));
    assert_eq!((session.host(), session.incarnation()), (NODE, 1));
    assert_eq!((session.reconnect_timeout_ms(), session.opened_at().entry()), (60_000, 1));
    assert_eq!(fixture.machine.sessions_hosted_by(NODE).count(), 1);
}

#[test]
fn the_same_again_changes_nothing() {
    let mut fixture = Fixture::new();
    let again = fixture.cluster(open(ONE));
    assert_eq!(again, (Outcome::Session { epoch: 1 }, vec![]));
    let other = OpenSession { principal: "other".to_owned(), ..opening(ONE) };
    let (outcome, _) = fixture.cluster(Command::OpenSession(other));
    assert_eq!(outcome, Outcome::Rejected(Rejection::SessionExists));
}

#[test]
fn a_late_copy_does_not_open_a_session_that_has_ended() {
    let mut fixture = Fixture::new();
    let (session, reason) = (SessionId(7), CloseReason::Expired);
    let copy = Command::OpenSession(OpenSession { seen: fixture.entry, ..opening(session) });
    assert_eq!(fixture.cluster(copy.clone()).0, Outcome::Session { epoch: 1 });
    fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
    fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(fixture.cluster(copy), (Outcome::Rejected(Rejection::SessionExists), vec![]));
}

#[test]
fn an_earlier_run_of_a_node_opens_nothing() {
    let mut fixture = Fixture::empty();
    fixture.cluster(Command::NodeStarted(NodeStarted {
        node: NODE,
        incarnation: 2,
        feature_level: FeatureLevel::OLDEST,
    }));
    let (outcome, _) = fixture.cluster(open(ONE));
    assert_eq!(outcome, Outcome::Rejected(Rejection::StaleHost));
    let newer = OpenSession { incarnation: 2, ..opening(ONE) };
    let (outcome, _) = fixture.cluster(Command::OpenSession(newer));
    assert_eq!(outcome, Outcome::Session { epoch: 1 });
}

#[test]
fn detached_sessions_of_one_principal_leave_room_for_others() {
    let mut fixture = Fixture::empty_at(FeatureLevel(8));
    let count = 32_768;
    let of = |principal: &str, id: u64| {
        let principal = principal.to_owned();
        Command::OpenSession(OpenSession { principal, ..opening(SessionId(id)) })
    };
    let detach =
        |id: u64| Command::DetachSession(DetachSession { session: SessionId(id), epoch: 1 });
    fixture.send_all(SessionId::CLUSTER, (1..=count).map(|id| of("ann", id)));
    fixture.send_all(SessionId::CLUSTER, (1..=count).map(detach));
    let usage = fixture.machine.sessions().usage_of("ann");
    assert_eq!((usage.sessions, usage.detached), (count as usize, count as usize));
    let mut one = |command: Command| {
        let proposals = vec![Proposal { origin: Origin::default(), command: command.encode() }];
        fixture.entry += 1;
        let payload = Payload { log_time_ms: 0, wall_time_ms: 0, proposals };
        fixture.machine.apply(fixture.entry, &payload).outcomes.remove(0).outcome
    };
    let refused = Outcome::Rejected(Rejection::TooManySessions);
    assert_eq!(one(of("ann", count + 1)), refused);
    assert_eq!(one(of("bob", count + 2)), Outcome::Session { epoch: 1 });
    // A session that ends with its connection is never detached.
    let principal = "ann".to_owned();
    let guest = opening(SessionId(count + 4));
    let guest = OpenSession { principal, reconnect_timeout_ms: 0, ..guest };
    assert_eq!(one(Command::OpenSession(guest)), Outcome::Session { epoch: 1 });
    // No session was ended to admit a new one; one that is resumed or ends makes room.
    let claim = Command::MoveSession(MoveSession {
        session: ONE,
        secret_hash: [1; 32],
        next_secret_hash: [2; 32],
        from_epoch: Some(1),
        host: NODE,
        incarnation: 1,
    });
    assert_eq!(one(claim), Outcome::Session { epoch: 2 });
    assert_eq!(one(of("ann", count + 1)), Outcome::Session { epoch: 1 });
    assert_eq!(one(detach(count + 1)), Outcome::Done);
    assert_eq!(one(of("ann", count + 3)), refused);
}

#[test]
fn limits_hold() {
    let mut fixture = Fixture::empty();
    let long = |bytes: usize| "x".repeat(bytes + 1);
    let texts = |count: usize| (0..=count).map(|i| i.to_string());
    for open in [
        OpenSession { principal: long(limits::PRINCIPAL_BYTES_MAX), ..opening(ONE) },
        OpenSession { roles: texts(limits::ROLES_MAX).collect(), ..opening(ONE) },
        OpenSession { roles: vec![long(limits::ROLE_BYTES_MAX)], ..opening(ONE) },
        OpenSession {
            properties: texts(limits::PROPERTIES_MAX).map(|i| (i, String::new())).collect(),
            ..opening(ONE)
        },
        OpenSession {
            properties: [("k".to_owned(), "x".repeat(limits::PROPERTY_BYTES_MAX))].into(),
            ..opening(ONE)
        },
    ] {
        let (outcome, _) = fixture.cluster(Command::OpenSession(open));
        assert_eq!(outcome, Outcome::Rejected(Rejection::TooMany));
    }
    let (outcome, _) = fixture.cluster(open(SessionId::CLUSTER));
    assert_eq!(outcome, Outcome::Rejected(Rejection::PermissionDenied));
    assert!(fixture.machine.sessions().is_empty());
}
