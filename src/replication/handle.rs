//! The handle that the gateway, the console and the node use.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::background::cluster_duties::Progress;
use super::background::remote_links::RemoteLinks;
use super::core::Core;
use super::error::{ReadError, TransferError};
use super::settings::Switches;
use super::status::{self, ClusterStatus, ConsensusStatus, DrainPlan, NodeState, Quorum};
use crate::backlog::WaitingClients;
use crate::cluster::Calls;
use crate::log_state::{
    DiskTrouble, HistoryError, HistoryPage, HistoryRequest, Journal, JournalReader, LogHealth,
    ProposeError, Retention, SessionProposer,
};
use crate::member_events;
use quorate_domain::command::Command;
use quorate_domain::id::{ClusterId, Index, Lineage, NodeId, Position, SessionId};
use quorate_domain::machine::{Answered, Machine};
use quorate_domain::node::address::{NodeAddress, WebAddress};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::name::NodeName;
use quorate_domain::outcome::Outcome;
use quorate_domain::session::table::SessionTable;

/// The identity of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its name, as in certificates and settings.
    pub name: NodeName,
    /// Its identifier, never used again for another log.
    pub id: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The cluster's history that its log belongs to.
    pub lineage: Lineage,
    /// Rises with each start of the node.
    pub incarnation: u64,
    /// The newest that it can read.
    pub feature_level: FeatureLevel,
}

/// A running member of the cluster; clones share it.
#[derive(Debug, Clone)]
pub struct Replication {
    pub(super) core: Arc<Core>,
}

impl Replication {
    /// The settings for how much this node keeps.
    #[must_use]
    pub fn retention(&self) -> &Retention {
        &self.core.retention
    }

    /// An O(1) clone of the newest applied state.
    #[must_use]
    pub fn view(&self) -> Machine {
        self.core.log_state.state.view()
    }

    /// The newest applied state, for frequent readers. A clone counts a reference for each table of the state; this view
    /// is cloned once, and shared until the state changes.
    #[must_use]
    pub fn shared_view(&self) -> Arc<Machine> {
        self.core.log_state.state.shared_view()
    }

    /// The sessions as they are now. They are kept until the next call, or until a snapshot replaces the state, because the
    /// node may lack the memory for two sets of sessions.
    #[must_use]
    pub fn hold_sessions(&self) -> Weak<SessionTable> {
        self.core.log_state.state.hold_sessions()
    }

    /// The state hash after an applied entry. It is remembered for the newest few thousand, and for some older ones.
    #[must_use]
    pub fn hash_at(&self, entry: u64) -> Option<u64> {
        self.core.log_state.state.hash_at(entry)
    }

    /// The events that the applied entries caused.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.core.log_state.journal
    }

    /// A reader of the journal that continues from disk where the ring has dropped events.
    #[must_use]
    pub fn journal_reader(&self) -> JournalReader {
        self.core.history.reader()
    }

    /// A reader for a session. It also gets the events that only other members still have.
    #[must_use]
    pub fn cluster_journal_reader(&self) -> JournalReader {
        self.journal_reader().with_members(member_events::logs(&self.core))
    }

    /// Whether a [reader for a session](Self::cluster_journal_reader) can get all events after `position`.
    pub async fn cluster_remembers(&self, position: Position) -> bool {
        self.remembers(position)
            || self.members_remember_after(position).await.is_some_and(|start| start <= position)
    }

    /// The oldest position after which another member has all events; `None` if no member answers. It waits a few seconds for
    /// slow members, unless another member has the events after `wanted`.
    pub async fn members_remember_after(&self, wanted: Position) -> Option<Position> {
        Box::pin(member_events::first_readable(&self.core, wanted)).await
    }

    /// The oldest position after which another member has all events, including members that have been absent for a few minutes.
    pub async fn recent_members_remember_after(&self) -> Option<Position> {
        Box::pin(member_events::first_awaited(&self.core)).await
    }

    /// How many events and topics the sessions of this run have examined in order to catch up with the cluster's log.
    #[must_use]
    pub fn events_examined(&self) -> u64 {
        self.core.history.examined()
    }

    /// The clients that wait for this node.
    #[must_use]
    pub fn waiting_clients(&self) -> &WaitingClients {
        &self.core.rpc_server.waiting_clients
    }

    /// Reads a page of the values that a topic has had.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub async fn topic_history(
        &self,
        request: HistoryRequest,
    ) -> Result<HistoryPage, HistoryError> {
        self.core.history.of_topic(&self.core.index, request).await
    }

    /// The index of this node's log: where topics were set.
    #[must_use]
    pub fn index(&self) -> &quorate_storage::index::Index {
        &self.core.index
    }

    /// Whether all events after `position` can be read, from memory or from disk.
    #[must_use]
    pub fn remembers(&self, position: Position) -> bool {
        self.core.history.reaches(position)
    }

    /// Starts accepting commands of a session that this node hosts. Answers arrive on the receiver,
    /// in the order of request numbers; it closes when the session is attached again or the node
    /// stops.
    #[must_use]
    pub fn attach(
        &self,
        session: SessionId,
        epoch: u32,
        role_version: u32,
    ) -> (SessionProposer, mpsc::Receiver<Vec<Answered>>) {
        self.core.log_state.pending.attach(session, epoch, role_version)
    }

    /// Proposes a command of the cluster itself, such as `open session`, and waits for its outcome.
    /// It may be applied more than once if the leader changes: such commands are idempotent by
    /// content.
    ///
    /// # Errors
    /// [`ProposeError::Refused`] if it was not taken, [`ProposeError::OutcomeUnknown`] when
    /// `patience` runs out first.
    pub async fn propose(
        &self,
        command: &Command,
        patience: Duration,
    ) -> Result<(Outcome, Index), ProposeError> {
        self.core.log_state.propose(command, patience).await
    }

    /// Waits until this node has applied everything that was acknowledged anywhere in the cluster
    /// before the call; returns the newest applied entry.
    ///
    /// # Errors
    /// [`ReadError::Inquorate`] at once without a quorum, [`ReadError::Deadline`] when `patience`
    /// runs out.
    pub async fn read_index(&self, patience: Duration) -> Result<u64, ReadError> {
        self.core.read_index(patience).await
    }

    /// Waits until this node has applied `entry`; false when `patience` runs out first.
    pub async fn applied(&self, entry: u64, patience: Duration) -> bool {
        self.core.log_state.applied(entry, patience).await
    }

    /// Whether this node sees a quorum, and every change of it.
    #[must_use]
    pub fn quorum(&self) -> watch::Receiver<Quorum> {
        self.core.quorum.subscribe()
    }

    /// Whether this node sees a quorum at the moment.
    #[must_use]
    pub fn is_quorate(&self) -> bool {
        self.core.quorum.is_quorate()
    }

    /// The node's state, and every change of it.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<NodeState> {
        self.core.state.subscribe()
    }

    /// Why the node cannot write its log at the moment, if that is so.
    #[must_use]
    pub fn disk_trouble(&self) -> Option<DiskTrouble> {
        self.core.health.trouble()
    }

    /// The health of the replicated log.
    pub fn log_health(&self) -> &LogHealth {
        &self.core.health
    }

    /// Makes the health of the node's local log part of the state that the node reports. To be called once.
    pub fn has_local_log(&self, health: LogHealth) {
        let _first = self.core.rpc_server.local_log.set(health);
    }

    /// The same as [`disk_trouble`](Self::disk_trouble) for the node's local log.
    #[must_use]
    pub fn local_disk_trouble(&self) -> Option<DiskTrouble> {
        self.core.rpc_server.local_log.get()?.trouble()
    }

    /// The state that the node reports to others and to operators. It is read-only if only its local log is.
    #[must_use]
    pub fn reported_state(&self) -> NodeState {
        self.core.rpc_server.reported_state()
    }

    /// The lineage that positions belong to. It changes when committed entries were lost.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        self.core.lineage()
    }

    /// Returns when `lineage` is no longer the cluster's: its positions may belong to other events
    /// now.
    pub async fn lineage_over(&self, lineage: Lineage) {
        let mut seen = self.core.lineage_seen.subscribe();
        while self.core.lineage() == lineage {
            if seen.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns once this node's state is known to be wrong: it must not be served any more.
    pub async fn quarantined(&self) {
        status::quarantined(self.core.state.subscribe()).await;
    }

    /// Whether this node accepts no more commands in this run: it is stopping, or its disk has
    /// failed.
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.core.log_state.pending.is_stopped()
    }

    /// Whether this node's state is known to be wrong.
    #[must_use]
    pub fn is_quarantined(&self) -> bool {
        *self.core.state.borrow() == NodeState::Quarantined
    }

    /// Whether this node sees a quorum, but has not applied what was committed many seconds ago. Its security rules may
    /// lack a revocation.
    #[must_use]
    pub fn is_far_behind(&self) -> bool {
        self.core.is_far_behind.load(Ordering::Relaxed) && self.core.quorum.is_quorate()
    }

    /// Whether the other voters can acknowledge writes without this node; see [`stop_obstacle`](Self::stop_obstacle).
    #[must_use]
    pub fn is_safe_to_stop(&self) -> bool {
        self.stop_obstacle().is_none()
    }

    /// Why the other voters are no quorum without this node, if that is so. A voter counts if it can flush its log, has
    /// caught up, and is connected to the others that count. This uses their latest answers, so a voter that has just crashed
    /// still counts; see [`fresh_stop_obstacle`](Self::fresh_stop_obstacle).
    #[must_use]
    pub fn stop_obstacle(&self) -> Option<String> {
        self.core.stop_obstacle()
    }

    /// As [`stop_obstacle`](Self::stop_obstacle), but `None` only once enough voters have answered a request that was sent
    /// after this call. Waits for the regular requests, for at most 0.8 s and four round trips.
    pub async fn fresh_stop_obstacle(&self) -> Option<String> {
        self.core.fresh_stop_obstacle().await
    }

    /// Whether commands can be answered: this node sees a quorum, and is still connected to enough voters.
    /// After the others have stopped the second is known earlier.
    #[must_use]
    pub fn reaches_quorum(&self) -> bool {
        self.core.reaches_quorum()
    }

    /// Whether this node leads now.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.core.is_leader()
    }

    /// The name of the leader that this node follows, or its own.
    #[must_use]
    pub fn leader(&self) -> Option<NodeName> {
        self.core.leader()
    }

    /// What is replicated.
    #[must_use]
    pub fn switches(&self) -> &Switches {
        &self.core.switches
    }

    /// Whether the run of a node that a session names still serves it, as far as this node knows.
    #[must_use]
    pub fn is_up(&self, node: NodeId, incarnation: u64) -> bool {
        let is_newest = self.shared_view().configuration().run(node).incarnation == incarnation;
        is_newest && (node == self.core.member.id || self.core.peers.connected().contains(&node))
    }

    /// Completes when the process of a connected member has ended, which is sooner than [`Self::is_up`] notices it.
    pub async fn exited(&self, node: NodeId) {
        self.core.peers.exited(node).await;
    }

    /// What the links to remote servers do that this node runs.
    #[must_use]
    pub fn remote_links(&self) -> &RemoteLinks {
        &self.core.remote_links
    }

    /// The identity of this node.
    #[must_use]
    pub fn member(&self) -> &Member {
        &self.core.member
    }

    /// The cluster as seen from this node; queries every member and takes at most `patience`.
    pub async fn status(&self, patience: Duration) -> ClusterStatus {
        self.core.status(patience).await
    }

    /// Waits until the cluster is formed and this node's start is applied here. Returns the
    /// administrator's first password if this node generated it: it is stored nowhere else.
    pub async fn started(&self) -> Option<String> {
        let mut progress = self.core.progress.clone();
        let started = progress.wait_for(|now| *now != Progress::Waiting).await;
        match started.as_deref() {
            Ok(Progress::Held { drawn_password } | Progress::Started { drawn_password }) => {
                drawn_password.clone()
            }
            // The task ended first: the node is stopping, and there is nothing to wait for.
            Ok(Progress::Waiting) | Err(_) => None,
        }
    }

    /// Returns when this node has started, and the cluster has a feature level at which it serves.
    pub async fn serving(&self) {
        let mut progress = self.core.progress.clone();
        if progress.wait_for(|now| matches!(now, Progress::Started { .. })).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// What has to happen before this node serves, if the cluster's feature level is too low.
    #[must_use]
    pub fn awaited_level(&self) -> Option<String> {
        self.core.awaited_level()
    }

    /// Whether the cluster may have been bootstrapped by this start.
    #[must_use]
    pub fn may_have_bootstrapped(&self) -> bool {
        self.core.is_new || self.view().configuration().identity().is_none()
    }

    /// Publishes to the peers where clients, operators and browsers reach this node.
    pub fn show_addresses(
        &self,
        client: Option<NodeAddress>,
        http: Option<NodeAddress>,
        web: Option<WebAddress>,
    ) {
        self.core.peers.mesh().change_hello(|hello| {
            hello.client_address = client;
            hello.http_address = http;
            hello.web_address = web;
        });
    }

    /// Client address of each member that publishes one, this node included, by name.
    #[must_use]
    pub fn client_addresses(&self) -> Vec<(NodeName, NodeAddress)> {
        self.core.client_addresses()
    }

    /// The same of the addresses for browsers.
    #[must_use]
    pub fn web_addresses(&self) -> Vec<(NodeName, WebAddress)> {
        self.core.web_addresses()
    }

    /// The shortest time to another member and back; `None` if there is no connection to it.
    #[must_use]
    pub fn shortest_round_trip(&self, node: NodeId) -> Option<Duration> {
        self.core.peers.mesh().min_rtt(self.core.peers.roster().name(node)?)
    }

    /// Calls to parts of the other members that replication does not know, and from them.
    #[must_use]
    pub fn calls(&self) -> &Calls {
        &self.core.calls
    }

    /// The address of the peer port.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.core.peers.mesh().local_address()
    }

    /// The secret by which a restarted node resets its clients' former connections at once.
    #[must_use]
    pub fn client_reset_key(&self) -> [u8; 32] {
        self.core.client_reset_key
    }

    /// Publishes the metrics of the node's state.
    pub fn publish_figures(&self) {
        self.core.publish_figures();
    }

    /// This node's log, for reading. Entries that are not applied yet may not be committed.
    #[must_use]
    pub fn log(&self) -> &quorate_storage::Log {
        &self.core.log_state.log
    }

    /// Cost of the journal readers that read from disk: entries applied again.
    #[doc(hidden)]
    #[must_use]
    pub fn applied_again(&self) -> u64 {
        self.core.history.done()
    }

    /// This node's current state in consensus; tests compare it between nodes.
    #[doc(hidden)]
    #[must_use]
    pub fn consensus_status(&self) -> ConsensusStatus {
        self.core.consensus_status()
    }

    /// Takes a snapshot now instead of waiting until enough log has grown.
    pub async fn take_snapshot(&self) {
        // Fails only after the engine has stopped.
        let _stopped = self.core.raft.trigger().snapshot().await;
    }

    /// Plans to drain this node. From now on its reports say that it is leaving, until the plan is dropped.
    #[must_use]
    pub fn plan_drain(&self) -> DrainPlan {
        self.core.rpc_server.drain_plans.add()
    }

    /// Drains this node, which serves no clients any more: the sessions that the log still assigns to it are
    /// detached, and another node leads if one can. Waits for a quorum if necessary.
    pub async fn drain(&self) {
        self.core.detach_own_sessions().await;
        self.core.is_drained.store(true, Ordering::Relaxed);
    }

    /// Transfers leadership if this node leads; true when another node leads, or may.
    pub async fn transfer_leadership(&self, patience: Duration) -> bool {
        self.core.transfer_leadership(patience).await
    }

    /// Lets a member lead, whoever leads now; with `None`, another than the one that does.
    ///
    /// # Errors
    /// [`TransferError`]: at once if the member cannot lead, and otherwise if leadership has not moved within
    /// `patience`.
    pub async fn hand_over(
        &self,
        to: Option<NodeId>,
        patience: Duration,
    ) -> Result<(), TransferError> {
        self.core.hand_over(to, patience).await
    }

    /// Stops gracefully: transfers leadership, accepts nothing new, waits up to `patience` for the
    /// commands in flight, and flushes. All clones of the handle become unusable.
    pub async fn stop(&self, patience: Duration) {
        self.core.stop(patience).await;
    }
}
