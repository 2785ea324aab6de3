//! The Raft library's network over the lanes between peers.
//!
//! Appends use one stream per follower with a few requests in flight; while the window is full the
//! next request grows. Heartbeats and votes are unary calls on a separate lane, so they never queue
//! behind bulk data. Snapshots have the lane of lowest priority.

pub(in crate::replication) mod commit_notice;
pub(in crate::replication) mod unanswered;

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
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_storage::Log;
use quorate_storage::snapshot::Catalogue;
use tokio::sync::watch;

use self::commit_notice::NoticeSender;
use self::unanswered::{Form, Unanswered, WaitingReads};
use crate::clock::Clock;
use crate::cluster::{Lane, PeerFault, Peers};
use crate::domain::id::NodeId;
use crate::peer::{ABANDONED, FrameReceiver, FrameSender, transfer_time_max};
use crate::replica::snapshots::SnapshotFile;
use crate::replication::consensus::append_frame::{
    append_head_bytes, ballot_bytes, take_accepted, take_answer, take_verdict, transfer_bytes,
};
use crate::replication::consensus::campaign::Campaign;
use crate::replication::consensus::log_agreement::LogAgreement;
use crate::replication::consensus::pace::Pace;
use crate::replication::consensus::raft_codec::CodecError;
use crate::replication::consensus::raft_types::{Snapshot, Types, Vote};
use crate::replication::consensus::snapshot_transfer::send_snapshot;
use crate::replication::members::feed::leader::without_fed_entries;
use crate::replication::status::{NodeState, quarantined};
use crate::supervisor::Supervisor;

/// Unanswered append requests per follower. More would only fill the receiver with requests of one
/// entry each; fewer leave the wire idle during a flush.
const APPENDS_IN_FLIGHT: usize = 4;
/// A follower that answers nothing for this long after its requests have had time to arrive gets them again on a new
/// stream.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before an unreachable peer is tried again; the mesh restores the connection itself.
const RETRY: Duration = Duration::from_millis(20);
/// Before a stream ends, so that the engine has prepared the next step of its search in the follower's log. Otherwise the
/// library sends the commit index first, and waits a round trip for the answer.
const END_PAUSE: Duration = Duration::from_millis(1);
/// How long an append stream waits for its peer to connect before it reports it unreachable again.
/// The library pauses between requests of a stream, not between streams that never opened: without
/// this wait the leader would try a dead follower thousands of times a second.
const CONNECT_WAIT: Duration = Duration::from_millis(250);

/// Frames on an append lane: a head and one payload per entry; answers come back in order.
pub(in crate::replication) const FRAME_APPEND: u8 = 1;
pub(in crate::replication) const FRAME_PAYLOAD: u8 = 2;
pub(in crate::replication) const FRAME_ACCEPTED: u8 = 3;
/// The head of a [commit notice](commit_notice).
pub(in crate::replication) const FRAME_NOTICE: u8 = 4;

/// Unary calls on the control lane: the first byte of the request.
pub(in crate::replication) const CALL_HEARTBEAT: u8 = 1;
pub(in crate::replication) const CALL_VOTE: u8 = 2;
pub(in crate::replication) const CALL_PRE_VOTE: u8 = 3;
pub(in crate::replication) const CALL_TRANSFER: u8 = 4;

type AppendAnswer = Result<StreamAppendResult<Types>, RPCError<Types>>;

/// Creates clients for the Raft library.
#[derive(Debug, Clone)]
pub(in crate::replication) struct Network {
    pub(in crate::replication) peers: Peers,
    pub(in crate::replication) catalogue: Arc<Catalogue>,
    pub(in crate::replication) clock: Clock,
    pub(in crate::replication) supervisor: Supervisor,
    pub(in crate::replication) state: watch::Receiver<NodeState>,
    pub(in crate::replication) log: Log,
    /// Decides how long votes and answers to heartbeats are waited for.
    pub(in crate::replication) pace: Pace,
    pub(in crate::replication) campaign: Campaign,
    pub(in crate::replication) reads: WaitingReads,
}

/// Purpose of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Entries,
    Heartbeats,
}

/// One use of the connection to one peer.
#[derive(Debug)]
pub(in crate::replication) struct PeerClient {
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
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let mut answers = self.stream_append(futures::stream::iter([rpc]), option).await?;
        match answers.next().await {
            Some(answer) => Ok(AppendEntriesResponse::from(answer?)),
            None => Err(unreachable(PeerFault::Closed)),
        }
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
                let Some(beat) = input.next().await else {
                    return Ok(futures::stream::empty().boxed());
                };
                let answer = self.heartbeat(&beat).await?;
                return Ok(futures::stream::iter([Ok(answer)]).boxed());
            }
            let run = || self.peers.hello(NodeId(self.target)).map(|hello| hello.incarnation);
            let run_before = run();
            let (sender, receiver) = match self.peers.open(self.target, Lane::Append).await {
                Ok(lane) => lane,
                Err(fault) => {
                    tokio::time::sleep(RETRY).await;
                    self.peers.wait_connected(self.target, CONNECT_WAIT).await;
                    return Err(unreachable(fault));
                }
            };
            // Another run may have answered meanwhile.
            let run = run().filter(|run| run_before == Some(*run));
            let version = run.and_then(|_| self.peers.version(NodeId(self.target)));
            let pipeline = Pipeline {
                input: without_fed_entries(
                    input.boxed(),
                    &self.peers,
                    &self.log,
                    NodeId(self.target),
                    self.clock,
                ),
                sender,
                receiver,
                unanswered: Unanswered::new(version, self.reads.clone()),
                notices: NoticeSender::default(),
                state: PipelineState::Open,
                clock: self.clock,
                agreement: &mut self.agreement,
                run,
                held: None,
                is_used: false,
            };
            let pause = futures::stream::unfold((), async |()| {
                tokio::time::sleep(END_PAUSE).await;
                None
            });
            Ok(futures::stream::unfold(pipeline, Pipeline::step).chain(pause).boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let asked = self.clock.now();
        let patience = self.vote_patience();
        let answer = self.control(CALL_VOTE, &ballot_bytes(&rpc), patience).await?;
        self.pace.voted(self.clock.since(asked));
        take_answer(answer).map_err(garbled)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.campaign.begin();
        let patience = self.vote_patience();
        let answer = self.control(CALL_PRE_VOTE, &ballot_bytes(&rpc), patience).await?;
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
    ) -> Result<StreamAppendResult<Types>, RPCError<Types>> {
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

/// One append stream to one follower.
struct Pipeline<'s> {
    input: BoxStream<'static, AppendEntriesRequest<Types>>,
    sender: FrameSender,
    receiver: FrameReceiver,
    unanswered: Unanswered,
    notices: NoticeSender,
    state: PipelineState,
    clock: Clock,
    agreement: &'s mut LogAgreement,
    /// The follower's run, if it is certain.
    run: Option<u64>,
    /// Waits for the answers to the questions of the agreement.
    held: Option<AppendEntriesRequest<Types>>,
    /// Something was sent to the follower.
    is_used: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PipelineState {
    Open,
    /// The library has no more requests for this stream; answers are still missing.
    Finishing,
    /// The last answer, or an error, was returned.
    Ended,
}

impl Pipeline<'_> {
    /// The next answer; sends requests while it waits.
    async fn step(mut self) -> Option<(AppendAnswer, Self)> {
        if self.state == PipelineState::Ended {
            return None;
        }
        let mut due = self.clock.now() + PROGRESS_TIMEOUT;
        let stalled = tokio::time::sleep_until(due);
        tokio::pin!(stalled);
        let fault = loop {
            let open = self.state == PipelineState::Open;
            let in_flight = self.unanswered.count();
            let busy = self.sender.queued_bytes() > 0;
            let room = open && !busy && self.held.is_none() && in_flight < APPENDS_IN_FLIGHT;
            tokio::select! {
                biased;
                frame = self.receiver.next() => match frame {
                    Ok(Some(frame)) if frame.kind == FRAME_ACCEPTED => {
                        let answer = match take_accepted(frame.body) {
                            Ok(answer) => answer,
                            Err(error) => break garbled(error),
                        };
                        let is_passed = self.unanswered.answered(&answer);
                        let Some(request) = self.held.take() else {
                            if !is_passed {
                                continue;
                            }
                            return Some((Ok(answer), self));
                        };
                        match self.question_answered(answer, request) {
                            Ok(Some(answer)) => return Some((Ok(answer), self)),
                            Ok(None) => {}
                            Err(fault) => break unreachable(fault),
                        }
                    }
                    Ok(None) if in_flight == 0 && !open => return None,
                    _ => break unreachable(PeerFault::Closed),
                },
                sent = self.sender.flush(), if busy => {
                    if sent.is_err() {
                        break unreachable(PeerFault::Closed);
                    }
                }
                request = self.input.next(), if room => match request {
                    Some(request) if self.agreement.is_stuck(&request) => {
                        break unreachable(PeerFault::Closed);
                    }
                    Some(request) => {
                        if in_flight == 0 {
                            // Only the wait for an answer counts, not the wait for work.
                            due = self.clock.now() + PROGRESS_TIMEOUT;
                        }
                        match self.send(request) {
                            Ok(Some(answer)) => return Some((Ok(answer), self)),
                            Ok(None) => {}
                            Err(_) => break unreachable(PeerFault::Closed),
                        }
                    }
                    None if !self.is_used => return None,
                    None => {
                        self.state = PipelineState::Finishing;
                        if self.send_waiting().is_err() || self.sender.finish().await.is_err() {
                            break unreachable(PeerFault::Closed);
                        }
                    }
                },
                () = until(self.notices.due()) => if self.send_waiting().is_err() {
                    break unreachable(PeerFault::Closed);
                },
                () = &mut stalled, if in_flight > 0 => {
                    let deadline = due + transfer_time_max(self.unanswered.bytes());
                    if self.clock.now() >= deadline {
                        break unreachable(PeerFault::Deadline);
                    }
                    stalled.as_mut().reset(deadline);
                }
            }
        };
        // What has not been sent would share the link with its repetition.
        self.sender.reset(ABANDONED);
        if !self.is_used {
            // A member that repairs its log ends each stream at once, and with it the library's pause.
            tokio::time::sleep(RETRY).await;
        }
        self.state = PipelineState::Ended;
        Some((Err(fault), self))
    }

    /// Takes the answer to a question before `request`; gives the answer for the library, if that is known now.
    fn question_answered(
        &mut self,
        answer: StreamAppendResult<Types>,
        request: AppendEntriesRequest<Types>,
    ) -> Result<Option<StreamAppendResult<Types>>, PeerFault> {
        self.agreement.answered(&answer, self.run);
        if matches!(answer, Err(StreamAppendError::HigherVote(_))) {
            return Ok(Some(answer));
        }
        if answer.is_ok() && self.unanswered.count() > 0 {
            self.held = Some(request);
            return Ok(None);
        }
        if let Some(last) = self.agreement.answer(&request, self.run) {
            // The follower's end of the lane would take another round trip.
            self.state = PipelineState::Ended;
            return Ok(Some(Ok(Some(last))));
        }
        // The follower has ended the lane after a negative answer.
        answer.map_err(|_| PeerFault::Closed)?;
        self.queue(&request).map(|()| None).map_err(|_| PeerFault::Closed)
    }

    /// Sends a request, or questions before it; or answers it, if the follower holds its entries.
    fn send(
        &mut self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<Option<StreamAppendResult<Types>>, crate::peer::SendError> {
        if self.unanswered.count() == 0 {
            if let Some(last) = self.agreement.answer(&request, self.run) {
                return Ok(Some(Ok(Some(last))));
            }
            let questions = self.agreement.questions(&request);
            if !questions.is_empty() {
                self.held = Some(request);
                return questions
                    .iter()
                    .try_for_each(|question| self.queue(question))
                    .map(|()| None);
            }
        }
        self.queue(&request).map(|()| None)
    }

    fn send_waiting(&mut self) -> Result<(), crate::peer::SendError> {
        self.notices.take_waiting().map_or(Ok(()), |head| self.sender.queue(FRAME_NOTICE, &head))
    }

    fn queue(
        &mut self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<(), crate::peer::SendError> {
        if self.unanswered.sent(request) == Form::Notice {
            let now = self.notices.notice(append_head_bytes(request), self.clock.now());
            return now.map_or(Ok(()), |head| self.sender.queue(FRAME_NOTICE, &head));
        }
        self.notices.overtake(self.clock.now());
        self.is_used = true;
        queue_append(&mut self.sender, request)
    }
}

/// Queues the frames of a request.
pub(in crate::replication) fn queue_append(
    sender: &mut FrameSender,
    request: &AppendEntriesRequest<Types>,
) -> Result<(), crate::peer::SendError> {
    sender.queue(FRAME_APPEND, &append_head_bytes(request))?;
    for entry in &request.entries {
        sender.queue_shared(FRAME_PAYLOAD, entry.payload().bytes().clone())?;
    }
    Ok(())
}

/// Waits until `time`; for ever if it is `None`.
async fn until(time: Option<tokio::time::Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

fn unreachable(fault: PeerFault) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&fault))
}

fn garbled(error: CodecError) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(&error))
}
