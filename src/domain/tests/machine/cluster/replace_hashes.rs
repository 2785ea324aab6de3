//! Imported password hashes, and the command `ReplaceHashes`.

use quorate_domain::command::{ChangeSecurity, Command, HashReplacement, ReplaceHashes};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};

use crate::machine::fixture::Fixture;

const IMPORT: &str = "add principal \"ann\" hash \"$7$same\" [] locked by \"bob\"\n\
    add principal \"bob\" hash \"$7$same\" []\n";

fn change(fixture: &mut Fixture, script: &str) -> Outcome {
    let change = ChangeSecurity {
        id: 0,
        expected: fixture.machine.configuration().security().version(),
        replaces: false,
        principal: "bob".to_owned(),
        address: String::new(),
        script: script.to_owned(),
        asked_by: None,
    };
    fixture.cluster(Command::ChangeSecurity(change)).0
}

fn replace(principal: &str, hash: &str, count: usize) -> Command {
    let [principal, former, hash] = [principal, "$7$same", hash].map(str::to_owned);
    let replacements = vec![HashReplacement { principal, former, hash }; count];
    Command::ReplaceHashes(ReplaceHashes { replacements })
}

#[test]
fn a_cluster_with_older_members_refuses_imported_hashes() {
    let mut fixture = Fixture::of_level(FeatureLevel(6));
    assert_eq!(change(&mut fixture, IMPORT), Outcome::Rejected(Rejection::InvalidScript));
}

#[test]
fn a_hash_is_replaced_in_every_version_and_makes_none() {
    // With many later changes, the import is no longer among the kept revisions.
    for later in [1, 120] {
        let mut fixture = Fixture::new();
        assert_eq!(change(&mut fixture, IMPORT), Outcome::Done);
        for _ in 0..later {
            assert_eq!(change(&mut fixture, "isolate path \"a\""), Outcome::Done);
        }
        let entry = fixture.machine.applied();
        assert_eq!(fixture.cluster(replace("ann", "$argon2id$new", 1)), (Outcome::Done, vec![]));
        let security = fixture.machine.configuration().security();
        assert_eq!(security.version(), later + 1);
        assert!(!security.has_changed_since(entry, "ann"));
        for version in [later, later + 1] {
            let store = security.at(version).unwrap();
            let hashes = ["ann", "bob"].map(|name| store.principal(name).unwrap().password.clone());
            assert_eq!(hashes, ["$argon2id$new", "$7$same"], "{version}");
        }
    }
}

#[test]
fn a_late_replacement_restores_no_password_and_no_principal() {
    let mut fixture = Fixture::new();
    let script = format!(
        "{IMPORT}set password \"ann\" hash \"$argon2id$changed\"\nremove principal \"bob\""
    );
    assert_eq!(change(&mut fixture, &script), Outcome::Done);
    for principal in ["ann", "bob"] {
        assert_eq!(fixture.cluster(replace(principal, "$argon2id$new", 1)).0, Outcome::Unchanged);
    }
    let configuration = fixture.machine.configuration();
    assert_eq!(
        ["ann", "bob"].map(|it| configuration.password(it)),
        [Some("$argon2id$changed"), None]
    );
}

#[test]
fn refusals() {
    let mut fixture = Fixture::new();
    assert_eq!(change(&mut fixture, IMPORT), Outcome::Done);
    for (command, reason) in [
        (replace("ann", "no hash", 1), Rejection::InvalidScript),
        (replace("ann", "$argon2id$new", ReplaceHashes::REPLACEMENTS_MAX + 1), Rejection::TooMany),
    ] {
        assert_eq!(fixture.cluster(command).0, Outcome::Rejected(reason));
    }
}
