//! The command `AppendEvent`.

use bytes::Bytes;
use quorate_domain::command::{AddTopic, AnyUpdate, AppendEvent, Command, SetByPath, UpdateWith};
use quorate_domain::effect::Effect;
use quorate_domain::id::TopicId;
use quorate_domain::limits::{HEADERS_BYTES_MAX, SERIES_HEADERS_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::TypedValue;

use crate::machine::fixture::{
    Fixture, ONE, TWO, json, null, path, plain, set, string, update, with,
};

fn series(fixture: &mut Fixture, properties: &[(&str, &str)]) -> TopicId {
    let properties = [&[("TIME_SERIES", "true")], properties].concat();
    fixture.add("s", with(TopicType::String, &properties))
}

fn append(value: TypedValue, timestamp_ms: Option<u64>) -> Command {
    Command::AppendEvent(AppendEvent { path: path("s"), value, timestamp_ms })
}

/// Sequence, time, author and value of each event.
fn events(fixture: &Fixture, topic: TopicId) -> Vec<(u64, u64, String, Option<String>)> {
    let Some(series) = fixture.machine.topic(topic).unwrap().series() else { return vec![] };
    let text = |value: &Bytes| String::from_utf8(value.to_vec()).unwrap();
    let event = series.iter().map(|it| {
        (it.sequence, it.timestamp_ms, it.author.to_string(), it.value.as_ref().map(text))
    });
    event.collect()
}

#[test]
fn every_update_is_an_event() {
    let mut fixture = Fixture::new();
    let topic = series(&mut fixture, &[]);
    let now = fixture.log_time_ms + 5_000_000;
    let (outcome, effects) = fixture.send(ONE, update(topic, "x"));
    assert_eq!(outcome, Outcome::Done);
    let [Effect::Value { headers, transient: false, .. }] = &effects[..] else { panic!() };
    let time = now.to_string();
    let expected = [("$sequence", "0"), ("$timestamp", &time), ("$author", "principal 1")];
    assert!(headers.iter().eq(expected), "{headers:?}");
    // An equal value is another event.
    assert_eq!(fixture.send(ONE, update(topic, "x")).0, Outcome::Done);
    let by_path = Outcome::Topic { id: topic, created: false };
    assert_eq!(fixture.send(TWO, set("s", string("y"))).0, by_path);
    fixture.log_time_ms += 10;
    let event = |sequence, timestamp_ms| Outcome::Event { sequence, timestamp_ms };
    assert_eq!(fixture.send(TWO, append(string("z"), None)).0, event(3, now + 10));
    assert_eq!(fixture.send(ONE, append(string("z"), Some(now + 99))).0, event(4, now + 99));
    // Time does not fall.
    assert_eq!(fixture.send(ONE, append(null(TopicType::String), None)).0, event(5, now + 99));
    let row = |sequence, time, author: &str, value: Option<&str>| {
        (sequence, time, author.to_owned(), value.map(str::to_owned))
    };
    let (one, two) = ("principal 1", "principal 2");
    assert_eq!(
        events(&fixture, topic),
        [
            row(0, now, one, Some("x")),
            row(1, now, one, Some("x")),
            row(2, now, two, Some("y")),
            row(3, now + 10, two, Some("z")),
            row(4, now + 99, one, Some("z")),
            row(5, now + 99, one, None),
        ]
    );
    assert_eq!(fixture.text(topic), None, "the newest event is the topic's value");
}

#[test]
fn a_wrong_year_does_not_bind_later_events() {
    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1_000;
    for (level, is_bound) in [(FeatureLevel(5), true), (FeatureLevel(6), false)] {
        let mut fixture = Fixture::of_level(level);
        let topic = series(&mut fixture, &[("TIME_SERIES_RETAINED_RANGE", "limit 9 last 10s")]);
        let now = fixture.log_time_ms + 5_000_000;
        let event = |sequence, timestamp_ms| Outcome::Event { sequence, timestamp_ms };
        let mut sent = |time_ms| fixture.send(ONE, append(string("x"), time_ms)).0;
        assert_eq!(sent(Some(now)), event(0, now));
        assert_eq!(sent(Some(now + YEAR_MS)), event(1, now + YEAR_MS));
        let early = Outcome::Rejected(Rejection::EventTooEarly);
        assert_eq!(sent(Some(now - 1)), early);
        assert_eq!(sent(Some(now + 1)), if is_bound { early } else { event(2, now + 1) });
        let (sequence, time_ms) = if is_bound { (2, now + YEAR_MS) } else { (3, now + 1) };
        assert_eq!(sent(None), event(sequence, time_ms));
        // It does not stay longer than the others either.
        fixture.log_time_ms += 20_000;
        fixture.send(ONE, update(topic, "y"));
        let kept = if is_bound { 3 } else { 1 };
        assert_eq!(events(&fixture, topic).len(), kept, "{level:?}");
    }
}

#[test]
fn the_newest_events_are_kept() {
    let mut fixture = Fixture::new();
    let topic = series(&mut fixture, &[("TIME_SERIES_RETAINED_RANGE", "limit 3 last 10s")]);
    let sequences = |fixture: &Fixture| -> Vec<u64> {
        events(fixture, topic).iter().map(|event| event.0).collect()
    };
    for _ in 0..5 {
        fixture.send(ONE, update(topic, "x"));
    }
    assert_eq!(sequences(&fixture), [2, 3, 4]);
    fixture.log_time_ms += 10_000;
    fixture.send(ONE, update(topic, "x"));
    assert_eq!(sequences(&fixture), [3, 4, 5]);
    fixture.log_time_ms += 1;
    fixture.send(ONE, update(topic, "x"));
    assert_eq!(sequences(&fixture), [5, 6]);
    // The clock of a node, or of a publisher, is far ahead.
    let value = string("x");
    let ahead = AppendEvent { path: path("s"), value, timestamp_ms: Some(9_000_000_000_000) };
    fixture.send(ONE, Command::AppendEvent(ahead));
    assert_eq!(sequences(&fixture), [5, 6, 7]);
}

#[test]
fn a_series_is_bounded_in_bytes_and_keeps_the_newest_event() {
    let mut fixture = Fixture::new();
    let topic = series(&mut fixture, &[("TIME_SERIES_RETAINED_RANGE", "limit 100")]);
    let large = "x".repeat(VALUE_BYTES_MAX);
    fixture.send_all(ONE, (0..70).map(|_| update(topic, &large)));
    let kept = events(&fixture, topic);
    assert_eq!((kept.len(), kept.last().unwrap().0), (63, 69));
    fixture.send(ONE, update(topic, "x"));
    assert_eq!(events(&fixture, topic).len(), 64);
}

#[test]
fn headers_of_the_publisher_are_sent_too_and_do_not_name_another_author() {
    let mut fixture = Fixture::new();
    let topic = series(&mut fixture, &[]);
    let send = |fixture: &mut Fixture, transient, pairs: &[(&str, &str)]| {
        let headers = Headers::new(pairs.iter().copied()).unwrap();
        let update = AnyUpdate::ByPath(SetByPath { path: path("s"), value: string("x") });
        let options = UpdateOptions { headers, transient, always: false };
        fixture.send(ONE, Command::UpdateWith(UpdateWith { update, options }))
    };
    let names = |effects: &[Effect]| -> Vec<(String, String)> {
        let [Effect::Value { headers, .. }] = effects else { panic!("{effects:?}") };
        headers.iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
    };
    let given = [("$author", "boss"), ("unit", "m")];
    let sent = names(&send(&mut fixture, false, &given).1);
    assert_eq!(sent.len(), 4);
    assert_eq!(
        sent[2..],
        [("$author", "principal 1"), ("unit", "m")]
            .map(|(name, text)| (name.to_owned(), text.to_owned()))
    );
    // A transient value is no event.
    let sent = names(&send(&mut fixture, true, &given).1);
    assert_eq!(sent, [("unit".to_owned(), "m".to_owned())]);
    assert_eq!(events(&fixture, topic).len(), 1);
    let longest = HEADERS_BYTES_MAX - SERIES_HEADERS_BYTES_MAX;
    for (length, is_legal) in [(longest - 6, true), (longest - 5, false)] {
        let (outcome, _) = send(&mut fixture, false, &[("a", &"x".repeat(length))]);
        let refused = outcome == Outcome::Rejected(Rejection::ValueTooLarge);
        assert_eq!(refused, !is_legal, "{outcome:?}");
    }
}

#[test]
fn all_members_must_know_time_series() {
    let add = |fixture: &mut Fixture| {
        let specification = with(TopicType::String, &[("TIME_SERIES", "true")]);
        fixture.send(ONE, Command::AddTopic(AddTopic { path: path("s"), specification })).0
    };
    let refused = Outcome::Rejected(Rejection::Undecodable);
    assert_eq!(add(&mut Fixture::of_level(FeatureLevel(4))), refused);
    assert!(matches!(add(&mut Fixture::new()), Outcome::Topic { created: true, .. }));
}

#[test]
fn refusals() {
    let mut fixture = Fixture::new();
    let at = |text, value| {
        Command::AppendEvent(AppendEvent { path: path(text), value, timestamp_ms: Some(7) })
    };
    fixture.add("plain", plain(TopicType::String));
    series(&mut fixture, &[]);
    fixture.send(ONE, append(string("x"), Some(8)));
    for (command, reason) in [
        (at("t", string("x")), Rejection::NoSuchTopic),
        (at("plain", string("x")), Rejection::NotTimeSeries),
        (at("s", json("1")), Rejection::IncompatibleValue),
        (at("s", string("x")), Rejection::EventTooEarly),
    ] {
        assert_eq!(fixture.send(ONE, command).0, Outcome::Rejected(reason));
    }
}
