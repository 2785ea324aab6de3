//! Everything that runs once the node belongs to a cluster and its log is open.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::{Config, SnapshotPolicy};
use quorate_storage::index::{Index, IndexLocation};
use tokio::sync::{mpsc, oneshot, watch};

use super::{Groups, write_or_wait};
use crate::background::cluster_duties::{ClusterDuties, Progress, SECOND_CLOCK_PATIENCE};
use crate::background::oldest_entry::OldestEntry;
use crate::background::quorum_watch::{LeaderContact, QuorumView};
use crate::background::remote_links::RemoteLinks;
use crate::background::voter_watch::VoterAnswers;
use crate::background::waiting::Waiting;
use crate::backlog::WaitingClients;
use crate::bootstrap::phase::BootstrapPhase;
use crate::cluster::{Calls, Peers, Roster};
use crate::consensus::campaign::Campaign;
use crate::consensus::log_store::LogStore;
use crate::consensus::network::Network;
use crate::consensus::network::announcements::Announcements;
use crate::consensus::network::unanswered::WaitingReads;
use crate::consensus::pace::Pace;
use crate::consensus::state_store::{Raft, StateStore, membership_of};
use crate::consensus::vote_gate::VoteGate;
use crate::core::Core;
use crate::directory::data_dir::{Directory, random_number};
use crate::directory::marker::{LINEAGE_OVER, Marker, QUARANTINED};
use crate::directory::switches;
use crate::error::StartError;
use crate::handle::{Member, Replication};
use crate::log_state::pending::Pending;
use crate::log_state::replay::damage_reports::{self, DamageReports};
use crate::log_state::replay::indexing::{self, IndexSources};
use crate::log_state::replay::journal_reader::History;
use crate::log_state::state::AppliedState;
use crate::log_state::storage::{Preloaded, ReplicaStorage, continue_from};
use crate::log_state::{AppliedLog, Journal, LogHealth, Retention};
use crate::member_events::{self, MemberStarts};
use crate::members::committed::{CommittedFile, Rejoining};
use crate::members::directory_check::{judge_peers, publish_log_end};
use crate::members::known::KnownPeers;
use crate::members::log_ends::LogEnds;
use crate::members::peer_rpc::RpcServer;
use crate::peer::IncomingStream;
use crate::proposing::log_time::LogTime;
use crate::proposing::proposer::Forwarded;
use crate::repair::log_repair::Repair;
use crate::repair::online_repair::LogRepairer;
use crate::settings::{BootstrapSettings, Switches, Timing};
use crate::status::{DrainPlans, NodeState};
use quorate_runtime::clock::{Clock, milliseconds};
use quorate_runtime::telemetry::event;

/// A blocking `add_learner` still waits for a member more than this many entries behind; purge
/// alone decides between log and snapshot.
const LAG_ENTRIES: u64 = 100;
/// Time limit for installing a snapshot.
const INSTALL_PATIENCE: Duration = Duration::from_secs(600);

/// Everything that exists before consensus runs.
pub(super) struct Assembly {
    pub(super) member: Member,
    /// The members as the directory had them.
    pub(super) roster: Roster,
    /// The settings are not those of a cluster of one node.
    pub(super) expects_peers: bool,
    pub(super) peers: Peers,
    pub(super) directory: Directory,
    pub(super) known: KnownPeers,
    pub(super) store: ReplicaStorage,
    pub(super) groups: Groups,
    pub(super) timing: Timing,
    pub(super) retention: Retention,
    pub(super) index: IndexLocation,
    pub(super) permits: usize,
    pub(super) waiting: Waiting,
    pub(super) switches: Switches,
    pub(super) state: watch::Sender<NodeState>,
    pub(super) clock: Clock,
}

/// The replica as it was before the last stop, and what continues from it.
struct Restored {
    log_state: AppliedLog,
    history: History,
    index: Index,
    log_repairer: LogRepairer,
    committed: CommittedFile,
    /// The newest entry that is known to be committed.
    known: Option<u64>,
    lineage_over: Marker,
}

/// The consensus engine, and what decides whether this node and its peers may vote.
pub(super) struct Voting {
    pub(super) raft: Raft,
    pub(super) gate: VoteGate,
    pub(super) log_ends: LogEnds,
    pub(super) pace: Pace,
    pub(super) campaign: Campaign,
    pub(super) reads: WaitingReads,
    pub(super) announcements: Announcements,
}

impl Assembly {
    pub(super) async fn run(
        self,
        bootstrap: BootstrapSettings,
        change: Option<switches::Change>,
        preloaded: Option<Preloaded>,
        mut streams: mpsc::Receiver<IncomingStream>,
    ) -> Result<Replication, StartError> {
        self.state.send_replace(NodeState::Replaying);
        let restored = self.restored(preloaded, &mut streams).await?;
        let quarantine = self.marker(QUARANTINED);
        let is_diverged = self.is_quarantined(&quarantine).await?;
        self.state.send_replace(match is_diverged {
            true => NodeState::Quarantined,
            false => NodeState::Joining,
        });
        let voting = self.voting(&restored, is_diverged).await?;
        let progress = watch::Sender::new(Progress::Waiting);
        let core = Arc::new(self.core(&restored, &voting, progress.subscribe()));
        member_events::serve(&core);
        let contact = LeaderContact::new(self.clock);
        let forwarded = Forwarded::new();
        self.serve_members(&core, &voting, contact.clone(), &forwarded, streams);
        self.begin(&core.raft).await?;
        self.spawn_proposer(&core, &voting.pace, contact, forwarded);
        Self::spawn_feed(&core);
        self.spawn_snapshotter(&core);
        core.groups
            .consensus
            .spawn_until_stop("member logs", member_events::refresh(Arc::clone(&core)));
        self.spawn_scrubber(&core, restored.log_repairer.clone());
        self.spawn_lifecycle(&core, &voting, quarantine, is_diverged);
        let Restored { committed, lineage_over, .. } = restored;
        let group = &core.groups.consensus;
        let lacks_voters = self.expects_peers && self.roster.voters().count() == 1;
        let cluster_duties = ClusterDuties {
            core: Arc::clone(&core),
            roster: self.roster.clone(),
            settings: bootstrap,
            lineage_over,
            node_lost_timeout: self.timing.node_lost_timeout,
            dead_member_timeout: self.timing.dead_member_timeout,
            state_bytes: self.retention.state_bytes,
            keeps_unset_topics: self.retention.keeps_unset_topics,
            second_clock_due: lacks_voters.then(|| self.clock.now() + SECOND_CLOCK_PATIENCE),
            progress,
            clock: self.clock,
            supervisor: group.clone(),
        };
        let (is_changing, (result, changed)) = (change.is_some(), oneshot::channel());
        let change = change.map(|change| (change, result));
        group.spawn("cluster duties", cluster_duties.run(change, group.stop_signal()));
        self.spawn_notes(&core, committed, voting.log_ends);
        if is_changing && let Err(error) = changed.await.unwrap_or(Err(StartError::Stopped)) {
            core.stop(Duration::ZERO).await;
            return Err(error);
        }
        Ok(Replication { core })
    }

    /// Brings the log to where the cluster can continue it, loads the newest snapshot and starts
    /// the index.
    async fn restored(
        &self,
        preloaded: Option<Preloaded>,
        streams: &mut mpsc::Receiver<IncomingStream>,
    ) -> Result<Restored, StartError> {
        let group = &self.groups.consensus;
        let ReplicaStorage { log, catalogue, owner, .. } = &self.store;
        let repair = self.repair()?;
        let log_repairer = LogRepairer::new(repair.clone(), log.clone());
        let mut log_state = AppliedLog {
            state: AppliedState::default(),
            journal: Journal::new(0, self.retention.journal_bytes),
            pending: Pending::new(random_number()?, self.permits),
            catalogue: Arc::clone(catalogue),
            log: log.clone(),
            owner: *owner,
            supervisor: group.clone(),
            index: None,
            feature_level: self.member.feature_level,
        };
        let committed = CommittedFile::open(&self.directory.disk, &self.directory.dir);
        let known = committed.newest_in(log, catalogue);
        let lineage_over = self.marker(LINEAGE_OVER);
        let mut has_rejoined = false;
        if let Some(known) = known.filter(|_| self.roster.members.len() > 1) {
            let (log, catalogue) = (log.clone(), Arc::clone(catalogue));
            let lineage_over = lineage_over.clone();
            let rejoining = Rejoining { repair, log, catalogue, known, lineage_over };
            has_rejoined = Box::pin(rejoining.run(streams)).await?;
            if has_rejoined {
                let mesh = self.peers.mesh();
                mesh.change_hello(|hello| publish_log_end(hello, &self.store.log));
            }
        }
        self.restore(&log_state, preloaded, streams).await?;
        let accept = || switches::accept(&self.directory, &self.switches, &log_state.state.view());
        write_or_wait(accept).await?;
        let (disk, dir) = (&self.directory.disk, &self.directory.dir);
        let opened = log_state.open_outline(disk, dir, self.retention).await;
        opened.map_err(|source| StartError::State { dir: dir.clone(), source })?;
        let known = committed.newest_in(log, catalogue).map(|known| known.index);
        let (damage_reports, reported) = DamageReports::new();
        let damage = log_repairer.handler();
        let repairing = damage_reports::repair(reported, damage.clone(), group.stop_signal());
        group.spawn("repair", repairing);
        let sources = IndexSources {
            place: self.index.clone(),
            log: log.clone(),
            catalogue: Arc::clone(catalogue),
            journal: log_state.journal.clone(),
            owner: *owner,
            damage_reports: damage_reports.clone(),
        };
        let index = indexing::start(sources, &self.groups.storage)?;
        if has_rejoined {
            index.invalidate("it was made from entries that the cluster has continued without");
        }
        log_state.index = Some(index.clone());
        let history = History::new(
            log_state.journal.clone(),
            log.clone(),
            Arc::clone(catalogue),
            group.clone(),
            self.clock,
            damage,
            damage_reports,
        );
        group.spawn_until_stop("summaries of the journal", history.clone().follow_ring());
        Ok(Restored { log_state, history, index, log_repairer, committed, known, lineage_over })
    }

    /// Starts the consensus engine, with the checks of peers that it relies on.
    async fn voting(&self, restored: &Restored, is_diverged: bool) -> Result<Voting, StartError> {
        let engine = Arc::new(OnceLock::new());
        let log_ends = LogEnds::new(self.known.log_ends());
        judge_peers(&self.peers, &engine, &log_ends);
        let gate = VoteGate::new(self.store.cut);
        let (pace, campaign) =
            (Pace::new(self.timing), Campaign::new(self.member.id.0, self.clock));
        let (reads, announcements) = (WaitingReads::default(), Announcements::default());
        // A sole voter campaigns as soon as its engine runs.
        let may_campaign = !gate.is_closed() && !self.is_outgrown() && !is_diverged;
        let raft =
            self.engine(restored, may_campaign, &pace, &campaign, &reads, &announcements).await?;
        announcements.attach(&raft);
        engine.get_or_init(|| raft.clone());
        if self.is_outgrown() && !gate.is_closed() && !is_diverged {
            let log_has_others =
                raft.metrics().borrow_watched().membership_config.voter_ids().count() > 1;
            raft.runtime_config().elect(log_has_others);
        }
        Ok(Voting { raft, gate, log_ends, pace, campaign, reads, announcements })
    }

    fn core(
        &self,
        restored: &Restored,
        voting: &Voting,
        progress: watch::Receiver<Progress>,
    ) -> Core {
        let raft = voting.raft.clone();
        let Restored { log_state, history, index, .. } = restored;
        let quorum = QuorumView::new(self.clock);
        let health = LogHealth::new(log_state.log.clone(), self.store.flushes.clone(), self.clock);
        let rpc_server = RpcServer {
            raft: raft.clone(),
            reads: voting.reads.clone(),
            announcements: voting.announcements.clone(),
            applied: log_state.state.clone(),
            state: self.state.subscribe(),
            drain_plans: DrainPlans::default(),
            quorum: quorum.clone(),
            own: self.member.id,
            peers: self.peers.clone(),
            log: log_state.log.clone(),
            catalogue: Arc::clone(&log_state.catalogue),
            supervisor: self.groups.consensus.clone(),
            health: health.clone(),
            local_log: Arc::default(),
            waiting_clients: WaitingClients::new(self.clock),
            oldest_entry: OldestEntry::default(),
            clock: self.clock,
            time_standing: Arc::default(),
        };
        Core {
            member: self.member.clone(),
            retention: self.retention,
            raft,
            log_state: log_state.clone(),
            history: history.clone(),
            peers: self.peers.clone(),
            calls: Calls::new(self.peers.clone()),
            member_starts: MemberStarts::default(),
            log_time: LogTime::new(quorum.clone(), self.clock),
            quorum,
            state: self.state.clone(),
            lineage_seen: watch::Sender::new(self.member.lineage),
            rpc_server,
            progress,
            health,
            waiting: self.waiting.clone(),
            clock: self.clock,
            index: index.clone(),
            groups: self.groups.clone(),
            client_reset_key: self.directory.reset_keys().1,
            is_new: self.store.is_empty,
            is_drained: AtomicBool::new(false),
            is_far_behind: AtomicBool::new(false),
            voter_answers: VoterAnswers::default(),
            switches: self.switches.clone(),
            remote_links: RemoteLinks::default(),
        }
    }

    fn marker(&self, name: &'static str) -> Marker {
        let Directory { disk, dir, .. } = &self.directory;
        Marker::new(name, disk, dir, &self.groups.consensus)
    }

    /// Whether other members have continued since this directory was the only one. It must not lead
    /// alone then, unless its log says so too: the directory may be a copy.
    fn is_outgrown(&self) -> bool {
        let others =
            self.peers.roster().voters().filter(|voter| voter.id != self.member.id).count();
        self.roster.members.len() == 1 && others > 0
    }

    /// Whether the voters without this node can be a majority.
    fn others_can_judge(&self) -> bool {
        let others = self.roster.voters().filter(|voter| voter.id != self.member.id).count();
        others > self.roster.voters().count() / 2
    }

    fn repair(&self) -> Result<Repair, StartError> {
        Repair::new(&self.directory, &self.retention, &self.groups.storage, self.peers.clone())
    }

    /// Whether an earlier run has found the state wrong and not resynced it. With fewer than three
    /// members no majority of others can ever say so, nor resync it: this node's state is then
    /// accepted.
    async fn is_quarantined(&self, note: &Marker) -> Result<bool, StartError> {
        let dir = self.directory.dir.clone();
        let is_there = note.is_there().await.map_err(|source| StartError::State { dir, source })?;
        let is_diverged = is_there && self.others_can_judge();
        if is_diverged {
            tracing::warn!(
                event = event::STATE_DIVERGED,
                "the state was found wrong before this start: nothing is served until it is resynced"
            );
        }
        Ok(is_diverged)
    }

    /// Loads the newest snapshot; the log after it is applied once its commitment is known. A
    /// member that has no intact snapshot left which its log continues from gets one from a peer.
    async fn restore(
        &self,
        log_state: &AppliedLog,
        mut preloaded: Option<Preloaded>,
        streams: &mut mpsc::Receiver<IncomingStream>,
    ) -> Result<(), StartError> {
        let dir = self.directory.dir.clone();
        let state_fault = |source| StartError::State { dir: dir.clone(), source };
        loop {
            let (loading, preloaded) = (log_state.clone(), preloaded.take());
            let loaded = self
                .groups
                .consensus
                .blocking("snapshot load", move || loading.load_newest_with(preloaded))
                .await
                .map_err(|_| StartError::Stopped)?
                .map_err(state_fault)?;
            // Its voters must be legible before the log is changed.
            if let Some(head) = &loaded {
                let voters = membership_of(&head.meta);
                voters.map_err(|error| state_fault(std::io::Error::other(error)))?;
            }
            let first = self.store.log.first_index();
            let next = loaded.as_ref().map_or(0, |head| head.index + 1);
            let is_alone = self.roster.members.len() == 1;
            if first <= next {
                // A single node's log has no entries of other leaders.
                if let Some(head) = loaded.filter(|_| !is_alone)
                    && continue_from(&self.store.log, &head).await.map_err(state_fault)?
                {
                    // A crash came between the snapshot and the change of the log. Nothing is damaged.
                    tracing::info!(
                        event = event::SNAPSHOT_INSTALLED,
                        entry = head.index,
                        "the log does not continue from the snapshot, so a new log begins after the snapshot"
                    );
                }
                return Ok(());
            }
            if is_alone {
                let what = format!(
                    "the log begins at entry {first} and the newest snapshot ends at {}",
                    loaded.map_or_else(|| "none".to_owned(), |head| head.index.to_string()),
                );
                return Err(state_fault(std::io::Error::other(what)));
            }
            let (repair, catalogue) = (self.repair()?, &self.store.catalogue);
            Box::pin(repair.fetch_missing_snapshot(catalogue, first - 1, streams)).await?;
        }
    }

    async fn engine(
        &self,
        restored: &Restored,
        may_campaign: bool,
        pace: &Pace,
        campaign: &Campaign,
        reads: &WaitingReads,
        announcements: &Announcements,
    ) -> Result<Raft, StartError> {
        let refused =
            |reason: &dyn std::fmt::Display| StartError::Consensus { reason: reason.to_string() };
        let Restored { log_state, log_repairer, known, .. } = restored;
        let election_max = milliseconds(self.timing.election_max);
        let config = Config {
            cluster_name: self.member.cluster.to_string(),
            heartbeat_interval: milliseconds(self.timing.heartbeat),
            election_timeout_min: milliseconds(self.timing.election_min),
            election_timeout_max: election_max,
            install_snapshot_timeout: milliseconds(INSTALL_PATIENCE),
            max_payload_entries: self.timing.request_entries,
            replication_lag_threshold: LAG_ENTRIES,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            enable_pre_vote: Some(true),
            enable_elect: may_campaign,
            // The state is rebuilt from the log; a restarted leader must be elected again.
            enable_leader_restore: Some(false),
            quorum_loss_probe_interval: Some(election_max * 2),
            ..Config::default()
        };
        let config = config.validate().map_err(|error| refused(&error))?;
        let log_store = LogStore::new(
            self.store.log.clone(),
            Arc::clone(&self.store.catalogue),
            self.groups.consensus.clone(),
        )
        .purging_in_background()
        .with_placeholders(self.member.id.0)
        .with_repairer(log_repairer.clone())
        .with_committed(log_state.state.clone(), *known)
        .with_announcements(announcements.clone())
        .with_pace(pace.clone());
        let network = Network {
            peers: self.peers.clone(),
            catalogue: Arc::clone(&self.store.catalogue),
            clock: self.clock,
            supervisor: self.groups.consensus.clone(),
            state: self.state.subscribe(),
            log: self.store.log.clone(),
            pace: pace.clone(),
            campaign: campaign.clone(),
            reads: reads.clone(),
            announcements: announcements.clone(),
        };
        let state_store = StateStore::new(log_state.clone()).with_log(log_store.clone());
        let raft = Raft::new(self.member.id.0, Arc::new(config), network, log_store, state_store);
        Box::pin(pace.scope(raft)).await.map_err(|error| refused(&error))
    }

    /// Writes the first entry into a founder's empty log. All founders write the same one, so it
    /// does not matter which of them are running.
    async fn begin(&self, raft: &Raft) -> Result<(), StartError> {
        let BootstrapPhase::Formed { roster, begun: false } = self.directory.phase() else {
            return Ok(());
        };
        // A node that has joined receives the log from the leader.
        if self.store.is_empty && roster.changed == 0 {
            let voters: BTreeMap<u64, ()> =
                roster.members.iter().map(|founder| (founder.id.0, ())).collect();
            match raft.initialize(voters).await {
                Ok(()) => {}
                // Another founder was faster and this node follows it already.
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => {
                    return Err(StartError::Consensus { reason: error.to_string() });
                }
            }
        }
        Ok(())
    }
}
