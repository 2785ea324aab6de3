//! When a leader last had contact with each member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics};

use crate::cluster::Peers;
use crate::consensus::raft_types::Types;

/// A member that has been silent for this long counts as away.
pub(crate) const LIVE_WITHIN: Duration = Duration::from_secs(1);

/// For how long each other member has been silent; [`Duration::MAX`] if it has never answered this leader.
///
/// The engine dates a contact by its request, and sends the next heartbeat after the answer. So two round trips are no
/// silence.
pub(crate) fn silences(metrics: &RaftMetrics<Types>, peers: &Peers) -> BTreeMap<u64, Duration> {
    let others = metrics.heartbeat.iter().flatten().filter(|(id, _)| **id != metrics.id);
    others
        .map(|(id, at)| {
            let way = peers.round_trip(*id) * 2;
            (*id, at.as_ref().map_or(Duration::MAX, |at| at.elapsed().saturating_sub(way)))
        })
        .collect()
}

/// The other members that answer this leader now.
pub(super) fn live(metrics: &RaftMetrics<Types>, peers: &Peers) -> BTreeSet<u64> {
    let silences = silences(metrics, peers).into_iter();
    silences.filter(|(_, silence)| *silence < LIVE_WITHIN).map(|(id, _)| id).collect()
}
