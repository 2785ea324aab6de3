//! A new password for a principal, from the user of a running node or from root.
//!
//! Both can read and replace all data of the node anyway, so nothing else is asked. The command sends one line of JSON
//! with the hash to a socket of the node (`socket.rs`), and receives one. The node begins no attempt after the command has
//! ended.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::socket::{self, Listener, is_trusted};
use super::{Holder, LOCK};
use quorate_domain::command::{ChangeSecurity, Command};
use quorate_domain::limits::PASSWORD_BYTES_MAX;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::script::{Password, Script, Statement};
use quorate_replication::{Replication, hash_password};
use quorate_runtime::clock::Clock;
use quorate_runtime::entropy::{self, NoRandomness};
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// A longer line is no request and no answer. Linux passes a program no argument of more than 128 KiB.
const LINE_BYTES_MAX: u64 = 1 << 20;
const PURPOSE: &str = "password";

/// Time that a command has to send its request, and to take the answer. The node serves one command at a time.
const LINE_PATIENCE: Duration = Duration::from_secs(2);
/// Pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// No attempt begins later than this after the request.
const ATTEMPTS_PATIENCE: Duration = Duration::from_secs(10);
/// Time limit of each of the two steps of an attempt: the read of the rules, and their change.
const STEP_PATIENCE: Duration = Duration::from_secs(4);
/// Time that the command waits: enough for all attempts of this request, and of one before it.
const ANSWER_PATIENCE: Duration = Duration::from_secs(40);

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    /// Not zero; the rules take a change with this identifier once.
    id: u64,
    principal: String,
    hash: String,
}

/// The reason if the password is not set.
type Answer = Result<(), String>;

/// A password was not set through a node's directory.
#[derive(Debug, thiserror::Error)]
pub enum PasswordRequestError {
    #[error("a password can have at most {} bytes, but this one has {bytes}", PASSWORD_BYTES_MAX)]
    TooLong { bytes: usize },
    #[error("{} is not the directory of a running node; start the node first", dir.display())]
    NoNode { dir: PathBuf },
    #[error("cannot use {}; run this as the user of the node", dir.display())]
    Denied { dir: PathBuf, source: io::Error },
    #[error(
        "no node is accepting requests for {}: wait until the node has started, which requires a quorum; \
         specify the data directory of one node, such as quorate-dev/n1; if the node runs in a container, \
         run this command there",
        dir.display()
    )]
    NotListening { dir: PathBuf },
    #[error(transparent)]
    Random(#[from] NoRandomness),
    #[error("{0}")]
    Refused(String),
    #[error("the node of {} has not answered; its log says whether the password is set (Q-028)", dir.display())]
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
    let denied = |source| PasswordRequestError::Denied { dir: dir.to_owned(), source };
    let lock = match File::open(dir.join(LOCK)).and_then(|lock| lock.metadata()) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(denied(error)),
        Ok(lock) if Holder::of(dir).is_some() => lock,
        _ => return Err(PasswordRequestError::NoNode { dir: dir.to_owned() }),
    };
    if !is_trusted(rustix::process::geteuid().as_raw(), &lock) {
        return Err(denied(io::ErrorKind::PermissionDenied.into()));
    }
    let hash = hash_password(password).ok_or(NoRandomness)?;
    let request = Request { id: entropy::number()?.max(1), principal: principal.to_owned(), hash };
    let mut stream = socket::connect(PURPOSE, &lock)
        .await
        .ok_or_else(|| PasswordRequestError::NotListening { dir: dir.to_owned() })?;
    let exchange = async {
        send(&mut stream, &request).await.ok()?;
        receive::<Answer>(&mut stream).await
    };
    let answer = timeout(ANSWER_PATIENCE, exchange).await.ok().flatten();
    let answer = answer.ok_or_else(|| PasswordRequestError::NoAnswer { dir: dir.to_owned() })?;
    answer.map_err(PasswordRequestError::Refused)
}

/// Answers the requests for `dir` until the node stops. A node whose socket is taken runs without.
pub(crate) fn spawn_password_requests(
    replication: &Replication,
    dir: &Path,
    supervisor: &Supervisor,
    clock: Clock,
) {
    match Listener::bind(PURPOSE, dir) {
        Ok(listener) => {
            let requests = Requests { listener, replication: replication.clone(), clock };
            supervisor.spawn_until_stop("password requests", requests.run());
        }
        Err(error) => tracing::warn!(
            event = event::PASSWORD_SOCKET_FAILED,
            %error,
            "no socket for `quorate node password`"
        ),
    }
}

struct Requests {
    listener: Listener,
    replication: Replication,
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
            self.serve(self.listener.accept().await).await;
        }
    }

    async fn serve(&self, mut stream: UnixStream) {
        let Ok(Some(request)) = timeout(LINE_PATIENCE, receive::<Request>(&mut stream)).await
        else {
            return;
        };
        let answer = tokio::select! {
            biased;
            _ended = stream.read_u8() => {
                Err("the command has ended; an attempt that had begun may have set the password".to_owned())
            }
            answer = self.carry_out(&request) => answer,
        };
        // An unknown name may be the password in the wrong place, and a refusal may quote it.
        let store = self.replication.view().configuration().security().store().clone();
        let is_known = store.principal(&request.principal).is_some();
        let refusal = answer.as_ref().err().map(String::as_str);
        tracing::warn!(
            event = event::PASSWORD_REQUESTED,
            principal = is_known.then_some(request.principal.as_str()),
            refusal =
                refusal.map(|text| if is_known { text } else { "there is no such principal" }),
            "a new password was requested through the node's data directory"
        );
        // The command reports a missing answer, and the line above has the result.
        let _unanswered = timeout(LINE_PATIENCE, send(&mut stream, &answer)).await;
    }

    async fn carry_out(&self, request: &Request) -> Answer {
        let give_up = self.clock.now() + ATTEMPTS_PATIENCE;
        loop {
            match self.attempt(request).await {
                Ok(()) => return Ok(()),
                Err(Failed::Permanent(reason)) => return Err(reason),
                Err(Failed::Transient(reason)) if self.clock.now() + RETRY_PAUSE > give_up => {
                    return Err(format!(
                        "the cluster has not confirmed the new password: {reason}"
                    ));
                }
                Err(Failed::Transient(_)) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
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

async fn send(stream: &mut UnixStream, content: &(impl Serialize + Sync)) -> io::Result<()> {
    let mut line = serde_json::to_vec(content)?;
    line.push(b'\n');
    stream.write_all(&line).await
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> Option<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_until(b'\n', &mut line).await.ok()?;
    serde_json::from_slice(&line).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_locked_directory_without_a_node_is_refused_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let lock = File::create(dir.path().join(LOCK)).unwrap();
        lock.lock().unwrap();
        let refused = request_password(dir.path(), "admin", "new").await;
        assert!(matches!(refused, Err(PasswordRequestError::NotListening { .. })), "{refused:?}");
    }
}
