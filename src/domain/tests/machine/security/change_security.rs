//! The command `ChangeSecurity`.

use quorate_domain::command::{ChangeSecurity, Command, SetWill};
use quorate_domain::effect::Effect;
use quorate_domain::limits;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::permission::PathPermission;

use crate::machine::fixture::{Fixture, ONE};
use crate::machine::sample::Sample as _;

fn change(expected: u64, script: &str) -> Command {
    let script = script.to_owned();
    Command::ChangeSecurity(ChangeSecurity {
        id: 0,
        expected,
        replaces: false,
        script,
        ..ChangeSecurity::sample()
    })
}

#[test]
fn each_change_expects_a_version_and_makes_the_next() {
    let mut fixture = Fixture::new();
    let lock = "set \"CLIENT\" path \"a\" permissions []";
    assert_eq!(fixture.cluster(change(0, lock)), (Outcome::Done, vec![Effect::Configuration]));
    let rejected = |reason| (Outcome::Rejected(reason), vec![]);
    assert_eq!(fixture.cluster(change(0, lock)), rejected(Rejection::ConfigurationConflict));
    assert_eq!(fixture.cluster(change(1, "isolate")), rejected(Rejection::InvalidScript));
    let plain = "add principal \"ann\" \"secret\"";
    assert_eq!(fixture.cluster(change(1, plain)), rejected(Rejection::InvalidScript));
    assert_eq!(fixture.cluster(change(1, "isolate path \"b\"")).0, Outcome::Done);

    let security = fixture.machine.configuration().security();
    assert_eq!((security.version(), security.rights_version()), (2, 2));
    let may = |version, path| {
        let store = security.at(version).unwrap();
        store.rights(&["CLIENT".to_owned()]).may(PathPermission::ReadTopic, path)
    };
    let seen: Vec<_> = (0..=2).map(|version| (may(version, "a"), may(version, "b"))).collect();
    assert_eq!(seen, [(true, true), (false, true), (false, false)]);
    assert!(security.at(3).is_none());
}

#[test]
fn open_sessions_and_their_wills_follow_their_principal() {
    let mut fixture = Fixture::new();
    let add = "set roles for named sessions []\n\
        add principal \"principal 1\" hash \"$argon2id$x\" [\"client\"]";
    assert_eq!(fixture.cluster(change(0, add)).0, Outcome::Done);
    let roles = |fixture: &Fixture| fixture.machine.session(ONE).unwrap().roles().to_vec();
    assert_eq!(roles(&fixture), ["client"]);
    let assign = "assign roles \"principal 1\" [\"client\" \"OPERATOR\" \"TOPIC_CONTROL\"]";
    fixture.cluster(change(1, assign));
    assert_eq!(roles(&fixture), ["OPERATOR", "TOPIC_CONTROL", "client"]);
    fixture.send(ONE, Command::SetWill(SetWill::sample()));
    let has_will = |fixture: &Fixture| fixture.machine.sessions().wills().get(ONE).is_some();
    assert!(has_will(&fixture));
    fixture.cluster(change(2, "set \"OPERATOR\" path \"x\" permissions []"));
    assert!(has_will(&fixture), "it may still write there");
    fixture.cluster(change(3, "assign roles \"principal 1\" []"));
    assert!(roles(&fixture).is_empty() && !has_will(&fixture));
}

#[test]
fn a_principal_that_is_added_again_has_no_session_and_no_will_of_its_predecessor() {
    let add = "add principal \"principal 1\" hash \"$argon2id$x\" [\"TOPIC_CONTROL\"]";
    let remove = "remove principal \"principal 1\"";
    let at_once = format!("{remove}\n{add}");
    let keeps_session = |level, scripts: &[&str]| {
        let mut fixture = Fixture::of_level(level);
        // Its will is permitted without the principal too.
        let first = format!("set roles for named sessions [\"TOPIC_CONTROL\"]\n{add}");
        assert_eq!(fixture.cluster(change(0, &first)).0, Outcome::Done);
        assert_eq!(fixture.send(ONE, Command::SetWill(SetWill::sample())).0, Outcome::Done);
        for (version, script) in (1..).zip(scripts) {
            assert_eq!(fixture.cluster(change(version, script)).0, Outcome::Done);
        }
        let sessions = fixture.machine.sessions();
        assert_eq!(sessions.wills().get(ONE).is_some(), sessions.get(ONE).is_some());
        sessions.get(ONE).is_some()
    };
    assert!(keeps_session(FeatureLevel(7), &[remove]));
    for scripts in [&[remove, add][..], &[&at_once]] {
        assert!(!keeps_session(FeatureLevel(7), scripts), "{scripts:?}");
        assert!(keeps_session(FeatureLevel(6), scripts), "{scripts:?}");
    }
}

#[test]
fn old_revisions_become_part_of_the_base() {
    let mut fixture = Fixture::new();
    let last = limits::REVISIONS_MAX as u64 + 5;
    for version in 0..last {
        let script = format!("isolate path \"p/{version}\"");
        assert_eq!(fixture.cluster(change(version, &script)).0, Outcome::Done);
    }
    let security = fixture.machine.configuration().security();
    assert_eq!(security.revisions().count(), limits::REVISIONS_MAX);
    assert!(security.at(4).is_none());
    for version in [5, 50, last] {
        let store = security.at(version).unwrap();
        let rights = store.rights(&["CLIENT".to_owned()]);
        let isolated = |at| !rights.may(PathPermission::ReadTopic, &format!("p/{at}"));
        assert!(isolated(version - 1) && !isolated(version), "{version}");
    }
}
