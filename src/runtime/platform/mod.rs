//! What differs between Linux and other Unix systems, such as macOS.
//!
//! Tests compile the portable code on Linux too.

pub(crate) mod control_group;
#[cfg(all(feature = "server", target_os = "linux"))]
mod linux;
#[cfg(all(feature = "server", target_os = "linux"))]
mod linux_sockets;
#[cfg(all(feature = "server", any(test, not(target_os = "linux"))))]
#[cfg_attr(target_os = "linux", expect(dead_code, unreachable_pub, reason = "only tests use it"))]
mod portable;

#[cfg(all(feature = "server", not(target_os = "linux")))]
pub use portable::*;
#[cfg(all(feature = "server", target_os = "linux"))]
pub use {linux::*, linux_sockets::*};

/// The memory that the kernel keeps for one TCP socket, with its overhead.
#[cfg(feature = "server")]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SocketUsage {
    pub cookie: u64,
    pub input_bytes: u64,
    pub output_bytes: u64,
    /// The connection waits to be accepted.
    pub is_in_backlog: bool,
}

#[cfg(feature = "server")]
impl SocketUsage {
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.input_bytes + self.output_bytes
    }
}
