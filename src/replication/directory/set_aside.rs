//! Sets the files of a former membership aside: a node that was removed from its cluster joins
//! anew, and nothing of it is deleted.
//!
//! A marker file is created first and removed last, so that a start after a crash in between
//! continues.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_storage::disk::Folder;
use quorate_storage::{Disk, layout};

use crate::error::StartError;
use quorate_runtime::telemetry::event;

/// The marker, in the node's directory.
const MARKER: &str = "removed";
/// The folder that takes the files; a number follows.
const FOLDER: &str = "former-member";
/// Names in the node's directory that belong to a membership begin with one of these. What is known
/// of the peers stays: by that the node finds the cluster again.
const OF_A_MEMBER: [&str; 7] =
    ["committed.", "identity.", "index", "lineage-over", "log", "quarantined", "snapshots"];

/// Sets everything of the node's membership aside.
pub(crate) fn set_aside(disk: &Arc<dyn Disk>, dir: &Path) -> Result<(), StartError> {
    let folder = Folder::existing(Arc::clone(disk), dir);
    folder.replace(MARKER, &[])?;
    folder.sync()?;
    finish(disk, dir)
}

/// Continues where an earlier start was interrupted, if one was.
pub(crate) fn finish(disk: &Arc<dyn Disk>, dir: &Path) -> Result<(), StartError> {
    let fault = |source: io::Error| StartError::State { dir: dir.to_owned(), source };
    let names = match disk.list(dir) {
        Ok(names) if names.iter().any(|name| name == MARKER) => names,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(fault(error)),
        Ok(_) | Err(_) => return Ok(()),
    };
    let to = (1_u32..)
        .map(|number| dir.join(format!("{FOLDER}-{number}")))
        .find(|to| disk.list(to).map_or(true, |files| files.is_empty()))
        .unwrap_or_else(|| dir.join(FOLDER));
    move_all(disk, dir, &to, &names).map_err(fault)?;
    let folder = Folder::existing(Arc::clone(disk), dir);
    folder.remove(MARKER)?;
    folder.sync()?;
    tracing::warn!(
        event = event::MEMBER_SET_ASIDE,
        to = %to.display(),
        "the log of the node's previous membership is set aside, and the node joins as a new member"
    );
    Ok(())
}

fn move_all(disk: &Arc<dyn Disk>, dir: &Path, to: &Path, names: &[String]) -> io::Result<()> {
    disk.create_dir(to)?;
    // The folders' files one by one: not every disk renames folders.
    for (from, to) in [
        (layout::log_dir(dir), layout::log_dir(to)),
        (layout::snapshot_dir(dir), layout::snapshot_dir(to)),
    ] {
        let Ok(files) = disk.list(&from) else { continue };
        disk.create_dir(&to)?;
        for file in files {
            disk.rename(&from.join(&file), &to.join(&file))?;
        }
        disk.sync_dir(&to)?;
        disk.sync_dir(&from)?;
    }
    let is_moved = |name: &&String| {
        let of_a_member = OF_A_MEMBER.iter().any(|prefix| name.starts_with(prefix));
        of_a_member && !["log", "snapshots"].contains(&name.as_str())
    };
    for name in names.iter().filter(is_moved) {
        disk.rename(&dir.join(name), &to.join(name))?;
    }
    disk.sync_dir(to)?;
    disk.sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::SimulatedDisk;

    use super::*;

    /// The process dies after each operation; the next start ends what was begun.
    #[test]
    fn a_crash_at_any_point_loses_nothing() {
        let files = ["n1/identity.a", "n1/log/1.seg", "n1/snapshots/5.snap", "n1/node.log"];
        for operations in 1..40 {
            let simulated = SimulatedDisk::new();
            for file in files {
                simulated.put(Path::new(file), file.as_bytes().to_vec());
            }
            let disk: Arc<dyn Disk> = Arc::new(simulated.clone());
            let dir = Path::new("n1");
            for folder in ["n1", "n1/log", "n1/snapshots"] {
                disk.create_dir(Path::new(folder)).unwrap();
            }
            simulated.go_down_after(operations);
            let done = set_aside(&disk, dir).is_ok();
            simulated.kill_process();
            finish(&disk, dir).unwrap();
            let is_there = |path: &str| {
                let path = Path::new(path);
                let names = disk.list(path.parent().unwrap()).unwrap_or_default();
                names.iter().any(|name| path.file_name().unwrap() == name.as_str())
            };
            assert!(is_there("n1/node.log") && !is_there("n1/removed"));
            let moved = ["identity.a", "log/1.seg", "snapshots/5.snap"].map(|file| {
                let aside = (1..4).any(|number| is_there(&format!("n1/{FOLDER}-{number}/{file}")));
                assert_ne!(aside, is_there(&format!("n1/{file}")), "{file} after {operations}");
                aside
            });
            // Before the marker was durable nothing has moved, and afterwards everything does.
            assert!(moved == [true; 3] || (moved == [false; 3] && !done), "{moved:?}");
        }
    }
}
