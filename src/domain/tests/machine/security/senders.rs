//! Who may send each command, and whose rights apply to it.

use quorate_domain::command::{
    ChangeSecurity, CloseSession, Command, OpenSession, Sender, SetMemberRole,
};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_domain::machine::fuzzing;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::TopicType;

use crate::machine::fixture::{Fixture, ONE, opening, plain};
use crate::machine::sample::Sample as _;

#[test]
fn who_may_send_what() {
    let mut fixture = Fixture::new();
    let topic = fixture.add("a", plain(TopicType::String));
    for command in fuzzing::every_command() {
        let denied = Outcome::Rejected(Rejection::PermissionDenied);
        let sender = command.sender();
        let (from_cluster, _) = fixture.clone().cluster(command.clone());
        assert_eq!(from_cluster == denied, sender == Sender::Session, "{command:?}");
        if sender == Sender::Cluster {
            assert_eq!(fixture.clone().send(ONE, command).0, denied);
        }
    }
    assert_eq!(fixture.text(topic), None);
}

#[test]
fn what_the_cluster_changes_for_a_session_needs_the_rights_that_it_has_by_then() {
    let mut fixture = Fixture::new();
    let change = |expected, script: &str, asked_by| {
        let (id, replaces, script) = (0, false, script.to_owned());
        let sample = ChangeSecurity::sample();
        let change = ChangeSecurity { id, expected, replaces, script, asked_by, ..sample };
        Command::ChangeSecurity(change)
    };
    let rules = "set \"R\" permissions [CONTROL_SERVER MODIFY_SECURITY]";
    assert_eq!(fixture.cluster(change(0, rules, None)).0, Outcome::Done);
    let (session, roles) = (SessionId(3), vec!["R".to_owned()]);
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(session) }));
    let asked = |fixture: &Fixture| {
        let version = fixture.machine.configuration().security().version();
        let asked_by = Some(session);
        let leave = SetMemberRole { asked_by, ..SetMemberRole::sample() };
        [change(version, "isolate path \"a\"", asked_by), Command::SetMemberRole(leave)]
            .map(|command| fixture.clone().cluster(command).0)
    };
    let permitted = [Outcome::Done, Outcome::Rejected(Rejection::NoSuchMember)];
    assert_eq!(asked(&fixture), permitted);
    let close = CloseSession { session, reason: CloseReason::ByController };
    for (revoke, reason) in [
        (change(1, "set \"R\" permissions []", None), Rejection::StaleRoles),
        (Command::CloseSession(close), Rejection::NoSuchSession),
    ] {
        let mut fixture = fixture.clone();
        assert_eq!(fixture.cluster(revoke).0, Outcome::Done);
        assert_eq!(asked(&fixture), [reason; 2].map(Outcome::Rejected));
    }
}
