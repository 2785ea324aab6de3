//! The command `PublishWill`.

use quorate_domain::command::{
    AddTopic, CloseSession, Command, ControlSessions, DetachSession, ExpireSessions, OpenSession,
    PublishWill, RemoveTopics, SessionControl, SetWill,
};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_domain::limits;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::profile::ProfileChange;
use quorate_domain::session::wills::Will;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;

use crate::machine::fixture::{Fixture, ONE, TWO, claim, opening, path, plain, string, with};
use quorate_domain::node::feature_level::FeatureLevel;

fn will(at: &str, value: &str, delay_ms: u64) -> Command {
    let will = Will {
        path: path(at),
        value: string(value),
        delay_ms,
        options: Default::default(),
        removes_topic: false,
    };
    Command::SetWill(SetWill { will: Some(will) })
}

/// What a leader does; gives how many wills were due.
fn pass(fixture: &mut Fixture) -> usize {
    let wills = fixture.machine.sessions().wills().due(fixture.log_time_ms);
    let wills: Vec<_> = wills.map(|(session, will)| (session, Will::clone(will))).collect();
    for (session, will) in &wills {
        let (session, will) = (*session, will.clone());
        let publish = Command::PublishWill(PublishWill { session, will });
        assert_eq!(fixture.cluster(publish.clone()).0, Outcome::Done);
        assert_eq!(fixture.cluster(publish).0, Outcome::Unchanged, "only once");
    }
    wills.len()
}

fn detach() -> Command {
    Command::DetachSession(DetachSession { session: ONE, epoch: 1 })
}

fn close(reason: CloseReason) -> Command {
    Command::CloseSession(CloseSession { session: ONE, reason })
}

/// How a session is lost, and when its will is published: with no delay, and with one of 10 s. The reconnect
/// timeout is 60 s.
#[test]
fn the_table_of_ends_and_delays() {
    let expire = || Command::ExpireSessions(ExpireSessions { sessions: vec![ONE] });
    type Step = (u64, Option<Command>);
    type Case = (&'static str, Vec<Step>, [Option<u64>; 2]);
    let cases: Vec<Case> = vec![
        ("goodbye", vec![(0, Some(close(CloseReason::ByClient)))], [None, None]),
        ("lost", vec![(0, Some(detach())), (10, None)], [Some(0), Some(10)]),
        (
            "back in time",
            vec![(0, Some(detach())), (9, Some(claim(2))), (99, None)],
            [Some(0), None],
        ),
        ("taken over", vec![(0, Some(claim(2))), (99, None)], [None, None]),
        (
            "lost, then closed",
            vec![(0, Some(detach())), (3, Some(close(CloseReason::ByController)))],
            [Some(0), Some(3)],
        ),
        (
            "lost, then goodbye",
            vec![(0, Some(detach())), (3, Some(close(CloseReason::ByClient)))],
            [Some(0), None],
        ),
        ("expired", vec![(0, Some(detach())), (60, Some(expire()))], [Some(0), Some(60)]),
        ("closed", vec![(0, Some(close(CloseReason::ByController)))], [Some(0), Some(0)]),
        ("broken", vec![(0, Some(close(CloseReason::ProtocolError)))], [Some(0), Some(0)]),
        ("replaced", vec![(0, Some(close(CloseReason::Replaced)))], [Some(0), Some(0)]),
    ];
    for (name, steps, expected) in cases {
        for (delay_s, expected) in [0, 10].into_iter().zip(expected) {
            let mut fixture = Fixture::of_writers();
            let topic = fixture.add("w", plain(TopicType::String));
            assert_eq!(fixture.send(ONE, will("w", "gone", delay_s * 1_000)).0, Outcome::Done);
            let start = fixture.log_time_ms;
            let mut published = Vec::new();
            for (second, command) in &steps {
                fixture.log_time_ms = start + second * 1_000;
                if let Some(command) = command {
                    fixture.cluster(command.clone());
                }
                published.extend((pass(&mut fixture) > 0).then_some(*second));
            }
            assert_eq!(pass(&mut fixture), 0, "{name}: only once");
            assert_eq!(published, Vec::from_iter(expected), "{name}, delay {delay_s} s");
            let value = fixture.text(topic);
            assert_eq!(value.as_deref(), expected.map(|_| "gone"), "{name}");
        }
    }
}

#[test]
fn a_will_is_replaced_deleted_and_bounded() {
    let mut fixture = Fixture::of_writers();
    let topic = fixture.add("w", plain(TopicType::String));
    fixture.send(ONE, will("w", "first", 0));
    fixture.send(ONE, will("w", "second", 0));
    fixture.send(TWO, will("w", "other", 0));
    assert_eq!(fixture.send(TWO, Command::SetWill(SetWill { will: None })).0, Outcome::Done);
    let long = "x".repeat(limits::WILL_BYTES_MAX + 1);
    let outcome = fixture.send(ONE, will("w", &long, 0)).0;
    assert_eq!(outcome, Outcome::Rejected(Rejection::ValueTooLarge));
    for session in [ONE, TWO] {
        let reason = CloseReason::Expired;
        fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
    }
    assert_eq!(pass(&mut fixture), 1);
    assert_eq!(fixture.text(topic).as_deref(), Some("second"));
}

#[test]
fn a_will_that_its_session_could_not_publish_is_dropped() {
    let mut fixture = Fixture::of_writers();
    fixture.add("number", plain(TopicType::Int64));
    for at in ["missing", "number"] {
        let mut fixture = fixture.clone();
        fixture.send(ONE, will(at, "gone", 0));
        fixture.cluster(detach());
        assert_eq!(pass(&mut fixture), 1, "{at}");
        assert_eq!(pass(&mut fixture), 0, "{at}");
    }
}

#[test]
fn a_will_does_not_outlive_the_right_to_update() {
    let mut fixture = Fixture::of_writers();
    fixture.add("w", plain(TopicType::String));
    fixture.send(ONE, will("w", "gone", 0));
    let remove_roles = fixture.machine.session(ONE).unwrap().roles().iter().cloned().collect();
    let change = ProfileChange { remove_roles, ..ProfileChange::default() };
    let (sessions, control) = ([ONE].into(), SessionControl::Change(change));
    fixture.send(TWO, Command::ControlSessions(ControlSessions { sessions, control }));
    fixture.cluster(detach());
    assert_eq!(pass(&mut fixture), 0);
}

#[test]
fn an_owner_has_a_will_for_its_topic_and_not_for_the_next_one() {
    let own = with(TopicType::String, &[("OWNER", "$Principal is \"principal 1\"")]);
    for lost in [detach(), close(CloseReason::Expired)] {
        for (next, expected) in [(&own, Some("gone")), (&plain(TopicType::String), None)] {
            let mut fixture = Fixture::of_level(FeatureLevel(7));
            fixture.add("w", own.clone());
            fixture.send(ONE, will("w", "gone", 0));
            let remove = RemoveTopics { selector: ">w".to_owned(), from: None };
            fixture.send(ONE, Command::RemoveTopics(remove));
            let topic = fixture.add("w", next.clone());
            fixture.cluster(lost.clone());
            pass(&mut fixture);
            assert_eq!(fixture.text(topic).as_deref(), expected, "{lost:?}");
        }
    }
}

/// The leader proposes it a moment after the end, and others may have replaced the topic by then.
#[test]
fn a_will_of_an_ended_session_does_not_reach_the_next_topic_at_its_path() {
    let mut fixture = Fixture::of_level(FeatureLevel(7));
    let admin = SessionId(9);
    let roles = vec!["ADMINISTRATOR".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(admin) }));
    for (session, at) in [(ONE, "w"), (TWO, "x")] {
        let owner = format!("$Principal is \"principal {}\"", session.0);
        fixture.add(at, with(TopicType::String, &[("OWNER", owner.as_str())]));
        assert_eq!(fixture.send(session, will(at, "gone", 0)).0, Outcome::Done);
    }
    for session in [ONE, TWO] {
        let reason = CloseReason::Expired;
        fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
    }
    let remove = RemoveTopics { selector: ">w".to_owned(), from: None };
    let removed = fixture.send(admin, Command::RemoveTopics(remove)).0;
    assert_eq!(removed, Outcome::Removed { count: 1, next: None });
    let next = AddTopic { path: path("w"), specification: plain(TopicType::String) };
    fixture.send(admin, Command::AddTopic(next));
    assert_eq!(pass(&mut fixture), 1, "that of the topic that is still there");
    let text = |at: &str| fixture.text(fixture.machine.topic_at(&path(at)).unwrap().info().id);
    assert_eq!((text("w"), text("x").as_deref()), (None, Some("gone")));
}

#[test]
fn a_message_of_an_ended_session_outlasts_a_topic_without_an_owner() {
    let own = with(TopicType::String, &[("OWNER", "$Principal is \"principal 1\"")]);
    for (specification, published) in [(plain(TopicType::String), 1), (own, 0)] {
        let (mut fixture, admin) = (Fixture::new(), SessionId(9));
        let roles = vec!["ADMINISTRATOR".to_owned()];
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(admin) }));
        fixture.add("w", specification);
        let options = UpdateOptions { always: true, ..UpdateOptions::default() };
        let will = Will {
            path: path("w"),
            value: string("gone"),
            options,
            delay_ms: 5_000,
            removes_topic: false,
        };
        fixture.send(admin, Command::SetWill(SetWill { will: Some(will) }));
        let reason = CloseReason::Expired;
        fixture.cluster(Command::CloseSession(CloseSession { session: admin, reason }));
        let roles = vec!["ADMINISTRATOR".to_owned()];
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(SessionId(10)) }));
        let remove = RemoveTopics { selector: ">w".to_owned(), from: None };
        fixture.send(SessionId(10), Command::RemoveTopics(remove));
        assert_eq!((fixture.paths().len(), pass(&mut fixture)), (0, published));
    }
}

#[test]
fn a_will_that_is_set_after_the_loss_is_due_after_its_delay_too() {
    let mut fixture = Fixture::new();
    fixture.add("w", plain(TopicType::String));
    fixture.cluster(detach());
    fixture.log_time_ms += 3_000;
    fixture.send(ONE, will("w", "gone", 4_000));
    assert_eq!(pass(&mut fixture), 0);
    fixture.log_time_ms += 1_000;
    assert_eq!(pass(&mut fixture), 1);
}
