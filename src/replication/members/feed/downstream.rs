//! The receiving end of a feed.

use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt as _;

use super::{FRAME_FIRST, LAG_MAX};
use crate::cluster::{Lane, PeerFault, Peers};
use crate::consensus::state_store::Raft;
use crate::log_state::AppliedLog;
use crate::members::append_requests::next_append;
use crate::members::committed::is_contradicted;
use quorate_domain::id::NodeId;
use quorate_domain::node::members::MemberRole;
use quorate_domain::node::name::NodeName;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// Between two attempts, and between two checks of the members.
const PAUSE: Duration = Duration::from_millis(250);
/// After a feed that was too slow: while the leader sends the entries too, each comes twice.
const SLOW_PAUSE: Duration = Duration::from_secs(30);

/// Why a replica is not fed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Unfed {
    #[error("this node is not a replica")]
    NoReplica,
    #[error("the upstreams form a cycle")]
    Cycle,
    #[error("the upstream is not ready, or lacks the next entry")]
    Refused,
    #[error("the upstream or the link to it is too slow")]
    Slow,
    #[error(transparent)]
    Peer(#[from] PeerFault),
}

#[derive(Debug)]
pub(crate) struct FeedClient {
    pub(crate) upstream: NodeName,
    pub(crate) raft: Raft,
    pub(crate) log_state: AppliedLog,
    pub(crate) peers: Peers,
    pub(crate) supervisor: Supervisor,
    pub(crate) clock: Clock,
}

impl FeedClient {
    /// Runs until its group stops.
    pub(crate) async fn run(self) {
        let (mut stop, mut reported) = (self.supervisor.stop_signal(), None);
        loop {
            let Err(reason) = tokio::select! {
                () = stop.stopped() => return,
                ended = self.receive() => ended,
                ended = self.watch_members() => ended,
            };
            let was_fed = self.peers.mesh().hello().is_fed;
            self.peers.mesh().change_hello(|hello| hello.is_fed = false);
            if reported.replace(reason) != Some(reason) || was_fed {
                tracing::warn!(event = event::FEED_ENDED, upstream = %self.upstream, %reason, "the log comes from the leader");
            }
            tokio::select! {
                () = stop.stopped() => return,
                () = tokio::time::sleep(if reason == Unfed::Slow { SLOW_PAUSE } else { PAUSE }) => {}
            }
        }
    }

    /// The member that may feed this node now.
    fn source(&self) -> Result<NodeId, Unfed> {
        let (roster, own) = (self.peers.roster(), self.peers.mesh().name());
        if roster.member(own).is_none_or(|member| member.role != MemberRole::Replica) {
            return Err(Unfed::NoReplica);
        }
        let above = |name: &NodeName| self.peers.hello(roster.id(name)?)?.upstream;
        let chain = std::iter::successors(Some(self.upstream.clone()), above);
        if chain.take(roster.members.len()).any(|name| name == *own) {
            return Err(Unfed::Cycle);
        }
        Ok(roster.id(&self.upstream).ok_or(PeerFault::Unknown)?)
    }

    async fn watch_members(&self) -> Result<Infallible, Unfed> {
        loop {
            tokio::time::sleep(PAUSE).await;
            self.source()?;
        }
    }

    async fn receive(&self) -> Result<Infallible, Unfed> {
        let source = self.source()?.0;
        // The first entries, or a snapshot, come from the leader.
        let first =
            self.log_state.journal.applied().wait_for(|last| *last > 0).await.map(|last| *last + 1);
        let first = first.map_err(|_| PeerFault::Closed)?;
        let (mut sender, mut receiver) = self.peers.open(source, Lane::Feed).await?;
        sender.send(FRAME_FIRST, &first.to_le_bytes()).await.map_err(|_| PeerFault::Closed)?;
        let patience = LAG_MAX + self.peers.round_trip(source) * 4;
        let answer = tokio::time::timeout(patience, next_append(&mut receiver)).await;
        let request = answer.map_err(|_| PeerFault::Deadline)?.ok_or(Unfed::Refused)?;
        self.peers.mesh().change_hello(|hello| hello.is_fed = true);
        tracing::info!(event = event::FEED_BEGUN, upstream = %self.upstream, first, "the log comes from the upstream");

        let later = futures::stream::unfold(receiver, move |mut receiver| async move {
            let request =
                tokio::time::timeout(patience, next_append(&mut receiver)).await.ok()??;
            Some((request, receiver))
        });
        let (raft, supervisor) = (self.raft.clone(), self.supervisor.clone());
        let requests = futures::stream::iter([request])
            .chain(later)
            .filter(|request| std::future::ready(!request.entries.is_empty()))
            .take_while(move |request| {
                std::future::ready(!is_contradicted(&raft, &supervisor, request))
            });
        let mut answers = std::pin::pin!(self.raft.stream_append(requests.boxed()));
        // What this node had applied at some time; the leader may have sent it.
        let (mut goal, mut since) = (0, self.clock.now());
        while let Some(Ok(Ok(Some(received)))) = answers.next().await {
            if received.index() >= goal {
                (goal, since) = (self.log_state.journal.applied_now(), self.clock.now());
            } else if self.clock.since(since) > LAG_MAX {
                return Err(Unfed::Slow);
            }
        }
        Err(PeerFault::Closed.into())
    }
}
