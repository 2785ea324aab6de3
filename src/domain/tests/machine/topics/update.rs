//! The command `Update`.

use bytes::Bytes;
use quorate_domain::command::{
    CloseSession, Command, DetachSession, MoveSession, OpenStream, RemoveTopics, Update,
};
use quorate_domain::constraint::Constraint;
use quorate_domain::effect::{CloseReason, Effect};
use quorate_domain::id::{NodeId, StreamId, TopicId};
use quorate_domain::limits;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::value::TypedValue;

use crate::machine::fixture::{Fixture, ONE, TWO, json, null, path, plain, string, update, with};

fn through(topic: TopicId, stream: StreamId, value: TypedValue) -> Command {
    Command::Update(Update { topic, stream: Some(stream), value })
}

fn open_stream(
    fixture: &mut Fixture,
    session: quorate_domain::id::SessionId,
) -> (TopicId, StreamId) {
    let (outcome, _) = fixture.send(
        session,
        Command::OpenStream(OpenStream {
            path: path("s"),
            specification: Some(plain(TopicType::String)),
            constraint: Constraint::unconstrained(),
            value: None,
        }),
    );
    let Outcome::Stream { id, topic, .. } = outcome else { panic!("{outcome:?}") };
    (topic, id)
}

#[test]
fn a_value_is_published_and_versioned() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    let (outcome, effects) = fixture.send(ONE, update(topic, "one"));
    assert_eq!(outcome, Outcome::Done);
    let info = fixture.machine.topic(topic).unwrap().info().clone();
    let value = Some(Bytes::from_static(b"one"));
    assert_eq!(
        effects,
        [Effect::Value {
            topic: info,
            value,
            headers: Headers::none(),
            transient: false,
            dealt: None
        }]
    );
    assert_eq!(fixture.text(topic).as_deref(), Some("one"));
    assert_eq!(fixture.machine.topic(topic).unwrap().version().entry(), fixture.entry);
}

#[test]
fn an_equal_value_is_acknowledged_and_not_published() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    fixture.send(ONE, update(topic, "one"));
    let version = fixture.machine.topic(topic).unwrap().version();
    assert_eq!(fixture.send(TWO, update(topic, "one")), (Outcome::Unchanged, vec![]));
    assert_eq!(fixture.machine.topic(topic).unwrap().version(), version);
}

#[test]
fn the_value_has_a_separate_allocation() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    let command = update(topic, "a value that is longer than any inline form").encode();
    let origin = fixture.origin(ONE);
    fixture.propose(origin, command.clone());
    let value = fixture.machine.topic(topic).unwrap().value().unwrap().as_ptr() as usize;
    let entry = command.as_ptr() as usize;
    assert!(!(entry..entry + command.len()).contains(&value));
}

#[test]
fn null_removes_the_value_where_the_type_has_one() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    let clear = Command::Update(Update { topic, stream: None, value: null(TopicType::String) });
    assert_eq!(fixture.send(ONE, clear.clone()), (Outcome::Unchanged, vec![]));
    fixture.send(ONE, update(topic, "one"));
    let (outcome, effects) = fixture.send(ONE, clear);
    assert_eq!(outcome, Outcome::Done);
    assert!(matches!(effects[..], [Effect::Value { value: None, .. }]));
    assert_eq!(fixture.text(topic), None);
    for (at, topic_type) in [("json", TopicType::Json), ("binary", TopicType::Binary)] {
        let topic = fixture.add(at, plain(topic_type));
        let clear = Command::Update(Update { topic, stream: None, value: null(topic_type) });
        let (outcome, _) = fixture.send(ONE, clear);
        assert_eq!(outcome, Outcome::Rejected(Rejection::IncompatibleValue));
    }
}

#[test]
fn json_null_is_a_value() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::Json));
    let value = json("null");
    fixture.send(ONE, Command::Update(Update { topic, stream: None, value }));
    assert_eq!(fixture.text(topic).as_deref(), Some("null"));
}

#[test]
fn what_is_not_retained_is_always_published() {
    let mut fixture = Fixture::new();
    let specification = with(TopicType::String, &[("DONT_RETAIN_VALUE", "true")]);
    let topic = fixture.add("a", specification);
    for _ in 0..2 {
        let (outcome, effects) = fixture.send(ONE, update(topic, "same"));
        assert_eq!(outcome, Outcome::Done);
        assert!(matches!(effects[..], [Effect::Value { value: Some(_), .. }]));
        assert_eq!(fixture.text(topic), None);
    }
    let clear = Command::Update(Update { topic, stream: None, value: null(TopicType::String) });
    let (outcome, effects) = fixture.send(ONE, clear);
    assert_eq!(outcome, Outcome::Done);
    assert!(matches!(effects[..], [Effect::Value { value: None, .. }]));
}

#[test]
fn refusals() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    let large = Bytes::from(vec![b'x'; limits::VALUE_BYTES_MAX + 1]);
    let value = |bytes| TypedValue { value_type: TopicType::String, bytes: Some(bytes) };
    for (topic, value, reason) in [
        (TopicId(99), string("x"), Rejection::NoSuchTopic),
        (topic, json("1"), Rejection::IncompatibleValue),
        (topic, value(large.clone()), Rejection::ValueTooLarge),
    ] {
        let (outcome, _) =
            fixture.send(ONE, Command::Update(Update { topic, stream: None, value }));
        assert_eq!(outcome, Outcome::Rejected(reason));
    }
    let value = value(large.slice(1..));
    let (outcome, _) = fixture.send(ONE, Command::Update(Update { topic, stream: None, value }));
    assert_eq!(outcome, Outcome::Done, "exactly the limit fits");
}

#[test]
fn pipelined_stream_values_are_applied_in_order() {
    let mut fixture = Fixture::new();
    let (topic, stream) = open_stream(&mut fixture, ONE);
    for text in ["one", "two", "two", "three"] {
        fixture.send(ONE, through(topic, stream, string(text)));
        assert_eq!(fixture.text(topic).as_deref(), Some(text));
        assert!(fixture.machine.topic(topic).unwrap().stream().is_some());
    }
}

#[test]
fn what_ends_a_stream() {
    type End = fn(&mut Fixture, TopicId);
    let ends: [(&str, End); 7] = [
        ("another session's update", |fixture, topic| {
            fixture.send(TWO, update(topic, "other"));
        }),
        ("the own session's update beside the stream", |fixture, topic| {
            fixture.send(ONE, update(topic, "other"));
        }),
        ("another stream", |fixture, _| {
            open_stream(fixture, TWO);
        }),
        ("a newer stream of the same session", |fixture, _| {
            open_stream(fixture, ONE);
        }),
        ("removal", |fixture, _| {
            let selector = ">s".to_owned();
            fixture.send(ONE, Command::RemoveTopics(RemoveTopics { selector, from: None }));
        }),
        ("a move of the session", |fixture, _| {
            fixture.cluster(Command::MoveSession(MoveSession {
                session: ONE,
                secret_hash: [1; 32],
                next_secret_hash: [7; 32],
                from_epoch: None,
                host: NodeId(12),
                incarnation: 1,
            }));
        }),
        ("a value that is refused", |fixture, topic| {
            let hold = *fixture.machine.topic(topic).unwrap().stream().unwrap();
            let (outcome, _) = fixture.send(ONE, through(topic, hold.id, json("1")));
            assert_eq!(outcome, Outcome::Rejected(Rejection::IncompatibleValue));
        }),
    ];
    for (what, end) in ends {
        let mut fixture = Fixture::of_writers();
        let (topic, stream) = open_stream(&mut fixture, ONE);
        fixture.send(ONE, through(topic, stream, string("mine")));
        end(&mut fixture, topic);
        for _ in 0..2 {
            let (outcome, _) = fixture.send(ONE, through(topic, stream, string("again")));
            assert_eq!(outcome, Outcome::Rejected(Rejection::InvalidStream), "{what}");
        }
    }
}

#[test]
fn what_does_not_end_a_stream() {
    let mut fixture = Fixture::new();
    let (topic, stream) = open_stream(&mut fixture, ONE);
    fixture.send(ONE, through(topic, stream, string("mine")));
    fixture.send(TWO, update(topic, "mine"));
    fixture.send(TWO, Command::Update(Update { topic, stream: None, value: json("1") }));
    let (outcome, _) = fixture.send(ONE, through(topic, stream, string("again")));
    assert_eq!(outcome, Outcome::Done, "an equal or refused value is no other writer");
    let epoch = 1;
    fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch }));
    let (outcome, _) = fixture.send(ONE, through(topic, stream, string("more")));
    assert_eq!(outcome, Outcome::Done, "nor is a lost connection");
}

#[test]
fn a_stream_is_its_sessions_alone() {
    let mut fixture = Fixture::new();
    let (topic, stream) = open_stream(&mut fixture, ONE);
    let (outcome, _) = fixture.send(TWO, through(topic, stream, string("guessed")));
    assert_eq!(outcome, Outcome::Rejected(Rejection::InvalidStream));
    let reason = CloseReason::ByClient;
    fixture.send(ONE, Command::CloseSession(CloseSession { session: ONE, reason }));
    fixture.cluster(crate::machine::fixture::open(quorate_domain::id::SessionId(3)));
    let three = quorate_domain::id::SessionId(3);
    let (outcome, _) = fixture.send(three, through(topic, stream, string("guessed")));
    assert_eq!(outcome, Outcome::Rejected(Rejection::InvalidStream));
}
