//! The gate of `cluster.quorum`: a leader serves nothing while fewer voters are live than its settings want.
//!
//! The leader alone counts them. Its hello says that its gate is closed, so that the nodes that follow it do not
//! serve either, and what its settings want, so that every node shows it.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::cluster::Peers;
use quorate_domain::id::NodeId;

/// The gate as one node has it.
#[derive(Debug)]
pub(crate) struct QuorumGate {
    peers: Peers,
    /// Live voters without which this node serves nothing as a leader.
    wanted: Option<usize>,
    /// What the hello says.
    is_closed: AtomicBool,
}

impl QuorumGate {
    /// Publishes what the settings want.
    pub(crate) fn new(peers: Peers, wanted: Option<usize>) -> Self {
        peers.mesh().change_hello(|hello| hello.quorum = wanted.map(|wanted| wanted as u64));
        Self { peers, wanted, is_closed: AtomicBool::new(false) }
    }

    /// How many of these voters must be live; `None` if a majority is enough.
    pub(super) fn wanted_of(&self, voters: usize) -> Option<usize> {
        self.wanted.map(|wanted| wanted.min(voters))
    }

    /// Tells the other members whether this node leads with too few live voters.
    pub(super) fn publish(&self, is_closed: bool) {
        if self.is_closed.swap(is_closed, Ordering::Relaxed) != is_closed {
            self.peers.mesh().change_hello(|hello| hello.lacks_voters = is_closed);
        }
    }

    /// Whether this leader says that its gate is closed.
    pub(super) fn is_closed_by(&self, leader: Option<u64>) -> bool {
        leader.is_some_and(|leader| self.peers.lacks_voters(NodeId(leader)))
    }
}
