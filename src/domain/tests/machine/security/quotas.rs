//! The quotas of branches.

use proptest::prelude::*;
use quorate_domain::command::{
    AddTopic, Command, DetachSession, OpenStream, PatchTopic, PublishWill, RemoveTopics, SetTopic,
    SetWill, Update,
};
use quorate_domain::constraint::Constraint;
use quorate_domain::machine::Machine;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::wills::Will;
use quorate_domain::topic::record::Topic;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;

use super::providers::apply;
use crate::machine::fixture::{Fixture, ONE, json, path, plain, set, string, update, with};

const FULL: Outcome = Outcome::Rejected(Rejection::QuotaExceeded);

fn limited(quota: &str) -> Fixture {
    let mut fixture = Fixture::new();
    let rights = "[SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]";
    apply(&mut fixture, &format!("set \"client\" default path permissions {rights}"));
    limit(&mut fixture, quota);
    fixture
}

fn limit(fixture: &mut Fixture, quota: &str) {
    assert_eq!(apply(fixture, &format!("limit each branch below \"d\" to {quota}")), Outcome::Done);
}

/// Sets a topic, which is added if it is missing, to a value of this length.
fn put(fixture: &mut Fixture, at: &str, bytes: usize) -> Outcome {
    let set = SetTopic {
        path: path(at),
        specification: Some(plain(TopicType::String)),
        constraint: Constraint::unconstrained(),
        value: string(&"x".repeat(bytes)),
    };
    fixture.send(ONE, Command::SetTopic(set)).0
}

fn remove(fixture: &mut Fixture, at: &str) {
    let remove = RemoveTopics { selector: format!(">{at}"), from: None };
    let outcome = fixture.send(ONE, Command::RemoveTopics(remove)).0;
    assert!(matches!(outcome, Outcome::Removed { .. }), "{outcome:?}");
}

/// The topics and the bytes of a branch.
fn usage(fixture: &Fixture, branch: &str) -> (usize, usize) {
    let branch = path(branch);
    let all = fixture.machine.topics().iter();
    let own: Vec<&Topic> = all.filter(|topic| topic.info().path.is_in_branch(&branch)).collect();
    (own.len(), own.iter().map(|topic| topic.bytes()).sum())
}

#[test]
fn a_short_patch_cannot_enlarge_a_value_beyond_the_quota() {
    let mut fixture = limited("100 KiB");
    fixture.add("d/a", plain(TopicType::Json));
    let value = json(&format!("[\"{}\"]", "x".repeat(60_000)));
    assert!(!fixture.send(ONE, set("d/a", value)).0.is_rejected());
    let patch = r#"[{"op":"copy","from":"/0","path":"/-"}]"#.into();
    let copy = PatchTopic { path: path("d/a"), constraint: Constraint::unconstrained(), patch };
    assert_eq!(fixture.send(ONE, Command::PatchTopic(copy)).0, FULL);
}

#[test]
fn each_branch_has_its_number_of_topics() {
    let mut fixture = limited("12 topics");
    for at in 0..11 {
        fixture.add(&format!("d/a/{at}"), plain(TopicType::String));
    }
    fixture.add("d/a", plain(TopicType::String));
    let add = AddTopic { path: path("d/a/x/y"), specification: plain(TopicType::String) };
    assert_eq!(fixture.send(ONE, Command::AddTopic(add)).0, FULL);
    assert_eq!(put(&mut fixture, "d/a/x", 1), FULL);
    for other in ["d/a/0", "d", "d/ab", "d/b/0", "e/a/0"] {
        assert_ne!(put(&mut fixture, other, 10_000), FULL, "{other}");
    }
    remove(&mut fixture, "d/a/0");
    assert_ne!(put(&mut fixture, "d/a/x", 1), FULL);
    assert_eq!(put(&mut fixture, "d/a/y", 1), FULL);
    assert_eq!(apply(&mut fixture, "remove limit below \"d\""), Outcome::Done);
    assert_ne!(put(&mut fixture, "d/a/y", 1), FULL);
}

#[test]
fn bytes_are_exact_and_a_branch_above_its_quota_can_shrink() {
    let mut fixture = limited("1 KiB");
    let fitting = 1_024 - 256 - "d/a".len();
    assert_eq!(put(&mut fixture, "d/a", fitting + 1), FULL);
    assert!(fixture.paths().is_empty());
    assert_ne!(put(&mut fixture, "d/a", fitting), FULL);
    limit(&mut fixture, "0 topics 1 B");
    let topic = fixture.machine.topic_at(&path("d/a")).unwrap().info().id;
    for (length, outcome) in [(fitting, Outcome::Done), (5, Outcome::Done), (6, FULL)] {
        assert_eq!(fixture.send(ONE, update(topic, &"y".repeat(length))).0, outcome);
    }
    assert_eq!(fixture.text(topic).unwrap(), "yyyyy");
}

#[test]
fn nested_quotas_both_apply() {
    let mut fixture = limited("3 topics");
    assert_eq!(apply(&mut fixture, "limit each branch below \"d/a\" to 2 topics"), Outcome::Done);
    let paths = ["d/a/x/1", "d/a/x/2", "d/a/x/3", "d/a/y/1", "d/a/y/2"];
    let refused = paths.map(|at| put(&mut fixture, at, 1) == FULL);
    assert_eq!(refused, [false, false, true, false, true]);
}

#[test]
fn the_events_of_a_time_series_count() {
    let mut fixture = limited("5 KiB");
    let properties = [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 100")];
    let topic = fixture.add("d/a/s", with(TopicType::String, &properties));
    let event = "x".repeat(1_000);
    let refused = [(); 3].map(|()| fixture.send(ONE, update(topic, &event)).0 == FULL);
    assert_eq!(refused, [false, false, true]);
    assert_eq!(fixture.machine.topic(topic).unwrap().series().unwrap().len(), 2);
}

#[test]
fn a_refusal_ends_the_update_stream() {
    let mut fixture = limited("1 KiB");
    let topic = fixture.add("d/a", plain(TopicType::String));
    let constraint = Constraint::unconstrained();
    let open = OpenStream { path: path("d/a"), specification: None, constraint, value: None };
    let Outcome::Stream { id, .. } = fixture.send(ONE, Command::OpenStream(open)).0 else {
        panic!()
    };
    let mut send = |text: &str| {
        fixture
            .send(ONE, Command::Update(Update { topic, stream: Some(id), value: string(text) }))
            .0
    };
    assert_eq!(send(&"x".repeat(1_024)), FULL);
    assert_eq!(send("x"), Outcome::Rejected(Rejection::InvalidStream));
}

#[test]
fn a_will_that_does_not_fit_is_dropped() {
    let mut fixture = limited("1 KiB");
    let topic = fixture.add("d/a", plain(TopicType::String));
    let will = Will {
        path: path("d/a"),
        value: string(&"x".repeat(1_024)),
        delay_ms: 0,
        options: UpdateOptions::default(),
        removes_topic: false,
    };
    let set = Command::SetWill(SetWill { will: Some(will.clone()) });
    assert_eq!(fixture.send(ONE, set).0, Outcome::Done);
    fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
    let publish = Command::PublishWill(PublishWill { session: ONE, will });
    assert_eq!(fixture.cluster(publish.clone()), (Outcome::Done, vec![]));
    assert_eq!(fixture.cluster(publish).0, Outcome::Unchanged);
    assert_eq!(fixture.text(topic), None);
}

/// Whether a step has taken a branch beyond a quota, or further beyond it.
fn outgrows(before: (usize, usize), after: (usize, usize), quota: (usize, usize)) -> bool {
    after.0 > before.0.max(quota.0) || after.1 > before.1.max(quota.1)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]

    /// The second machine is restored from a snapshot before each write, and so has counted no branch.
    #[test]
    fn exactly_the_writes_that_outgrow_the_quota_are_refused(
        steps in prop::collection::vec((0..16_u8, 0..400_usize, 0..6_u8), 30..45),
    ) {
        let mut fixture = limited("12 topics 5 KiB");
        for (name, bytes, action) in steps {
            let at = format!("d/a/{name}");
            if action == 0 {
                remove(&mut fixture, &at);
                continue;
            }
            let machine = Machine::from_records(fixture.machine.to_records()).unwrap();
            let mut restored = Fixture { machine, ..fixture.clone() };
            let mut free = fixture.clone();
            apply(&mut free, "remove limit below \"d\"");
            put(&mut free, &at, bytes);
            let (topics, size) = usage(&free, "d/a");
            let outcome = put(&mut fixture, &at, bytes);
            prop_assert_eq!(outcome == FULL, topics > 12 || size > 5 * 1_024);
            prop_assert_eq!(put(&mut restored, &at, bytes), outcome);
            prop_assert_eq!(restored.machine.hash(), fixture.machine.hash());
        }
    }

    /// After each command the fixture also compares the kept counts of branches with a recount.
    #[test]
    fn no_command_grows_a_branch_beyond_its_quota(
        steps in prop::collection::vec((0..8_u8, 0..14_u8, 0..900_usize), 40..50),
    ) {
        let (mut fixture, mut quota) = (limited("12 topics 7 KiB"), (12, 7 * 1_024));
        let nested = "limit each branch below \"d/a\" to 7 topics 5 KiB";
        prop_assert_eq!(apply(&mut fixture, nested), Outcome::Done);
        let path_of = |name: u8| format!("d/a/{}/{name}", name % 2);
        let series = [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 3")];
        fixture.add(&path_of(0), with(TopicType::String, &series));
        // Counts are kept only for branches with more than eight topics.
        for name in 1..10 {
            fixture.add(&path_of(name), plain(TopicType::String));
        }
        for (action, name, bytes) in steps {
            let (at, branches) = (path_of(name), ["d/a", "d/a/0", "d/a/1"]);
            let before = branches.map(|branch| usage(&fixture, branch));
            let topic = fixture.machine.topic_at(&path(&at)).map(|topic| topic.info().id);
            match (action, topic) {
                (0, _) => remove(&mut fixture, &at),
                (1, _) => {
                    fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
                }
                (2, _) => {
                    quota = (usize::from(name), 3_000 + 5 * bytes);
                    limit(&mut fixture, &format!("{} topics {} B", quota.0, quota.1));
                }
                (3 | 4, None) => {
                    let specification = with(TopicType::String, &series);
                    fixture.send(ONE, Command::AddTopic(AddTopic { path: path(&at), specification }));
                }
                (3..=5, Some(topic)) => {
                    fixture.send(ONE, update(topic, &"y".repeat(bytes)));
                }
                _ => {
                    put(&mut fixture, &at, bytes);
                }
            }
            let quotas = [quota, (7, 5 * 1_024), (7, 5 * 1_024)];
            for ((branch, before), quota) in branches.into_iter().zip(before).zip(quotas) {
                let after = usage(&fixture, branch);
                prop_assert!(!outgrows(before, after, quota), "{}: {:?} to {:?}", branch, before, after);
            }
        }
    }
}
