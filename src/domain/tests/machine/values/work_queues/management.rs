//! Operators list, retry and drop jobs in every state.

use quorate_domain::id::Position;
use quorate_domain::outcome::Outcome;
use quorate_domain::work_queue::{Counts, JobOrder, JobResult, JobState, QueueAction};

use super::leases::manage;
use super::{message, text_of, with_queue};
use crate::machine::fixture::{Fixture, ONE};

const TEXTS: [&str; 5] = ["dead", "backoff", "leased", "waiting", "delayed"];

/// Returns a queue with the jobs of [`TEXTS`], their positions, and the receipt of the leased one.
fn with_every_state() -> (Fixture, Vec<Position>, String) {
    let mut fixture = with_queue(|it| it.order = JobOrder::Ordered);
    fixture.publish_jobs(&[("a", "dead"), ("b", "backoff"), ("c", "leased"), ("c", "waiting")]);
    fixture.send(ONE, message("jobs/d", "delayed", &[("quorate-delay", "1h")]));
    let mut receipts = fixture.take(ONE).receipts;
    assert!(fixture.settle(ONE, &receipts[0], JobResult::Reject));
    assert!(fixture.settle(ONE, &receipts[1], JobResult::Retry));
    let positions = fixture.queue().jobs().map(|it| it.content.position).collect();
    (fixture, positions, receipts.remove(2))
}

#[test]
fn jobs_are_listed_by_state_after_a_position() {
    let (fixture, positions, _) = with_every_state();
    let list =
        |state, after| fixture.queue().jobs_after(state, after).map(text_of).collect::<Vec<_>>();
    assert_eq!(list(None, None), TEXTS);
    assert_eq!(list(None, Some(positions[2])), ["waiting", "delayed"]);
    for (job, text) in fixture.queue().jobs().zip(TEXTS) {
        assert_eq!(list(Some(job.state), None), [text]);
        assert!(list(Some(job.state), Some(job.content.position)).is_empty());
        assert_eq!(job.worker().is_some(), job.state == JobState::Leased);
    }
    let remaining_ms = |place: usize| {
        let job = fixture.queue().job(positions[place]).unwrap();
        job.remaining_ms(fixture.machine.log_time_ms(), fixture.machine.wall_time_ms())
    };
    assert_eq!([0, 2, 3, 4].map(remaining_ms), [None, Some(30_000), None, Some(3_600_000)]);
}

#[test]
fn a_retry_lets_a_job_of_every_state_wait_for_a_worker() {
    let (mut fixture, positions, receipt) = with_every_state();
    for position in positions {
        let outcome = manage(&mut fixture, QueueAction::Retry(Some(position)));
        assert_eq!(outcome, Outcome::Jobs { count: 1, stale: 0 });
    }
    assert_eq!(fixture.queue().counts(), Counts { waiting: 5, ..Counts::default() });
    assert_eq!(fixture.queue().jobs().map(|it| it.attempts).collect::<Vec<_>>(), [0, 1, 1, 0, 0]);
    assert!(!fixture.settle(ONE, &receipt, JobResult::Done));
    assert_eq!(fixture.take(ONE).texts, ["backoff", "leased", "dead", "delayed"]);
}

#[test]
fn a_job_of_every_state_can_be_dropped() {
    let (mut fixture, positions, _) = with_every_state();
    for position in positions {
        for count in [1, 0] {
            let outcome = manage(&mut fixture, QueueAction::Drop(Some(position)));
            assert_eq!(outcome, Outcome::Jobs { count, stale: 0 });
        }
    }
    assert_eq!((fixture.queue().job_count(), fixture.queue().totals().discarded), (0, 5));
}
