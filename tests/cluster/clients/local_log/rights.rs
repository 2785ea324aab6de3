//! Permissions for topics outside of replication. Their log does not know them, and the node that has checked a command may
//! have done so before other topics were there, or other roles.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use quorate::client::{
    ErrorCode, RequestError, ScriptOptions, SessionChange, SessionControl, Target, Value,
};
use quorate::domain::command::{AddTopic, Command, OpenSession, RemoveTopics, SetByPath};
use quorate::domain::id::{Position, SessionId, TopicId};
use quorate::domain::machine::Answered;
use quorate::domain::outcome::{Outcome, Rejection};
use quorate::domain::topic::replicated::ReplicatedTopics;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::domain::topic::value::TypedValue;
use quorate::protocol::handshake::{
    Credentials, Hello, LOCAL_LOGS, Resume, StartFrom, Verdict, Welcome,
};
use quorate::protocol::{ClientMessage, ServerMessage, VERSION};
use quorate::replica::{NumberedCommand, SessionProposer};
use quorate::transport::profile::EndpointRole;
use quorate::transport::tls::{ANY_NODE, ClientTls};
use quorate::transport::{Connection, Endpoint, FrameReceiver, FrameSender};
use tokio::sync::mpsc;

use super::disk::{TOPIC, one};
use crate::clients::switches::{add, all_but, fetched, set, until};
use crate::clients::{Gateways, soon};
use crate::test_cluster::{PATIENCE, TestCluster, path};

/// A session whose commands reach the local log as if its node had permitted them.
struct Permitted {
    proposer: SessionProposer,
    answers: mpsc::Receiver<Vec<Answered>>,
    requests: u64,
}

impl Permitted {
    async fn open(cluster: &TestCluster, id: u64, role: &str) -> Self {
        Self::open_in_cluster(cluster, id, role).await;
        Self::attach(cluster, SessionId(id)).await
    }

    async fn open_in_cluster(cluster: &TestCluster, id: u64, role: &str) {
        let (node, session) = (cluster.node("n1"), SessionId(id));
        let open = Command::OpenSession(OpenSession {
            roles: vec![role.to_owned()],
            reconnect_timeout_ms: 60_000,
            ..OpenSession::plain(session, node.member().id, node.member().incarnation)
        });
        let (outcome, _) = node.propose(&open, PATIENCE).await.unwrap();
        assert!(matches!(outcome, Outcome::Session { .. }), "{outcome:?}");
    }

    async fn attach(cluster: &TestCluster, session: SessionId) -> Self {
        let local = cluster.up["n1"].local.as_ref().unwrap();
        let (proposer, answers, requests) = local.attach(session, "").await;
        Self { proposer, answers, requests }
    }

    /// The node has permitted it, and could not decide for good.
    fn send(&mut self, command: &Command) {
        self.submit(command, false);
    }

    fn submit(&mut self, command: &Command, is_decided: bool) {
        self.requests += 1;
        let (request, bytes) = (self.requests, command.encode());
        let command = NumberedCommand { request, bytes, is_decided };
        self.proposer.submit_all(1, [command]).unwrap();
    }

    async fn answer(&mut self) -> Outcome {
        let mut answers = soon(self.answers.recv()).await.unwrap();
        assert_eq!(answers.len(), 1, "{answers:?}");
        answers.remove(0).outcome
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_is_permitted_by_the_topics_and_roles_at_its_place_in_the_local_log() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = ReplicatedTopics::all_but(vec![path("weather")]);
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let mut writer = Permitted::open(&cluster, 7, "TOPIC_CONTROL").await;
    let mut reader = Permitted::open(&cluster, 8, "CLIENT").await;
    let specification = Specification::plain(TopicType::Int64);
    let add = Command::AddTopic(AddTopic { path: path("weather/EWR"), specification });
    let remove =
        Command::RemoveTopics(RemoveTopics { selector: "?weather//".to_owned(), from: None });
    let denied = Outcome::Rejected(Rejection::PermissionDenied);
    let removed = |count| Outcome::Removed { count, next: None };

    // There was nothing to protect before.
    reader.send(&remove);
    assert_eq!(reader.answer().await, removed(0));
    // Mostly in one entry.
    writer.send(&add);
    reader.send(&remove);
    assert!(matches!(writer.answer().await, Outcome::Topic { created: true, .. }));
    assert_eq!(reader.answer().await, denied);
    writer.send(&remove);
    assert_eq!(writer.answer().await, removed(1));

    writer.send(&add);
    assert!(matches!(writer.answer().await, Outcome::Topic { created: true, .. }));
    let remove_roles = vec!["TOPIC_CONTROL".to_owned()];
    let change = SessionControl::Change(SessionChange { remove_roles, ..SessionChange::default() });
    assert_eq!(soon(admin.control_sessions(&[SessionId(7)], &change)).await, Ok(1));
    writer.send(&remove);
    assert_eq!(writer.answer().await, denied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_right_that_is_revoked_before_a_command_is_written_to_the_local_log_is_void() {
    let (cluster, _disk) = one().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let mut writer = Permitted::open(&cluster, 7, "TOPIC_CONTROL").await;
    let set = |number: i64| {
        let bytes = Some(number.to_le_bytes().to_vec().into());
        let value = TypedValue { value_type: TopicType::Int64, bytes };
        Command::SetByPath(SetByPath { path: path(TOPIC), value })
    };
    // The node checks commands by the rights that the session has now, and never learns of others.
    let know_rights = |writer: &Permitted| {
        let view = cluster.node("n1").view();
        let version = view.authority(view.session(SessionId(7)).unwrap());
        writer.proposer.set_role_version(version);
    };
    let void = Outcome::Rejected(Rejection::PermissionDenied);
    soon(admin.add_topic(TOPIC, TopicType::Int64)).await.unwrap();
    know_rights(&writer);
    writer.submit(&set(1), true);
    assert!(matches!(writer.answer().await, Outcome::Topic { .. }));

    let rules = |script| soon(admin.change_security(script, ScriptOptions::default()));
    rules("set \"TOPIC_CONTROL\" path \"weather\" permissions [READ_TOPIC]").await.unwrap();
    writer.submit(&set(2), true);
    assert_eq!(writer.answer().await, void);
    // The rules have changed twice, and permit it again.
    rules("remove \"TOPIC_CONTROL\" permissions for path \"weather\"").await.unwrap();
    writer.submit(&set(3), true);
    assert!(matches!(writer.answer().await, Outcome::Topic { .. }));

    know_rights(&writer);
    assert_eq!(soon(admin.control_sessions(&[SessionId(7)], &SessionControl::Close)).await, Ok(1));
    writer.submit(&set(4), true);
    assert_eq!(writer.answer().await, void);
    let found = soon(admin.get(TOPIC)).await.unwrap().unwrap();
    assert_eq!(found.value.as_deref(), Some(&3_i64.to_le_bytes()[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_write_succeeds_in_the_entry_that_opens_its_session() {
    let (cluster, disk) = one().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    // After this change, the two logs count different versions of the rights.
    let rules = "set \"OTHER\" path \"other\" permissions [READ_TOPIC]";
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
    let specification = Specification::plain(TopicType::Int64);
    let add = Command::AddTopic(AddTopic { path: path(TOPIC), specification });
    soon(admin.add_topic("weather/other", TopicType::Int64)).await.unwrap();
    Permitted::open_in_cluster(&cluster, 8, "TOPIC_CONTROL").await;
    let flush = disk.hold_flush_in("local/log");
    let _earlier = Permitted::attach(&cluster, SessionId(7)).await;
    assert!(flush.has_begun());
    let mut writer = Permitted::attach(&cluster, SessionId(8)).await;
    let view = cluster.node("n1").view();
    writer.proposer.set_role_version(view.authority(view.session(SessionId(8)).unwrap()));
    writer.submit(&add, true);
    drop(flush);
    let outcome = writer.answer().await;
    assert!(matches!(outcome, Outcome::Topic { created: true, .. }), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_does_not_set_the_topic_that_replaces_its_own_before_its_value_is_written() {
    let (cluster, disk) = one().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let rules = "add principal \"ann\" \"secret\" [\"CLIENT\"]";
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
    let owned = [("OWNER", "$Principal is \"ann\"")];
    let owned = Specification::new(TopicType::Int64, owned).unwrap();
    soon(admin.add_topic(TOPIC, owned)).await.unwrap();
    let ann = gateways.client_with(&["n1"], |config| config.password("ann", "secret"));
    let ann = ann.await.unwrap();
    soon(ann.set(TOPIC, Value::Int64(1))).await.unwrap();

    let mut writer = Permitted::open(&cluster, 7, "TOPIC_CONTROL").await;
    let add = |at| {
        let specification = Specification::plain(TopicType::Int64);
        Command::AddTopic(AddTopic { path: path(at), specification })
    };
    // While this is being flushed the others wait, and the node still knows the former topic.
    let flush = disk.hold_flush_in("local/log");
    writer.send(&add("weather/other"));
    assert!(flush.has_begun());
    writer.send(&Command::RemoveTopics(RemoveTopics { selector: format!(">{TOPIC}"), from: None }));
    writer.send(&add(TOPIC));
    let mut set = std::pin::pin!(ann.set(TOPIC, Value::Int64(2)));
    // Long enough for the node to permit it.
    let early = tokio::time::timeout(Duration::from_millis(500), &mut set).await;
    drop(flush);
    let answered = match early {
        Ok(answered) => answered,
        Err(_) => soon(set).await,
    };
    assert_eq!(answered.unwrap_err().code(), Some(ErrorCode::PermissionDenied));
}

/// A connection that only says hello.
struct Silent {
    welcome: Welcome,
    connection: Connection,
    _control: (FrameSender, FrameReceiver),
}

impl Silent {
    async fn open(gateways: &Gateways, endpoint: &Endpoint, hello: Hello) -> Self {
        let tls = ClientTls::for_client(&gateways.authority, None).unwrap();
        let node = gateways.by_node["n1"].local_address();
        let connection = soon(endpoint.connect(node, ANY_NODE, &tls, PATIENCE)).await.unwrap();
        let (mut sender, mut receiver) = soon(connection.open_bi()).await.unwrap();
        let mut frame = BytesMut::new();
        ClientMessage::Hello(hello).put(&mut frame);
        soon(sender.send_frames(frame.freeze())).await.unwrap();
        let answer = soon(receiver.next()).await.unwrap().unwrap();
        match ServerMessage::decode(answer.kind, answer.body).unwrap() {
            ServerMessage::Welcome(welcome) => {
                Self { welcome, connection, _control: (sender, receiver) }
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_session_in_the_past_receives_no_local_topic_before_it_selects_some() {
    let (cluster, _disk) = one().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    soon(admin.add_topic(TOPIC, TopicType::Int64)).await.unwrap();
    soon(admin.set(TOPIC, Value::Int64(1))).await.unwrap();
    let hello = Hello {
        version: VERSION,
        client: "silent".to_owned(),
        credentials: Credentials::Password { principal: "admin".into(), password: "secret".into() },
        resume: None,
        reconnect_timeout_ms: Some(60_000),
        properties: BTreeMap::new(),
        beat_ms: 0,
        from: Some(StartFrom { lineage: None, position: Position::START }),
        features: Some(LOCAL_LOGS),
    };
    let endpoint = Endpoint::dial_only("127.0.0.1:0".parse().unwrap(), EndpointRole::Client);
    let endpoint = endpoint.unwrap();
    let first = Silent::open(&gateways, &endpoint, hello.clone()).await;
    let Welcome { session, secret, lineage, .. } = first.welcome;
    let select = SessionControl::Select {
        scope: Some("others".to_owned()),
        selector: "?weather//".to_owned(),
        select: true,
    };
    assert_eq!(soon(admin.control_sessions(&[session], &select)).await, Ok(1));

    let resume = Resume {
        session,
        secret,
        lineage,
        position: Some(Position::START),
        initial_missing: false,
        seen: None,
        replaying: true,
        selected_by_others: None,
        local: None,
    };
    let hello = Hello { resume: Some(resume), ..hello };
    let second = Silent::open(&gateways, &endpoint, hello).await;
    assert!(matches!(second.welcome.verdict, Verdict::Continuous { .. }));
    // It would not learn that a right was revoked either.
    let events = second.connection.accept_uni();
    assert!(tokio::time::timeout(Duration::from_millis(500), events).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_by_path_hold_for_topics_outside_of_replication() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = all_but("weather");
    cluster.start_all().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    for topic in ["weather/open", "weather/private", "weather/private/a"] {
        add(&admin, topic).await;
    }
    let rules = r#"
        set "WRITER" default path permissions [select_topic read_topic update_topic modify_topic]
        isolate path "weather/private"
        set "WRITER" path "weather/closed" permissions []
        add principal "ann" "her password" ["CLIENT" "WRITER"]
    "#;
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
    let ann = gateways.client_with(&["n1"], |config| config.password("ann", "her password"));
    let ann = ann.await.unwrap();
    let denied = |error: RequestError| error.code() == Some(ErrorCode::PermissionDenied);
    set(&ann, "weather/open", 1).await;
    assert!(denied(soon(ann.set("weather/private", Value::Int64(1))).await.unwrap_err()));
    assert_eq!(fetched(&ann, "?.*//").await, ["weather/open=1"]);
    let mut events = soon(ann.subscribe("?.*//")).await.unwrap();
    assert_eq!(until(&mut events, "current").await, ["+weather/open", "weather/open=1", "current"]);
    // She guesses the identifier of the next topic.
    let local = cluster.up["n1"].local.clone().unwrap();
    let last = local.view().topic_at(&path("weather/private/a")).unwrap().info().id;
    let next = Target::Topic(TopicId(last.0 + 1));
    let sent = soon(ann.update(&next, Value::Int64(1))).await.unwrap();
    assert_eq!(soon(sent).await.unwrap_err().code(), Some(ErrorCode::NoSuchTopic));
    add(&admin, "weather/closed").await;
    let sent = soon(ann.update(&next, Value::Int64(1))).await.unwrap();
    assert!(denied(soon(sent).await.unwrap_err()));
    // The local log does not know her permissions: what she may not remove is refused as a whole.
    assert!(denied(soon(ann.remove("?weather//")).await.unwrap_err()));
    let left = || local.view().topics().len();
    assert_eq!(left(), 4);
    assert_eq!(soon(ann.remove(">weather/open")).await, Ok(1));
    assert_eq!(left(), 3);
}

/// Neither log knows the owner of a topic that the other one has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owners_remove_their_topics_from_either_log() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = all_but("weather");
    cluster.start_all().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let rules = "add principal \"ann\" \"her password\" [\"CLIENT\"]";
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
    let ann = gateways.client_with(&["n1"], |config| config.password("ann", "her password"));
    let ann = ann.await.unwrap();
    let owned = [("OWNER", "$Principal is \"ann\"")];
    let owned = Specification::new(TopicType::Int64, owned).unwrap();
    for topic in ["flights/a", "weather/a"] {
        soon(admin.add_topic(topic, &owned)).await.unwrap();
        assert_eq!(soon(ann.remove(&format!(">{topic}"))).await, Ok(1), "{topic}");
        add(&admin, topic).await;
        let refused = soon(ann.remove(&format!(">{topic}"))).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::PermissionDenied), "{topic}");
    }
}
