//! The size of the quarantined files in a node's folder.
//!
//! No code removes these files, and no limit applies: one may hold the last copy of some data, and only
//! an operator can rule that out. The node reports [`quarantined_bytes`], so that its operator can make
//! room.

use std::io;
use std::path::Path;

use crate::disk::{Disk, OpenMode, QUARANTINE};
use crate::layout;

/// Beginnings of the names of folders that were set aside as a whole. A former index is not among them: it holds no last copy,
/// and a power failure can damage it on a sound disk.
const SET_ASIDE: [&str; 2] = ["committed.", "former-member"];
/// The folder of the node's local log, which is laid out as the node's own.
const LOCAL: &str = "local";

/// Bytes of the files that were quarantined or set aside in a node's folder.
///
/// # Errors
/// When a folder cannot be read; a missing folder counts as empty.
pub fn quarantined_bytes(disk: &dyn Disk, dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for dir in [dir, &dir.join(LOCAL)] {
        for folder in [layout::log_dir(dir), layout::snapshot_dir(dir)] {
            bytes += bytes_in(disk, &folder.join(QUARANTINE))?;
        }
        for name in or_none(disk.list_folders(dir))? {
            if SET_ASIDE.iter().any(|beginning| name.starts_with(beginning)) {
                bytes += bytes_in(disk, &dir.join(name))?;
            }
        }
    }
    Ok(bytes)
}

/// Bytes of the files in a folder, and in those inside it.
fn bytes_in(disk: &dyn Disk, folder: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for name in or_none(disk.list(folder))? {
        bytes += disk.open(&folder.join(name), OpenMode::Read)?.size()?;
    }
    for name in or_none(disk.list_folders(folder))? {
        bytes += bytes_in(disk, &folder.join(name))?;
    }
    Ok(bytes)
}

fn or_none(names: io::Result<Vec<String>>) -> io::Result<Vec<String>> {
    match names {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    #[test]
    fn everything_that_is_set_aside_counts_and_none_of_it_need_exist() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("n1");
        assert_eq!(quarantined_bytes(&RealDisk, &dir).unwrap(), 0);
        for (folder, bytes) in [
            ("log/quarantine", 1),
            ("snapshots/quarantine", 2),
            ("committed.5-9.3", 4),
            ("former-member-1", 8),
            ("former-member-12/log", 16),
            ("local/log/quarantine", 32),
            // Left by a power failure.
            ("index.damaged-3/blobs", 1_000),
            ("log/torn", 1_000),
            // In use.
            ("log", 1_000),
            ("index", 1_000),
            ("local/snapshots", 1_000),
        ] {
            std::fs::create_dir_all(dir.join(folder)).unwrap();
            std::fs::write(dir.join(folder).join("x"), vec![1; bytes]).unwrap();
        }
        assert_eq!(quarantined_bytes(&RealDisk, &dir).unwrap(), 63);
    }
}
