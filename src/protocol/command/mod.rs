//! Numbered commands other than update records.
//!
//! Encoded as `request u64 · CBOR`, so that a node can refuse a command that it cannot decode under its
//! number. Texts are not checked here.

pub mod transaction;

use std::collections::BTreeMap;

use bytes::Bytes;
use minicbor::{Decode, Encode};

use self::transaction::WireStep;
use super::DecodeError;
use super::codec::cbor;
use super::codec::later_values::Growing;
use super::read::metrics::MetricCollector;
use super::read::remotes::WireRemote;
use super::read::requests::HandlerPurpose;
use super::read::session_trees::MappingRow;
use super::topic::{ConstraintNode, WireAddition, WireSpecification, WireValue};
use quorate_model::id::SessionId;
use quorate_model::limits;
use quorate_model::work_queue::{QueueAction, QueueOptions, Settlement};

/// A command of a client.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum ClientCommand {
    /// Add a topic. Answered with its identifier.
    #[n(0)]
    #[cbor(map)]
    AddTopic {
        /// The path of the new topic.
        #[n(0)]
        path: String,
        /// Its type and properties.
        #[n(1)]
        specification: WireSpecification,
    },
    /// Learn the identifier of an existing topic.
    #[n(1)]
    #[cbor(map)]
    OpenTopic {
        /// The path of the topic.
        #[n(0)]
        path: String,
    },
    /// Set a topic under a constraint, adding it first where a specification is given. Answered
    /// with its identifier.
    #[n(2)]
    #[cbor(map)]
    SetTopic {
        /// The path of the topic.
        #[n(0)]
        path: String,
        /// Add the topic with this specification if it is missing.
        #[n(1)]
        specification: Option<WireSpecification>,
        /// In prefix order; empty always holds.
        #[cbor(
            n(2),
            default,
            decode_with = "cbor::list::<_, _, { limits::CONSTRAINT_NODES_MAX }>"
        )]
        #[cfg_attr(feature = "server", serde(default))]
        constraint: Vec<ConstraintNode>,
        /// The new value.
        #[n(3)]
        value: WireValue,
        /// Add the topic if it is missing. Unlike `specification`, it requires nothing of an existing topic.
        #[n(4)]
        add: Option<WireAddition>,
    },
    /// Open an update stream. Answered with its identifier and the topic's.
    #[n(3)]
    #[cbor(map)]
    OpenStream {
        /// The path of the topic.
        #[n(0)]
        path: String,
        /// Add the topic with this specification if it is missing.
        #[n(1)]
        specification: Option<WireSpecification>,
        /// In prefix order; empty always holds.
        #[cbor(
            n(2),
            default,
            decode_with = "cbor::list::<_, _, { limits::CONSTRAINT_NODES_MAX }>"
        )]
        #[cfg_attr(feature = "server", serde(default))]
        constraint: Vec<ConstraintNode>,
        /// First value, if any.
        #[n(3)]
        value: Option<WireValue>,
    },
    /// Remove one page of the topics that a selector matches. Answered with the count and where the
    /// next page starts.
    #[n(4)]
    #[cbor(map)]
    RemoveTopics {
        /// The selector of the topics to remove.
        #[n(0)]
        selector: String,
        /// Start of this page; `None` is the beginning.
        #[n(1)]
        from: Option<String>,
    },
    /// Add a select or deselect entry to a scope. A select is followed by an `initial` event.
    #[n(5)]
    #[cbor(map)]
    Select {
        /// Empty is the default scope.
        #[cbor(n(0), default)]
        #[cfg_attr(feature = "server", serde(default))]
        scope: String,
        /// The selector of the topics.
        #[n(1)]
        selector: String,
        /// `true` selects the topics, `false` deselects them.
        #[n(2)]
        select: bool,
    },
    /// Add a select or deselect entry to a topic notification listener; the first one registers it.
    #[n(6)]
    #[cbor(map)]
    Listen {
        /// Chosen by the client, unique in its session.
        #[n(0)]
        listener: u32,
        /// The selector of the topics.
        #[n(1)]
        selector: String,
        /// `true` selects the topics, `false` deselects them.
        #[n(2)]
        select: bool,
    },
    /// Remove a topic notification listener.
    #[n(7)]
    #[cbor(map)]
    Unlisten {
        /// The listener's number.
        #[n(0)]
        listener: u32,
    },
    /// End or change sessions, whichever nodes serve them. Answered with the number of those that it ended
    /// or changed.
    #[n(8)]
    #[cbor(map)]
    ControlSessions {
        /// The sessions, at most `PAGE_ITEMS_MAX`.
        #[cbor(n(0), default, decode_with = "cbor::list::<_, _, { limits::PAGE_ITEMS_MAX }>")]
        #[cfg_attr(feature = "server", serde(default))]
        sessions: Vec<SessionId>,
        /// The action to apply to each of them.
        #[n(1)]
        control: SessionControl,
    },
    /// Acquire a lock, or wait for it behind those that wait already. Answered with the sequence if the session
    /// holds it.
    #[n(9)]
    #[cbor(map)]
    AcquireLock {
        /// Its name, which has the form of a topic path.
        #[n(0)]
        name: String,
        /// How long the session holds it.
        #[n(1)]
        scope: LockScope,
        /// Wait if another session holds it.
        #[n(2)]
        wait: bool,
    },
    /// Give up a lock, or the place among those that wait for it.
    #[n(10)]
    #[cbor(map)]
    ReleaseLock {
        /// Its name.
        #[n(0)]
        name: String,
        /// If given, the lock is released only if this was the session's last request for it.
        #[n(1)]
        request: Option<u64>,
    },
    /// Set or delete the session's will: a value that the cluster publishes when the client is lost.
    #[n(11)]
    #[cbor(map)]
    SetWill {
        /// The new will; `None` deletes the will.
        #[n(0)]
        will: Option<WireWill>,
    },
    /// Register a handler, which lasts as long as the session.
    #[n(16)]
    #[cbor(map)]
    RegisterHandler {
        /// The kind of calls that the handler receives.
        #[n(0)]
        purpose: HandlerPurpose,
        /// The root of the branch that it handles.
        #[n(1)]
        path: String,
        /// The keys of the properties that it receives of the requesting or selecting session.
        #[cbor(n(2), default, decode_with = "cbor::list::<_, _, { limits::PROPERTIES_MAX }>")]
        #[cfg_attr(feature = "server", serde(default))]
        properties: Vec<String>,
    },
    /// Remove a handler.
    #[n(17)]
    #[cbor(map)]
    UnregisterHandler {
        /// The kind of calls that the handler receives.
        #[n(0)]
        purpose: HandlerPurpose,
        /// The path at which it is registered.
        #[n(1)]
        path: String,
    },
    /// Add a topic view, or replace the one of the same name.
    #[n(18)]
    #[cbor(map)]
    PutView {
        /// Its name.
        #[n(0)]
        name: String,
        /// The view, in the language of `docs/reference/view-syntax.md`.
        #[n(1)]
        specification: String,
    },
    /// Remove a topic view, and with it its reference topics.
    #[n(19)]
    #[cbor(map)]
    RemoveView {
        /// Its name.
        #[n(0)]
        name: String,
    },
    /// Append an event to a time series. Answered with its number and time.
    #[n(24)]
    #[cbor(map)]
    AppendEvent {
        /// The path of the topic.
        #[n(0)]
        path: String,
        /// Its value.
        #[n(1)]
        value: WireValue,
        /// Its time, in milliseconds since 1970; `None` means now.
        #[n(2)]
        timestamp_ms: Option<u64>,
    },
    /// Edit an event of a time series. Answered with the number and time of the edit.
    #[n(25)]
    #[cbor(map)]
    EditEvent {
        /// The path of the topic.
        #[n(0)]
        path: String,
        /// The event's number.
        #[n(1)]
        original: u64,
        /// Its new value.
        #[n(2)]
        value: WireValue,
    },
    /// Add a metric collector, or replace the one of the same name.
    #[n(26)]
    #[cbor(map)]
    PutCollector {
        /// Its name.
        #[n(0)]
        name: String,
        /// Its definition.
        #[n(1)]
        collector: MetricCollector,
    },
    /// Remove a metric collector.
    #[n(27)]
    #[cbor(map)]
    RemoveCollector {
        /// Its name.
        #[n(0)]
        name: String,
    },
    /// Add a remote server, or replace the one of the same name.
    #[n(34)]
    PutRemote(#[n(0)] WireRemote),
    /// Remove a remote server, and with it its topics.
    #[n(35)]
    #[cbor(map)]
    RemoveRemote {
        /// Its name.
        #[n(0)]
        name: String,
    },
    /// Set or replace the mapping of a branch. Without rows, remove it.
    #[n(31)]
    #[cbor(map)]
    PutBranchMapping {
        /// The branch of the session tree.
        #[n(0)]
        branch: String,
        /// The first row that matches a session applies.
        #[cbor(n(1), default, decode_with = "cbor::list::<_, _, { limits::MAPPING_ROWS_MAX }>")]
        #[cfg_attr(feature = "server", serde(default))]
        rows: Vec<MappingRow>,
    },
    /// Check and change several topics, completely or not at all.
    #[n(36)]
    #[cbor(map)]
    Transact {
        /// The steps, at most `TRANSACTION_STEPS_MAX`.
        #[cbor(n(0), decode_with = "cbor::list::<_, _, { limits::TRANSACTION_STEPS_MAX }>")]
        steps: Vec<WireStep>,
    },
    /// Put older events before the first event of a time series. Answered with the new number and the time of that event.
    #[n(37)]
    #[cbor(map)]
    PrependEvents {
        /// The path of the topic.
        #[n(0)]
        path: String,
        /// The time and the value of each event, oldest first; at most `PAGE_ITEMS_MAX`.
        #[cbor(n(1), decode_with = "cbor::list::<_, _, { limits::PAGE_ITEMS_MAX }>")]
        events: Vec<(u64, WireValue)>,
    },
    /// Send a message to the subscribers of a path. It needs no topic, and is not stored.
    #[n(38)]
    #[cbor(map)]
    Publish {
        /// The path.
        #[n(0)]
        path: String,
        /// The message.
        #[n(1)]
        value: WireValue,
        /// Named texts that subscribers receive with the value.
        #[cbor(n(2), default, decode_with = "cbor::texts::<_, { limits::HEADERS_BYTES_MAX }>")]
        #[cfg_attr(feature = "server", serde(default))]
        headers: BTreeMap<String, String>,
    },
    /// Apply a write unless the principal has sent it with this key before. Answered as the write was the first time.
    #[n(39)]
    #[cbor(map)]
    Once {
        /// The idempotency key.
        #[n(0)]
        key: String,
        /// The write.
        #[cbor(n(1), decode_with = "unnested")]
        command: Box<Self>,
    },
    /// Add a work queue, or change its options.
    #[n(40)]
    #[cbor(map)]
    PutQueue {
        /// Its name.
        #[n(0)]
        name: String,
        /// Its definition.
        #[n(1)]
        options: QueueOptions,
    },
    /// Pause, resume or remove a work queue, or retry or drop its dead jobs.
    #[n(41)]
    #[cbor(map)]
    ManageQueue {
        /// Its name.
        #[n(0)]
        name: String,
        /// The change.
        #[n(1)]
        action: QueueAction,
    },
    /// Settle receipts, and then lease jobs. Answered with the numbers of leased jobs and of stale receipts.
    #[n(42)]
    #[cbor(map)]
    TakeJobs {
        /// The name of the queue.
        #[n(0)]
        queue: String,
        /// The reports about earlier jobs.
        #[cbor(n(1), default, decode_with = "cbor::list::<_, _, { limits::PAGE_ITEMS_MAX }>")]
        #[cfg_attr(feature = "server", serde(default))]
        settle: Vec<Settlement>,
        /// The most jobs to lease.
        #[cbor(n(2), default)]
        #[cfg_attr(feature = "server", serde(default))]
        max: u16,
    },
    /// Apply a JSON patch (RFC 6902) to a topic's value, completely or not at all. Answered with the topic's identifier.
    #[n(43)]
    #[cbor(map)]
    PatchTopic {
        /// The path of the topic.
        #[n(0)]
        path: String,
        /// The array of operations, as JSON.
        #[cbor(n(1), with = "cbor::blob")]
        #[cfg_attr(feature = "server", serde(with = "crate::json::values::inline"))]
        patch: Bytes,
        /// In prefix order; empty always holds.
        #[cbor(
            n(2),
            default,
            decode_with = "cbor::list::<_, _, { limits::CONSTRAINT_NODES_MAX }>"
        )]
        #[cfg_attr(feature = "server", serde(default))]
        constraint: Vec<ConstraintNode>,
    },
}

/// Reads the command in [`ClientCommand::Once`]. Nested keys could exhaust the stack.
fn unnested<C>(
    decoder: &mut minicbor::Decoder<'_>,
    context: &mut C,
) -> Result<Box<ClientCommand>, minicbor::decode::Error> {
    const ONCE: i64 = 39;
    let mut head = decoder.clone();
    head.array()?;
    match head.i64()? {
        ONCE => Err(minicbor::decode::Error::message("a command can have only one key")),
        _ => decoder.decode_with(context),
    }
}

/// A value that the cluster publishes when the client is lost.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct WireWill {
    /// The path of the topic that is set.
    #[n(0)]
    pub path: String,
    /// The value to publish.
    #[n(1)]
    pub value: WireValue,
    /// The time from the loss of the client to the publication, in milliseconds.
    #[n(2)]
    pub delay_ms: u64,
}

/// How long a session keeps holding a lock, or keeps waiting for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "server", serde(rename_all = "snake_case"))]
#[cbor(index_only)]
pub enum LockScope {
    /// The lock is released when the session's connection is lost.
    #[n(1)]
    Connection,
    /// The lock is released when the session ends. The session keeps it while its client reconnects to any node.
    #[n(2)]
    Session,
}

/// An unknown scope in a list of locks is shown as the longest one.
impl Growing for LockScope {
    const LATER: Self = Self::Session;
}

/// An action that one session applies to others.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum SessionControl {
    /// Closes the sessions. Their clients are disconnected and cannot resume them.
    #[n(0)]
    Close,
    /// Changes the sessions' roles and properties.
    #[n(1)]
    Change(#[n(0)] SessionChange),
    /// Selects or deselects topics on behalf of the sessions.
    #[n(2)]
    #[cbor(map)]
    Select {
        /// The scope of the selection. An empty string is the default scope. `None` means all scopes of a session, and
        /// is valid only for a deselection.
        #[n(0)]
        scope: Option<String>,
        /// The selector of the topics.
        #[n(1)]
        selector: String,
        /// `true` selects the topics, `false` deselects them.
        #[n(2)]
        select: bool,
    },
}

/// A change to a session's roles and properties. Adding a role that the session already has, or removing a role or
/// property that it does not have, has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(default))]
#[cbor(map)]
pub struct SessionChange {
    /// The properties to set, by key.
    #[cbor(n(0), default, decode_with = "cbor::texts::<_, { limits::PROPERTIES_MAX }>")]
    pub set: BTreeMap<String, String>,
    /// The keys of the properties to remove.
    #[cbor(n(1), default, decode_with = "cbor::list::<_, _, { limits::PROPERTIES_MAX }>")]
    pub remove: Vec<String>,
    /// The roles to add.
    #[cbor(n(2), default, decode_with = "cbor::list::<_, _, { limits::ROLES_MAX }>")]
    pub add_roles: Vec<String>,
    /// The roles to remove.
    #[cbor(n(3), default, decode_with = "cbor::list::<_, _, { limits::ROLES_MAX }>")]
    pub remove_roles: Vec<String>,
}

impl ClientCommand {
    /// Reads the body of a command frame after its request number.
    ///
    /// # Errors
    /// [`DecodeError`]; the node answers [`Undecodable`](super::ErrorCode::Undecodable) under the
    /// request number and the session continues.
    pub fn decode(body: &Bytes) -> Result<Self, DecodeError> {
        cbor::take(body)
    }

    /// The bytes that [`Self::decode`] reads.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut body = bytes::BytesMut::new();
        cbor::put(&mut body, self);
        body.freeze()
    }
}
