//! An empty marker file in a node's directory, whose existence informs the next start.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_storage::disk::Folder;
use quorate_storage::{Disk, DiskFault};

use quorate_runtime::supervisor::Supervisor;

/// The state is known to be wrong. A start may load a snapshot of it: only a resync ends a
/// quarantine.
pub(crate) const QUARANTINED: &str = "quarantined";
/// This node has quarantined entries that the cluster lost, and the cluster's lineage has not changed yet.
pub(crate) const LINEAGE_OVER: &str = "lineage-over";

/// The marker, present or not.
#[derive(Debug, Clone)]
pub(crate) struct Marker {
    name: &'static str,
    folder: Folder,
    supervisor: Supervisor,
}

impl Marker {
    pub(crate) fn new(
        name: &'static str,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        supervisor: &Supervisor,
    ) -> Self {
        let folder = Folder::existing(Arc::clone(disk), dir);
        Self { name, folder, supervisor: supervisor.clone() }
    }

    /// Whether this run or an earlier one has created it.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub(crate) async fn is_there(&self) -> io::Result<bool> {
        self.on_disk(|name, folder| Ok(folder.list()?.iter().any(|found| found == name))).await
    }

    /// Creates it, durably.
    ///
    /// # Errors
    /// An error of the disk.
    pub(crate) async fn make(&self) -> io::Result<()> {
        let making = |name: &str, folder: &Folder| {
            folder.replace(name, &[])?;
            folder.sync()
        };
        self.on_disk(making).await
    }

    /// Removes it, durably.
    ///
    /// # Errors
    /// An error of the disk.
    pub(crate) async fn remove(&self) -> io::Result<()> {
        let removing = |name: &str, folder: &Folder| {
            folder.remove(name)?;
            folder.sync()
        };
        self.on_disk(removing).await
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&str, &Folder) -> Result<T, DiskFault> + Send + 'static,
    ) -> io::Result<T> {
        let (name, folder) = (self.name, self.folder.clone());
        let done = self.supervisor.blocking("note", move || work(name, &folder)).await;
        done.map_err(io::Error::other)?.map_err(io::Error::other)
    }
}
