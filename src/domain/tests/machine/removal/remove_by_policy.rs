//! The command `RemoveByPolicy`.

use quorate_domain::command::{
    AddTopic, ChangeSecurity, CloseSession, Command, DetachSession, NoteRemovals, OpenSession,
    RemoveByPolicy, Select,
};
use quorate_domain::effect::{CloseReason, Effect};
use quorate_domain::id::{SessionId, TopicId};
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};

use crate::machine::fixture::{Fixture, ONE, TWO, claim, opening, plain, update, with};
use crate::machine::sample::Sample;

fn removed(policy: &str) -> Specification {
    with(TopicType::String, &[("REMOVAL", policy)])
}

/// Does what a leader does once a second; gives the paths that were removed.
fn pass(fixture: &mut Fixture, later_ms: u64) -> Vec<String> {
    fixture.log_time_ms += later_ms;
    let wall_time_ms = fixture.log_time_ms + 5_000_000;
    let pass = fixture.machine.removal_pass(None, fixture.log_time_ms, wall_time_ms);
    if !pass.notes.is_empty() {
        fixture.cluster(Command::NoteRemovals(NoteRemovals { notes: pass.notes }));
    }
    let mut paths = Vec::new();
    for (topic, first) in pass.due {
        let mut from = Some(first);
        loop {
            let remove = Command::RemoveByPolicy(RemoveByPolicy { topic, from });
            let (outcome, effects) = fixture.cluster(remove);
            let removed = effects.iter().filter_map(|effect| match effect {
                Effect::TopicRemoved(info) => Some(info.path.to_string()),
                _ => None,
            });
            paths.extend(removed);
            match outcome {
                Outcome::Removed { next: Some(next), .. } => from = Some(next),
                _ => break,
            }
        }
    }
    paths
}

fn close(fixture: &mut Fixture, session: SessionId) {
    let reason = CloseReason::Expired;
    fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
}

#[test]
fn a_branch_is_removed_once_when_the_last_session_that_added_it_has_ended() {
    let mut fixture = Fixture::of_writers();
    let policy = "when this session closes remove '?a//'";
    let id = fixture.add("a", removed(policy));
    fixture.add("a/b", plain(TopicType::String));
    fixture.add("c", plain(TopicType::String));
    let add = AddTopic { path: TopicPath::parse("a").unwrap(), specification: removed(policy) };
    let again = fixture.send(TWO, Command::AddTopic(add)).0;
    assert_eq!(again, Outcome::Topic { id, created: false });

    fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
    assert_eq!(pass(&mut fixture, 1_000), [""; 0], "its client may come back");
    fixture.cluster(claim(2));
    close(&mut fixture, ONE);
    assert_eq!(pass(&mut fixture, 1_000), [""; 0], "the other one is there");
    close(&mut fixture, TWO);
    let early = Command::RemoveByPolicy(RemoveByPolicy { topic: TopicId(99), from: None });
    assert_eq!(fixture.cluster(early).0, Outcome::Rejected(Rejection::NoSuchTopic));
    assert_eq!(pass(&mut fixture, 1_000), ["a/b", "a"]);
    assert_eq!(pass(&mut fixture, 1_000), [""; 0]);
    assert!(fixture.machine.topics().removals().is_empty());
}

#[test]
fn a_policy_removes_what_its_author_may_remove_by_then() {
    let mut fixture = Fixture::new();
    for at in ["mine/a", "mine/closed/b", "vault/c"] {
        fixture.add(at, plain(TopicType::String));
    }
    let change = |fixture: &mut Fixture, version: u64, permissions: &str| {
        let script = format!("set \"R\" path {permissions}");
        let (id, replaces) = (version + 1, false);
        let change = ChangeSecurity { id, expected: version, replaces, script, ..Sample::sample() };
        assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
    };
    change(
        &mut fixture,
        0,
        "\"mine\" permissions [MODIFY_TOPIC]\nset \"R\" default path permissions [MODIFY_TOPIC]",
    );
    let (eve, roles) = (SessionId(3), vec!["R".to_owned()]);
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(eve) }));
    for (at, target) in [("mine/x", "?.*//"), ("mine/y", "?vault//")] {
        let specification = removed(&format!("when time after 1 remove '{target}'"));
        let add = AddTopic { path: TopicPath::parse(at).unwrap(), specification };
        let (outcome, _) = fixture.send(eve, Command::AddTopic(add));
        assert!(matches!(outcome, Outcome::Topic { created: true, .. }), "{outcome:?}");
    }
    change(
        &mut fixture,
        1,
        "\"mine/closed\" permissions []\nset \"R\" default path permissions []",
    );
    close(&mut fixture, eve);
    fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(pass(&mut fixture, 1_000), ["mine/a", "mine/y", "mine/x"]);
    assert_eq!(fixture.paths(), ["mine/closed/b", "vault/c"]);
}

/// A leader would propose the removal again and again.
#[test]
fn a_policy_whose_author_may_remove_nothing_is_not_due() {
    let mut fixture = Fixture::new();
    fixture.add("a", plain(TopicType::String));
    fixture.add("p", removed("when time after 1 remove '?a//'"));
    let pass = fixture.machine.removal_pass(None, fixture.log_time_ms, 10_000_000);
    assert!(pass.due.is_empty(), "{pass:?}");
}

#[test]
fn what_the_author_may_not_remove_takes_few_commands() {
    // From the next level on, such topics do not fill a page at all.
    let mut fixture = Fixture::of_level(FeatureLevel(6));
    let add = |number: usize| {
        let path = TopicPath::parse(&format!("z/{number:04}")).unwrap();
        let specification = plain(TopicType::String);
        Command::AddTopic(AddTopic { path, specification })
    };
    fixture.send_all(ONE, (0..3 * PAGE_ITEMS_MAX).map(add));
    fixture.add("a", with(TopicType::String, &[("OWNER", "$Principal is \"principal 1\"")]));
    fixture.add("p", removed("when time after 1 remove '?.*//'"));
    let before = fixture.entry;
    assert_eq!(pass(&mut fixture, 1_000), ["a"]);
    assert_eq!(pass(&mut fixture, 1_000), ["p"]);
    assert_eq!(fixture.entry, before + 3);
}

#[test]
fn a_topic_without_updates_is_removed_after_the_period() {
    let mut fixture = Fixture::new();
    let id = fixture.add("a", removed("when no updates for 16s"));
    for second in 0..40 {
        fixture.send(ONE, update(id, &second.to_string()));
        assert_eq!(pass(&mut fixture, 1_000), [""; 0], "{second}");
    }
    // The newest note is at most a sixteenth of the period late.
    assert_eq!(pass(&mut fixture, 14_000), [""; 0]);
    assert_eq!(pass(&mut fixture, 4_000), ["a"]);
}

#[test]
fn conditions_hold_for_their_period_without_a_break() {
    let mut fixture = Fixture::of_writers();
    let select = |select| {
        let (scope, selector) = (String::new(), "?a//".to_owned());
        Command::Select(Select { scope, select, selector })
    };
    fixture.add("a", removed("when subscriptions < 1 for 10s after 30s"));
    fixture.add("b", removed("when no session has 'all' and time after 5025000"));
    assert_eq!(pass(&mut fixture, 0), [""; 0]);
    assert_eq!(pass(&mut fixture, 9_000), [""; 0]);
    fixture.send(ONE, select(true));
    assert_eq!(pass(&mut fixture, 1_000), [""; 0]);
    fixture.send(ONE, select(false));
    assert_eq!(pass(&mut fixture, 1_000), [""; 0], "the period begins anew");
    assert_eq!(pass(&mut fixture, 9_000), [""; 0], "it was subscribed to meanwhile");
    assert_eq!(pass(&mut fixture, 2_000), [""; 0], "the topic is too young");
    assert_eq!(pass(&mut fixture, 7_000), [""; 0], "still");
    assert_eq!(pass(&mut fixture, 2_000), ["a"]);
}

#[test]
fn the_conditions_are_checked_again_and_the_topic_with_the_policy_is_the_last() {
    let mut fixture = Fixture::of_writers();
    let id = fixture.add("a", removed("when time after 5050000 remove '?a//'"));
    let add = |number| {
        let path = TopicPath::parse(&format!("a/{number:04}")).unwrap();
        let specification = plain(TopicType::String);
        Command::AddTopic(AddTopic { path, specification })
    };
    fixture.send_all(ONE, (0..PAGE_ITEMS_MAX + 5).map(add));
    let remove = Command::RemoveByPolicy(RemoveByPolicy { topic: id, from: None });
    assert_eq!(fixture.cluster(remove), (Outcome::Unchanged, vec![]));
    let paths = pass(&mut fixture, 2_000_000);
    assert_eq!(paths.len(), PAGE_ITEMS_MAX + 6);
    assert_eq!(paths.last().map(String::as_str), Some("a"));
}
