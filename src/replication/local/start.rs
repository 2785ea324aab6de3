//! The identity file of a local log: its lineage, and the count of its starts.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_storage::disk::Folder;
use quorate_storage::identity::IdentityFile;
use quorate_storage::snapshot::Owner;
use quorate_storage::{Disk, Identity};

use super::error::LocalLogError;
use super::log::OWN;
use crate::log_state::storage::StorageOptions;
use quorate_domain::id::{Lineage, NodeId};

pub(super) fn random() -> Result<u64, LocalLogError> {
    let mut bytes = [0; 8];
    quorate_runtime::entropy::fill(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// The identity of the log, and this start of it. Once the log has an entry, the identity also says for whom it was
/// written:
///
/// ```text
/// extra = 1 u8 · member u64 · lineage u64; earlier versions: 1 u8
/// ```
pub(super) struct LocalStart {
    file: IdentityFile,
    identity: Identity,
    /// The node, as a member of its cluster.
    member: NodeId,
    /// The history that clients know the log by.
    pub(super) lineage: Lineage,
}

impl LocalStart {
    /// Opens or creates the identity, and counts a start. A node that has joined anew may have an older copy of its
    /// directory, whose positions were given to later events as well: they are of another lineage from then on.
    pub(super) fn count(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        member: NodeId,
    ) -> Result<Self, LocalLogError> {
        Folder::open(Arc::clone(disk), dir)?;
        let (file, found) = IdentityFile::open(Arc::clone(disk), dir)?;
        let mut identity = match found {
            Some(identity) => identity,
            None => Identity {
                cluster_id: 0,
                lineage: random()?,
                node_id: OWN.0,
                nonce: 0,
                incarnation: 0,
                stateless_reset_key: [0; 64],
                extra: Bytes::new(),
            },
        };
        identity.incarnation += 1;
        let lineage = match identity.extra.get(1..).map(<[u8]>::as_chunks) {
            Some(([of, lineage], [])) if u64::from_le_bytes(*of) == member.0 => {
                Lineage(u64::from_le_bytes(*lineage))
            }
            Some(([_, _], [])) => Lineage(random()?),
            _ => Lineage(identity.lineage),
        };
        let mut start = Self { file, identity, member, lineage };
        let earlier = start.identity.extra.clone();
        if start.has_begun() {
            start.identity.extra = start.begun();
        }
        if let Err(fault) = start.file.save(&start.identity) {
            // A full disk takes only what is as long as before.
            start.identity.extra = earlier;
            start.file.save(&start.identity).map_err(|_| fault)?;
        }
        Ok(start)
    }

    pub(super) fn storage_options(
        &self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
    ) -> StorageOptions {
        let of_files = self.identity.lineage;
        StorageOptions {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            owner: Owner { cluster_id: of_files, lineage: of_files },
            segment_bytes,
            has_begun: self.has_begun(),
        }
    }

    /// Counted from 1.
    pub(super) fn number(&self) -> u64 {
        self.identity.incarnation
    }

    /// The log has had an entry: an empty one is a lost one.
    pub(super) fn has_begun(&self) -> bool {
        !self.identity.extra.is_empty()
    }

    /// The identity's `extra` once the log has an entry.
    fn begun(&self) -> Bytes {
        [&[1][..], &self.member.0.to_le_bytes(), &self.lineage.0.to_le_bytes()].concat().into()
    }

    pub(super) fn note_begun(&mut self) -> Result<(), LocalLogError> {
        if !self.has_begun() {
            let identity = Identity { extra: self.begun(), ..self.identity.clone() };
            self.file.save(&identity)?;
            self.identity = identity;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::SimulatedDisk;

    use super::*;

    #[test]
    fn a_note_that_found_no_space_is_stored_by_the_next_attempt() {
        let simulated = SimulatedDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(simulated.clone());
        let count = || LocalStart::count(&disk, Path::new("local"), NodeId(1)).unwrap();
        let mut start = count();
        simulated.set_full(true);
        assert!(start.note_begun().unwrap_err().is_disk_full());
        simulated.set_full(false);
        start.note_begun().unwrap();
        assert!(count().has_begun());
    }

    #[test]
    fn a_node_that_has_joined_anew_gives_no_position_of_the_former_lineage() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let count = |member| LocalStart::count(&disk, Path::new("local"), NodeId(member)).unwrap();
        let mut first = count(1);
        let former = first.lineage;
        assert_eq!((first.has_begun(), former.0), (false, first.identity.lineage));
        first.note_begun().unwrap();
        assert_eq!(count(1).lineage, former);
        let anew = count(2);
        assert_ne!(anew.lineage, former);
        assert_eq!((anew.number(), anew.identity.lineage), (3, former.0), "its files are the same");
        assert_eq!(count(2).lineage, anew.lineage);
        // As an earlier version has left it.
        let mut earlier = count(2);
        earlier.identity.extra = Bytes::from_static(&[1]);
        earlier.file.save(&earlier.identity).unwrap();
        assert_eq!((count(3).lineage, count(3).lineage), (former, former));
    }
}
