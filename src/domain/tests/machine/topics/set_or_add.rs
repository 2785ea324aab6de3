//! The command `SetOrAdd`, and the step of the same name.

use quorate_domain::command::step::{Step, StepAction};
use quorate_domain::command::{Command, PutView, SetOrAdd, Transact};
use quorate_domain::constraint::Constraint;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_domain::topic::update_options::UpdateOptions;

use crate::machine::fixture::{Fixture, ONE, json, path, plain, string, with};

fn set(at: &str) -> SetOrAdd {
    SetOrAdd {
        path: path(at),
        specification: None,
        constraint: Constraint::unconstrained(),
        value: json("\"open\""),
        options: UpdateOptions::default(),
    }
}

fn unconflated() -> Specification {
    with(TopicType::Json, &[("CONFLATION", "off")])
}

#[test]
fn properties_are_only_for_a_new_topic() {
    let command = |at| {
        Command::SetOrAdd(SetOrAdd { specification: Some(Box::new(unconflated())), ..set(at) })
    };
    let step = |at| {
        let action = StepAction::SetOrAdd { specification: unconflated(), value: json("\"open\"") };
        let step = Step { path: path(at), constraint: Constraint::unconstrained(), action };
        Command::Transact(Transact::new(vec![step]).unwrap())
    };
    for commands in [["old", "new"].map(command), ["old", "new"].map(step)] {
        let mut fixture = Fixture::new();
        let old = fixture.add("old", plain(TopicType::String));
        for command in commands {
            assert!(!fixture.send(ONE, command).0.is_rejected());
        }
        assert_eq!(fixture.text(old).as_deref(), Some("open"));
        let of = |at| (*fixture.machine.topic_at(&path(at)).unwrap().info().specification).clone();
        assert_eq!([of("old"), of("new")], [plain(TopicType::String), unconflated()]);
    }
}

#[test]
fn a_failed_constraint_adds_nothing() {
    let mut fixture = Fixture::new();
    let command = Command::SetOrAdd(SetOrAdd { constraint: Constraint::no_value(), ..set("a") });
    assert_eq!(
        fixture.send(ONE, command),
        (Outcome::Rejected(Rejection::UnsatisfiedConstraint), vec![])
    );
}

#[test]
fn it_does_not_replace_a_reference_topic() {
    let mut fixture = Fixture::of_writers();
    fixture.send(ONE, Command::SetOrAdd(SetOrAdd { value: string("x"), ..set("a") }));
    let view = PutView { name: "v".to_owned(), specification: "map a to b".to_owned() };
    fixture.send(ONE, Command::PutView(view));
    let outcome = fixture.send(ONE, Command::SetOrAdd(set("b"))).0;
    assert_eq!(outcome, Outcome::Rejected(Rejection::ReferenceTopic));
}

#[test]
fn a_plain_one_is_an_update_record_of_level_9() {
    let command = Command::SetOrAdd(set("a"));
    assert_eq!(command.encode(), b"\x06\x02\x01\0a\"open\"".as_slice());
    assert_eq!(Command::decode(command.encode()).as_ref(), Ok(&command));
    assert!(Command::is_publication(&command.encode()));
    let outcome = Fixture::of_level(FeatureLevel::SERVED).send(ONE, command).0;
    assert_eq!(outcome, Outcome::Rejected(Rejection::Undecodable));
}
