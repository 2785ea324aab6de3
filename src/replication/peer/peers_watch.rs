//! The published table of peers, for readers that wait for its changes.
//!
//! The mesh publishes the table while it holds the lock of its connections. A reader that kept the channel's read
//! lock while it called the mesh, or read the table a second time, would deadlock with it. So readers get a shared copy
//! and never the lock.

use tokio::sync::watch;

use super::connection_rules::Peers;

/// A subscription to the table of peers.
#[derive(Debug)]
pub struct PeersWatch(pub(super) watch::Receiver<Peers>);

/// The mesh has been dropped, so the table no longer changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the mesh has ended")]
pub struct MeshEnded;

impl PeersWatch {
    /// The current table; [`changed`](Self::changed) waits for a newer one.
    pub fn current(&mut self) -> Peers {
        self.0.borrow_and_update().clone()
    }

    /// Waits for a table that is newer than the last one that was read. Cancel-safe.
    ///
    /// # Errors
    /// [`MeshEnded`].
    pub async fn changed(&mut self) -> Result<(), MeshEnded> {
        self.0.changed().await.map_err(|_| MeshEnded)
    }

    /// The first table, from the current one on, for which `holds` is true.
    ///
    /// # Errors
    /// [`MeshEnded`].
    pub async fn wait_for(&mut self, holds: impl Fn(&Peers) -> bool) -> Result<Peers, MeshEnded> {
        loop {
            let peers = self.current();
            if holds(&peers) {
                return Ok(peers);
            }
            self.changed().await?;
        }
    }
}
