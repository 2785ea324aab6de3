//! State that the parts of replication share.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::background::cluster_duties::{Progress, awaited_level};
use super::background::quorum_watch::QuorumView;
use super::background::remote_links::RemoteLinks;
use super::background::voter_watch::VoterAnswers;
use super::background::waiting::Waiting;
use super::consensus::state_store::Raft;
use super::handle::Member;
use super::members::peer_rpc::{self, RpcServer};
use super::proposing::log_time::LogTime;
use super::proposing::proposer::{LeaderRoute, leader_route};
use super::settings::Switches;
use super::start::Groups;
use super::status::{ClusterStatus, ConsensusStatus, NodeReport, NodeState, NodeStatus, Role};
use crate::cluster::{Calls, Peers, RosterEntry};
use crate::log_state::replay::journal_reader::History;
use crate::log_state::{AppliedLog, LogHealth, Retention};
use crate::member_events::MemberStarts;
use quorate_domain::id::{Lineage, NodeId};
use quorate_domain::machine::Machine;
use quorate_domain::node::address::{NodeAddress, WebAddress};
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::clock::Clock;

/// Everything that a handle can reach.
#[derive(Debug)]
pub(super) struct Core {
    pub(super) member: Member,
    pub(super) retention: Retention,
    pub(super) raft: Raft,
    pub(super) log_state: AppliedLog,
    pub(super) history: History,
    pub(super) peers: Peers,
    pub(super) calls: Calls,
    pub(super) member_starts: MemberStarts,
    pub(super) quorum: QuorumView,
    pub(super) log_time: LogTime,
    pub(super) state: watch::Sender<NodeState>,
    /// Follows [`lineage`](Self::lineage) a moment later.
    pub(super) lineage_seen: watch::Sender<Lineage>,
    pub(super) rpc_server: RpcServer,
    pub(super) progress: watch::Receiver<Progress>,
    pub(super) health: LogHealth,
    pub(super) waiting: Waiting,
    pub(super) clock: Clock,
    pub(super) index: quorate_storage::index::Index,
    pub(super) groups: Groups,
    pub(super) client_reset_key: [u8; 32],
    /// The log was empty when this node started.
    pub(super) is_new: bool,
    /// It serves no clients until its next start.
    pub(super) is_drained: AtomicBool,
    /// Its state is outdated by many seconds, or may be because it has seen no quorum for that long.
    pub(super) is_far_behind: AtomicBool,
    pub(super) voter_answers: VoterAnswers,
    pub(super) switches: Switches,
    pub(super) remote_links: RemoteLinks,
}

impl Core {
    /// See [`Replication::lineage`](super::Replication::lineage).
    pub(super) fn lineage(&self) -> Lineage {
        let identity = self.log_state.state.lock().machine.configuration().identity();
        identity.map_or(self.member.lineage, |identity| identity.lineage)
    }

    /// Whether this node leads and a quorum follows it. The engine alone cannot say: it keeps its
    /// role while it receives nothing, and while it waits for a full disk.
    pub(super) fn is_leader(&self) -> bool {
        self.holds_lead() && self.quorum.is_quorate()
    }

    /// Whether the engine considers this node the leader, with or without a quorum.
    pub(super) fn holds_lead(&self) -> bool {
        matches!(leader_route(&self.raft), LeaderRoute::Lead { .. })
    }

    /// The leader, unless the last sign of it is too old.
    pub(super) fn leader(&self) -> Option<NodeName> {
        if !self.quorum.is_quorate() {
            return None;
        }
        self.peers.roster().name(self.followed()?).cloned()
    }

    /// The leader as the engine has it, this node included, with or without a quorum.
    pub(super) fn followed(&self) -> Option<NodeId> {
        match leader_route(&self.raft) {
            LeaderRoute::Lead { .. } => Some(self.member.id),
            LeaderRoute::Forward { leader, .. } => Some(NodeId(leader)),
            LeaderRoute::Unknown => None,
        }
    }

    /// Live voters that are needed now.
    pub(super) fn quorum_of(&self, voters: usize) -> usize {
        self.peers.quorum_of(voters, self.followed())
    }

    pub(super) fn client_addresses(&self) -> Vec<(NodeName, NodeAddress)> {
        self.of_members(|hello| hello.client_address)
    }

    pub(super) fn web_addresses(&self) -> Vec<(NodeName, WebAddress)> {
        self.of_members(|hello| hello.web_address)
    }

    /// One field of the members' hellos, this node included; members that do not publish it are left out.
    fn of_members<T>(&self, published: impl Fn(Hello) -> Option<T>) -> Vec<(NodeName, T)> {
        let own = self.peers.mesh().hello();
        let roster = self.peers.roster();
        let members = roster.members.iter();
        members
            .filter_map(|RosterEntry { id, name, .. }| {
                let is_own = *id == self.member.id;
                let hello = if is_own { Some(own.clone()) } else { self.peers.hello(*id) };
                Some((name.clone(), published(hello?)?))
            })
            .collect()
    }

    /// The node's state. A `match` on the channel's guard would keep its lock, and a second read within it deadlocks
    /// with a stop that is waiting to change the state.
    pub(super) fn current_state(&self) -> NodeState {
        *self.state.borrow()
    }

    /// See [`Replication::consensus_status`](super::Replication::consensus_status).
    pub(super) fn consensus_status(&self) -> ConsensusStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        ConsensusStatus {
            term: metrics.current_term,
            leads: metrics.state.is_leader(),
            committed: metrics.local_committed.as_ref().map_or(0, |id| id.index()),
            applied: self.log_state.state.view().applied(),
            unanswered: self.log_state.pending.unanswered(),
        }
    }

    /// Connected members without a connection to each other, each pair once.
    pub(super) fn missing_links(&self) -> Vec<(NodeName, NodeName)> {
        let mut hellos: Vec<Hello> =
            self.peers.connected().into_iter().filter_map(|id| self.peers.hello(id)).collect();
        hellos.push(self.peers.mesh().hello());
        // A member that others are connected to, and this node is not.
        let is_live = |name: &NodeName, incarnation| {
            hellos
                .iter()
                .any(|hello| hello.links.is_some() && hello.is_linked_to(name, incarnation))
        };
        let roster = self.peers.roster();
        let peers = self.peers.mesh().peers();
        let unseen: Vec<Hello> = {
            let away = peers.values().filter(|info| !info.connected);
            let members = away.filter(|info| roster.is_member(&info.hello));
            let live = members.filter(|info| is_live(&info.hello.name, info.hello.incarnation));
            live.map(|info| info.hello.clone()).collect()
        };
        hellos.extend(unseen);
        hellos.sort_by(|one, other| one.name.cmp(&other.name));
        let pairs = hellos
            .iter()
            .enumerate()
            .flat_map(|(at, one)| hellos.iter().skip(at + 1).map(move |other| (one, other)));
        pairs
            .filter(|(one, other)| {
                !one.is_linked_to(&other.name, other.incarnation)
                    || !other.is_linked_to(&one.name, one.incarnation)
            })
            .map(|(one, other)| (one.name.clone(), other.name.clone()))
            .collect()
    }

    /// See [`Replication::status`](super::Replication::status).
    pub(super) async fn status(&self, patience: Duration) -> ClusterStatus {
        let half = patience / 2;
        let ask_one = async |id: NodeId| {
            if id == self.member.id {
                return Some(self.rpc_server.report());
            }
            peer_rpc::report(&self.peers, id.0, half).await.ok()
        };
        let members = self.peers.roster().members.clone();
        let reports = join_all(members.iter().map(|member| ask_one(member.id))).await;
        let hash_index = reports.iter().flatten().map(|report| report.applied_index).min();
        let hash_of = async |id: NodeId| {
            let entry = hash_index?;
            if id == self.member.id {
                return self.log_state.state.hash_at(entry);
            }
            peer_rpc::hash_at(&self.peers, id.0, entry, half).await.ok()
        };
        let live = members.iter().zip(&reports).map(async |(member, report)| match report {
            Some(_) => hash_of(member.id).await,
            None => None,
        });
        let hashes = join_all(live).await;
        let (term, voters) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.membership_config.voter_ids().collect::<BTreeSet<u64>>())
        };
        let view = self.log_state.state.view();
        let nodes: Vec<NodeStatus> = members
            .into_iter()
            .zip(reports)
            .zip(hashes)
            .map(|((member, report), hash)| self.node_status(member, report, hash, &view))
            .collect();
        let is_live_voter =
            |node: &&NodeStatus| node.report.is_some() && voters.contains(&node.id.0);
        ClusterStatus {
            cluster_id: self.member.cluster,
            lineage: self.lineage(),
            leader: self.leader().or_else(|| leader_by_reports(&nodes)),
            term,
            voters: voters.len(),
            needed: self.quorum_of(voters.len()),
            live: nodes.iter().filter(is_live_voter).count(),
            hash_index,
            feature_level: view.configuration().feature_level(),
            state_bytes: view.state_bytes(),
            are_views_working: view.views().has_work(),
            backup: view.configuration().backup(),
            state_limit_bytes: view.configuration().state_limit().map(|limit| limit.bytes),
            wall_ms: self.clock.wall_ms(),
            missing_links: self.missing_links(),
            waiting_for: self.waiting.now(self.clock).map(|(reason, _)| reason),
            nodes: by_name(nodes),
        }
    }

    /// What the cluster waits for, if its feature level holds this node back.
    pub(crate) fn awaited_level(&self) -> Option<String> {
        let view = self.log_state.state.shared_view();
        let configuration = view.configuration();
        // Until this node's start is applied, the state may be an old one of a cluster that has risen since.
        let is_current = configuration.run(self.member.id).incarnation == self.member.incarnation;
        is_current.then(|| awaited_level(configuration))?
    }

    /// One member's row of the status; it has addresses only if the member has sent a report.
    fn node_status(
        &self,
        member: RosterEntry,
        report: Option<NodeReport>,
        state_hash: Option<u64>,
        view: &Machine,
    ) -> NodeStatus {
        let RosterEntry { id, name, role: membership, .. } = member;
        let is_own = id == self.member.id;
        let hello = if is_own { Some(self.peers.mesh().hello()) } else { self.peers.hello(id) };
        let upstream = hello.as_ref().and_then(|hello| hello.upstream.clone());
        let hello = hello.filter(|_| report.is_some());
        NodeStatus {
            name,
            id,
            membership,
            upstream,
            is_fed: hello.as_ref().is_some_and(|hello| hello.is_fed),
            feature_level: view.configuration().run(id).feature_level,
            client_address: hello.as_ref().and_then(|hello| hello.client_address.clone()),
            http_address: hello.as_ref().and_then(|hello| hello.http_address.clone()),
            web_address: hello.and_then(|hello| hello.web_address),
            report,
            state_hash,
        }
    }
}

/// The leader as the others report it: of the nodes that say they lead, the one with the highest
/// term.
fn leader_by_reports(nodes: &[NodeStatus]) -> Option<NodeName> {
    let leading =
        |node: &&NodeStatus| node.report.as_ref().is_some_and(|report| report.role == Role::Leader);
    let reached = |node: &&NodeStatus| node.report.as_ref().map(|report| report.committed_index);
    nodes.iter().filter(leading).max_by_key(reached).map(|node| node.name.clone())
}

fn by_name(mut nodes: Vec<NodeStatus>) -> Vec<NodeStatus> {
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    nodes
}
