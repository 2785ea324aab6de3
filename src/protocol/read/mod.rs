//! Reads and their answers. A read carries a correlation id, not a request number. Changes of security
//! and of members, and requests to other clients, are sent as reads too.
//!
//! A new read is a variant of `Query` with its answer, a method of `Client`, a row in
//! `docs/reference/protocol.md` and lines in `tests/fixtures/protocol`. The compiler asks for its arms in
//! `reads/rules.rs`, `reads/evaluate.rs` and `authorize.rs` of `gateway/session/request`.

pub mod authentication;
mod fetch;
mod history;
mod locks;
pub mod metrics;
mod node_calls;
pub mod remotes;
pub mod requests;
pub mod security;
pub mod series;
pub mod session_trees;
mod sessions;
pub mod snapshots;
pub mod views;

pub use self::fetch::{Bound, DeepBranches, Fetch, INLINE_ROWS_MAX, Limit, Row};
pub use self::history::{HISTORY_VALUES_MAX, History, HistoryStart, PastUpdate, UpdatePage};
pub use self::locks::{ListedLock, LockWait};
pub use self::sessions::{
    FormerProperties, ListedSelection, ListedSession, SELECTIONS_LISTED_MAX, SESSIONS_MAX,
    SessionChanged, SessionEvent, SessionEventPage, SessionInfo, SessionPage, SessionQuestion,
    SessionSearch,
};

use bytes::Bytes;
use minicbor::{Decode, Encode};

use self::authentication::{CredentialsDecision, CredentialsWait, ShownCredentials};
use self::metrics::{BRANCHES_LISTED_MAX, BranchSize};
use self::metrics::{ListedCollector, MetricsQuestion, NodeDetail, NodeMetrics};
use self::remotes::{ListedRemote, REMOTES_LISTED_MAX};
use self::requests::{
    HANDLERS_LISTED_MAX, HandlerKey, ListedHandler, Recipients, RecipientsQuery, SendRequest,
};
use self::security::{
    AUDIT_EVENTS_MAX, AuditEvent, AuditPage, PermissionDecision, PermissionQuestion,
    REVISIONS_LISTED_MAX, RulesPage, SecurityChange, SecurityRevision, SecurityRules, TokenRequest,
    WARNINGS_LISTED_MAX,
};
use self::security::{ListedRevocation, REVOCATIONS_LISTED_MAX};
use self::series::{TimeSeriesPage, TimeSeriesRead};
use self::session_trees::{ListedMapping, MAPPINGS_LISTED_MAX};
use self::snapshots::{BackupOffset, BackupSummary, MemberSnapshot};
use self::views::{ListedView, TopicExplanation, VIEWS_LISTED_MAX, ViewPreview, ViewTrial};
use super::codec::cbor::{self, blob};
use super::codec::later_values::{known_items, known_option};
use super::handshake::Credentials;
use super::queues;
use super::topic::WireValue;
use quorate_model::id::{Index, Position, SessionId};
use quorate_model::limits::{COLLECTORS_MAX, MEMBERS_MAX, PAGE_ITEMS_MAX};

/// One read.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct Read {
    /// How new the answer has to be.
    #[cbor(n(0), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub level: Level,
    /// The state that is read must include at least this index, whatever the level.
    #[n(1)]
    pub at_least: Option<Index>,
    /// The node's time limit, in milliseconds; `None` for its default.
    #[n(2)]
    pub deadline_ms: Option<u32>,
    /// What to read.
    #[n(3)]
    pub query: Query,
}

/// The consistency level of a read, which determines how current its result must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
#[cbor(index_only)]
pub enum Level {
    /// The result includes at least the session's own last acknowledged command.
    #[default]
    #[n(0)]
    Local,
    /// The result includes everything that was acknowledged to any client before the read was sent.
    #[n(1)]
    Linearizable,
    /// Like `Local`, but the read also succeeds without a quorum, and the result reports its age.
    #[n(2)]
    Stale,
}

/// What to read.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum Query {
    /// Topics, their values, their properties.
    #[n(0)]
    Fetch(#[n(0)] Fetch),
    /// Nothing: the answer shows that the node is alive, and its newest index.
    #[n(1)]
    Ping,
    /// The caller's own session.
    #[n(2)]
    SessionInfo,
    /// The cluster as the node sees it.
    #[n(3)]
    ClusterStatus,
    /// Allow or forbid anonymous sessions. This and the next one are writes, but idempotent, so they can
    /// be sent again like reads.
    #[n(4)]
    SetAnonymous(#[n(0)] bool),
    /// Change a principal's password; a missing principal is created.
    #[n(5)]
    SetPassword(#[n(0)] NewPassword),
    /// The values that a topic has had.
    #[n(6)]
    History(#[n(0)] History),
    /// Remove the member of this name from the cluster. This and the next one are writes as well.
    #[n(7)]
    RemoveMember(#[n(0)] String),
    /// Let the member of this name lead; with none, another than the one that leads.
    #[n(8)]
    TransferLeadership(#[n(0)] Option<String>),
    /// Sessions of the cluster, in the order of their identifiers.
    #[n(9)]
    Sessions(#[n(0)] SessionPage),
    /// Changes of sessions, in the order of the log.
    #[n(10)]
    SessionEvents(#[n(0)] SessionEventPage),
    /// Whether the caller's session holds a lock, or waits for it.
    #[n(11)]
    Lock(#[n(0)] LockWait),
    /// The locks that sessions hold, by name, after this one.
    #[n(12)]
    Locks(#[n(0)] Option<String>),
    /// Change who may connect and who may do what. Idempotent by its identifier.
    #[n(13)]
    ChangeSecurity(#[n(0)] SecurityChange),
    /// The rules of a version.
    #[n(14)]
    SecurityRules(#[n(0)] RulesPage),
    /// The newest changes of the rules, oldest first.
    #[n(15)]
    SecurityRevisions,
    /// Whether a principal may do something, and why.
    #[n(16)]
    Decide(#[n(0)] PermissionQuestion),
    /// A new bearer token.
    #[n(17)]
    AddToken(#[n(0)] TokenRequest),
    /// Revoke the credentials of an identity of a trusted issuer or authority, or undo that.
    #[n(62)]
    RevokeLogins(#[n(0)] security::Revocation),
    /// The revoked identities after this one, by principal.
    #[n(67)]
    Revocations(#[n(0)] Option<String>),
    /// Records of the audit trail.
    #[n(18)]
    Audit(#[n(0)] AuditPage),
    /// The next credentials on which the caller's session has to decide as an authentication handler.
    #[n(20)]
    NextCredentials(#[n(0)] CredentialsWait),
    /// An authentication handler's verdict on credentials.
    #[n(21)]
    DecideCredentials(#[n(0)] CredentialsDecision),
    /// Give the caller's session the principal and the roles of other credentials. If they are refused, it stays as it is.
    #[n(22)]
    Reauthenticate(#[n(0)] Credentials),
    /// Why a JSON Web Token is refused, or what it grants.
    #[n(80)]
    ExplainToken(#[n(0)] Credentials),
    /// Send a request to another client. It is delivered at most once: a client must not repeat a
    /// request that may have been delivered.
    #[n(30)]
    Request(#[n(0)] SendRequest),
    /// The sessions that a request to many would reach.
    #[n(31)]
    Recipients(#[n(0)] RecipientsQuery),
    /// The handlers that sessions have registered, after this one.
    #[n(32)]
    Handlers(#[n(0)] Option<HandlerKey>),
    /// The topic views after the one of this name, by name.
    #[n(33)]
    Views(#[n(0)] Option<String>),
    /// The topic views that map to a path or from it.
    #[n(34)]
    ExplainTopic(#[n(0)] String),
    /// A preview of the reference topics that a view would derive from the current topics.
    #[n(35)]
    TryView(#[n(0)] ViewTrial),
    /// Events of a time series.
    #[n(50)]
    TimeSeries(#[n(0)] TimeSeriesRead),
    /// The metric collectors, by name.
    #[n(51)]
    Collectors,
    /// The metrics of the members.
    #[n(52)]
    Metrics(#[n(0)] MetricsQuestion),
    /// Settings or log lines of the members. Answered like [`Metrics`](Self::Metrics).
    #[n(53)]
    NodeDetails(#[n(0)] NodeDetail),
    /// The last hour of some metrics of the members, as CSV. Answered like [`Metrics`](Self::Metrics).
    #[n(54)]
    MetricHistory,
    /// The sessions of each member that are furthest behind, as CSV. Answered like [`Metrics`](Self::Metrics).
    #[n(68)]
    SessionLags,
    /// The sessions that contain a text. Answered like [`Sessions`](Self::Sessions).
    #[n(85)]
    FindSessions(#[n(0)] SessionSearch),
    /// A session's subscriptions, its permissions for them, and its queue.
    #[n(86)]
    ExplainSession(#[n(0)] SessionQuestion),
    /// What each member knows of a session's connections, as JSON. Answered like [`Metrics`](Self::Metrics).
    #[n(87)]
    SessionActivity(#[n(0)] SessionId),
    /// The recent disconnections of clients that contain this text, as JSON lines. Answered like [`Metrics`](Self::Metrics).
    #[n(88)]
    Disconnections(#[n(0)] String),
    /// The largest branches directly below this path, or at the root.
    #[n(69)]
    Branches(#[n(0)] Option<String>),
    /// The branch mappings after the one of this branch, by branch.
    #[n(56)]
    BranchMappings(#[n(0)] Option<String>),
    /// The remote servers after the one of this name, by name.
    #[n(59)]
    Remotes(#[n(0)] Option<String>),
    /// Move the clients and the leadership of the member of this name to others. It continues to replicate and to vote,
    /// and serves clients again after a restart.
    #[n(60)]
    DrainMember(#[n(0)] String),
    /// Have the member of this name, or all members, write a snapshot.
    #[n(61)]
    TakeSnapshots(#[n(0)] Option<String>),
    /// Hold the current state for a backup of the caller's session. It is linearizable at every level.
    #[n(70)]
    BeginBackup,
    /// The next part of that backup's file, or the previous part once more.
    #[n(71)]
    BackupPart(#[n(0)] BackupOffset),
    /// What this feature level, or the newest level of the node, would refuse or change in the cluster.
    #[n(72)]
    UpgradeCheck(#[n(0)] Option<u8>),
    /// The principals that use the most of each shared resource.
    #[n(73)]
    Usage,
    /// Have the leader upload a snapshot to the continuous backup.
    #[n(74)]
    UploadSnapshot,
    /// Delete the cluster's record of its continuous backup.
    #[n(75)]
    ForgetBackup,
    /// Remove the console token with which the caller's session logged in, if it has one. This closes all sessions of that token.
    #[n(76)]
    LogOut,
    /// The global permissions of the caller's session, and the path permissions that it has on at least one path.
    #[n(77)]
    OwnPermissions,
    /// All work queues, by name.
    #[n(90)]
    Queues,
    /// Wait until a work queue has a job for the caller.
    #[n(91)]
    AwaitJobs(#[n(0)] queues::JobWait),
    /// The jobs that a command has leased, or dead jobs.
    #[n(92)]
    Jobs(#[n(0)] queues::JobsRead),
    /// A page of the jobs of a work queue, in any state.
    #[n(93)]
    ListJobs(#[n(0)] queues::JobListing),
}

/// The new password of a principal.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct NewPassword {
    /// The principal's name.
    #[n(0)]
    pub principal: String,
    /// In clear text, as it will be given in a hello.
    #[n(1)]
    pub password: String,
}

impl Query {
    /// Its length in the native protocol.
    #[must_use]
    pub fn bytes(&self) -> usize {
        cbor::length(self)
    }
}

impl std::fmt::Debug for NewPassword {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A password is never logged.
        write!(formatter, "NewPassword({:?})", self.principal)
    }
}

/// The answer to a read.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ReadReply {
    /// The state that was read includes every command up to this index.
    #[n(0)]
    pub index: Index,
    /// Milliseconds since the node last confirmed that it was current; 0 for `linearizable`.
    #[cbor(n(1), default)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "crate::json::fields::is_default"))]
    pub age_ms: u64,
    /// The node had no quorum when it answered.
    #[cbor(n(2), default)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "crate::json::fields::is_default"))]
    pub stale: bool,
    /// The result of the query.
    #[n(3)]
    pub answer: Answer,
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Answer {
    /// Rows of a fetch, in path order.
    #[n(0)]
    #[cbor(map)]
    Rows {
        /// At most [`INLINE_ROWS_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, INLINE_ROWS_MAX>")]
        rows: Vec<Row>,
        /// The result was cut by a limit; ask again after the last row's path.
        #[n(1)]
        more: bool,
    },
    /// Rows of a fetch follow on this bulk stream.
    #[n(1)]
    #[cbor(map)]
    Bulk {
        /// The bulk stream's number.
        #[n(0)]
        bulk: u64,
    },
    /// The answer to a ping.
    #[n(2)]
    Pong,
    /// The caller's session.
    #[n(3)]
    Session(#[n(0)] SessionInfo),
    /// The cluster's state as JSON text, fields as `quorate cluster status --json` prints them.
    #[n(4)]
    #[cbor(map)]
    ClusterStatus {
        /// UTF-8.
        #[cbor(n(0), with = "blob")]
        #[cfg_attr(feature = "server", serde(with = "crate::json::values::inline"))]
        json: Bytes,
    },
    /// The read was refused.
    #[n(5)]
    #[cbor(map)]
    Refused {
        /// An [`ErrorCode`](super::ErrorCode)'s number.
        #[n(0)]
        code: u16,
        /// Explanation for people.
        #[cbor(n(1), default)]
        text: String,
        /// The pause before a retry, in milliseconds; `None` if a retry will not help.
        #[n(2)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        retry_ms: Option<u32>,
    },
    /// The configuration was changed as asked.
    #[n(6)]
    Configured,
    /// Values of a topic, in the order that was asked for.
    #[n(7)]
    History(#[n(0)] UpdatePage),
    /// Sessions, in the order of their identifiers.
    #[n(8)]
    #[cbor(map)]
    Sessions {
        /// At most [`SESSIONS_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, SESSIONS_MAX>")]
        sessions: Vec<ListedSession>,
        /// The session after which the next page begins; `None` if this is the last page.
        #[n(1)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        next: Option<SessionId>,
    },
    /// Changes of sessions, in the order of the log.
    #[n(9)]
    #[cbor(map)]
    SessionEvents {
        /// At most [`SESSIONS_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, SESSIONS_MAX>")]
        events: Vec<SessionEvent>,
        /// Everything up to here has been read.
        #[n(1)]
        next: Position,
    },
    /// Whether the session holds a lock, or waits for it.
    #[n(10)]
    #[cbor(map)]
    Lock {
        /// The index of the command that gave the lock to the session; `None` if the session does not
        /// hold it.
        #[n(0)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        sequence: Option<Index>,
        /// Whether the session is in the lock's queue.
        #[n(1)]
        waits: bool,
    },
    /// Locks, by name.
    #[n(11)]
    #[cbor(map)]
    Locks {
        /// At most [`SESSIONS_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, SESSIONS_MAX>")]
        locks: Vec<ListedLock>,
        /// The key after which the next page begins; `None` if this is the last page.
        #[n(1)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        next: Option<String>,
    },
    /// The version of the rules after the change, or the version against which the script was checked.
    #[n(12)]
    SecurityChanged(#[n(0)] u64),
    /// The same for a change that has asked for warnings, if there are any.
    #[n(18)]
    #[cbor(map)]
    SecurityWarned {
        /// As in [`Self::SecurityChanged`].
        #[n(0)]
        version: u64,
        /// For people.
        #[cbor(n(1), default, decode_with = "cbor::list::<_, _, WARNINGS_LISTED_MAX>")]
        warnings: Vec<String>,
    },
    /// One page of the rules.
    #[n(13)]
    SecurityRules(#[n(0)] SecurityRules),
    /// Changes of the rules.
    #[n(14)]
    #[cbor(map)]
    SecurityRevisions {
        /// Oldest first.
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, REVISIONS_LISTED_MAX>")]
        revisions: Vec<SecurityRevision>,
    },
    /// Revoked identities, by principal.
    #[n(67)]
    #[cbor(map)]
    Revocations {
        /// At most [`REVOCATIONS_LISTED_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, REVOCATIONS_LISTED_MAX>")]
        revocations: Vec<ListedRevocation>,
        /// The key after which the next page begins; `None` if this is the last page.
        #[n(1)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        next: Option<String>,
    },
    /// Whether something is permitted.
    #[n(15)]
    Decided(#[n(0)] PermissionDecision),
    /// Records of the audit trail.
    #[n(17)]
    #[cbor(map)]
    Audit {
        /// In order.
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, AUDIT_EVENTS_MAX>")]
        events: Vec<AuditEvent>,
    },
    /// A token that was made. It is not shown again.
    #[n(16)]
    #[cbor(map)]
    Token {
        /// In hexadecimal digits.
        #[n(0)]
        token: String,
        /// The time at which it expires, in milliseconds since 1970.
        #[n(1)]
        until_ms: u64,
    },
    /// Credentials on which the session has to decide.
    #[n(20)]
    #[cbor(map)]
    Credentials {
        /// `None` if no client has logged in during the wait, or if the session is not the handler.
        #[n(0)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        shown: Option<Box<ShownCredentials>>,
        /// The session serves as the handler.
        #[n(1)]
        serves: bool,
    },
    /// Whether the node still waited for the decision.
    #[n(21)]
    CredentialsDecided(#[n(0)] bool),
    /// The answer to a request.
    #[n(30)]
    Response(#[n(0)] WireValue),
    /// The sessions that a request to many would reach.
    #[n(31)]
    Recipients(#[n(0)] Recipients),
    /// Handlers, by purpose, path and session.
    #[n(32)]
    #[cbor(map)]
    Handlers {
        /// At most [`HANDLERS_LISTED_MAX`].
        #[cbor(n(0), default, decode_with = "known_items::<_, _, HANDLERS_LISTED_MAX>")]
        handlers: Vec<ListedHandler>,
        /// The key after which the next page begins; `None` if this is the last page.
        #[cbor(n(1), decode_with = "known_option")]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        next: Option<HandlerKey>,
    },
    /// Topic views, by name.
    #[n(33)]
    #[cbor(map)]
    Views {
        /// At most [`VIEWS_LISTED_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, VIEWS_LISTED_MAX>")]
        views: Vec<ListedView>,
        /// The key after which the next page begins; `None` if this is the last page.
        #[n(1)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        next: Option<String>,
    },
    /// The topic views that map to a path or from it.
    #[n(34)]
    TopicExplained(#[n(0)] TopicExplanation),
    /// The preview of a topic view.
    #[n(35)]
    ViewTried(#[n(0)] ViewPreview),
    /// Events of a time series.
    #[n(50)]
    TimeSeries(#[n(0)] TimeSeriesPage),
    /// All metric collectors, by name.
    #[n(51)]
    #[cbor(map)]
    Collectors {
        /// At most [`COLLECTORS_MAX`].
        #[cbor(n(0), default, decode_with = "known_items::<_, _, COLLECTORS_MAX>")]
        collectors: Vec<ListedCollector>,
    },
    /// The metrics of the members that were asked for, by name; or a [`NodeDetail`] of all.
    #[n(52)]
    #[cbor(map)]
    Metrics {
        /// One for each member.
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, MEMBERS_MAX>")]
        nodes: Vec<NodeMetrics>,
    },
    /// The explanation of a session, as JSON text.
    #[n(86)]
    #[cbor(map)]
    SessionExplained {
        /// UTF-8.
        #[cbor(n(0), with = "blob")]
        #[cfg_attr(feature = "server", serde(with = "crate::json::values::inline"))]
        json: Bytes,
    },
    /// Branches of the topic tree, the largest first.
    #[n(69)]
    #[cbor(map)]
    Branches {
        /// At most [`BRANCHES_LISTED_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, BRANCHES_LISTED_MAX>")]
        branches: Vec<BranchSize>,
        /// There are more topics than one read counts.
        #[n(1)]
        is_cut: bool,
    },
    /// Branch mappings, by branch.
    #[n(56)]
    #[cbor(map)]
    BranchMappings {
        /// At most [`MAPPINGS_LISTED_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, MAPPINGS_LISTED_MAX>")]
        mappings: Vec<ListedMapping>,
        /// The key after which the next page begins; `None` if this is the last page.
        #[n(1)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        next: Option<String>,
    },
    /// Remote servers, by name.
    #[n(59)]
    #[cbor(map)]
    Remotes {
        /// At most [`REMOTES_LISTED_MAX`].
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, REMOTES_LISTED_MAX>")]
        remotes: Vec<ListedRemote>,
        /// The key after which the next page begins; `None` if this is the last page.
        #[n(1)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        next: Option<String>,
    },
    /// The snapshots of the members that were asked for, by name.
    #[n(61)]
    #[cbor(map)]
    Snapshots {
        /// One for each member.
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, MEMBERS_MAX>")]
        nodes: Vec<MemberSnapshot>,
    },
    /// The backup that the node holds for the session.
    #[n(70)]
    BackupBegun(#[n(0)] BackupSummary),
    /// A part of a backup's file.
    #[n(71)]
    #[cbor(map)]
    BackupPart {
        /// At most [`snapshots::BACKUP_PART_BYTES_MAX`]; empty at the end of the file.
        #[cbor(n(0), with = "blob")]
        #[cfg_attr(feature = "server", serde(serialize_with = "crate::json::values::as_base64"))]
        bytes: Bytes,
    },
    /// The report as JSON text, with the fields that `quorate cluster upgrade-check --json` prints.
    #[n(72)]
    #[cbor(map)]
    UpgradeCheck {
        /// UTF-8.
        #[cbor(n(0), with = "blob")]
        #[cfg_attr(feature = "server", serde(with = "crate::json::values::inline"))]
        json: Bytes,
    },
    /// The object that `quorate security explain-token --json` prints.
    #[n(80)]
    #[cbor(map)]
    TokenExplained {
        /// UTF-8.
        #[cbor(n(0), with = "blob")]
        #[cfg_attr(feature = "server", serde(with = "crate::json::values::inline"))]
        json: Bytes,
    },
    /// All work queues, by name.
    #[n(90)]
    Queues(
        #[cbor(n(0), decode_with = "cbor::list::<_, _, PAGE_ITEMS_MAX>")] Vec<queues::ListedQueue>,
    ),
    /// Whether the caller should take jobs now.
    #[n(91)]
    JobsReady(#[n(0)] bool),
    /// Jobs, in order.
    #[n(92)]
    Jobs(#[cbor(n(0), decode_with = "cbor::list::<_, _, PAGE_ITEMS_MAX>")] Vec<queues::WireJob>),
    /// Jobs with their states, by position.
    #[n(93)]
    ListedJobs(
        #[cbor(n(0), decode_with = "cbor::list::<_, _, PAGE_ITEMS_MAX>")] Vec<queues::ListedJob>,
    ),
    /// The names of permissions as JSON text: a list of strings.
    #[n(77)]
    #[cbor(map)]
    OwnPermissions {
        /// UTF-8.
        #[cbor(n(0), with = "blob")]
        #[cfg_attr(feature = "server", serde(with = "crate::json::values::inline"))]
        json: Bytes,
    },
    /// The largest users as JSON text: a list of the objects that `quorate sessions usage --json` prints.
    #[n(73)]
    #[cbor(map)]
    Usage {
        /// UTF-8.
        #[cbor(n(0), with = "blob")]
        #[cfg_attr(feature = "server", serde(with = "crate::json::values::inline"))]
        json: Bytes,
    },
}
