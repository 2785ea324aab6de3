//! Jobs whose leases expire repeatedly run one at a time.

use quorate_domain::command::{Command, TakeJobs};
use quorate_domain::machine::{Machine, invariants};
use quorate_domain::work_queue::{Counts, JobOrder, JobResult, Settlement};

use super::{TEXTS_NONE, with_queue};
use crate::machine::fixture::{Fixture, ONE};

const JOBS: [(&str, &str); 3] = [("a", "good"), ("b", "bad"), ("c", "good")];

/// Lets all leases expire, and all backoffs end. Returns the number of ready jobs.
fn crash(fixture: &mut Fixture) -> u64 {
    fixture.pass_time(30_000);
    fixture.pass_time(20_000);
    fixture.queue().ready()
}

/// Returns three suspects, of which one is ready, and the receipts of their expired leases.
fn with_suspects() -> (Fixture, Vec<String>) {
    let mut fixture = with_queue(|_| ());
    fixture.publish_jobs(&JOBS);
    fixture.take(ONE);
    assert_eq!(crash(&mut fixture), 3, "one killed worker makes no suspects");
    let receipts = fixture.take(ONE).receipts;
    assert_eq!(crash(&mut fixture), 1);
    (fixture, receipts)
}

#[test]
fn a_crashing_job_dies_alone() {
    for order in [JobOrder::Any, JobOrder::Ordered, JobOrder::Latest] {
        for attempts in [2, 3, 5] {
            let mut fixture = with_queue(|it| {
                it.order = order;
                it.attempts = attempts;
            });
            fixture.publish_jobs(&JOBS);
            for _ in 0..10 {
                let taken = fixture.take(ONE);
                if taken.texts.iter().all(|it| it == "good") {
                    assert!(taken.receipts.iter().all(|it| fixture.settle(
                        ONE,
                        it,
                        JobResult::Done
                    )));
                }
                crash(&mut fixture);
            }
            assert_eq!(fixture.job_texts(), ["bad"]);
            assert_eq!(fixture.queue().counts(), Counts { dead: 1, ..Counts::default() });
        }
    }
}

#[test]
fn a_suspect_is_alone_in_its_batch_and_holds_back_only_suspects_after_a_snapshot() {
    let (mut fixture, _) = with_suspects();
    fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(invariants::check(&fixture.machine), Ok(()));
    fixture.publish_jobs(&[("d", "1"), ("d", "2")]);
    assert_eq!(fixture.queue().counts(), Counts { waiting: 3, retrying: 2, ..Counts::default() });
    assert_eq!(fixture.take(ONE).texts.len(), 1);
    assert_eq!(fixture.take(ONE).texts, ["1", "2"]);
    let (log_ms, wall_ms) = (fixture.machine.log_time_ms(), fixture.machine.wall_time_ms());
    assert_eq!(fixture.machine.queues().due(log_ms, wall_ms).count(), 0);
}

#[test]
fn a_release_and_an_extension_keep_a_suspect_and_a_retry_clears_it() {
    for (result, ready) in [(JobResult::Release, 1), (JobResult::Extend, 1), (JobResult::Retry, 3)]
    {
        let (mut fixture, receipts) = with_suspects();
        assert!(receipts.iter().all(|it| fixture.settle(ONE, it, result)));
        assert_eq!(fixture.take(ONE).texts, TEXTS_NONE);
        assert_eq!(crash(&mut fixture), ready, "{result:?}");
    }
}

#[test]
fn a_worker_cannot_mark_a_suspect() {
    let (mut fixture, receipts) = with_suspects();
    let error = fixture.queue().jobs().find_map(|it| it.error.as_deref().map(str::to_owned));
    let report = |receipt: &String| Settlement {
        error: error.clone(),
        ..Settlement::new(receipt, JobResult::Retry)
    };
    let settle = receipts.iter().map(report).collect();
    fixture.send(
        ONE,
        Command::TakeJobs(TakeJobs { queue: "q".to_owned(), settle, max: 0, from_turn: 0 }),
    );
    assert_eq!(crash(&mut fixture), 3);
}

#[test]
fn a_webhook_queue_has_no_suspects() {
    let mut fixture = with_queue(|it| it.webhook = true);
    fixture.publish_jobs(&JOBS);
    for _ in 0..3 {
        assert_eq!(fixture.take(ONE).texts.len(), 3);
        assert_eq!(crash(&mut fixture), 3);
    }
}
