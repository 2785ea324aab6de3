//! Transactions are applied completely or not at all.

use quorate_domain::command::authorize::is_decided;
use quorate_domain::command::step::{Step, StepAction};
use quorate_domain::command::{
    AcquireLock, AddTopic, ChangeSecurity, Command, OpenSession, PutBranchMapping, PutRemote,
    PutView, SetCapacity, SetMemberRole, Subscribe, Transact, TransactionError,
};
use quorate_domain::constraint::{Constraint, JsonCondition};
use quorate_domain::effect::Effect;
use quorate_domain::id::{Index, Origin, SessionId};
use quorate_domain::limits::{REMOVAL_SESSIONS_MAX, TRANSACTION_STEPS_MAX};
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::MemberRole;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::rights::Rights;
use quorate_domain::session::locks::LockScope;
use quorate_domain::topic::specification::TopicType;

use crate::machine::fixture::{self, Fixture, ONE, TWO, json, opening, path, plain, string, with};
use crate::machine::sample::Sample as _;

fn step(at: &str, action: StepAction) -> Step {
    Step { path: path(at), constraint: Constraint::unconstrained(), action }
}

fn set(at: &str, text: &str) -> Step {
    step(at, StepAction::Set { specification: None, value: string(text) })
}

/// Sets a topic, which is added if it is missing.
fn put(at: &str, text: &str) -> Step {
    put_with(at, text, &[])
}

fn put_with(at: &str, text: &str, properties: &[(&str, &str)]) -> Step {
    let specification = Some(with(TopicType::String, properties));
    step(at, StepAction::Set { specification, value: string(text) })
}

fn remove(at: &str) -> Step {
    step(at, StepAction::Remove)
}

fn check(at: &str, constraint: Constraint) -> Step {
    Step { constraint, ..step(at, StepAction::Check) }
}

fn transaction(steps: impl IntoIterator<Item = Step>) -> Command {
    Command::Transact(Transact::new(steps.into_iter().collect()).unwrap())
}

fn failed(step: u16, reason: Rejection) -> Outcome {
    Outcome::StepRejected { step, reason }
}

/// Sends a transaction, and checks that a refused one leaves only its answer in the state.
fn send(fixture: &mut Fixture, steps: impl IntoIterator<Item = Step>) -> Outcome {
    let mut untouched = fixture.clone();
    let outcome = fixture.send(ONE, transaction(steps)).0;
    if outcome.is_rejected() {
        untouched.send(ONE, transaction([remove("nothing")]));
        let [expected, found] = [untouched, fixture.clone()].map(|mut state| {
            let origin = Origin { answered_below: u64::MAX, ..state.origin(ONE) };
            state.propose(origin, transaction([remove("nothing")]).encode());
            state.machine.hash()
        });
        assert_eq!(found, expected, "{outcome:?} has left a trace");
    }
    outcome
}

fn change_rules(fixture: &mut Fixture, script: &str) {
    let (expected, script) = (fixture.machine.configuration().security().version(), script.into());
    let change =
        ChangeSecurity { id: 0, expected, replaces: false, script, ..ChangeSecurity::sample() };
    assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
}

fn permitted() -> Fixture {
    let mut fixture = Fixture::new();
    let script = "set \"client\" permissions [MODIFY_TOPIC_VIEWS CONTROL_SERVER]\n\
        set \"client\" default path permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC ACQUIRE_LOCK]";
    change_rules(&mut fixture, script);
    fixture
}

fn put_view(fixture: &mut Fixture) {
    let specification = "map ?source/ to copy/<path(1)>".to_owned();
    let view = Command::PutView(PutView { name: "copies".to_owned(), specification });
    assert_eq!(fixture.send(ONE, view).0, Outcome::Done);
}

#[test]
fn all_steps_are_applied_in_order_with_one_version() {
    let mut fixture = permitted();
    put_view(&mut fixture);
    let series = fixture.add("series", with(TopicType::String, &[("TIME_SERIES", "true")]));
    send(&mut fixture, ["source/a", "same", "gone", "gone/below"].map(|at| put(at, "1")));
    let steps = [
        check("gone/below", Constraint::version_is(Index::new(fixture.entry, 0))),
        set("source/a", "2"),
        remove("gone"),
        remove("missing"),
        set("same", "1"),
        put("series", "3"),
        put("new", "4"),
    ];
    let (outcome, effects) = fixture.send(ONE, transaction(steps));
    assert_eq!(outcome, Outcome::Done);
    let events = effects.iter().map(|effect| match effect {
        Effect::TopicAdded(topic) => format!("+{}", topic.path),
        Effect::TopicRemoved(topic) => format!("-{}", topic.path),
        Effect::Value { topic, .. } => topic.path.to_string(),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(events).join(" "), "source/a -gone same series +new new copy/a");
    let older = fixture.machine.topics().iter().filter(|it| it.version().entry() < fixture.entry);
    assert_eq!(Vec::from_iter(older.map(|it| it.info().path.as_str())), ["gone/below"]);
    assert_eq!(fixture.machine.topic(series).unwrap().series().unwrap().len(), 1);
    let idle = [check("gone", Constraint::no_topic()), remove("missing")];
    assert_eq!(send(&mut fixture, idle), Outcome::Unchanged);
}

#[test]
fn the_first_failing_step_is_named_and_nothing_is_changed() {
    let mut fixture = permitted();
    put_view(&mut fixture);
    send(&mut fixture, ["a", "b", "c", "source/a", "locked/a"].map(|at| put(at, "1")));
    fixture.add("number", plain(TopicType::Int64));
    fixture.send(ONE, Command::PutRemote(PutRemote::sample()));
    let lock = AcquireLock { name: path("writer:locked"), scope: LockScope::Session, wait: false };
    fixture.send(TWO, Command::AcquireLock(lock));
    let if_missing = |step| Step { constraint: Constraint::no_topic(), ..step };
    for (failing, reason) in [
        (set("missing", "2"), Rejection::NoSuchTopic),
        (put("number", "2"), Rejection::IncompatibleValue),
        (put_with("c", "2", &[("CONFLATION", "off")]), Rejection::ExistsMismatch),
        (check("c", Constraint::no_value()), Rejection::UnsatisfiedConstraint),
        (if_missing(put("c", "2")), Rejection::UnsatisfiedConstraint),
        (if_missing(remove("c")), Rejection::UnsatisfiedConstraint),
        (set("locked/a", "2"), Rejection::ExclusiveWriter),
        (put("copy/a", "2"), Rejection::ReferenceTopic),
        (remove("copy/a"), Rejection::ReferenceTopic),
        (put("remote/paris/a", "2"), Rejection::RemoteTopic),
        (remove("remote/paris/a"), Rejection::RemoteTopic),
    ] {
        let steps = [set("a", "2"), remove("b"), put("new", "2"), failing, set("missing/too", "2")];
        assert_eq!(send(&mut fixture, steps), failed(4, reason));
    }
}

#[test]
fn a_repeated_request_gets_its_first_answer_also_after_a_snapshot() {
    let mut fixture = permitted();
    let mut sent = Vec::new();
    for steps in [[put("a", "1"), set("b", "1")], [put("a", "1"), put("b", "1")]] {
        let (origin, command) = (fixture.origin(ONE), transaction(steps).encode());
        sent.push((origin, command.clone(), fixture.propose(origin, command).0));
    }
    assert_eq!(sent[0].2.outcome, failed(2, Rejection::NoSuchTopic));
    fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
    for (origin, command, first) in sent {
        assert_eq!(fixture.propose(origin, command), (first, Vec::new()));
    }
}

#[test]
fn steps_are_limited_and_their_paths_differ() {
    let steps = |count| Vec::from_iter((0..count).map(|at| put(&format!("t/{at}"), "1")));
    assert_eq!(send(&mut permitted(), steps(TRANSACTION_STEPS_MAX)), Outcome::Done);
    for count in [0, TRANSACTION_STEPS_MAX + 1] {
        assert_eq!(Transact::new(steps(count)), Err(TransactionError::Length { steps: count }));
    }
    let twice = Transact::new(vec![put("a", "1"), put("b", "1"), remove("a")]);
    assert_eq!(twice, Err(TransactionError::Repeated { step: 3, path: path("a"), first: 1 }));
}

#[test]
fn an_older_cluster_refuses_it() {
    let mut fixture = Fixture::of_level(FeatureLevel(6));
    assert_eq!(send(&mut fixture, [put("a", "1")]), Outcome::Rejected(Rejection::Undecodable));
}

#[test]
fn quotas_count_the_net_effect_on_each_branch() {
    let mut fixture = permitted();
    change_rules(&mut fixture, "limit each branch below \"d\" to 2 topics 2 KiB");
    let (long, full) = ("x".repeat(1_000), |step| failed(step, Rejection::QuotaExceeded));
    for (steps, outcome) in [
        (vec![put("d/a/1", ""), put("d/b/1", ""), put("d/a/2", ""), put("d/a/3", "")], full(4)),
        (vec![put("d/a/1", &long), put("d/a/2", &long)], full(2)),
        (vec![put("d/a/1", &long), put("d/a/2", ""), put("d/b/1", &long)], Outcome::Done),
        (vec![remove("d/b/1"), put("d/a/3", "")], full(2)),
        (vec![put("d/a/3", &long), remove("d/a/1")], Outcome::Done),
        (vec![set("d/a/2", &long), set("d/a/3", "")], Outcome::Done),
    ] {
        assert_eq!(send(&mut fixture, steps), outcome);
    }
}

#[test]
fn the_state_limit_counts_the_net_effect() {
    let mut fixture = permitted();
    let node = fixture.machine.configuration().members().named("n1").unwrap().0;
    let voter = SetMemberRole { node, role: Some(MemberRole::Voter), asked_by: None };
    fixture.cluster(Command::SetMemberRole(voter));
    fixture.cluster(Command::SetCapacity(SetCapacity { node, state_bytes: 256 << 10 }));
    let long = "x".repeat(150_000);
    let both = [put("a", &long), put("b", &long)];
    assert_eq!(send(&mut fixture, both), Outcome::Rejected(Rejection::StateLimit));
    assert_eq!(send(&mut fixture, [put("a", &long)]), Outcome::Done);
    assert_eq!(send(&mut fixture, [put("b", &long), remove("a")]), Outcome::Done);
}

#[test]
fn a_limit_of_removal_policies_undoes_the_earlier_steps() {
    let (mut fixture, policy) = (Fixture::new(), [("REMOVAL", "when this session closes")]);
    let add = AddTopic { path: path("crowded"), specification: with(TopicType::String, &policy) };
    for session in (10..).take(REMOVAL_SESSIONS_MAX).map(SessionId) {
        fixture.send_all(SessionId::CLUSTER, [fixture::open(session)]);
        fixture.send_all(session, [Command::AddTopic(add.clone())]);
    }
    let steps = [put_with("own", "1", &policy), put_with("crowded", "1", &policy)];
    assert_eq!(send(&mut fixture, steps), failed(2, Rejection::TooMany));
    assert_eq!(send(&mut fixture, [put_with("own", "1", &policy)]), Outcome::Done);
    assert_eq!(fixture.machine.topics().removals().len(), 2);
}

#[test]
fn the_steps_share_the_work_of_one_command() {
    let mut fixture = permitted();
    let absent = |number| JsonCondition::absent(format!("/k{number}").parse().unwrap());
    let constraint = Constraint::json((0..60).map(absent).collect()).unwrap();
    let steps = ["a", "b"].map(|at| {
        fixture.add(at, plain(TopicType::Json));
        fixture.send(ONE, fixture::set(at, json(&format!("\"{}\"", "x".repeat(50_000)))));
        check(at, constraint.clone())
    });
    assert_eq!(send(&mut fixture, steps), failed(2, Rejection::TooExpensive));

    let mut fixture = Fixture::new();
    let policy = [("REMOVAL", "when no session has 'Desk matches \"a+\"' for 1m")];
    let steps = |count| (0..count).map(|at| put_with(&format!("t/{at}"), "1", &policy));
    assert_eq!(send(&mut fixture, steps(256)), Outcome::Rejected(Rejection::TooExpensive));
    assert_eq!(send(&mut fixture, steps(50)), Outcome::Done);
}

#[test]
fn each_value_is_dealt_to_shared_subscriptions_with_bounded_work() {
    let mut fixture = Fixture::new();
    let mut options = Subscribe::sample().wanted.unwrap().1;
    options.is_shared = true;
    for member in 10..210 {
        let (session, roles) = (SessionId(member), vec!["ADMINISTRATOR".to_owned()]);
        let open = Command::OpenSession(OpenSession { roles, ..opening(session) });
        fixture.send_all(SessionId::CLUSTER, [open]);
        let name = format!("$share/workers/{}/#", member % 2);
        let wanted = Some((format!("?{}//", member % 2), options));
        let subscribe = Subscribe { name, wanted, ..Subscribe::sample() };
        fixture.send_all(session, [Command::Subscribe(subscribe)]);
    }
    let mut steps = Vec::from_iter((0..256).map(|at| put(&format!("{}/{at}", at % 2), "1")));
    assert_eq!(send(&mut fixture, steps.clone()), failed(248, Rejection::TooExpensive));
    steps.sort_by_key(|step| step.path.clone());
    let effects = fixture.send(ONE, transaction(steps)).1;
    let is_dealt =
        |it: &&Effect| matches!(it, Effect::Value { dealt: Some(to), .. } if to.len() == 1);
    assert_eq!(effects.iter().filter(is_dealt).count(), 256);

    // Other branch mappings cost as much as other groups.
    let mapping = PutBranchMapping { branch: path("0/1"), ..PutBranchMapping::sample() };
    assert_eq!(fixture.send(SessionId(10), Command::PutBranchMapping(mapping)).0, Outcome::Done);
    let steps = (0..256).map(|at| put(&format!("0/{}/{at}", at % 2), "1"));
    assert_eq!(send(&mut fixture, steps), failed(248, Rejection::TooExpensive));
}

#[test]
fn permissions_that_depend_on_topics_are_checked_again_when_it_is_applied() {
    let mut fixture = Fixture::new();
    fixture.add("a", plain(TopicType::String));
    change_rules(&mut fixture, "set \"client\" default path permissions [UPDATE_TOPIC]");
    let denied = Outcome::Rejected(Rejection::StaleRoles);
    for (step, outcome) in [
        (Step { constraint: Constraint::no_value(), ..set("a", "1") }, &denied),
        (put("missing", "1"), &denied),
        (remove("a"), &denied),
        (put("a", "1"), &Outcome::Done),
    ] {
        let command = transaction([step]);
        assert!(!is_decided(&command, &Rights::default(), fixture.machine.topics()));
        assert_eq!(fixture.send(ONE, command).0, *outcome);
    }
}
