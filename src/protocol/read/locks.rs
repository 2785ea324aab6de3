//! Questions about the locks that sessions hold and wait for.

use minicbor::{Decode, Encode};

use crate::codec::later_values::growing;
use crate::command::LockScope;
use quorate_model::id::{Index, SessionId};

/// Which lock, and how long to wait for it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct LockWait {
    /// The lock's name.
    #[n(0)]
    pub name: String,
    /// How long the node delays its answer while the session waits for the lock, in milliseconds.
    #[cbor(n(1), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub wait_ms: u32,
}

/// A lock in a list.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ListedLock {
    /// The lock's name.
    #[n(0)]
    pub name: String,
    /// The index of the command that granted the lock to its holder.
    #[n(1)]
    pub sequence: Index,
    /// The session that holds the lock.
    #[n(2)]
    pub session: SessionId,
    /// The holder's principal. It is empty for an anonymous session.
    #[cbor(n(3), default)]
    pub principal: String,
    /// The node that is serving the holder, or that served it most recently.
    #[n(4)]
    pub node: String,
    /// The lock's scope, which determines how long the lock is held.
    #[cbor(n(5), decode_with = "growing")]
    pub scope: LockScope,
    /// The number of sessions that are waiting for the lock.
    #[n(6)]
    pub waiting: u32,
}
