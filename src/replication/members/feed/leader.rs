//! The leader's requests to a replica that has an upstream.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use openraft::raft::AppendEntriesRequest;
use quorate_storage::Log;
use tokio::time::Instant;

use super::LAG_MAX;
use crate::cluster::Peers;
use crate::consensus::raft_types::{Entry, Types};
use crate::members::peer_rpc;
use quorate_domain::id::NodeId;
use quorate_runtime::clock::Clock;

/// Between two questions how far the replica is.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// For how long the leader sends the entries of a feed that lags; the replica ends such a feed within this time.
const DIRECT_TIME: Duration = Duration::from_secs(5);

type Requests = BoxStream<'static, AppendEntriesRequest<Types>>;

/// The requests of one append lane, without the entries that the member gets from its upstream. Such a request follows its
/// last entry, so the member's engine checks that entry and gives the same answer.
pub(crate) fn without_fed_entries(
    requests: Requests,
    peers: &Peers,
    log: &Log,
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
        log: log.clone(),
        applied: None,
        goal: None,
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
    log: Log,
    member: NodeId,
    clock: Clock,
    /// By its newest report.
    applied: Option<u64>,
    /// The leader's last entry at some time, until the replica has it.
    goal: Option<(u64, Instant)>,
    direct_until: Instant,
}

impl FedReplica {
    /// Waits until it has applied an entry; false if the leader has to send that.
    async fn is_fed_until(&mut self, entry: u64) -> bool {
        while self.applied < Some(entry) {
            let now = self.clock.now();
            self.goal.take_if(|(last, _)| self.applied >= Some(*last));
            let last = self.log.next_index().saturating_sub(1);
            let (_, since) = *self.goal.get_or_insert((last, now));
            if now > since + LAG_MAX + self.peers.round_trip(self.member.0) * 4 {
                self.direct_until = now + DIRECT_TIME;
            }
            if now < self.direct_until || !self.is_fed() {
                self.goal = None;
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let report = peer_rpc::report(&self.peers, self.member.0, LAG_MAX).await;
            self.applied = self.applied.max(report.ok().map(|report| report.applied_index));
        }
        true
    }

    /// A voter needs entries before they are committed.
    fn is_fed(&self) -> bool {
        self.peers.hello(self.member).is_some_and(|hello| hello.is_fed)
            && self.peers.roster().voters().all(|voter| voter.id != self.member)
    }
}
