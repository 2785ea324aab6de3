//! Remote servers: other clusters whose topics are copied.

use minicbor::{Decode, Encode};

use crate::codec::cbor;
use crate::codec::later_values::{Growing, growing};
use quorate_model::id::{Lineage, Position};
use quorate_model::limits::REMOTE_ADDRESSES_MAX;

/// Limit of remote servers in one answer.
pub const REMOTES_LISTED_MAX: usize = 16;

/// The definition of a remote server: how to connect to it, and which of its topics are copied to which
/// branch.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cbor(map)]
pub struct WireRemote {
    /// The remote server's name.
    #[n(0)]
    pub name: String,
    /// Nodes of the other cluster as `host:port`, in the order in which they are tried.
    #[cbor(n(1), default, decode_with = "cbor::list::<_, _, REMOTE_ADDRESSES_MAX>")]
    #[cfg_attr(feature = "server", serde(default))]
    pub addresses: Vec<String>,
    /// The selector of the topics to copy. It refers to paths in the other cluster.
    #[n(2)]
    pub selector: String,
    /// The branch of this cluster below which the copies appear.
    #[n(3)]
    pub branch: String,
    /// The principal that logs in to the other cluster. It is empty for an anonymous session.
    #[cbor(n(4), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub principal: String,
    /// The base name of the two files that hold the password and the other cluster's CA certificate. The files are in
    /// the `remotes` subdirectory of each node's data directory.
    #[n(5)]
    pub credentials: String,
}

/// A remote server in a list.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ListedRemote {
    /// The remote server's definition.
    #[n(0)]
    pub remote: WireRemote,
    /// The position of the last copied event, or `None` until the initial copy is complete.
    #[n(1)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub position: Option<Position>,
    /// The lineage of the other cluster to which the position belongs.
    #[n(2)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub lineage: Option<Lineage>,
    /// The number of copied topics that exist now.
    #[n(3)]
    pub topics: u64,
    /// The number of times that the other cluster could not continue from the position.
    #[n(4)]
    pub resets: u64,
    /// The link, if it runs on the node that was queried.
    #[n(5)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub link: Option<Link>,
    /// The node that runs the link, if that is known.
    #[n(6)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub node: Option<String>,
}

/// The link to a remote server.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct Link {
    /// The link's state.
    #[cbor(n(0), decode_with = "growing")]
    pub state: LinkState,
    /// The time at which the link entered this state, in milliseconds since the Unix epoch.
    #[n(1)]
    pub since_ms: u64,
    /// The most recent error. It is empty if there has been none.
    #[cbor(n(2), default)]
    pub error: String,
}

/// The state of the link to a remote server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[cbor(index_only)]
pub enum LinkState {
    /// The link has not started.
    #[n(0)]
    Idle,
    /// The link is connected and copies changes.
    #[n(1)]
    Connected,
    /// No node of the other cluster can be reached or accepts the session. The link retries soon.
    #[n(2)]
    Retrying,
    /// An operator has to fix the problem that the link's `error` describes. The link retries within 30 seconds.
    #[n(3)]
    Failed,
}

/// An unknown state implies neither that the link works nor that an operator has to act.
impl Growing for LinkState {
    const LATER: Self = Self::Retrying;
}
