//! The lock on a node's directory, and the files in it that describe the running process.

pub(super) mod commit_request;
pub(super) mod password_request;
mod platform;
mod socket;

use std::fmt;
use std::fs::{File, Metadata, Permissions, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::Disk as _;
use quorate_storage::disk::{RealDisk, is_full};

use super::{ListenAddresses, NodeError, file_error};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{Exit, ExitCode, Supervisor};
use quorate_runtime::telemetry::{event, metrics};

/// How long to wait for a directory that another process holds, and the interval of the attempts.
const LOCK_PATIENCE: Duration = Duration::from_secs(3);
const LOCK_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which writing a file is retried when the disk has no space.
const NOTE_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which the node checks that its directory is still in place.
const WATCH_EVERY: Duration = Duration::from_millis(500);

/// Prefixes of the names of a node's files.
const OWN: [&str; 14] = [
    "committed",
    "former",
    "identity",
    "index",
    "local",
    "lock",
    "log",
    "peers",
    "pid",
    "ports",
    "quarantine",
    "remotes",
    "snapshots",
    "tls",
];
/// The prefixes of those files that hold values, password hashes or keys.
const CONFIDENTIAL: [&str; 7] =
    ["committed", "identity", "local", "log", "quarantine", "snapshots", "tls"];
/// Permission bit of a folder shared by all users, such as `/tmp`.
const STICKY: u32 = 0o1000;
/// Permissions of everyone but the owner.
const OTHERS: u32 = 0o077;
/// Permissions of users who are neither the owner nor in the group.
const EVERYONE: u32 = 0o007;

const LOCK: &str = "lock";
const PROCESS: &str = "pid";
const PORTS: &str = "ports.json";

/// The node's directory, held by this process alone as long as the lock exists.
#[derive(Debug)]
pub(super) struct LockedDirectory {
    dir: PathBuf,
    lock: Arc<File>,
}

/// The process that runs on a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    /// Its process id, if it has written it.
    pub process: Option<u32>,
}

impl Holder {
    /// The process that runs on this directory now, if any.
    #[must_use]
    pub fn of(dir: &Path) -> Option<Self> {
        let lock = File::open(dir.join(LOCK)).ok()?;
        matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)).then(|| Self::noted(dir))
    }

    fn noted(dir: &Path) -> Self {
        let text = std::fs::read_to_string(dir.join(PROCESS)).ok();
        Self { process: text.and_then(|text| text.trim().parse().ok()) }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.process {
            Some(process) => write!(formatter, "process {process}"),
            None => formatter.write_str("another process"),
        }
    }
}

impl LockedDirectory {
    /// Locks the directory. A process that was killed a moment ago may still hold it: the call
    /// waits up to [`LOCK_PATIENCE`].
    pub(super) async fn take(dir: &Path, clock: Clock) -> Result<Self, NodeError> {
        // Its name has to be durable, or everything in it would be lost.
        RealDisk.create_dir(dir).map_err(|source| match std::fs::read_link(dir) {
            // The system reports such a link as an existing file.
            Ok(target) if !dir.exists() => NodeError::LinkToNowhere { dir: dir.to_owned(), target },
            _ => file_error(dir, source),
        })?;
        crate::offline::refuse_unfinished_restore(dir)?;
        let path = dir.join(LOCK);
        let user = rustix::process::geteuid().as_raw();
        let lock = File::create(&path).map_err(|source| lock_error(dir, user, source))?;
        let give_up = clock.now() + LOCK_PATIENCE;
        loop {
            match lock.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) if clock.now() < give_up => {
                    tokio::time::sleep(LOCK_INTERVAL).await;
                }
                Err(TryLockError::WouldBlock) => {
                    let path = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
                    return Err(NodeError::DirectoryInUse {
                        dir: path,
                        holder: Holder::noted(dir),
                    });
                }
                Err(TryLockError::Error(source)) => return Err(file_error(&path, source)),
            }
        }
        let exposed = tighten(dir).and_then(|()| exposed_file(dir));
        if let Some(path) = exposed.map_err(|source| file_error(dir, source))? {
            return Err(NodeError::Exposed { dir: dir.to_owned(), path, user });
        }
        let directory = Self { dir: dir.to_owned(), lock: Arc::new(lock) };
        // Files of a killed process do not describe this one.
        directory.leave();
        Ok(directory)
    }

    /// Stops the node when its directory has been deleted, moved or replaced: what it acknowledged
    /// from then on would be lost with the process.
    pub(super) fn watch(&self, supervisor: &Supervisor) {
        let (path, lock) = (self.dir.join(LOCK), Arc::clone(&self.lock));
        let (dir, ending, mut stop) =
            (self.dir.clone(), supervisor.clone(), supervisor.stop_signal());
        supervisor.spawn("directory watch", async move {
            let gone = async {
                loop {
                    tokio::time::sleep(WATCH_EVERY).await;
                    let (path, lock) = (path.clone(), Arc::clone(&lock));
                    let checking = move || {
                        report_free_space(&path);
                        is_still_there(&path, &lock)
                    };
                    if let Ok(false) = ending.blocking("directory check", checking).await {
                        return;
                    }
                }
            };
            tokio::select! {
                () = stop.stopped() => {}
                () = gone => {
                    let dir = dir.display();
                    ending.request_exit(Exit {
                        code: ExitCode::DAMAGED,
                        reason: format!("{dir} was deleted, moved or replaced while the node was running"),
                    });
                    tracing::error!(event = event::DIRECTORY_GONE, %dir, "the data directory is gone");
                }
            }
        });
    }

    /// `pid`: the process that runs on this directory.
    pub(super) fn note_process(&self, supervisor: &Supervisor) -> Result<(), NodeError> {
        self.note(PROCESS, format!("{}\n", std::process::id()), supervisor)
    }

    /// `ports.json`: the node's addresses, for a node that was to take any free port.
    pub(super) fn write_ports(
        &self,
        listen_addresses: &ListenAddresses,
        serves_browsers: bool,
        supervisor: &Supervisor,
    ) -> Result<(), NodeError> {
        let text = serde_json::json!({
            "client": listen_addresses.client.to_string(),
            "peer": listen_addresses.peer.to_string(),
            "http": listen_addresses.http.to_string(),
            "web": serves_browsers.then(|| listen_addresses.web.to_string()),
        });
        self.note(PORTS, format!("{text}\n"), supervisor)
    }

    /// Writes a file. Failure does not stop the node: on a full disk it is written once there is
    /// space.
    fn note(
        &self,
        name: &'static str,
        text: String,
        supervisor: &Supervisor,
    ) -> Result<(), NodeError> {
        let path = self.dir.join(name);
        match replace(&path, &text) {
            Err(error) if is_full(&error) => {
                tracing::warn!(event = event::DISK_FULL, %error, "no space to write {name}");
                supervisor
                    .spawn_until_stop("notes", async move { replace_in_time(&path, &text).await });
                Ok(())
            }
            Err(error) => {
                let path = path.display();
                tracing::warn!(event = event::NOTE_NOT_WRITTEN, %error, "{path} could not be written");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Removes the files that describe a running process.
    pub(super) fn leave(&self) {
        for name in [PROCESS, PORTS] {
            // A remaining file is replaced by the next start.
            let _left = std::fs::remove_file(self.dir.join(name));
        }
    }
}

/// The error for a lock that `user` cannot create. Names the owner if that is the reason, as after a command run by root.
fn lock_error(dir: &Path, user: u32, source: io::Error) -> NodeError {
    let lock = dir.join(LOCK);
    let of_another = |path: &Path| {
        let owner = std::fs::metadata(path).ok()?.uid();
        let (dir, path) = (dir.to_owned(), path.to_owned());
        (owner != user).then_some(NodeError::OtherOwner { dir, path, owner, user })
    };
    let is_denied = source.kind() == io::ErrorKind::PermissionDenied;
    let named = [dir, lock.as_path()].into_iter().filter(|_| is_denied).find_map(of_another);
    named.unwrap_or_else(|| file_error(&lock, source))
}

/// Reports the free space on the disk of `path`.
fn report_free_space(path: &Path) {
    if let Ok(bytes) = RealDisk.free_bytes(path) {
        metrics::disk_free(bytes);
    }
}

/// Whether the held lock is the file at `path`.
fn is_still_there(path: &Path, lock: &File) -> bool {
    let place = |file: Metadata| (file.dev(), file.ino());
    match (std::fs::metadata(path).map(place), lock.metadata().map(place)) {
        (Ok(found), Ok(held)) => found == held,
        (Err(error), _) => {
            !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
        }
        (Ok(_), Err(_)) => true,
    }
}

/// Removes all permissions on the directory, and on the node's files in it, except the owner's. An
/// earlier version left them readable for everyone. What cannot be changed is left to [`exposed_file`].
fn tighten(dir: &Path) -> io::Result<()> {
    let found = std::fs::metadata(dir)?;
    // A shared folder: only the node's own files may be changed.
    let is_shared = found.mode() & STICKY != 0 || dir.canonicalize()?.parent().is_none();
    if !is_shared {
        let _of_another_owner = narrow(dir, &found);
    }
    for path in entries_named(dir, &OWN)? {
        let _of_another_owner = narrow_all(&path);
    }
    Ok(())
}

/// A file or folder with values, password hashes or keys that every user of the machine can reach.
fn exposed_file(dir: &Path) -> io::Result<Option<PathBuf>> {
    let is_open = |found: Metadata| !found.is_symlink() && found.mode() & EVERYONE != 0;
    if !is_open(std::fs::metadata(dir)?) {
        return Ok(None);
    }
    let mut paths = entries_named(dir, &CONFIDENTIAL)?.into_iter();
    Ok(paths.find(|path| std::fs::symlink_metadata(path).is_ok_and(is_open)))
}

fn entries_named(dir: &Path, prefixes: &[&str]) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if prefixes.iter().any(|it| entry.file_name().to_string_lossy().starts_with(it)) {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

/// A file, or a folder with its content. Links are not changed.
fn narrow_all(path: &Path) -> io::Result<()> {
    let found = std::fs::symlink_metadata(path)?;
    if found.is_dir() {
        narrow(path, &found)?;
        for entry in std::fs::read_dir(path)? {
            narrow_all(&entry?.path())?;
        }
    } else if found.is_file() {
        narrow(path, &found)?;
    }
    Ok(())
}

fn narrow(path: &Path, found: &Metadata) -> io::Result<()> {
    if found.mode() & OTHERS == 0 {
        return Ok(());
    }
    std::fs::set_permissions(path, Permissions::from_mode(found.mode() & 0o7777 & !OTHERS))
}

/// Replaces a small file atomically: a reader never sees half of it.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let next = path.with_extension("new");
    let written = File::create(&next).and_then(|mut file| file.write_all(text.as_bytes()));
    let replaced = written.and_then(|()| std::fs::rename(&next, path));
    if replaced.is_err() {
        // Half a file is useless.
        let _left = std::fs::remove_file(&next);
    }
    replaced
}

async fn replace_in_time(path: &Path, text: &str) {
    loop {
        tokio::time::sleep(NOTE_INTERVAL).await;
        match replace(path, text) {
            Ok(()) => return,
            Err(error) if is_full(&error) => {}
            Err(error) => {
                let path = path.display();
                tracing::warn!(event = event::NOTE_NOT_WRITTEN, %error, "{path} could not be written");
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_directory_is_held_by_one_process_and_says_which() {
        let dir = tempfile::tempdir().unwrap();
        let supervisor = Supervisor::new("test");
        let held = LockedDirectory::take(dir.path(), Clock::system()).await.unwrap();
        held.note_process(&supervisor).unwrap();
        let pid = std::fs::read_to_string(dir.path().join("pid")).unwrap();
        assert_eq!(pid.trim(), std::process::id().to_string());
        let second = LockedDirectory::take(dir.path(), Clock::system()).await;
        let Err(error @ NodeError::DirectoryInUse { .. }) = second else { panic!("{second:?}") };
        let (path, process) = (dir.path().display(), std::process::id());
        assert_eq!(
            error.to_string(),
            format!("the directory {path} is in use by process {process}")
        );
        assert_eq!(Holder::of(dir.path()), Some(Holder { process: Some(process) }));
        assert!(dir.path().join("pid").exists(), "the running process's file");
        held.leave();
        assert!(!dir.path().join("pid").exists());
        drop(held);
        assert_eq!(Holder::of(dir.path()), None);
        LockedDirectory::take(dir.path(), Clock::system()).await.unwrap();
    }

    #[tokio::test]
    async fn no_other_user_may_read_what_a_node_keeps() {
        let above = tempfile::tempdir().unwrap();
        let dir = above.path().join("n1");
        std::fs::create_dir_all(dir.join("log")).unwrap();
        std::fs::write(dir.join("log/1.seg"), "secret").unwrap();
        std::fs::write(dir.join("node.toml"), "the operator's").unwrap();
        let set = |name: &str, mode| {
            std::fs::set_permissions(dir.join(name), Permissions::from_mode(mode)).unwrap();
        };
        let mode = |name: &str| std::fs::metadata(dir.join(name)).unwrap().mode() & 0o7777;
        for (name, given) in
            [("", 0o755), ("log", 0o755), ("log/1.seg", 0o644), ("node.toml", 0o644)]
        {
            set(name, given);
        }
        assert_eq!(exposed_file(&dir).unwrap(), Some(dir.join("log")));
        let _held = LockedDirectory::take(&dir, Clock::system()).await.unwrap();
        let names = ["", "log", "log/1.seg", "lock", "node.toml"];
        assert_eq!(names.map(mode), [0o700, 0o700, 0o600, 0o600, 0o644]);
        set("", 0o1777);
        drop(_held);
        let _held = LockedDirectory::take(&dir, Clock::system()).await.unwrap();
        assert_eq!(mode(""), 0o1777, "a shared folder is not changed");
    }

    #[test]
    fn the_owner_of_a_directory_that_cannot_be_locked_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let (path, owner) = (dir.path().display(), dir.path().metadata().unwrap().uid());
        let text =
            |user, kind: io::ErrorKind| lock_error(dir.path(), user, kind.into()).to_string();
        let user = owner + 1;
        assert_eq!(
            text(user, io::ErrorKind::PermissionDenied),
            format!(
                "{path} belongs to user {owner}, and the node runs as user {user}; start the node \
                 as the owner, or run `chown -R {user} {path}` as root"
            )
        );
        let other = format!("{path}/lock cannot be used");
        assert_eq!(text(owner, io::ErrorKind::PermissionDenied), other);
        assert_eq!(text(user, io::ErrorKind::ReadOnlyFilesystem), other);
    }

    #[tokio::test]
    async fn a_link_to_nowhere_is_named() {
        let above = tempfile::tempdir().unwrap();
        let dir = above.path().join("data");
        std::os::unix::fs::symlink("nowhere/else", &dir).unwrap();
        let error = LockedDirectory::take(&dir, Clock::system()).await.unwrap_err();
        let expected = format!("{} is a link to nowhere/else, which does not exist", dir.display());
        assert_eq!(error.to_string(), expected);
    }

    #[tokio::test]
    async fn a_node_whose_directory_is_gone_exits() {
        for replaced in [false, true] {
            let above = tempfile::tempdir().unwrap();
            let dir = above.path().join("n1");
            let supervisor = Supervisor::new("test");
            let held = LockedDirectory::take(&dir, Clock::system()).await.unwrap();
            held.watch(&supervisor);
            tokio::time::sleep(2 * WATCH_EVERY).await;
            assert_eq!(supervisor.exit(), None);
            std::fs::rename(&dir, above.path().join("elsewhere")).unwrap();
            if replaced {
                std::fs::create_dir(&dir).unwrap();
                std::fs::write(dir.join(LOCK), "").unwrap();
            }
            let exit = supervisor.exit_requested();
            let exit = tokio::time::timeout(Duration::from_secs(60), exit).await.unwrap();
            assert_eq!(exit.code, ExitCode::DAMAGED);
            supervisor.stop(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test]
    async fn files_of_a_killed_process_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        for name in [PROCESS, PORTS] {
            std::fs::write(dir.path().join(name), "1").unwrap();
        }
        let _held = LockedDirectory::take(dir.path(), Clock::system()).await.unwrap();
        assert!(!dir.path().join(PROCESS).exists() && !dir.path().join(PORTS).exists());
    }

    #[tokio::test]
    async fn ports_are_reported_as_json() {
        let dir = tempfile::tempdir().unwrap();
        let held = LockedDirectory::take(dir.path(), Clock::system()).await.unwrap();
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let [client, peer, http, web] = [1, 2, 3, 4].map(address);
        let listen_addresses = ListenAddresses { client, peer, http, web };
        for (serves_browsers, web) in [(true, Some("127.0.0.1:4")), (false, None)] {
            let supervisor = Supervisor::new("test");
            held.write_ports(&listen_addresses, serves_browsers, &supervisor).unwrap();
            let text = std::fs::read_to_string(dir.path().join("ports.json")).unwrap();
            let json: serde_json::Value = serde_json::from_str(&text).unwrap();
            assert_eq!(json["client"], "127.0.0.1:1");
            assert_eq!(json["http"], "127.0.0.1:3");
            assert_eq!(json["web"].as_str(), web);
        }
    }

    #[tokio::test]
    async fn a_file_that_cannot_be_written_does_not_stop_a_node() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("pid/in the way")).unwrap();
        let held = LockedDirectory::take(dir.path(), Clock::system()).await.unwrap();
        held.note_process(&Supervisor::new("test")).unwrap();
    }
}
