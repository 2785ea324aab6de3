//! Scenarios of credentials, roles and permissions.

use super::sessions::acquire;
use super::wills::{has_will, set_will, will};
use super::{ANN, END_USERS, refusal};
use crate::apply::fixture::{Fixture, ONE, path, plain, set, string};
use crate::command::{
    Command, ControlSessions, NodeStarted, RemoveTopics, SessionControl, SetAnonymous, SetPassword,
    SetTopic,
};
use crate::constraint::Constraint;
use crate::id::SessionId;
use crate::node::feature_level::FeatureLevel;
use crate::outcome::Rejection;
use crate::security::store::Token;
use crate::session::profile::ProfileChange;
use crate::topic::specification::TopicType;

/// Returns the version of the store after each of the two commands.
pub(super) fn security_changes_are_revisions(fixture: &mut Fixture) -> [u64; 2] {
    [Command::SetAnonymous(SetAnonymous { allowed: true }), password("a")].map(|command| {
        fixture.must(SessionId::CLUSTER, command);
        fixture.machine.configuration().security().version()
    })
}

/// Returns whether a console login is left after a change of other rules, and after a change of its password.
pub(super) fn new_password_ends_console_logins(fixture: &mut Fixture) -> [bool; 2] {
    fixture.must(SessionId::CLUSTER, password("a"));
    let token = Token { principal: "ann".into(), until_ms: u64::MAX };
    fixture.machine.configuration_mut().console_tokens_mut().insert("hash".to_owned(), token);
    [Command::SetAnonymous(SetAnonymous { allowed: true }), password("b")].map(|command| {
        fixture.must(SessionId::CLUSTER, command);
        fixture.machine.configuration().security().store().is_console_token("hash")
    })
}

/// Returns the roles of a session of level 3 after its cluster has restarted at the fixture's level.
pub(super) fn client_role_only_reads(fixture: &mut Fixture) -> Vec<String> {
    let feature_level = fixture.machine.configuration().feature_level();
    let mut fixture = Fixture::of_level(FeatureLevel(3));
    fixture.log_in(ANN, "ann", &["CLIENT"]);
    let node = fixture.machine.configuration().members().named("n1").unwrap().0;
    let started = NodeStarted { node, incarnation: 2, feature_level };
    fixture.must(SessionId::CLUSTER, Command::NodeStarted(started));
    roles(&fixture)
}

/// Opens a session whose password was checked before it changed.
pub(super) fn opening_detects_changed_credentials(fixture: &mut Fixture) -> Option<Rejection> {
    fixture.must(SessionId::CLUSTER, password("a"));
    let checked = fixture.login(ANN, "ann", &[]);
    fixture.must(SessionId::CLUSTER, password("b"));
    fixture.attempt(SessionId::CLUSTER, Command::OpenSession(checked))
}

/// Applies a permitted update that was checked before its session lost another role.
pub(super) fn stale_commands_are_checked_again(fixture: &mut Fixture) -> Option<Rejection> {
    fixture.add("a", plain(TopicType::String));
    fixture.log_in(ANN, "ann", &["TOPIC_CONTROL", "OTHER"]);
    let origin = fixture.origin(ANN);
    take_role(fixture, "OTHER");
    refusal(fixture.propose(origin, set("a", string("x")).encode()).0.outcome)
}

/// Returns the changes by others of a session that has lost a role.
pub(super) fn rights_changes_are_counted(fixture: &mut Fixture) -> u32 {
    fixture.log_in(ANN, "ann", &["OTHER"]);
    take_role(fixture, "OTHER");
    fixture.machine.changes_by_others(fixture.machine.session(ANN).unwrap())
}

/// Returns the topics that are left after a removal by a session without permissions.
pub(super) fn removal_checks_each_topic(fixture: &mut Fixture) -> Vec<String> {
    fixture.add("a", plain(TopicType::String));
    fixture.must(ONE, Command::RemoveTopics(RemoveTopics { selector: ">a".into(), from: None }));
    fixture.paths()
}

/// Returns the holder of a writer's lock after it has lost the right to write.
pub(super) fn lost_rights_are_withdrawn(fixture: &mut Fixture) -> Option<SessionId> {
    fixture.log_in(ANN, "ann", &["TOPIC_CONTROL"]);
    fixture.must(ANN, acquire("writer:a"));
    take_role(fixture, "TOPIC_CONTROL");
    fixture.machine.sessions().locks().get("writer:a").map(|lock| lock.holder.session)
}

/// Returns whether a session still has its will after the loss of an unrelated role.
pub(super) fn role_loss_keeps_permitted_will(fixture: &mut Fixture) -> bool {
    fixture.log_in(ANN, "ann", &["TOPIC_CONTROL", "OTHER"]);
    fixture.must(ANN, set_will(will()));
    take_role(fixture, "OTHER");
    has_will(fixture, ANN)
}

/// Returns the number of audit records after a login, and after skipped entries.
pub(super) fn keeps_audit_trail(fixture: &mut Fixture) -> [u64; 2] {
    fixture.log_in(ANN, "ann", &[]);
    let after_login = fixture.machine.configuration().audit().newest();
    fixture.machine.skip_to(100, 0, "the log is lost".to_owned());
    [after_login, fixture.machine.configuration().audit().newest()]
}

/// A session that may not read a topic sets it on a condition about its value. The rules have changed since the check.
pub(super) fn disclosure_needs_permission(fixture: &mut Fixture) -> Option<Rejection> {
    fixture.add("a", plain(TopicType::String));
    fixture.log_in(ANN, "ann", &["BLIND"]);
    fixture.run_script(r#"set "BLIND" default path permissions [UPDATE_TOPIC]"#);
    let (constraint, value) = (Constraint::no_value(), string("x"));
    let set = SetTopic { path: path("a"), specification: None, constraint, value };
    fixture.attempt(ANN, Command::SetTopic(set))
}

/// Returns whether a session is still open after its principal has been removed and added again.
pub(super) fn sessions_follow_principals(fixture: &mut Fixture) -> bool {
    let add = r#"add principal "ann" hash "$argon2id$a""#;
    fixture.run_script(add);
    fixture.log_in(ANN, "ann", &["CLIENT"]);
    fixture.run_script(r#"remove principal "ann""#);
    fixture.run_script(add);
    fixture.machine.session(ANN).is_some()
}

/// Returns the roles of a backend's user after named sessions have gained one.
pub(super) fn ticket_users_gain_no_roles(fixture: &mut Fixture) -> Vec<String> {
    fixture.log_in(ANN, "shop:ann", &["CLIENT"]);
    fixture.run_script(r#"set roles for named sessions ["CLIENT" "NEW"]"#);
    roles(fixture)
}

/// Returns whether a writer without `ACQUIRE_LOCK` keeps its lock from level 8, and whether it gets another one.
pub(super) fn safeguards_always_apply(fixture: &mut Fixture) -> [bool; 2] {
    let mut older = Fixture::of_level(FeatureLevel(8));
    older.run_script(END_USERS);
    older.log_in(ANN, "app:ann", &["USER"]);
    older.must(ANN, acquire("writer:a"));
    rise(&mut older, fixture);
    let is_kept = older.machine.sessions().locks().get("writer:a").is_some();
    [is_kept, older.attempt(ANN, acquire("writer:b")).is_none()]
}

/// Restarts the only member of a cluster at the level of another cluster.
fn rise(cluster: &mut Fixture, other: &Fixture) {
    let feature_level = other.machine.configuration().feature_level();
    let (node, _) = cluster.machine.configuration().members().named("n1").unwrap();
    let started = NodeStarted { node, incarnation: 2, feature_level };
    cluster.must(SessionId::CLUSTER, Command::NodeStarted(started));
}

pub(super) fn password(hash: &str) -> Command {
    let password = Some(format!("$argon2id${hash}"));
    Command::SetPassword(SetPassword { principal: "ann".to_owned(), password })
}

fn take_role(fixture: &mut Fixture, role: &str) {
    let change = ProfileChange { remove_roles: [role.into()].into(), ..ProfileChange::default() };
    let control = SessionControl::Change(change);
    fixture
        .must(ONE, Command::ControlSessions(ControlSessions { sessions: [ANN].into(), control }));
}

fn roles(fixture: &Fixture) -> Vec<String> {
    fixture.machine.session(ANN).unwrap().roles().to_vec()
}
