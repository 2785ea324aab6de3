//! The command `RegisterHandler`.

use quorate_domain::command::{
    CloseSession, Command, DetachSession, RegisterHandler, UnregisterHandler,
};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_domain::limits;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::handlers::HandlerKind;

use crate::machine::fixture::{Fixture, ONE, TWO, claim, open, path};
use quorate_domain::node::feature_level::FeatureLevel;

fn register(kind: HandlerKind, at: &str) -> Command {
    let properties = Vec::new();
    Command::RegisterHandler(RegisterHandler { kind, path: path(at), properties })
}

fn nearest(fixture: &Fixture, kind: HandlerKind, at: &str) -> Vec<(String, Vec<SessionId>)> {
    let handlers = fixture.machine.sessions().handlers();
    let found = handlers.upwards(kind, at);
    found.map(|(path, found)| (path.to_string(), found.keys().copied().collect())).collect()
}

#[test]
fn the_nearest_path_comes_first_and_kinds_are_apart() {
    let mut fixture = Fixture::new();
    for (session, at) in [(ONE, "a"), (TWO, "a/b"), (ONE, "a/b"), (ONE, "a/bc"), (TWO, "c")] {
        let outcome = fixture.send(session, register(HandlerKind::Requests, at)).0;
        assert_eq!(outcome, Outcome::Done);
    }
    let found = nearest(&fixture, HandlerKind::Requests, "a/b/c/d");
    assert_eq!(found, [("a/b".to_owned(), vec![ONE, TWO]), ("a".to_owned(), vec![ONE])]);
    assert_eq!(nearest(&fixture, HandlerKind::MissingTopics, "a/b"), []);
    assert!(!fixture.machine.sessions().handlers().has(HandlerKind::MissingTopics));
    assert_eq!(fixture.send(ONE, register(HandlerKind::MissingTopics, "a")).0, Outcome::Done);
    assert!(fixture.machine.sessions().handlers().has(HandlerKind::MissingTopics));
    let again = fixture.send(ONE, register(HandlerKind::Requests, "a")).0;
    assert_eq!(again, Outcome::Rejected(Rejection::HandlerExists));
}

#[test]
fn a_handler_lasts_as_long_as_its_session() {
    let mut fixture = Fixture::new();
    fixture.send(ONE, register(HandlerKind::Requests, "a"));
    fixture.send(TWO, register(HandlerKind::Requests, "a"));
    fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
    fixture.cluster(claim(2));
    assert_eq!(nearest(&fixture, HandlerKind::Requests, "a")[0].1, [ONE, TWO]);
    let close = CloseSession { session: ONE, reason: CloseReason::Expired };
    fixture.cluster(Command::CloseSession(close));
    assert_eq!(nearest(&fixture, HandlerKind::Requests, "a")[0].1, [TWO]);
    let remove = || {
        let (kind, path) = (HandlerKind::Requests, path("a"));
        Command::UnregisterHandler(UnregisterHandler { kind, path })
    };
    assert_eq!(fixture.send(TWO, remove()).0, Outcome::Done);
    assert_eq!(fixture.send(TWO, remove()).0, Outcome::Unchanged);
    assert!(fixture.machine.sessions().handlers().is_empty());
}

#[test]
fn a_list_continues_after_any_handler() {
    let mut fixture = Fixture::new();
    for (session, kind, at) in [
        (ONE, HandlerKind::Requests, "a"),
        (TWO, HandlerKind::Requests, "a"),
        (ONE, HandlerKind::Requests, "b"),
        (TWO, HandlerKind::MissingTopics, "a"),
    ] {
        fixture.send(session, register(kind, at));
    }
    let handlers = fixture.machine.sessions().handlers();
    let all: Vec<_> = handlers.after(None).map(|(place, id, _)| (place.clone(), id)).collect();
    assert_eq!(all.len(), 4);
    for (at, ((kind, path), session)) in all.iter().enumerate() {
        let rest = handlers.after(Some((*kind, path, *session)));
        assert!(rest.map(|(place, id, _)| (place.clone(), id)).eq(all[at + 1..].iter().cloned()));
    }
}

#[test]
fn handlers_are_bounded() {
    let mut fixture = Fixture::of_level(FeatureLevel(7));
    let kind = HandlerKind::Requests;
    for number in 0..limits::HANDLERS_MAX {
        assert_eq!(fixture.send(ONE, register(kind, &number.to_string())).0, Outcome::Done);
    }
    let too_many = Outcome::Rejected(Rejection::TooMany);
    assert_eq!(fixture.send(ONE, register(kind, "more")).0, too_many);
    for properties in [
        vec!["key".to_owned(); limits::PROPERTIES_MAX + 1],
        vec!["x".repeat(limits::PROPERTY_BYTES_MAX + 1)],
    ] {
        let register = RegisterHandler { kind, path: path("a"), properties };
        assert_eq!(fixture.send(TWO, Command::RegisterHandler(register)).0, too_many);
    }
    // Of all sessions together.
    let others = limits::ALL_HANDLERS_MAX / limits::HANDLERS_MAX;
    let sessions = (10..).map(SessionId).take(others - 1);
    fixture.send_all(SessionId::CLUSTER, sessions.clone().map(open));
    for session in sessions {
        let all = (0..limits::HANDLERS_MAX).map(|number| register(kind, &number.to_string()));
        fixture.send_all(session, all);
    }
    let left = limits::ALL_HANDLERS_MAX - fixture.machine.sessions().handlers().len();
    fixture.send_all(TWO, (0..left).map(|number| register(kind, &number.to_string())));
    assert_eq!(fixture.send(TWO, register(kind, "more")).0, too_many);
}
