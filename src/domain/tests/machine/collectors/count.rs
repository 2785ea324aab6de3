//! The sessions and topics that collectors count.

use std::cell::Cell;
use std::collections::BTreeMap;

use quorate_domain::collectors::{
    CollectorDefinition, CollectorReading, Counted, Group, TopicGrouping,
};
use quorate_domain::command::{
    AddTopic, CloseSession, Command, OpenSession, PutCollector, PutView, RemoveCollector,
};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::limits;
use quorate_domain::machine::Machine;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::TopicType;

use crate::machine::fixture::{Fixture, NODE, ONE, TWO, opening, path, plain};

// The values of the private constants with these names in `src/domain/collectors/count.rs`.
const GROUPS_BYTES_MAX: usize = 512 * 1024;
const GROUP_BYTES: usize = 64;
const LABEL_BYTES: usize = 4;
const STEP: usize = 64;

const ADMIN: SessionId = SessionId(3);

/// With the session [`ADMIN`] beside those of [`Fixture::newest`].
fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    open(&mut fixture, ADMIN, "admin", NODE);
    fixture
}

fn open(fixture: &mut Fixture, session: SessionId, principal: &str, host: NodeId) {
    let (principal, roles) = (principal.to_owned(), vec!["ADMINISTRATOR".to_owned()]);
    let properties = BTreeMap::from([("$Principal".to_owned(), principal.clone())]);
    let open = OpenSession { principal, roles, properties, host, ..opening(session) };
    assert_eq!(fixture.cluster(Command::OpenSession(open)).0, Outcome::Session { epoch: 1 });
}

fn close(fixture: &mut Fixture, session: SessionId) {
    let reason = CloseReason::ByClient;
    fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
}

fn put(fixture: &mut Fixture, name: &str, counted: Counted, groups_max: u32) -> Outcome {
    let definition = CollectorDefinition { counted, groups_max, is_exported: false };
    let put = PutCollector { name: name.to_owned(), definition };
    fixture.send(ADMIN, Command::PutCollector(put)).0
}

/// Without a limit of time.
fn count(machine: &Machine, node: NodeId, before: &[CollectorReading]) -> Vec<CollectorReading> {
    machine.count_collectors(node, before, || || true)
}

fn sessions(filter: &str, by: &[&str], drops_empty: bool) -> Counted {
    let by = by.iter().map(|key| (*key).to_owned()).collect();
    Counted::Sessions { filter: filter.to_owned(), by, drops_empty }
}

fn topics(selector: &str, by: TopicGrouping) -> Counted {
    Counted::Topics { selector: selector.to_owned(), by }
}

/// The figures of a collector as `value,value=count`, and what it has left out.
fn figures(readings: &[CollectorReading], name: &str) -> (Vec<String>, u64) {
    let reading = readings.iter().find(|reading| reading.collector.name() == name).unwrap();
    let figure = |group: &Group| format!("{}={}", group.values.join(","), group.count);
    (reading.groups.iter().map(figure).collect(), reading.left_out)
}

fn texts(figures: &[&str], left_out: u64) -> (Vec<String>, u64) {
    (figures.iter().map(|figure| (*figure).to_owned()).collect(), left_out)
}

#[test]
fn each_node_counts_its_own_sessions() {
    let mut fixture = fixture();
    for (session, principal, host) in [(4, "ann", NODE), (5, "ann", NODE), (6, "bob", NodeId(2))] {
        open(&mut fixture, SessionId(session), principal, host);
    }
    let named = "$Principal in ['ann', 'bob', 'admin']";
    put(&mut fixture, "all", sessions("all", &[], false), 5);
    put(&mut fixture, "by", sessions(named, &["$Principal", "missing"], false), 5);
    let here = count(&fixture.machine, NODE, &[]);
    assert_eq!(figures(&here, "all"), texts(&["=5"], 0));
    assert_eq!(figures(&here, "by"), texts(&["admin,=1", "ann,=2"], 0));
    let there = count(&fixture.machine, NodeId(2), &[]);
    assert_eq!(figures(&there, "all"), texts(&["=1"], 0));
    assert_eq!(figures(&there, "by"), texts(&["bob,=1"], 0));
    let nowhere = count(&fixture.machine, NodeId(9), &[]);
    assert_eq!(figures(&nowhere, "all"), texts(&["=0"], 0));
    assert_eq!(figures(&nowhere, "by"), texts(&[], 0));
}

#[test]
fn groups_keep_their_places_and_empty_ones_stay_while_there_is_room() {
    let mut fixture = fixture();
    for session in [ONE, TWO] {
        close(&mut fixture, session);
    }
    open(&mut fixture, SessionId(5), "ann", NODE);
    let by = ["$Principal"];
    put(&mut fixture, "kept", sessions("all", &by, false), 2);
    put(&mut fixture, "dropped", sessions("all", &by, true), 2);
    let before = count(&fixture.machine, NODE, &[]);
    assert_eq!(figures(&before, "kept"), texts(&["admin=1", "ann=1"], 0));
    open(&mut fixture, SessionId(6), "aaron", NODE);
    let now = count(&fixture.machine, NODE, &before);
    assert_eq!(figures(&now, "kept"), texts(&["admin=1", "ann=1"], 1));
    assert_eq!(figures(&now, "dropped"), texts(&["admin=1", "ann=1"], 1));
    // The group that is empty now makes room for the one that was left out.
    close(&mut fixture, SessionId(5));
    let later = count(&fixture.machine, NODE, &now);
    assert_eq!(figures(&later, "kept"), texts(&["aaron=1", "admin=1"], 0));
    assert_eq!(figures(&later, "dropped"), texts(&["aaron=1", "admin=1"], 0));
    close(&mut fixture, SessionId(6));
    let last = count(&fixture.machine, NODE, &later);
    assert_eq!(figures(&last, "kept"), texts(&["aaron=0", "admin=1"], 0));
    assert_eq!(figures(&last, "dropped"), texts(&["admin=1"], 0));
    // A collector that was put again begins anew.
    put(&mut fixture, "kept", sessions("all ", &by, false), 2);
    let anew = count(&fixture.machine, NODE, &last);
    assert_eq!(figures(&anew, "kept"), texts(&["admin=1"], 0));
}

#[test]
fn a_count_that_takes_too_long_leaves_the_former_figures() {
    let mut fixture = fixture();
    put(&mut fixture, "sessions", sessions("all", &[], false), 1);
    put(&mut fixture, "topics", topics("?.*//", TopicGrouping::All), 1);
    let before = count(&fixture.machine, NODE, &[]);
    open(&mut fixture, SessionId(5), "ann", NODE);
    for number in 0..=STEP {
        fixture.add(&format!("a/{number}"), plain(TopicType::String));
    }
    put(&mut fixture, "new", topics("?a//", TopicGrouping::All), 1);
    // Each collector may begin, and is not to continue after the first step.
    let once = || {
        let asked = Cell::new(false);
        move || !asked.replace(true)
    };
    let readings = fixture.machine.count_collectors(NODE, &before, once);
    assert_eq!(figures(&readings, "sessions"), texts(&["=4"], 0));
    assert_eq!(figures(&readings, "topics"), texts(&["=0"], 0));
    assert_eq!(readings.len(), 2, "a new one has no figures");
    let readings = count(&fixture.machine, NODE, &readings);
    assert_eq!(figures(&readings, "topics"), texts(&["=65"], 0));
    assert_eq!(figures(&readings, "new"), texts(&["=65"], 0));
}

#[test]
fn topics_are_counted_by_type_view_and_path() {
    let mut fixture = fixture();
    for path in ["a", "a/b", "a/b/c", "a/b/d", "a/e", "x"] {
        fixture.add(path, plain(TopicType::String));
    }
    fixture.add("a/j", plain(TopicType::Json));
    let specification = "map ?a/ to v/<path(1)>".to_owned();
    let view = PutView { name: "view".to_owned(), specification };
    assert_eq!(fixture.send(ADMIN, Command::PutView(view)).0, Outcome::Done);
    for (name, by) in [
        ("all", TopicGrouping::All),
        ("type", TopicGrouping::Type),
        ("view", TopicGrouping::View),
        ("path", TopicGrouping::Path(2)),
    ] {
        let selector = if by == TopicGrouping::View { "?.*//" } else { "?a//" };
        assert_eq!(put(&mut fixture, name, topics(selector, by), 3), Outcome::Done);
    }
    let none = topics("?none//", TopicGrouping::Type);
    put(&mut fixture, "none", none, 3);
    for node in [NODE, NodeId(2)] {
        let readings = count(&fixture.machine, node, &[]);
        assert_eq!(figures(&readings, "all"), texts(&["=6"], 0));
        assert_eq!(figures(&readings, "type"), texts(&["json=1", "string=5"], 0));
        assert_eq!(figures(&readings, "view"), texts(&["=7", "view=5"], 0));
        assert_eq!(figures(&readings, "path"), texts(&["a=1", "a/b=3", "a/e=1"], 1));
        assert_eq!(figures(&readings, "none"), texts(&[], 0));
    }
}

#[test]
fn collectors_are_bounded_and_named() {
    let mut fixture = fixture();
    let all = || topics("?.*//", TopicGrouping::All);
    for number in 0..limits::COLLECTORS_MAX {
        assert_eq!(put(&mut fixture, &number.to_string(), all(), 1), Outcome::Done);
    }
    let full = Outcome::Rejected(Rejection::TooMany);
    assert_eq!(put(&mut fixture, "more", all(), 1), full);
    assert_eq!(put(&mut fixture, "0", all(), 1), Outcome::Unchanged);
    assert_eq!(put(&mut fixture, "0", all(), 2), Outcome::Done);
    let remove = |name: &str| Command::RemoveCollector(RemoveCollector { name: name.to_owned() });
    assert_eq!(fixture.send(ADMIN, remove("0")).0, Outcome::Done);
    assert_eq!(fixture.send(ADMIN, remove("0")).0, Outcome::Unchanged);
    assert_eq!(put(&mut fixture, "more", all(), 1), Outcome::Done);
    let illegal = Outcome::Rejected(Rejection::InvalidCollector);
    assert_eq!(put(&mut fixture, "1", all(), limits::COLLECTOR_GROUPS_MAX + 1), illegal);
    assert_eq!(put(&mut fixture, "1", topics("?(", TopicGrouping::All), 1), illegal);
    assert_eq!(put(&mut fixture, "1", sessions("Team is", &[], false), 1), illegal);
    let table = fixture.machine.configuration().collectors();
    assert_eq!(table.iter().count(), limits::COLLECTORS_MAX);
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert!(restored.to_records().eq(fixture.machine.to_records()));
    let names = |machine: &Machine| -> Vec<String> {
        let collectors = machine.configuration().collectors().iter();
        collectors.map(|collector| collector.name().to_owned()).collect()
    };
    assert_eq!(names(&restored), names(&fixture.machine));
}

#[test]
fn groups_are_bounded_in_bytes() {
    let mut fixture = fixture();
    let long = "é".repeat(limits::COLLECTOR_LABEL_BYTES_MAX);
    let add = |number| {
        let (path, specification) = (path(&format!("{number:04}{long}")), plain(TopicType::String));
        Command::AddTopic(AddTopic { path, specification })
    };
    fixture.send_all(ADMIN, (0..limits::COLLECTOR_GROUPS_MAX).map(add));
    for name in ["a", "b", "c"] {
        let by_path = topics("?.*//", TopicGrouping::Path(1));
        put(&mut fixture, name, by_path, limits::COLLECTOR_GROUPS_MAX);
    }
    let readings = count(&fixture.machine, NODE, &[]);
    let counted: Vec<_> = readings.iter().map(|reading| reading.groups.len()).collect();
    let labels = "a".len() + "path".len() + LABEL_BYTES;
    let bytes = GROUP_BYTES + labels + limits::COLLECTOR_LABEL_BYTES_MAX;
    assert_eq!(counted[0], limits::COLLECTOR_GROUPS_MAX as usize);
    assert_eq!(counted.iter().sum::<usize>(), GROUPS_BYTES_MAX / bytes);
    for reading in &readings {
        let all = reading.groups.len() as u64 + reading.left_out;
        assert_eq!(all, u64::from(limits::COLLECTOR_GROUPS_MAX));
    }
}
