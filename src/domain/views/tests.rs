//! Views in a machine: what random commands leave, limits, rights, and what clients cannot do.

use proptest::prelude::*;

use crate::apply::fixture::{Fixture, ONE, opening, path, plain, set, string, update, with};
use crate::command::samples::Choices;
use crate::command::{
    AddTopic, AnyUpdate, ChangeSecurity, Command, DeriveTopics, OpenSession, PutView, RemoveTopics,
    RemoveView, SetByPath, SetTopic, UpdateWith,
};
use crate::constraint::Constraint;
use crate::effect::Effect;
use crate::id::SessionId;
use crate::limits::{VIEW_CHAIN_MAX, VIEW_EXPANDED_MAX};
use crate::machine::Machine;
use crate::outcome::{Outcome, Rejection};
use crate::topic::specification::TopicType;
use crate::topic::update_options::UpdateOptions;

pub(super) const ADMIN: SessionId = SessionId(9);

/// The limits of its views are low, and a session of it may do everything.
pub(super) fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.machine = fixture.machine.with_low_limits();
    let roles = vec!["ADMINISTRATOR".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(ADMIN) }));
    fixture
}

pub(super) fn put(
    fixture: &mut Fixture,
    name: &str,
    specification: &str,
) -> (Outcome, Vec<Effect>) {
    let (name, specification) = (name.to_owned(), specification.to_owned());
    fixture.send(ADMIN, Command::PutView(PutView { name, specification }))
}

/// Does what the leader does; gives the number of commands.
pub(super) fn finish(fixture: &mut Fixture, work: u32) -> usize {
    for commands in 0..20_000 {
        if !fixture.machine.views().has_work() {
            return commands;
        }
        fixture.cluster(Command::DeriveTopics(DeriveTopics { work }));
    }
    panic!("the work of the views has no end");
}

/// Does all work for many topics, checking the machine's invariants only at the end.
fn finish_many(fixture: &mut Fixture) {
    let work = || Command::DeriveTopics(DeriveTopics { work: 2_000 });
    for _ in 0..200 {
        if !fixture.machine.views().has_work() {
            fixture.cluster(work());
            return;
        }
        fixture.send_all(SessionId::CLUSTER, std::iter::repeat_with(work).take(20));
    }
    panic!("the work of the views has no end");
}

/// The reference topics with their types and values.
fn references(machine: &Machine) -> Vec<String> {
    let topics = machine.topics().iter().filter(|topic| topic.info().is_reference());
    let text = |topic: &crate::topic::record::Topic| {
        let info = topic.info();
        let properties = info.specification.properties();
        let (depth, value) = (info.derivation, topic.value());
        format!("{} {depth} {} {properties:?} {value:?}", info.path, topic.topic_type())
    };
    topics.map(text).collect()
}

#[test]
fn clients_cannot_write_reference_topics() {
    let mut fixture = fixture();
    fixture.add("a/x", plain(TopicType::String));
    assert_eq!(put(&mut fixture, "v", "map ?a// to b/<path(1)>").0, Outcome::Done);
    let id = fixture.machine.topic_at(&path("b/x")).unwrap().info().id;
    let by_path = SetByPath { path: path("b/x"), value: string("1") };
    let options = UpdateOptions { always: true, ..UpdateOptions::default() };
    let with_options = UpdateWith { update: AnyUpdate::ByPath(by_path.clone()), options };
    for command in [
        update(id, "1"),
        Command::SetByPath(by_path),
        Command::UpdateWith(with_options),
        set("b/x", string("1")),
    ] {
        let refused = Outcome::Rejected(Rejection::ReferenceTopic);
        assert_eq!(fixture.send(ADMIN, command.clone()).0, refused, "{command:?}");
    }
    let remove = RemoveTopics { selector: "?b//".to_owned(), from: None };
    let removed = fixture.send(ADMIN, Command::RemoveTopics(remove)).0;
    assert_eq!(removed, Outcome::Removed { count: 0, next: None });
    // One that clients add takes the path.
    let specification = Some(plain(TopicType::Int64));
    let constraint = Constraint::parse("noTopic").unwrap();
    let value = crate::apply::fixture::null(TopicType::Int64);
    let add = SetTopic { path: path("b/x"), specification, constraint, value };
    let (outcome, effects) = fixture.send(ADMIN, Command::SetTopic(add));
    assert!(matches!(outcome, Outcome::Topic { created: true, .. }), "{outcome:?}");
    assert!(matches!(effects[..], [Effect::TopicRemoved(_), Effect::TopicAdded(_)]), "{effects:?}");
    let remove = RemoveTopics { selector: "?b//".to_owned(), from: None };
    let (_, effects) = fixture.send(ADMIN, Command::RemoveTopics(remove));
    assert!(matches!(effects[..], [Effect::TopicRemoved(_), Effect::TopicAdded(_)]), "{effects:?}");
}

#[test]
fn one_update_changes_source_and_reference_topics_at_one_index() {
    let mut fixture = fixture();
    let source = fixture.add("a/x", plain(TopicType::String));
    put(&mut fixture, "v", "map ?a// to b/<path(1)>");
    put(&mut fixture, "w", "map ?b// to c/<path(1)>");
    let (_, effects) = fixture.send(ONE, update(source, "1"));
    let paths = effects.iter().map(|effect| match effect {
        Effect::Value { topic, value: Some(value), .. } if value == "1" => topic.path.to_string(),
        other => panic!("{other:?}"),
    });
    assert_eq!(paths.collect::<Vec<_>>(), ["a/x", "b/x", "c/x"]);
    assert_eq!(fixture.send(ONE, update(source, "1")), (Outcome::Unchanged, vec![]));
}

#[test]
fn a_view_has_the_rights_of_the_roles_with_which_it_was_put() {
    let mut fixture = fixture();
    for at in ["a/open", "a/secret"] {
        fixture.add(at, plain(TopicType::String));
    }
    put(&mut fixture, "v", "map ?a// to b/<path(1)>");
    // Session ONE has no such role.
    let (name, specification) = ("w".to_owned(), "map ?a// to c/<path(1)>".to_owned());
    let view = Command::PutView(PutView { name, specification });
    assert_eq!(fixture.send(ONE, view).0, Outcome::Done);
    let found = |fixture: &Fixture| {
        let all = references(&fixture.machine).into_iter();
        all.map(|text| text.split(' ').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(found(&fixture), ["b/open", "b/secret"]);
    let mut version = 0;
    let mut change = |fixture: &mut Fixture, script: &str| {
        let (principal, address, script) = ("admin".to_owned(), String::new(), script.to_owned());
        let (id, expected, replaces) = (0, version, false);
        version += 1;
        let asked_by = None;
        let change =
            ChangeSecurity { id, expected, replaces, principal, address, script, asked_by };
        assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
        finish(fixture, 100);
    };
    change(&mut fixture, "isolate path \"a/secret\"");
    assert_eq!(found(&fixture), ["b/open"]);
    change(&mut fixture, "isolate path \"b\"");
    assert!(found(&fixture).is_empty());
    change(&mut fixture, "deisolate path \"b\"\ndeisolate path \"a/secret\"");
    assert_eq!(found(&fixture), ["b/open", "b/secret"]);
}

#[test]
fn a_view_preserves_only_what_it_may_have() {
    let mut fixture = fixture();
    fixture.add("j", plain(TopicType::Json));
    put(&mut fixture, "v", "map j to k/<scalar()> preserve topics");
    for text in ["\"old\"", "\"older\"", "\"new\""] {
        fixture.send(ADMIN, set("j", crate::apply::fixture::json(text)));
    }
    assert_eq!(fixture.paths(), ["j", "k/new", "k/old", "k/older"]);
    let change = ChangeSecurity {
        id: 0,
        expected: 0,
        replaces: false,
        principal: "admin".to_owned(),
        address: String::new(),
        script: "isolate path \"k/old\"".to_owned(),
        asked_by: None,
    };
    assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
    finish(&mut fixture, 100);
    assert_eq!(fixture.paths(), ["j", "k/new", "k/older"]);
}

#[test]
fn work_is_divided_between_commands() {
    let mut fixture = fixture();
    add_many(&mut fixture, 0..500);
    let (_, effects) = put(&mut fixture, "v", "map ?a// to b/<path(1)>");
    assert!(effects.len() < 100, "{}", effects.len());
    let view = fixture.machine.views().named("v").unwrap().clone();
    assert!(!view.is_complete() && view.references() < 100);
    assert_eq!(fixture.machine.views().backlog().count(), 0, "no view selects the new topics");
    let commands = finish(&mut fixture, 2_000);
    assert!((10..60).contains(&commands), "{commands}");
    assert_eq!(references(&fixture.machine).len(), 500);
    let remove = RemoveTopics { selector: "?a//".to_owned(), from: None };
    fixture.send(ADMIN, Command::RemoveTopics(remove));
    finish(&mut fixture, 2_000);
    assert!(references(&fixture.machine).is_empty());
}

#[test]
fn the_commands_of_one_entry_do_a_bounded_amount_of_work() {
    let mut fixture = fixture();
    for (name, view) in [("v", "map ?a// to b/<path(1)>"), ("w", "map ?a// to c/<path(1)>")] {
        put(&mut fixture, name, view);
    }
    add_many(&mut fixture, 0..500);
    let made = references(&fixture.machine).len();
    assert!((200..900).contains(&made), "{made}");
    assert!(fixture.machine.views().backlog().count() > 0);
    // The next entry has its own.
    add_many(&mut fixture, 500..501);
    assert_eq!(references(&fixture.machine).len(), made + 2);
    finish(&mut fixture, 2_000);
    assert_eq!(references(&fixture.machine).len(), 1_002);
}

#[test]
fn commands_that_put_and_remove_views_share_the_work_of_their_entry() {
    let mut fixture = fixture();
    add_many(&mut fixture, 0..1_500);
    put(&mut fixture, "v", "map ?a// to b/<path(1)>");
    let before = references(&fixture.machine).len();
    // There is no such view.
    let remove = || Command::RemoveView(RemoveView { name: "x".to_owned() });
    fixture.send_all(ADMIN, std::iter::repeat_with(remove).take(500));
    assert_eq!(references(&fixture.machine).len(), before);
    let put = |number: usize| {
        let specification = format!("map c/{number} to d/{number}");
        Command::PutView(PutView { name: number.to_string(), specification })
    };
    fixture.send_all(ADMIN, (0..500).map(put));
    let made = references(&fixture.machine).len() - before;
    assert!((100..1_000).contains(&made), "{made}");
}

#[test]
fn large_values_use_up_the_work_of_their_entry() {
    let mut fixture = fixture();
    for number in 0..40 {
        fixture.add(&format!("a/{number}"), plain(TopicType::Json));
    }
    put(&mut fixture, "v", "map ?a// to b/<path(1)> as <value(/x)>");
    finish(&mut fixture, 2_000);
    let large = format!("{{\"x\":1,\"y\":\"{}\"}}", "y".repeat(100 * 1_024));
    let value = crate::apply::fixture::json(&large);
    let update = |number: usize| set(&format!("a/{number}"), value.clone());
    fixture.send_all(ADMIN, (0..40).map(update));
    let topics = fixture.machine.topics().iter().filter(|topic| topic.info().is_reference());
    let updated = topics.filter(|topic| topic.value().is_some()).count();
    assert!((5..15).contains(&updated), "{updated}");
}

/// Adds topics `a/FIRST` and so on.
fn add_many(fixture: &mut Fixture, numbers: std::ops::Range<usize>) {
    let numbers: Vec<usize> = numbers.collect();
    for page in numbers.chunks(500) {
        let add = |number: &usize| {
            let path = path(&format!("a/{number:04}"));
            Command::AddTopic(AddTopic { path, specification: plain(TopicType::String) })
        };
        fixture.send_all(ADMIN, page.iter().map(add));
    }
}

#[test]
fn a_view_without_room_continues_when_there_is_some() {
    let mut fixture = fixture();
    add_many(&mut fixture, 0..2_100);
    put(&mut fixture, "v", "map ?a// to b/<path(1)>");
    finish_many(&mut fixture);
    let view = |fixture: &Fixture| fixture.machine.views().named("v").unwrap().clone();
    let full = view(&fixture);
    assert_eq!((full.references(), full.is_full(), full.is_complete()), (2_000, true, true));
    // The first three hundred make room.
    let remove = RemoveTopics { selector: "?a/0[012].*".to_owned(), from: None };
    fixture.send(ADMIN, Command::RemoveTopics(remove));
    finish_many(&mut fixture);
    let complete = view(&fixture);
    assert_eq!((complete.references(), complete.is_full()), (1_800, false));
    assert!(fixture.machine.topic_at(&path("b/2099")).is_some());
}

/// Does what the leader does at this log time.
fn follow(fixture: &mut Fixture) {
    for _ in 0..2_000 {
        if !fixture.machine.views().has_work_at(fixture.log_time_ms) {
            return;
        }
        fixture.cluster(Command::DeriveTopics(DeriveTopics { work: 2_000 }));
    }
    panic!("the work of the views has no end");
}

#[test]
fn changes_that_wait_are_bounded() {
    let mut fixture = fixture();
    put(&mut fixture, "v", "map ?a// to b/<path(1)> delay by 1 minute");
    add_many(&mut fixture, 0..10);
    let long = "x".repeat(30_000);
    for number in 0..10 {
        fixture.send(ADMIN, set(&format!("a/{number:04}"), string(&long)));
    }
    assert!(fixture.machine.views().named("v").unwrap().is_full());
    let with_values = |fixture: &Fixture| {
        let topics = fixture.machine.topics().iter();
        topics.filter(|topic| topic.info().is_reference() && topic.value().is_some()).count()
    };
    fixture.log_time_ms += 60_000;
    follow(&mut fixture);
    assert_eq!(references(&fixture.machine).len(), 10);
    assert!((5..9).contains(&with_values(&fixture)));
    // What found no room follows when there is some.
    fixture.log_time_ms += 60_000;
    follow(&mut fixture);
    assert_eq!(with_values(&fixture), 10);
    assert!(!fixture.machine.views().has_work_at(u64::MAX));
}

#[test]
fn a_throttle_lets_changes_pass_that_have_no_room_to_wait() {
    let mut fixture = fixture();
    add_many(&mut fixture, 0..1_400);
    put(&mut fixture, "v", "map ?a// to b/<path(1)> throttle to 1 update every 1 hour");
    finish(&mut fixture, 2_000);
    for text in ["1", "2"] {
        for numbers in [0..500, 500..1_000, 1_000..1_400] {
            let update = |number: usize| set(&format!("a/{number:04}"), string(text));
            fixture.send_all(ADMIN, numbers.map(update));
        }
    }
    let value = |fixture: &Fixture, at: &str| {
        let id = fixture.machine.topic_at(&path(at)).unwrap().info().id;
        fixture.text(id).unwrap()
    };
    assert_eq!((&*value(&fixture, "b/0000"), &*value(&fixture, "b/1399")), ("1", "2"));
    fixture.log_time_ms += 3_600_000;
    follow(&mut fixture);
    assert_eq!(value(&fixture, "b/0000"), "2");
}

#[test]
fn the_values_of_all_reference_topics_are_bounded() {
    let mut fixture = fixture();
    add_many(&mut fixture, 0..30);
    let long = "x".repeat(30_000);
    let update = |number: usize| set(&format!("a/{number:04}"), string(&long));
    fixture.send_all(ADMIN, (0..30).map(update));
    put(&mut fixture, "v", "map ?a// to b/<path(1)>");
    finish(&mut fixture, 2_000);
    let made = |fixture: &Fixture| {
        let is_full = fixture.machine.views().named("v").unwrap().is_full();
        (references(&fixture.machine).len(), is_full)
    };
    assert_eq!(made(&fixture), (21, true));
    let remove = RemoveTopics { selector: "?a/000.*".to_owned(), from: None };
    fixture.send(ADMIN, Command::RemoveTopics(remove));
    finish(&mut fixture, 2_000);
    assert_eq!(made(&fixture), (20, false));
}

#[test]
fn too_many_changes_for_the_views_begin_them_again() {
    let mut fixture = fixture();
    add_many(&mut fixture, 0..1_600);
    put(&mut fixture, "v", "map ?a// to b/<path(1)>");
    finish(&mut fixture, 2_000);
    for _ in 0..2 {
        let remove = RemoveTopics { selector: "?a//".to_owned(), from: None };
        fixture.send(ADMIN, Command::RemoveTopics(remove));
    }
    let views = fixture.machine.views();
    assert!(views.backlog().count() <= 1_000 && !views.named("v").unwrap().is_complete());
    finish(&mut fixture, 2_000);
    assert!(references(&fixture.machine).is_empty());
}

#[test]
fn values_that_are_not_kept_are_published_by_later_commands_too() {
    let mut fixture = fixture();
    let source = fixture.add("a", plain(TopicType::String));
    for number in 0..40 {
        let view = format!("map a to b/{number} with properties DONT_RETAIN_VALUE:true");
        put(&mut fixture, &number.to_string(), &view);
    }
    let (_, mut effects) = fixture.send(ONE, update(source, "1"));
    assert!(effects.len() < 20, "what is published counts as work: {}", effects.len());
    while fixture.machine.views().has_work() {
        let derive = Command::DeriveTopics(DeriveTopics { work: 2_000 });
        effects.extend(fixture.cluster(derive).1);
    }
    let is_of_view = |effect: &&Effect| match effect {
        Effect::Value { topic, .. } => topic.is_reference(),
        _ => false,
    };
    assert_eq!(effects.iter().filter(is_of_view).count(), 40);
}

#[test]
fn removal_policies_leave_reference_topics_alone() {
    let mut fixture = fixture();
    fixture.add("a/x", plain(TopicType::String));
    put(&mut fixture, "v", "map ?a// to b/<path(1)>");
    let policy = "when time after 5 remove '?b//'";
    fixture.add("p", with(TopicType::String, &[("REMOVAL", policy)]));
    let pass = fixture.machine.removal_pass(None, fixture.log_time_ms, 10_000_000);
    assert!(pass.due.is_empty(), "{pass:?}");
}

#[test]
fn what_one_source_makes_is_bounded() {
    let mut fixture = fixture();
    put(&mut fixture, "v", "map a to b/<expand()>");
    fixture.add("a", plain(TopicType::Json));
    let items: Vec<usize> = (0..VIEW_EXPANDED_MAX + 10).collect();
    let value = crate::apply::fixture::json(&format!("{items:?}"));
    fixture.send(ADMIN, set("a", value));
    finish(&mut fixture, 2_000);
    assert_eq!(references(&fixture.machine).len(), VIEW_EXPANDED_MAX);
    put(&mut fixture, "w", "map ?b/1(/.*)* to b/1/<path(0)>");
    finish(&mut fixture, 2_000);
    let deepest = fixture.machine.topics().iter().map(|topic| topic.info().derivation).max();
    assert!(deepest.unwrap() <= VIEW_CHAIN_MAX);
}

#[test]
fn views_are_bounded_and_named() {
    let mut fixture = fixture();
    for (name, specification) in [
        ("", "map a to b"),
        (&*"x".repeat(crate::limits::VIEW_NAME_BYTES_MAX + 1), "map a to b"),
        ("v", "map"),
        ("v", &format!("map a to b{}", " ".repeat(crate::limits::VIEW_BYTES_MAX))),
    ] {
        let refused = Outcome::Rejected(Rejection::InvalidView);
        assert_eq!(put(&mut fixture, name, specification).0, refused, "{name:.9}");
    }
    let put = |number: usize| {
        let specification = format!("map a/{number} to b/{number}");
        Command::PutView(PutView { name: number.to_string(), specification })
    };
    fixture.send_all(ADMIN, (0..crate::limits::VIEWS_MAX).map(put));
    let refused = Outcome::Rejected(Rejection::TooMany);
    assert_eq!(fixture.send(ADMIN, put(crate::limits::VIEWS_MAX)).0, refused);
    assert_eq!(fixture.send(ADMIN, put(7)).0, Outcome::Unchanged);
    let remove = |name: &str| Command::RemoveView(RemoveView { name: name.to_owned() });
    assert_eq!(fixture.send(ADMIN, remove("7")).0, Outcome::Done);
    assert_eq!(fixture.send(ADMIN, remove("7")).0, Outcome::Unchanged);
    assert_eq!(fixture.send(ADMIN, put(crate::limits::VIEWS_MAX)).0, Outcome::Done);
}

/// Random changes of topics and views.
fn random(choices: &mut Choices<'_>) -> Command {
    match choices.below(16) {
        0..=2 => Command::AddTopic(AddTopic {
            path: choices.path(),
            specification: plain(if choices.one_in(3) {
                TopicType::Json
            } else {
                TopicType::String
            }),
        }),
        3 => {
            let remove = RemoveTopics { selector: choices.selector(), from: None };
            Command::RemoveTopics(remove)
        }
        4..=6 => {
            let specification = choices.text(&[
                "map ?a// to z/<path(0)>",
                "map ?.*// to b/<path(0,1)>",
                "map ?b// to a/b",
                "map ?z/ to <path(1)>/b type int64",
                "map ?a// to c/<path(0)> type json",
                "map ?c// to b/<scalar()>",
                "map ?b// to c/<scalar(/x)> type string",
                "map ?a// to b/<expand()>",
                "map ?a// to a/<path(0)>",
                "map a to z with properties CONFLATION:off",
                "map ?c// to a process { if '/x = 1' set(/x, 2) else set(/x, 1) }",
            ]);
            Command::PutView(PutView { name: choices.text(&["v", "w", "x", "y"]), specification })
        }
        7 => Command::RemoveView(RemoveView { name: choices.text(&["v", "w", "x", "y"]) }),
        8 => Command::DeriveTopics(DeriveTopics { work: 1 + u32::from(choices.below(20)) }),
        _ => {
            let text = choices.text(&[
                "1",
                "2",
                "\"a\"",
                "\"b/c\"",
                "{\"x\":1}",
                "{\"x\":\"b\"}",
                "[1,2]",
            ]);
            let at = choices.path();
            match choices.one_in(3) {
                true => set(at.as_str(), crate::apply::fixture::json(&text)),
                false => set(at.as_str(), string(&text)),
            }
        }
    }
}

/// The machine as it would be if all views were put now, in their order.
fn anew(fixture: &Fixture) -> Fixture {
    let mut anew = fixture.clone();
    anew.machine.forget_references();
    finish(&mut anew, 2_000);
    anew
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Whatever the order of commands and of the work for views.
    #[test]
    fn reference_topics_are_a_function_of_the_other_topics_and_the_views(
        input in prop::collection::vec(any::<u8>(), 0..400),
    ) {
        let mut fixture = fixture();
        let mut choices = Choices::of(&input);
        while !choices.have_run_out() {
            match random(&mut choices) {
                command @ Command::DeriveTopics(_) => fixture.cluster(command),
                command => fixture.send(ADMIN, command),
            };
        }
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        prop_assert_eq!(restored.hash(), fixture.machine.hash());
        let mut restored = Fixture { machine: restored.with_low_limits(), ..fixture.clone() };
        let commands = finish(&mut fixture, 7);
        prop_assert_eq!(finish(&mut restored, 7), commands);
        prop_assert_eq!(restored.machine.hash(), fixture.machine.hash());
        prop_assert_eq!(references(&anew(&fixture).machine), references(&fixture.machine));
    }
}

#[test]
fn the_reference_topic_of_a_time_series_has_its_newest_value() {
    let mut fixture = fixture();
    put(&mut fixture, "v", "map a to b");
    let series = [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 3")];
    let series = fixture.add("a", with(TopicType::String, &series));
    for sequence in ["0", "1"] {
        // Another event with an equal value is another value there, too.
        let (_, effects) = fixture.send(ADMIN, update(series, "x"));
        assert_eq!(effects.len(), 2, "{effects:?}");
        let reference = fixture.machine.topic_at(&path("b")).unwrap();
        assert_eq!(*reference.info().specification, plain(TopicType::String));
        assert_eq!(reference.value().map(|value| &value[..]), Some(&b"x"[..]));
        assert_eq!(reference.headers().get("$sequence"), Some(sequence));
        assert!(reference.series().is_none());
    }
}
