//! The command `PublishMessage`.

use quorate_domain::command::{Command, PublishMessage, ReleaseMessage, SetByPath, TopicAction};
use quorate_domain::effect::Effect;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;

use crate::machine::fixture::{Fixture, ONE, TWO, path, plain, string};
use crate::machine::sample::Sample;

fn message(transient: bool, number: Option<u16>) -> Command {
    let update = SetByPath { path: path("t"), value: string("x") };
    let options = UpdateOptions { transient, ..PublishMessage::sample().options };
    Command::PublishMessage(PublishMessage {
        update,
        options,
        number,
        is_will: false,
        topic: TopicAction::Keep,
    })
}

#[test]
fn a_principal_adds_topics_up_to_its_limit_and_removes_only_those_of_messages() {
    let mut fixture = Fixture::new();
    fixture.add("kept", plain(TopicType::String));
    let (add, remove) = (TopicAction::Add { topics_max: 1 }, TopicAction::Remove);
    let (done, full) = (&Outcome::Done, &Outcome::Rejected(Rejection::TooMany));
    for (session, at, topic, outcome, paths) in [
        (ONE, "a", add, done, "a kept"),
        (ONE, "b", add, full, "a kept"),
        (TWO, "b", add, done, "a b kept"),
        (ONE, "b", add, done, "a b kept"),
        (ONE, "kept", remove, done, "a b kept"),
        (ONE, "missing", remove, done, "a b kept"),
        (TWO, "a", remove, done, "b kept"),
        (TWO, "c", add, full, "b kept"),
        (ONE, "c", add, done, "b c kept"),
    ] {
        let (update, options) =
            (SetByPath { path: path(at), value: string("x") }, UpdateOptions::default());
        let message = PublishMessage { update, options, number: None, is_will: false, topic };
        let found = fixture.send(session, Command::PublishMessage(message)).0;
        assert_eq!((&found, &*fixture.paths().join(" ")), (outcome, paths));
    }
}

#[test]
fn a_transient_message_needs_no_topic_and_leaves_none() {
    let mut fixture = Fixture::new();
    let (_, effects) = fixture.send(ONE, message(true, None));
    assert!(matches!(
        effects[..],
        [Effect::TopicAdded(_), Effect::Value { transient: true, .. }, Effect::TopicRemoved(_)]
    ));
    assert_eq!(fixture.paths(), [""; 0]);
}

#[test]
fn a_will_is_published_only_while_its_session_has_it() {
    let mut fixture = Fixture::new();
    fixture.send(ONE, Command::SetWill(Sample::sample()));
    let Command::PublishMessage(message) = message(true, None) else { panic!() };
    let will = Command::PublishMessage(PublishMessage { is_will: true, ..message });
    assert_eq!(
        [will.clone(), will].map(|it| fixture.send(ONE, it).0),
        [Outcome::Done, Outcome::Unchanged]
    );
}

#[test]
fn a_number_is_published_once_until_it_is_released() {
    let mut fixture = Fixture::new();
    // A refused message does not use its number.
    let refused = fixture.send(ONE, message(false, Some(1))).0;
    assert_eq!(refused, Outcome::Rejected(Rejection::NoSuchTopic));
    let release = Command::ReleaseMessage(ReleaseMessage { number: 1 });
    let first = || message(true, Some(1));
    let commands = [(ONE, first()), (ONE, first()), (TWO, first()), (ONE, release), (ONE, first())];
    let published = commands.map(|(session, it)| !fixture.send(session, it).1.is_empty());
    assert_eq!(published, [true, false, true, false, true]);
}
