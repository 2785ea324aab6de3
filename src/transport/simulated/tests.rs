//! The simulated network behind the types of `transport/` keeps the guarantees of QUIC.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail by panicking")]

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::{LinkConditions, Network};
use crate::certificate::{make_ca, make_node};
use crate::profile::{
    CLIENT_STREAM_WINDOW_BYTES, CLIENT_STREAMS_MAX, EndpointRole, PEER_IDLE_TIMEOUT,
};
use crate::tls::{ANY_NODE, Authority, ClientTls, Identity, ServerTls};
use crate::{
    CloseCode, Closed, ConnectError, Connection, Endpoint, EndpointLimits, ReceiveError, ResetKey,
    SendError,
};
use quorate_model::node::name::NodeName;
use quorate_runtime::clock::Clock;
use quorate_runtime::entropy;
use quorate_runtime::simulated_host::Host;
use quorate_runtime::supervisor::Supervisor;

const ONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
const TWO: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
const PATIENCE: Duration = Duration::from_secs(1);

/// Two hosts, and both ends of a connection from the second to the first.
struct ConnectedPair {
    network: Network,
    one: Host,
    server: Endpoint,
    dialed: Connection,
    accepted: Connection,
    identity: Identity,
    authority: Authority,
    _installed: Installed,
}

/// Removes the simulated network from this thread when dropped.
struct Installed;

impl Drop for Installed {
    fn drop(&mut self) {
        Network::install(None);
        entropy::seed_this_thread(None);
    }
}

impl ConnectedPair {
    async fn new(role: EndpointRole) -> Self {
        entropy::seed_this_thread(Some(1));
        let network = Network::new(7, LinkConditions::default());
        Network::install(Some(network.clone()));
        let carrier = network.clone();
        // On no host, like the supervisor that spawns it.
        Supervisor::new("network").spawn("carrier", async move { carrier.run().await });
        let ca = make_ca("simulation").unwrap();
        let node = make_node(&ca, &NodeName::parse("n1").unwrap(), &[]).unwrap();
        let authority = Authority::from_pem(&ca.certificate).unwrap();
        let identity = Identity::from_pem(&node.certificate, &node.key).unwrap();
        let (one, two) = (Host::new("one", ONE), Host::new("two", TWO));
        let server = one.enter(|| listen(role, &identity, &authority));
        let client = two.enter(|| Endpoint::dial_only(([0, 0, 0, 0], 0).into(), role).unwrap());
        let tls = match role {
            EndpointRole::Client => ClientTls::for_client(&authority, None).unwrap(),
            EndpointRole::Peer => ClientTls::for_peer(&authority, &identity).unwrap(),
        };
        let (dialed, accepted) =
            tokio::join!(client.connect(server.local_address(), ANY_NODE, &tls, PATIENCE), async {
                server.accept().await.unwrap().complete().await.unwrap()
            });
        let dialed = dialed.unwrap();
        let _installed = Installed;
        Self { network, one, server, dialed, accepted, identity, authority, _installed }
    }
}

fn listen(role: EndpointRole, identity: &Identity, authority: &Authority) -> Endpoint {
    let tls = match role {
        EndpointRole::Client => ServerTls::for_clients(identity, None).unwrap(),
        EndpointRole::Peer => ServerTls::for_peers(identity, authority).unwrap(),
    };
    let address = SocketAddr::new(ONE, 7_400);
    let limits = EndpointLimits::default();
    Endpoint::listen(address, &tls, &ResetKey::from_bytes([1; 32]), limits).unwrap()
}

async fn is_pending(future: impl Future) -> bool {
    tokio::time::timeout(Duration::from_millis(200), future).await.is_err()
}

#[tokio::test(start_paused = true)]
async fn frames_arrive_in_order_over_lossy_links_and_end_cleanly() {
    let pair = ConnectedPair::new(EndpointRole::Peer).await;
    let lossy = LinkConditions { loss: 200, reorder: 300, split: 500, ..LinkConditions::default() };
    pair.network.set_conditions(lossy);
    assert_eq!(pair.accepted.remote().ip(), TWO);
    assert!(pair.dialed.certificate_names().contains(&ANY_NODE.to_owned()));
    let (mut sender, _) = pair.dialed.open_bi().await.unwrap();
    for k in 0..200_u8 {
        sender.send(k, &vec![k; usize::from(k) * 10]).await.unwrap();
    }
    sender.finish().await.unwrap();
    let (mut back, mut receiver) = pair.accepted.accept_bi().await.unwrap();
    for k in 0..200_u8 {
        let frame = receiver.next().await.unwrap().unwrap();
        assert_eq!((frame.kind, &frame.body[..]), (k, &vec![k; usize::from(k) * 10][..]));
    }
    assert_eq!(receiver.next().await, Ok(None));
    assert!(sender.acknowledged().await);
    assert_eq!(sender.send(1, b"late").await, Err(SendError::Finished));
    assert!(matches!(back.send(1, &vec![0; 3 << 20]).await, Err(SendError::TooLong { .. })));
    assert!(pair.network.counts().lost > 0 && pair.network.counts().reordered > 0);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_does_not_read_holds_its_writer_back() {
    let pair = ConnectedPair::new(EndpointRole::Client).await;
    let (mut sender, _) = pair.accepted.open_bi().await.unwrap();
    let body = vec![1; 64 * 1024];
    let window = CLIENT_STREAM_WINDOW_BYTES as usize;
    for _ in 0..window / body.len() {
        sender.queue(1, &body).unwrap();
    }
    sender.queue(1, &body).unwrap();
    assert!(is_pending(sender.flush()).await);
    let (_, mut receiver) = pair.dialed.accept_bi().await.unwrap();
    receiver.next().await.unwrap().unwrap();
    receiver.next().await.unwrap().unwrap();
    assert!(!is_pending(sender.flush()).await);
    // The receiver stops the stream.
    drop(receiver);
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(sender.send(1, b"x").await, Err(SendError::Stopped { code: CloseCode(0) }));
}

#[tokio::test(start_paused = true)]
async fn only_so_many_streams_are_open_and_ended_ones_make_room() {
    let pair = ConnectedPair::new(EndpointRole::Client).await;
    let mut open = Vec::new();
    for _ in 0..CLIENT_STREAMS_MAX {
        let mut sender = pair.dialed.open_uni().await.unwrap();
        sender.send(1, b"here").await.unwrap();
        open.push(sender);
    }
    assert!(is_pending(pair.dialed.open_uni()).await);
    open.pop().unwrap().finish().await.unwrap();
    for _ in 0..CLIENT_STREAMS_MAX {
        let mut receiver = pair.accepted.accept_uni().await.unwrap();
        receiver.next().await.unwrap().unwrap();
        let ended = tokio::time::timeout(Duration::from_millis(50), receiver.next()).await;
        assert!(ended.is_err() || ended == Ok(Ok(None)));
    }
    assert!(!is_pending(pair.dialed.open_uni()).await);
}

#[tokio::test(start_paused = true)]
async fn a_reset_stream_and_a_closed_connection_carry_their_code() {
    let pair = ConnectedPair::new(EndpointRole::Peer).await;
    let mut sender = pair.dialed.open_uni().await.unwrap();
    sender.send(1, b"x").await.unwrap();
    let mut receiver = pair.accepted.accept_uni().await.unwrap();
    sender.reset(CloseCode(9));
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(receiver.next().await, Err(ReceiveError::Reset { code: CloseCode(9) }));
    pair.dialed.close(CloseCode(5), "enough");
    let there = Closed::There { code: CloseCode(5), reason: "enough".to_owned() };
    assert_eq!(pair.accepted.closed().await, there);
    assert_eq!(pair.dialed.closed().await, Closed::Here);
    assert_eq!(pair.accepted.open_uni().await.err(), Some(there));
}

#[tokio::test(start_paused = true)]
async fn a_short_cut_delays_and_a_long_one_ends_the_connection_on_both_sides() {
    let pair = ConnectedPair::new(EndpointRole::Peer).await;
    let mut sender = pair.dialed.open_uni().await.unwrap();
    pair.network.cut(TWO, ONE);
    sender.send(1, b"late").await.unwrap();
    assert!(is_pending(pair.accepted.accept_uni()).await);
    pair.network.restore();
    let mut receiver = pair.accepted.accept_uni().await.unwrap();
    assert_eq!(&receiver.next().await.unwrap().unwrap().body[..], b"late");
    let (clock, begun) = (Clock::system(), Clock::system().now());
    pair.network.cut(TWO, ONE);
    pair.network.cut(ONE, TWO);
    assert_eq!(pair.accepted.closed().await, Closed::TimedOut);
    assert_eq!(pair.dialed.closed().await, Closed::TimedOut);
    let silent = clock.since(begun);
    assert!(silent >= PEER_IDLE_TIMEOUT && silent < 2 * PEER_IDLE_TIMEOUT);
    assert_eq!(pair.network.counts().timed_out, 2);
}

#[tokio::test(start_paused = true)]
async fn a_dead_host_is_silent_and_one_that_came_back_has_forgotten() {
    let ConnectedPair { network, one, server, dialed, accepted, identity, authority, _installed } =
        ConnectedPair::new(EndpointRole::Peer).await;
    one.lose_power();
    network.unplug(ONE);
    let mut sender = dialed.open_uni().await.unwrap();
    sender.send(1, b"anybody?").await.unwrap();
    assert!(is_pending(dialed.closed()).await);
    drop((server, accepted));
    let again = Host::new("one", ONE);
    let server = again.enter(|| listen(EndpointRole::Peer, &identity, &authority));
    sender.send(1, b"anybody?").await.unwrap();
    assert_eq!(dialed.closed().await, Closed::Restarted);
    assert_eq!(server.connections(), 0);
    assert_eq!(network.counts().forgotten, 1);
}

#[tokio::test(start_paused = true)]
async fn dials_are_refused_unanswered_or_of_another_edge() {
    let pair = ConnectedPair::new(EndpointRole::Peer).await;
    let two = Host::new("two", TWO);
    let own = Endpoint::dial_only(([0, 0, 0, 0], 0).into(), EndpointRole::Client);
    let client = two.enter(|| own.unwrap());
    let tls = ClientTls::for_client(&pair.authority, None).unwrap();
    let server = pair.server.local_address();
    let other_edge = client.connect(server, ANY_NODE, &tls, PATIENCE).await.err();
    let refused = |error| {
        matches!(
            error,
            Some(ConnectError::Handshake { source: Closed::Tls { alert: 120, .. }, .. })
        )
    };
    assert!(refused(other_edge));
    let unused = SocketAddr::new(TWO, 1);
    let unanswered = client.connect(unused, ANY_NODE, &tls, PATIENCE).await.err();
    assert_eq!(unanswered, Some(ConnectError::TimedOut { address: unused }));
    pair.server.stop_listening();
    let tls = ClientTls::for_peer(&pair.authority, &pair.identity).unwrap();
    let unanswered = client.connect(server, ANY_NODE, &tls, PATIENCE).await.err();
    assert_eq!(unanswered, Some(ConnectError::TimedOut { address: server }));
    assert_eq!(pair.accepted.close_reason(), None, "open connections continue");
    pair.server.close(CloseCode(3), "bye");
    let bye = Closed::There { code: CloseCode(3), reason: "bye".to_owned() };
    assert_eq!(pair.dialed.closed().await, bye);
}
