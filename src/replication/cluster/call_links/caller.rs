//! The calling side of a link: one task that opens it, sends the calls of its worker, and passes the replies on.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::resumable::{Broken, Halves, Message, ResumableStream};
use super::{
    ANSWER, CALL, CANCEL, CallLinks, FINISHED, LINK_CALLS_MAX, OPEN, READY, RESUME, TICK, TOKEN,
    ticks, token_in,
};
use crate::cluster::lanes::Lane;
use crate::cluster::peers::PeerFault;
use crate::peer::FrameReceiver;
use quorate_domain::id::NodeId;
use quorate_runtime::telemetry::metrics;
use quorate_transport::tls::ANY_NODE;
use quorate_transport::{BindError, ConnectError, Connection, Endpoint, LinkPort};

/// Time limit for opening a link. The other side waits longer, so that a late handshake does not reach its mesh.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// Between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a link could not be opened, as behind a firewall that also filters source ports.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Ticks without a datagram after which a link counts as broken. A link that works has a keep-alive in each.
const SILENT_TICKS_MAX: u32 = 3;

/// The outcome of a call on a link.
#[derive(Debug)]
pub(in crate::cluster) enum Reply {
    Answered(Bytes),
    /// The member may have received the call.
    Failed(PeerFault),
    /// The link has not sent this request, and will not.
    Unsent(Bytes),
}

/// What callers share with the task of a link.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) worker: usize,
    pub(super) member: NodeId,
    /// The number of the mesh's connection to the member.
    pub(super) connection: u64,
    /// Set when the link is open: what a call may take beyond its patience, as on the mesh.
    way: OnceLock<Duration>,
    requests: mpsc::Sender<Request>,
    places: Arc<Semaphore>,
    /// Notified when a caller has stopped waiting.
    cancelled: Notify,
}

#[derive(Debug)]
pub(super) struct Request {
    payload: Bytes,
    reply: oneshot::Sender<Reply>,
    place: OwnedSemaphorePermit,
}

impl Link {
    pub(super) fn new(
        worker: usize,
        member: NodeId,
        connection: u64,
    ) -> (Arc<Self>, mpsc::Receiver<Request>) {
        let (requests, receiver) = mpsc::channel(LINK_CALLS_MAX);
        let places = Arc::new(Semaphore::new(LINK_CALLS_MAX));
        let (way, cancelled) = (OnceLock::new(), Notify::new());
        (Arc::new(Self { worker, member, connection, way, requests, places, cancelled }), receiver)
    }

    /// Sends a call if the link is open and has room for it. Dropping the future cancels the call.
    pub(super) async fn call(&self, payload: Bytes, patience: Duration) -> Reply {
        let (Some(way), Ok(place)) = (self.way.get(), Arc::clone(&self.places).try_acquire_owned())
        else {
            return Reply::Unsent(payload);
        };
        let (sender, reply) = oneshot::channel();
        if let Err(refused) = self.requests.try_send(Request { payload, reply: sender, place }) {
            return Reply::Unsent(refused.into_inner().payload);
        }
        let mut waiting = CancelOnDrop { reply, cancelled: &self.cancelled };
        match tokio::time::timeout(patience + *way, &mut waiting.reply).await {
            Ok(reply) => reply.unwrap_or(Reply::Failed(PeerFault::Closed)),
            Err(_) => Reply::Failed(PeerFault::Deadline),
        }
    }
}

struct CancelOnDrop<'a> {
    reply: oneshot::Receiver<Reply>,
    cancelled: &'a Notify,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if !self.reply.is_terminated() {
            self.reply.close();
            self.cancelled.notify_one();
        }
    }
}

/// Opens a link and serves it until it is idle or broken.
pub(super) async fn run(
    links: Arc<CallLinks>,
    link: Arc<Link>,
    mut requests: mpsc::Receiver<Request>,
    place: OwnedSemaphorePermit,
) {
    let Some(setup) = links.setup.get() else { return };
    let opened = {
        // It is never closed.
        let _turn = links.opening.acquire().await;
        tokio::time::timeout(OPEN_TIMEOUT, Box::pin(open(&links, &setup.port, &link))).await
    };
    let Opened { endpoint, connection, halves, token } =
        match opened.unwrap_or(Err(OpenFailure::TimedOut)) {
            Ok(opened) => opened,
            Err(error) => {
                tracing::debug!(member = link.member.0, %error, "call link not opened");
                drop(place);
                tokio::time::sleep(RETRY_PAUSE).await;
                return links.forget(&link);
            }
        };
    let mut calls = SentCalls::default();
    calls.stream.attach(halves);
    let _only_here = link.way.set(links.peers.round_trip(link.member.0) * 2);
    calls.serve(&links, &link, &connection, &mut requests, setup.idle_time).await;
    links.forget(&link);
    requests.close();
    while let Some(Request { payload, reply, .. }) = requests.recv().await {
        let _gone = reply.send(Reply::Unsent(payload));
    }
    if calls.waiting.is_empty() || !links.is_current(link.member, link.connection) {
        return connection.close(FINISHED, "");
    }
    calls.stream.detach();
    drop((connection, endpoint));
    calls.finish_on_mesh(&links, &link, token).await;
}

struct Opened {
    endpoint: Endpoint,
    connection: Connection,
    halves: Halves,
    token: u128,
}

#[derive(Debug, thiserror::Error)]
enum OpenFailure {
    #[error(transparent)]
    Peer(#[from] PeerFault),
    #[error(transparent)]
    Socket(#[from] BindError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("the probe or the handshake got no answer")]
    TimedOut,
}

async fn open(links: &CallLinks, port: &LinkPort, link: &Link) -> Result<Opened, OpenFailure> {
    let (_, remote) = links.peers.connection(link.member).ok_or(PeerFault::NotConnected)?;
    let (mut sender, mut receiver) = links.peers.open(link.member.0, Lane::CallLink).await?;
    let worker = u16::try_from(link.worker).unwrap_or(0).to_le_bytes();
    sender.send(OPEN, &worker).await.map_err(|_| PeerFault::Closed)?;
    let token = token_in(&next_of_kind(&mut receiver, TOKEN).await?).ok_or(PeerFault::Closed)?;
    let dialer = port.dialer()?;
    loop {
        dialer.probe(token, remote);
        let ready = tokio::time::timeout(PROBE_INTERVAL, next_of_kind(&mut receiver, READY)).await;
        if let Ok(ready) = ready {
            ready?;
            break;
        }
    }
    let (endpoint, tls) = (dialer.start()?, links.peers.mesh().dial_tls());
    let connection = endpoint.connect(remote, ANY_NODE, tls, OPEN_TIMEOUT).await?;
    if !links.is_certified(&connection, link.member) {
        return Err(PeerFault::WrongNode.into());
    }
    // No call is sent before the member has accepted this node's certificate.
    let mut halves = connection.accept_bi().await.map_err(|_| PeerFault::Closed)?;
    next_of_kind(&mut halves.1, READY).await?;
    Ok(Opened { endpoint, connection, halves, token })
}

async fn next_of_kind(receiver: &mut FrameReceiver, kind: u8) -> Result<Bytes, PeerFault> {
    let frame = receiver.next().await.ok().flatten().filter(|frame| frame.kind == kind);
    frame.map(|frame| frame.body).ok_or(PeerFault::Closed)
}

/// The calls of a link that have no reply yet. Their callers get an error when this is dropped.
#[derive(Default)]
struct SentCalls {
    stream: ResumableStream,
    /// By the number of the call.
    waiting: BTreeMap<u64, Waiting>,
    sent: u64,
}

struct Waiting {
    /// `None`: it has been cancelled.
    reply: Option<oneshot::Sender<Reply>>,
    /// Held until the reply, which limits what both sides keep for the link.
    _place: OwnedSemaphorePermit,
}

impl SentCalls {
    /// Returns when the link is idle or broken, or its member is gone.
    async fn serve(
        &mut self,
        links: &CallLinks,
        link: &Link,
        connection: &Connection,
        requests: &mut mpsc::Receiver<Request>,
        idle_time: Duration,
    ) {
        let mut ticks = ticks();
        let (mut idle, mut silent_ticks, mut packets) = (Duration::ZERO, 0, None);
        loop {
            tokio::select! {
                // The requests that wait are sent together, and a cancellation does not wait behind replies.
                biased;
                _ = ticks.tick() => {
                    let before = std::mem::replace(&mut packets, connection.packets_received());
                    silent_ticks = if packets == before { silent_ticks + 1 } else { 0 };
                    idle = if self.waiting.is_empty() { idle + TICK } else { Duration::ZERO };
                    if idle > idle_time
                        || silent_ticks >= SILENT_TICKS_MAX
                        || !links.is_current(link.member, link.connection)
                    {
                        return;
                    }
                    self.stream.confirm();
                }
                Some(request) = requests.recv() => {
                    idle = Duration::ZERO;
                    self.send(request);
                }
                () = link.cancelled.notified() => self.cancel(),
                message = self.stream.next() => match message {
                    Ok(message) => self.reply(message),
                    Err(Broken) => return,
                },
            }
        }
    }

    /// Gets the missing replies on a stream of the mesh.
    async fn finish_on_mesh(&mut self, links: &CallLinks, link: &Link, token: u128) {
        let Ok(mut halves) = links.peers.open(link.member.0, Lane::CallLink).await else { return };
        if halves.0.queue(RESUME, &token.to_le_bytes()).is_err() {
            return;
        }
        self.stream.attach(halves);
        // The member drops the handlers of cancelled calls when the stream ends.
        while self.waiting.values().any(|waiting| waiting.reply.is_some()) {
            tokio::select! {
                () = link.cancelled.notified() => self.cancel(),
                message = self.stream.next() => match message {
                    Ok(message) => self.reply(message),
                    Err(Broken) => return,
                },
            }
        }
    }

    fn send(&mut self, request: Request) {
        let Request { payload, reply, place } = request;
        if reply.is_closed() {
            return;
        }
        metrics::request_forwarded_on_link();
        self.stream.push(CALL, self.sent, payload);
        self.waiting.insert(self.sent, Waiting { reply: Some(reply), _place: place });
        self.sent += 1;
    }

    fn cancel(&mut self) {
        for (call, waiting) in &mut self.waiting {
            if waiting.reply.take_if(|reply| reply.is_closed()).is_some() {
                self.stream.push(CANCEL, *call, Bytes::new());
            }
        }
    }

    fn reply(&mut self, message: Message) {
        let waiting = self.waiting.remove(&message.call);
        if let Some(reply) = waiting.and_then(|waiting| waiting.reply) {
            let _gone = reply.send(match message.kind {
                ANSWER => Reply::Answered(message.payload),
                _ => Reply::Failed(PeerFault::Closed),
            });
        }
    }
}
