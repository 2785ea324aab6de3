//! Scenarios of wills.

use super::messages::{add_message_topic, message, options};
use super::sessions::open_pump;
use super::{ANN, BOB};
use crate::apply::fixture::{Fixture, NODE, ONE, path, plain, string};
use crate::apply::withdraw::withdraw_wills_of_ended;
use crate::command::{Command, NodeLost, PublishWill, SetWill};
use crate::effect::{Effect, Event};
use crate::id::{Position, SessionId};
use crate::security::rights::KnownRights;
use crate::session::wills::Will;
use crate::topic::message::EXPIRY;
use crate::topic::specification::TopicType;
use crate::topic::update_options::UpdateOptions;

/// Returns whether the will of a session without permissions is left after its end.
pub(super) fn wills_of_ended_sessions_are_withdrawn(fixture: &mut Fixture) -> bool {
    fixture.must(ONE, set_will(will()));
    fixture.expire(ONE);
    has_will(fixture, ONE)
}

/// Returns the value of a topic after the will of a session without permissions was due.
pub(super) fn wills_need_permission(fixture: &mut Fixture) -> Option<String> {
    let topic = fixture.add("a", plain(TopicType::String));
    fixture.must(ONE, set_will(will()));
    publish(fixture, ONE, will());
    fixture.text(topic)
}

/// Returns whether the will of a replaced session is left.
pub(super) fn takeover_deletes_will(fixture: &mut Fixture) -> bool {
    fixture.must(SessionId::CLUSTER, open_pump(fixture, ANN, "ann"));
    fixture.must(ANN, set_will(will()));
    fixture.log_time_ms += 1_000;
    fixture.must(SessionId::CLUSTER, open_pump(fixture, BOB, "ann"));
    has_will(fixture, ANN)
}

/// Returns whether an ended session's will is left after one command has added and removed its topic. The event is made
/// here, because the messages that cause it do not exist before this rule.
pub(super) fn passing_topics_keep_wills(fixture: &mut Fixture) -> bool {
    connect(fixture, ANN, will());
    fixture.expire(ANN);
    let topic = fixture.add("a", plain(TopicType::String));
    let machine = &fixture.machine;
    let info = machine.topic(topic).unwrap().info().clone();
    let position = Position { index: info.added, ordinal: 0 };
    let removed = Event { position, last: true, effect: Effect::TopicRemoved(info) };
    let (mut sessions, mut known) = (machine.sessions().clone(), KnownRights::default());
    let (topics, configuration) = (machine.topics(), machine.configuration());
    withdraw_wills_of_ended(&[removed], topics, &mut sessions, configuration, &mut known);
    sessions.wills().get(ANN).is_some()
}

/// Returns the headers with which an expiring will is published.
pub(super) fn will_expiry_starts_at_publication(fixture: &mut Fixture) -> Vec<String> {
    let will = Will { options: options(&[(EXPIRY, "2")]), ..will() };
    connect(fixture, ANN, will.clone());
    fixture.must(ANN, add_message_topic());
    publish(fixture, ANN, will);
    let headers = fixture.machine.topic_at(&path("a")).unwrap().headers();
    headers.iter().map(|(name, text)| format!("{name} {text}")).collect()
}

/// Returns the sessions whose wills are marked after a device has published through a newer connection.
pub(super) fn messages_overtake_wills(fixture: &mut Fixture) -> Vec<SessionId> {
    for session in [ANN, BOB] {
        connect(fixture, session, Will { options: options(&[]), ..will() });
    }
    fixture.must(BOB, message(string("online")));
    marked(fixture)
}

/// Returns the sessions whose wills are marked after their node has failed.
pub(super) fn node_loss_strands_wills(fixture: &mut Fixture) -> Vec<SessionId> {
    connect(fixture, ANN, Will { options: options(&[]), ..will() });
    fixture.must(SessionId::CLUSTER, Command::NodeLost(NodeLost { node: NODE, incarnation: 1 }));
    marked(fixture)
}

/// Returns whether an overdue will is left after a newer session of its principal has set the same one.
pub(super) fn late_wills_are_superseded(fixture: &mut Fixture) -> bool {
    let will = Will { delay_ms: 1_000, ..will() };
    connect(fixture, ANN, will.clone());
    fixture.detach(ANN);
    fixture.log_time_ms += 2_000;
    connect(fixture, BOB, will);
    has_will(fixture, ANN)
}

/// Returns the principal of an ended session's will.
pub(super) fn ended_wills_keep_principal(fixture: &mut Fixture) -> Option<String> {
    connect(fixture, ANN, will());
    fixture.expire(ANN);
    fixture.machine.sessions().wills().principal(ANN).map(str::to_owned)
}

pub(super) fn will() -> Will {
    let (value, options) = (string("offline"), UpdateOptions::default());
    Will { path: path("a"), value, delay_ms: 0, options, removes_topic: false }
}

pub(super) fn set_will(will: Will) -> Command {
    Command::SetWill(SetWill { will: Some(will) })
}

pub(super) fn has_will(fixture: &Fixture, session: SessionId) -> bool {
    fixture.machine.sessions().wills().get(session).is_some()
}

fn connect(fixture: &mut Fixture, session: SessionId, will: Will) {
    fixture.log_in(session, "ann", &["TOPIC_CONTROL"]);
    fixture.must(session, set_will(will));
}

fn publish(fixture: &mut Fixture, session: SessionId, will: Will) {
    fixture.detach(session);
    fixture.must(SessionId::CLUSTER, Command::PublishWill(PublishWill { session, will }));
}

fn marked(fixture: &Fixture) -> Vec<SessionId> {
    fixture.machine.sessions().wills().marks().map(|(session, _)| session).collect()
}
