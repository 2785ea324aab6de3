//! Which commands make jobs, and what a full queue does.

use quorate_domain::command::step::{Step, StepAction};
use quorate_domain::command::{
    Command, ManageQueue, PublishMessage, RemoveTopics, SetCapacity, SetMemberRole, SetWill,
    Transact,
};
use quorate_domain::constraint::Constraint;
use quorate_domain::id::SessionId;
use quorate_domain::limits::Limit;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::MemberRole;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::work_queue::{JobOrder, JobResult, QueueAction, QueueOptions};

use super::{ADMIN, TEXTS_NONE, message, with_queue};
use crate::machine::fixture::{Fixture, ONE, TWO, opening, path, plain, set, string};
use crate::machine::sample::Sample as _;

fn exceeded_limit(outcome: &Outcome) -> Option<Limit> {
    let Outcome::Rejected(reason) = outcome else { return None };
    Some(reason.exceeded()?.limit)
}

fn remove_jobs_branch() -> Command {
    Command::RemoveTopics(RemoveTopics { selector: "?jobs//".to_owned(), from: None })
}

impl Fixture {
    fn publish_will(&mut self, at: &str, text: &str) {
        self.send(ONE, Command::SetWill(SetWill::sample()));
        let Command::PublishMessage(will) = message(at, text, &[]) else { panic!() };
        self.send(ONE, Command::PublishMessage(PublishMessage { is_will: true, ..will }));
    }
}

#[test]
fn published_values_and_real_removals_become_jobs() {
    let mut fixture = with_queue(|it| it.removals = true);
    fixture.add("jobs/topic", plain(TopicType::String));
    for text in ["a", "a", "b"] {
        fixture.send(ONE, set("jobs/topic", string(text)));
    }
    fixture.publish_jobs(&[("message", "c"), ("message", "c")]);
    fixture.send(ONE, message("other", "d", &[]));
    fixture.send(ADMIN, remove_jobs_branch());
    assert_eq!(fixture.job_texts(), ["a", "b", "c", "c", "-jobs/topic"]);
}

#[test]
fn a_refusal_changes_no_topic_and_no_other_queue() {
    let mut fixture = with_queue(|it| it.max_jobs = 2);
    fixture.put_queue("a-roomy", QueueOptions::new("?jobs//"));
    let topic = fixture.add("jobs/topic", plain(TopicType::String));
    fixture.add("balance", plain(TopicType::String));
    let outcomes = ["a", "b", "c"].map(|it| fixture.send(ONE, set("jobs/topic", string(it))).0);
    assert_eq!(outcomes.each_ref().map(exceeded_limit), [None, None, Some(Limit::QueueJobs)]);

    let steps = ["balance", "jobs/topic"].map(|at| Step {
        path: path(at),
        constraint: Constraint::unconstrained(),
        action: StepAction::Set { specification: None, value: string("d") },
    });
    let outcome = fixture.send(ONE, Command::Transact(Transact::new(steps.into()).unwrap())).0;
    assert_eq!(outcome, Outcome::StepRejected { step: 2, reason: Rejection::QueueFull });
    assert_eq!(fixture.text(topic).as_deref(), Some("b"));
    assert_eq!(fixture.machine.value_bytes_at(&path("balance")), 0);
    assert!(fixture.machine.queues().iter().all(|it| it.job_count() == 2));
}

#[test]
fn a_full_queue_takes_the_job_of_a_small_publisher_and_a_will() {
    let mut fixture = with_queue(|it| it.max_jobs = 2);
    fixture.publish_jobs(&[("a", "1"), ("a", "2")]);
    assert_eq!(fixture.send(TWO, message("jobs/b", "small", &[])).0, Outcome::Done);
    fixture.publish_will("jobs/a", "will");
    assert_eq!(fixture.job_texts(), ["1", "2", "small", "will"]);
}

#[test]
fn a_flood_drops_only_its_own_old_jobs() {
    let mut fixture = with_queue(|it| {
        it.max_jobs = 3;
        it.drop_oldest = true;
    });
    fixture.send(TWO, message("jobs/b", "other", &[]));
    fixture.publish_jobs(&[("a", "1"), ("a", "2"), ("a", "3"), ("a", "4")]);
    assert_eq!(fixture.job_texts(), ["other", "3", "4"]);
    assert_eq!(fixture.queue().totals().dropped, 2);
}

#[test]
fn jobs_leave_room_in_the_state_for_topics_and_sessions() {
    let mut fixture = with_queue(|_| ());
    let node = fixture.machine.configuration().members().named("n1").unwrap().0;
    let role = Some(MemberRole::Voter);
    fixture.cluster(Command::SetMemberRole(SetMemberRole { node, role, asked_by: None }));
    fixture.cluster(Command::SetCapacity(SetCapacity { node, state_bytes: 4 << 20 }));
    let large = message("jobs/a", &"x".repeat(100_000), &[]);
    let refusal = (0..100).find_map(|_| exceeded_limit(&fixture.send(ONE, large.clone()).0));
    assert_eq!(refusal, Some(Limit::JobBytes));
    assert!((1 << 20..2 << 20).contains(&fixture.queue().job_bytes()));

    fixture.add("topic", plain(TopicType::String));
    assert!(!fixture.send(ONE, set("topic", string(&"x".repeat(500_000)))).0.is_rejected());
    let session = Command::OpenSession(opening(SessionId(7)));
    assert_eq!(fixture.cluster(session).0, Outcome::Session { epoch: 1 });
}

#[test]
fn a_new_value_replaces_the_waiting_job_of_its_path_and_keeps_its_turn() {
    let mut fixture = with_queue(|it| it.order = JobOrder::Latest);
    fixture.publish_jobs(&[("a", "a1"), ("b", "b1"), ("a", "a2")]);
    let taken = fixture.take(ONE);
    assert_eq!(taken.texts, ["a2", "b1"]);
    fixture.publish_jobs(&[("a", "a3"), ("a", "a4")]);
    assert_eq!(fixture.take(TWO).texts, TEXTS_NONE);
    assert!(fixture.settle(ONE, &taken.receipts[0], JobResult::Retry));
    assert_eq!(fixture.take(TWO).texts, ["a4"]);
}

#[test]
fn a_delayed_job_joins_the_order_when_it_is_due() {
    let mut fixture = with_queue(|it| it.order = JobOrder::Ordered);
    fixture.send(ONE, message("jobs/a", "later", &[("Quorate-Delay", "90s")]));
    fixture.send(ONE, message("jobs/b", "dated", &[("quorate-at", "1970-01-01T02:25:21+01:00")]));
    fixture.publish_jobs(&[("a", "now")]);
    let first = fixture.take(ONE);
    assert_eq!(first.texts, ["now"]);
    assert!(fixture.settle(ONE, &first.receipts[0], JobResult::Done));
    for (duration_ms, due) in [(89_999, &[][..]), (1, &["later"]), (30_000, &["dated"])] {
        fixture.pass_time(duration_ms);
        assert_eq!(fixture.take(ONE).texts, due);
    }
    for header in [("quorate-delay", "31d"), ("quorate-delay", "5"), ("quorate-at", "1700000000")] {
        let outcome = fixture.send(ONE, message("jobs/a", "never", &[header])).0;
        assert_eq!(outcome, Outcome::Rejected(Rejection::InvalidDelay), "{header:?}");
    }
}

#[test]
fn a_cancellation_deletes_only_the_delayed_jobs_of_its_path_and_principal() {
    let mut fixture = with_queue(|it| it.max_jobs = 5);
    fixture.put_queue("other", QueueOptions::new("?jobs//"));
    for (sender, at, text, delay) in [
        (ONE, "jobs/a", "first", "1h"),
        (ONE, "jobs/a", "second", "2h"),
        (ONE, "jobs/a", "due", "0s"),
        (ONE, "jobs/a/b", "below", "1h"),
        (TWO, "jobs/a", "foreign", "1h"),
        (ONE, "jobs/a", "in a full queue", "cancel"),
        (ONE, "jobs/a", "without a match", "cancel"),
    ] {
        assert_eq!(
            fixture.send(sender, message(at, text, &[("quorate-delay", delay)])).0,
            Outcome::Done
        );
    }
    assert_eq!(fixture.job_texts(), ["due", "below", "foreign"]);
    assert!(fixture.machine.queues().iter().all(|it| it.totals().discarded == 2));
    let both = message(
        "jobs/a",
        "",
        &[("quorate-delay", "cancel"), ("quorate-at", "2030-01-01T00:00:00Z")],
    );
    assert_eq!(fixture.send(ONE, both).0, Outcome::Rejected(Rejection::InvalidDelay));
}

#[test]
fn a_cancellation_above_its_limit_deletes_nothing() {
    let mut fixture = with_queue(|_| ());
    for number in 0..7 {
        fixture.put_queue(&format!("o{number}"), QueueOptions::new("?jobs//"));
    }
    let count = Limit::CancelledJobs.fixed() as u64 / 8 + 1;
    for _ in 0..count {
        fixture.send(ONE, message("jobs/a", "later", &[("quorate-delay", "1h")]));
    }
    let cancel = message("jobs/a", "", &[("quorate-delay", "cancel")]);
    assert_eq!(exceeded_limit(&fixture.send(ONE, cancel.clone()).0), Some(Limit::CancelledJobs));
    let Command::PublishMessage(will) = cancel else { panic!() };
    let publish_will = |fixture: &mut Fixture| {
        fixture.send(ONE, Command::SetWill(SetWill::sample()));
        fixture
            .send(ONE, Command::PublishMessage(PublishMessage { is_will: true, ..will.clone() }));
    };
    publish_will(&mut fixture);
    assert!(
        fixture
            .machine
            .queues()
            .iter()
            .all(|it| it.job_count() == count && it.totals().dropped == 1)
    );

    fixture.put_queue("o0", QueueOptions::new("?other//"));
    publish_will(&mut fixture);
    assert_eq!(fixture.queue().job_count(), 0);
}

#[test]
fn definitions_have_limits_and_need_their_feature_level() {
    let mut fixture = with_queue(|_| ());
    let mut put = |name: &str, selector| fixture.put_queue(name, QueueOptions::new(selector));
    assert_eq!(put("a/b", "?a//"), Outcome::Rejected(Rejection::InvalidQueue));
    assert_eq!(put("slow", "?a/(b+)+c"), Outcome::Rejected(Rejection::InvalidQueue));
    let overlapping = (0..9).position(|number| put(&format!("o{number}"), "?.*/a").is_rejected());
    assert_eq!(overlapping, Some(7));
    assert_eq!(put("apart", "?other/b"), Outcome::Done);

    let mut older = Fixture::of_level(FeatureLevel(7));
    older.cluster(Command::OpenSession(opening(ADMIN)));
    assert!(older.put_queue("q", QueueOptions::new("?a//")).is_rejected());
}

#[test]
fn jobs_are_deleted_only_on_request() {
    let mut fixture = with_queue(|_| ());
    fixture.publish_jobs(&[("a", "1")]);
    let mut ordered = fixture.queue().options().clone();
    ordered.order = JobOrder::Ordered;
    let not_empty = Outcome::Rejected(Rejection::QueueNotEmpty);
    assert_eq!(fixture.put_queue("q", ordered), not_empty);
    assert_eq!(fixture.put_queue("q", QueueOptions::new("?other//")), Outcome::Done);
    assert_eq!(fixture.job_texts(), ["1"]);
    let outcomes = [QueueAction::Remove, QueueAction::RemoveWithJobs].map(|action| {
        fixture.send(ADMIN, Command::ManageQueue(ManageQueue { name: "q".to_owned(), action })).0
    });
    assert_eq!(outcomes, [not_empty, Outcome::Done]);
    assert!(fixture.machine.queues().is_empty());
}
