//! The command `PutBranchMapping`.

use std::sync::Arc;

use quorate_domain::command::{
    ChangeSecurity, Command, ControlSessions, OpenSession, PutBranchMapping, SessionControl,
};
use quorate_domain::effect::Effect;
use quorate_domain::id::SessionId;
use quorate_domain::limits;
use quorate_domain::machine::{Machine, invariants};
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::store::SecurityStore;
use quorate_domain::session::profile::ProfileChange;
use quorate_domain::trees::TreeChange;

use crate::machine::fixture::{Fixture, ONE, opening, path};

const ADMIN: SessionId = SessionId(7);

fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    let roles = vec!["ADMINISTRATOR".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(ADMIN) }));
    fixture
}

fn put(fixture: &mut Fixture, branch: &str, rows: &[(&str, &str)]) -> Outcome {
    let rows = rows.iter().map(|(filter, target)| ((*filter).to_owned(), path(target)));
    let put = PutBranchMapping { branch: path(branch), rows: rows.collect() };
    fixture.send(ADMIN, Command::PutBranchMapping(put)).0
}

/// What a session sees at a path, and how many changes by others its client has to know of.
fn seen(fixture: &Fixture, at: &str) -> (String, u32) {
    let machine = &fixture.machine;
    let session = machine.session(ONE).unwrap();
    let tree = machine.configuration().tree_of(session, machine.sessions());
    let topic = tree.map_or_else(|| Some(path(at)), |tree| tree.topic_path(&path(at)));
    (topic.unwrap().to_string(), machine.changes_by_others(session))
}

#[test]
fn a_mapping_is_replaced_removed_and_restored() {
    let mut fixture = fixture();
    let (_, before) = seen(&fixture, "a/1");
    assert_eq!(put(&mut fixture, "a", &[("all", "b")]), Outcome::Done);
    assert_eq!(put(&mut fixture, "a", &[("all", "b")]), Outcome::Unchanged);
    assert_eq!(seen(&fixture, "a/1"), ("b/1".to_owned(), before + 1));
    assert_eq!(put(&mut fixture, "a", &[("has Team", "b"), ("all", "c")]), Outcome::Done);
    assert_eq!(seen(&fixture, "a/1"), ("c/1".to_owned(), before + 2));
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(invariants::check(&restored), Ok(()));
    assert_eq!(seen(&Fixture { machine: restored, ..fixture.clone() }, "a/1").0, "c/1");
    assert_eq!(put(&mut fixture, "a", &[]), Outcome::Done);
    assert_eq!(put(&mut fixture, "a", &[]), Outcome::Unchanged);
    assert_eq!(seen(&fixture, "a/1"), ("a/1".to_owned(), before + 3));
    // How often they have changed is kept without them.
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(restored.hash(), fixture.machine.hash());
    // A later session has missed nothing.
    fixture.cluster(Command::OpenSession(opening(SessionId(8))));
    let later = fixture.machine.session(SessionId(8)).unwrap();
    assert_eq!(fixture.machine.changes_by_others(later), 0);
}

#[test]
fn a_property_that_a_filter_names_counts_when_it_changes() {
    let mut fixture = fixture();
    put(&mut fixture, "a", &[("Team is 'blue'", "b")]);
    let (_, before) = seen(&fixture, "a");
    for (key, value, expected) in [
        ("Floor", "5", ("a", before)),
        ("Team", "blue", ("b", before + 1)),
        ("Team", "blue", ("b", before + 1)),
        ("Team", "red", ("a", before + 2)),
    ] {
        let set = [(key.to_owned(), value.to_owned())].into();
        let control = SessionControl::Change(ProfileChange { set, ..ProfileChange::default() });
        let sessions = [ONE].into();
        fixture.send(ADMIN, Command::ControlSessions(ControlSessions { sessions, control }));
        assert_eq!(seen(&fixture, "a"), (expected.0.to_owned(), expected.1), "{key} {value}");
    }
    assert_eq!(invariants::check(&fixture.machine), Ok(()));
}

/// A client that comes back from an earlier position knows the topics at the paths that it had then.
#[test]
fn the_tree_before_changes_is_found_from_their_events() {
    let mut fixture = fixture();
    put(&mut fixture, "a", &[("Team is 'blue'", "b"), ("Team is 'red'", "c")]);
    let (mut changes, mut had) = (Vec::new(), vec![seen(&fixture, "a")]);
    let team = |team: &str| {
        let set = [("Team".to_owned(), team.to_owned())].into();
        let control = SessionControl::Change(ProfileChange { set, ..ProfileChange::default() });
        Command::ControlSessions(ControlSessions { sessions: [ONE].into(), control })
    };
    let mapped = |branch, target| {
        let rows = vec![("all".to_owned(), path(target))];
        Command::PutBranchMapping(PutBranchMapping { branch: path(branch), rows })
    };
    for command in [team("blue"), mapped("z", "y"), team("red"), mapped("a", "d"), team("blue")] {
        let (_, effects) = fixture.send(ADMIN, command);
        changes.extend(effects.iter().filter_map(|effect| TreeChange::of(effect, ONE)));
        had.push(seen(&fixture, "a"));
    }
    let topics: Vec<&str> = had.iter().map(|(topic, _)| topic.as_str()).collect();
    assert_eq!(topics, ["a", "b", "b", "c", "d", "d"]);
    assert_eq!(changes.len(), 5);
    let (machine, now) = (&fixture.machine, had[5].1);
    let profile = machine.session(ONE).unwrap().profile();
    for (missed, (topic, count)) in had.iter().enumerate() {
        let missed = &changes[missed..];
        let past = machine
            .configuration()
            .trees()
            .before(ONE, profile, missed, &SecurityStore::default())
            .unwrap();
        let found = past.tree.map_or_else(|| Some(path("a")), |tree| tree.topic_path(&path("a")));
        assert_eq!(found, Some(path(topic)), "{missed:?}");
        assert_eq!(count + past.counted, now);
        // The mapping of another branch makes another tree too.
        let differences = [4, 3, 2, 1, 0, 0];
        assert_eq!(past.different, differences[5 - missed.len()]);
    }
    let trees = machine.configuration().trees();
    let many = |count| vec![TreeChange::Mappings(Arc::new(trees.clone())); count];
    assert!(trees.before(ONE, profile, &many(16), &SecurityStore::default()).is_some());
    assert!(trees.before(ONE, profile, &many(17), &SecurityStore::default()).is_none());
}

#[test]
fn a_change_counts_the_mapping_that_it_replaces_and_no_other() {
    let mut fixture = fixture();
    let mut kept = |branch: &str, rows: usize| {
        let rows = vec![("all".to_owned(), path("b")); rows];
        let put = PutBranchMapping { branch: path(branch), rows };
        let (_, effects) = fixture.send(ADMIN, Command::PutBranchMapping(put));
        let [Effect::BranchMappings { kept, .. }] = &effects[..] else { panic!("{effects:?}") };
        *kept
    };
    let small = kept("a", 1_000);
    assert!(small < 10_000 && kept("c", 1) == small);
    assert!(kept("a", 1) > 256_000);
}

#[test]
fn what_is_replaced_must_be_exposed_by_its_sender_too() {
    let mut fixture = fixture();
    let (author, roles) = (SessionId(8), vec!["TOPIC_CONTROL".to_owned()]);
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(author) }));
    let first =
        PutBranchMapping { branch: path("a"), rows: vec![("all".to_owned(), path("secret/x"))] };
    assert_eq!(fixture.send(author, Command::PutBranchMapping(first)).0, Outcome::Done);
    let script = "set \"ADMINISTRATOR\" path \"secret\" permissions [READ_TOPIC]".to_owned();
    let expected = fixture.machine.configuration().security().version();
    let change = ChangeSecurity {
        expected,
        script,
        replaces: false,
        id: 0,
        principal: "admin".to_owned(),
        address: String::new(),
        asked_by: None,
    };
    assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
    let denied = Outcome::Rejected(Rejection::PermissionDenied);
    assert_eq!(put(&mut fixture, "a", &[("all", "b")]), denied);
    assert_eq!(put(&mut fixture, "a", &[]), denied);
    assert_eq!(put(&mut fixture, "b", &[("all", "c")]), Outcome::Done);
}

#[test]
fn mappings_are_bounded() {
    let mut fixture = fixture();
    let invalid = Outcome::Rejected(Rejection::InvalidBranchMapping);
    assert_eq!(put(&mut fixture, "a", &[("Team is", "b")]), invalid);
    let too_many = Outcome::Rejected(Rejection::TooMany);
    for number in 0..limits::BRANCH_MAPPINGS_MAX {
        assert_eq!(put(&mut fixture, &format!("t/{number}"), &[("all", "b")]), Outcome::Done);
    }
    assert_eq!(put(&mut fixture, "a", &[("all", "b")]), too_many);
    assert_eq!(put(&mut fixture, "t/0", &[]), Outcome::Done);
    assert_eq!(put(&mut fixture, "a", &[("all", "b")]), Outcome::Done);
    // All together take no more memory than they may.
    let rows = [("all", "b"); limits::MAPPING_ROWS_MAX];
    let most = limits::BRANCH_MAPPINGS_BYTES_MAX / (limits::MAPPING_ROWS_MAX * 256);
    let outcomes = (0..=most).map(|number| put(&mut fixture, &format!("t/{}", number + 1), &rows));
    assert_eq!(outcomes.filter(|outcome| *outcome == too_many).count(), 2);
}
