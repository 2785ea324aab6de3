//! The called side of a link: one task on a worker that accepts it and runs the handlers of its calls side by side.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;

use super::caller::OPEN_TIMEOUT;
use super::resumable::{Broken, Halves, MESSAGE_BYTES_MAX, Message, ResumableStream};
use super::{
    ANSWER, CALL, CANCEL, CallLinks, FINISHED, LINK_CALLS_MAX, NO_ANSWER, OPEN, READY, RESUME,
    TICK, TOKEN, ticks, token_in,
};
use crate::peer::{FrameSender, IncomingStream};
use quorate_domain::id::NodeId;
use quorate_runtime::entropy;
use quorate_transport::{Closed, Connection, Endpoint};

/// Time limit for accepting a link.
const ACCEPT_TIMEOUT: Duration = OPEN_TIMEOUT.saturating_mul(2);
/// How long the calls of a broken link are kept for its caller to resume them.
const RESUME_TIME: Duration = Duration::from_secs(30);

/// Serves a stream on which a member opens or resumes a link. Dropping the stream declines.
pub(super) async fn receive(links: Arc<CallLinks>, stream: IncomingStream) {
    let IncomingStream { peer, connection, sender, mut receiver, .. } = stream;
    let (Some(setup), Some(member)) = (links.setup.get(), links.peers.roster().id(&peer)) else {
        return;
    };
    let Ok(Some(frame)) = receiver.next().await else { return };
    match (frame.kind, frame.body.first_chunk::<2>()) {
        (OPEN, Some(worker)) => {
            let Ok(place) = Arc::clone(&links.incoming_places).try_acquire_owned() else { return };
            let mut token = [0; 16];
            if entropy::fill(&mut token).is_err() {
                return;
            }
            let token = u128::from_le_bytes(token);
            let link = IncomingLink { links: Arc::clone(&links), member, connection, token };
            let task = async move {
                link.run(sender).await;
                drop(place);
            };
            // The clients of a node that has few are all on its first worker, and so are their calls on both nodes.
            let worker = usize::from(u16::from_le_bytes(*worker)) % setup.workers.worker_count();
            setup.workers.on_worker(worker, || setup.workers.spawn_until_stop("call link", task));
        }
        (RESUME, _) => {
            let Some(token) = token_in(&frame.body) else { return };
            let link = links.incoming().get(&(member, token)).cloned();
            if let Some(link) = link {
                let _ended = link.try_send((sender, receiver));
            }
        }
        _ => {}
    }
}

struct IncomingLink {
    links: Arc<CallLinks>,
    member: NodeId,
    /// The number of the mesh's connection to the member.
    connection: u64,
    token: u128,
}

/// Where the messages of a link travel.
enum Carrier {
    Link {
        connection: Connection,
        _endpoint: Box<Endpoint>,
    },
    /// The link has been broken for this time.
    Missing(Duration),
    Mesh,
}

impl IncomingLink {
    async fn run(self, opening: FrameSender) {
        let (resume, resumed) = mpsc::channel(1);
        self.links.incoming().insert((self.member, self.token), resume);
        let accepted = tokio::time::timeout(ACCEPT_TIMEOUT, Box::pin(self.accept(opening))).await;
        if let Ok(Some((carrier, halves))) = accepted {
            self.serve(carrier, halves, resumed).await;
        }
    }

    async fn accept(&self, mut opening: FrameSender) -> Option<(Carrier, Halves)> {
        let port = &self.links.setup.get()?.port;
        let probe = port.await_probe(self.token);
        opening.send(TOKEN, &self.token.to_le_bytes()).await.ok()?;
        let path = probe.await.ok()?;
        // A proxy may forward everything from one address. The kernel cannot tell the link from the mesh then.
        if self.links.peers.mesh().peers().values().any(|peer| peer.remote == path.remote) {
            return None;
        }
        let listening = port.listen(path);
        let endpoint = listening
            .inspect_err(|error| tracing::debug!(%error, "call link not accepted"))
            .ok()?;
        opening.send(READY, &[]).await.ok()?;
        drop(opening);
        let connection = endpoint.accept().await?.complete().await.ok()?;
        endpoint.stop_listening();
        if !self.links.is_certified(&connection, self.member) {
            return None;
        }
        let mut halves = connection.open_bi().await.ok()?;
        halves.0.send(READY, &[]).await.ok()?;
        Some((Carrier::Link { connection, _endpoint: Box::new(endpoint) }, halves))
    }

    /// Returns when the caller has finished or is gone. The handlers that still run are dropped.
    async fn serve(
        &self,
        mut carrier: Carrier,
        halves: Halves,
        mut resumed: mpsc::Receiver<Halves>,
    ) {
        let mut stream = ResumableStream::default();
        stream.attach(halves);
        let mut running = FuturesUnordered::new();
        let mut aborts: BTreeMap<u64, AbortHandle> = BTreeMap::new();
        let mut ticks = ticks();
        loop {
            let message = tokio::select! {
                // The answers that are ready are sent together.
                biased;
                Some(halves) = resumed.recv() => {
                    stream.attach(halves);
                    carrier = Carrier::Mesh;
                    continue;
                }
                _ = ticks.tick() => {
                    if carrier.is_overdue_after(TICK) || !self.is_current() {
                        return;
                    }
                    stream.confirm();
                    continue;
                }
                Some((call, answer)) = running.next() => {
                    aborts.remove(&call);
                    reply(&mut stream, call, answer);
                    continue;
                }
                message = stream.next() => message,
            };
            match message {
                Ok(Message { kind: CALL, call, payload }) => {
                    if running.len() + stream.unconfirmed() >= LINK_CALLS_MAX || !self.is_current()
                    {
                        return;
                    }
                    let Some(handler) = self.links.handlers.start(payload) else {
                        reply(&mut stream, call, None);
                        continue;
                    };
                    let (handler, abort) = abortable(handler);
                    aborts.insert(call, abort);
                    running.push(async move { (call, handler.await.ok().flatten()) });
                }
                Ok(Message { kind: CANCEL, call, .. }) => {
                    if let Some(abort) = aborts.get(&call) {
                        abort.abort();
                    }
                }
                Err(Broken) if carrier.may_be_resumed() => {
                    stream.detach();
                    carrier = Carrier::Missing(Duration::ZERO);
                }
                Ok(_) | Err(Broken) => return,
            }
        }
    }

    fn is_current(&self) -> bool {
        self.links.is_current(self.member, self.connection)
    }
}

impl Drop for IncomingLink {
    fn drop(&mut self) {
        self.links.incoming().remove(&(self.member, self.token));
    }
}

impl Carrier {
    fn may_be_resumed(&self) -> bool {
        let Self::Link { connection, .. } = self else { return false };
        !matches!(connection.close_reason(), Some(Closed::There { code: FINISHED, .. }))
    }

    fn is_overdue_after(&mut self, passed: Duration) -> bool {
        let Self::Missing(time) = self else { return false };
        *time += passed;
        *time > RESUME_TIME
    }
}

fn reply(stream: &mut ResumableStream, call: u64, answer: Option<Bytes>) {
    match answer.filter(|answer| answer.len() <= MESSAGE_BYTES_MAX) {
        Some(answer) => stream.push(ANSWER, call, answer),
        None => stream.push(NO_ANSWER, call, Bytes::new()),
    }
}
