//! How a process ends: its exit code and the reason.

use std::fmt;

/// The exit codes of the process, as listed in the design.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExitCode(pub u8);

impl ExitCode {
    /// All went well.
    pub const DONE: Self = Self(0);
    /// The work failed.
    pub const FAILED: Self = Self(1);
    /// The command line or the configuration is wrong.
    pub const USAGE: Self = Self(2);
    /// No connection, or the credentials were refused.
    pub const CONNECTION: Self = Self(3);
    /// A deadline passed.
    pub const TIMED_OUT: Self = Self(4);
    /// A flush failed, or a part of the node panicked.
    pub const POISONED: Self = Self(70);
    /// Storage is damaged and may not be opened.
    pub const DAMAGED: Self = Self(73);
    /// The quorum was lost and the operator chose `shutdown`.
    pub const QUORUM_LOST: Self = Self(75);
    /// The node was removed from its cluster while it was silent: started again, it joins anew.
    pub const REMOVED: Self = Self(76);
    /// The node's name is in use, or the cluster is another one.
    pub const WRONG_CLUSTER: Self = Self(78);
}

/// Why the process must exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exit {
    /// The process's exit code.
    pub code: ExitCode,
    /// One line for the operator.
    pub reason: String,
}

impl fmt::Display for Exit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} (exit code {})", self.reason, self.code.0)
    }
}
