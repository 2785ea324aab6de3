//! Background tasks: quorum watch, pace of the consensus engine, node state, cluster commands, snapshots and purge, search
//! for damage, fitness of the other voters, common time, metrics.

pub(super) mod clock_comparison;
pub(super) mod cluster_duties;
pub(super) mod configured_quorum;
mod figures;
mod lag;
pub(super) mod node_state;
pub(super) mod oldest_entry;
pub(super) mod pace_keeper;
pub(super) mod quorum_watch;
pub(super) mod remote_links;
pub(super) mod scrubber;
pub(super) mod snapshotter;
pub(super) mod voter_watch;
pub(super) mod waiting;
