//! Clients of a cluster: a session moves to another node without a gap, and survives a lost quorum.

mod authentication;
mod collectors;
mod local_log;
mod mqtt;
mod points;
mod remotes;
mod requests;
mod security;
mod session_trees;
mod sessions;
mod switches;
mod time_series;
mod upgrade;
mod views;

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ConnectFailed, ConnectionState, Event, EventStream, Patience,
    ReadOptions, SessionlessReader, Value,
};
use quorate::clock::Clock;
use quorate::domain::command::{CloseSession, Command};
use quorate::domain::effect::CloseReason;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::gateway::{Gateway, Logs, WebListener};
use quorate::protocol::handshake::NodeAddress;
use quorate::protocol::read::{Fetch, Level};
use quorate::protocol::record::Target;
use quorate::transport::certificate::{Pem, make_ca, make_node};
use quorate::transport::tls::{Authority, Identity, ServerTls};
use quorate::transport::{Endpoint, EndpointLimits, ResetKey};
use quorate_test_support::ports::ReservedPort;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::test_cluster::{PATIENCE, TestCluster, Writer, name, path, until, update};

/// Gateways for the nodes of a test cluster.
pub(crate) struct Gateways {
    pub(crate) by_node: BTreeMap<String, Gateway>,
    pub(crate) authority: Authority,
    pub(crate) ca: Pem,
    nodes: watch::Sender<Vec<NodeAddress>>,
    /// Kept while a gateway is closed too, so that no other test answers its clients.
    ports: Vec<ReservedPort>,
}

impl Gateways {
    pub(crate) fn open(cluster: &TestCluster) -> Self {
        let ca = make_ca("clients").unwrap();
        let authority = Authority::from_pem(&ca.certificate).unwrap();
        let (nodes, _) = watch::channel(Vec::new());
        let mut gateways =
            Self { by_node: BTreeMap::new(), authority, ca, nodes, ports: Vec::new() };
        for node in cluster.up.keys() {
            gateways.add(cluster, node);
        }
        gateways
    }

    /// Opens the gateway of a node at a new port.
    fn add(&mut self, cluster: &TestCluster, node: &str) {
        let port = ReservedPort::take();
        self.listen(cluster, node, port.address());
        self.ports.push(port);
    }

    /// Opens the gateway of a node that was started again, where clients know it.
    pub(crate) async fn open_at(&mut self, cluster: &TestCluster, node: &str, address: SocketAddr) {
        until("the port for clients is free", || UdpSocket::bind(address).is_ok()).await;
        self.listen(cluster, node, address);
    }

    fn listen(&mut self, cluster: &TestCluster, node: &str, address: SocketAddr) {
        let running = &cluster.up[node];
        let pem = make_node(&self.ca, &name(node), &[]).unwrap();
        let identity = Identity::from_pem(&pem.certificate, &pem.key).unwrap();
        let tls = ServerTls::for_clients(&identity, None).unwrap();
        let key = ResetKey::from_bytes([2; 32]);
        let endpoint = Endpoint::listen(address, &tls, &key, EndpointLimits::default()).unwrap();
        let logs = Logs { replication: running.node.clone(), local: running.local.clone() };
        let known = self.nodes.subscribe();
        let gateway =
            Gateway::start(endpoint, logs, &running.supervisor, Clock::system(), known).unwrap();
        self.by_node.insert(node.to_owned(), gateway);
    }

    /// Closes the gateway of a node. It keeps a handle to the node, and so the node's port.
    pub(crate) async fn close(&mut self, node: &str) {
        let gateway = self.by_node.remove(node).unwrap();
        gateway.stop(Duration::from_secs(5)).await;
    }

    pub(crate) async fn client(&self, nodes: &[&str]) -> Client {
        self.client_with(nodes, |config| config).await.unwrap()
    }

    pub(crate) async fn client_with(
        &self,
        nodes: &[&str],
        change: impl FnOnce(ClientConfig) -> ClientConfig,
    ) -> Result<Client, ConnectFailed> {
        let address = |node: &&str| self.by_node[*node].local_address().to_string();
        let config = ClientConfig::new(nodes.iter().map(address), self.authority.clone())
            .renew_session(false)
            .password("admin", "secret")
            // On a busy machine it would leave its node otherwise, which tests take for an effect of what they do.
            .patience(Patience {
                // Passwords are checked at a low priority, so a login takes seconds beside other tests.
                connect: PATIENCE - Duration::from_secs(1),
                request: PATIENCE,
                unanswered: Duration::from_secs(4),
                ..Patience::default()
            });
        let config = change(config);
        soon(async {
            loop {
                // The first node is to serve it, though another one may answer sooner.
                let elsewhere = match Client::connect(config.clone()).await {
                    Ok(client) if *client.node() != *nodes[0] => client,
                    connected => return connected,
                };
                elsewhere.close().await;
            }
        })
        .await
    }
}

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.expect("it happens in time")
}

/// Keeps the only thread of a runtime busy until the result is dropped.
pub(crate) async fn pause(own: &Runtime) -> SyncSender<()> {
    let (release, held) = std::sync::mpsc::sync_channel(1);
    let (begun, begins) = tokio::sync::oneshot::channel();
    own.spawn(async move {
        let _ = begun.send(());
        let _ = held.recv();
    });
    soon(begins).await.unwrap();
    release
}

async fn next_value(events: &mut EventStream) -> i64 {
    loop {
        match soon(events.next()).await.expect("the stream continues") {
            Event::Value { value: Some(value), .. } => {
                return i64::from_le_bytes(value[..].try_into().unwrap());
            }
            Event::Reset { reason, .. } => panic!("reset: {reason:?}"),
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_whose_node_stops_receives_every_event_once_from_another() {
    const COUNT: i64 = 1_500;
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let leader = cluster.leader().await;
    let names = ["n1", "n2", "n3"];
    let others: Vec<&str> = names.into_iter().filter(|node| *node != leader).collect();
    let writer = gateways.client(&others).await;
    let watcher = gateways.client(&[leader.as_str(), others[0], others[1]]).await;
    let off = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    let topic = soon(writer.add_topic(&path("moved"), &off)).await.unwrap().topic;
    let mut events = soon(watcher.subscribe(">moved")).await.unwrap();
    // From here on no value is skipped.
    while !matches!(soon(events.next()).await, Some(Event::Current { .. })) {}
    assert_eq!(&*watcher.node(), leader.as_str());

    let target = Target::Topic(topic);
    let mut pending = Vec::new();
    for number in 1..=COUNT {
        pending.push(soon(writer.update(&target, Value::Int64(number))).await.unwrap());
        if number == COUNT / 2 {
            // The watcher's node, which leads, stops; the watcher has to find another.
            let left = gateways.by_node[&leader].stop(Duration::from_secs(5)).await;
            assert!(left.is_empty(), "{left:?}");
            cluster.stop(&leader).await;
        }
    }
    for one in pending {
        soon(one).await.unwrap();
    }
    for expected in 1..=COUNT {
        assert_eq!(next_value(&mut events).await, expected);
    }
    assert_ne!(&*watcher.node(), leader.as_str());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_quorum_suspends_sessions_until_it_returns() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let mut gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    let plain = Specification::plain(TopicType::Int64);
    let topic = soon(client.add_topic(&path("parked"), &plain)).await.unwrap().topic;
    soon(client.set(&path("parked"), Value::Int64(1))).await.unwrap();
    let mut events = soon(client.subscribe(">parked")).await.unwrap();
    assert_eq!(next_value(&mut events).await, 1);

    for node in ["n2", "n3"] {
        gateways.close(node).await;
        cluster.stop(node).await;
    }
    let mut quorum = cluster.node("n1").quorum();
    soon(quorum.wait_for(|quorum| !quorum.is_quorate())).await.unwrap();
    let fetch = || Fetch { selector: ">parked".into(), values: Some(0), ..Fetch::default() };
    let short = Some(Duration::from_millis(300));
    let local = client.fetch(fetch(), ReadOptions { level: Level::Local, deadline: short }).await;
    assert!(local.is_err(), "{local:?}");
    let stale = soon(client.fetch(fetch(), Level::Stale)).await.unwrap();
    assert!(stale.freshness.stale);
    assert_eq!(stale.topics.len(), 1);
    // A new client cannot open a session, but can read without one.
    let address = gateways.by_node["n1"].local_address().to_string();
    let config = ClientConfig::new([address], gateways.authority.clone());
    let onlooker = SessionlessReader::new(config.password("admin", "secret")).unwrap();
    let status = soon(onlooker.cluster_status()).await.unwrap();
    let status: serde_json::Value = serde_json::from_slice(&status).unwrap();
    let states: Vec<_> =
        status["nodes"].as_array().unwrap().iter().map(|node| node["state"].clone()).collect();
    assert_eq!(states, ["inquorate".into(), serde_json::Value::Null, serde_json::Value::Null]);
    let seen = soon(onlooker.fetch(fetch())).await.unwrap();
    assert!(seen.freshness.stale && seen.freshness.age > Duration::ZERO, "{seen:?}");
    assert_eq!(seen.topics.len(), 1);

    let target = Target::Topic(topic);
    let waiting = soon(client.update(&target, Value::Int64(2))).await.unwrap();

    cluster.start(&["n2"]).await;
    soon(waiting).await.unwrap();
    assert_eq!(next_value(&mut events).await, 2);
    let fresh = soon(client.fetch(fetch(), Level::Linearizable)).await.unwrap();
    assert!(!fresh.freshness.stale);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_state_is_replaced_knows_what_happened_to_its_sessions() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    // The log must be purged well before the sessions of the paused node expire.
    cluster.retention.segment_bytes = 8 << 10;
    cluster.retention.snapshot_every_bytes = 16 << 10;
    cluster.retention.retain_bytes = 0;
    cluster.start_all().await;
    let (paused, leader) = (cluster.follower().await, cluster.leader().await);
    let mut writer = Writer::open(cluster.node(&leader), 7).await;
    let topic = writer.add_topic("counted").await;
    writer.ask(&update(topic, 1)).await;
    let own = cluster.restart_apart(&paused).await;
    cluster.settle().await;
    let gateways = {
        let _own = own.enter();
        Gateways::open(&cluster)
    };
    // The clients stay with the node although it sends nothing.
    let long = Duration::from_secs(60);
    let patience = Patience {
        heartbeat: long,
        unanswered: long,
        dead: long,
        attempt: long,
        ..Patience::default()
    };
    let address = gateways.by_node[&paused].local_address().to_string();
    let config = ClientConfig::new([address], gateways.authority.clone())
        .renew_session(false)
        .patience(patience);
    let (closed, kept) =
        tokio::join!(Client::connect(config.clone()), Client::connect(config.clone()));
    let (closed, kept) = (closed.unwrap(), kept.unwrap());
    let mut events = soon(kept.subscribe(">counted")).await.unwrap();
    // `update` encodes the number unlike any client.
    assert_eq!(next_value(&mut events).await, i64::from_le_bytes(1_i64.to_be_bytes()));

    let release = pause(&own).await;
    let segments = || {
        let files = std::fs::read_dir(cluster.dir_of(&leader).join("log")).unwrap().flatten();
        let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
        names.filter(|name| name.ends_with(".seg")).collect::<std::collections::BTreeSet<_>>()
    };
    // Everything that the paused node misses is in the newest segment or later ones.
    let newest = segments().pop_last().unwrap();
    let (session, reason) = (closed.session(), CloseReason::ByController);
    let close = Command::CloseSession(CloseSession { session, reason });
    soon(cluster.node(&leader).propose(&close, PATIENCE)).await.unwrap();
    let mut sent = 1;
    while segments().contains(&newest) {
        sent += 1;
        writer.ask(&update(topic, sent)).await;
        assert!(sent < 30_000, "nothing is purged");
    }
    drop(release);

    let mut states = closed.states();
    soon(states.wait_for(|state| matches!(state, ConnectionState::Ended(_)))).await.unwrap();
    let newest = i64::try_from(sent).unwrap().to_be_bytes();
    while !matches!(
        soon(events.next()).await.expect("the stream continues"),
        Event::Value { value: Some(value), .. } if value[..] == newest
    ) {}
    drop((gateways, cluster));
    own.shutdown_background();
}

/// Sends a request of the administrator to a port for browsers, as `curl -d` does.
async fn send_form(address: SocketAddr, first: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!(
        "{first} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Authorization: Basic YWRtaW46c2VjcmV0\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn answer(mut stream: TcpStream) -> String {
    let mut text = String::new();
    soon(stream.read_to_string(&mut text)).await.unwrap();
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_over_http_has_the_type_of_a_topic_that_its_node_does_not_know_yet() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    // Longer than the pause: the node loses neither the quorum nor its sessions.
    cluster.timing.quorum_timeout = PATIENCE;
    cluster.timing.node_lost_timeout = PATIENCE;
    cluster.start_all().await;
    let behind = cluster.follower().await;
    let own = cluster.restart_apart(&behind).await;
    cluster.settle().await;
    // Its gateway continues while the node applies nothing.
    let gateways = Gateways::open(&cluster);
    let listener = WebListener::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
    let address = listener.local_address();
    let (_, nodes) = watch::channel(Vec::new());
    let serves = gateways.by_node[&behind].clone();
    listener.serve(&serves, nodes, Vec::new());
    // Whoever leads by then, the pause does not stop this one.
    let other = cluster.up.keys().find(|node| **node != behind).unwrap();
    let mut writer = Writer::open(cluster.node(other), 7).await;
    // Opens the session that carries out the other requests.
    let first = answer(send_form(address, "PUT /v1/topics/first?type=int64", "1").await).await;
    assert!(first.starts_with("HTTP/1.1 201"), "{first}");

    let release = pause(&own).await;
    writer.add_topic("one").await;
    writer.add_topic("many").await;
    let one = send_form(address, "PUT /v1/topics/one", "5").await;
    let many = send_form(address, "POST /v1/updates", "{\"path\":\"many\",\"value\":5}").await;
    let early = tokio::time::timeout(Duration::from_millis(300), one.peek(&mut [0])).await;
    drop(release);
    let (one, many) = tokio::join!(answer(one), answer(many));
    assert!(early.is_err() && one.starts_with("HTTP/1.1 200"), "{one}");
    assert!(many.contains("{\"index\":"), "{many}");
    drop((serves, gateways, cluster));
    own.shutdown_background();
}

/// A client that reads nothing while the log is purged past its position starts over with the present values.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sleeping_client_is_reset_when_the_log_no_longer_has_its_events() {
    const TOPICS: u64 = 10;
    const ROUNDS: u64 = 800;
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.retention.journal_bytes = 64 << 10;
    cluster.retention.segment_bytes = 256 << 10;
    cluster.retention.snapshot_every_bytes = 512 << 10;
    cluster.retention.retain_bytes = 256 << 10;
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n1"]).await;
    // Differences would fit into the buffers.
    let properties = [("CONFLATION", "off"), ("PUBLISH_VALUES_ONLY", "true")];
    let whole = Specification::new(TopicType::Binary, properties).unwrap();
    let paths: Vec<String> = (0..TOPICS).map(|topic| format!("s/{topic}")).collect();
    for path in &paths {
        soon(writer.add_topic(path.as_str(), &whole)).await.unwrap();
    }
    let little = |mut config: ClientConfig| {
        config.event_batches = 1;
        config
    };
    let sleeper = gateways.client_with(&["n1"], little).await.unwrap();
    let mut events = soon(sleeper.subscribe("?s//")).await.unwrap();
    let mut value = vec![0; 2 * 1024];
    for round in 1..=ROUNDS {
        value[..8].copy_from_slice(&round.to_le_bytes());
        let sets = paths.iter().map(|path| writer.set(path.as_str(), Value::Binary(&value)));
        soon(futures::future::try_join_all(sets)).await.unwrap();
    }
    let log = cluster.node("n1").log().clone();
    until("the log is purged", || log.first_index() > log.next_index() / 2).await;
    let (mut resets, mut newest) = (0, BTreeMap::new());
    while newest.len() < paths.len() || newest.values().any(|round| *round != ROUNDS) {
        match soon(events.next()).await.unwrap() {
            Event::Reset { .. } => {
                resets += 1;
                newest.clear();
            }
            Event::Value { topic, value: Some(value), .. } => {
                let round = u64::from_le_bytes(value[..8].try_into().unwrap());
                let before = newest.insert(topic.path.to_string(), round);
                assert!(before.is_none_or(|before| before < round), "{}: {before:?}", topic.path);
            }
            _ => {}
        }
    }
    assert_eq!(resets, 1);
}
