//! A new password for a principal, from a user who may write to the directory of a running node.
//!
//! That user can read and replace all data of the node anyway, so nothing else is asked. The command leaves a file with
//! the hash. The node removes it, changes the rules, and leaves a file with its answer. A request is valid for
//! [`VALID_FOR`], also if its command has ended: a forgotten one undoes no change that is made after that. The directory
//! holds one request and one answer, so of two commands at the same time one may get no answer.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Holder, LOCK};
use crate::clock::{Clock, milliseconds};
use crate::domain::command::{ChangeSecurity, Command};
use crate::domain::limits::PASSWORD_BYTES_MAX;
use crate::domain::node::feature_level::FeatureLevel;
use crate::domain::outcome::{Outcome, Rejection};
use crate::domain::security::script::{Password, Script, Statement};
use crate::entropy::{self, NoRandomness};
use crate::replication::{Replication, hash_password};
use crate::supervisor::Supervisor;
use crate::telemetry::event;

const REQUEST: &str = "password-request";
const ANSWER: &str = "password-answer";
/// A longer file is no request and no answer.
const FILE_BYTES_MAX: u64 = 16 << 10;

/// Interval at which the node looks for a request, and tries one again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the command looks for the answer.
const ANSWER_INTERVAL: Duration = Duration::from_millis(50);
/// No attempt begins later than this after the request.
const VALID_FOR: Duration = Duration::from_secs(10);
/// Time limit of each of the two steps of an attempt: the read of the rules, and their change.
const STEP_PATIENCE: Duration = Duration::from_secs(4);

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    /// Not zero; the rules take a change with this identifier once.
    id: u64,
    principal: String,
    hash: String,
    /// Wall time of the machine at which the request expires.
    until_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Answer {
    id: u64,
    refusal: Option<String>,
}

/// A password was not set through a node's directory.
#[derive(Debug, thiserror::Error)]
pub enum PasswordRequestError {
    #[error("a password has at most {} bytes, and this one has {bytes}", PASSWORD_BYTES_MAX)]
    TooLong { bytes: usize },
    #[error("{} is not the directory of a running node; start the node first", dir.display())]
    NoNode { dir: PathBuf },
    #[error("cannot use {}; run this as the user of the node", dir.display())]
    File { dir: PathBuf, source: io::Error },
    #[error(transparent)]
    Random(#[from] NoRandomness),
    #[error("{0}")]
    Refused(String),
    #[error(
        "the node of {} does not answer: it does not serve yet, has no space, or is of an older version; see its log",
        dir.display()
    )]
    NoAnswer { dir: PathBuf },
}

/// Has the node that runs on `dir` set the password of a principal, and waits for its answer. Blocks on the disk.
///
/// # Errors
/// [`PasswordRequestError`].
pub async fn request_password(
    dir: &Path,
    principal: &str,
    password: &str,
) -> Result<(), PasswordRequestError> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(PasswordRequestError::TooLong { bytes: password.len() });
    }
    let unusable = |source: io::Error| PasswordRequestError::File { dir: dir.to_owned(), source };
    match File::open(dir.join(LOCK)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return Err(unusable(error));
        }
        _ if Holder::of(dir).is_none() => {
            return Err(PasswordRequestError::NoNode { dir: dir.to_owned() });
        }
        _ => {}
    }
    let hash = hash_password(password).ok_or(NoRandomness)?;
    let id = entropy::number()?.max(1);
    let clock = Clock::system();
    let until_ms = clock.wall_ms().saturating_add(milliseconds(VALID_FOR));
    let request = Request { id, principal: principal.to_owned(), hash, until_ms };
    leave(dir, REQUEST, &request).map_err(unusable)?;
    let give_up = clock.now() + VALID_FOR + 2 * STEP_PATIENCE + POLL_INTERVAL;
    while clock.now() < give_up {
        tokio::time::sleep(ANSWER_INTERVAL).await;
        if let Some(answer) = take::<Answer>(dir, ANSWER).filter(|answer| answer.id == id) {
            return answer.refusal.map(PasswordRequestError::Refused).map_or(Ok(()), Err);
        }
    }
    // It has expired, so the node would ignore it.
    let _taken = fs::remove_file(dir.join(REQUEST));
    Err(PasswordRequestError::NoAnswer { dir: dir.to_owned() })
}

/// Answers the requests in `dir` until the node stops.
pub(in crate::node) fn spawn_password_requests(
    replication: &Replication,
    dir: &Path,
    supervisor: &Supervisor,
    clock: Clock,
) {
    let requests = Requests {
        replication: replication.clone(),
        dir: dir.to_owned(),
        supervisor: supervisor.clone(),
        clock,
    };
    let mut stop = supervisor.stop_signal();
    supervisor.spawn("password requests", async move {
        tokio::select! {
            () = stop.stopped() => {}
            () = requests.run() => {}
        }
    });
}

struct Requests {
    replication: Replication,
    dir: PathBuf,
    supervisor: Supervisor,
    clock: Clock,
}

/// Why an attempt has failed.
enum Failed {
    Transient(String),
    Permanent(String),
}

impl Requests {
    async fn run(self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let dir = self.dir.clone();
            let taking = move || take::<Request>(&dir, REQUEST);
            let Ok(Some(request)) = self.supervisor.blocking("password request", taking).await
            else {
                continue;
            };
            let refusal = self.carry_out(&request).await.err();
            tracing::warn!(
                event = event::PASSWORD_REQUESTED,
                principal = request.principal,
                refusal,
                "a new password was requested through the node's directory"
            );
            let (dir, answer) = (self.dir.clone(), Answer { id: request.id, refusal });
            let leaving = move || leave(&dir, ANSWER, &answer);
            // The command reports a missing answer, and the line above has the result.
            let _unanswered = self.supervisor.blocking("password answer", leaving).await;
        }
    }

    async fn carry_out(&self, request: &Request) -> Result<(), String> {
        let mut refusal = "the request had expired when the node found it".to_owned();
        while self.clock.wall_ms() < request.until_ms {
            match self.attempt(request).await {
                Ok(()) => return Ok(()),
                Err(Failed::Permanent(reason)) => return Err(reason),
                Err(Failed::Transient(reason)) => {
                    refusal = format!("the cluster has not confirmed the new password: {reason}");
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(refusal)
    }

    async fn attempt(&self, request: &Request) -> Result<(), Failed> {
        let read = self.replication.read_index(STEP_PATIENCE).await;
        read.map_err(|error| Failed::Transient(error.to_string()))?;
        let command = self.command(request).map_err(Failed::Permanent)?;
        match self.replication.propose(&command, STEP_PATIENCE).await {
            Ok((Outcome::Rejected(rejection @ Rejection::ConfigurationConflict), _)) => {
                Err(Failed::Transient(rejection.to_string()))
            }
            Ok((Outcome::Rejected(rejection), _)) => Err(Failed::Permanent(rejection.to_string())),
            Ok(_) => Ok(()),
            Err(error) => Err(Failed::Transient(error.to_string())),
        }
    }

    /// The change as the principal itself would make it, or the reason why the present rules refuse it.
    fn command(&self, request: &Request) -> Result<Command, String> {
        let view = self.replication.view();
        let (configuration, principal) = (view.configuration(), &request.principal);
        if configuration.feature_level() < FeatureLevel::SECURITY {
            let level = FeatureLevel::SECURITY.0;
            return Err(format!("the cluster needs feature level {level} for this; upgrade it"));
        }
        let password = Password::Hash(request.hash.clone());
        let script = Statement::SetPassword { name: principal.clone(), password }.to_string();
        let security = configuration.security();
        Script::parse(&script)
            .and_then(|script| security.store().changed(&script, principal))
            .map_err(|error| error.problem.to_string())?;
        Ok(Command::ChangeSecurity(ChangeSecurity {
            id: request.id,
            expected: security.version(),
            replaces: false,
            principal: principal.clone(),
            address: format!("node {}", self.replication.member().name),
            script,
            asked_by: None,
        }))
    }
}

/// The user of the node.
fn owner(dir: &Path) -> io::Result<u32> {
    Ok(fs::metadata(dir.join(LOCK))?.uid())
}

/// Writes a file that only the user of the node can read, also if root writes it. A reader never sees half of it.
fn leave(dir: &Path, name: &str, content: &impl Serialize) -> io::Result<()> {
    let next = dir.join(format!("{name}.{}", std::process::id()));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&next)?;
    let left = owner(dir)
        .and_then(|owner| fchown(&file, Some(owner), None))
        .and_then(|()| file.write_all(&serde_json::to_vec(content)?))
        .and_then(|()| fs::rename(&next, dir.join(name)));
    if left.is_err() {
        // The first error is the one to report.
        let _left = fs::remove_file(&next);
    }
    left
}

/// Reads and removes a file of the node's user. Others can create files and links too where the node's directory is a
/// shared one, such as `/tmp`.
fn take<T: DeserializeOwned>(dir: &Path, name: &str) -> Option<T> {
    let path = dir.join(name);
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(&path, flags, Mode::empty()).ok()?);
    let found = file.metadata().ok()?;
    if !found.is_file() || found.nlink() != 1 || found.uid() != owner(dir).ok()? {
        return None;
    }
    fs::remove_file(&path).ok()?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    serde_json::from_slice(&bytes).ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    fn directory() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join(LOCK)).unwrap();
        dir
    }

    #[test]
    fn a_file_is_private_and_is_taken_once() {
        let dir = directory();
        leave(dir.path(), REQUEST, &7).unwrap();
        assert_eq!(fs::metadata(dir.path().join(REQUEST)).unwrap().mode() & 0o777, 0o600);
        assert_eq!(take(dir.path(), REQUEST), Some(7));
        assert_eq!(take::<u8>(dir.path(), REQUEST), None);
    }

    #[test]
    fn links_and_files_of_other_users_are_not_taken() {
        let dir = directory();
        let (path, other) = (dir.path().join(REQUEST), dir.path().join("other"));
        fs::write(&other, "7").unwrap();
        symlink(&other, &path).unwrap();
        assert_eq!(take::<u8>(dir.path(), REQUEST), None);
        fs::remove_file(&path).unwrap();
        fs::hard_link(&other, &path).unwrap();
        assert_eq!(take::<u8>(dir.path(), REQUEST), None);
        fs::remove_file(&other).unwrap();
        // Only root can give a file away.
        if chown(&path, Some(owner(dir.path()).unwrap() + 1), None).is_ok() {
            assert_eq!(take::<u8>(dir.path(), REQUEST), None);
        }
    }
}
