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
use crate::machine::fixture::{Fixture, opening, path, string, with};

/// Makes the cluster add one job for a path, on behalf of a session.
type Cause = fn(&mut Fixture, SessionId, &str);

fn reload(fixture: &mut Fixture) {
    fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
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
            let (session, roles) = (SessionId(number), vec!["TOPIC_CONTROL".to_owned()]);
            let (principal, seen) = (user.to_owned(), fixture.entry);
            let open = OpenSession { principal, roles, seen, ..opening(session) };
            fixture.cluster(Command::OpenSession(open));
            cause(&mut fixture, session, &format!("jobs/devices/{number}"));
        }
        let principals: Vec<_> =
            fixture.queue().jobs().map(|job| job.content.principal.as_str()).collect();
        assert_eq!(principals, ["ann", "greedy", "greedy", "greedy", "bob"]);
    }
}
