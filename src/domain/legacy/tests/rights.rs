//! Scenarios of credentials, roles and permissions.

use super::sessions::acquire;
use super::wills::{has_will, set_will, will};
use super::{ANN, END_USERS, refusal};
use crate::apply::fixture::{Fixture, ONE, path, plain, set, string, with};
use crate::command::{
    AddTopic, Command, ControlSessions, NodeStarted, OpenSession, PutView, RemoveTopics,
    SessionControl, SetAnonymous, SetConsoleToken, SetPassword, SetTopic,
};
use crate::constraint::Constraint;
use crate::id::SessionId;
use crate::node::feature_level::FeatureLevel;
use crate::outcome::Rejection;
use crate::security::identity::Identity;
use crate::security::permission::PathPermission;
use crate::security::store::Token;
use crate::session::profile::{EXPIRY_TIME, ProfileChange};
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

/// Returns whether these sessions stay open: of a removed token, of another token, of a console login that has ended, and of
/// the user of a removed backend.
pub(super) fn withdrawals_end_sessions(fixture: &mut Fixture) -> [bool; 4] {
    let [removed, kept, console] = ["a", "b", "c"].map(|digit| digit.repeat(64));
    fixture.run_script(&format!(
        r#"add principal "ann" hash "$argon2id$a"
        add token "{removed}" for "ann" until "9000001"
        add token "{kept}" for "ann" until "9000002"
        add principal "shop" hash "$argon2id$a" ["BACKEND"]
        set "BACKEND" ticket roles ["USER"]"#
    ));
    let log_in = |until_ms, seen| {
        let (hash, principal, address) = (console.clone(), "ann".to_owned(), String::new());
        Command::SetConsoleToken(SetConsoleToken { hash, principal, address, until_ms, seen })
    };
    fixture.must(SessionId::CLUSTER, log_in(Some(9_000_003), fixture.entry));
    for (id, principal) in [(1, "ann"), (2, "ann"), (3, "ann"), (4, "shop:ann")] {
        let properties = [(EXPIRY_TIME.to_owned(), format!("900000{id}"))].into();
        let open = OpenSession { properties, ..fixture.login(SessionId(10 + id), principal, &[]) };
        fixture.must(SessionId::CLUSTER, Command::OpenSession(open));
    }
    fixture.must(SessionId::CLUSTER, log_in(None, 0));
    fixture.run_script(&format!("remove token \"{removed}\"\nremove principal \"shop\""));
    [11, 12, 13, 14].map(|id| fixture.machine.session(SessionId(id)).is_some())
}

/// Returns the numbers of roles of a view and of a policy: after their author has lost a role at level 8, regained it, been
/// removed, and been added again.
pub(super) fn authors_have_present_roles(fixture: &mut Fixture) -> [[usize; 2]; 4] {
    const ADD: &str = r#"add principal "ann" hash "$argon2id$a" ["FINANCE" "TOPIC_CONTROL"]"#;
    let mut older = Fixture::of_level(FeatureLevel(8));
    older.run_script(&format!("set roles for named sessions []\n{ADD}"));
    older.log_in(ANN, "ann", &["FINANCE", "TOPIC_CONTROL"]);
    let specification = "map ?finance// to ann/<path(1)>".to_owned();
    older.must(ANN, Command::PutView(PutView { name: "mine".to_owned(), specification }));
    let specification = with(TopicType::String, &[("REMOVAL", "when time after 1 remove '?a//'")]);
    older.must(ANN, Command::AddTopic(AddTopic { path: path("a"), specification }));
    older.run_script(r#"assign roles "ann" ["TOPIC_CONTROL"]"#);
    rise(&mut older, fixture);
    let regain = r#"assign roles "ann" ["FINANCE" "TOPIC_CONTROL"]"#;
    [r#"isolate path "b""#, regain, r#"remove principal "ann""#, ADD].map(|script| {
        older.run_script(script);
        let view = older.machine.views().named("mine").unwrap().definition();
        let (_, policy) = older.machine.topics().removals().after(None).next().unwrap();
        [view.roles.len(), policy.author.as_ref().unwrap().roles.len()]
    })
}

/// Returns who can read a user's branch: a visitor, an administrator, roles with an assignment above and at the template's
/// prefix, and the user.
pub(super) fn templates_are_private(fixture: &mut Fixture) -> [bool; 5] {
    fixture.run_script(
        r#"set "USER" template "app/users/{$Principal}" permissions [READ_TOPIC]
        set "READER" path "app" permissions [READ_TOPIC]
        set "BACKEND" path "app/users" permissions [READ_TOPIC]"#,
    );
    let store = fixture.machine.configuration().security().store();
    ["ANONYMOUS", "ADMINISTRATOR", "READER", "BACKEND", "USER"].map(|role| {
        let (roles, read) = ([role.to_owned()], PathPermission::ReadTopic);
        let identity = Identity::named("ann", &roles);
        let may = store.rights_of(identity).may(read, "app/users/ann/diary");
        assert_eq!(store.explain_for(identity, read, "app/users/ann/diary").0, may);
        may
    })
}

/// Returns whose earlier credentials are refused: a removed principal's, those of one that was added again, and another's.
pub(super) fn certificates_end_with_principal(fixture: &mut Fixture) -> [bool; 3] {
    let names = ["ann", "bob", "eve"];
    let [ann, bob, eve] = names.map(|name| format!(r#"add principal "{name}" hash "$argon2id$a""#));
    fixture.run_script(&format!("{ann}\n{bob}\n{eve}"));
    fixture.run_script(&format!("remove principal \"ann\"\nremove principal \"bob\"\n{bob}"));
    names.map(|name| fixture.machine.configuration().logins().refuses(name, Some(1)))
}

#[test]
fn the_forecast_names_what_the_rise_takes_away() {
    let mut fixture = Fixture::of_level(FeatureLevel(8));
    fixture.run_script(END_USERS);
    fixture.log_in(ANN, "app:ann", &["USER"]);
    assert_eq!(fixture.machine.coming_changes(), []);
    fixture.must(ANN, acquire("writer:a"));
    fixture.run_script(
        r##"set "USER" template "users/{$Principal}" permissions [READ_TOPIC]
        set "USER" template "closed/{$Principal}" permissions [READ_TOPIC]
        isolate path "closed"
        isolate path "keys/#""##,
    );
    fixture.log_in(super::BOB, "removed", &["TOPIC_CONTROL"]);
    let specification = "map ?finance// to copy/<path(1)>".to_owned();
    fixture.must(super::BOB, Command::PutView(PutView { name: "copy".to_owned(), specification }));
    let changes = fixture.machine.coming_changes();
    assert!(
        changes.iter().any(|it| it.text.contains(r#"apply: set "TOPIC_CONTROL" path "users""#))
    );
    let mut subjects: Vec<_> = changes.into_iter().map(|it| it.subject).collect();
    subjects.dedup();
    assert_eq!(subjects, ["users", "isolate path \"keys/#\"", "copy", "writer:a"]);
}

/// Restarts the only member of a cluster at the level of another cluster.
pub(super) fn rise(cluster: &mut Fixture, other: &Fixture) {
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
