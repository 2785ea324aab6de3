//! The other members, by node id: the mesh's connections as consensus needs them.
//!
//! A name leads to a connection; whether the node at its end is the expected member (cluster, node
//! id, directory) is checked here, on every use.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::exits::Exits;
use crate::cluster::lanes::Lane;
use crate::cluster::roster::{Roster, RosterView, list};
use crate::peer::{self, FrameReceiver, FrameSender, Mesh, PeerInfo};
use quorate_domain::id::NodeId;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::clock::Clock;

/// The kind of the single frame that a call sends each way.
const CALL: u8 = 1;

/// Why a peer could not be called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PeerFault {
    /// It is no member.
    #[error("no such member")]
    Unknown,
    /// There is no connection to it.
    #[error("not connected")]
    NotConnected,
    /// The node under its name is another one.
    #[error("the node under that name is not the member")]
    WrongNode,
    /// It did not answer in time.
    #[error("no answer in time")]
    Deadline,
    /// The stream broke, or the peer ended it without an answer.
    #[error("the stream broke")]
    Closed,
}

/// The members and the connections to them; clones share both.
#[derive(Debug, Clone)]
pub(crate) struct Peers {
    mesh: Mesh,
    own: NodeId,
    roster: RosterView,
    clock: Clock,
    exits: Arc<Exits>,
}

impl Peers {
    /// The members for the node `own`.
    pub(crate) fn new(mesh: Mesh, own: NodeId, roster: RosterView, clock: Clock) -> Self {
        Self { mesh, own, roster, clock, exits: Arc::default() }
    }

    /// This node.
    pub(crate) fn own(&self) -> NodeId {
        self.own
    }

    /// The members as they are now.
    pub(crate) fn roster(&self) -> Arc<Roster> {
        self.roster.newest()
    }

    pub(crate) fn roster_view(&self) -> &RosterView {
        &self.roster
    }

    pub(crate) fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// The other members that are connected now and have the expected identity.
    pub(crate) fn connected(&self) -> Vec<NodeId> {
        let (roster, peers) = (self.roster(), self.mesh.peers());
        let here = |info: &&PeerInfo| info.connected && roster.is_member(&info.hello);
        peers.values().filter(here).filter_map(|info| roster.id(&info.hello.name)).collect()
    }

    /// Completes when the process of a connected member has ended. It never does for any other node.
    pub(crate) async fn exited(&self, node: NodeId) {
        match self.roster().name(node).and_then(|name| self.mesh.connection(name)) {
            Some(connection) => self.exits.wait(node, &connection).await,
            None => std::future::pending().await,
        }
    }

    /// The connected members that count for a quorum, without this node.
    pub(crate) fn connected_voters(&self) -> Vec<NodeId> {
        let (roster, connected) = (self.roster(), self.connected());
        roster.voters().map(|voter| voter.id).filter(|id| connected.contains(id)).collect()
    }

    /// Whether this member leads and says that it serves nothing for lack of live voters.
    pub(crate) fn lacks_voters(&self, node: NodeId) -> bool {
        let (roster, peers) = (self.roster(), self.mesh.peers());
        let info = roster.name(node).and_then(|name| peers.get(name));
        info.is_some_and(|info| info.hello.lacks_voters && roster.is_member(&info.hello))
    }

    /// How many of these voters must be live: a majority, or more if the settings of the leader want it;
    /// while none is known, those of this node.
    pub(crate) fn quorum_of(&self, voters: usize, leader: Option<NodeId>) -> usize {
        let leader = leader.filter(|leader| *leader != self.own).and_then(|id| self.hello(id));
        let wanted = leader.unwrap_or_else(|| self.mesh.hello()).quorum;
        let wanted = wanted.map_or(0, |wanted| usize::try_from(wanted).unwrap_or(usize::MAX));
        (voters / 2 + 1).max(wanted.min(voters))
    }

    /// Which members are missing for a quorum under this leader, as text; and if none is, why elections take long.
    pub(crate) fn quorum_missing(
        &self,
        leader: Option<NodeId>,
        obstacle: Option<String>,
    ) -> String {
        let (roster, here) = (self.roster(), self.connected_voters());
        let voters = roster.voters().count();
        let is_away = |id| id != self.own && !here.contains(&id);
        let away = roster.voters().filter(|voter| is_away(voter.id));
        let peers = self.mesh.peers();
        let away = away.map(|voter| {
            let name = &voter.name;
            let info = peers.get(name);
            match info.and_then(|info| info.hello.peer_address.as_ref()) {
                Some(address) => format!("{name} (last at {address})"),
                None => name.to_string(),
            }
        });
        let votes = roster.voters().any(|voter| voter.id == self.own);
        let seen = here.len() + usize::from(votes);
        let quorum = self.quorum_of(voters, leader);
        let away = list(away);
        if seen >= quorum {
            // Connections outlive a dead member until their idle timeout.
            let obstacle = obstacle.map_or_else(String::new, |obstacle| format!(": {obstacle}"));
            return format!(
                "a leader{obstacle}; {seen} of {voters} members seem to be connected, missing: {away}"
            );
        }
        format!(
            "a quorum; {seen} of {voters} members connected, missing: {away}; a quorum needs {quorum}"
        )
    }

    /// The newest hello of a member.
    pub(crate) fn hello(&self, node: NodeId) -> Option<Hello> {
        let (roster, peers) = (self.roster(), self.mesh.peers());
        let info = peers.get(roster.name(node)?)?;
        roster.is_member(&info.hello).then(|| info.hello.clone())
    }

    /// The number and the remote address of the present connection to a member.
    pub(crate) fn connection(&self, node: NodeId) -> Option<(u64, SocketAddr)> {
        let (roster, peers) = (self.roster(), self.mesh.peers());
        let info = peers.get(roster.name(node)?)?;
        (info.connected && roster.is_member(&info.hello)).then_some((info.connection, info.remote))
    }

    /// Waits until a member is connected, at most for `patience`.
    pub(crate) async fn wait_connected(&self, node: u64, patience: Duration) {
        let roster = self.roster();
        let Some(name) = roster.name(NodeId(node)) else {
            return tokio::time::sleep(patience).await;
        };
        let mut peers = self.mesh.watch_peers();
        let connected = peers.wait_for(|peers| {
            peers.get(name).is_some_and(|info| info.connected && roster.is_member(&info.hello))
        });
        // Connected or not: the caller tries again.
        let _ = tokio::time::timeout_at(self.clock.now() + patience, connected).await;
    }

    /// Opens a stream to a member.
    pub(crate) async fn open(
        &self,
        node: u64,
        lane: Lane,
    ) -> Result<(FrameSender, FrameReceiver), PeerFault> {
        let roster = self.roster();
        let name = roster.name(NodeId(node)).ok_or(PeerFault::Unknown)?;
        {
            let peers = self.mesh.peers();
            let info = peers.get(name).filter(|info| info.connected);
            let info = info.ok_or(PeerFault::NotConnected)?;
            if !roster.is_member(&info.hello) {
                return Err(PeerFault::WrongNode);
            }
        }
        let opened = self.mesh.open(name, peer::Lane(lane as u8), lane.priority()).await;
        opened.map_err(|_| PeerFault::NotConnected)
    }

    /// The time to a member and back; zero if there is no connection to it.
    pub(crate) fn round_trip(&self, node: u64) -> Duration {
        let roster = self.roster();
        let name = roster.name(NodeId(node));
        name.and_then(|name| self.mesh.rtt(name)).unwrap_or_default()
    }

    /// The time to the farthest member and back.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.connected().into_iter().map(|id| self.round_trip(id.0)).max().unwrap_or_default()
    }

    /// The time until the nearest majority of the voters has answered this one; zero if no majority is connected.
    pub(crate) fn quorum_round_trip(&self) -> Duration {
        let voters = self.connected_voters().into_iter();
        let mut times: Vec<Duration> = voters.map(|id| self.round_trip(id.0)).collect();
        times.push(Duration::ZERO);
        times.sort();
        times.get(self.roster().voters().count() / 2).copied().unwrap_or_default()
    }

    /// Sends one frame to a member on a separate stream and waits for the answer: for `patience`, and for the way, on
    /// which something may be lost once.
    pub(crate) async fn call(
        &self,
        node: u64,
        lane: Lane,
        request: Bytes,
        patience: Duration,
    ) -> Result<Bytes, PeerFault> {
        let way = self.round_trip(node) * 2;
        self.call_within(node, lane, request, patience + way).await
    }

    /// As [`call`](Self::call), with a time limit that includes the way.
    pub(crate) async fn call_within(
        &self,
        node: u64,
        lane: Lane,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerFault> {
        let conversation = async {
            let (mut sender, mut receiver) = self.open(node, lane).await?;
            sender.queue_shared(CALL, request).map_err(|_| PeerFault::Closed)?;
            sender.finish().await.map_err(|_| PeerFault::Closed)?;
            match receiver.next().await {
                Ok(Some(frame)) => Ok(frame.body),
                Ok(None) | Err(_) => Err(PeerFault::Closed),
            }
        };
        let deadline = self.clock.now() + limit;
        tokio::time::timeout_at(deadline, conversation).await.unwrap_or(Err(PeerFault::Deadline))
    }
}
