//! The limits that the command `Subscribe` names.

use quorate_domain::command::{Command, OpenSession, Subscribe, SubscriptionLimits};
use quorate_domain::id::SessionId;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::messaging::SubscriptionOptions;

use crate::machine::fixture::{Fixture, ONE, opening, path};

const TOO_MANY: Outcome = Outcome::Rejected(Rejection::TooMany);

fn subscribe(name: &str, selector: &str, is_shared: bool, limits: SubscriptionLimits) -> Command {
    let options = SubscriptionOptions { is_queued: true, is_shared, of_front: 0 };
    Command::Subscribe(Subscribe {
        name: name.to_owned(),
        wanted: Some((selector.to_owned(), options)),
        keeps_ended: false,
        unprefixed_max: None,
        limits: Some(limits),
    })
}

fn end(name: &str) -> Command {
    let name = name.to_owned();
    Command::Subscribe(Subscribe {
        name,
        wanted: None,
        keeps_ended: false,
        unprefixed_max: None,
        limits: None,
    })
}

#[test]
fn a_session_has_as_many_subscriptions_as_its_commands_allow() {
    let limits = SubscriptionLimits { of_session: 1_100, ..SubscriptionLimits::FIXED };
    let numbered = |n: u32| {
        let selector = if n < 550 { format!(">home/{n}") } else { format!("?site/.*/{n}//") };
        subscribe(&n.to_string(), &selector, false, limits)
    };
    let mut earlier = Fixture::of_level(FeatureLevel(6));
    assert!(matches!(earlier.send(ONE, numbered(0)).0, Outcome::Rejected(_)));

    let mut fixture = Fixture::new();
    fixture.send_all(ONE, (0..550).map(numbered));
    fixture.send_all(ONE, (550..1_100).map(numbered));
    assert_eq!(fixture.send(ONE, numbered(1_100)).0, TOO_MANY);
    assert_eq!(fixture.send(ONE, end("7")).0, Outcome::Done);
    let selections = fixture.machine.session(ONE).unwrap().selections();
    for (at, expected) in [
        ("home/0", true),
        ("home/7", false),
        ("home/0/a", false),
        ("site/a/1099/b", true),
        ("site/a/1100", false),
    ] {
        assert_eq!(selections.matches(&path(at)), expected, "{at}");
    }
}

#[test]
fn shared_subscriptions_have_a_lower_limit_where_they_can_select_the_same_value() {
    let limits = SubscriptionLimits { of_session: 100, shared: 7, overlapping: 2 };
    let mut fixture = Fixture::new();
    for (name, selector, is_accepted) in [
        ("1", ">a/b", true),
        ("2", ">a/b", true),
        ("3", ">a/b", false),
        ("3", "?a/.*", false),
        ("3", "?.*/b", false),
        ("3", "?c/.*/d", true),
        ("4", "?c/.*/e", true),
        ("5", "?c//", true),
        ("6", ">c/x/d", false),
        ("6", ">f", true),
        ("7", ">g", true),
        ("8", ">h", false),
    ] {
        let (outcome, _) = fixture.send(ONE, subscribe(name, selector, true, limits));
        assert_eq!(outcome, if is_accepted { Outcome::Done } else { TOO_MANY }, "{selector}");
    }
    fixture.send(ONE, end("1"));
    assert_eq!(fixture.send(ONE, subscribe("1", "?a/.*", true, limits)).0, Outcome::Done);
}

#[test]
fn the_cluster_has_four_times_the_shared_subscriptions_of_a_principal() {
    let limits = SubscriptionLimits { of_session: 100, shared: 100, overlapping: 1 };
    let mut fixture = Fixture::of_level(FeatureLevel(7));
    let outcomes = [11, 12, 13, 14, 15].map(|id| {
        let open = OpenSession { principal: format!("p{id}"), ..opening(SessionId(id)) };
        fixture.cluster(Command::OpenSession(open));
        fixture.send(SessionId(id), subscribe(&format!("g{id}"), ">a", true, limits)).0
    });
    assert_eq!(outcomes, [Outcome::Done, Outcome::Done, Outcome::Done, Outcome::Done, TOO_MANY]);
}

#[test]
fn a_group_counts_once_for_every_forty_members() {
    let limits = SubscriptionLimits { of_session: 100, shared: 100, overlapping: 2 };
    let mut fixture = Fixture::new();
    let join = |fixture: &mut Fixture, id: u64| {
        let worker = OpenSession { principal: "worker".to_owned(), ..opening(SessionId(id)) };
        fixture.cluster(Command::OpenSession(worker));
        fixture.send(SessionId(id), subscribe("g", ">a", true, limits)).0
    };
    for id in 100..180 {
        assert_eq!(join(&mut fixture, id), Outcome::Done, "{id}");
    }
    assert_eq!(join(&mut fixture, 180), TOO_MANY);
    fixture.send(SessionId(100), end("g"));
    assert_eq!(join(&mut fixture, 181), Outcome::Done);
}

#[test]
fn a_group_counts_once_for_every_sixteen_members_towards_the_limit_of_the_cluster() {
    let limits = SubscriptionLimits { of_session: 100, shared: 100, overlapping: 1 };
    let mut fixture = Fixture::of_level(FeatureLevel(7));
    for number in 0..=64 {
        let (id, principal) = (SessionId(100 + number), format!("p{}", number % 2));
        fixture.cluster(Command::OpenSession(OpenSession { principal, ..opening(id) }));
        let (outcome, _) = fixture.send(id, subscribe("g", ">a", true, limits));
        assert_eq!(outcome, if number < 64 { Outcome::Done } else { TOO_MANY }, "{number}");
    }
}
