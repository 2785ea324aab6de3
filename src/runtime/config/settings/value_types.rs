//! The types of the settings whose value is a choice among a few words, or has a special notation.

use std::time::Duration;

/// How long a thread polls before it sleeps. Unlike other durations, it is written in microseconds, or as `0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PollLimit(pub Duration);

/// What must hold before the client port opens. Sessions always wait until the node has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartWhen {
    /// Everything that was acknowledged before this node's start has been applied here. One log
    /// restores configuration and topics, so both are complete at this moment.
    pub caught_up: bool,
    /// The node sees a quorum.
    pub quorum: bool,
}

impl StartWhen {
    /// All of it.
    pub const ALL: Self = Self { caught_up: true, quorum: true };
}

/// What a node becomes when it joins a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    /// It votes once it has caught up.
    Voter,
    /// It serves clients and never votes.
    Replica,
}

/// What a node does when it loses contact with the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnQuorumLoss {
    /// Suspends its sessions, refuses writes, resumes automatically.
    Suspend,
    /// Drains, flushes and exits with 75.
    Shutdown,
}

/// What a message of MQTT that is not retained does if its name has no topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissingTopic {
    /// Subscribers receive it, and no topic is kept.
    Pass,
    /// It adds the topic, without a value.
    Create,
    /// It is refused.
    Refuse,
}

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Human,
    /// One JSON object per line.
    Json,
}
