//! The leader's requests to a replica that has an upstream.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::cluster::Peers;
use crate::domain::id::NodeId;
use crate::replication::consensus::raft_types::{Entry, Types};
use crate::replication::members::peer_rpc;

/// Between two questions how far the replica is.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a replica that lacks entries may apply none, without the way. Then the leader sends them.
const STALL_MAX: Duration = Duration::from_secs(1);
/// For how long it does; the replica notices a silent upstream within this time.
const DIRECT_TIME: Duration = Duration::from_secs(3);

type Requests = BoxStream<'static, AppendEntriesRequest<Types>>;

/// The requests of one append lane, without the entries that the member gets from its upstream. Such a request follows its
/// last entry, so the member's engine checks that entry and gives the same answer.
pub(in crate::replication) fn without_fed_entries(
    requests: Requests,
    peers: &Peers,
    member: NodeId,
    clock: Clock,
) -> Requests {
    if peers.hello(member).is_none_or(|hello| hello.upstream.is_none()) {
        return requests;
    }
    let replica = FedReplica {
        peers: peers.clone(),
        member,
        clock,
        applied: None,
        direct_until: clock.now(),
    };
    futures::stream::unfold((requests, replica), |(mut requests, mut replica)| async move {
        let mut request = requests.next().await?;
        if let Some(last) = request.entries.last().map(Entry::id)
            && replica.is_fed_until(last.index()).await
        {
            (request.prev_log_id, request.entries) = (Some(last), Vec::new());
        }
        Some((request, (requests, replica)))
    })
    .boxed()
}

struct FedReplica {
    peers: Peers,
    member: NodeId,
    clock: Clock,
    /// By its newest report.
    applied: Option<u64>,
    direct_until: Instant,
}

impl FedReplica {
    /// Waits until it has applied an entry; false if the leader has to send that.
    async fn is_fed_until(&mut self, entry: u64) -> bool {
        let mut progressed_at = self.clock.now();
        while self.applied < Some(entry) {
            let now = self.clock.now();
            if now > progressed_at + STALL_MAX + self.peers.round_trip(self.member.0) * 4 {
                self.direct_until = now + DIRECT_TIME;
            }
            if now < self.direct_until || !self.is_fed() {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let report = peer_rpc::report(&self.peers, self.member.0, STALL_MAX).await;
            let applied = report.ok().map(|report| report.applied_index);
            if applied > self.applied {
                (self.applied, progressed_at) = (applied, self.clock.now());
            }
        }
        true
    }

    /// A voter needs entries before they are committed.
    fn is_fed(&self) -> bool {
        self.peers.hello(self.member).is_some_and(|hello| hello.is_fed)
            && self.peers.roster().voters().all(|voter| voter.id != self.member)
    }
}
