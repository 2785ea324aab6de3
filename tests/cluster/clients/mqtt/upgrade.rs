//! Devices whose part of the log was purged before the cluster had a queue return just after the feature level has risen.

use quorate::domain::command::{
    Command, DetachSession, OpenSession, PublishMessage, RecordReceipts, SetByPath, Subscribe,
    TopicAction,
};
use quorate::domain::id::{Position, SessionId};
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::outcome::Outcome;
use quorate::domain::session::messaging::SubscriptionOptions;
use quorate::domain::session::messaging::receipts::Receipts;
use quorate::domain::session::profile::CLIENT_ID;
use quorate::domain::topic::specification::TopicType;
use quorate::domain::topic::update_options::UpdateOptions;
use quorate::domain::topic::value::TypedValue;
use quorate::replication::{NodeState, Replication};

use super::device::{Device, FIVE, Login};
use super::{Brokers, LASTING};
use crate::test_cluster::{TestCluster, Writer, path, propose, until};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const BEFORE_THE_QUEUE: FeatureLevel = FeatureLevel(6);

/// Each node has a device with its name.
fn login_at(node: &str) -> Login<'_> {
    Login { client_id: node, ..LASTING }
}

/// A cluster at the newest level in which the devices have missed the message `old` at the level before the queue. The nodes
/// in `purging` no longer have that part of the log.
async fn raised_after_a_purge(purging: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::new(3, &NODES);
    cluster.feature_levels = NODES.map(|node| (node.to_owned(), BEFORE_THE_QUEUE)).into();
    cluster.start(&NODES).await;
    let n1 = cluster.node("n1");
    until("the cluster has its level", || {
        n1.view().configuration().feature_level() == BEFORE_THE_QUEUE
    })
    .await;
    for (number, node) in (1..).zip(NODES) {
        leave_device(n1, SessionId(number), node).await;
    }
    let missed_after = Position::end_of_entry(n1.view().applied());
    let value = TypedValue { value_type: TopicType::String, bytes: Some("old".into()) };
    let publish = PublishMessage {
        update: SetByPath { path: path("orders"), value },
        options: UpdateOptions { always: true, transient: true, headers: Default::default() },
        number: None,
        is_will: false,
        topic: TopicAction::Add { topics_max: 10 },
    };
    let (outcome, _) = Writer::open(n1, 9).await.ask(&Command::PublishMessage(publish)).await;
    assert!(!outcome.is_rejected(), "{outcome:?}");
    cluster.snapshot_all().await;
    for node in purging {
        // This version would keep the entries for the sessions.
        let node = cluster.node(node);
        node.log().purge(node.view().applied()).unwrap();
    }

    cluster.stop_all().await;
    cluster.feature_levels.clear();
    cluster.start_all().await;
    until_serving(&cluster, FeatureLevel::NEWEST).await;
    for node in NODES {
        assert_eq!(cluster.node(node).remembers(missed_after), !purging.contains(&node), "{node}");
    }
    cluster
}

/// Records what the MQTT front of that level did for a device that subscribes to `orders` with QoS 1, and disconnects.
async fn leave_device(node: &Replication, session: SessionId, name: &str) {
    let properties = [(CLIENT_ID, name.to_owned()), ("$Protocol", "MQTT".to_owned())];
    let open = OpenSession {
        principal: FIVE.user.to_owned(),
        roles: vec!["ADMINISTRATOR".to_owned()],
        properties: properties.map(|(key, value)| (key.to_owned(), value)).into(),
        reconnect_timeout_ms: 3_600_000,
        seen: node.view().applied(),
        ..OpenSession::plain(session, node.member().id, node.member().incarnation)
    };
    let (outcome, _) = propose(node, &Command::OpenSession(open)).await;
    let Outcome::Session { epoch, .. } = outcome else { panic!("{outcome:?}") };
    let options = SubscriptionOptions { is_queued: true, is_shared: false, of_front: 1 };
    let subscribe = Subscribe {
        name: "orders".to_owned(),
        wanted: Some((">orders".to_owned(), options)),
        keeps_ended: false,
        unprefixed_max: None,
        limits: None,
    };
    let mut writer = Writer::attach(node, session, epoch, 1);
    let (outcome, index) = writer.ask(&Command::Subscribe(subscribe)).await;
    assert!(!outcome.is_rejected(), "{outcome:?}");
    let position = Position::end_of_entry(index.entry());
    let last = Receipts {
        position,
        sent: position,
        last_epoch: epoch,
        retained: index,
        ..Receipts::default()
    };
    let (outcome, _) = writer.ask(&Command::RecordReceipts(RecordReceipts(last))).await;
    assert!(!outcome.is_rejected(), "{outcome:?}");
    assert!(node.view().sessions().of_client(name, FIVE.user).is_some());
    propose(node, &Command::DetachSession(DetachSession { session, epoch })).await;
}

async fn until_serving(cluster: &TestCluster, level: FeatureLevel) {
    let serves = |node: &&str| {
        let node = cluster.node(node);
        node.view().configuration().feature_level() == level
            && *node.state().borrow() == NodeState::Ready
    };
    until("all nodes serve at the level", || NODES.iter().all(serves)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_whose_messages_no_node_has_is_told_that_its_session_is_gone() {
    let cluster = Box::pin(raised_after_a_purge(&NODES)).await;
    let brokers = Brokers::open(&cluster);
    for node in NODES {
        let mut device = Device::connect(brokers.listen(node).await, login_at(node)).await;
        assert!(!device.is_present, "{node}");
        device.subscribe("orders", 1, &[]).await;
        let mut sender = Device::connect(brokers.listen(node).await, FIVE).await;
        sender.publish("orders", "new", false).await;
        assert_eq!(device.receive().await.line, "orders new 1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_whose_messages_one_node_has_gets_them_at_every_node() {
    let cluster = Box::pin(raised_after_a_purge(&["n1", "n2"])).await;
    let brokers = Brokers::open(&cluster);
    for node in NODES {
        let mut device = Device::connect(brokers.listen(node).await, login_at(node)).await;
        assert!(device.is_present, "{node}");
        assert_eq!(device.receive().await.line, "orders old 1");
    }
}
