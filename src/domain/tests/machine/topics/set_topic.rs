//! The command `SetTopic`.

use quorate_domain::command::{Command, SetTopic};
use quorate_domain::constraint::Constraint;
use quorate_domain::effect::Effect;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_domain::topic::value::TypedValue;

use crate::machine::fixture::{Fixture, ONE, TWO, json, null, path, plain, set, string};

fn command(
    at: &str,
    specification: Option<Specification>,
    constraint: &str,
    value: TypedValue,
) -> Command {
    let constraint = Constraint::parse(constraint).unwrap();
    Command::SetTopic(SetTopic { path: path(at), specification, constraint, value })
}

fn add_and_set(at: &str, constraint: &str, value: TypedValue) -> Command {
    command(at, Some(plain(TopicType::String)), constraint, value)
}

#[test]
fn it_adds_then_sets_in_one_command() {
    let mut fixture = Fixture::new();
    let (outcome, effects) = fixture.send(ONE, add_and_set("a", UNCONSTRAINED, string("x")));
    let Outcome::Topic { id, created: true } = outcome else { panic!("{outcome:?}") };
    assert!(matches!(effects[..], [Effect::TopicAdded(_), Effect::Value { .. }]));
    assert_eq!(fixture.text(id).as_deref(), Some("x"));
    let (outcome, effects) = fixture.send(ONE, add_and_set("a", UNCONSTRAINED, string("y")));
    assert_eq!(outcome, Outcome::Topic { id, created: false });
    assert!(matches!(effects[..], [Effect::Value { .. }]));
    let again = fixture.send(ONE, add_and_set("a", UNCONSTRAINED, string("y")));
    assert_eq!(again, (Outcome::Unchanged, vec![]));
}

#[test]
fn a_topic_may_be_added_with_null() {
    let mut fixture = Fixture::new();
    let command = add_and_set("a", UNCONSTRAINED, null(TopicType::String));
    let (outcome, effects) = fixture.send(ONE, command);
    assert!(matches!(outcome, Outcome::Topic { created: true, .. }));
    assert!(matches!(effects[..], [Effect::TopicAdded(_)]));
}

#[test]
fn without_a_specification_the_topic_must_be_there() {
    let mut fixture = Fixture::new();
    let (outcome, _) = fixture.send(ONE, set("a", string("x")));
    assert_eq!(outcome, Outcome::Rejected(Rejection::NoSuchTopic));
    fixture.add("a", plain(TopicType::String));
    let (outcome, _) = fixture.send(ONE, set("a", string("x")));
    assert!(matches!(outcome, Outcome::Topic { created: false, .. }));
}

#[test]
fn of_two_that_want_no_topic_one_creates() {
    let mut fixture = Fixture::new();
    let (first, _) = fixture.send(ONE, add_and_set("a", "noTopic", string("1")));
    assert!(matches!(first, Outcome::Topic { created: true, .. }));
    let (second, _) = fixture.send(TWO, add_and_set("a", "noTopic", string("2")));
    assert_eq!(second, Outcome::Rejected(Rejection::UnsatisfiedConstraint));
}

#[test]
fn refusals_change_nothing() {
    let mut fixture = Fixture::new();
    let id = fixture.add("a", plain(TopicType::String));
    fixture.send(ONE, set("a", string("x")));
    let json_specification = Some(plain(TopicType::Json));
    for (command, reason) in [
        (command("b", None, "noTopic", string("y")), Rejection::NoSuchTopic),
        (
            command("a", json_specification.clone(), "noTopic", json("1")),
            Rejection::UnsatisfiedConstraint,
        ),
        (command("a", json_specification, UNCONSTRAINED, json("1")), Rejection::ExistsMismatch),
        (command("a", None, UNCONSTRAINED, json("1")), Rejection::IncompatibleValue),
        (command("a", None, "noValue", string("y")), Rejection::UnsatisfiedConstraint),
        (
            command("b", Some(plain(TopicType::Int64)), UNCONSTRAINED, string("1")),
            Rejection::IncompatibleValue,
        ),
        (add_and_set("b", "noValue", string("y")), Rejection::UnsatisfiedConstraint),
    ] {
        let (outcome, _) = fixture.send(ONE, command);
        assert_eq!(outcome, Outcome::Rejected(reason));
        assert_eq!(fixture.paths(), ["a"]);
        assert_eq!(fixture.text(id).as_deref(), Some("x"));
    }
}

const UNCONSTRAINED: &str = "unconstrained";

#[test]
fn of_two_that_have_read_the_same_version_one_writes() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    fixture.send(ONE, set("a", string("1")));
    let version = fixture.machine.topic(topic).unwrap().version();
    let set = |value| command("a", None, &format!("version is {version}"), string(value));
    assert!(matches!(fixture.send(ONE, set("2")).0, Outcome::Topic { .. }));
    let refused = Outcome::Rejected(Rejection::UnsatisfiedConstraint);
    assert_eq!(fixture.send(TWO, set("3")).0, refused);
    assert_eq!(fixture.text(topic).as_deref(), Some("2"));
}
