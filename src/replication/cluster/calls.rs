//! Calls between members, for parts such as the gateway that know neither peers nor lanes. A call has a
//! purpose, and its request and answer are opaque bytes.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::call_links::{CallLinks, IDLE_TIME, Reply};
use super::lanes::{Lane, Lanes};
use super::peers::{PeerFault, Peers};
use crate::peer::IncomingStream;
use quorate_domain::id::NodeId;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::metrics;

/// What a call is about; the numbers are on the wire and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallPurpose {
    /// A client of the other member decides on credentials.
    Authenticate = 1,
    /// A client of the other member has a token with an unknown key, and this member is the leader.
    IssuerKeys = 12,
    /// A client of the other member answers a request or takes a notification.
    Call = 2,
    /// A client of the other member reads the metrics of this one.
    Metrics = 3,
    /// The same of its settings or log lines.
    Details = 4,
    /// A client of the other member wants this one drained.
    Drain = 5,
    /// The other member stops, and names this one to its clients of MQTT.
    MqttAddresses = 6,
    /// A client of the other member wants this one to write a snapshot.
    Snapshot = 7,
    /// A client of the other member is about to take over a session whose connection is here.
    Receipts = 8,
    /// A client of the other member shows a ticket that this one has issued.
    Ticket = 9,
    /// The other member is about to begin the queue of MQTT messages, and asks how far back the log of this one reaches.
    LogStart = 20,
    /// A session of the other member has missed events that the log of that member lacks.
    Events = 21,
    /// The other member passes on the proofs of passwords that were found right.
    PasswordProofs = 22,
}

/// Places for calls, by member, purpose and share.
type Places = BTreeMap<(u64, u8, u64), Arc<Semaphore>>;

impl CallPurpose {
    /// Calls in one share that may wait for one member. Each takes a stream of the connection, and votes, heartbeats and
    /// repair need streams too: there are 256.
    fn places(self) -> usize {
        match self {
            Self::Authenticate => 8,
            Self::Ticket => 4,
            Self::Metrics
            | Self::Details
            | Self::Drain
            | Self::MqttAddresses
            | Self::Snapshot
            | Self::LogStart
            | Self::Events
            | Self::PasswordProofs
            | Self::Receipts => 2,
            Self::Call => 32,
            Self::IssuerKeys => 4,
        }
    }
}

type Handler = Arc<dyn Fn(Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// The handlers by the number of their purpose; clones share them.
#[derive(Clone, Default)]
pub(super) struct Handlers(Arc<RwLock<BTreeMap<u8, Handler>>>);

impl Handlers {
    /// Passes a request to the handler of its purpose, if there is one.
    pub(super) fn start(&self, mut request: Bytes) -> Option<BoxFuture<'static, Option<Bytes>>> {
        let purpose = request.try_get_u8().ok()?;
        let handler = {
            let handlers = self.0.read();
            Arc::clone(handlers.get(&purpose)?)
        };
        Some(handler(request))
    }
}

/// Shares of the places for calls to a member: one client can fill one of them.
const SHARES: u64 = 4;

/// Calls to other members, and the handlers of theirs; clones share them.
#[derive(Clone)]
pub struct Calls {
    peers: Peers,
    handlers: Handlers,
    pub(super) links: Arc<CallLinks>,
    places: Arc<RwLock<Places>>,
}

impl Calls {
    /// Without handlers yet.
    pub(crate) fn new(peers: Peers) -> Self {
        let handlers = Handlers::default();
        let links = Arc::new(CallLinks::new(peers.clone(), handlers.clone()));
        Self { peers, handlers, links, places: Arc::default() }
    }

    /// Serves the lanes of these calls.
    pub(crate) fn register(&self, lanes: &mut Lanes) {
        let calls = self.clone();
        lanes.register(Lane::Call, move |stream| calls.clone().serve(stream));
        self.links.register(lanes);
    }

    /// Lets these workers send and serve calls of [`CallPurpose::Call`] on connections that they drive themselves. It has
    /// no effect on a simulated network.
    pub fn use_workers(&self, workers: &Supervisor) {
        self.links.start(workers, IDLE_TIME);
    }

    /// Registers the handler of a purpose, in place of an earlier one. It may have no answer.
    pub fn handle<F>(
        &self,
        purpose: CallPurpose,
        handler: impl Fn(Bytes) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Option<Bytes>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |question| Box::pin(handler(question)));
        let mut handlers = self.handlers.0.write();
        handlers.insert(purpose as u8, handler);
    }

    /// Waits for a place for one more call to a member, to be held during the call. `client`: on whose behalf.
    pub async fn place(
        &self,
        member: NodeId,
        purpose: CallPurpose,
        client: u64,
    ) -> Option<OwnedSemaphorePermit> {
        let key = (member.0, purpose as u8, client % SHARES);
        let known = {
            let places = self.places.read();
            places.get(&key).map(Arc::clone)
        };
        let places = known.unwrap_or_else(|| {
            let mut places = self.places.write();
            Arc::clone(
                places.entry(key).or_insert_with(|| Arc::new(Semaphore::new(purpose.places()))),
            )
        });
        // It is never closed.
        places.acquire_owned().await.ok()
    }

    /// Calls a member and waits for its answer; an error if it has none, or not within `patience`.
    pub async fn call(
        &self,
        member: NodeId,
        purpose: CallPurpose,
        question: &[u8],
        patience: Duration,
    ) -> Result<Bytes, PeerFault> {
        let mut request = BytesMut::with_capacity(1 + question.len());
        request.put_u8(purpose as u8);
        request.put_slice(question);
        let mut request = request.freeze();
        if purpose == CallPurpose::Call {
            request = match self.links.call(member, request, patience).await {
                Reply::Answered(answer) => return Ok(answer),
                Reply::Failed(fault) => return Err(fault),
                Reply::Unsent(request) => request,
            };
            metrics::request_forwarded_on_mesh();
        }
        self.peers.call(member.0, Lane::Call, request, patience).await
    }

    async fn serve(self, mut stream: IncomingStream) {
        let Ok(Some(request)) = stream.request().await else { return };
        let Some(handler) = self.handlers.start(request) else { return };
        let answer = tokio::select! {
            answer = handler => answer,
            // The peer no longer waits.
            _ = stream.sender.acknowledged() => return,
        };
        if let Some(answer) = answer {
            let _gone = stream.reply(answer).await;
        }
    }
}

impl fmt::Debug for Calls {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Calls").finish_non_exhaustive()
    }
}
