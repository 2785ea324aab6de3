//! Two members with two workers each, over loopback. A handler answers with the name of its thread, which shows the path
//! of its call: a link is served by a worker.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::cluster::{CallPurpose, Calls, PeerFault, Roster, RosterEntry, RosterView};
use crate::peer::{Authority, Identity, Mesh, MeshSettings, ResetKey};
use quorate_domain::id::{ClusterId, Lineage};
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::members::{MemberRole, Members};
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::clock::Clock;
use quorate_transport::certificate::{Pem, make_ca, make_node};

const PATIENCE: Duration = Duration::from_secs(20);
const CALLED: NodeId = NodeId(2);

struct Member {
    calls: Calls,
    peers: Peers,
    workers: Supervisor,
    mesh_tasks: Supervisor,
    /// Cloned by each handler that waits.
    handlers: Arc<()>,
    /// Calls of `stall` that have been handled.
    stalls: Arc<AtomicUsize>,
}

#[derive(Clone, Copy)]
struct Options {
    listen: &'static str,
    incarnation: u64,
    idle_time: Duration,
}

const USUAL: Options = Options { listen: "127.0.0.1:0", incarnation: 1, idle_time: IDLE_TIME };

fn name(id: u64) -> NodeName {
    NodeName::parse(&format!("n{id}")).unwrap()
}

fn start(ca: &Pem, id: u64, options: Options, seed: Option<SocketAddr>) -> Member {
    let pem = make_node(ca, &name(id), &[]).unwrap();
    let settings = MeshSettings {
        listen: options.listen.parse().unwrap(),
        advertise: None,
        seeds: seed.and_then(NodeAddress::from_socket).into_iter().collect(),
        identity: Identity::from_pem(&pem.certificate, &pem.key).unwrap(),
        authority: Authority::from_pem(&ca.certificate).unwrap(),
        reset_key: ResetKey::from_bytes([id as u8; 32]),
        known: Vec::new(),
        multicast: None,
    };
    let hello = Hello::new(name(id), id, options.incarnation);
    let workers = Supervisor::new("node").with_workers(2).unwrap();
    let mesh_tasks = workers.group("mesh");
    let (mesh, streams) = Mesh::start(settings, hello, &mesh_tasks).unwrap();
    let entry =
        |id| RosterEntry { id: NodeId(id), name: name(id), nonce: id, role: MemberRole::Voter };
    let roster = Roster {
        cluster: ClusterId::default(),
        lineage: Lineage::default(),
        changed: 1,
        members: vec![entry(1), entry(2)],
    };
    let peers = Peers::new(mesh, NodeId(id), RosterView::new(roster), Clock::system());
    let calls = Calls::new(peers.clone());
    let mut lanes = Lanes::new(peers.clone(), mesh_tasks.clone());
    calls.register(&mut lanes);
    mesh_tasks.spawn("lanes", lanes.run(streams, mesh_tasks.stop_signal()));
    calls.links.start(&workers, options.idle_time);
    let (handlers, stalls) = (Arc::new(()), Arc::new(AtomicUsize::new(0)));
    let (running, stalled) = (Arc::downgrade(&handlers), Arc::clone(&stalls));
    calls.handle(CallPurpose::Call, move |question| {
        let (running, stalled) = (running.clone(), Arc::clone(&stalled));
        async move {
            if question == "wait" {
                let _running = running.upgrade();
                std::future::pending::<()>().await;
            } else if question == "stall" {
                stalled.fetch_add(1, Ordering::Relaxed);
                // Longer than the idle timeout of the link's connection.
                std::thread::sleep(Duration::from_secs(3));
            }
            Some(Bytes::from(std::thread::current().name()?.to_owned()))
        }
    });
    Member { calls, peers, workers, mesh_tasks, handlers, stalls }
}

/// The caller and the called member, with these options for the second one and its `idle_time` for both.
async fn pair(ca: &Pem, options: Options) -> (Member, Member) {
    let called = start(ca, 2, options, None);
    let mut seed = called.peers.mesh().local_address();
    if seed.ip().is_unspecified() {
        // Not the address from which the kernel would answer.
        seed.set_ip([127, 0, 0, 2].into());
    }
    let caller = start(ca, 1, Options { idle_time: options.idle_time, ..USUAL }, Some(seed));
    until(|| async { caller.call(b"").await.is_ok() }).await;
    (caller, called)
}

async fn until<F: Future<Output = bool>>(holds: impl Fn() -> F) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap();
}

impl Member {
    /// Whether the call was served by a worker.
    async fn call(&self, question: &[u8]) -> Result<bool, PeerFault> {
        let answer = self.calls.call(CALLED, CallPurpose::Call, question, PATIENCE).await?;
        Ok(answer.starts_with(b"worker "))
    }

    /// Calls until a link is used. No call may fail meanwhile.
    async fn link(&self) {
        until(|| async { self.call(b"").await.unwrap() }).await;
    }

    async fn has_no_links(&self) {
        let links = &self.calls.links;
        let has_none = || {
            [&links.outgoing_places, &links.incoming_places]
                .iter()
                .all(|places| places.available_permits() == CALL_LINKS_MAX)
        };
        until(|| std::future::ready(has_none())).await;
    }

    async fn has_waiting_handlers(&self, count: usize) {
        until(|| std::future::ready(Arc::strong_count(&self.handlers) == 1 + count)).await;
    }
}

#[tokio::test]
async fn small_calls_use_the_link_and_large_ones_the_mesh() {
    let (caller, _called) = pair(&make_ca("test").unwrap(), USUAL).await;
    caller.link().await;
    // The purpose takes one byte.
    assert_eq!(caller.call(&vec![0; LINK_REQUEST_BYTES_MAX - 1]).await, Ok(true));
    assert_eq!(caller.call(&vec![0; LINK_REQUEST_BYTES_MAX]).await, Ok(false));
    for _ in 0..3 * LINK_CALLS_MAX {
        assert_eq!(caller.call(b"").await, Ok(true));
    }
}

#[tokio::test]
async fn a_member_on_a_wildcard_address_gets_a_link() {
    let options = Options { listen: "0.0.0.0:0", ..USUAL };
    let (caller, _called) = pair(&make_ca("test").unwrap(), options).await;
    caller.link().await;
}

#[tokio::test]
async fn members_without_room_for_a_link_use_the_mesh() {
    let ca = make_ca("test").unwrap();
    let called = start(&ca, 2, USUAL, None);
    called.calls.links.incoming_places.forget_permits(CALL_LINKS_MAX);
    let caller = start(&ca, 1, USUAL, Some(called.peers.mesh().local_address()));
    until(|| async { caller.call(b"").await.is_ok() }).await;
    caller.has_no_links().await;
    assert_eq!(caller.call(b"").await, Ok(false));
}

#[tokio::test]
async fn slow_calls_block_no_others_and_are_cancelled_and_a_full_link_leaves_calls_to_the_mesh() {
    let (caller, called) = pair(&make_ca("test").unwrap(), USUAL).await;
    caller.link().await;
    let slow = |count| futures::future::join_all((0..count).map(|_| caller.call(b"wait")));
    let others = async {
        called.has_waiting_handlers(LINK_CALLS_MAX - 1).await;
        assert_eq!(caller.call(b"").await, Ok(true));
        let beyond = async {
            called.has_waiting_handlers(LINK_CALLS_MAX).await;
            caller.call(b"").await
        };
        tokio::select! {
            _ = slow(1) => panic!("a slow call has ended"),
            beyond = beyond => assert_eq!(beyond, Ok(false)),
        }
    };
    tokio::select! {
        _ = slow(LINK_CALLS_MAX - 1) => panic!("the slow calls have ended"),
        () = others => {}
    }
    called.has_waiting_handlers(0).await;
    caller.link().await;
}

#[tokio::test]
async fn calls_on_a_link_that_breaks_are_answered_and_run_once() {
    let (caller, called) = pair(&make_ca("test").unwrap(), USUAL).await;
    caller.link().await;
    let behind = async {
        until(|| std::future::ready(called.stalls.load(Ordering::Relaxed) == 1)).await;
        caller.call(b"").await
    };
    let (stalled, behind) = tokio::join!(caller.call(b"stall"), behind);
    assert_eq!(stalled, Ok(true));
    assert!(behind.is_ok());
    assert_eq!(called.stalls.load(Ordering::Relaxed), 1);
    caller.has_no_links().await;
    caller.link().await;
}

#[tokio::test]
async fn an_idle_link_is_closed_and_opened_again() {
    let options = Options { idle_time: 2 * TICK, ..USUAL };
    let (caller, called) = pair(&make_ca("test").unwrap(), options).await;
    caller.link().await;
    caller.has_no_links().await;
    called.has_no_links().await;
    assert_eq!(caller.call(b"").await, Ok(false));
    caller.link().await;
}

#[tokio::test]
async fn a_restarted_member_gets_a_new_link() {
    let ca = make_ca("test").unwrap();
    let (caller, called) = pair(&ca, USUAL).await;
    caller.link().await;
    called.peers.mesh().stop().await;
    assert!(called.mesh_tasks.stop(PATIENCE).await.is_empty());
    assert!(called.workers.stop(PATIENCE).await.is_empty());
    drop(called);
    caller.has_no_links().await;
    let seed = caller.peers.mesh().local_address();
    let _called = start(&ca, 2, Options { incarnation: 2, ..USUAL }, Some(seed));
    until(|| async { caller.call(b"").await == Ok(true) }).await;
}

#[tokio::test]
async fn a_removed_member_loses_its_link() {
    let (caller, called) = pair(&make_ca("test").unwrap(), USUAL).await;
    caller.link().await;
    called.peers.roster_view().follow(&Members::default(), true);
    assert_eq!(caller.call(b"").await, Err(PeerFault::Closed));
    called.has_no_links().await;
}
