//! The jobs of wills and removals count for the user who has caused them.

use quorate_domain::command::{
    AddMessageTopic, AddTopic, CloseSession, Command, OpenSession, PublishWill, RemoveByPolicy,
    RemoveSpentTopics, SetWill,
};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::session::wills::Will;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;

use super::with_queue;
use crate::machine::fixture::{Fixture, opening, path, plain, string, with};

/// Makes the cluster add one job for a path, on behalf of a session.
type Cause = fn(&mut Fixture, SessionId, &str);

fn reload(fixture: &mut Fixture) {
    fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
}

fn open(fixture: &mut Fixture, number: u64, user: &str) -> SessionId {
    let (session, roles) = (SessionId(number), vec!["TOPIC_CONTROL".to_owned()]);
    let (principal, seen) = (user.to_owned(), fixture.entry);
    fixture.cluster(Command::OpenSession(OpenSession {
        principal,
        roles,
        seen,
        ..opening(session)
    }));
    session
}

fn will_of_ended_session(fixture: &mut Fixture, session: SessionId, at: &str) {
    let options = UpdateOptions { always: true, transient: true, ..UpdateOptions::default() };
    let will =
        Will { path: path(at), value: string("gone"), delay_ms: 0, options, removes_topic: false };
    fixture.send(session, Command::SetWill(SetWill { will: Some(will.clone()) }));
    fixture.cluster(Command::CloseSession(CloseSession { session, reason: CloseReason::Expired }));
    assert!(fixture.machine.session(session).is_none());
    reload(fixture);
    fixture.cluster(Command::PublishWill(PublishWill { session, will }));
}

fn removal_by_policy(fixture: &mut Fixture, session: SessionId, at: &str) {
    let specification = with(TopicType::String, &[("REMOVAL", "when time after 1")]);
    let add = AddTopic { path: path(at), specification };
    fixture.send(session, Command::AddTopic(add));
    let topic = fixture.machine.topic_at(&path(at)).unwrap().info().id;
    reload(fixture);
    fixture.cluster(Command::RemoveByPolicy(RemoveByPolicy { topic, from: None }));
}

fn spent_topic(fixture: &mut Fixture, session: SessionId, at: &str) {
    let add = AddMessageTopic::new(path(at), TopicType::String, 9_999);
    fixture.send(session, Command::AddMessageTopic(add));
    let topics = vec![fixture.machine.topic_at(&path(at)).unwrap().info().id];
    fixture.cluster(Command::RemoveSpentTopics(RemoveSpentTopics { topics }));
}

#[test]
fn a_flood_by_one_user_spares_the_jobs_of_other_users_in_the_same_branch() {
    let causes: [Cause; 3] = [will_of_ended_session, removal_by_policy, spent_topic];
    for (cause, drop_oldest) in causes.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut fixture = with_queue(|it| {
            (it.max_jobs, it.removals, it.drop_oldest) = (4, true, drop_oldest);
        });
        let users = ["ann"].into_iter().chain(["greedy"; 30]).chain(["bob"]);
        for (number, user) in (100..).zip(users) {
            let session = open(&mut fixture, number, user);
            cause(&mut fixture, session, &format!("jobs/devices/{number}"));
        }
        let principals: Vec<_> =
            fixture.queue().jobs().map(|job| job.content.principal.as_str()).collect();
        assert_eq!(principals, ["ann", "greedy", "greedy", "greedy", "bob"]);
    }
}

#[test]
fn beyond_the_reserve_the_largest_holder_loses_its_jobs() {
    for drop_oldest in [false, true] {
        let mut fixture = with_queue(|it| (it.max_jobs, it.drop_oldest) = (20, drop_oldest));
        let others = (0..20).map(|number| format!("user {number}"));
        let flood = std::iter::repeat_n("greedy".to_owned(), 25);
        for (number, user) in (100..).zip(["ann".to_owned()].into_iter().chain(flood).chain(others))
        {
            let session = open(&mut fixture, number, &user);
            will_of_ended_session(&mut fixture, session, &format!("jobs/{number}"));
        }
        let of_others = fixture.queue().jobs().filter(|job| job.content.principal != "greedy");
        assert_eq!(of_others.count(), 21);
    }
}

#[test]
fn each_policy_of_a_backend_for_a_branch_has_a_separate_share() {
    for drop_oldest in [false, true] {
        let mut fixture = with_queue(|it| {
            (it.max_jobs, it.removals, it.drop_oldest) = (4, true, drop_oldest);
        });
        for (user, topics) in [("bob", 0), ("greedy", 30), ("ann", 0)] {
            for number in 0..topics {
                fixture.add(&format!("jobs/{user}/{number}"), plain(TopicType::String));
            }
            let policy = format!("when time after 1 remove '?jobs/{user}//'");
            let path = path(&format!("jobs/{user}/root"));
            let specification = with(TopicType::String, &[("REMOVAL", &policy)]);
            let add = AddTopic { path: path.clone(), specification };
            fixture.send(super::ADMIN, Command::AddTopic(add));
            let topic = fixture.machine.topic_at(&path).unwrap().info().id;
            fixture.cluster(Command::RemoveByPolicy(RemoveByPolicy { topic, from: None }));
            reload(&mut fixture);
        }
        let texts = fixture.job_texts();
        assert_eq!([&texts[0], &texts[4]], ["-jobs/bob/root", "-jobs/ann/root"]);
    }
}
