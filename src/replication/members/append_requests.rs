//! The requests that a follower's engine gets from one append lane: the leader's, and the commits that this node recognises.

use std::sync::{Arc, OnceLock};

use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::raft::AppendEntriesRequest;

use crate::consensus::append_frame::AppendHead;
use crate::consensus::network::commit_notice::NoticeReceiver;
use crate::consensus::network::recognition::Recognition;
use crate::consensus::network::{FRAME_APPEND, FRAME_FLUSHED, FRAME_NOTICE, FRAME_PAYLOAD};
use crate::consensus::raft_types::Types;
use crate::consensus::state_store::Raft;
use crate::consensus::vote_gate::VoteGate;
use crate::members::committed::is_contradicted;
use crate::peer::FrameReceiver;
use quorate_runtime::supervisor::Supervisor;

/// The state of the stream of requests.
pub(super) struct AppendRequests {
    pub(super) messages: BoxStream<'static, Message>,
    /// One lane belongs to one leader and one term: its answers go to that leader.
    pub(super) term: Arc<OnceLock<u64>>,
    pub(super) notices: NoticeReceiver,
    pub(super) recognition: Recognition,
    pub(super) gate: VoteGate,
    pub(super) raft: Raft,
    pub(super) supervisor: Supervisor,
}

/// What a leader sends on an append lane.
pub(super) enum Message {
    Request { request: AppendEntriesRequest<Types>, is_notice: bool },
    Flushed { index: u64 },
}

impl AppendRequests {
    /// The next request; `None` ends the lane.
    pub(super) async fn next(mut self) -> Option<(AppendEntriesRequest<Types>, Self)> {
        loop {
            let message = tokio::select! {
                biased;
                // The vote gate does not see this commit index, which may be below what an earlier run has recognised.
                notice = self.recognition.next_notice() => {
                    self.notices.received(true);
                    return Some((notice, self));
                }
                message = self.messages.next() => message?,
            };
            match message {
                Message::Flushed { index } => self.recognition.announced(index),
                Message::Request { request, is_notice } => {
                    let term = request.vote.leader_id.term;
                    if *self.term.get_or_init(|| term) != term
                        || is_contradicted(&self.raft, &self.supervisor, &request)
                    {
                        return None;
                    }
                    self.gate.leader_commits(term, request.leader_commit.as_ref());
                    self.recognition.received(&request);
                    self.notices.received(is_notice);
                    return Some((request, self));
                }
            }
        }
    }
}

/// The messages of a lane, up to its end or to a malformed one.
pub(super) fn messages(receiver: FrameReceiver) -> BoxStream<'static, Message> {
    let next = |mut receiver| async move { Some((next_message(&mut receiver).await?, receiver)) };
    futures::stream::unfold(receiver, next).boxed()
}

/// The next request of a lane that has no announcements.
pub(super) async fn next_append(
    receiver: &mut FrameReceiver,
) -> Option<AppendEntriesRequest<Types>> {
    match next_message(receiver).await? {
        Message::Request { request, .. } => Some(request),
        Message::Flushed { .. } => None,
    }
}

async fn next_message(receiver: &mut FrameReceiver) -> Option<Message> {
    let frame = receiver.next().await.ok()??;
    let is_notice = match frame.kind {
        FRAME_APPEND => false,
        FRAME_NOTICE => true,
        FRAME_FLUSHED => {
            let index = u64::from_le_bytes(frame.body.as_ref().try_into().ok()?);
            return Some(Message::Flushed { index });
        }
        _ => return None,
    };
    let mut head = AppendHead::take(frame.body).ok()?;
    while head.missing() > 0 {
        let frame = receiver.next().await.ok()??;
        if frame.kind != FRAME_PAYLOAD {
            return None;
        }
        head.add(frame.body).ok()?;
    }
    Some(Message::Request { request: head.whole().ok()?, is_notice })
}
