//! The two logs that a session writes to and follows.

use quorate_domain::id::LOCAL;

/// One of the two logs. Requests, indexes, topics and bulk streams of the node's log have [`LOCAL`] set in their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Log {
    /// The replicated log; it has the sessions too.
    Cluster,
    /// The node's local log, for topics that are not replicated.
    Node,
}

impl Log {
    /// The log that a number belongs to.
    pub(super) fn of(number: u64) -> Self {
        if number & LOCAL == 0 { Self::Cluster } else { Self::Node }
    }

    /// A number of this log as clients see it.
    pub(super) fn mark(self, number: u64) -> u64 {
        match self {
            Self::Cluster => number,
            Self::Node => number | LOCAL,
        }
    }
}
