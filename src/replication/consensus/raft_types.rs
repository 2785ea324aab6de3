//! The Raft library's type parameters.
//!
//! An entry is a log id, a kind and one [`Bytes`]: the record that storage keeps, the slice sent to
//! peers and the payload that apply reads are the same bytes. The library's own serialization is
//! never used.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::entry::{RaftEntry, RaftPayload};
use openraft::impls::leader_id_std::LeaderId;
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{OptionalSend, RaftTypeConfig};

use crate::consensus::raft_codec;
use crate::consensus::runtime::Runtime;

/// The configuration of types.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

/// A leader: one per term.
pub(crate) type Leader = LeaderId<u64, u64>;
/// Place of an entry: its term and index.
pub(crate) type LogId = LogIdOf<Types>;
/// What a node has promised.
pub(crate) type Vote = VoteOf<Types>;
/// The voters (and learners) of the cluster.
pub(crate) type Membership = openraft::Membership<u64, ()>;
/// A membership and the entry that contains it.
pub(crate) type StoredMembership = StoredMembershipOf<Types>;
/// What a snapshot covers.
pub(crate) type SnapshotMeta = SnapshotMetaOf<Types>;
/// A snapshot of this data.
pub(crate) type Snapshot<D> = SnapshotOf<Types, D>;

impl RaftTypeConfig for Types {
    type D = Commands;
    type R = ();
    type NodeId = u64;
    type Node = ();
    type Term = u64;
    type LeaderId = Leader;
    type Vote = openraft::Vote<Leader>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, ()>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = openraft::impls::OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// The encoded payload of an entry of commands, see [`quorate_domain::command::entry`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Commands(pub(crate) Bytes);

impl fmt::Debug for Commands {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "commands[{} bytes]", self.0.len())
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// What kind of entry it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Nothing: a new leader's first entry.
    Blank,
    /// Commands for the machine.
    Commands,
    /// The voters from here on.
    Membership,
}

/// The content of an entry, without its place.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Payload {
    kind: Kind,
    /// Empty for a blank entry. A membership has been decoded once before.
    bytes: Bytes,
}

impl Payload {
    /// A payload from disk or from a peer.
    pub(crate) fn checked(kind: Kind, bytes: Bytes) -> Result<Self, raft_codec::CodecError> {
        if kind == Kind::Membership {
            raft_codec::take_membership(&mut bytes.clone())?;
        }
        Ok(Self { kind, bytes })
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}[{} bytes]", self.kind, self.bytes.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl RaftPayload for Payload {
    type D = Commands;
    type Membership = Membership;

    fn blank() -> Self {
        Self { kind: Kind::Blank, bytes: Bytes::new() }
    }

    fn with_normal(self, data: Commands) -> Self {
        Self { kind: Kind::Commands, bytes: data.0 }
    }

    fn with_membership(self, membership: Membership) -> Self {
        Self { kind: Kind::Membership, bytes: raft_codec::membership_bytes(&membership) }
    }

    fn get_membership(&self) -> Option<Membership> {
        if self.kind != Kind::Membership {
            return None;
        }
        // Only bytes from this module's encoder, or that were decoded once, get here.
        raft_codec::take_membership(&mut self.bytes.clone()).ok()
    }
}

/// An entry of the log.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    id: LogId,
    payload: Payload,
    /// In a placeholder: the index of the first entry that it replaces.
    unread_from: Option<u64>,
}

impl Entry {
    /// Replaces the entries from `first` up to and including `last` on their way to apply, which reads them itself.
    pub(super) fn placeholder(first: u64, last: LogId) -> Self {
        Self { id: last, payload: Payload::blank(), unread_from: Some(first) }
    }

    /// The indices that a placeholder replaces; `None` for a real entry.
    pub(super) fn unread(&self) -> Option<Range<u64>> {
        self.unread_from.map(|first| first..self.id.index() + 1)
    }

    pub(crate) fn payload(&self) -> &Payload {
        &self.payload
    }

    pub(crate) fn id(&self) -> LogId {
        self.id
    }

    pub(crate) fn term(&self) -> u64 {
        self.id.committed_leader_id().term
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.id, self.payload)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl RaftEntry for Entry {
    type CommittedLeaderId = CommittedLeaderId<u64>;
    type Payload = Payload;

    fn new(id: LogId, payload: Payload) -> Self {
        Self { id, payload, unread_from: None }
    }

    fn log_id_parts(&self) -> (&CommittedLeaderId<u64>, u64) {
        (self.id.committed_leader_id(), self.id.index())
    }

    fn get_membership(&self) -> Option<Membership> {
        self.payload.get_membership()
    }
}

/// The log id of `term` and `index`.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId { term }, index)
}

/// The term and index of a log id.
pub(crate) fn parts(id: &LogId) -> (u64, u64) {
    (id.committed_leader_id().term, id.index())
}
