//! Scenarios of work queues.

use super::ANN;
use crate::apply::fixture::{Fixture, ONE, path, string};
use crate::command::{
    AdvanceQueues, Command, ManageQueue, PublishMessage, PutQueue, SetByPath, TakeJobs, TopicAction,
};
use crate::outcome::Rejection;
use crate::topic::headers::Headers;
use crate::topic::update_options::UpdateOptions;
use crate::work_queue::{DELAY_HEADER, Queue, QueueAction, QueueOptions};

/// Returns whether a job is ready before its full backoff has passed.
pub(super) fn backoffs_have_jitter(fixture: &mut Fixture) -> bool {
    lease_eight_jobs(fixture, 10);
    pass_time(fixture, 30_000);
    pass_time(fixture, 999);
    queue(fixture).ready() > 0
}

/// Returns the number of jobs that are ready for their last attempt.
pub(super) fn crashing_jobs_run_alone(fixture: &mut Fixture) -> u64 {
    lease_eight_jobs(fixture, 2);
    pass_time(fixture, 30_000);
    pass_time(fixture, 1_000);
    queue(fixture).ready()
}

/// Returns the number of jobs after a leased one was dropped, and whether the audit trail speaks of dead jobs.
pub(super) fn jobs_are_managed_in_every_state(fixture: &mut Fixture) -> (u64, bool) {
    lease_eight_jobs(fixture, 10);
    let action = QueueAction::Drop(queue(fixture).jobs().next().map(|it| it.content.position));
    fixture.send(ANN, Command::ManageQueue(ManageQueue { name: "q".to_owned(), action }));
    let trail = fixture.machine.configuration().audit().after(0, 100);
    (queue(fixture).job_count(), trail.iter().any(|it| it.note.text.contains("drop dead jobs")))
}

/// Returns the refusal of a cancellation, and the number of jobs after it.
pub(super) fn delayed_jobs_can_be_cancelled(fixture: &mut Fixture) -> (Option<Rejection>, u64) {
    lease_eight_jobs(fixture, 10);
    fixture.send(ONE, message("1h"));
    let refusal = fixture.attempt(ONE, message("cancel"));
    (refusal, queue(fixture).job_count())
}

fn lease_eight_jobs(fixture: &mut Fixture, attempts: u32) {
    fixture.log_in(ANN, "ann", &["ADMINISTRATOR"]);
    let mut options = QueueOptions::new("?jobs//");
    options.attempts = attempts;
    fixture.send(ANN, Command::PutQueue(PutQueue { name: "q".to_owned(), options }));
    for _ in 0..8 {
        fixture.send(ONE, message("0s"));
    }
    let take = TakeJobs { queue: "q".to_owned(), settle: Vec::new(), max: 8, from_turn: 0 };
    fixture.send(ANN, Command::TakeJobs(take));
    assert_eq!(queue(fixture).counts().leased, 8);
}

fn message(delay: &str) -> Command {
    let headers = Headers::new([(DELAY_HEADER, delay)]).unwrap();
    Command::PublishMessage(PublishMessage {
        update: SetByPath { path: path("jobs/a"), value: string("job") },
        options: UpdateOptions { always: true, transient: true, headers },
        number: None,
        is_will: false,
        topic: TopicAction::Keep,
    })
}

fn pass_time(fixture: &mut Fixture, duration_ms: u64) {
    fixture.log_time_ms += duration_ms;
    fixture.cluster(Command::AdvanceQueues(AdvanceQueues));
}

fn queue(fixture: &Fixture) -> &Queue {
    fixture.machine.queues().get("q").unwrap()
}
