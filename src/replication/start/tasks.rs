//! Spawns the tasks that run as long as the node does.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use super::assembly::{Assembly, Voting};
use crate::background::clock_comparison;
use crate::background::configured_quorum::QuorumGate;
use crate::background::node_state::NodeStateWatch;
use crate::background::pace_keeper::PaceKeeper;
use crate::background::quorum_watch::{LeaderContact, QuorumWatch};
use crate::background::scrubber::Scrubber;
use crate::background::snapshotter::Snapshotter;
use crate::background::voter_watch;
use crate::cluster::Lanes;
use crate::consensus::pace::Pace;
use crate::core::Core;
use crate::directory::data_dir::Directory;
use crate::directory::marker::Marker;
use crate::directory::updater::{DirectoryUpdater, publish};
use crate::log_state::snapshot_and_purge_plan::Upkeep;
use crate::members::committed::CommittedFile;
use crate::members::feed::downstream::FeedClient;
use crate::members::feed::upstream::FeedServer;
use crate::members::join::JoinServer;
use crate::members::lanes::ConsensusLanes;
use crate::members::log_ends::LogEnds;
use crate::members::preferred_leader;
use crate::peer::IncomingStream;
use crate::proposing::proposer::{Forwarded, Proposer};
use crate::repair::divergence::Comparison;
use crate::repair::online_repair::LogRepairer;
use crate::repair::state_resync::StateResync;

impl Assembly {
    /// Serves the streams of other members, and of nodes that join.
    pub(super) fn serve_members(
        &self,
        core: &Core,
        voting: &Voting,
        contact: LeaderContact,
        forwarded: &Arc<Forwarded>,
        streams: mpsc::Receiver<IncomingStream>,
    ) {
        let group = &core.groups.consensus;
        let handlers = ConsensusLanes {
            raft: core.raft.clone(),
            log_state: core.log_state.clone(),
            forwarded: Arc::clone(forwarded),
            contact,
            gate: voting.gate.clone(),
            pace: voting.pace.clone(),
            campaign: voting.campaign.clone(),
            rpc_server: core.rpc_server.clone(),
            health: core.health.clone(),
            supervisor: group.clone(),
        };
        let mut lanes = Lanes::new(core.peers.clone(), group.clone());
        handlers.register(&mut lanes);
        JoinServer { log_state: core.log_state.clone(), peers: core.peers.clone() }
            .register(&mut lanes);
        FeedServer {
            raft: core.raft.clone(),
            log_state: core.log_state.clone(),
            state: self.state.subscribe(),
        }
        .register(&mut lanes);
        core.calls.register(&mut lanes);
        group.spawn("lanes", lanes.run(streams, group.stop_signal()));
    }

    /// Starts to put commands into the log, while there is a quorum.
    pub(super) fn spawn_proposer(
        &self,
        core: &Core,
        pace: &Pace,
        contact: LeaderContact,
        forwarded: Arc<Forwarded>,
    ) {
        let group = &core.groups.consensus;
        let keeper = PaceKeeper {
            raft: core.raft.clone(),
            peers: core.peers.clone(),
            pace: pace.clone(),
            heartbeat: self.timing.heartbeat,
        };
        group.spawn("pace keeper", keeper.run(group.stop_signal()));
        let watch = QuorumWatch {
            raft: core.raft.clone(),
            peers: core.peers.clone(),
            contact,
            view: core.quorum.clone(),
            clock: core.clock,
            lease: self.timing.election_max,
            patience: self.timing.quorum_timeout,
            gate: QuorumGate::new(core.peers.clone(), self.timing.quorum),
            pace: pace.clone(),
        };
        group.spawn("quorum watch", watch.run(group.stop_signal()));
        let proposer = Proposer {
            pending: Arc::clone(&core.log_state.pending),
            forwarded,
            raft: core.raft.clone(),
            applied: core.log_state.state.clone(),
            journal: core.log_state.journal.clone(),
            peers: core.peers.clone(),
            quorum: core.quorum.clone(),
            log_time: core.log_time.clone(),
            clock: core.clock,
        };
        group.spawn("proposer", proposer.run(group.stop_signal()));
    }

    /// Starts to get the log from the node's upstream, if it has one.
    pub(super) fn spawn_feed(core: &Core) {
        let Some(upstream) = core.peers.mesh().hello().upstream else { return };
        let group = &core.groups.consensus;
        let client = FeedClient {
            upstream,
            clock: core.clock,
            raft: core.raft.clone(),
            log_state: core.log_state.clone(),
            peers: core.peers.clone(),
            supervisor: group.clone(),
        };
        group.spawn("feed", client.run());
    }

    pub(super) fn spawn_snapshotter(&self, core: &Core) {
        let group = &core.groups.consensus;
        let snapshotter = Snapshotter {
            oldest_entry: core.rpc_server.oldest_entry.clone(),
            history: core.history.clone(),
            raft: core.raft.clone(),
            log_state: core.log_state.clone(),
            disk: Arc::clone(&self.directory.disk),
            dir: self.directory.dir.clone(),
            upkeep: Upkeep {
                log: self.store.log.clone(),
                health: core.health.clone(),
                catalogue: Arc::clone(&self.store.catalogue),
                retention: self.retention,
                clock: core.clock,
                supervisor: group.clone(),
                at_start: self.store.log.next_index(),
            },
            peers: core.peers.clone(),
            supervisor: group.clone(),
            state: self.state.subscribe(),
        };
        group.spawn("snapshotter", snapshotter.run(group.stop_signal()));
    }

    pub(super) fn spawn_scrubber(&self, core: &Core, repairer: LogRepairer) {
        let group = &core.groups.consensus;
        let scrubber = Scrubber {
            log: self.store.log.clone(),
            catalogue: Arc::clone(&self.store.catalogue),
            repairer,
            interval: self.retention.scrub_interval,
            clock: core.clock,
            supervisor: group.clone(),
        };
        group.spawn("scrubber", scrubber.run(group.stop_signal()));
    }

    /// Starts what derives the node's state, compares the replicated state with the peers', and watches the other voters and
    /// their clocks.
    pub(super) fn spawn_lifecycle(
        &self,
        core: &Arc<Core>,
        voting: &Voting,
        quarantine: Marker,
        is_diverged: bool,
    ) {
        let group = &core.groups.consensus;
        let resync = StateResync {
            log_state: core.log_state.clone(),
            peers: core.peers.clone(),
            history: core.history.clone(),
            index: core.index.clone(),
            supervisor: group.clone(),
            note: quarantine,
            obstacle: watch::Sender::new(None),
        };
        let comparison = Comparison {
            applied: core.log_state.state.clone(),
            journal: core.log_state.journal.clone(),
            peers: core.peers.clone(),
            resync,
            every: self.timing.compare_entries,
            diverged: watch::Sender::new(is_diverged),
            state: self.state.subscribe(),
        };
        let lifecycle = NodeStateWatch {
            core: Arc::clone(core),
            gate: voting.gate.clone(),
            pace: voting.pace.clone(),
            log_ends: voting.log_ends.clone(),
            supervisor: group.clone(),
            waiting: self.waiting.clone(),
            clock: core.clock,
            removes_silent_members: self.timing.dead_member_timeout.is_some(),
            removed_at: std::sync::OnceLock::new(),
        };
        group.spawn("lifecycle", lifecycle.run(comparison, group.stop_signal()));
        group.spawn_until_stop("voter watch", voter_watch::run(Arc::clone(core)));
        let preference = preferred_leader::run(Arc::clone(core), self.timing.prefers_to_lead);
        group.spawn_until_stop("preferred leader", preference);
        group.spawn_until_stop("common time", clock_comparison::run(Arc::clone(core)));
    }

    /// Starts what the directory remembers over a restart.
    pub(super) fn spawn_notes(self, core: &Core, committed: CommittedFile, log_ends: LogEnds) {
        let group = &core.groups.consensus;
        let noting = committed.run(
            core.log_state.state.clone(),
            core.log_state.log.clone(),
            group.clone(),
            group.stop_signal(),
        );
        group.spawn("committed", noting);
        let remembering = self.known.run(
            core.peers.clone(),
            log_ends,
            core.clock,
            group.clone(),
            group.stop_signal(),
        );
        group.spawn("known peers", remembering);
        let notes = DirectoryUpdater {
            directory: self.directory,
            own: self.member.name,
            log: self.store.log,
            quorum: core.quorum.subscribe(),
            roster: core.peers.roster_view().clone(),
            supervisor: group.clone(),
        };
        let mesh = core.peers.mesh().clone();
        let changed = move |directory: &Directory| publish(&mesh, directory);
        group.spawn("directory notes", notes.run(changed, group.stop_signal()));
    }
}
