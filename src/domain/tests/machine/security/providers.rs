//! Issuers and authorities in the rules, with their keys and revocations, and the logins of the console.

use quorate_domain::command::{
    ChangeSecurity, Command, OpenSession, RevocationChange, RevokeLogins, SetConsoleToken,
    SetIssuerKeys,
};
use quorate_domain::id::SessionId;
use quorate_domain::limits::{CONSOLE_LOGINS_MAX, REVOCATIONS_MAX};
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::script::{Problem, Script};
use quorate_domain::security::store::SecurityStore;

use crate::machine::fixture::{Fixture, opening};
use crate::machine::sample::Sample as _;

const CORP: &str = r#"trust issuer "corp" url "https://a" audience "q" roles ["USER"]"#;
const ANN: &str = r#"add principal "ann" hash "$argon2id$x""#;
/// One statement of each kind that adds something at feature level 7.
const NEW: &str = r#"set "R" ticket roles ["USER"]
set "R" template "d/{$Subject}/{Tenant}" permissions [READ_TOPIC]
limit each branch below "d" to 100 topics 1 MiB
trust authority "fleet" certificate "one\ntwo" roles ["DEVICE"]
trust issuer "app" url "https://b" audience "q" roles [] keys "{\"keys\":[]}"
map issuer "app" claim "/groups" value "ops" to roles ["OPERATOR"]
map issuer "app" claim "/tenant" to property "Tenant""#;

/// Makes the next version of the rules.
pub(super) fn apply(fixture: &mut Fixture, script: &str) -> Outcome {
    send(fixture, script, false)
}

fn send(fixture: &mut Fixture, script: &str, replaces: bool) -> Outcome {
    let expected = fixture.machine.configuration().security().version();
    let script = script.to_owned();
    let change = ChangeSecurity { id: 0, expected, replaces, script, ..ChangeSecurity::sample() };
    fixture.cluster(Command::ChangeSecurity(change)).0
}

fn with_rules(script: &str) -> Fixture {
    let mut fixture = Fixture::new();
    assert_eq!(apply(&mut fixture, script), Outcome::Done);
    fixture
}

fn store(fixture: &Fixture) -> &SecurityStore {
    fixture.machine.configuration().security().store()
}

fn changed(store: &SecurityStore, script: &str) -> SecurityStore {
    store.changed(&Script::parse(script).unwrap(), "ann").unwrap()
}

fn assert_restored(fixture: &Fixture) {
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(restored.configuration().security(), fixture.machine.configuration().security());
}

fn open(fixture: &mut Fixture, id: u64, principal: &str, seen: u64) -> Outcome {
    let (principal, roles) = (principal.to_owned(), vec!["USER".to_owned()]);
    let open = OpenSession { principal, roles, seen, ..opening(SessionId(id)) };
    fixture.cluster(Command::OpenSession(open)).0
}

fn revoke(fixture: &mut Fixture, principal: &str, change: RevocationChange) -> Outcome {
    fixture.cluster(revocation(principal, change)).0
}

fn revocation(principal: &str, change: RevocationChange) -> Command {
    let (principal, by, address) = (principal.to_owned(), "admin".to_owned(), String::new());
    Command::RevokeLogins(RevokeLogins { principal, change, by, address, asked_by: None })
}

fn console(fixture: &mut Fixture, hash: &str, until_ms: Option<u64>, seen: u64) -> Outcome {
    fixture.cluster(console_token(hash, until_ms, seen)).0
}

fn console_token(hash: &str, until_ms: Option<u64>, seen: u64) -> Command {
    let (hash, principal, address) = (hash.to_owned(), "ann".to_owned(), String::new());
    Command::SetConsoleToken(SetConsoleToken { hash, principal, address, until_ms, seen })
}

#[test]
fn new_statements_are_printed_restored_and_refused_below_level_7() {
    let fixture = with_rules(NEW);
    assert_restored(&fixture);
    let printed = store(&fixture).to_script().to_string();
    for line in NEW.lines() {
        assert!(printed.lines().any(|it| it == line), "{line}\n{printed}");
        let mut older = Fixture::of_level(FeatureLevel(6));
        assert_eq!(apply(&mut older, line), Outcome::Rejected(Rejection::InvalidScript));
    }
    let undone = changed(
        store(&fixture),
        r#"remove "R" permissions for template "d/{$Subject}/{Tenant}"
        remove limit below "d"
        remove authority "fleet"
        unmap issuer "app" claim "/groups" value "ops"
        unmap issuer "app" property "Tenant""#,
    );
    assert!(undone.templates().is_empty() && undone.quotas().is_empty());
    assert_eq!(undone.authorities().count(), 0);
    assert_eq!(undone.role_mappings("app").count() + undone.property_mappings("app").count(), 0);
}

#[test]
fn the_lock_of_a_role_covers_its_templates_and_ticket_roles() {
    let unlocked = changed(&SecurityStore::defaults(), ANN);
    let locked = changed(&unlocked, r#"lock "R" role by principal "ann""#);
    for line in NEW.lines().take(2) {
        let whole = changed(&locked, line).to_script();
        let line = Script::parse(line).unwrap();
        for refused in [locked.changed(&line, "bob"), locked.replaced(&whole, "bob")] {
            assert!(matches!(refused.unwrap_err().problem, Problem::Locked { .. }));
        }
    }
}

#[test]
fn a_rollback_restores_no_replaced_key_and_no_removed_authority() {
    let earlier = changed(&SecurityStore::defaults(), NEW);
    let now = changed(
        &earlier,
        r#"trust issuer "app" url "https://b" audience "q" keys "new" roles ["X"]
        remove authority "fleet""#,
    );
    assert_eq!(now.role_mappings("app").count(), 1);
    let reverted = now.reverted(&earlier, false);
    let issuer = reverted.issuer("app").unwrap();
    assert_eq!((issuer.keys.as_deref(), issuer.roles.len()), (Some("new"), 0));
    assert_eq!(reverted.authority("fleet"), None);
    assert!(now.reverted(&earlier, true).authority("fleet").is_some());
}

#[test]
fn sessions_follow_their_issuer_and_not_the_roles_of_named_sessions() {
    let mut fixture = with_rules(&format!("{CORP}\nset roles for named sessions []"));
    let seen = fixture.entry;
    assert_eq!(open(&mut fixture, 3, "corp:ann", seen), Outcome::Session { epoch: 1 });
    let roles = |fixture: &Fixture| fixture.machine.session(SessionId(3)).unwrap().roles().to_vec();
    apply(&mut fixture, r#"set roles for named sessions ["CLIENT"]"#);
    assert_eq!(roles(&fixture), ["USER"]);
    let seen = fixture.entry;
    apply(&mut fixture, &CORP.replace("USER", "GUEST"));
    assert_eq!(roles(&fixture), ["GUEST"]);
    let conflict = Outcome::Rejected(Rejection::ConfigurationConflict);
    assert_eq!(open(&mut fixture, 4, "corp:bob", seen), conflict);
    apply(&mut fixture, r#"remove issuer "corp""#);
    assert!(fixture.machine.session(SessionId(3)).is_none());
}

#[test]
fn the_user_of_a_backend_gains_no_roles_from_the_rules() {
    let mut fixture = with_rules("set roles for named sessions []");
    let seen = fixture.entry;
    open(&mut fixture, 3, "shop:ann", seen);
    open(&mut fixture, 4, "bob", seen);
    apply(&mut fixture, r#"set roles for named sessions ["CLIENT"]"#);
    let roles = |id| fixture.machine.session(SessionId(id)).unwrap().roles().to_vec();
    assert_eq!(roles(3), ["USER"]);
    assert_eq!(roles(4), ["CLIENT", "USER"]);
}

#[test]
fn fetched_keys_make_no_version_and_belong_to_their_url() {
    let mut fixture = with_rules(CORP);
    let set = |url: &str| {
        let [issuer, url, keys] = ["corp", url, "{}"].map(str::to_owned);
        Command::SetIssuerKeys(SetIssuerKeys { issuer, url, keys })
    };
    assert_eq!(fixture.cluster(set("https://b")).0, Outcome::Rejected(Rejection::NoSuchIssuer));
    assert_eq!(fixture.cluster(set("https://a")).0, Outcome::Done);
    assert_eq!(fixture.machine.configuration().security().version(), 1);
    assert_restored(&fixture);
    apply(&mut fixture, &CORP.replace("USER", "GUEST"));
    assert_eq!(fixture.machine.configuration().keys_of("corp"), Some("{}"));
    apply(&mut fixture, &CORP.replace("https://a", "https://b"));
    assert_eq!(fixture.machine.configuration().keys_of("corp"), None);
}

#[test]
fn a_revocation_refuses_older_credentials_and_a_block_refuses_all() {
    let mut fixture = with_rules(CORP);
    let (seen, now_ms) = (fixture.entry, fixture.machine.wall_time_ms());
    let unknown = revoke(&mut fixture, "other:ann", RevocationChange::Revoke);
    assert_eq!(unknown, Outcome::Rejected(Rejection::NoSuchIssuer));
    for (change, expected) in [
        (RevocationChange::Revoke, [true, true, false]),
        (RevocationChange::Block, [true; 3]),
        (RevocationChange::Revoke, [true; 3]),
        (RevocationChange::Unblock, [true, true, false]),
        (RevocationChange::Forget, [false; 3]),
    ] {
        assert_eq!(revoke(&mut fixture, "corp:ann", change), Outcome::Done);
        let logins = fixture.machine.configuration().logins();
        let issued = [None, Some(now_ms), Some(now_ms + 1)];
        assert_eq!(issued.map(|it| logins.refuses("corp:ann", it)), expected, "{change:?}");
        assert_restored(&fixture);
    }
    revoke(&mut fixture, "corp:ann", RevocationChange::Revoke);
    let conflict = Outcome::Rejected(Rejection::ConfigurationConflict);
    assert_eq!(open(&mut fixture, 3, "corp:ann", seen), conflict);
    assert_eq!(open(&mut fixture, 4, "corp:bob", seen), Outcome::Session { epoch: 1 });
}

#[test]
fn revocations_and_console_logins_are_bounded() {
    let mut fixture = with_rules(&format!("{CORP}\n{ANN}"));
    let login = |at: usize| console_token(&at.to_string(), Some(u64::MAX), u64::MAX);
    fixture.send_all(SessionId::CLUSTER, (0..CONSOLE_LOGINS_MAX).map(login));
    assert_eq!(fixture.cluster(login(CONSOLE_LOGINS_MAX)).0, Outcome::Rejected(Rejection::TooMany));
    let block = |at: usize| revocation(&format!("corp:{at}"), RevocationChange::Block);
    // One entry cannot hold them all.
    for half in [0..REVOCATIONS_MAX / 2, REVOCATIONS_MAX / 2..REVOCATIONS_MAX] {
        fixture.send_all(SessionId::CLUSTER, half.map(block));
    }
    let refused = fixture.cluster(block(REVOCATIONS_MAX)).0;
    assert_eq!(refused, Outcome::Rejected(Rejection::TooManyRevocations));
    fixture.send_all(SessionId::CLUSTER, [block(0)]);
}

#[test]
fn console_logins_make_no_version_and_end_with_their_principal() {
    let mut fixture = with_rules(ANN);
    let (seen, rules) = (fixture.entry, store(&fixture).to_script().to_string());
    assert_eq!(console(&mut fixture, "00", Some(1), seen), Outcome::Done);
    for hash in ["0a", "0b"] {
        assert_eq!(console(&mut fixture, hash, Some(u64::MAX), seen), Outcome::Done);
    }
    assert_eq!(console(&mut fixture, "0b", None, 0), Outcome::Done);
    let kept = ["00", "0a", "0b"].map(|hash| store(&fixture).token(hash).is_some());
    assert_eq!(kept, [false, true, false]);
    let security = fixture.machine.configuration().security();
    assert_eq!((security.version(), security.has_changed_since(seen, "ann")), (1, true));
    assert!(store(&fixture).is_restorable());
    assert_restored(&fixture);
    assert_eq!(send(&mut fixture, &rules, true), Outcome::Done);
    assert!(store(&fixture).token("0a").is_some());
    for (script, replaces) in
        [(r#"remove tokens of "ann""#, false), (r#"remove principal "ann""#, false), ("", true)]
    {
        let mut fixture = fixture.clone();
        let seen = fixture.entry;
        assert_eq!(send(&mut fixture, script, replaces), Outcome::Done);
        assert_eq!(store(&fixture).token("0a"), None);
        let late = console(&mut fixture, "0c", Some(u64::MAX), seen);
        assert_eq!(late, Outcome::Rejected(Rejection::ConfigurationConflict));
    }
}
