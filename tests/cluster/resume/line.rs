//! A proxy between a client and its node that stalls at a chosen frame: frames before it have
//! arrived, nothing after it does, and neither side notices until the connection breaks.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use quorate::client::{ClientConfig, Patience};
use quorate::protocol::delivery::{Event, EventMessage, NotifiedChange, UnsubscribeReason};
use quorate::protocol::frame::put_frame;
use quorate::protocol::kind;
use quorate::supervisor::Supervisor;
use quorate::transport::certificate::{Pem, make_node};
use quorate::transport::profile::EndpointRole;
use quorate::transport::tls::{ANY_NODE, Authority, ClientTls, Identity, ServerTls};
use quorate::transport::{
    CloseCode, Connection, Endpoint, EndpointLimits, Frame, FrameReceiver, FrameSender, ResetKey,
};
use tokio::sync::watch;

use super::relay;
use crate::test_cluster::{PATIENCE, name};

/// How long a stalled line is silent before the client loses its connection: long enough for the
/// client to read what has passed.
const SILENCE: Duration = Duration::from_secs(1);

/// Where a line stalls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cut {
    /// At a frame of this kind, as [`kind_of`] names it.
    pub(crate) what: &'static str,
    /// Counted from 1.
    pub(crate) nth: usize,
    /// The frame itself still arrives.
    pub(crate) after: bool,
}

/// When a client loses its connection over a stalled line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Breaks {
    /// After [`SILENCE`]; its node is not informed.
    Soon,
    /// When its node closes the connection, or is gone.
    WithTheNode,
}

/// Connects clients to one node until it stalls.
pub(crate) struct Line {
    address: SocketAddr,
    gate: Arc<Gate>,
    supervisor: Supervisor,
}

struct Gate {
    cut: Cut,
    breaks: Breaks,
    seen: Mutex<usize>,
    dead: watch::Sender<bool>,
    /// A client has begun to send its hello.
    is_used: AtomicBool,
}

#[derive(PartialEq, Eq)]
enum Lets {
    Through,
    ThroughAndDies,
    Nothing,
}

impl Line {
    /// A line to the node at `node`, with a certificate of this authority.
    pub(crate) fn open(ca: &Pem, node: SocketAddr, cut: Cut, breaks: Breaks) -> Self {
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let pem = make_node(ca, &name("line"), &[]).unwrap();
        let identity = Identity::from_pem(&pem.certificate, &pem.key).unwrap();
        let tls = ServerTls::for_clients(&identity, None).unwrap();
        let key = ResetKey::from_bytes([3; 32]);
        let listener = Endpoint::listen(any, &tls, &key, EndpointLimits::default()).unwrap();
        let address = listener.local_address();
        let dialer = Endpoint::dial_only(any, EndpointRole::Client).unwrap();
        let authority = Authority::from_pem(&ca.certificate).unwrap();
        let gate = Gate {
            cut,
            breaks,
            seen: Mutex::new(0),
            dead: watch::Sender::new(false),
            is_used: AtomicBool::new(false),
        };
        let (gate, supervisor) = (Arc::new(gate), Supervisor::new("line"));
        let (shared, tasks) = (Arc::clone(&gate), supervisor.clone());
        supervisor.spawn("line", async move {
            while let Some(accepting) = listener.accept().await {
                if *shared.dead.borrow() {
                    accepting.refuse();
                    continue;
                }
                let Ok(client) = accepting.complete().await else { continue };
                let tls = ClientTls::for_client(&authority, None).unwrap();
                let Ok(node) = dialer.connect(node, ANY_NODE, &tls, PATIENCE).await else {
                    client.close(CloseCode(0), "no node");
                    continue;
                };
                tasks.spawn("call", call(tasks.clone(), Arc::clone(&shared), client, node));
            }
        });
        Self { address, gate, supervisor }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The addresses for a client that opens its session over this line, and continues it at the `later` ones. A client
    /// tries a second address when the first is slow, so the later ones answer only after the line has been used.
    pub(crate) fn addresses_with(&self, later: &[SocketAddr]) -> Vec<String> {
        let relayed = later.iter().map(|node| {
            let gate = Arc::clone(&self.gate);
            relay::start(&self.supervisor, *node, move || gate.is_used.load(Ordering::Relaxed))
        });
        std::iter::once(self.address).chain(relayed).map(|address| address.to_string()).collect()
    }

    /// The settings of a client with these addresses that stays on a slow line until the line breaks.
    pub(crate) fn config_with(&self, later: &[SocketAddr], authority: &Authority) -> ClientConfig {
        ClientConfig::new(self.addresses_with(later), authority.clone())
            .renew_session(false)
            .password("admin", "secret")
            .patience(Patience { unanswered: PATIENCE, ..Patience::default() })
    }

    /// Whether it has stalled.
    pub(crate) fn is_dead(&self) -> bool {
        *self.gate.dead.borrow()
    }
}

impl Gate {
    fn lets(&self, what: &str) -> Lets {
        if *self.dead.borrow() {
            return Lets::Nothing;
        }
        if what != self.cut.what {
            return Lets::Through;
        }
        let mut seen = self.seen.lock().unwrap();
        *seen += 1;
        if *seen != self.cut.nth {
            return Lets::Through;
        }
        self.dead.send_replace(true);
        if self.cut.after { Lets::ThroughAndDies } else { Lets::Nothing }
    }

    /// Never returns once the line is dead, so that no stream appears to end.
    async fn dies(&self) {
        // The sender lives in `self`.
        let _ = self.dead.subscribe().wait_for(|dead| *dead).await;
    }

    /// Waits until the client is to lose its connection although the node has not closed it.
    async fn breaks(&self) {
        self.dies().await;
        match self.breaks {
            Breaks::Soon => tokio::time::sleep(SILENCE).await,
            Breaks::WithTheNode => std::future::pending().await,
        }
    }
}

/// Forwards one connection.
async fn call(tasks: Supervisor, gate: Arc<Gate>, client: Connection, node: Connection) {
    let Ok((to_client, from_client)) = client.accept_bi().await else { return };
    gate.is_used.store(true, Ordering::Relaxed);
    let Ok((to_node, from_node)) = node.open_bi().await else { return };
    tasks.spawn("requests", carry(Arc::clone(&gate), from_client, to_node, false));
    tasks.spawn("answers", carry(Arc::clone(&gate), from_node, to_client, true));
    let mut breaks = std::pin::pin!(gate.breaks());
    loop {
        tokio::select! {
            stream = node.accept_uni() => {
                let Ok(stream) = stream else { break };
                let Ok(onward) = client.open_uni().await else { break };
                tasks.spawn("stream", carry(Arc::clone(&gate), stream, onward, true));
            }
            _ = client.closed() => break,
            () = &mut breaks => {
                client.close(CloseCode(0), "the line is dead");
                // The node's side stays open: dropping it would close it.
                return std::future::pending().await;
            }
        }
    }
    // Either side's close is forwarded to the other, once the node is stopped.
    let code = CloseCode(0);
    node.close(code, "the line is down");
    client.close(code, "the line is down");
}

async fn carry(gate: Arc<Gate>, mut from: FrameReceiver, mut to: FrameSender, counts: bool) {
    loop {
        let frame = tokio::select! {
            biased;
            () = gate.dies() => break,
            frame = from.next() => frame,
        };
        let Ok(Some(frame)) = frame else {
            let _ = to.finish().await;
            return;
        };
        let lets = gate.lets(if counts { kind_of(&frame) } else { "" });
        if lets == Lets::Nothing {
            break;
        }
        let mut buffer = BytesMut::new();
        put_frame(&mut buffer, frame.kind, |body| body.put_slice(&frame.body));
        if to.send_frames(buffer.freeze()).await.is_err() || lets == Lets::ThroughAndDies {
            break;
        }
    }
    // A dropped stream would appear to end.
    std::future::pending::<()>().await;
    drop((from, to));
}

/// The kind of a frame sent by the node.
fn kind_of(frame: &Frame) -> &'static str {
    match frame.kind {
        kind::ACKNOWLEDGED => return "acknowledged",
        kind::HEARTBEAT => return "beat",
        kind::EVENTS => return "events",
        kind::BULK => return "bulk",
        kind::ITEM => return "item",
        kind::BULK_END => return "bulk end",
        _ => {}
    }
    let Ok(EventMessage::Event { event, .. }) =
        EventMessage::decode(frame.kind, frame.body.clone())
    else {
        return "other";
    };
    match event {
        Event::Subscribed { .. } => "subscribed",
        Event::Value { .. } => "value",
        Event::Unsubscribed { reason: UnsubscribeReason::Removed, .. } => "unsubscribed: removed",
        Event::Unsubscribed { .. } => "unsubscribed: requested",
        Event::Notified { change: NotifiedChange::Added, .. } => "notified: added",
        Event::Notified { change: NotifiedChange::Removed, .. } => "notified: removed",
        Event::Notified { change: NotifiedChange::Selected, .. } => "notified: selected",
        Event::Notified { change: NotifiedChange::Deselected, .. } => "notified: deselected",
        Event::Notified { change: NotifiedChange::Unknown, .. } => "notified: unknown",
        Event::Reset { .. } => "reset",
        Event::Progress => "progress",
        Event::Initial { .. } => "initial",
        Event::Lagged { .. } => "lagged",
    }
}
