//! The command `UpdateWith`.

use quorate_domain::command::{AnyUpdate, Command, SetByPath, Update, UpdateWith};
use quorate_domain::effect::Effect;
use quorate_domain::machine::{Machine, invariants};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;

use crate::machine::fixture::{Fixture, ONE, path, plain, string, update};

#[test]
fn a_transient_value_is_published_and_not_kept() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    fixture.send(ONE, update(topic, "kept"));
    let before = fixture.machine.topic(topic).unwrap().clone();
    // Also one that equals the topic's.
    for text in ["passing", "kept"] {
        let update = AnyUpdate::ById(Update { topic, stream: None, value: string(text) });
        let options = UpdateOptions { transient: true, ..UpdateOptions::default() };
        let command = Command::UpdateWith(UpdateWith { update, options });
        assert_eq!(Command::decode(command.encode()), Ok(command.clone()));
        let (outcome, effects) = fixture.send(ONE, command);
        assert_eq!(outcome, Outcome::Done);
        let [Effect::Value { value: Some(value), transient: true, .. }] = &effects[..] else {
            panic!("{effects:?}")
        };
        assert_eq!(value, text);
        assert_eq!(fixture.machine.topic(topic), Some(&before));
    }
}

#[test]
fn headers_are_kept_with_the_value_and_replaced_with_it() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    let set = |text: &str, headers: &[(&str, &str)]| {
        let update = AnyUpdate::ByPath(SetByPath { path: path("a"), value: string(text) });
        let headers = Headers::new(headers.iter().copied()).unwrap();
        let options = UpdateOptions { headers, ..UpdateOptions::default() };
        let command = Command::UpdateWith(UpdateWith { update, options });
        assert_eq!(Command::decode(command.encode()), Ok(command.clone()));
        command
    };
    for (text, headers, is_new) in [
        ("x", &[("unit", "m")][..], true),
        ("x", &[("unit", "m")], false),
        // Other headers make an equal value a new one.
        ("x", &[("unit", "km")], true),
        ("y", &[("unit", "km")], true),
    ] {
        let (_, effects) = fixture.send(ONE, set(text, headers));
        assert_eq!(effects.len(), usize::from(is_new), "{text} {headers:?}");
        let kept = fixture.machine.topic(topic).unwrap().headers().clone();
        assert_eq!(kept.iter().collect::<Vec<_>>(), headers);
        let records = fixture.machine.to_records();
        let restored = Machine::from_records(records).unwrap();
        assert_eq!(restored.topic(topic), fixture.machine.topic(topic));
        assert_eq!(invariants::check(&fixture.machine), Ok(()));
    }
    fixture.send(ONE, update(topic, "y"));
    assert!(fixture.machine.topic(topic).unwrap().headers().is_empty());
}

#[test]
fn an_older_member_would_not_read_it_so_nobody_does() {
    let mut fixture = Fixture::of_level(FeatureLevel::OLDEST);
    let topic = fixture.add("a", plain(TopicType::String));
    let update = AnyUpdate::ById(Update { topic, stream: None, value: string("x") });
    let options = UpdateOptions { always: true, ..UpdateOptions::default() };
    let command = Command::UpdateWith(UpdateWith { update, options });
    let (outcome, _) = fixture.send(ONE, command);
    assert_eq!(outcome, Outcome::Rejected(Rejection::Undecodable));
}

#[test]
fn an_equal_value_is_published_on_request() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    fixture.send(ONE, update(topic, "x"));
    let by_id = AnyUpdate::ById(Update { topic, stream: None, value: string("x") });
    let by_path = AnyUpdate::ByPath(SetByPath { path: path("a"), value: string("x") });
    for update in [by_id, by_path] {
        let version = fixture.machine.topic(topic).unwrap().version();
        let options = UpdateOptions { always: true, ..UpdateOptions::default() };
        let command = Command::UpdateWith(UpdateWith { update, options });
        assert_eq!(Command::decode(command.encode()), Ok(command.clone()));
        let (outcome, effects) = fixture.send(ONE, command);
        assert!(matches!(outcome, Outcome::Done | Outcome::Topic { .. }), "{outcome:?}");
        assert!(matches!(effects[..], [Effect::Value { .. }]));
        assert!(fixture.machine.topic(topic).unwrap().version() > version);
    }
}
