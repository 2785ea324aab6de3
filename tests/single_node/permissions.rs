//! Every operation of a client is refused without its permission, and needs no other.

use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ConnectFailed, ConstraintNode, Credentials, ErrorCode, Fetch,
    HandlerOptions, History, LockScope, MetricCollector, MetricsQuestion, NodeDetail,
    PermissionQuestion, ReadLevel, RequestError, RequestOptions, RevocationAction, ScriptOptions,
    SeriesQuery, SeriesRange, SessionControl, SessionPage, TopicGrouping, TopicId, Value,
};
use quorate::client::{SetTopic, Target, TopicPath};
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::transport::certificate::{make_ca, make_client};
use quorate::transport::tls::Identity;

use crate::harness::Node;

type Tried = Result<(), RequestError>;

/// Each operation with the permissions that it needs at `t`, and the operation by its name.
const OPERATIONS: &[(&str, &str, &str)] = &[
    ("add_topic", "", "MODIFY_TOPIC"),
    ("add_and_set", "", "MODIFY_TOPIC UPDATE_TOPIC"),
    ("set", "", "UPDATE_TOPIC"),
    ("set_if_value_is", "", "UPDATE_TOPIC READ_TOPIC"),
    ("add_until_sessions_are_gone", "VIEW_SESSION", "MODIFY_TOPIC"),
    ("update_stream", "", "UPDATE_TOPIC"),
    ("set_will", "", "UPDATE_TOPIC"),
    ("remove", "", "MODIFY_TOPIC"),
    ("subscribe", "", "SELECT_TOPIC"),
    ("listen", "", "SELECT_TOPIC"),
    ("fetch", "", "SELECT_TOPIC"),
    ("history", "", "READ_TOPIC"),
    ("append_event", "", "UPDATE_TOPIC"),
    ("edit_event", "", "EDIT_TIME_SERIES_EVENTS"),
    ("time_series", "", "READ_TOPIC"),
    ("time_series_edits", "", "READ_TOPIC QUERY_OBSOLETE_TIME_SERIES_EVENTS"),
    ("time_series_latest_edits", "", "READ_TOPIC QUERY_OBSOLETE_TIME_SERIES_EVENTS"),
    ("lock", "", "ACQUIRE_LOCK"),
    ("exclusive_writer", "", "ACQUIRE_LOCK UPDATE_TOPIC"),
    ("sessions", "VIEW_SESSION", ""),
    ("session_events", "VIEW_SESSION", ""),
    ("control_sessions", "MODIFY_SESSION", "SELECT_TOPIC"),
    ("locks", "VIEW_SERVER", ""),
    ("cluster_status", "VIEW_SERVER", ""),
    ("collectors", "VIEW_SERVER", ""),
    ("metrics", "VIEW_SERVER", ""),
    ("node_settings", "VIEW_SERVER", ""),
    ("node_log_lines", "VIEW_SERVER VIEW_SECURITY", ""),
    ("put_session_collector", "CONTROL_SERVER VIEW_SESSION", ""),
    ("put_topic_collector", "CONTROL_SERVER", "SELECT_TOPIC"),
    ("remove_collector", "CONTROL_SERVER", ""),
    ("remove_member", "CONTROL_SERVER", ""),
    ("transfer_leadership", "CONTROL_SERVER", ""),
    ("drain_member", "CONTROL_SERVER", ""),
    ("begin_backup", "CREATE_BACKUP", ""),
    ("take_snapshots", "CONTROL_SERVER", ""),
    ("upgrade_check", "CONTROL_SERVER", ""),
    ("security_rules", "VIEW_SECURITY", ""),
    ("security_revisions", "VIEW_SECURITY", ""),
    ("decide", "VIEW_SECURITY", ""),
    ("audit", "VIEW_SECURITY", ""),
    ("change_security", "MODIFY_SECURITY", ""),
    ("set_password", "MODIFY_SECURITY", ""),
    ("set_anonymous", "MODIFY_SECURITY", ""),
    ("add_token", "MODIFY_SECURITY", ""),
    ("revoke_logins", "MODIFY_SECURITY", ""),
    ("revocations", "VIEW_SECURITY", ""),
    ("request", "", "SEND_TO_MESSAGE_HANDLER"),
    ("request_session", "", "SEND_TO_SESSION"),
    ("request_sessions", "", "SEND_TO_SESSION"),
    ("request_some_sessions", "VIEW_SESSION", "SEND_TO_SESSION"),
    ("handle_requests", "REGISTER_HANDLER", ""),
    ("handle_with_properties", "REGISTER_HANDLER VIEW_SESSION", ""),
    ("missing_topics", "REGISTER_HANDLER", ""),
    ("handlers", "VIEW_SESSION", ""),
];

async fn attempt(client: &Client, operation: &str) -> Tried {
    match operation {
        "add_topic" => client.add_topic("t/new", TopicType::Int64).await.map(drop),
        "add_and_set" => {
            let path = TopicPath::parse("t/newer").unwrap();
            let specification = Specification::plain(TopicType::Int64);
            let (specification, value) = (Some(&specification), Value::Int64(1));
            let set = SetTopic { path: &path, specification, constraint: &[], value };
            client.set_topic(set).await.map(drop)
        }
        "set" => client.set("t/a", Value::Int64(1)).await.map(drop),
        "set_if_value_is" => {
            let path = TopicPath::parse("t/a").unwrap();
            let (specification, constraint) = (None, &[ConstraintNode::NoValue]);
            let set = SetTopic { path: &path, specification, constraint, value: Value::Int64(1) };
            client.set_topic(set).await.map(drop)
        }
        "add_until_sessions_are_gone" => {
            let removal = [("REMOVAL", "when no session has 'has Pin'")];
            let specification = Specification::new(TopicType::Int64, removal).unwrap();
            client.add_topic("t/newest", specification).await.map(drop)
        }
        "update_stream" => {
            let path = TopicPath::parse("t/a").unwrap();
            client.open_stream(&path, None, &[]).await.map(drop)
        }
        "set_will" => client.set_will("t/a", Value::Int64(1), Duration::ZERO).await.map(drop),
        "remove" => client.remove(">t/new").await.map(drop),
        "subscribe" => client.subscribe("?t//").await.map(drop),
        "listen" => client.listen("?t//").await.map(drop),
        "fetch" => {
            let fetch = Fetch { selector: "?t//".into(), ..Fetch::default() };
            client.fetch(fetch, ReadLevel::Local).await.map(drop)
        }
        "history" => {
            let history = History { path: "t/a".into(), ..History::default() };
            client.history(history, ReadLevel::Local).await.map(drop)
        }
        "append_event" => client.append_event("t/s", 1, None).await.map(drop),
        "edit_event" => client.edit_event("t/s", 0, 1).await.map(drop),
        "time_series" => client.time_series("t/s", SeriesQuery::default()).await.map(drop),
        "time_series_edits" | "time_series_latest_edits" => {
            let (of, range) = (SeriesRange::default(), SeriesRange::default());
            let query = SeriesQuery::Edits { of, range, all: operation == "time_series_edits" };
            client.time_series("t/s", query).await.map(drop)
        }
        "lock" => client.lock("t/lock", LockScope::Connection).await.map(drop),
        "exclusive_writer" => client.exclusive_writer("t/b", LockScope::Connection).await.map(drop),
        "sessions" => client.sessions(SessionPage::default(), ReadLevel::Local).await.map(drop),
        "session_events" => client.watch_sessions("all").await.map(drop),
        "control_sessions" => {
            client.control_sessions(&[client.session()], &change()).await.map(drop)
        }
        "locks" => client.locks(None).await.map(drop),
        "cluster_status" => client.cluster_status().await.map(drop),
        "collectors" => client.collectors().await.map(drop),
        "metrics" => client.metrics(MetricsQuestion::default()).await.map(drop),
        "node_settings" => client.node_details(NodeDetail::Settings).await.map(drop),
        "node_log_lines" => client.node_details(NodeDetail::LogLines(1)).await.map(drop),
        "put_session_collector" => {
            let sessions = MetricCollector::sessions("all", &[]);
            client.put_collector("c", sessions).await.map(drop)
        }
        "put_topic_collector" => {
            let topics = MetricCollector::topics("?t//", TopicGrouping::All);
            client.put_collector("c", topics).await.map(drop)
        }
        "remove_collector" => client.remove_collector("c").await.map(drop),
        "remove_member" => client.remove_member("nobody").await,
        "transfer_leadership" => client.transfer_leadership(Some("nobody")).await,
        "drain_member" => client.drain_member("nobody").await,
        "begin_backup" => client.begin_backup().await.map(drop),
        "upgrade_check" => client.upgrade_check(None).await.map(drop),
        "take_snapshots" => client.take_snapshots(Some("nobody")).await.map(drop),
        "security_rules" => client.security_rules(None).await.map(drop),
        "security_revisions" => client.security_revisions().await.map(drop),
        "decide" => client.decide(question()).await.map(drop),
        "audit" => client.audit(0, 0).await.map(drop),
        "change_security" => {
            client.change_security("isolate path \"x\"", ScriptOptions::default()).await.map(drop)
        }
        "set_password" => client.set_password("other", "secret").await,
        "set_anonymous" => client.set_anonymous(false).await,
        "add_token" => client.add_token("ann", Duration::from_secs(1)).await.map(drop),
        "revoke_logins" => client.revoke_logins("corp:ann", RevocationAction::Revoke).await,
        "revocations" => client.revocations().await.map(drop),
        "request" => client.request("t/r", "?").await.map(drop),
        "request_session" => {
            let options = RequestOptions::default();
            client.request_session(client.session(), "t/r", "?", options).await.map(drop)
        }
        "request_sessions" => {
            client.request_sessions("all", "t/r", "?", RequestOptions::default()).await.map(drop)
        }
        "request_some_sessions" => {
            let options = RequestOptions::default();
            client.request_sessions("has Pin", "t/r", "?", options).await.map(drop)
        }
        "handle_requests" => {
            client.handle_requests("t/r", HandlerOptions::default()).await.map(drop)
        }
        "handle_with_properties" => {
            let properties = vec!["$Principal".to_owned()];
            let options = HandlerOptions { properties, value_type: None };
            client.handle_requests("t/r", options).await.map(drop)
        }
        "missing_topics" => client.missing_topics("t", Vec::new()).await.map(drop),
        "handlers" => client.handlers(None).await.map(drop),
        other => panic!("{other} is no operation"),
    }
}

fn change() -> SessionControl {
    SessionControl::Select { scope: Some("s".into()), selector: ">t/a".into(), select: true }
}

fn question() -> PermissionQuestion {
    let (principal, permission) = ("ann".into(), "READ_TOPIC".into());
    PermissionQuestion { principal, permission, path: None }
}

async fn apply(admin: &Client, script: &str) {
    admin.change_security(script, ScriptOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_needs_its_permission_and_no_other() {
    let node = Node::start().await;
    let admin = node.client().await;
    admin.add_topic("t/a", TopicType::Int64).await.unwrap();
    let series = Specification::new(
        TopicType::Int64,
        [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 10")],
    )
    .unwrap();
    admin.add_topic("t/s", series).await.unwrap();
    admin.set("t/s", 1).await.unwrap();
    apply(&admin, "set roles for named sessions []\nadd principal \"ann\" \"secret\" [\"R\"]")
        .await;
    for (operation, global, paths) in OPERATIONS {
        apply(&admin, "set \"R\" permissions []\nset \"R\" path \"t\" permissions []").await;
        let client =
            node.client_with(|config: ClientConfig| config.password("ann", "secret")).await;
        let refused = attempt(&client, operation).await;
        let Err(RequestError::Refused { code, text, .. }) = &refused else {
            panic!("{operation}: {refused:?}")
        };
        assert_eq!(*code, ErrorCode::PermissionDenied, "{operation}");
        let mut needed = global.split_whitespace().chain(paths.split_whitespace());
        let named = needed.any(|permission| text.contains(permission));
        assert!(named, "{operation}: {text}");

        let rights =
            format!("set \"R\" permissions [{global}]\nset \"R\" path \"t\" permissions [{paths}]");
        apply(&admin, &rights).await;
        let allowed = attempt(&client, operation).await;
        let is_denied = matches!(
            &allowed,
            Err(RequestError::Refused { code: ErrorCode::PermissionDenied, .. })
        );
        assert!(!is_denied, "{operation}: {allowed:?}");
        client.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_guesses_the_identifier_of_the_next_topic_may_not_update_it() {
    let node = Node::start().await;
    let admin = node.client().await;
    let principal = "add principal \"eve\" \"secret\" [\"R\"]";
    apply(&admin, &format!("{principal}\nset \"R\" path \"mine\" permissions [UPDATE_TOPIC]"))
        .await;
    let mine = admin.add_topic("mine", TopicType::Int64).await.unwrap().topic;
    let eve = node.client_with(|config| config.password("eve", "secret")).await;
    let update = async |topic| {
        let sent = eve.update(&Target::Topic(topic), Value::Int64(1)).await.unwrap();
        sent.await.map(drop).map_err(|error| error.code())
    };
    assert_eq!(update(mine).await, Ok(()));
    let next = TopicId(mine.0 + 1);
    assert_eq!(update(next).await, Err(Some(ErrorCode::NoSuchTopic)));
    assert_eq!(admin.add_topic("vault", TopicType::Int64).await.unwrap().topic, next);
    assert_eq!(update(next).await, Err(Some(ErrorCode::PermissionDenied)));
    assert_eq!(update(mine).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_are_bounded() {
    let node = Node::start().await;
    let admin = node.client().await;
    let passwords: String =
        (0..65).map(|at| format!("add principal \"p{at}\" \"secret\"\n")).collect();
    let comment = format!("#{}", "x".repeat(512 * 1024));
    for (script, code, part) in [
        (passwords, ErrorCode::InvalidScript, "line 65, column 15"),
        (comment, ErrorCode::TooMany, "a script can have at most 524288 bytes"),
    ] {
        let check = ScriptOptions { check: true, ..ScriptOptions::default() };
        let refused = admin.change_security(&script, check).await.unwrap_err();
        assert_eq!(refused.code(), Some(code));
        assert!(refused.to_string().contains(part), "{refused}");
    }
    assert_eq!(admin.security_rules(None).await.unwrap().version, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_with_passwords_can_be_checked_and_applied_under_one_number() {
    let node = Node::start().await;
    let admin = node.client().await;
    let script = "add principal \"ann\" \"secret\"\nset password \"ann\" \"other\"";
    let check = ScriptOptions { check: true, ..ScriptOptions::default() };
    assert_eq!(admin.change_security(script, check).await.unwrap(), 0);
    assert_eq!(admin.change_security(script, ScriptOptions::default()).await.unwrap(), 1);
    let refused = admin.change_security(script, check).await.unwrap_err();
    assert!(refused.to_string().contains("\"ann\" exists already"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_a_credential_where_the_node_asks_for_one() {
    let node = Node::start().await;
    let admin = node.client().await;
    let show = |principal: &'static str| {
        let identity = node.client_identity(principal);
        move |mut config: ClientConfig| {
            config.credentials = Credentials::Anonymous;
            config.identity(identity)
        }
    };
    assert!(node.try_client(show("ann")).await.is_err(), "there is no such principal");
    apply(&admin, "add principal \"ann\" \"secret\"").await;
    let client = node.client_with(show("ann")).await;
    assert_eq!(client.session_info().await.unwrap().principal, "ann");
    // A password counts more.
    let identity = node.client_identity("ann");
    let client = node.client_with(|config| config.identity(identity)).await;
    assert_eq!(client.session_info().await.unwrap().principal, "admin");
    // A node's certificate is no client's.
    let of_node = node.node_identity();
    let posing = |mut config: ClientConfig| {
        config.credentials = Credentials::Certificate;
        config.identity(of_node)
    };
    assert!(node.try_client(posing).await.is_err());
    apply(&admin, "remove principal \"ann\"").await;
    assert!(node.try_client(show("ann")).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_of_clients_are_judged_by_the_authorities_of_now() {
    let node = Node::start().await;
    let rescue = make_ca("rescue").unwrap();
    let pem = make_client(&rescue, "admin").unwrap();
    let showing = |mut config: ClientConfig| {
        config.credentials = Credentials::Certificate;
        config.identity(Identity::from_pem(&pem.certificate, &pem.key).unwrap())
    };
    for is_trusted in [false, true, false] {
        let others = [&rescue];
        node.trust(if is_trusted { &others } else { &[] });
        match node.try_client(showing).await {
            Ok(client) if is_trusted => {
                assert_eq!(client.session_info().await.unwrap().principal, "admin");
                client.close().await;
            }
            Err(failed @ ConnectFailed::Unreachable { .. }) if !is_trusted => {
                let text = failed.to_string();
                assert!(text.contains("refused this client's certificate"), "{text}");
            }
            other => panic!("trusted: {is_trusted}: {:?}", other.map(drop)),
        }
    }
}
