//! Leases, retries, the dead list, and the stored form of jobs.

use quorate_domain::command::step::{Step, StepAction};
use quorate_domain::command::{Command, ManageQueue, OpenSession, TakeJobs, Transact};
use quorate_domain::constraint::Constraint;
use quorate_domain::id::SessionId;
use quorate_domain::machine::{Machine, invariants};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::work_queue::{Counts, JobOrder, JobResult, QueueAction};

use super::{ADMIN, TEXTS_NONE, message, text_of, with_queue, with_queue_in};
use crate::machine::fixture::{Fixture, ONE, TWO, opening, path, plain, string};

pub(super) fn manage(fixture: &mut Fixture, action: QueueAction) -> Outcome {
    fixture.send(ADMIN, Command::ManageQueue(ManageQueue { name: "q".to_owned(), action })).0
}

#[test]
fn each_ordered_path_has_one_job_in_progress_through_its_retries() {
    let mut fixture = with_queue(|it| it.order = JobOrder::Ordered);
    fixture.publish_jobs(&[("a", "a1"), ("a", "a2"), ("b", "b1"), ("b", "b2")]);
    let taken = fixture.take(ONE);
    assert_eq!(taken.texts, ["a1", "b1"]);
    assert!(fixture.settle(ONE, &taken.receipts[0], JobResult::Retry));
    assert!(fixture.settle(ONE, &taken.receipts[1], JobResult::Reject));
    assert_eq!(fixture.take(TWO).texts, ["b2"]);
    fixture.pass_time(1_000);
    assert_eq!(fixture.take(TWO).texts, ["a1"]);
}

#[test]
fn backoffs_double_until_the_job_is_dead() {
    let mut fixture = with_queue(|it| it.attempts = 4);
    fixture.publish_jobs(&[("a", "1")]);
    let released = fixture.take(ONE);
    assert!(fixture.settle(ONE, &released.receipts[0], JobResult::Release));
    for backoff_ms in [1_000, 2_000, 4_000, 8_000] {
        let taken = fixture.take(ONE);
        assert!(fixture.settle(ONE, &taken.receipts[0], JobResult::Retry));
        fixture.pass_time(backoff_ms * 3 / 4 - 1);
        assert_eq!(fixture.queue().ready(), 0);
        fixture.pass_time(backoff_ms / 4 + 1);
    }
    assert_eq!(fixture.queue().counts(), Counts { dead: 1, ..Counts::default() });
    assert_eq!(
        manage(&mut fixture, QueueAction::Retry(None)),
        Outcome::Jobs { count: 1, stale: 0 }
    );
    manage(&mut fixture, QueueAction::Pause);
    assert_eq!(fixture.take(ONE).texts, TEXTS_NONE);
    manage(&mut fixture, QueueAction::Resume);
    assert_eq!(fixture.take(ONE).texts, ["1"]);
}

#[test]
fn a_take_can_begin_at_a_later_turn_from_level_9() {
    for (level, expected) in [(8, &[][..]), (9, &["2", "3"])] {
        let mut fixture =
            with_queue_in(Fixture::of_level(FeatureLevel(level)), |it| it.webhook = true);
        fixture.publish_jobs(&[("a", "1"), ("a", "2"), ("a", "3")]);
        assert_eq!(fixture.queue().turn_of_ready(3), None);
        let from_turn = fixture.queue().turn_of_ready(1).unwrap();
        let take = TakeJobs { queue: "q".to_owned(), settle: Vec::new(), max: 5, from_turn };
        assert_eq!(fixture.cluster(Command::TakeJobs(take)).0.is_rejected(), level == 8);
        let leased = fixture.queue().jobs().filter(|it| it.worker().is_some());
        assert_eq!(leased.map(text_of).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_job_that_dies_again_is_retried_after_the_other_dead_jobs() {
    let mut fixture = with_queue(|_| ());
    fixture.publish_jobs(&[("a", "1"), ("b", "2")]);
    for receipt in fixture.take(ONE).receipts.iter().rev() {
        fixture.pass_time(1);
        assert!(fixture.settle(ONE, receipt, JobResult::Reject));
    }
    manage(&mut fixture, QueueAction::Retry(None));
    assert_eq!(fixture.take(ONE).texts, ["2", "1"]);
}

#[test]
fn a_receipt_is_valid_for_its_principal_until_the_next_lease() {
    let mut fixture = with_queue(|_| ());
    fixture.publish_jobs(&[("a", "1")]);
    let first = fixture.take(ONE).receipts.remove(0);
    assert!(!fixture.settle(TWO, &first, JobResult::Done));
    fixture.pass_time(29_000);
    assert!(fixture.settle(ONE, &first, JobResult::Extend));
    fixture.pass_time(29_000);
    assert_eq!(fixture.queue().counts().leased, 1);
    fixture.pass_time(1_000);
    fixture.pass_time(1_000);
    let second = fixture.take(ONE).receipts.remove(0);
    assert!(!fixture.settle(ONE, &first, JobResult::Done));
    fixture.pass_time(30_000);
    assert!(fixture.settle(ONE, &second, JobResult::Done));
    assert_eq!((fixture.queue().job_count(), fixture.queue().totals().done), (0, 1));
}

#[test]
fn a_dead_job_cannot_be_finished_after_its_path_has_moved_on() {
    for (order, is_valid) in [(JobOrder::Any, true), (JobOrder::Ordered, false)] {
        let mut fixture = with_queue(|it| {
            it.order = order;
            it.attempts = 1;
        });
        fixture.publish_jobs(&[("a", "1")]);
        let receipt = fixture.take(ONE).receipts.remove(0);
        fixture.pass_time(30_000);
        assert_eq!(fixture.queue().counts().dead, 1);
        assert_eq!(fixture.settle(ONE, &receipt, JobResult::Done), is_valid);
    }
}

#[test]
fn a_session_without_a_role_of_the_queue_takes_nothing() {
    let mut fixture = with_queue(|_| ());
    let outsider = SessionId(7);
    let roles = vec!["TOPIC_CONTROL".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(outsider) }));
    let take = Command::TakeJobs(TakeJobs {
        queue: "q".to_owned(),
        settle: Vec::new(),
        max: 1,
        from_turn: 0,
    });
    assert_eq!(fixture.send(outsider, take).0, Outcome::Rejected(Rejection::PermissionDenied));
}

#[test]
fn a_transaction_finishes_its_job_with_all_effects_or_not_at_all() {
    let mut fixture = with_queue(|it| it.max_jobs = 2);
    let balance = fixture.add("balance", plain(TopicType::String));
    fixture.add("jobs/next", plain(TopicType::String));
    fixture.publish_jobs(&[("a", "1"), ("a", "2")]);
    let receipt = fixture.take(ONE).receipts.remove(0);
    let transaction =
        |text: &str, at: &str| {
            let set = || StepAction::Set { specification: None, value: string(text) };
            let done = StepAction::Done(receipt.parse().unwrap());
            let steps = [("balance", set()), (at, set()), (&receipt, done)].map(|(at, action)| {
                Step { path: path(at), constraint: Constraint::unconstrained(), action }
            });
            Command::Transact(Transact::new(steps.into()).unwrap())
        };
    let missing = Outcome::StepRejected { step: 2, reason: Rejection::NoSuchTopic };
    assert_eq!(fixture.send(ONE, transaction("lost", "missing")).0, missing);
    assert_eq!(fixture.job_texts(), ["1", "2"]);
    // The finished job makes room for its successor in the full queue.
    assert_eq!(fixture.send(ONE, transaction("once", "jobs/next")).0, Outcome::Done);
    let stale = Outcome::StepRejected { step: 3, reason: Rejection::StaleReceipt };
    assert_eq!(fixture.send(ONE, transaction("twice", "jobs/next")).0, stale);
    assert_eq!(fixture.job_texts(), ["2", "once"]);
    assert_eq!(fixture.text(balance).as_deref(), Some("once"));
}

#[test]
fn jobs_of_every_state_keep_their_bytes_in_a_snapshot() {
    let mut fixture =
        with_queue_in(Fixture::of_level(FeatureLevel(8)), |it| it.order = JobOrder::Ordered);
    fixture.publish_jobs(&[("a", "dead"), ("b", "backoff"), ("c", "leased"), ("c", "waiting")]);
    fixture.send(TWO, message("jobs/d", "delayed", &[("quorate-delay", "1h")]));
    let receipts = fixture.take(ONE).receipts;
    assert!(fixture.settle(ONE, &receipts[0], JobResult::Reject));
    assert!(fixture.settle(ONE, &receipts[1], JobResult::Retry));
    let counts = Counts { delayed: 1, waiting: 1, leased: 1, retrying: 1, dead: 1 };
    assert_eq!(fixture.queue().counts(), counts);

    let bytes: Vec<u8> = fixture.machine.to_records().flatten().collect();
    let snapshot: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let golden = include_str!("../../../../../../tests/fixtures/snapshots/v9-work-queues.hex");
    assert_eq!(snapshot, golden.trim());

    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(invariants::check(&restored), Ok(()));
    assert_eq!(restored.state_bytes(), fixture.machine.state_bytes());
    fixture.machine = restored;
    assert!(fixture.settle(ONE, &receipts[2], JobResult::Done));
    assert_eq!(fixture.take(ONE).texts, ["waiting"]);
}
