//! Scenarios of updates, time series and removal policies.

use super::refusal;
use crate::apply::fixture::{Fixture, ONE, TWO, json, path, plain, set, string, update, with};
use crate::command::{AppendEvent, Command, NoteRemovals, RequestKey, Select, SetTopic};
use crate::constraint::Constraint;
use crate::id::SessionId;
use crate::outcome::Rejection;
use crate::topic::specification::TopicType;

pub(super) fn targeted_policies_have_authors(fixture: &mut Fixture) -> bool {
    has_author(fixture, "when time after 1 remove '?a//'")
}

pub(super) fn all_policies_have_authors(fixture: &mut Fixture) -> bool {
    has_author(fixture, "when time after 1")
}

/// Returns the number of topics that are due for removal, while their only subscriber may not read them.
pub(super) fn policies_count_only_readers(fixture: &mut Fixture) -> usize {
    fixture.add("a", with(TopicType::String, &[("REMOVAL", "when subscriptions < 1 for 0s")]));
    let select = Select { scope: String::new(), selector: ">a".to_owned(), select: true };
    fixture.must(TWO, Command::Select(select));
    fixture.machine.removal_pass(None, 2_000, 6_000_000).due.len()
}

/// Returns how many topics are due for removal 2 s and 4 s after an equal value.
pub(super) fn every_write_restarts_timer(fixture: &mut Fixture) -> [usize; 2] {
    let topic = fixture.add("a", with(TopicType::String, &[("REMOVAL", "when no updates for 3s")]));
    fixture.must(ONE, update(topic, "running"));
    fixture.log_time_ms = 2_000;
    let notes = fixture.machine.removal_pass(None, 2_000, 0).notes;
    fixture.must(SessionId::CLUSTER, Command::NoteRemovals(NoteRemovals { notes }));
    fixture.log_time_ms = 4_000;
    fixture.must(ONE, update(topic, "running"));
    [6_000, 8_000].map(|log_time_ms| fixture.machine.removal_pass(None, log_time_ms, 0).due.len())
}

/// Appends an event of the present after one that is a year ahead.
pub(super) fn series_ignore_far_future(fixture: &mut Fixture) -> Option<Rejection> {
    append_after_one_ahead(fixture, 365 * 24 * HOUR_MS)
}

/// Appends an event with the present time after one from a wrong time zone.
pub(super) fn series_ignore_near_future(fixture: &mut Fixture) -> Option<Rejection> {
    append_after_one_ahead(fixture, 2 * HOUR_MS)
}

const HOUR_MS: u64 = 60 * 60 * 1_000;

fn append_after_one_ahead(fixture: &mut Fixture, ahead_ms: u64) -> Option<Rejection> {
    fixture.add("a", with(TopicType::String, &[("TIME_SERIES", "true")]));
    let now_ms = fixture.machine.wall_time_ms();
    let append = |at_ms| {
        let timestamp_ms = Some(at_ms);
        Command::AppendEvent(AppendEvent { path: path("a"), value: string("x"), timestamp_ms })
    };
    fixture.must(ONE, append(now_ms + ahead_ms));
    fixture.attempt(ONE, append(now_ms))
}

/// Sends an update with an idempotency key.
pub(super) fn accepts_request_keys(fixture: &mut Fixture) -> Option<Rejection> {
    fixture.add("a", plain(TopicType::String));
    let key = RequestKey { owner: 1, name: 2, request: 3 };
    let command = key.wrap(&set("a", string("x")).encode());
    refusal(fixture.propose(fixture.origin(ONE), command).0.outcome)
}

fn has_author(fixture: &mut Fixture, policy: &str) -> bool {
    let topic = fixture.add("a", with(TopicType::String, &[("REMOVAL", policy)]));
    fixture.machine.topics().removals().get(topic).unwrap().author.is_some()
}

/// Sets a `string` topic to a JSON string, and then under the condition that it has a JSON string.
pub(super) fn fitting_values_are_converted(fixture: &mut Fixture) -> [Option<Rejection>; 2] {
    let topic = fixture.add("a", plain(TopicType::String));
    fixture.must(ONE, update(topic, "open"));
    let constraint = Constraint::value_is(TopicType::Json, "\"open\"".into()).unwrap();
    let checked = SetTopic { path: path("a"), specification: None, constraint, value: string("x") };
    [set("a", json("\"open\"")), Command::SetTopic(checked)].map(|it| fixture.attempt(ONE, it))
}
