//! What nodes say about their memory and their health, and what happens when an operator relies on it.

use std::time::Duration;

use quorate::replication::NodeState;

use super::{Node, Time};

/// Only runs under [scarcity](crate::runs::scarcity) record this.
#[derive(Debug, Clone, Default)]
pub(crate) struct Health {
    /// The node that does not vote, if there is one.
    pub(crate) replica: Option<Node>,
    /// Every serving node at each observation.
    pub(crate) samples: Vec<Sample>,
    pub(crate) trials: Vec<Trial>,
}

/// One node at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) node: Node,
    pub(crate) life: u32,
    pub(crate) at: Time,
    pub(crate) is_paused: bool,
    pub(crate) state: NodeState,
    pub(crate) term: u64,
    pub(crate) leads: bool,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    /// The size of its state, as the node has counted it command by command.
    pub(crate) state_bytes: u64,
    /// The size of a state that is built anew from the same records. Most samples have none.
    pub(crate) recount: Option<u64>,
}

/// An operator has asked every node whether it is safe to stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Trial {
    pub(crate) at: Time,
    /// Some fault was in effect.
    pub(crate) has_faults: bool,
    /// The answer and the condition of each node, and the faults, as text.
    pub(crate) situation: String,
    pub(crate) end: TrialEnd,
}

/// The result of a trial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TrialEnd {
    /// The nodes kept changing, so their answers may have been outdated.
    Unsteady,
    /// No voter was safe to stop.
    NoneIsSafe,
    /// A node was stopped, and the others acknowledged a write.
    Written,
    /// A node was stopped, and another one failed or the members changed before a write was acknowledged.
    Disturbed,
    /// A node was stopped, nothing else changed, and no write was acknowledged.
    Outage { stopped: Node, lasted: Duration, situation: String },
}
