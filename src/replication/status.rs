//! The cluster as seen from this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::watch;

use crate::backlog::Backlog;
use quorate_domain::id::{ClusterId, Lineage, NodeId};
use quorate_domain::node::address::{NodeAddress, WebAddress};
use quorate_domain::node::backup::BackupRecord;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::MemberRole;
use quorate_domain::node::name::NodeName;

/// State of a node: the one table of states that logs, metrics, health and the command line show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeState {
    /// Opening its storage, finding its peers.
    Starting,
    /// Applying what its own disk holds.
    Replaying,
    /// Forming a cluster or finding its members again.
    Joining,
    /// In the cluster, behind its leader.
    CatchingUp,
    /// Serving.
    Ready,
    /// Serves no clients, as an operator wants; continues to replicate and vote.
    Drained,
    /// Its disk is full: serves what it has applied, accepts no commands until there is space.
    ReadOnly,
    /// No quorum: keeps its identity and log, serves stale reads only.
    Inquorate,
    /// Its state differs from a majority's: serves nothing, continues to vote.
    Quarantined,
    /// A flush failed: acknowledges nothing any more.
    Poisoned,
    /// Stopping, or about to be [drained](Self::Drained): accepts nothing new, finishes what it has.
    Draining,
    /// Has stopped.
    Stopped,
}

impl NodeState {
    /// Every state, from start to stop.
    pub const ALL: [Self; 12] = [
        Self::Starting,
        Self::Replaying,
        Self::Joining,
        Self::CatchingUp,
        Self::Ready,
        Self::Drained,
        Self::ReadOnly,
        Self::Inquorate,
        Self::Quarantined,
        Self::Poisoned,
        Self::Draining,
        Self::Stopped,
    ];

    /// The word shown to users and tools.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Replaying => "replaying",
            Self::Joining => "joining",
            Self::CatchingUp => "catching-up",
            Self::Ready => "ready",
            Self::Drained => "drained",
            Self::ReadOnly => "read-only",
            Self::Inquorate => "inquorate",
            Self::Quarantined => "quarantined",
            Self::Poisoned => "poisoned",
            Self::Draining => "draining",
            Self::Stopped => "stopped",
        }
    }

    /// The state that [`as_str`](Self::as_str) names.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.as_str() == word)
    }
}

/// Returns once a node is quarantined; never if the node ends before.
pub(crate) async fn quarantined(mut state: watch::Receiver<NodeState>) {
    if state.wait_for(|state| *state == NodeState::Quarantined).await.is_err() {
        std::future::pending::<()>().await;
    }
}

impl std::fmt::Display for NodeState {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// Whether this node sees a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Quorum {
    /// Not yet in this run.
    NotYet,
    /// It does.
    Quorate,
    /// It has lost it.
    Lost,
}

impl Quorum {
    /// It sees one now.
    #[must_use]
    pub fn is_quorate(self) -> bool {
        self == Self::Quorate
    }
}

/// Role of a node in consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// Proposes.
    Leader,
    /// Follows a leader or looks for one.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Receives the log without a vote.
    Learner,
}

impl Role {
    /// Every role.
    pub const ALL: [Self; 4] = [Self::Leader, Self::Follower, Self::Candidate, Self::Learner];

    /// The word shown to users and tools.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
        }
    }
}

/// State of a node in consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsensusStatus {
    /// Its term.
    pub term: u64,
    /// It considers itself the leader of this term.
    pub leads: bool,
    /// The newest entry that it holds and knows to be committed.
    pub committed: u64,
    /// The newest entry that it has applied.
    pub applied: u64,
    /// Unanswered commands of this node.
    pub unanswered: usize,
}

/// The cluster as one node sees it, for `cluster status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    /// Which cluster.
    pub cluster_id: ClusterId,
    /// Its lineage.
    pub lineage: Lineage,
    /// The leader's name, if one is known.
    pub leader: Option<NodeName>,
    /// The newest term known here.
    pub term: u64,
    /// Voters of the newest membership.
    pub voters: usize,
    /// How many of them make a quorum.
    pub needed: usize,
    /// How many of them answered.
    pub live: usize,
    /// The newest entry that all live nodes have applied; their state hashes are of this entry.
    pub hash_index: Option<u64>,
    /// The newest feature level that the log may contain.
    pub feature_level: FeatureLevel,
    /// Estimated memory of the state on this node.
    pub state_bytes: u64,
    /// The cluster's limit for it, if it has one.
    pub state_limit_bytes: Option<u64>,
    /// The topic views still have reference topics to make or to remove.
    pub are_views_working: bool,
    /// The record of the continuous backup.
    pub backup: Option<BackupRecord>,
    /// The common time of this status, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Live members that are not connected to each other.
    pub missing_links: Vec<(NodeName, NodeName)>,
    /// What this node waits for, if it is not ready.
    pub waiting_for: Option<String>,
    /// All members, by name.
    pub nodes: Vec<NodeStatus>,
}

/// One member in a [`ClusterStatus`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its name.
    pub name: NodeName,
    /// Its identifier.
    pub id: NodeId,
    /// What it does in the cluster.
    pub membership: MemberRole,
    /// The newest feature level that it reported at its last start.
    pub feature_level: FeatureLevel,
    /// Where clients reach it, once its listener is open.
    pub client_address: Option<NodeAddress>,
    /// Where its HTTP console listens, once it is open.
    pub http_address: Option<NodeAddress>,
    /// Where browsers reach it, once its listener is open.
    pub web_address: Option<WebAddress>,
    /// The member from which it wants the log, if it has been connected to this node.
    pub upstream: Option<NodeName>,
    /// It gets the log from there now.
    pub is_fed: bool,
    /// Its report; `None` when it could not be reached.
    pub report: Option<NodeReport>,
    /// Its state hash at [`ClusterStatus::hash_index`].
    pub state_hash: Option<u64>,
}

/// A node's report on itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReport {
    /// Its state.
    pub state: NodeState,
    /// Its role.
    pub role: Role,
    /// The newest entry in its log.
    pub last_index: u64,
    /// The newest entry that it knows as committed.
    pub committed_index: u64,
    /// The newest entry that it has applied.
    pub applied_index: u64,
    /// Topics in its state.
    pub topics: u64,
    /// Sessions that it hosts.
    pub sessions: u64,
    /// The snapshot that it is receiving.
    pub transfer: Option<Transfer>,
    /// The clients that wait for it. An earlier release does not report them.
    pub backlog: Option<Backlog>,
    /// The age of the oldest entry in its log, in milliseconds. An earlier release does not report it.
    pub retained_ms: Option<u64>,
    /// How far its machine's clock is ahead of the common time, in milliseconds. An earlier release does not report it.
    pub clock_offset_ms: Option<i64>,
}

/// How many plans there are to drain this node; clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct DrainPlans(Arc<AtomicUsize>);

/// This node is to be drained, and its reports say so for as long as this exists.
#[derive(Debug)]
pub struct DrainPlan(DrainPlans);

impl DrainPlans {
    /// One more plan.
    pub(super) fn add(&self) -> DrainPlan {
        self.0.fetch_add(1, Ordering::SeqCst);
        DrainPlan(self.clone())
    }

    /// The state that is reported to others.
    pub(super) fn reported(&self, state: NodeState) -> NodeState {
        match state {
            NodeState::Ready if self.0.load(Ordering::SeqCst) > 0 => NodeState::Draining,
            state => state,
        }
    }
}

impl Drop for DrainPlan {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Progress of a snapshot that a node receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// Bytes received.
    pub received_bytes: u64,
    /// Bytes of the whole file, more than 0.
    pub file_bytes: u64,
}
