//! Permission templates: each identity gets its own branch, and no other.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::select;
use quorate_domain::command::{
    AcquireLock, ChangeSecurity, Command, ControlSessions, Reauthenticate, SessionControl,
};
use quorate_domain::id::Index;
use quorate_domain::outcome::Outcome;
use quorate_domain::security::identity::Identity;
use quorate_domain::security::permission::PathPermission::{ModifyTopic, ReadTopic, UpdateTopic};
use quorate_domain::security::rights::Rights;
use quorate_domain::security::script::Script;
use quorate_domain::security::store::SecurityStore;
use quorate_domain::session::locks::LockScope;
use quorate_domain::session::profile::{Profile, ProfileChange, granted};

use crate::machine::fixture::{Fixture, ONE, TWO, path};
use crate::machine::sample::Sample as _;

const RULES: &str = r#"
    isolate path "users"
    trust issuer "corp" url "https://id.example" audience "quorate" roles ["USER"]
    set "USER" template "users/{$Subject}" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC]
    set "USER" template "users/{$Subject}/a" permissions [SELECT_TOPIC READ_TOPIC]
    set "USER" template "tenants/{Tenant}" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC ACQUIRE_LOCK]
"#;
/// The parts of names: whatever has a meaning in a path, a selector, a filter or a template.
const PARTS: [&str; 16] = [
    "a",
    "b",
    "/",
    "+",
    "#",
    "%",
    "{",
    "}",
    "{$Subject}",
    "{Tenant}",
    ".*",
    "..",
    ":",
    " ",
    "\0",
    "é",
];

fn store_of(rules: &str) -> SecurityStore {
    SecurityStore::defaults().changed(&Script::parse(rules).unwrap(), "admin").unwrap()
}

fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// A session with the role `USER`, whose client has `chosen` some properties, and whose credentials have `given` others.
fn user(principal: &str, chosen: &[(&str, &str)], given: &[(&str, &str)]) -> Profile {
    let mut properties = pairs(chosen);
    properties.extend(granted(pairs(given)));
    Profile::new(principal.to_owned(), vec!["USER".to_owned()], properties, 0, Index::new(1, 0))
}

fn names() -> impl Strategy<Value = String> {
    prop::collection::vec(select(&PARTS[..]), 0..4).prop_map(|parts| parts.concat())
}

proptest! {
    #[test]
    fn no_name_leads_into_the_branch_of_a_neighbour(own in names(), other in names(), below in names()) {
        let store = store_of(RULES);
        let is_segment = !own.is_empty() && !own.contains('/');
        let chosen = [("Tenant", &*other), ("$ClientId", &*other), ("$Subject", &*other)];
        let external = format!("corp:{own}");
        for (root, profile, has_branch) in [
            ("users", user(&own, &chosen, &[]), is_segment),
            ("users", user(&external, &chosen, &[]), is_segment),
            ("tenants", user("ann", &chosen, &[("Tenant", &*own)]), is_segment),
            ("tenants", user("ann", &[("Tenant", &*own)], &[("Team", &*own)]), false),
        ] {
            let identity = Identity::of(&profile);
            let rights = store.rights_of(identity);
            for rest in [
                own.clone(),
                other.clone(),
                format!("{own}/{below}"),
                format!("{other}/{below}"),
                format!("{own}{below}"),
                format!("{other}/{own}"),
            ] {
                let is_own = has_branch && rest.split('/').next() == Some(own.as_str());
                let at = format!("{root}/{rest}");
                prop_assert_eq!(rights.may(ReadTopic, &at), is_own, "{:?} at {:?}", profile, at);
                prop_assert_eq!(rights.may_in_branch(ReadTopic, &at), is_own, "{:?}", at);
                prop_assert_eq!(rights.may_somewhere_in(ReadTopic, &at), is_own, "{:?}", at);
                prop_assert_eq!(rights.may_select_readable_in(&at), is_own, "{:?}", at);
                prop_assert_eq!(store.explain_for(identity, ReadTopic, &at).0, is_own, "{:?}", at);
                prop_assert!(is_own || !rights.may(UpdateTopic, &at), "{:?}", at);
                prop_assert!(!rights.may(ModifyTopic, &at), "{:?}", at);
            }
            prop_assert!(!rights.may(ReadTopic, root));
            prop_assert_eq!(rights.may_somewhere_in(ReadTopic, root), has_branch);
        }
    }
}

#[test]
fn a_filled_template_is_an_ordinary_assignment() {
    let literal = r#"isolate path "users/ann/vault"
        set "OTHER" path "users/ann" permissions [MODIFY_TOPIC]"#;
    let store = store_of(&format!("{RULES}{literal}"));
    let roles = ["OTHER", "USER"].map(str::to_owned);
    let rights = store.rights_of(Identity::named("ann", &roles));
    let at = |path: &str| [ReadTopic, UpdateTopic, ModifyTopic].map(|it| rights.may(it, path));
    assert_eq!(at("users/ann/b"), [true, true, true]);
    assert_eq!(at("users/ann/a/b"), [true, false, false]);
    assert_eq!(at("users/ann/vault"), [false, false, false]);
    assert!(!rights.may_in_branch(ReadTopic, "users/ann"));
    assert_eq!(rights.exceptions(ReadTopic), 2);
}

#[test]
fn a_template_that_cannot_be_filled_closes_its_prefix() {
    let (store, roles) = (store_of(RULES), ["CLIENT", "USER"].map(str::to_owned));
    let long = "x".repeat(quorate_domain::limits::PATH_BYTES_MAX);
    let closed = "tenants is closed, because the template tenants/{Tenant} cannot be filled: ";
    for (given, reason) in [
        (pairs(&[]), "Tenant has no value"),
        (pairs(&[("Tenant", "")]), "Tenant has no value"),
        (pairs(&[("Tenant", "a/b")]), "the value of Tenant contains a slash"),
        (pairs(&[("Tenant", &*long)]), "the path would have more than"),
    ] {
        let identity = Identity::granted("ann", &roles, &given);
        let rights = store.rights_of(identity);
        assert!(rights.may(ReadTopic, "prices") && !rights.may(ReadTopic, "tenants/a/b"));
        let rule = store.explain_for(identity, ReadTopic, "tenants/a/b").1.to_string();
        assert!(rule.starts_with(&format!("{closed}{reason}")), "{rule}");
    }
}

#[test]
fn only_a_trusted_prefix_is_no_part_of_the_subject() {
    let (store, roles) = (store_of(RULES), ["USER".to_owned()]);
    let rights =
        |principal: &str| -> Rights { store.rights_of(Identity::named(principal, &roles)) };
    assert!(rights("corp:ann").may(ReadTopic, "users/ann"));
    for principal in ["other:ann", "corp:corp:ann", ":ann"] {
        assert!(!rights(principal).may(ReadTopic, "users/ann"), "{principal}");
    }
    assert_eq!(store.assumed_roles_of("corp:ann"), Some(roles.to_vec()));
    assert_eq!(store.assumed_roles_of("other:ann"), None);
}

#[test]
fn the_user_of_a_backend_is_explained_with_its_ticket_roles() {
    let store = store_of(
        "add principal \"chat\" hash \"$argon2id$x\" [\"CHAT\"]\nset \"CHAT\" ticket roles [\"USER\"]",
    );
    assert_eq!(store.assumed_roles_of("chat:ann"), Some(vec!["USER".to_owned()]));
}

fn apply_rules(fixture: &mut Fixture, script: &str) {
    let expected = fixture.machine.configuration().security().version();
    let (script, sample) = (script.to_owned(), ChangeSecurity::sample());
    let change = ChangeSecurity { id: 0, expected, replaces: false, script, ..sample };
    assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
}

/// Session [`ONE`] shows credentials of this tenant.
fn log_in(fixture: &mut Fixture, tenant: &str) {
    let shown = Reauthenticate {
        session: ONE,
        epoch: 1,
        principal: "ann".to_owned(),
        roles: ["USER".to_owned()].into(),
        properties: granted(pairs(&[("Tenant", tenant)])),
        seen: fixture.entry,
    };
    assert_eq!(fixture.cluster(Command::Reauthenticate(shown)).0, Outcome::Done);
}

/// Session [`TWO`] sets a property of session [`ONE`]; false if that is refused.
fn set_property(fixture: &mut Fixture, key: &str, value: &str) -> bool {
    let change = ProfileChange { set: pairs(&[(key, value)]), ..ProfileChange::default() };
    let (sessions, control) = ([ONE].into(), SessionControl::Change(change));
    let command = Command::ControlSessions(ControlSessions { sessions, control });
    !matches!(fixture.send(TWO, command).0, Outcome::Rejected(_))
}

#[test]
fn a_change_of_a_bound_property_is_like_a_change_of_roles() {
    let mut fixture = Fixture::new();
    apply_rules(&mut fixture, &format!("{RULES}set \"client\" permissions [MODIFY_SESSION]"));
    let acquire = |fixture: &mut Fixture, name: &str| {
        let (name, scope) = (path(name), LockScope::Session);
        fixture.send(ONE, Command::AcquireLock(AcquireLock { name, scope, wait: true }));
    };
    let holds =
        |fixture: &Fixture, name: &str| fixture.machine.sessions().locks().get(name).is_some();
    let version = |fixture: &Fixture| fixture.machine.session(ONE).unwrap().role_version();
    let (of_a, of_b) = ("writer:tenants/a", "writer:tenants/b");
    log_in(&mut fixture, "a");
    acquire(&mut fixture, of_a);
    acquire(&mut fixture, of_b);
    assert!(holds(&fixture, of_a) && !holds(&fixture, of_b));
    let first = version(&fixture);

    assert!(set_property(&mut fixture, "Team", "blue"));
    assert!(!set_property(&mut fixture, "Tenant", "b"), "that needs MODIFY_SECURITY");
    assert!(holds(&fixture, of_a) && version(&fixture) == first);

    apply_rules(&mut fixture, "set \"client\" permissions [MODIFY_SESSION MODIFY_SECURITY]");
    assert!(set_property(&mut fixture, "Tenant", "b"));
    acquire(&mut fixture, of_b);
    assert!(!holds(&fixture, of_a) && holds(&fixture, of_b));
    assert_eq!(version(&fixture), first + 1, "what was checked before is void");

    log_in(&mut fixture, "c");
    assert!(!holds(&fixture, of_b));
    assert_eq!(version(&fixture), first + 2);
}
