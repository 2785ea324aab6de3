//! One QUIC connection to each peer, and streams and calls on it; payloads are opaque.
//!
//! Manages the connections: dials seeds and known addresses, accepts, exchanges hellos, and keeps
//! exactly one live connection for each pair of nodes. It does not know what a lane carries;
//! whether a peer belongs to the cluster is decided by `replication`, which sees every hello.

mod acceptor;
mod connection_rules;
mod connection_table;
mod dialer;
mod error;
mod handshake;
mod link;
mod mesh;
mod multicast;
mod peers_watch;
mod reported;
#[cfg(test)]
mod tests;

pub use connection_rules::{MeshEvent, PeerInfo, Peers};
pub use error::{CallError, MeshError, OpenError, Refusal};
pub use mesh::{IncomingStream, KnownPeer, Lane, Mesh, MeshSettings};
pub use peers_watch::{MeshEnded, PeersWatch};

pub use quorate_transport::tls::{Authority, Identity};
pub use quorate_transport::{
    ABANDONED, Frame, FrameReceiver, FrameSender, Priority, ReceiveError, ResetKey, SendError,
};

/// The slowest link between members that time limits allow for, in bytes a second. Packet loss makes long links that slow.
const LINK_RATE_MIN: u32 = 16 * 1024;

/// How long so many bytes take on the slowest link. A dead one ends its connection much sooner.
pub(crate) fn transfer_time_max(bytes: usize) -> std::time::Duration {
    std::time::Duration::from_secs(bytes as u64) / LINK_RATE_MIN
}
