//! Turns a node's settings into those of its parts. A new setting is handed to its part here, but for one of
//! `[limits]`: the gateway has that section whole.

use std::path::Path;
use std::sync::Arc;

use quorate_storage::Disk;
use quorate_storage::index::{IndexLocation, MemoryStore};
use rustix::process::{Resource, getrlimit};

use super::Setup;
use crate::Retention;
use quorate_domain::id::NodeId;
use quorate_domain::limits::FairShare;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_gateway::context::file_plan::FilePlan;
use quorate_replication::local::LocalLogSettings;
use quorate_replication::{
    Formation, PeerSettings, ReplicationSettings, Switches, Timing, Waiting,
};
use quorate_runtime::config::settings::{ClusterSettings, MissingTopic, NodeRole, NodeSettings};
use quorate_runtime::memory::MemoryPlan;
use quorate_transport::EndpointLimits;

/// Where a node keeps its logs.
pub(super) struct Disks {
    disk: Arc<dyn Disk>,
    index: IndexLocation,
    /// Size of the disk of the replicated log.
    bytes: u64,
    /// Size of the disk of the local log, whose folder may be a mount point.
    local_bytes: u64,
}

impl Disks {
    pub(super) fn measure(disk: Arc<dyn Disk>, index: IndexLocation, dir: &Path) -> Self {
        let bytes = disk.total_bytes(dir).unwrap_or(u64::MAX);
        let local_bytes = disk.total_bytes(&dir.join("local")).unwrap_or(bytes);
        Self { disk, index, bytes, local_bytes }
    }

    /// Whether both logs share a disk. Two disks of one size count as one, which only keeps more free.
    pub(super) fn are_one(&self) -> bool {
        self.local_bytes == self.bytes
    }
}

pub(super) fn replication(
    settings: &NodeSettings,
    setup: &Setup,
    disks: &Disks,
    waiting: &Waiting,
) -> ReplicationSettings {
    let cluster = &settings.cluster;
    ReplicationSettings {
        name: settings.name.clone(),
        dir: settings.dir.clone(),
        disk: Arc::clone(&disks.disk),
        index: disks.index.clone(),
        switches: Switches {
            topics: settings.replication.topics.clone(),
            sessions: settings.replication.sessions,
        },
        feature_level: FeatureLevel(cluster.feature_level as u8),
        formation: Formation {
            expect: Some(cluster.expect as usize).filter(|expect| *expect > 0),
            replica: cluster.role == NodeRole::Replica,
        },
        peer: PeerSettings {
            listen: settings.peer.listen,
            advertise: settings.peer.advertise.clone(),
            seeds: cluster.seeds.clone(),
            multicast: cluster.multicast.clone(),
            upstream: cluster.upstream.clone(),
            identity: setup.identity.clone(),
            authority: setup.authority.clone(),
        },
        timing: setup.timing,
        retention: retention(settings).on_disk_of(disks.bytes),
        bootstrap: setup.bootstrap.clone(),
        permits: settings.limits.permits as usize,
        waiting: waiting.clone(),
    }
}

pub(super) fn local_log(
    settings: &NodeSettings,
    disks: &Disks,
    member: NodeId,
) -> LocalLogSettings {
    LocalLogSettings {
        dir: settings.dir.clone(),
        member,
        disk: Arc::clone(&disks.disk),
        index: match disks.index {
            IndexLocation::Folder(_) => IndexLocation::Folder(settings.dir.join("local/index")),
            IndexLocation::Memory(_) => IndexLocation::Memory(MemoryStore::new()),
        },
        replicated: settings.replication.topics.clone(),
        feature_level: FeatureLevel(settings.cluster.feature_level as u8),
        retention: retention(settings).on_disk_of(disks.local_bytes),
        permits: settings.limits.permits as usize,
    }
}

fn retention(settings: &NodeSettings) -> Retention {
    Retention {
        segment_bytes: settings.log.segment_bytes,
        snapshot_every_bytes: settings.log.snapshot_bytes,
        retain_bytes: settings.log.retain_bytes,
        retain_age: settings.log.retain_age,
        scrub_interval: settings.log.scrub_interval,
        journal_bytes: settings.limits.journal_bytes as usize,
        state_bytes: Some(state_bytes_per_log(settings)),
        keeps_unset_topics: settings.mqtt.missing_topic == MissingTopic::Create,
    }
}

/// The largest state of each log. With a local log, the two divide the node's share equally.
fn state_bytes_per_log(settings: &NodeSettings) -> u64 {
    // The default is in whole mebibytes, since the memory of a machine differs slightly from boot to boot.
    let planned = || MemoryPlan::of(&settings.limits).state_bytes >> 20 << 20;
    let share = settings.limits.state_bytes.unwrap_or_else(planned);
    if settings.replication.topics.is_all() { share } else { share / 2 }
}

pub(super) fn timing(cluster: &ClusterSettings) -> Timing {
    Timing {
        heartbeat: cluster.heartbeat,
        election_min: cluster.election_min,
        election_max: cluster.election_max,
        quorum_timeout: cluster.quorum_timeout,
        node_lost_timeout: cluster.node_lost_timeout,
        dead_member_timeout: cluster.dead_member_timeout,
        quorum: cluster.quorum.map(|quorum| quorum as usize),
        prefers_to_lead: cluster.prefer_leader,
        ..Timing::default()
    }
}

/// Room for connections that have not logged in, or were refused. It is twice what the limits of addresses admit without delay.
const UNKNOWN_CONNECTIONS: usize = 8_192;

pub(super) fn file_plan() -> FilePlan {
    getrlimit(Resource::Nofile).current.map_or(FilePlan::UNLIMITED, FilePlan)
}

pub(super) fn client_endpoint(settings: &NodeSettings) -> EndpointLimits {
    EndpointLimits {
        // The gateway applies the limit itself, once it knows who a client is.
        connections_max: FairShare::above(settings.limits.connections.into()).capacity() as usize
            + UNKNOWN_CONNECTIONS,
        files_max: file_plan().connections_max() as usize,
        proxies: settings.client.proxies.clone(),
        trusted_proxies: quorate_transport::TrustedProxies {
            proxy_protocol: settings.client.proxy_protocol.clone(),
            forwarded: settings.client.forwarded.clone(),
            x_forwarded_for: settings.client.x_forwarded_for.clone(),
        },
        packet_bytes_max: u16::try_from(settings.client.packet_bytes).unwrap_or(u16::MAX),
        is_memory_full: quorate_runtime::memory::pressure::is_full,
        ..EndpointLimits::default()
    }
}

/// Threads that serve clients. The system counts the cores that affinity and control group leave to the process.
pub(crate) fn workers(settings: &NodeSettings) -> usize {
    let cores = || std::thread::available_parallelism().map_or(1, usize::from);
    settings.node.workers.map_or_else(cores, |workers| workers as usize)
}

#[cfg(test)]
mod tests {
    use quorate_runtime::config::RunFlags;

    use super::*;

    #[test]
    fn the_two_logs_together_hold_no_more_than_the_share_of_the_state() {
        let mebibytes_per_log = |sections: &str| {
            let text =
                format!("name = 'n1'\ndir = 'n1'\n[limits]\nmemory_bytes = '512MiB'\n{sections}");
            let settings = NodeSettings::parse(&text, Path::new("node.toml"), &RunFlags::default());
            retention(&settings.unwrap()).state_bytes.map(|bytes| bytes >> 20)
        };
        assert_eq!(mebibytes_per_log(""), Some(170));
        assert_eq!(mebibytes_per_log("[replication]\nsessions = false"), Some(170));
        assert_eq!(mebibytes_per_log("[replication]\ntopics = { exclude = ['a'] }"), Some(85));
    }
}
