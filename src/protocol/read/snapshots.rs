//! Snapshots that members write on request, and backups, which are snapshots that a client downloads.

use minicbor::{Decode, Encode};

/// The longest part of a backup in one answer: a full page of the file with its head.
pub const BACKUP_PART_BYTES_MAX: usize = 257 * 1024;

/// The contents of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct BackupSummary {
    /// The last log entry that the backup includes.
    #[n(0)]
    pub entry: u64,
    /// The leader's wall-clock time at that entry, in milliseconds since the Unix epoch.
    #[n(1)]
    pub wall_time_ms: u64,
    /// The number of topics.
    #[n(2)]
    pub topics: u64,
}

/// A place in the file of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct BackupOffset {
    /// The backup's [`entry`](BackupSummary::entry).
    #[n(0)]
    pub entry: u64,
    /// The number of bytes that the client has received.
    #[n(1)]
    pub offset: u64,
}

/// The result of a snapshot request on one member.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct MemberSnapshot {
    /// The member's name.
    #[n(0)]
    pub node: String,
    /// The snapshot of the replicated log, or `None` if the request failed on this member.
    #[n(1)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub snapshot: Option<SnapshotSummary>,
    /// The snapshot of the member's local log, if it has one.
    #[n(2)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub local: Option<SnapshotSummary>,
    /// The reason why the request failed on this member, if it did.
    #[n(3)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub failure: Option<SnapshotFailure>,
}

/// A snapshot on a member's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct SnapshotSummary {
    /// The last log entry that the snapshot includes.
    #[n(0)]
    pub entry: u64,
    /// The size of the file.
    #[n(1)]
    pub bytes: u64,
    /// Whether the snapshot was written for this request. Otherwise, the member's newest snapshot was up to date.
    #[n(2)]
    pub is_new: bool,
}

/// The reason why a member has written no snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct SnapshotFailure {
    /// The number of an [`ErrorCode`](crate::ErrorCode).
    #[n(0)]
    pub code: u16,
    /// A human-readable explanation.
    #[n(1)]
    pub text: String,
}

/// A call for another node's snapshot, on behalf of a client. Answered with [`MemberSnapshot`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SnapshotCall {
    /// The entry that the node has to apply first.
    #[n(0)]
    pub entry: u64,
    /// How long the caller waits, in milliseconds.
    #[n(1)]
    pub wait_ms: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_call_between_nodes_keeps_its_bytes() {
        let call = SnapshotCall { entry: 9, wait_ms: 5 };
        assert_eq!(&call.encode()[..], b"\xa2\0\x09\x01\x05");
        assert_eq!(SnapshotCall::decode(&call.encode()), Ok(call));
    }
}
