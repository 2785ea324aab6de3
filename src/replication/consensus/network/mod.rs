//! The Raft library's network over the lanes between peers.
//!
//! Appends use one stream per follower with a few requests in flight; while the window is full the
//! next request grows. Heartbeats and votes are unary calls on a separate lane, so they never queue
//! behind bulk data. Snapshots have the lane of lowest priority.

pub(crate) mod announcements;
pub(crate) mod commit_notice;
mod pipeline;
pub(crate) mod recognition;
pub(crate) mod spacing;
pub(crate) mod unanswered;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_storage::Log;
use quorate_storage::snapshot::Catalogue;
use tokio::sync::watch;

use self::announcements::Announcements;
use self::unanswered::WaitingReads;
use crate::cluster::{Lane, PeerFault, Peers};
use crate::consensus::append_frame::{
    Ballot, append_head_bytes, ballot_bytes, take_accepted, take_answer, take_verdict,
    transfer_bytes,
};
use crate::consensus::campaign::Campaign;
use crate::consensus::log_agreement::LogAgreement;
use crate::consensus::pace::Pace;
use crate::consensus::raft_codec::CodecError;
use crate::consensus::raft_types::{Snapshot, Types, Vote};
use crate::consensus::snapshot_transfer::send_snapshot;
use crate::log_state::snapshots::SnapshotFile;
use crate::peer::FrameSender;
use crate::status::{NodeState, quarantined};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// Pause before an unreachable peer is tried again; the mesh restores the connection itself.
const RETRY: Duration = Duration::from_millis(20);

/// Frames on an append lane: a head and one payload per entry; answers come back in order.
pub(crate) const FRAME_APPEND: u8 = 1;
pub(crate) const FRAME_PAYLOAD: u8 = 2;
pub(crate) const FRAME_ACCEPTED: u8 = 3;
/// The head of a [commit notice](commit_notice).
pub(crate) const FRAME_NOTICE: u8 = 4;
/// An [announcement](announcements): `index u64`.
pub(crate) const FRAME_FLUSHED: u8 = 5;

/// Unary calls on the control lane: the first byte of the request.
pub(crate) const CALL_HEARTBEAT: u8 = 1;
pub(crate) const CALL_VOTE: u8 = 2;
pub(crate) const CALL_PRE_VOTE: u8 = 3;
pub(crate) const CALL_TRANSFER: u8 = 4;

type AppendAnswer = Result<AppendResult<Types>, RPCError<Types>>;

/// Creates clients for the Raft library.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) clock: Clock,
    pub(crate) supervisor: Supervisor,
    pub(crate) state: watch::Receiver<NodeState>,
    pub(crate) log: Log,
    /// Decides how long votes and answers to heartbeats are waited for.
    pub(crate) pace: Pace,
    pub(crate) campaign: Campaign,
    pub(crate) reads: WaitingReads,
    pub(crate) announcements: Announcements,
}

/// Purpose of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Entries,
    Heartbeats,
}

/// One use of the connection to one peer.
#[derive(Debug)]
pub(crate) struct PeerClient {
    peers: Peers,
    catalogue: Arc<Catalogue>,
    target: u64,
    purpose: Purpose,
    clock: Clock,
    supervisor: Supervisor,
    state: watch::Receiver<NodeState>,
    log: Log,
    agreement: LogAgreement,
    pace: Pace,
    campaign: Campaign,
    reads: WaitingReads,
    announcements: Announcements,
}

impl Network {
    fn client(&self, target: u64, purpose: Purpose) -> PeerClient {
        PeerClient {
            peers: self.peers.clone(),
            catalogue: Arc::clone(&self.catalogue),
            target,
            purpose,
            clock: self.clock,
            supervisor: self.supervisor.clone(),
            state: self.state.clone(),
            log: self.log.clone(),
            agreement: LogAgreement::new(self.log.clone()),
            pace: self.pace.clone(),
            campaign: self.campaign.clone(),
            reads: self.reads.clone(),
            announcements: self.announcements.clone(),
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &()) -> PeerClient {
        self.client(target, Purpose::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &()) -> PeerClient {
        self.client(target, Purpose::Heartbeats)
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> AppendAnswer {
        let mut answers = self.stream_append(futures::stream::iter([rpc]), option).await?;
        answers.next().await.unwrap_or_else(|| Err(unreachable(PeerFault::Closed)))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendAnswer>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            if self.purpose == Purpose::Heartbeats {
                let Some(mut beat) = input.next().await else {
                    return Ok(futures::stream::empty().boxed());
                };
                self.announcements.guard_heartbeat(self.target, &mut beat);
                let answer = self.heartbeat(&beat).await?;
                return Ok(futures::stream::iter([Ok(answer)]).boxed());
            }
            self.open_pipeline(input.boxed()).await
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let asked = self.clock.now();
        let patience = self.vote_patience();
        let answer = self.control(CALL_VOTE, &ballot_bytes(&Ballot::from(&rpc)), patience).await?;
        self.pace.voted(self.clock.since(asked));
        take_answer(answer).map_err(garbled)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.pace.expects_successor(self.clock.now()) {
            // The library asks again after an election timeout.
            return Err(unreachable(PeerFault::Deadline));
        }
        self.campaign.begin();
        let patience = self.vote_patience();
        let answer =
            self.control(CALL_PRE_VOTE, &ballot_bytes(&Ballot::from(&rpc)), patience).await?;
        take_answer(answer).map_err(garbled)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            // A diverged state must not be sent to others. The next leader sends its own.
            () = quarantined(self.state.clone()) => {
                Err(StreamingError::Unreachable(Unreachable::new(&PeerFault::Closed)))
            }
            sent = send_snapshot(
                &self.peers, &self.catalogue, &self.supervisor, self.target, vote, snapshot
            ) => {
                sent.map_err(|fault| StreamingError::Unreachable(Unreachable::new(&fault)))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.pace.await_successor(self.peers.round_trip(*request.to_node_id()), self.clock.now());
        let body = transfer_bytes(&request);
        let verdict = self.control(CALL_TRANSFER, &body, self.vote_patience()).await?;
        take_verdict(verdict).map_err(garbled)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY)))
    }
}

impl PeerClient {
    fn vote_patience(&self) -> Duration {
        self.pace.vote_patience(self.peers.round_trip(self.target))
    }

    async fn heartbeat(
        &self,
        beat: &AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let patience = self.pace.heartbeat_patience(self.peers.round_trip(self.target));
        let answer = self.control(CALL_HEARTBEAT, &append_head_bytes(beat), patience).await?;
        take_accepted(answer).map_err(garbled)
    }

    async fn control(
        &self,
        call: u8,
        body: &[u8],
        patience: Duration,
    ) -> Result<Bytes, RPCError<Types>> {
        let mut request = BytesMut::with_capacity(1 + body.len());
        request.put_u8(call);
        request.put_slice(body);
        let called = self.peers.call_within(self.target, Lane::Control, request.freeze(), patience);
        let called = called.await;
        called.map_err(unreachable)
    }
}

/// Queues the frames of a request.
pub(crate) fn queue_append(
    sender: &mut FrameSender,
    request: &AppendEntriesRequest<Types>,
) -> Result<(), crate::peer::SendError> {
    sender.queue(FRAME_APPEND, &append_head_bytes(request))?;
    for entry in &request.entries {
        sender.queue_shared(FRAME_PAYLOAD, entry.payload().bytes().clone())?;
    }
    Ok(())
}

fn unreachable(fault: PeerFault) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&fault))
}

fn garbled(error: CodecError) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(&error))
}
