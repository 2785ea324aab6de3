//! `quorate node`: commands for a node that runs on this machine.

mod safe_stop;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Subcommand;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use self::safe_stop::{Waited, is_inquorate, status_of};
use crate::{Holder, PasswordRequestError, request_password};
use quorate_cli::failure::Failure;
use quorate_cli::security::admin::new_password;
use quorate_cli::{output, runtime};
use quorate_runtime::clock::Clock;
use quorate_runtime::config::parse_duration;
use quorate_runtime::supervisor::ExitCode;

use quorate_cli::nodes::local_cluster::page_of;

/// How long a node may take to say that it is drained. It first lets running jobs finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Move a node's clients and its leadership to other nodes.
    ///
    /// The node continues to replicate and vote. It serves clients again after a restart.
    Drain {
        /// The node's data directory.
        dir: PathBuf,
        /// Drain the node even if no other node serves clients.
        #[arg(long)]
        force: bool,
        /// Before draining, wait until the cluster can keep its quorum without the node. If the wait exceeds this duration,
        /// such as 120s, drain the node anyway and print a warning.
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        wait_safe: Option<Duration>,
    },
    /// Make a node reload its certificate, key and CA certificates now.
    ///
    /// A node also reloads changed files automatically within ten seconds.
    Reload {
        /// The node's data directory.
        dir: PathBuf,
    },
    /// Reset a lost password for the whole cluster, without credentials.
    ///
    /// Run this command as root or as the operating system user that the node runs as. The node must be running. The new
    /// password is read as one line from a file or from standard input.
    Password {
        /// The node's data directory.
        dir: PathBuf,
        /// The principal whose password is replaced.
        #[arg(long, default_value = "admin")]
        principal: String,
        /// Read the new password from this file instead of standard input.
        #[arg(long)]
        file: Option<PathBuf>,
    },
}

pub fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    match &arguments.command {
        Subcommands::Drain { dir, force, wait_safe } => {
            // Before its start has ended it has no clients to move, and would ignore them for ever.
            let http = http_of(dir)?;
            if let Some(patience) = *wait_safe {
                let is_running = || Holder::of(dir).is_some();
                let waited = runtime::block_on(safe_stop::wait(http, patience, is_running))?;
                anyhow::ensure!(waited != Waited::Stopped, not_running(dir));
            }
            if !force && !runtime::block_on(others_serve(http))? {
                let text = "no other node serves clients; use --force to drain this node anyway";
                return Err(Failure::with(ExitCode::FAILED, text.to_owned()));
            }
            signal(dir, Signal::USR1)?;
            runtime::block_on(drained(http))??;
            output::line(format!("{} is drained: it serves no clients", dir.display()));
        }
        Subcommands::Reload { dir } => {
            signal(dir, Signal::HUP)?;
            output::line(format!(
                "{} reads its certificates; its log shows Q-510 if it accepts a new certificate, or Q-511 if it refuses it",
                dir.display()
            ));
        }
        Subcommands::Password { dir, principal, file } => {
            let password = new_password(file.as_deref())?;
            runtime::block_on(request_password(dir, principal, &password))?.map_err(|error| {
                let code = match error {
                    PasswordRequestError::TooLong { .. } => ExitCode::USAGE,
                    PasswordRequestError::NoAnswer { .. } => ExitCode::TIMED_OUT,
                    _ => ExitCode::FAILED,
                };
                Failure::with(code, format!("{:#}", anyhow::Error::from(error)))
            })?;
            output::line(format!("{principal} has a new password"));
        }
    }
    Ok(ExitCode::DONE)
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("specify a number and a unit, such as 120s or 2m")
}

fn not_running(dir: &Path) -> String {
    format!("{} is not the directory of a running node", dir.display())
}

/// Sends a signal to the process that runs on a directory.
fn signal(dir: &Path, signal: Signal) -> anyhow::Result<()> {
    let process = Holder::of(dir).and_then(|holder| holder.process);
    let pid = process.and_then(|id| Pid::from_raw(id.cast_signed()));
    let pid = pid.with_context(|| not_running(dir))?;
    kill_process(pid, signal).with_context(|| format!("cannot send a signal to process {pid}"))
}

/// The address of the console of a node that serves.
fn http_of(dir: &Path) -> anyhow::Result<SocketAddr> {
    let path = dir.join("ports.json");
    let ports = std::fs::read(&path).with_context(|| match Holder::of(dir) {
        Some(_) => format!(
            "cannot read {}; the node is still starting, or its disk is full",
            path.display()
        ),
        None => not_running(dir),
    })?;
    let ports: Value = serde_json::from_slice(&ports).context("ports.json is not readable")?;
    let http = ports.get("http").and_then(Value::as_str).unwrap_or_default();
    http.parse().context("ports.json has no http address")
}

/// Whether another node than this one is ready, as far as this one knows.
async fn others_serve(http: SocketAddr) -> bool {
    let status = status_of(http).await;
    let nodes = status.get("nodes").and_then(Value::as_array).into_iter().flatten();
    let own = http.to_string();
    nodes
        .filter(|node| node.get("http").and_then(Value::as_str) != Some(&own))
        .any(|node| node.get("state").and_then(Value::as_str) == Some("ready"))
}

/// Waits until the node says that it serves no clients.
async fn drained(http: SocketAddr) -> anyhow::Result<()> {
    let clock = Clock::system();
    let give_up = clock.now() + DRAIN_TIMEOUT;
    loop {
        let ready = page_of(http, "/ready").await.unwrap_or_default();
        // Without a quorum it reports only that. It closes its connections all the same, and stays drained afterwards.
        if ready.contains("no: drained") || is_inquorate(http).await {
            return Ok(());
        }
        if clock.now() >= give_up {
            let seconds = DRAIN_TIMEOUT.as_secs();
            let answer = ready.lines().last().unwrap_or("nothing");
            let text = format!("not drained after {seconds} s; http://{http}/ready says: {answer}");
            return Err(Failure::with(ExitCode::TIMED_OUT, text));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
