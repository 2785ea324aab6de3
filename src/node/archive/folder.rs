//! What a store in a directory needs beyond the library: private permissions, and the removal of unfinished files.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use super::name::{HistoryId, ObjectName};

/// An unfinished file that has not changed for this long belongs to no running upload.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// Creates a folder and its missing parents, durably and for the owner only.
pub(super) fn create(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let path = std::path::absolute(path)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
    // A folder that cannot be opened was not created here.
    let parents = path.ancestors().skip(1).map_while(|parent| File::open(parent).ok());
    // Some file systems cannot flush a folder.
    let is_fault = |error: &io::Error| error.kind() != io::ErrorKind::InvalidInput;
    parents.filter_map(|parent| parent.sync_all().err()).find(is_fault).map_or(Ok(()), Err)
}

/// Keeps a file private when it is copied elsewhere. In the store, its folder protects it.
pub(super) fn make_private(file: &Path) {
    // Some network file systems have no permissions for single files.
    let _unsupported = fs::set_permissions(file, Permissions::from_mode(0o600));
}

/// Removes what killed uploads of this history have left. The library writes to `NAME#NUMBER`, and does not list such files.
pub(super) fn remove_unfinished(root: &Path, history: HistoryId, now_ms: u64) -> io::Result<()> {
    let limit = UNIX_EPOCH + Duration::from_millis(now_ms).saturating_sub(ABANDONED_AFTER);
    for file in fs::read_dir(root.join(history.to_string()))? {
        let file = file?;
        if let Some((name, number)) = file.file_name().to_string_lossy().split_once('#')
            && number.parse::<u64>().is_ok()
            && ObjectName::parse(history, name).is_some()
            && file.metadata().and_then(|found| found.modified()).is_ok_and(|time| time < limit)
        {
            fs::remove_file(file.path())?;
        }
    }
    Ok(())
}
