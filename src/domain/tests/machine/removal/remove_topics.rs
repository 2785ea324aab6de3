//! The command `RemoveTopics`.

use quorate_domain::command::{AddTopic, ChangeSecurity, Command, OpenSession, RemoveTopics};
use quorate_domain::effect::Effect;
use quorate_domain::id::SessionId;
use quorate_domain::limits::{PAGE_ITEMS_MAX, PAGE_VISITS_MAX};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::TopicType;

use crate::machine::fixture::{Fixture, ONE, opening, path, plain};
use crate::machine::sample::Sample;

fn fixture(paths: &[&str]) -> Fixture {
    let mut fixture = Fixture::of_writers();
    for at in paths {
        fixture.add(at, plain(TopicType::Json));
    }
    fixture
}

fn remove(selector: &str, from: Option<&str>) -> Command {
    Command::RemoveTopics(RemoveTopics { selector: selector.to_owned(), from: from.map(path) })
}

fn removed(effects: &[Effect]) -> Vec<String> {
    let path = |effect: &Effect| match effect {
        Effect::TopicRemoved(info) => info.path.to_string(),
        other => panic!("{other:?}"),
    };
    effects.iter().map(path).collect()
}

#[test]
fn what_the_selector_matches_goes_in_path_order() {
    let mut fixture = fixture(&["b", "a/b", "a", "a!", "a/b/c"]);
    let (outcome, effects) = fixture.send(ONE, remove("?a//", None));
    assert_eq!(outcome, Outcome::Removed { count: 3, next: None });
    assert_eq!(removed(&effects), ["a", "a/b", "a/b/c"]);
    assert_eq!(fixture.paths(), ["a!", "b"]);
    let (outcome, effects) = fixture.send(ONE, remove("?a//", None));
    assert_eq!((outcome, effects), (Outcome::Removed { count: 0, next: None }, vec![]));
}

#[test]
fn it_starts_at_the_given_path() {
    let mut fixture = fixture(&["a", "b", "c", "d"]);
    let (outcome, effects) = fixture.send(ONE, remove("#>a////>c////>d", Some("b")));
    assert_eq!(outcome, Outcome::Removed { count: 2, next: None });
    assert_eq!(removed(&effects), ["c", "d"]);
}

#[test]
fn pages_have_bounds_and_join() {
    let names: Vec<String> = (0..PAGE_ITEMS_MAX + 5).map(|i| format!("p/{i:05}")).collect();
    let mut fixture = Fixture::of_writers();
    let add = |name: &String| {
        Command::AddTopic(AddTopic { path: path(name), specification: plain(TopicType::Json) })
    };
    fixture.send_all(ONE, names.iter().map(add));
    let (outcome, effects) = fixture.send(ONE, remove("?.*//", None));
    let next = path(&names[PAGE_ITEMS_MAX]);
    let count = PAGE_ITEMS_MAX as u32;
    assert_eq!(outcome, Outcome::Removed { count, next: Some(next.clone()) });
    assert_eq!(removed(&effects), names[..PAGE_ITEMS_MAX]);
    let (outcome, _) = fixture.send(ONE, remove("?.*//", Some(next.as_str())));
    assert_eq!(outcome, Outcome::Removed { count: 5, next: None });
    assert!(fixture.machine.topics().is_empty());
}

#[test]
fn the_answer_names_no_topic_that_the_sender_may_not_know_of() {
    for level in [FeatureLevel(6), FeatureLevel(7)] {
        names_no_unknown_topic(level);
    }
}

fn names_no_unknown_topic(level: FeatureLevel) {
    let mut fixture = Fixture::of_level(level);
    let add = |name: String| {
        Command::AddTopic(AddTopic { path: path(&name), specification: plain(TopicType::Json) })
    };
    let vault = |from: usize| (from..from + 1_000).map(move |at| add(format!("vault/{at:06}")));
    fixture.send_all(ONE, vault(0).chain([add("vault/x".to_owned()), add("zoo".to_owned())]));
    let script = "set \"R\" path \"mine\" permissions [MODIFY_TOPIC]\n\
        set \"R\" path \"zoo\" permissions [READ_TOPIC]";
    let (expected, replaces, script) = (0, false, script.to_owned());
    let rules = ChangeSecurity { expected, replaces, script, ..Sample::sample() };
    let (eve, roles) = (SessionId(3), vec!["R".to_owned()]);
    let open = OpenSession { roles, ..opening(eve) };
    let ask = |fixture: &Fixture, selector| {
        let mut fixture = fixture.clone();
        fixture.cluster(Command::ChangeSecurity(rules.clone()));
        fixture.cluster(Command::OpenSession(open.clone()));
        fixture.send(eve, remove(selector, None)).0
    };
    let next = |next| Outcome::Removed { count: 0, next };
    assert_eq!(ask(&fixture, "?vault//"), next(None));
    // From the level of budgets on, only the number of visits ends a page of topics that the sender may not remove.
    let pages = if level < FeatureLevel(7) { 1 } else { 2 };
    for page in 0..pages {
        let is_last = page + 1 == pages;
        assert_eq!(ask(&fixture, "?.*//"), next(is_last.then(|| path("zoo"))));
        for from in (1_000..=PAGE_VISITS_MAX + 1_000).step_by(1_000) {
            fixture.send_all(ONE, vault(from + page * (PAGE_VISITS_MAX + 1_000)));
        }
    }
    assert_eq!(ask(&fixture, "?.*//"), Outcome::Rejected(Rejection::PermissionDenied));
}

#[test]
fn a_selector_that_cannot_be_parsed_removes_nothing() {
    let mut fixture = fixture(&["a"]);
    let (outcome, _) = fixture.send(ONE, remove("?(", None));
    assert_eq!(outcome, Outcome::Rejected(Rejection::InvalidSelector));
    assert_eq!(fixture.paths(), ["a"]);
}
