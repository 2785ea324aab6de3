//! The command `AddTopic`.

use std::sync::Arc;

use quorate_domain::command::{AddTopic, Command, RemoveTopics};
use quorate_domain::effect::Effect;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::{Specification, TopicType};

use crate::machine::fixture::{Fixture, ONE, TWO, path, plain, with};

fn add(at: &str, specification: Specification) -> Command {
    Command::AddTopic(AddTopic { path: path(at), specification })
}

#[test]
fn created_then_there_already() {
    let mut fixture = Fixture::new();
    let specification = with(TopicType::Json, &[("CONFLATION", "off")]);
    let (outcome, effects) = fixture.send(ONE, add("a/b", specification.clone()));
    let Outcome::Topic { id, created: true } = outcome else { panic!("{outcome:?}") };
    let info = fixture.machine.topic(id).unwrap().info().clone();
    assert_eq!((info.path.as_str(), info.added.entry()), ("a/b", fixture.entry));
    assert_eq!(effects, [Effect::TopicAdded(info)]);
    let again = fixture.send(TWO, add("a/b", specification));
    assert_eq!(again, (Outcome::Topic { id, created: false }, vec![]));
}

#[test]
fn another_specification_is_a_mismatch() {
    let mut fixture = Fixture::new();
    fixture.add("a", plain(TopicType::Json));
    for specification in [plain(TopicType::String), with(TopicType::Json, &[("PRIORITY", "high")])]
    {
        let (outcome, _) = fixture.send(ONE, add("a", specification));
        assert_eq!(outcome, Outcome::Rejected(Rejection::ExistsMismatch));
    }
}

#[test]
fn identifiers_are_never_used_again() {
    let mut fixture = Fixture::of_writers();
    let first = fixture.add("a", plain(TopicType::Json));
    fixture
        .send(ONE, Command::RemoveTopics(RemoveTopics { selector: ">a".to_owned(), from: None }));
    assert!(fixture.add("a", plain(TopicType::Json)) > first);
}

#[test]
fn equal_specifications_are_one() {
    let mut fixture = Fixture::new();
    let ids = ["a", "b"].map(|at| fixture.add(at, with(TopicType::Json, &[("PRIORITY", "low")])));
    let [a, b] = ids.map(|id| fixture.machine.topic(id).unwrap().info().specification.clone());
    assert!(Arc::ptr_eq(&a, &b));
}
