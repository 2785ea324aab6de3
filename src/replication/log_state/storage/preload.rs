//! Loads the newest snapshot while the log is being opened: each takes a core for about a second if it is large.
//!
//! It only reads, and reports nothing. The result counts only if the catalogue, which is opened after the log, has the same
//! snapshot as its newest. Otherwise the start verifies, quarantines and loads as it does without this step.

use std::path::Path;
use std::sync::Arc;

use quorate_storage::Disk;
use quorate_storage::snapshot::{Catalogue, SnapshotHead, SnapshotId, SnapshotReader};

use crate::log_state::replay::replayer::restore;
use quorate_domain::machine::Machine;
use quorate_runtime::supervisor::Supervisor;

/// The state of a snapshot, of which every byte has been checked.
#[derive(Debug)]
pub(crate) struct Preloaded {
    id: SnapshotId,
    machine: Box<Machine>,
}

impl Preloaded {
    /// Loads the newest snapshot of the log state in `dir`. None if there is none, or if it cannot be loaded.
    pub(crate) async fn load(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        supervisor: &Supervisor,
    ) -> Option<Self> {
        let (disk, dir) = (Arc::clone(disk), dir.join("snapshots"));
        supervisor.blocking("snapshot load", move || Self::read(&*disk, &dir)).await.ok()?
    }

    fn read(disk: &dyn Disk, dir: &Path) -> Option<Self> {
        let names = disk.list(dir).ok()?;
        let id = names.iter().filter_map(|name| SnapshotId::from_file_name(name)).max()?;
        let reader = SnapshotReader::open(disk, &dir.join(id.file_name())).ok()?;
        Some(Self { id, machine: Box::new(restore(&reader).ok()?) })
    }

    /// The head and the state, if this is the newest snapshot of the catalogue.
    pub(crate) fn if_newest_in(self, catalogue: &Catalogue) -> Option<(SnapshotHead, Machine)> {
        let newest = catalogue.newest().filter(|newest| newest.id == self.id)?;
        Some((newest.head, *self.machine))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_storage::disk::SimulatedDisk;

    use super::*;

    #[test]
    fn only_the_newest_snapshot_counts_and_only_if_it_is_intact() {
        let (disk, dir) = (SimulatedDisk::new(), Path::new("snapshots"));
        assert!(Preloaded::read(&disk, dir).is_none());
        let (catalogue, _) = Catalogue::open(Arc::new(disk.clone()), dir, None).unwrap();
        let write = |index| {
            let mut machine = Machine::new();
            machine.pass(index);
            let head = SnapshotHead {
                lineage: 1,
                cluster_id: 2,
                index,
                term: 1,
                chain: 0,
                state_hash: machine.hash(),
                meta: Bytes::new(),
            };
            catalogue.write(head, machine.to_records()).unwrap().id
        };
        write(10);
        let outdated = Preloaded::read(&disk, dir).unwrap();
        let newest = write(20);
        assert!(outdated.if_newest_in(&catalogue).is_none());
        let (head, machine) =
            Preloaded::read(&disk, dir).unwrap().if_newest_in(&catalogue).unwrap();
        assert_eq!((head.index, machine.applied()), (20, 20));

        let path = dir.join(newest.file_name());
        let mut bytes = disk.bytes(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        disk.put(&path, bytes.clone());
        assert!(Preloaded::read(&disk, dir).is_none());
        assert_eq!(disk.bytes(&path).unwrap(), bytes, "it is left to the catalogue");
    }
}
