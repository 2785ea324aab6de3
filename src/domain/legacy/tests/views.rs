//! Scenarios of values that wait for topic views.

use super::ANN;
use crate::apply::fixture::{Fixture, ONE, path, plain, set, string};
use crate::command::{AnyUpdate, Command, DeriveTopics, PutView, SetByPath, UpdateWith};
use crate::effect::Effect;
use crate::outcome::Rejection;
use crate::topic::specification::TopicType;
use crate::topic::update_options::UpdateOptions;

/// Returns the refusal of a message that does not fit beside a waiting one, and whether the waiting one is copied.
pub(super) fn full_view_queue_refuses(fixture: &mut Fixture) -> (Option<Rejection>, bool) {
    let first = "1".repeat(100 * 1_024);
    send_while_views_are_busy(fixture, [message(&first)]);
    let refusal = fixture.attempt(ONE, message(&"2".repeat(200 * 1_024)));
    (refusal, copies(fixture).contains(&first))
}

/// Returns the copies of a waiting message and of the value that its topic stores next.
pub(super) fn views_keep_order_of_values(fixture: &mut Fixture) -> Vec<String> {
    send_while_views_are_busy(fixture, [message("message"), set("a", string("stored"))]);
    copies(fixture)
}

/// Sends commands in an entry whose work for views is used up by the updates of another topic.
fn send_while_views_are_busy(fixture: &mut Fixture, commands: impl IntoIterator<Item = Command>) {
    fixture.machine = fixture.machine.clone().with_low_limits();
    fixture.log_in(ANN, "ann", &["ADMINISTRATOR"]);
    for (source, copy) in [("a", "b"), ("other", "copy")] {
        fixture.add(source, plain(TopicType::String));
        let (name, specification) = (source.to_owned(), format!("map {source} to {copy}"));
        fixture.must(ANN, Command::PutView(PutView { name, specification }));
    }
    let others = (0..600).map(|number| set("other", string(&number.to_string())));
    fixture.send_all(ONE, others.chain(commands));
}

fn message(text: &str) -> Command {
    let update = AnyUpdate::ByPath(SetByPath { path: path("a"), value: string(text) });
    let options = UpdateOptions { transient: true, ..UpdateOptions::default() };
    Command::UpdateWith(UpdateWith { update, options })
}

/// Lets the views catch up, and returns what they publish at `b`.
fn copies(fixture: &mut Fixture) -> Vec<String> {
    let mut copies = Vec::new();
    while fixture.machine.views().has_work() {
        for effect in fixture.cluster(Command::DeriveTopics(DeriveTopics { work: 2_000 })).1 {
            if let Effect::Value { topic, value: Some(value), .. } = effect
                && topic.path == path("b")
            {
                copies.push(String::from_utf8(value.to_vec()).unwrap());
            }
        }
    }
    copies
}
