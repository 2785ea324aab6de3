//! Lanes: the classes of streams between members, and this node's handler for each lane.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::mpsc;

use crate::cluster::peers::Peers;
use crate::peer::{IncomingStream, Priority};
use quorate_runtime::supervisor::{StopSignal, Supervisor};

/// Purpose of a stream between members; the numbers are on the wire and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Log entries from the leader, in order, answered in order.
    Append = 1,
    /// Heartbeats, votes and leadership transfer: calls.
    Control = 2,
    /// Commands to the leader, in order.
    Forward = 3,
    /// A snapshot's file in ranges.
    Snapshot = 4,
    /// Requests between members: calls.
    Ask = 5,
    /// A snapshot that a member requests.
    Fetch = 6,
    /// The request of a node that is no member yet: a call.
    Join = 7,
    /// Calls that are passed on by their purpose, see [`Calls`](super::Calls).
    Call = 8,
    /// Committed entries that a replica requests of its upstream.
    Feed = 9,
    /// Opens or resumes a call link.
    CallLink = 10,
}

impl Lane {
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        [
            Self::Append,
            Self::Control,
            Self::Forward,
            Self::Snapshot,
            Self::Ask,
            Self::Fetch,
            Self::Join,
            Self::Call,
            Self::Feed,
            Self::CallLink,
        ]
        .into_iter()
        .find(|lane| *lane as u8 == number)
    }

    pub(crate) fn priority(self) -> Priority {
        match self {
            Self::Control => Priority::High,
            Self::Append
            | Self::Forward
            | Self::Ask
            | Self::Join
            | Self::Call
            | Self::Feed
            | Self::CallLink => Priority::Normal,
            Self::Snapshot | Self::Fetch => Priority::Low,
        }
    }
}

type Handler = Arc<dyn Fn(IncomingStream) -> BoxFuture<'static, ()> + Send + Sync>;

/// Passes the streams that members open to the handler that is registered for their lane. Streams
/// of other nodes are closed, except on [`Lane::Join`], and so are those of lanes without a handler.
pub(crate) struct Lanes {
    peers: Peers,
    supervisor: Supervisor,
    handlers: BTreeMap<Lane, Handler>,
}

impl Lanes {
    /// Without handlers yet; the streams are served in the group `supervisor`.
    pub(crate) fn new(peers: Peers, supervisor: Supervisor) -> Self {
        Self { peers, supervisor, handlers: BTreeMap::new() }
    }

    /// Registers the handler of a lane, in place of an earlier one.
    pub(crate) fn register<F>(
        &mut self,
        lane: Lane,
        handler: impl Fn(IncomingStream) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |stream| Box::pin(handler(stream)));
        self.handlers.insert(lane, handler);
    }

    /// Serves until `stop` or the end of the mesh.
    pub(crate) async fn run(
        self,
        mut streams: mpsc::Receiver<IncomingStream>,
        mut stop: StopSignal,
    ) {
        loop {
            let stream = tokio::select! {
                () = stop.stopped() => return,
                stream = streams.recv() => stream,
            };
            let Some(stream) = stream else { return };
            let Some(handler) = self.handler(&stream) else { continue };
            let serving = handler(stream);
            let mut stop = self.supervisor.stop_signal();
            // One task per stream: a call ends at once, the others live as long as their lane. The
            // mesh limits how many a peer may open.
            self.supervisor.spawn("lane", async move {
                tokio::select! {
                    () = stop.stopped() => {}
                    () = serving => {}
                }
            });
        }
    }

    /// The handler of the stream's lane, if the stream comes from a member or asks to become one.
    fn handler(&self, stream: &IncomingStream) -> Option<&Handler> {
        let lane = Lane::from_number(stream.lane.0)?;
        if lane != Lane::Join {
            let id = self.peers.roster().id(&stream.peer)?;
            self.peers.hello(id)?;
        }
        self.handlers.get(&lane)
    }
}
