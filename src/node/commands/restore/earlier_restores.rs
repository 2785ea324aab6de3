//! Remembers the clusters that were restored from a backup file, as a store does for a continuous backup.
//!
//! Devices may hold QoS 2 packet identifiers of such a cluster, and would drop new messages with the same identifiers. The
//! identifiers follow from the lineage, so the folder `FILE.restores` has an empty file that is named after each lineage.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_cli::output;
use quorate_domain::id::Lineage;
use quorate_replication::BackupState;

/// Gives the state a lineage with other identifiers than earlier restores of the file, and records it. A missing record must not
/// prevent a recovery.
pub(super) fn avoid(backup: &Path, state: &mut BackupState) -> anyhow::Result<()> {
    let folder = folder_of(backup);
    let lineage = state.choose_lineage(&folder.as_deref().map(newest_first).unwrap_or_default())?;
    if let Err(error) = folder.and_then(|folder| record(&folder, lineage)) {
        output::note(format!(
            "warning: this restore cannot be recorded beside the backup ({error}), so a second restore of it could repeat QoS 2 \
             packet identifiers; take a new backup before devices connect"
        ));
    }
    Ok(())
}

fn folder_of(backup: &Path) -> io::Result<PathBuf> {
    if backup == "-" || !backup.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(backup.canonicalize()?.with_added_extension("restores"))
}

fn newest_first(folder: &Path) -> Vec<Lineage> {
    let read = |entry: fs::DirEntry| {
        let time = entry.metadata().and_then(|it| it.modified()).ok();
        Some((time, entry.file_name().to_str()?.parse::<Lineage>().ok()?))
    };
    let mut found: Vec<_> =
        fs::read_dir(folder).into_iter().flatten().flatten().filter_map(read).collect();
    found.sort_by_key(|(time, _)| Reverse(*time));
    found.into_iter().map(|(_, lineage)| lineage).collect()
}

fn record(folder: &Path, lineage: Lineage) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let file = folder.join(lineage.to_string());
    File::create(&file)?;
    file.ancestors().take(3).try_for_each(|path| File::open(path)?.sync_all())
}
