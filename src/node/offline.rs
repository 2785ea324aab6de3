//! What the command line does with a node's directory while no node needs to run on it.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::Disk;
use quorate_storage::MemberLoss;
use quorate_storage::disk::RealDisk;
use rustix::fs::{CWD, Dir, FileType, Gid, Mode, OFlags, Uid};

use super::NodeError;
use super::directory::LockedDirectory;
use crate::archive::{HistoryId, Origin};
use quorate_domain::id::{ClusterId, Lineage};
use quorate_domain::machine::Machine;
use quorate_domain::node::name::NodeName;
pub use quorate_replication::log_state::{Explained, LogDifference, OfflineError, Subject};
use quorate_replication::{self as replication, BackupState, log_state};
pub use quorate_replication::{AcceptedLoss, Backup, BackupError};
use quorate_runtime::clock::Clock;

pub(crate) fn disk() -> Arc<dyn Disk> {
    Arc::new(RealDisk)
}

/// Makes a stopped single node with a damaged log startable without the lost entries; see [`quorate
/// log repair`](quorate_cli). `None` when nothing is damaged. With `dry_run` nothing is written.
///
/// # Errors
/// [`NodeError::DirectoryInUse`] while a process runs on it, [`NodeError::Loss`] when there is
/// nothing to continue from, or another node to repair it from.
pub async fn accept_loss(dir: &Path, dry_run: bool) -> Result<Option<AcceptedLoss>, NodeError> {
    let directory = LockedDirectory::take(dir, Clock::system()).await?;
    let accepted = replication::accept_loss(&disk(), dir, dry_run);
    directory.leave();
    Ok(accepted?)
}

/// Clears what is in doubt at the end of a stopped node's log, if no other voter could know it. Returns whether there
/// was anything. With `dry_run` nothing is written.
///
/// # Errors
/// As [`accept_loss`].
pub async fn clear_doubts(dir: &Path, dry_run: bool) -> Result<bool, NodeError> {
    let directory = LockedDirectory::take(dir, Clock::system()).await?;
    let cleared = replication::clear_doubts(&disk(), dir, dry_run);
    directory.leave();
    Ok(cleared?)
}

/// Lets a stopped member of a cluster vote although the end of its log is damaged. Returns what is lost, or `None` if the
/// log is not damaged. With `dry_run` nothing is written.
///
/// # Errors
/// As [`accept_loss`].
pub(crate) async fn accept_damaged_end(
    dir: &Path,
    dry_run: bool,
) -> Result<Option<MemberLoss>, NodeError> {
    let directory = LockedDirectory::take(dir, Clock::system()).await?;
    let accepted = replication::accept_damaged_end(&disk(), dir, dry_run);
    directory.leave();
    Ok(accepted?)
}

/// Number of members of the cluster that a directory belongs to, if any. Changes nothing.
#[must_use]
pub fn members(dir: &Path) -> Option<usize> {
    replication::members(&disk(), dir)
}

/// What the log of a node did to one topic or session; see [`log_state::explain`]. Changes nothing.
///
/// # Errors
/// [`OfflineError`].
pub fn explain(
    dir: &Path,
    subject: &Subject,
    each: impl FnMut(Explained) -> bool,
) -> Result<u64, OfflineError> {
    log_state::explain(&disk(), dir, subject, each)
}

/// The replicated state after an entry of a node's log, by default after the newest. Changes nothing.
///
/// # Errors
/// [`OfflineError`].
pub fn state_after(dir: &Path, entry: Option<u64>) -> Result<Machine, OfflineError> {
    log_state::state_after(&disk(), dir, entry)
}

/// The first entry in which the logs of two nodes differ. Changes nothing.
///
/// # Errors
/// [`OfflineError`].
pub fn compare_logs(one: &Path, other: &Path) -> Result<LogDifference, OfflineError> {
    log_state::compare_logs(&disk(), one, other)
}

/// Why there is no backup, or why it was not restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupFileError {
    /// A restore never replaces a node.
    #[error("{} is not empty; specify a new directory", dir.display())]
    NotEmpty { dir: PathBuf },
    /// The state cannot be read or written.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The operating system refused.
    #[error("{} cannot be created", path.display())]
    System {
        /// The file or directory.
        path: PathBuf,
        source: io::Error,
    },
}

/// Where a restored directory is written, inside of the new one, until it is complete.
const PARTIAL: &str = "restoring";
/// The file that makes a directory a node's begins with this.
const IDENTITY: &str = "identity";

/// Creates the directory of the node `name`, the first of a new cluster with the state of a backup. If it is
/// interrupted, the directory is not empty and cannot be restored into again, and a node refuses to start with it.
///
/// If root restores, the files are given to the owner of `dir` or, if that is root, to the owner of the directory above it:
/// a service runs as that user.
///
/// # Errors
/// [`BackupFileError`].
pub async fn restore(file: &Path, dir: &Path, name: &NodeName) -> Result<Backup, BackupFileError> {
    let state = std::fs::File::open(file).and_then(|mut file| BackupState::read(&mut file));
    let state = state.map_err(|source| BackupError::State { file: file.to_owned(), source })?;
    Box::pin(restore_state(state, dir, name)).await
}

/// As [`restore`], with a state that has been read.
pub(crate) async fn restore_state(
    state: BackupState,
    dir: &Path,
    name: &NodeName,
) -> Result<Backup, BackupFileError> {
    let failed = |source| BackupFileError::System { path: dir.to_owned(), source };
    disk().create_dir(dir).map_err(failed)?;
    check_empty(dir)?;
    let partial = dir.join(PARTIAL);
    let history = HistoryId {
        cluster: ClusterId(state.head.cluster_id),
        lineage: Lineage(state.head.lineage),
    };
    let origin = Origin { history: history.to_string(), entry: state.head.index };
    let restored = state.restore(&disk(), &partial, name).await;
    let restored = restored.inspect_err(|_| {
        // Only what this call has written.
        let _left = std::fs::remove_dir_all(&partial);
    })?;
    origin.write(&partial).map_err(failed)?;
    move_up(&partial, dir).map_err(failed)?;
    if rustix::process::geteuid().is_root() {
        give_to_service_user(dir).map_err(failed)?;
    }
    Ok(restored)
}

/// Checks that a directory is empty or does not exist.
pub(crate) fn check_empty(dir: &Path) -> Result<(), BackupFileError> {
    // The root of a new volume has this folder.
    let is_content = |file: &io::Result<std::fs::DirEntry>| {
        !file.as_ref().is_ok_and(|it| it.file_name() == "lost+found")
    };
    match std::fs::read_dir(dir).map(|files| files.filter(is_content).count()) {
        Ok(1..) => Err(BackupFileError::NotEmpty { dir: dir.to_owned() }),
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(BackupFileError::System { path: dir.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Whether a directory is a node's data directory.
pub(crate) fn has_identity(dir: &Path) -> bool {
    let mut entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with(IDENTITY))
}

/// A node would take the directory of an unfinished restore for an empty one, and might create an empty cluster.
pub(crate) fn refuse_unfinished_restore(dir: &Path) -> Result<(), NodeError> {
    if !dir.join(PARTIAL).exists() || has_identity(dir) {
        return Ok(());
    }
    let cause = "`quorate restore` has not finished; if it was interrupted, empty the directory and run it again";
    Err(NodeError::File { path: dir.to_owned(), source: io::Error::other(cause) })
}

/// Gives the files in a directory to its owner or, if that is root, to the owner of the directory above it.
fn give_to_service_user(dir: &Path) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let folder = rustix::fs::openat(CWD, dir, flags, Mode::empty())?;
    // By the open folder: its owner can replace the path meanwhile.
    let above = rustix::fs::openat(&folder, "..", flags, Mode::empty())?;
    for candidate in [folder.try_clone()?, above] {
        let found = std::fs::File::from(candidate).metadata()?;
        if found.uid() != 0 {
            return give(folder.as_fd(), Uid::from_raw(found.uid()), Gid::from_raw(found.gid()));
        }
    }
    Ok(())
}

/// Changes the owner of a folder, and of its content before it. It follows no link, and skips files with a second name: the new
/// owner may be able to create both, to a file of the system.
fn give(folder: BorrowedFd<'_>, user: Uid, group: Gid) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let opened = rustix::fs::openat(folder, name, flags, Mode::empty())?;
        let found = rustix::fs::fstat(&opened)?;
        if FileType::from_raw_mode(found.st_mode) == FileType::Directory {
            give(opened.as_fd(), user, group)?;
        } else if found.st_nlink == 1 {
            rustix::fs::fchown(&opened, Some(user), Some(group))?;
        }
    }
    Ok(rustix::fs::fchown(folder, Some(user), Some(group))?)
}

/// Moves everything in a folder into the one around it, the identity last: without it a node refuses the
/// rest.
fn move_up(from: &Path, to: &Path) -> io::Result<()> {
    let names = std::fs::read_dir(from)?.map(|entry| Ok(entry?.file_name()));
    let names: Vec<_> = names.collect::<io::Result<_>>()?;
    let is_identity = |name: &std::ffi::OsString| name.to_string_lossy().starts_with(IDENTITY);
    let (last, first): (Vec<_>, Vec<_>) = names.into_iter().partition(is_identity);
    for names in [first, last] {
        for name in names {
            std::fs::rename(from.join(&name), to.join(&name))?;
        }
        disk().sync_dir(to)?;
    }
    std::fs::remove_dir(from)
}
