//! How a session is opened and resumed: hello, welcome, refused.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Encode};

use super::codec::cbor;
use super::codec::later_values::{Growing, growing};
use super::read::Read;
use quorate_model::id::{ClusterId, Index, Lineage, Position, SessionId};
use quorate_model::limits;
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::replicated::ReplicatedTopics;

/// Bytes of the secret that resumes a session.
pub const SECRET_BYTES: usize = 32;
/// Limit of nodes that a welcome or a refusal lists.
pub const NODES_MAX: usize = 64;
/// Limit of branches that a welcome lists.
pub const BRANCHES_MAX: usize = 64;

/// The first frame of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Hello {
    /// The protocol version that the client speaks.
    #[n(0)]
    pub version: u16,
    /// Name and version of the client software, for people.
    #[n(1)]
    pub client: String,
    /// Ignored when a session is resumed by its secret.
    #[n(2)]
    pub credentials: Credentials,
    /// The session to resume.
    #[n(3)]
    pub resume: Option<Resume>,
    /// How long the cluster keeps the session without a connection, in milliseconds; the node may grant
    /// less. `None`: the node's default.
    #[n(4)]
    pub reconnect_timeout_ms: Option<u64>,
    /// Proposed user properties.
    #[cbor(n(5), default, decode_with = "cbor::texts::<_, { limits::PROPERTIES_MAX }>")]
    pub properties: BTreeMap<String, String>,
    /// Requested interval between heartbeats in milliseconds; 0: the node's default.
    #[cbor(n(6), default)]
    pub beat_ms: u32,
    /// Start position of a new session's events; `None`: they start with initial values at its first
    /// `select`. Ignored when a session is resumed.
    #[n(7)]
    pub from: Option<StartFrom>,
    /// The features that the client supports beyond the first version, as bits: [`HEADERS`],
    /// [`DELTAS`], [`LOCAL_LOGS`], [`CALLS`], [`LATER_VALUES`], [`IDLE_HEARTBEATS`] and [`SINGLE_MARKS`]. The bits
    /// [`CONTINUES`] and [`WHOLE_COMMANDS`] say how `from` is meant.
    #[n(8)]
    pub features: Option<u32>,
}

/// The client reads headers and transient values. Without this bit it receives values without headers,
/// and no transient values.
pub const HEADERS: u32 = 1;
/// The client supports local logs: it numbers their commands separately, and reads a second event
/// stream. Without this bit it does not see topics that are not replicated.
pub const LOCAL_LOGS: u32 = 1 << 2;
/// The client answers calls of its node: requests of other clients, and notifications. Without this bit
/// it receives none.
pub const CALLS: u32 = 1 << 3;
/// The client still has the state that an earlier session received up to the start position. If branch
/// mappings have changed since that position, the session starts with current values. Without this bit
/// the events are replayed in any case.
pub const CONTINUES: u32 = 1 << 4;
/// The client tolerates enum values that it does not know: reasons of resets, changes of topics, of
/// sessions and of links, states of views, scopes of locks, purposes of handlers, and subjects of
/// collectors. Without this bit it receives only the values of the first version.
pub const LATER_VALUES: u32 = 1 << 5;
/// The client reads heartbeats that announce a longer interval. The node sends them while the session is idle, unless
/// the client has requested an interval.
pub const IDLE_HEARTBEATS: u32 = 1 << 6;
/// If the session selects an event that follows the start position in the same command, the events begin with that whole
/// command. Without this bit, they begin exactly after the position.
pub const WHOLE_COMMANDS: u32 = 1 << 7;
/// A client of the JSON protocol reads deltas, and keeps the text of every topic's newest value. Earlier nodes have ignored
/// [`DELTAS`] there, so a client may send that bit without reading deltas.
pub const TEXT_DELTAS: u32 = 1 << 8;
/// A client of the JSON protocol reads lines that continue in the next WebSocket message.
pub const PIECES: u32 = 1 << 9;
/// The client reads the flag *single* of values. Earlier native clients refuse a flag that they do not know.
pub const SINGLE_MARKS: u32 = 1 << 10;
/// A client of the JSON protocol reads the JSON values of answers and calls as strings, with the type `json_text`.
pub const JSON_TEXT: u32 = 1 << 11;
/// A client of the JSON protocol reads binary values as bytes within a line. It may send them so if the welcome has this bit too.
pub const RAW_VALUES: u32 = 1 << 12;
/// The client reads deltas, and keeps the newest value of every topic.
pub const DELTAS: u32 = 1 << 1;

/// The first frame of a connection that reads once and opens no session. It needs no log entry, so it is
/// answered without a quorum too.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SessionlessRead {
    /// The protocol version that the client speaks.
    #[n(0)]
    pub version: u16,
    /// Name and version of the client software, for people.
    #[n(1)]
    pub client: String,
    /// The principal and its password.
    #[n(2)]
    pub credentials: Credentials,
    /// What to read; rows are sent on the control stream.
    #[n(3)]
    pub read: Read,
}

/// The position at which a new session's events start. The session's first `select` takes effect at this position, so
/// the event stream replays the past events of matching topics instead of sending initial values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct StartFrom {
    /// The lineage of the position. `None` means the cluster's current lineage.
    #[n(0)]
    pub lineage: Option<Lineage>,
    /// The last position before the events that you want. [`Position::START`] requests all events that the log still
    /// contains, and [`Position::end_of_command`] requests the events that follow a write.
    ///
    /// Single events continue exactly after this position. If it is inside a transaction, the first batch has the whole
    /// transaction, unless you declare that you continue an earlier session.
    #[n(1)]
    pub position: Position,
}

/// How a client authenticates.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum Credentials {
    /// The client connects without a principal.
    #[n(0)]
    Anonymous,
    /// The client logs in with a principal and its password.
    #[n(1)]
    #[cbor(map)]
    Password {
        /// The principal's name.
        #[n(0)]
        principal: String,
        /// The password. It is sent in plain text inside the TLS connection.
        #[n(1)]
        password: String,
    },
    /// The client logs in with a bearer token, given as a hexadecimal string.
    #[n(2)]
    Token(#[n(0)] String),
    /// The client logs in with the connection's client certificate.
    #[n(3)]
    Certificate,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => formatter.write_str("Anonymous"),
            // A password is never logged.
            Self::Password { principal, .. } => write!(formatter, "Password({principal:?})"),
            Self::Token(_) => formatter.write_str("Token(…)"),
            Self::Certificate => formatter.write_str("Certificate"),
        }
    }
}

/// The session to resume, and the state of the client.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct Resume {
    /// The identifier from the welcome.
    #[n(0)]
    pub session: SessionId,
    /// The secret from the newest welcome.
    #[cbor(n(1), with = "minicbor::bytes")]
    #[cfg_attr(feature = "server", serde(with = "crate::json::fields::secret"))]
    pub secret: [u8; SECRET_BYTES],
    /// From the newest welcome or reset.
    #[n(2)]
    pub lineage: Lineage,
    /// Every event up to and including this position has arrived; `None` asks for a reset.
    #[n(3)]
    pub position: Option<Position>,
    /// Events that belong to changes of the session's selections and listeners are missing; the position
    /// is from before the oldest of these changes was sent.
    #[cbor(n(4), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub initial_missing: bool,
    /// The highest index that the client has received; a local read is at least as current.
    #[n(5)]
    pub seen: Option<Index>,
    /// The session started at a past position and has not yet received all events up to its opening.
    #[cbor(n(6), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub replaying: bool,
    /// The number of changes that other sessions made to this session's selections and that have
    /// arrived completely; `None` for zero.
    #[n(7)]
    pub selected_by_others: Option<u32>,
    /// The position in the node's local log; with `None` its events begin anew.
    #[n(8)]
    pub local: Option<LocalPosition>,
}

/// How far the events of a node's local log have arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct LocalPosition {
    /// From the newest welcome.
    #[n(0)]
    pub lineage: Lineage,
    /// Every event up to and including this position has arrived.
    #[n(1)]
    pub position: Position,
}

impl fmt::Debug for Resume {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Resume")
            .field("session", &self.session)
            .field("lineage", &self.lineage)
            .field("position", &self.position)
            .field("initial_missing", &self.initial_missing)
            .field("replaying", &self.replaying)
            .finish_non_exhaustive()
    }
}

/// The session is open: the first frame from the node.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct Welcome {
    /// The session's identifier, for its whole life.
    #[n(0)]
    pub session: SessionId,
    /// Incremented by every connect.
    #[n(1)]
    pub epoch: u32,
    /// Secret of the next resume; the previous one stays valid until this one is used.
    #[cbor(n(2), with = "minicbor::bytes")]
    #[cfg_attr(feature = "server", serde(with = "crate::json::fields::secret"))]
    pub secret: [u8; SECRET_BYTES],
    /// The highest request number applied; the node expects the next one after it, and answers
    /// lower ones again.
    #[n(3)]
    pub last_request: u64,
    /// The history that positions belong to.
    #[n(4)]
    pub lineage: Lineage,
    /// The cluster.
    #[n(5)]
    pub cluster: ClusterId,
    /// Name of the node that serves the session now.
    #[n(6)]
    pub node: String,
    /// Every node that the client may try.
    #[cbor(n(7), default, decode_with = "cbor::list::<_, _, NODES_MAX>")]
    pub nodes: Vec<NodeAddress>,
    /// Limits of the session.
    #[n(8)]
    pub limits: SessionLimits,
    /// Result of a resume, or of a requested start.
    #[n(9)]
    pub verdict: Verdict,
    /// The node's local log, if not all topics are replicated.
    #[n(10)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub local: Option<LocalBranches>,
}

/// The local log of the node that serves a session.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct LocalBranches {
    /// The history that its positions belong to; each node has another one.
    #[n(0)]
    pub lineage: Lineage,
    /// The highest request number that it has applied, without the top bit.
    #[n(1)]
    pub last_request: u64,
    /// Whether `branches` lists the replicated branches; otherwise it lists those that are not
    /// replicated.
    #[n(2)]
    pub only: bool,
    /// The roots of the branches.
    #[cbor(n(3), default, decode_with = "cbor::list::<_, _, BRANCHES_MAX>")]
    pub branches: Vec<TopicPath>,
}

impl LocalBranches {
    /// Describes a local log that holds all topics except the `replicated` ones.
    #[must_use]
    pub fn new(lineage: Lineage, last_request: u64, replicated: &ReplicatedTopics) -> Self {
        let (only, branches) = replicated.parts();
        Self { lineage, last_request, only, branches: branches.to_vec() }
    }

    /// The topics that are replicated.
    #[must_use]
    pub fn replicated(&self) -> ReplicatedTopics {
        ReplicatedTopics::new(self.only, self.branches.clone())
    }
}

impl fmt::Debug for Welcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Welcome")
            .field("session", &self.session)
            .field("epoch", &self.epoch)
            .field("node", &self.node)
            .field("last_request", &self.last_request)
            .field("lineage", &self.lineage)
            .field("verdict", &self.verdict)
            .finish_non_exhaustive()
    }
}

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct NodeAddress {
    /// The node's name.
    #[n(0)]
    pub name: String,
    /// The address at which the node listens for clients, as `host:port`.
    #[n(1)]
    pub address: String,
}

/// Limits that a client must keep to in this session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct SessionLimits {
    /// Commands that may be unanswered.
    #[n(0)]
    pub in_flight_max: u32,
    /// Reads that may be unanswered.
    #[n(1)]
    pub reads_max: u32,
    /// Bytes of a value.
    #[n(2)]
    pub value_bytes_max: u32,
    /// Bytes of a frame's payload.
    #[n(3)]
    pub payload_bytes_max: u32,
    /// How long the cluster keeps the session without a connection, in milliseconds.
    #[n(4)]
    pub reconnect_timeout_ms: u64,
    /// Milliseconds between heartbeats while the session has a subscription or a listener.
    #[n(5)]
    pub beat_ms: u32,
}

/// Result of a resume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Verdict {
    /// A new session whose events start with initial values.
    #[n(0)]
    Fresh,
    /// Every event after this position follows.
    #[n(1)]
    #[cbor(map)]
    Continuous {
        /// The position that the client gave.
        #[n(0)]
        position: Position,
    },
    /// Events were lost or cannot be found: current values follow, as of this position.
    #[n(2)]
    #[cbor(map)]
    Reset {
        /// The reason why events cannot continue.
        #[cbor(n(0), decode_with = "growing")]
        reason: ResetReason,
        /// Events after it follow, and initial values are as of it.
        #[n(1)]
        position: Position,
    },
}

/// The reason why an event stream cannot continue from the client's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[cbor(index_only)]
pub enum ResetReason {
    /// The client requested a reset by not providing a position.
    #[n(0)]
    Asked,
    /// The log no longer contains that position.
    #[n(1)]
    Purged,
    /// The position belongs to another lineage, because the cluster was restored or accepted a loss of data.
    #[n(2)]
    OtherLineage,
    /// This node skipped that part of the log by installing a snapshot.
    #[n(3)]
    SnapshotInstalled,
    /// The index of that part of the log cannot be rebuilt.
    #[n(4)]
    NotIndexed,
    /// The selections changed in a way that the journal cannot replay.
    #[n(5)]
    SelectionsChanged,
}

/// An unknown reason still means that events were lost.
impl Growing for ResetReason {
    const LATER: Self = Self::Purged;
}

impl ResetReason {
    /// Returns the numeric code that fixed layouts use, which is the same as the code in CBOR.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Asked => 0,
            Self::Purged => 1,
            Self::OtherLineage => 2,
            Self::SnapshotInstalled => 3,
            Self::NotIndexed => 4,
            Self::SelectionsChanged => 5,
        }
    }

    /// Returns the reason with this numeric code, if there is one.
    #[must_use]
    pub fn of_number(number: u8) -> Option<Self> {
        [
            Self::Asked,
            Self::Purged,
            Self::OtherLineage,
            Self::SnapshotInstalled,
            Self::NotIndexed,
            Self::SelectionsChanged,
        ]
        .into_iter()
        .find(|reason| reason.number() == number)
    }
}

/// The session is not opened; the connection ends after this frame.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct Refused {
    /// An [`ErrorCode`](super::ErrorCode)'s number.
    #[n(0)]
    pub code: u16,
    /// Explanation for people.
    #[cbor(n(1), default)]
    pub text: String,
    /// The pause before a retry, in milliseconds; `None` if a retry will not help.
    #[n(2)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub retry_ms: Option<u32>,
    /// Other nodes to try.
    #[cbor(n(3), default, decode_with = "cbor::list::<_, _, NODES_MAX>")]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Vec::is_empty"))]
    pub nodes: Vec<NodeAddress>,
    /// The node's cluster: only a node of the session's own cluster and lineage can know that the
    /// session has ended.
    #[n(4)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub cluster: Option<ClusterId>,
    /// The lineage of the node's log.
    #[n(5)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub lineage: Option<Lineage>,
}
