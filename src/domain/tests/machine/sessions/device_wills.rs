//! The wills and the topics of MQTT messages.

use bytes::Bytes;
use quorate_domain::command::{
    AddMessageTopic, AddTopic, AnyUpdate, ChangeSecurity, Command, DetachSession, NodeLost,
    NodeStarted, OpenSession, PublishMessage, PublishWill, RemoveSpentTopics, SetByPath, SetWill,
    TopicAction, UpdateWith,
};
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::limits::{PAGE_ITEMS_MAX, VALUE_BYTES_MAX};
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::wills::Will;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::message::{EXPIRES, EXPIRY, KEEPS_TOPIC, unwrapped};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::TypedValue;

use crate::machine::fixture::{Fixture, NODE, json, opening, path, plain, string};

/// A session on [`NODE`], and a newer one of the same principal on another node.
const OLD: SessionId = SessionId(7);
const NEW: SessionId = SessionId(5);
/// How far the fixture's wall clock is ahead of its log time.
const WALL_MS: u64 = 5_000_000;

fn cluster(level: FeatureLevel) -> Fixture {
    let mut fixture = Fixture::of_level(level);
    open(&mut fixture, OLD, "pump", NODE);
    fixture
}

fn open(fixture: &mut Fixture, session: SessionId, principal: &str, host: NodeId) {
    let (principal, roles) = (principal.to_owned(), vec!["TOPIC_CONTROL".to_owned()]);
    let open = OpenSession { principal, roles, host, seen: fixture.entry, ..opening(session) };
    assert_eq!(fixture.cluster(Command::OpenSession(open)).0, Outcome::Session { epoch: 1 });
}

fn options(headers: &[(&str, &str)]) -> UpdateOptions {
    let headers = Headers::new(headers.iter().copied()).unwrap();
    UpdateOptions { always: true, transient: false, headers }
}

fn will(at: &str, headers: &[(&str, &str)]) -> Command {
    let (path, value, options) = (path(at), string("offline"), options(headers));
    let will = Will { path, value, delay_ms: 0, options, removes_topic: false };
    Command::SetWill(SetWill { will: Some(will) })
}

fn retain(at: &str, value: TypedValue, headers: &[(&str, &str)]) -> Command {
    let topic = match value.bytes.as_ref().is_some_and(Bytes::is_empty) {
        true => TopicAction::Remove,
        false => TopicAction::Add { topics_max: 9_999 },
    };
    let (update, options) = (SetByPath { path: path(at), value }, options(headers));
    Command::PublishMessage(PublishMessage { update, options, number: None, is_will: false, topic })
}

fn add(at: &str) -> Command {
    Command::AddMessageTopic(AddMessageTopic::new(path(at), TopicType::String, 9_999))
}

fn binary(bytes: &[u8]) -> TypedValue {
    TypedValue { value_type: TopicType::Binary, bytes: Some(Bytes::copy_from_slice(bytes)) }
}

fn lose(session: SessionId) -> Command {
    Command::DetachSession(DetachSession { session, epoch: 1 })
}

/// Does what a leader does with the wills that are due.
fn publish_wills(fixture: &mut Fixture) {
    let due = fixture.machine.sessions().wills().due(fixture.log_time_ms);
    let due: Vec<_> = due.map(|(session, it)| PublishWill { session, will: it.clone() }).collect();
    for will in due {
        assert_eq!(fixture.cluster(Command::PublishWill(will)).0, Outcome::Done);
    }
}

fn text_at(fixture: &Fixture, at: &str) -> String {
    fixture.text(fixture.machine.topic_at(&path(at)).unwrap().info().id).unwrap()
}

fn search(fixture: &Fixture, keeps_unset: bool) -> RemoveSpentTopics {
    let (machine, now_ms) = (&fixture.machine, fixture.log_time_ms + WALL_MS);
    RemoveSpentTopics::search(machine.topics(), machine.sessions(), None, now_ms, keeps_unset).0
}

#[test]
fn the_will_of_a_failed_node_gives_way_only_to_a_newer_connection_of_its_device() {
    let status_after = |level, steps: &str| {
        let mut fixture = cluster(level);
        fixture.send(OLD, will("status", &[]));
        fixture.send(OLD, retain("status", string("first"), &[]));
        for step in steps.split(' ') {
            let (session, command) = match step {
                "connect" | "unrelated" => {
                    let principal = if step == "connect" { "pump" } else { "other" };
                    open(&mut fixture, NEW, principal, NodeId(12));
                    (NEW, will("status", &[]))
                }
                "other-will" => (NEW, will("elsewhere", &[])),
                "publish" => (NEW, retain("status", string("online"), &[])),
                "goodbye" => (NEW, Command::SetWill(SetWill { will: None })),
                "alive" => (OLD, retain("heat", string("20"), &[])),
                "loss" => (SessionId::CLUSTER, lose(OLD)),
                "failure" => {
                    (SessionId::CLUSTER, Command::NodeLost(NodeLost { node: NODE, incarnation: 1 }))
                }
                "restart" => {
                    let started = NodeStarted { node: NODE, incarnation: 2, feature_level: level };
                    (SessionId::CLUSTER, Command::NodeStarted(started))
                }
                _ => panic!("{step}"),
            };
            let (outcome, _) = match session {
                SessionId::CLUSTER => fixture.cluster(command),
                session => fixture.send(session, command),
            };
            assert!(!matches!(outcome, Outcome::Rejected(_)), "{step}: {outcome:?}");
            // The marks of wills are part of a snapshot.
            let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
            fixture.machine = restored;
        }
        publish_wills(&mut fixture);
        text_at(&fixture, "status")
    };
    for (steps, expected) in [
        ("connect publish failure", "online"),
        ("connect publish restart", "online"),
        ("connect failure publish", "online"),
        ("failure connect publish", "online"),
        ("connect publish goodbye failure", "online"),
        ("failure", "offline"),
        ("connect failure", "offline"),
        ("connect publish loss", "offline"),
        ("loss connect publish", "offline"),
        ("connect publish alive failure", "offline"),
        ("connect other-will publish failure", "offline"),
        ("unrelated publish failure", "offline"),
    ] {
        assert_eq!(status_after(FeatureLevel::NEWEST, steps), expected, "{steps}");
    }
    assert_eq!(status_after(FeatureLevel(6), "connect publish failure"), "offline");
}

#[test]
fn devices_that_share_the_topic_of_their_wills_keep_them() {
    let mut fixture = cluster(FeatureLevel::NEWEST);
    fixture.send(OLD, will("status", &[]));
    for session in (100..120).map(SessionId) {
        open(&mut fixture, session, "pump", NodeId(12));
        fixture.send(session, will("status", &[]));
    }
    fixture.send(SessionId(119), retain("status", string("online"), &[]));
    fixture.cluster(Command::NodeLost(NodeLost { node: NODE, incarnation: 1 }));
    publish_wills(&mut fixture);
    assert_eq!(text_at(&fixture, "status"), "offline");
}

#[test]
fn a_will_expires_counted_from_its_publication() {
    for (level, expires) in [(FeatureLevel::NEWEST, true), (FeatureLevel(6), false)] {
        let mut fixture = cluster(level);
        fixture.send(OLD, will("status", &[(EXPIRY, "2")]));
        fixture.send(OLD, add("status"));
        fixture.log_time_ms = 9_000;
        fixture.cluster(lose(OLD));
        publish_wills(&mut fixture);
        let headers = fixture.machine.topic_at(&path("status")).unwrap().headers();
        let expected = if expires { (EXPIRES, "5011000") } else { (EXPIRY, "2") };
        assert_eq!(headers.iter().collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn the_removal_of_a_principal_publishes_the_wills_of_its_devices() {
    let mut fixture = cluster(FeatureLevel::NEWEST);
    fixture.send(OLD, will("status", &[]));
    fixture.send(OLD, retain("status", string("online"), &[]));
    let add = "add principal \"pump\" hash \"$argon2id$x\" [\"TOPIC_CONTROL\"]";
    for (expected, script) in (0..).zip([add, "remove principal \"pump\""]) {
        let change = ChangeSecurity {
            id: 0,
            expected,
            replaces: false,
            principal: "admin".to_owned(),
            address: String::new(),
            script: script.to_owned(),
            asked_by: None,
        };
        assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
    }
    publish_wills(&mut fixture);
    assert_eq!(text_at(&fixture, "status"), "offline");
    assert!(fixture.machine.session(OLD).is_none());
}

#[test]
fn a_topic_of_a_message_wraps_payloads_of_other_types() {
    let mut fixture = cluster(FeatureLevel::NEWEST);
    fixture.send(OLD, retain("json", json("{}"), &[]));
    fixture.send(OLD, retain("string", string("a"), &[]));
    for (at, payload, value) in [
        ("json", &b"[1]"[..], "[1]"),
        ("json", b"on \"line\"", r#""on \"line\"""#),
        ("json", b"\xff\0", r#""/wA=""#),
        ("string", b"\xff\0", "/wA="),
        ("string", b"/wA=", "/wA="),
    ] {
        assert_eq!(fixture.send(OLD, retain(at, binary(payload), &[])).0, Outcome::Done);
        let topic = fixture.machine.topic_at(&path(at)).unwrap();
        assert_eq!((topic.topic_type().name(), &*text_at(&fixture, at)), (at, value));
        let delivered = unwrapped(topic.topic_type(), value.as_bytes(), topic.headers());
        assert_eq!(delivered.as_deref().unwrap_or(value.as_bytes()), payload);
    }
    let refused = Outcome::Rejected(Rejection::IncompatibleValue);
    let large = binary(&vec![0xff; VALUE_BYTES_MAX]);
    assert_eq!(fixture.send(OLD, retain("string", large, &[])).0, refused);
    fixture.add("chosen", plain(TopicType::Json));
    assert_eq!(fixture.send(OLD, retain("chosen", binary(b"online"), &[])).0, refused);

    let mut older = cluster(FeatureLevel(6));
    older.send(OLD, retain("json", json("{}"), &[]));
    assert_eq!(older.send(OLD, retain("json", binary(b"online"), &[])).0, refused);
}

#[test]
fn topics_without_a_message_are_removed_unless_something_needs_them() {
    let mut fixture = cluster(FeatureLevel::NEWEST);
    let (past, future) = ([(EXPIRES, "1")], [(EXPIRES, "9000000")]);
    fixture.add("chosen", plain(TopicType::String));
    for command in [
        retain("chosen", string("x"), &past),
        retain("expired", string("x"), &past),
        retain("fresh", string("x"), &future),
        retain("kept", string("x"), &[(EXPIRES, "1"), (KEEPS_TOPIC, "1")]),
        retain("renewed", string("x"), &past),
        add("unset"),
        will("will", &[]),
        add("will"),
        retain("will", string(""), &[]),
    ] {
        assert_eq!(fixture.send(OLD, command).0, Outcome::Done);
    }
    let remove = search(&fixture, true);
    fixture.send(OLD, retain("renewed", string("y"), &[]));
    fixture.cluster(Command::RemoveSpentTopics(remove));
    assert_eq!(fixture.paths().join(" "), "chosen fresh kept renewed unset will");

    fixture.send(OLD, Command::SetWill(SetWill { will: None }));
    fixture.log_time_ms += 9_000_000;
    let remove = search(&fixture, false);
    fixture.cluster(Command::RemoveSpentTopics(remove));
    assert_eq!(fixture.paths().join(" "), "chosen kept renewed");
    assert_eq!(fixture.machine.topics().of_messages().count_of("pump"), 2);
}

#[test]
fn a_topic_stays_if_a_client_of_another_protocol_adds_it_or_sets_an_expiry() {
    let mut fixture = cluster(FeatureLevel::NEWEST);
    let set = |at: &str, header: &str| {
        let update = AnyUpdate::ByPath(SetByPath { path: path(at), value: string("y") });
        Command::UpdateWith(UpdateWith { update, options: options(&[(header, "1")]) })
    };
    let add_again = AddTopic { path: path("added"), specification: plain(TopicType::String) };
    for command in [
        add("unset"),
        add("added"),
        Command::AddTopic(add_again),
        retain("cleared", string("x"), &[]),
        set("cleared", "mqtt-cleared"),
        retain("expired", string("x"), &[]),
        set("expired", EXPIRES),
    ] {
        let (outcome, _) = fixture.send(OLD, command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }
    let remove = search(&fixture, false);
    fixture.cluster(Command::RemoveSpentTopics(remove));
    assert_eq!(fixture.paths().join(" "), "added cleared expired");
}

#[test]
fn the_search_for_spent_topics_continues_page_by_page() {
    let mut fixture = cluster(FeatureLevel::NEWEST);
    for first in (0..PAGE_ITEMS_MAX + 100).step_by(100) {
        fixture.send_all(OLD, (first..first + 100).map(|number| add(&format!("t/{number}"))));
    }
    let (topics, sessions) = (fixture.machine.topics(), fixture.machine.sessions());
    let (first, next) = RemoveSpentTopics::search(topics, sessions, None, 0, false);
    let (second, end) = RemoveSpentTopics::search(topics, sessions, next, 0, false);
    assert_eq!((first.topics.len(), second.topics.len(), end), (PAGE_ITEMS_MAX, 100, None));
}

#[test]
fn a_restarted_client_deletes_its_overdue_will_with_an_equal_will_or_a_write() {
    let set = |value: &[u8]| {
        let will = Will {
            path: path("state"),
            value: binary(value),
            delay_ms: 1_000,
            options: UpdateOptions::default(),
            removes_topic: false,
        };
        Command::SetWill(SetWill { will: Some(will) })
    };
    let (former, newer) = (SessionId(71), SessionId(72));
    for (level, principal, value, away_ms, is_kept) in [
        (FeatureLevel::NEWEST, "pump", b"off", 2_000, [false, false]),
        (FeatureLevel::NEWEST, "pump", b"off", 500, [true, true]),
        (FeatureLevel::NEWEST, "pump", b"out", 2_000, [true, false]),
        (FeatureLevel::NEWEST, "fan", b"off", 2_000, [true, true]),
        (FeatureLevel(7), "pump", b"off", 2_000, [true, true]),
    ] {
        let mut fixture = cluster(level);
        open(&mut fixture, former, "pump", NodeId(1));
        assert_eq!(fixture.send(former, set(b"off")).0, Outcome::Done);
        let neighbour = SessionId(73);
        open(&mut fixture, neighbour, "pump", NodeId(1));
        fixture.send(neighbour, set(b"neighbour off"));
        fixture.log_time_ms += 100;
        fixture.cluster(lose(former));
        fixture.log_time_ms += away_ms;
        assert_eq!(fixture.send(neighbour, retain("state", string("up"), &[])).0, Outcome::Done);
        open(&mut fixture, newer, principal, NodeId(1));
        assert_eq!(fixture.send(newer, set(value)).0, Outcome::Done);
        let kept_after_write = ["other", "state"].map(|at| {
            fixture.send(newer, add(at));
            let write = Command::SetByPath(SetByPath { path: path(at), value: string("on") });
            assert!(!fixture.send(newer, write).0.is_rejected());
            fixture.machine.sessions().wills().get(former).is_some()
        });
        assert_eq!(kept_after_write, is_kept);
    }
}
