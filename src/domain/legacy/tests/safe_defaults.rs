//! Scenarios of stored rules that gave more than their authors meant.

use super::rights::rise;
use super::{ANN, BOB};
use crate::apply::fixture::Fixture;
use crate::command::{Command, PutView};
use crate::id::SessionId;
use crate::machine::Machine;
use crate::node::feature_level::FeatureLevel;
use crate::security::identity::Identity;
use crate::security::permission::PathPermission;
use crate::security::script::Script;
use crate::security::store::SecurityStore;

const CORP: &str = r#"trust issuer "corp" url "https://corp.example" audience "q" roles ["USER"]"#;
const SHOP: &str = r#"trust issuer "shop" url "https://shop.example" audience "q" roles ["USER"]"#;
const USERS: &str = r#"set "USER" template "users/{$Subject}" permissions [READ_TOPIC]"#;

/// Returns the roles of anonymous logins, of a locked principal, of a handler's new and open sessions, and of a ticket's user.
pub(super) fn logins_have_only_given_roles(fixture: &mut Fixture) -> [String; 5] {
    let mut older = Fixture::of_level(FeatureLevel(8));
    older.run_script(
        r#"add principal "ann" hash "$argon2id$a" ["USER"] locked by "ann"
        set "USER" ticket roles ["CLIENT"]
        allow anonymous connections ["VISITOR"]
        set authentication handlers ["system" "staff"]"#,
    );
    older.log_in(BOB, "bob", &["CLIENT", "USER"]);
    older.log_in(ANN, "ann:visitor", &["CLIENT"]);
    rise(&mut older, fixture);
    let restored = Machine::from_records(older.machine.to_records()).unwrap();
    assert_eq!(restored.configuration().security(), older.machine.configuration().security());
    let store = restored.configuration().security().store();
    let of_session = |id: SessionId| restored.session(id).unwrap().roles().to_vec();
    let of_handler = store.roles_with("bob", &["USER".to_owned()]);
    [store.roles_of(""), store.roles_of("ann"), of_handler, of_session(BOB), of_session(ANN)]
        .map(|roles| roles.join(" "))
}

/// Returns who can read its branch: users of two issuers, a stored principal, the device of its name, another device, and a
/// user whose template has `{$Principal}`.
pub(super) fn subjects_have_one_source(fixture: &mut Fixture) -> [bool; 6] {
    fixture.run_script(&format!(
        r#"{CORP}
        {SHOP}
        {USERS}
        set "USER" template "inbox/{{$Principal}}" permissions [READ_TOPIC]
        trust issuer "fleet" url "https://fleet.example" audience "q" roles ["DEVICE"]
        set "DEVICE" template "devices/{{$Subject}}" permissions [READ_TOPIC]
        add principal "pump" hash "$argon2id$a" ["DEVICE"]"#
    ));
    [
        ("corp:ann", "USER", "users/ann"),
        ("shop:ann", "USER", "users/ann"),
        ("pump", "DEVICE", "devices/pump"),
        ("fleet:pump", "DEVICE", "devices/pump"),
        ("fleet:valve", "DEVICE", "devices/valve"),
        ("corp:ann", "USER", "inbox/corp:ann"),
    ]
    .map(|(principal, role, path)| may_read(fixture, principal, role, path))
}

/// Returns which paths a reader of all topics can read beside rules with wildcards.
pub(super) fn wildcard_rules_restrict(fixture: &mut Fixture) -> [bool; 9] {
    fixture.run_script(
        r##"set "CLIENT" path "keys/#" permissions []
        set "CLIENT" path "keys/public" permissions [READ_TOPIC]
        isolate path "devices/+/secret"
        isolate path "logs/*.secret"
        set "CLIENT" path "prices/#" permissions [READ_TOPIC]"##,
    );
    [
        "keys",
        "keys/a/b",
        "keys/public/a",
        "devices/1/secret/a",
        "devices/1/state",
        "devices",
        "prices/a",
        "logs/a.secret",
        "logs/app",
    ]
    .map(|path| may_read(fixture, "ann", "CLIENT", path))
}

#[test]
fn a_script_is_refused_if_it_lets_two_sources_reach_one_branch() {
    let changed = |former: &SecurityStore, text: &str| {
        let script = Script::parse(text).unwrap();
        let store = former.changed(&script, "").unwrap();
        (store.check_subjects(&script, former).is_err(), store)
    };
    let (is_refused, one_source) = changed(&SecurityStore::defaults(), &format!("{CORP}\n{USERS}"));
    assert!(!is_refused);
    let other = r#"trust issuer "b" url "https://b.example" audience "q" roles ["B"]"#;
    for (script, expected) in [
        (SHOP, true),
        (r#"add principal "ann" hash "$argon2id$a" ["USER"]"#, true),
        (r#"set authentication handlers ["system" "staff"]"#, true),
        (r#"set "BACKEND" ticket roles ["USER"]"#, true),
        (&format!("{other}\nset \"B\" includes [\"USER\"]"), true),
        (&format!("{other}\nmap issuer \"b\" claim \"/a\" value \"a\" to roles [\"USER\"]"), true),
        (
            &format!(
                "{other}\nset \"B\" template \"users/{{$Escaped $Subject}}/a\" permissions []"
            ),
            true,
        ),
        (&format!("{other}\nset \"B\" template \"users/{{$Principal}}\" permissions []"), true),
        (&format!("{other}\nset \"B\" template \"b/{{$Subject}}\" permissions []"), false),
        (r#"add principal "ann" hash "$argon2id$a" ["TOPIC_CONTROL"]"#, false),
    ] {
        assert_eq!(changed(&one_source, script).0, expected, "{script}");
    }
    let (_, stored) = changed(&one_source, SHOP);
    assert!(!changed(&stored, r#"isolate path "a""#).0, "a stored rule blocks no other script");
}

#[test]
fn an_export_from_before_the_rise_cannot_replace_the_rules() {
    let mut cluster = Fixture::of_level(FeatureLevel(8));
    cluster.run_script(r#"add principal "ann" hash "$argon2id$a""#);
    let store_of = |it: &Fixture| it.machine.configuration().security().store().clone();
    let earlier = store_of(&cluster);
    rise(&mut cluster, &Fixture::new());
    let now = store_of(&cluster);
    let is_accepted = |script: Script| {
        now.replaced(&script, "").unwrap().check_named_roles(&script, &now).is_ok()
    };
    assert!(!is_accepted(earlier.to_script()));
    assert!(is_accepted(now.to_script()) && is_accepted(now.reverted(&earlier, false).to_script()));
}

#[test]
fn a_view_gains_no_role_at_the_rise_and_none_from_a_successor_of_its_author() {
    let add = |roles| format!(r#"add principal "ann" hash "$argon2id$a" [{roles}]"#);
    let mut cluster = Fixture::of_level(FeatureLevel(8));
    cluster.run_script(&format!("set roles for named sessions []\n{}", add(r#""TOPIC_CONTROL""#)));
    cluster.log_in(ANN, "ann", &["TOPIC_CONTROL"]);
    let specification = "map ?a// to b/<path(1)>".to_owned();
    cluster.must(ANN, Command::PutView(PutView { name: "v".to_owned(), specification }));
    cluster.run_script(r#"assign roles "ann" ["BACKEND" "TOPIC_CONTROL"]"#);
    rise(&mut cluster, &Fixture::new());
    let roles_after = |script: &str| {
        cluster.run_script(script);
        cluster.machine.views().named("v").unwrap().definition().roles.join(" ")
    };
    let scripts = [
        r#"isolate path "x""#,
        r#"assign roles "ann" []"#,
        r#"assign roles "ann" ["BACKEND"]"#,
        &format!("remove principal \"ann\"\n{}", add(r#""BACKEND""#)),
        r#"assign roles "ann" ["OPERATOR"]"#,
    ];
    assert_eq!(scripts.map(roles_after), ["TOPIC_CONTROL", "(none)", "BACKEND", "", ""]);
}

#[test]
fn a_new_cluster_gives_no_role_by_itself() {
    let mut fixture = Fixture::new();
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(restored.configuration().security().store().roles_of("ann"), [""; 0]);
    assert_eq!(restored.configuration().security().store().roles_of(""), ["ANONYMOUS"]);
    fixture.run_script(r#"allow anonymous connections ["VISITOR"]"#);
    assert_eq!(fixture.machine.configuration().security().store().roles_of(""), ["VISITOR"]);
}

#[test]
fn sessions_lose_the_roles_that_their_source_can_no_longer_give() {
    let mut fixture = Fixture::new();
    fixture.run_script(&format!(
        r#"{CORP}
        map issuer "corp" claim "/groups" value "ops" to roles ["OPS"]
        add principal "app" hash "$argon2id$a" ["BACKEND"]
        set "BACKEND" ticket roles ["USER" "OPS"]
        set authentication handlers ["system" "staff"]"#
    ));
    let users = [(ANN, "corp:ann"), (BOB, "app:bob"), (SessionId(9), "eve")];
    for (session, principal) in users {
        fixture.log_in(session, principal, &["OPS", "USER"]);
    }
    fixture.run_script(
        r#"unmap issuer "corp" claim "/groups" value "ops"
        set "BACKEND" ticket roles ["USER"]
        set authentication handlers ["system"]"#,
    );
    let roles = users.map(|(id, _)| fixture.machine.session(id).map(|it| it.roles().join(" ")));
    assert_eq!(roles, [Some("USER".to_owned()), Some("USER".to_owned()), None]);
}

fn may_read(fixture: &Fixture, principal: &str, role: &str, path: &str) -> bool {
    let store = fixture.machine.configuration().security().store();
    let (roles, read) = ([role.to_owned()], PathPermission::ReadTopic);
    let identity = Identity::named(principal, &roles);
    let rights = store.rights_of(identity);
    let may = rights.may(read, path);
    assert_eq!(store.explain_for(identity, read, path).0, may, "{path}");
    assert!(may || !rights.may_in_branch(read, ""), "{path}");
    may
}
