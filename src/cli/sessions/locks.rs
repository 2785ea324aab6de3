//! `quorate locks`: shows the locks that sessions hold, and runs programs under one.

use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::pin::Pin;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use anyhow::Context as _;
use clap::Subcommand;
use rustix::process::{Pid, getppid, setsid};

use super::failure::Failure;
use super::lease::{Lapse, lapses};
use super::process_group::ProcessGroup;
use super::watchdog::{self, GuardedGroup, Watchdog};
use super::{list, output, runtime};
use crate::output::Listing;
use crate::profile::ProfileArguments;
use quorate_client::{Client, ListedLock, LockScope, SessionLock};
use quorate_runtime::supervisor::{ExitCode, Supervisor};

/// Others wait for the lock of a command that was killed.
const SILENCE: Duration = Duration::from_secs(5);
/// How long a command whose lease has ended tries to release the lock.
const RELEASE_PATIENCE: Duration = Duration::from_secs(3);
/// The exit code of a command that was interrupted while it waited, as a shell gives it.
const INTERRUPTED: ExitCode = ExitCode(130);
const SUSPENDED: &str = "this command was suspended until its lease expired; the program was killed if it was still running";

const LISTING: Listing<ListedLock> = Listing {
    heads: &["lock", "session", "principal", "node", "until", "since", "waiting"],
    object: as_json,
    row,
};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// List the locks with their holders, the log positions at which they were acquired, and the number of waiting
    /// sessions.
    ///
    /// Requires a role such as OPERATOR.
    List {
        /// Print one JSON object per item.
        #[arg(long)]
        json: bool,
    },
    /// Acquire a lock, run a program while holding it, and exit with the program's exit code.
    #[command(
        after_help = "The program receives the lock's name in QUORATE_LOCK and its fencing token in QUORATE_LOCK_SEQUENCE. The \
token is higher for each new holder. `quorate topics set --locked` uses both. QUORATE_LOCK_TOKEN has the token as a 64-bit integer.

Unless an administrator takes the lock away, the program exits before another session acquires the lock. A disconnected client loses its lock when \
--reconnect-timeout expires. If no node responds, the program receives SIGTERM shortly before this timeout, and \
SIGKILL at most 10 s after SIGTERM. Killing `quorate locks run` also kills the program. If `quorate locks run` stays \
suspended for nearly the whole timeout, the program is killed as well. These signals reach the program's whole process group. \
Processes that the program leaves behind in that group are stopped before the lock is released.

A lock named writer:PATH protects topics. While it is held, only updates made under the lock are accepted at \
PATH and below.

  quorate locks run jobs/report -- make report
  quorate locks run writer:plant/7 -- quorate topics set --locked plant/7/state on"
    )]
    Run {
        /// The lock's name, which has the form of a topic path.
        name: String,
        /// Exit with code 1 instead of waiting if another session holds the lock.
        #[arg(long)]
        no_wait: bool,
        /// Exit with code 4 if the lock is not acquired within this many seconds.
        #[arg(long, value_name = "SECONDS", conflicts_with = "no_wait", value_parser = runtime::timeout)]
        timeout: Option<Duration>,
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        program: Vec<String>,
    },
    /// Becomes the program, which ends with the process that holds the lock.
    #[command(hide = true)]
    Become {
        /// The process that holds the lock.
        holder: i32,
        #[arg(last = true, required = true)]
        program: Vec<String>,
    },
    /// Kills the program when its lease ends.
    #[command(hide = true)]
    Watchdog,
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    match &command {
        Subcommands::Become { holder, program } => return Err(become_program(*holder, program)),
        Subcommands::Watchdog => return Ok(watchdog::watch().map(|()| ExitCode::DONE)?),
        Subcommands::List { .. } | Subcommands::Run { .. } => {}
    }
    runtime::block_on(async {
        let mut config = profile.configuration()?;
        config.patience.silence = SILENCE;
        let client = profile.connect_with(config, None).await?;
        let done = match command {
            Subcommands::List { json } => {
                LISTING.print_pages(async |after| client.locks(after).await, json).await
            }
            Subcommands::Run { name, no_wait, timeout, program } => {
                // One for both waits: a signal between them is not lost.
                let mut stop = std::pin::pin!(runtime::stop_signal());
                let acquired = tokio::select! {
                    acquired = acquire(&client, &name, no_wait, timeout) => acquired.map(Some),
                    // The session is closed below, and with it its place among those that wait.
                    () = &mut stop => Ok(None),
                };
                match acquired {
                    Ok(Some(lock)) => run_under(&client, lock, &program, stop).await,
                    Ok(None) => Ok(INTERRUPTED),
                    Err(error) => Err(error),
                }
            }
            // Done above, without a session.
            Subcommands::Become { .. } | Subcommands::Watchdog => Ok(ExitCode::DONE),
        };
        client.close().await;
        done
    })?
}

fn scope(lock: &ListedLock) -> &'static str {
    match lock.scope {
        LockScope::Connection => "disconnected",
        LockScope::Session => "session ends",
    }
}

fn row(lock: &ListedLock) -> Vec<String> {
    let ListedLock { name, sequence, session, principal, node, waiting, .. } = lock;
    vec![
        output::visible(name).into_owned(),
        session.to_string(),
        list::principal(principal),
        node.clone(),
        scope(lock).to_owned(),
        sequence.to_string(),
        waiting.to_string(),
    ]
}

fn as_json(lock: &ListedLock) -> serde_json::Value {
    serde_json::json!({
        "lock": lock.name,
        "session": lock.session.to_string(),
        "principal": lock.principal,
        "node": lock.node,
        "until": scope(lock),
        "sequence": lock.sequence.to_string(),
        "waiting": lock.waiting,
    })
}

async fn acquire(
    client: &Client,
    name: &str,
    no_wait: bool,
    timeout: Option<Duration>,
) -> anyhow::Result<SessionLock> {
    let scope = LockScope::Session;
    if no_wait {
        return client.try_lock(name, scope).await?.ok_or_else(|| {
            Failure::with(ExitCode::FAILED, format!("another session holds the lock {name}"))
        });
    }
    let waits_for = || format!("the lock {name}");
    let waiting = runtime::with_waiting_notes(waits_for, client.lock(name, scope));
    let Some(timeout) = timeout else { return Ok(waiting.await?) };
    let waited = tokio::time::timeout(timeout, waiting).await;
    Ok(waited.map_err(|_| {
        let seconds = timeout.as_secs_f64();
        let text = format!("another session has held the lock {name} for {seconds} s");
        Failure::with(ExitCode::TIMED_OUT, text)
    })??)
}

async fn run_under(
    client: &Client,
    lock: SessionLock,
    program: &[String],
    stop: Pin<&mut impl Future<Output = ()>>,
) -> anyhow::Result<ExitCode> {
    let watchdog = this_program(&["locks", "watchdog"]).and_then(Watchdog::start);
    let mut watchdog = watchdog.context("the watchdog of the program cannot be started")?;
    let child = bound_to_this(program)?
        .env("QUORATE_LOCK", lock.name().as_str())
        .env("QUORATE_LOCK_TOKEN", lock.sequence().0.to_string())
        .env("QUORATE_LOCK_SEQUENCE", lock.sequence().to_string())
        .spawn()
        .map_err(|error| failed(program, &error))?;
    let process = child.id();
    let lapses = lapses(client, &lock, |end| watchdog.allow(process, end));
    let (status, is_lapsed) = supervise(child, lapses, stop).await?;
    let was_suspended = !is_lapsed && watchdog.has_fired();
    drop(watchdog);
    if was_suspended {
        output::note(SUSPENDED);
    }
    // A program that a signal has ended has the code that a shell gives it.
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
    let has_session = client.states().borrow().ended().is_none();
    if has_session && (is_lapsed || was_suspended) {
        // If no node answers, the lock ends with the session.
        let _unanswered = tokio::time::timeout(RELEASE_PATIENCE, lock.release()).await;
    } else if has_session {
        lock.release().await?;
    }
    Ok(ExitCode(u8::try_from(code).unwrap_or(u8::MAX)))
}

/// A command for a subcommand of this program.
fn this_program(arguments: &[&str]) -> io::Result<Command> {
    let mut command = Command::new(quorate_runtime::platform::own_program()?);
    command.args(arguments);
    Ok(command)
}

/// Starts a process group that does not outlive this process.
pub(crate) fn guarded_group() -> io::Result<GuardedGroup> {
    this_program(&["locks", "watchdog"]).and_then(Watchdog::start).map(GuardedGroup::led_by)
}

/// A command for a program that Linux kills when this process ends, however it does.
fn bound_to_this(program: &[String]) -> io::Result<Command> {
    let holder = std::process::id().to_string();
    let mut command = this_program(&["locks", "become", &holder, "--"])?;
    command.args(program);
    Ok(command)
}

/// Replaces this process by a program that is killed when the holder of the lock ends. Gives why that was not possible.
fn become_program(holder: i32, program: &[String]) -> anyhow::Error {
    if let Err(error) = quorate_runtime::platform::end_with_parent() {
        return failed(program, &error);
    }
    if getppid() != Pid::from_raw(holder) {
        // It ended before the signal was set.
        return Failure::with(ExitCode::FAILED, "the holder of the lock has ended");
    }
    // A new session has a process group, and can still read from the terminal, which a background group cannot.
    let _has_own_group = setsid();
    let (file, arguments) = program.split_first().expect("the command line has a program");
    failed(program, &Command::new(file).args(arguments).exec())
}

fn failed(program: &[String], error: &io::Error) -> anyhow::Error {
    let file = program.first().map_or("", String::as_str);
    Failure::with(ExitCode::FAILED, format!("{file}: {error}"))
}

/// Waits for a program and its process group. It gets SIGTERM when this command does, and has ended before another session has the lock: true if
/// that was the reason.
async fn supervise(
    mut child: Child,
    lapses: impl Future<Output = Lapse>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> anyhow::Result<(ExitStatus, bool)> {
    let group = ProcessGroup::of(&child);
    let supervisor = Supervisor::new("locks");
    let mut waiting = std::pin::pin!(async {
        let status = supervisor.blocking("program", move || child.wait()).await;
        group.end_others().await;
        status
    });
    let mut lapses = std::pin::pin!(lapses);
    let mut is_stopped = false;
    let Lapse { reason, grace } = loop {
        tokio::select! {
            biased;
            status = &mut waiting => return Ok((status??, false)),
            () = &mut stop, if !is_stopped => {
                is_stopped = true;
                group.terminate();
            }
            lapse = &mut lapses => break lapse,
        }
    };
    output::note(format!("{reason}: sending SIGTERM to the program"));
    group.terminate();
    if let Ok(status) = tokio::time::timeout(grace, &mut waiting).await {
        return Ok((status??, true));
    }
    output::note(format!(
        "the program did not exit within {} s and is being killed",
        grace.as_secs()
    ));
    group.kill();
    Ok((waiting.await??, true))
}
