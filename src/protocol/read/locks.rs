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
    /// Its name.
    #[n(0)]
    pub name: String,
    /// The command that gave it to its holder.
    #[n(1)]
    pub sequence: Index,
    /// Its holder.
    #[n(2)]
    pub session: SessionId,
    /// The holder's principal; empty is anonymous.
    #[cbor(n(3), default)]
    pub principal: String,
    /// The node that serves the holder, or did last.
    #[n(4)]
    pub node: String,
    /// How long it is held.
    #[cbor(n(5), decode_with = "growing")]
    pub scope: LockScope,
    /// The number of sessions that wait for it.
    #[n(6)]
    pub waiting: u32,
}
