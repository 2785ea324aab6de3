//! The handlers of the lanes that consensus uses.

use std::sync::{Arc, OnceLock};

use bytes::{Buf, Bytes};
use futures::StreamExt;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::{oneshot, watch};

use crate::background::quorum_watch::LeaderContact;
use crate::cluster::{Lane, Lanes};
use crate::consensus::append_frame::{
    AppendHead, Ballot, accepted_bytes, answer_bytes, take_ballot, take_transfer, verdict_bytes,
};
use crate::consensus::campaign::{Campaign, Rival};
use crate::consensus::network::commit_notice::NoticeReceiver;
use crate::consensus::network::recognition::Recognition;
use crate::consensus::network::{
    CALL_HEARTBEAT, CALL_PRE_VOTE, CALL_TRANSFER, CALL_VOTE, FRAME_ACCEPTED,
};
use crate::consensus::pace::Pace;
use crate::consensus::raft_types::{Types, parts};
use crate::consensus::snapshot_transfer::{receive_snapshot, serve_snapshot};
use crate::consensus::state_store::Raft;
use crate::consensus::vote_gate::VoteGate;
use crate::log_state::{AppliedLog, LogHealth};
use crate::members::append_requests::{AppendRequests, messages};
use crate::members::committed::is_contradicted;
use crate::members::peer_rpc::{self, RpcServer};
use crate::peer::{FrameReceiver, FrameSender, IncomingStream};
use crate::proposing::proposer::Forwarded;
use crate::status::quarantined;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// Answers that are combined into one write.
const ANSWERS_PER_WRITE: usize = 64;

/// What the handlers of the lanes need.
#[derive(Debug)]
pub(crate) struct ConsensusLanes {
    pub(crate) raft: Raft,
    pub(crate) log_state: AppliedLog,
    pub(crate) forwarded: Arc<Forwarded>,
    pub(crate) contact: LeaderContact,
    pub(crate) gate: VoteGate,
    pub(crate) pace: Pace,
    pub(crate) campaign: Campaign,
    pub(crate) rpc_server: RpcServer,
    pub(crate) health: LogHealth,
    pub(crate) supervisor: Supervisor,
}

impl ConsensusLanes {
    /// Registers the handlers of all lanes that consensus uses.
    pub(crate) fn register(self, lanes: &mut Lanes) {
        let handlers = Arc::new(self);
        for lane in
            [Lane::Append, Lane::Control, Lane::Ask, Lane::Fetch, Lane::Forward, Lane::Snapshot]
        {
            let handlers = Arc::clone(&handlers);
            lanes.register(lane, move |stream| Arc::clone(&handlers).serve(lane, stream));
        }
    }

    async fn serve(self: Arc<Self>, lane: Lane, stream: IncomingStream) {
        match lane {
            Lane::Append => self.append(stream.sender, stream.receiver).await,
            Lane::Control => self.call(stream, Self::control).await,
            Lane::Ask => self.call(stream, Self::ask).await,
            Lane::Fetch => {
                let IncomingStream { sender, receiver, .. } = stream;
                let served = tokio::select! {
                    biased;
                    // A diverged state must not be sent to others.
                    () = quarantined(self.rpc_server.state.clone()) => return,
                    served = serve_snapshot(&self.raft, &self.log_state, sender, receiver) => served,
                };
                if let Err(fault) = served {
                    tracing::debug!(%fault, "a requested snapshot was not sent");
                }
            }
            Lane::Forward => self.forwarded.serve(stream.peer, stream.receiver).await,
            // Served by `JoinServer`, `Calls` and `FeedServer`.
            Lane::Join | Lane::Call | Lane::CallLink | Lane::Feed => {}
            Lane::Snapshot => {
                let IncomingStream { sender, receiver, .. } = stream;
                let received =
                    receive_snapshot(&self.raft, &self.log_state, sender, receiver).await;
                if let Err(error) = received {
                    // With its sources: a full disk, for example.
                    let error: &(dyn std::error::Error + 'static) = &error;
                    tracing::warn!(
                        event = event::SNAPSHOT_REFUSED,
                        error,
                        "a snapshot was not received"
                    );
                }
            }
        }
    }

    /// Serves one call.
    async fn call(
        &self,
        mut stream: IncomingStream,
        answer: impl AsyncFnOnce(&Self, u8, Bytes) -> Option<Bytes>,
    ) {
        let Ok(Some(mut request)) = stream.request().await else { return };
        if request.is_empty() {
            return;
        }
        let call = request.get_u8();
        if let Some(answer) = answer(self, call, request).await {
            // The peer may have stopped waiting.
            let _gone = stream.reply(answer).await;
        }
    }

    async fn control(&self, call: u8, request: Bytes) -> Option<Bytes> {
        match call {
            CALL_HEARTBEAT => {
                let beat = AppendHead::take(request).ok()?.whole().ok()?;
                let (term, commit) = (beat.vote.leader_id.term, beat.leader_commit);
                if is_contradicted(&self.raft, &self.supervisor, &beat) {
                    return None;
                }
                let answer = self.answer_beat(beat).await?;
                let (BeatAnswer::Flushed(result) | BeatAnswer::Unflushed(result)) = &answer;
                if accepted(result) {
                    self.contact.record();
                    self.gate.leader_commits(term, commit.as_ref());
                }
                if let BeatAnswer::Flushed(Ok(matched)) = &answer {
                    self.gate.matches(term, matched.as_ref());
                }
                Some(accepted_bytes(result))
            }
            CALL_VOTE => {
                let ballot = take_ballot(request).ok()?;
                if !self.gate.may_vote_for(ballot.last_log_id.as_ref()) {
                    return Some(answer_bytes(&self.gate.refuse(&self.raft)));
                }
                let own = match ballot.is_transfer {
                    true => Some(self.raft.with_raft_state(|state| *state.vote_ref()).await.ok()?),
                    false => None,
                };
                self.raft.vote(ballot.request(own)).await.ok().as_ref().map(answer_bytes)
            }
            CALL_PRE_VOTE => {
                let ballot = take_ballot(request).ok()?;
                if !self.gate.may_vote_for(ballot.last_log_id.as_ref()) || self.goes_before(&ballot)
                {
                    return Some(answer_bytes(&self.gate.refuse(&self.raft)));
                }
                self.raft.pre_vote(ballot.request(None)).await.ok().as_ref().map(answer_bytes)
            }
            CALL_TRANSFER if !self.gate.is_closed() => {
                let request = take_transfer(request).ok()?;
                let round_trip = self.rpc_server.peers.round_trip(*request.to_node_id());
                self.pace.await_successor(round_trip, Clock::system().now());
                // The wait for the flush of this node's log is one of the library's timers.
                let transferred = self.pace.scope(self.raft.handle_transfer_leader(request));
                transferred.await.ok().as_ref().map(verdict_bytes)
            }
            _ => None,
        }
    }

    /// Passes a heartbeat to the engine, which answers once the leader's vote and the entry that it names are flushed. On a
    /// slow disk that can take longer than the leader's lease, and a heartbeat only asks whether this node follows the
    /// leader. A node whose log cannot be written at all does not count for the leader's quorum, so it does not confirm that.
    async fn answer_beat(&self, beat: AppendEntriesRequest<Types>) -> Option<BeatAnswer> {
        let (vote, previous) = (beat.vote, beat.prev_log_id);
        let result = |answer: AppendResult<Types>| {
            let log = &self.log_state.log;
            let has_unflushed = || log.durable() < log.last().map(|(index, _)| index);
            let is_withheld = answer.is_ok() && self.health.trouble().is_some() && has_unflushed();
            (!is_withheld).then_some(BeatAnswer::Flushed(answer))
        };
        let mut answer = std::pin::pin!(self.raft.append_entries(beat));
        // The engine takes this question after the heartbeat, and refuses a heartbeat at once.
        let (tell, follows) = oneshot::channel();
        let asking = self.raft.external_request(move |state| {
            // The answer to the heartbeat may have come first.
            let _unused = tell.send(*state.vote_ref() == vote);
        });
        let follows = async { asking.await.is_ok() && follows.await == Ok(true) };
        tokio::select! {
            biased;
            answer = &mut answer => return answer.ok().and_then(result),
            follows = follows => if follows && self.health.trouble().is_none() {
                return Some(BeatAnswer::Unflushed(Ok(previous)));
            },
        }
        answer.await.ok().and_then(result)
    }

    /// Whether this node campaigns too, and should be elected rather than the candidate.
    fn goes_before(&self, ballot: &Ballot) -> bool {
        let last = ballot.last_log_id.as_ref().map(parts);
        let rival = Rival { id: ballot.vote.leader_id.voted_for, last };
        let own = self.log_state.log.last().map(|(index, term)| (term, index));
        self.campaign.goes_before(rival, own, self.pace.election_min())
    }

    async fn ask(&self, call: u8, request: Bytes) -> Option<Bytes> {
        peer_rpc::answer(&self.rpc_server, call, request).await
    }

    /// Serves an append lane: requests in, answers out, both in order.
    async fn append(&self, mut sender: FrameSender, receiver: FrameReceiver) {
        let (notices, matched) = (NoticeReceiver::default(), watch::Sender::new(None));
        let lane_term = Arc::new(OnceLock::new());
        let requests = AppendRequests {
            messages: messages(receiver),
            term: Arc::clone(&lane_term),
            notices: notices.clone(),
            recognition: Recognition::new(matched.subscribe()),
            gate: self.gate.clone(),
            raft: self.raft.clone(),
            supervisor: self.supervisor.clone(),
        };
        let requests = futures::stream::unfold(requests, AppendRequests::next);
        let answers = self.raft.stream_append(requests).ready_chunks(ANSWERS_PER_WRITE);
        let mut answers = std::pin::pin!(answers);
        while let Some(batch) = answers.next().await {
            for answer in batch {
                let Ok(result) = answer else { return };
                if accepted(&result) {
                    self.contact.record();
                    let term = lane_term.get().copied().unwrap_or(0);
                    self.gate.matches(term, result.as_ref().ok().and_then(Option::as_ref));
                }
                if let Ok(last) = result
                    && last > *matched.borrow()
                {
                    matched.send_replace(last);
                }
                if notices.is_needed(&result)
                    && sender.queue(FRAME_ACCEPTED, &accepted_bytes(&result)).is_err()
                {
                    return;
                }
            }
            if sender.flush().await.is_err() {
                return;
            }
        }
        // The leader takes the end of the stream for the end of its answers.
        let _gone = sender.finish().await;
    }
}

/// The engine's answer to a heartbeat.
enum BeatAnswer {
    /// What this node holds is flushed.
    Flushed(AppendResult<Types>),
    /// It follows the leader, and has not flushed everything yet.
    Unflushed(AppendResult<Types>),
}

/// Whether the answer shows that the request came from a leader that this node follows.
fn accepted(result: &AppendResult<Types>) -> bool {
    !matches!(result, Err(AppendError::HigherVote(_)))
}
