//! Settings of replication.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::Disk;
use quorate_storage::index::IndexLocation;

use crate::background::waiting::Waiting;
use crate::log_state::Retention;
use crate::peer::{Authority, Identity};
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::name::NodeName;
use quorate_domain::topic::replicated::ReplicatedTopics;

/// Settings of replication.
#[derive(Debug, Clone)]
pub struct ReplicationSettings {
    /// This node's name; its certificate carries it.
    pub name: NodeName,
    /// The directory of its files; no other node uses it.
    pub dir: PathBuf,
    /// The disk behind it.
    pub disk: Arc<dyn Disk>,
    /// Location of the log's index; it can be deleted at any time.
    pub index: IndexLocation,
    /// How an empty node gets a cluster.
    pub formation: Formation,
    /// What is replicated.
    pub switches: Switches,
    /// The newest feature level that this node agrees to.
    pub feature_level: FeatureLevel,
    /// The peer port.
    pub peer: PeerSettings,
    /// Elections and leases.
    pub timing: Timing,
    /// What is kept on disk and in memory.
    pub retention: Retention,
    /// Values of the bootstrap command.
    pub bootstrap: BootstrapSettings,
    /// Limit of unanswered commands on this node.
    pub permits: usize,
    /// Where the node publishes what it is waiting for, from the start on.
    pub waiting: Waiting,
}

/// What is replicated; equal for all members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Switches {
    /// Which topics.
    pub topics: ReplicatedTopics,
    /// Sessions can move to other nodes. Otherwise they end with the node that serves them.
    pub sessions: bool,
}

impl Default for Switches {
    fn default() -> Self {
        Self { topics: ReplicatedTopics::default(), sessions: true }
    }
}

/// In words, by which members compare them.
impl fmt::Display for Switches {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.topics, if self.sessions { "" } else { ", no sessions" })
    }
}

/// How an empty node gets a cluster. If it reaches a member of one, it always joins that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Formation {
    /// Number of the founders of a new cluster; `None` for a node that only joins.
    pub expect: Option<usize>,
    /// It serves clients and never votes; it only joins.
    pub replica: bool,
}

impl Formation {
    /// A founder of a cluster of this size.
    #[must_use]
    pub fn of(expect: usize) -> Self {
        Self { expect: Some(expect), replica: false }
    }

    /// The founders to wait for; none if this node only joins.
    pub(crate) fn founders(self) -> Option<usize> {
        self.expect.filter(|_| !self.replica)
    }
}

/// The peer port.
#[derive(Debug, Clone)]
pub struct PeerSettings {
    /// The UDP address; port 0 takes any free one.
    pub listen: SocketAddr,
    /// Where other nodes reach it, if not at `listen`.
    pub advertise: Option<NodeAddress>,
    /// Addresses to dial from the start.
    pub seeds: Vec<NodeAddress>,
    /// Nodes that announce this name on the local network are dialled too.
    pub multicast: Option<String>,
    /// The member from which a replica gets the log; `None`: the leader.
    pub upstream: Option<NodeName>,
    /// The node's certificate and key.
    pub identity: Identity,
    /// The cluster's authority.
    pub authority: Authority,
}

/// Elections, leases, and the size of requests to followers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The shortest election timeout.
    pub election_min: Duration,
    /// The longest election timeout; also the leader's lease.
    pub election_max: Duration,
    /// The quorum is lost after this long without a sign of it.
    pub quorum_timeout: Duration,
    /// A leader detaches the sessions of a node that it has had no contact with for this long.
    pub node_lost_timeout: Duration,
    /// A leader removes a member that it has had no contact with for this long; `None`: never.
    pub dead_member_timeout: Option<Duration>,
    /// Minimum of live voters, if above the majority, without which a leader proposes nothing.
    pub quorum: Option<usize>,
    /// Other leaders hand over to this node.
    pub prefers_to_lead: bool,
    /// Maximum of entries in one request to a follower; with the default, the limit in bytes is
    /// reached first.
    pub request_entries: u64,
    /// Entries between two comparisons of the members' states.
    pub compare_entries: u64,
    /// A fault that simulations plant: timers that do not adapt to the network and the disk, and votes and answers to
    /// heartbeats that are given up after three quarters of them.
    #[doc(hidden)]
    pub are_deadlines_short: bool,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
            quorum_timeout: Duration::from_millis(600),
            node_lost_timeout: Duration::from_secs(2),
            dead_member_timeout: None,
            quorum: None,
            prefers_to_lead: false,
            request_entries: 1_024,
            compare_entries: 1_024,
            are_deadlines_short: false,
        }
    }
}

/// Values of the bootstrap command, used if this node proposes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BootstrapSettings {
    /// The administrator's first password; `None` generates one.
    pub admin_password: Option<String>,
    /// Cost of each check of this first password; its hash contains it.
    pub password_cost: argon2::Params,
    /// Clients may connect without credentials.
    pub anonymous: bool,
}
