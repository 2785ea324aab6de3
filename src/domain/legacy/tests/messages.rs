//! Scenarios of MQTT messages, their topics and subscriptions.

use crate::apply::fixture::{Fixture, ONE, json, path, plain, string};
use crate::command::{
    AddMessageTopic, AddTopic, AnyUpdate, Command, PublishMessage, SetByPath, Subscribe,
    TopicAction, UpdateWith,
};
use crate::session::messaging::SubscriptionOptions;
use crate::topic::headers::Headers;
use crate::topic::message::EXPIRES;
use crate::topic::specification::TopicType;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// Returns the entry up to which the queue is complete after entries were skipped.
pub(super) fn has_message_queue(fixture: &mut Fixture) -> u64 {
    fixture.machine.skip_to(100, 0, "the log is lost".to_owned());
    fixture.machine.sessions().queue().until().index.entry()
}

/// Returns the value of a JSON topic after a message that is no JSON.
pub(super) fn payloads_are_adapted(fixture: &mut Fixture) -> String {
    fixture.must(ONE, message(json("{}")));
    fixture.send(ONE, message(TypedValue { value_type: TopicType::Binary, ..string("online") }));
    fixture.text(fixture.machine.topic_at(&path("a")).unwrap().info().id).unwrap()
}

pub(super) fn adding_adopts_message_topic(fixture: &mut Fixture) -> usize {
    let add = AddTopic { path: path("a"), specification: plain(TopicType::String) };
    message_topics_after(fixture, Command::AddTopic(add))
}

pub(super) fn expiring_update_adopts_message_topic(fixture: &mut Fixture) -> usize {
    let update = AnyUpdate::ByPath(SetByPath { path: path("a"), value: string("x") });
    let update = UpdateWith { update, options: options(&[(EXPIRES, "1")]) };
    message_topics_after(fixture, Command::UpdateWith(update))
}

/// Returns the subscriptions of a session that has replaced its only one.
pub(super) fn replaced_subscriptions_are_kept(fixture: &mut Fixture) -> usize {
    for of_front in [1, 2] {
        let options = SubscriptionOptions { is_queued: true, is_shared: false, of_front };
        let subscribe = Subscribe {
            name: "a".to_owned(),
            wanted: Some((">a".to_owned(), options)),
            keeps_ended: true,
            unprefixed_max: None,
            limits: None,
        };
        fixture.must(ONE, Command::Subscribe(subscribe));
    }
    fixture.machine.sessions().messaging(ONE).unwrap().subscriptions().count()
}

pub(super) fn options(headers: &[(&str, &str)]) -> UpdateOptions {
    let headers = Headers::new(headers.iter().copied()).unwrap();
    UpdateOptions { always: true, transient: false, headers }
}

pub(super) fn message(value: TypedValue) -> Command {
    Command::PublishMessage(PublishMessage {
        update: SetByPath { path: path("a"), value },
        options: options(&[]),
        number: None,
        is_will: false,
        topic: TopicAction::Add { topics_max: 9 },
    })
}

pub(super) fn add_message_topic() -> Command {
    Command::AddMessageTopic(AddMessageTopic::new(path("a"), TopicType::String, 9))
}

/// Adds the topic of a message, applies a command, and counts the topics that still belong to messages.
fn message_topics_after(fixture: &mut Fixture, command: Command) -> usize {
    fixture.must(ONE, add_message_topic());
    fixture.must(ONE, command);
    fixture.machine.topics().of_messages().len()
}
