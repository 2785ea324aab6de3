//! Meshes connected to each other over loopback in one process.

mod intruder;
mod names;
mod refusals;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::*;
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_transport::certificate::{Pem, make_ca, make_node};
use quorate_transport::tls::{Authority, Identity};
use quorate_transport::{Priority, ResetKey};

const PATIENCE: Duration = Duration::from_secs(20);
const ECHO: Lane = Lane(7);
const SILENT: Lane = Lane(8);
const DROPPED: Lane = Lane(9);

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap()
}

fn deadline() -> Instant {
    Clock::system().now() + PATIENCE
}

fn name(text: &str) -> NodeName {
    NodeName::parse(text).unwrap()
}

fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

/// A cluster's authority and the addresses of its seeds.
struct TestMesh {
    ca: Pem,
}

struct Member {
    mesh: Mesh,
    supervisor: Supervisor,
    echo: Supervisor,
}

/// The properties in which a test member differs from the default.
struct MemberOptions {
    name: &'static str,
    certificate: &'static str,
    nonce: u64,
    incarnation: u64,
    provisional: bool,
    listen: SocketAddr,
    seeds: Vec<SocketAddr>,
    known: Vec<KnownPeer>,
}

impl MemberOptions {
    fn new(name: &'static str, seeds: &[SocketAddr]) -> Self {
        let nonce = u64::from(name.as_bytes().last().copied().unwrap());
        Self {
            name,
            certificate: name,
            nonce,
            incarnation: 1,
            provisional: false,
            listen: any_port(),
            seeds: seeds.to_vec(),
            known: Vec::new(),
        }
    }
}

impl TestMesh {
    fn new() -> Self {
        Self { ca: make_ca("test").unwrap() }
    }

    fn settings(&self, options: &MemberOptions) -> MeshSettings {
        let pem = make_node(&self.ca, &name(options.certificate), &[]).unwrap();
        MeshSettings {
            listen: options.listen,
            multicast: None,
            advertise: None,
            seeds: options.seeds.iter().filter_map(|a| NodeAddress::from_socket(*a)).collect(),
            identity: Identity::from_pem(&pem.certificate, &pem.key).unwrap(),
            authority: Authority::from_pem(&self.ca.certificate).unwrap(),
            reset_key: ResetKey::from_bytes([options.nonce as u8; 32]),
            known: options.known.clone(),
        }
    }

    fn start(&self, options: &MemberOptions) -> Member {
        let supervisor = Supervisor::new("mesh");
        let hello = Hello {
            provisional: options.provisional,
            ..Hello::new(name(options.name), options.nonce, options.incarnation)
        };
        let (mesh, streams) = Mesh::start(self.settings(options), hello, &supervisor).unwrap();
        let echo = supervisor.group("echo");
        echo.spawn("echo", serve(echo.clone(), streams));
        Member { mesh, supervisor, echo }
    }

    fn member(&self, name: &'static str, seeds: &[SocketAddr]) -> Member {
        self.start(&MemberOptions::new(name, seeds))
    }
}

/// Answers requests on the echo lane, leaves those on the silent lane unanswered, drops the third.
async fn serve(supervisor: Supervisor, mut streams: mpsc::Receiver<IncomingStream>) {
    let mut kept = Vec::new();
    while let Some(mut stream) = streams.recv().await {
        match stream.lane {
            ECHO => {
                supervisor.spawn("echo one", async move {
                    if let Ok(Some(request)) = stream.request().await {
                        // The caller may be gone, with its node.
                        let _ = stream.reply(request).await;
                    }
                });
            }
            SILENT => kept.push(stream),
            _ => drop(stream),
        }
    }
}

impl Member {
    fn address(&self) -> SocketAddr {
        self.mesh.local_address()
    }

    async fn connected(&self, peer: &str) -> PeerInfo {
        self.wait(peer, |info| info.connected).await
    }

    async fn wait(&self, peer: &str, until: impl Fn(&PeerInfo) -> bool) -> PeerInfo {
        let mut peers = self.mesh.watch_peers();
        let peer = name(peer);
        let found = soon(peers.wait_for(|peers| peers.get(&peer).is_some_and(&until))).await;
        found.unwrap().get(&peer).unwrap().clone()
    }

    async fn call(&self, peer: &str, text: &'static str) -> Result<Bytes, CallError> {
        self.mesh.call(&name(peer), ECHO, text.into(), deadline()).await
    }

    /// Repeats the call until it succeeds: the preferred connection may be replacing another just
    /// then.
    async fn reaches(&self, peer: &str) {
        soon(async {
            while self.call(peer, "hello").await.as_deref() != Ok(b"hello") {
                self.connected(peer).await;
                tokio::task::yield_now().await;
            }
        })
        .await;
    }

    async fn stop(self) {
        self.mesh.stop().await;
        assert!(self.supervisor.stop(PATIENCE).await.is_empty());
        // The echo ends with the mesh that feeds it.
        assert_eq!(self.supervisor.exit(), None);
        drop(self.mesh);
        assert!(self.echo.stop(Duration::from_millis(200)).await.is_empty());
    }
}

/// Three members that all know the first, which knows none.
async fn three(test: &TestMesh) -> BTreeMap<&'static str, Member> {
    let first = test.member("n1", &[]);
    let seeds = [first.address()];
    let mut members = BTreeMap::from([("n1", first)]);
    for name in ["n2", "n3"] {
        members.insert(name, test.member(name, &seeds));
    }
    // n2 and n3 learn of each other from the first.
    for (from, member) in &members {
        for to in ["n1", "n2", "n3"] {
            if to != *from {
                member.reaches(to).await;
            }
        }
    }
    members
}

#[tokio::test]
async fn three_nodes_find_and_call_each_other() {
    let test = TestMesh::new();
    let members = three(&test).await;
    let n1 = &members["n1"].mesh;
    // The content of a hello is visible.
    let info = members["n2"].connected("n1").await;
    assert_eq!(info.hello.peer_address, NodeAddress::from_socket(n1.local_address()));
    assert_eq!(info.hello.directory_nonce, u64::from(b'1'));
    assert!(n1.rtt(&name("n2")).unwrap() < PATIENCE);

    // A stream of frames in both directions.
    let big = Bytes::from(vec![5; 1_500_000]);
    let answer = n1.call(&name("n3"), ECHO, big.clone(), deadline()).await;
    assert_eq!(answer, Ok(big));

    // An unanswered call reaches its deadline; an unserved lane and an unknown peer fail at once.
    let soon_over = Clock::system().now() + Duration::from_millis(50);
    let silent = n1.call(&name("n2"), SILENT, Bytes::new(), soon_over).await;
    assert_eq!(silent, Err(CallError::TimedOut));
    let dropped = n1.call(&name("n2"), DROPPED, Bytes::new(), deadline()).await;
    assert!(matches!(dropped, Err(CallError::NoAnswer | CallError::Send(_))), "{dropped:?}");
    let unknown = n1.call(&name("n9"), ECHO, Bytes::new(), deadline()).await;
    assert_eq!(unknown, Err(CallError::NotConnected { peer: name("n9") }));
    let long = Bytes::from(vec![0; 3_000_000]);
    let long = n1.call(&name("n2"), ECHO, long, deadline()).await;
    assert!(matches!(long, Err(CallError::Send(_))), "{long:?}");

    for (_, member) in members {
        member.stop().await;
    }
}

#[tokio::test]
async fn both_dial_at_once_and_one_connection_is_left() {
    let test = TestMesh::new();
    for round in 0..3 {
        // Ports are chosen first, so that each can dial the other from the start.
        let sockets = [(); 2].map(|()| std::net::UdpSocket::bind(any_port()).unwrap());
        let [a, b] = sockets.map(|socket| socket.local_addr().unwrap());
        let first = test.start(&MemberOptions { listen: a, ..MemberOptions::new("n1", &[a, b]) });
        let second = test.start(&MemberOptions { listen: b, ..MemberOptions::new("n2", &[a, b]) });
        first.reaches("n2").await;
        second.reaches("n1").await;
        // It settles: after some time the connection no longer changes, and keeps a stream open for
        // longer than any dialler pauses.
        let mut settled = 0;
        while settled < 3 {
            let (mut sender, mut receiver) = loop {
                let opened = first.mesh.open(&name("n2"), SILENT, Priority::High).await;
                if let Ok(opened) = opened {
                    break opened;
                }
                first.connected("n2").await;
            };
            let sent = sender.send(1, b"x").await;
            let quiet = tokio::time::timeout(Duration::from_millis(200), receiver.next()).await;
            settled = if sent.is_ok() && quiet.is_err() { settled + 1 } else { 0 };
        }
        let before = (first.connected("n2").await, second.connected("n1").await);
        assert!(!first.mesh.peers().contains_key(&name("n1")), "round {round}");
        assert_eq!(before.0.remote, second.address(), "the lower name dialled");
        first.stop().await;
        second.stop().await;
    }
}

#[tokio::test]
async fn a_peer_that_restarts_is_found_again_at_its_new_incarnation() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let seeds = [first.address()];
    let second = test.member("n2", &seeds);
    first.reaches("n2").await;
    let before = first.connected("n2").await;
    let address = second.address();
    let mut events = first.mesh.events();
    // A graceful stop is reported as such.
    second.stop().await;
    let refusal = loop {
        if let MeshEvent::Disconnected { refusal, .. } = soon(events.recv()).await.unwrap() {
            break refusal;
        }
    };
    assert_eq!(refusal, Some(Refusal::Stopping));
    assert!(!first.mesh.is_connected(&name("n2")));
    let unreachable = first.call("n2", "hello").await;
    assert_eq!(unreachable, Err(CallError::NotConnected { peer: name("n2") }));

    // The socket is closed after the last of its connections.
    soon(async {
        while std::net::UdpSocket::bind(address).is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    // This time it has no seeds: the first node dials it, at the address of its former hello.
    let second = test.start(&MemberOptions {
        listen: address,
        incarnation: 2,
        ..MemberOptions::new("n2", &[])
    });
    let after = first.wait("n2", |info| info.connected && info.hello.incarnation == 2).await;
    assert!(after.connection > before.connection);
    first.reaches("n2").await;
    second.reaches("n1").await;
    first.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn a_peer_that_dies_without_closing_is_replaced_by_its_next_run() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let seeds = [first.address()];
    // The former run continues, like one that is paused or disconnected.
    let former = test.member("n2", &seeds);
    first.reaches("n2").await;
    let next = test.start(&MemberOptions { incarnation: 2, ..MemberOptions::new("n2", &seeds) });
    first.wait("n2", |info| info.connected && info.hello.incarnation == 2).await;
    next.reaches("n1").await;
    // The former one receives the reason.
    let mut events = former.mesh.events();
    let refused = loop {
        if let MeshEvent::Refused { refusal, by_us: false, .. } = soon(events.recv()).await.unwrap()
        {
            break refusal;
        }
    };
    assert_eq!(refused, Refusal::Outdated);
    first.stop().await;
    former.stop().await;
    next.stop().await;
}

#[tokio::test]
async fn a_changed_hello_is_sent_to_connected_peers() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let second = test.member("n2", &[first.address()]);
    second.reaches("n1").await;
    first.mesh.change_hello(|hello| hello.extra = Bytes::from_static(b"pledge"));
    second.wait("n1", |info| info.hello.extra == "pledge").await;
    second.mesh.change_hello(|hello| {
        hello.extra = Bytes::from(vec![1; 60_000]);
        // These fields cannot be changed.
        hello.incarnation = 50;
    });
    let info = first.wait("n2", |info| info.hello.extra.len() == 60_000).await;
    assert_eq!(info.hello.incarnation, 1);
    first.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn the_last_hello_of_a_node_that_stops_arrives() {
    let test = TestMesh::new();
    for round in 0..20_u8 {
        let first = test.member("n1", &[]);
        let second = test.member("n2", &[first.address()]);
        second.reaches("n1").await;
        first.mesh.change_hello(|hello| hello.extra = Bytes::from(vec![round]));
        first.stop().await;
        assert_eq!(second.mesh.peers()[&name("n1")].hello.extra, [round][..]);
        second.stop().await;
    }
}

/// A peer leaves in the moment in which this node stops, as when several nodes are stopped together.
#[tokio::test]
async fn a_stop_and_the_end_of_a_connection_do_not_wait_for_each_other() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let second = test.member("n2", &[first.address()]);
    first.reaches("n2").await;
    let (leaving, stopping) = (first.mesh.clone(), first.mesh.clone());
    let runtime = tokio::runtime::Handle::current();
    let (published, is_published) = std::sync::mpsc::sync_channel(1);
    // On threads that nobody joins: a deadlock fails the test instead of holding it.
    let threads = Supervisor::new("threads");
    let leave = move |threads: &Supervisor| {
        leaving.shared().publish_slowly(|| {
            threads.spawn_thread("stop", move |_| runtime.block_on(stopping.stop())).unwrap();
            std::thread::sleep(Duration::from_millis(200));
        });
        published.send(()).unwrap();
    };
    threads.clone().spawn_thread("leave", move |_| leave(&threads)).unwrap();
    is_published.recv_timeout(PATIENCE).expect("the table of peers is published");
    second.stop().await;
    first.stop().await;
}
