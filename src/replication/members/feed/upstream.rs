//! The sending end of a feed.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use super::FRAME_FIRST;
use crate::cluster::{Lane, Lanes};
use crate::consensus::append_frame::APPEND_ENTRIES_MAX;
use crate::consensus::log_store::{entry_of, read_records};
use crate::consensus::network::queue_append;
use crate::consensus::raft_types::{Entry, Types, log_id};
use crate::consensus::state_store::Raft;
use crate::log_state::AppliedLog;
use crate::peer::IncomingStream;
use crate::status::NodeState;

const HEARTBEAT: Duration = Duration::from_millis(250);
/// Of the entries of one request; few, so that it arrives in time also over a slow link.
const REQUEST_BYTES: usize = 64 * 1024;

#[derive(Debug, Clone)]
pub(crate) struct FeedServer {
    pub(crate) raft: Raft,
    pub(crate) log_state: AppliedLog,
    pub(crate) state: watch::Receiver<NodeState>,
}

impl FeedServer {
    pub(crate) fn register(self, lanes: &mut Lanes) {
        lanes.register(Lane::Feed, move |stream| {
            let server = self.clone();
            async move { _ = server.serve(stream).await }
        });
    }

    /// Ends when this node is not ready, or cannot read the next entry. The replica then turns to the leader.
    async fn serve(self, mut stream: IncomingStream) -> Option<()> {
        let first = stream.receiver.next().await.ok()?.filter(|frame| frame.kind == FRAME_FIRST)?;
        let mut next = u64::from_le_bytes(first.body.as_ref().try_into().ok()?);
        let mut applied = self.log_state.journal.applied();
        while *self.state.borrow() == NodeState::Ready {
            let last = *applied.borrow_and_update();
            let request = self.request(next, last).await?;
            next += request.entries.len() as u64;
            queue_append(&mut stream.sender, &request).ok()?;
            stream.sender.flush().await.ok()?;
            if next > last {
                let _is_idle = tokio::time::timeout(HEARTBEAT, applied.changed()).await;
            }
        }
        None
    }

    /// The request that the leader would send for the applied entries from `next` on.
    async fn request(&self, next: u64, last: u64) -> Option<AppendEntriesRequest<Types>> {
        // Read after `last`: a leader of this term or a later one has every entry that was committed by then.
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
        if next > last {
            return Some(AppendEntriesRequest {
                vote,
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            });
        }
        let (log, previous) = (&self.log_state.log, next.checked_sub(1)?);
        let prev_log_id = Some(log_id(log.term_at(previous)?, previous));
        let end = (last + 1).min(next + APPEND_ENTRIES_MAX as u64);
        let records = read_records(log, next..end, REQUEST_BYTES).ok()?;
        let entries: Vec<Entry> =
            records.into_iter().map(entry_of).collect::<Result<_, _>>().ok()?;
        let leader_commit = Some(entries.last()?.id());
        vote.committed.then_some(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
    }
}
