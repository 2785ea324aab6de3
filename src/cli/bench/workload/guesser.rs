//! A process that guesses passwords from many addresses while another one measures.
//!
//! It only runs while a processor is idle, so that the handshakes that it computes itself do not delay the measured
//! clients and the nodes on the same machine. Low priority is not enough: such a thread keeps its processor for
//! milliseconds when another one wakes up.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};
use tokio::time::MissedTickBehavior;

use crate::profile::ProfileArguments;
use crate::runtime::end_of_stdin;
use crate::{output, runtime};
use quorate_client::{
    AttemptFailed, Client, ClientConfig, ClientEndpoint, ConnectFailed, ErrorCode, Patience,
};
use quorate_runtime::supervisor::ExitCode;

/// How long a guess waits for its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Guesses that may be unanswered at a time: more than begin within their time limit at the default rate.
const UNANSWERED_MAX: usize = 2_048;
/// The machine's address from which the first of them comes.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Load {
    /// Wrong passwords per minute, across all addresses.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    pub(in crate::bench) per_minute: u32,
    /// The number of loopback addresses that the guesses come from.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(in crate::bench) addresses: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The client profile of the nodes.
    #[arg(long, value_name = "FILE")]
    profile: PathBuf,
    #[command(flatten)]
    load: Load,
}

/// How many guesses had which result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(in crate::bench) struct Guesses {
    /// The node has answered that the password is wrong.
    pub(in crate::bench) wrong: u64,
    /// The node has answered that it does not check the password now.
    pub(in crate::bench) unchecked: u64,
    /// The node has refused the connection.
    pub(in crate::bench) refused: u64,
    /// There was no answer in time.
    pub(in crate::bench) unanswered: u64,
}

impl Guesses {
    /// Counts the result of one guess; none: there was no answer in time.
    fn count(&mut self, failure: Option<&ConnectFailed>) {
        let count = match failure.map(code_of) {
            None => &mut self.unanswered,
            Some(None) => &mut self.refused,
            Some(Some(ErrorCode::BadCredentials)) => &mut self.wrong,
            Some(Some(_)) => &mut self.unchecked,
        };
        *count += 1;
    }
}

/// The node's code, if the connection was accepted and the log-in refused.
#[warn(clippy::wildcard_enum_match_arm)]
fn code_of(failure: &ConnectFailed) -> Option<ErrorCode> {
    match failure {
        ConnectFailed::Refused { code, .. } => Some(*code),
        ConnectFailed::TimedOut { failures } | ConnectFailed::Unreachable { failures } => {
            failures.iter().find_map(AttemptFailed::code)
        }
        ConnectFailed::NoAddress | ConnectFailed::Bind(_) | ConnectFailed::Tls(_) => None,
        _ => None,
    }
}

/// The running process; it ends when this value is dropped.
pub(in crate::bench) struct Guesser {
    process: Child,
}

impl Guesser {
    /// Starts to guess passwords of the nodes in this profile.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub(in crate::bench) fn start(profile: &Path, load: Load) -> anyhow::Result<Self> {
        let program =
            std::env::current_exe().context("cannot find the path of the quorate binary")?;
        let process = Command::new("chrt")
            .args(["--idle", "0"])
            .arg(program)
            .args(["bench", "guesser", "--profile"])
            .arg(profile)
            .args(["--per-minute", &load.per_minute.to_string()])
            .args(["--addresses", &load.addresses.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start chrt, which is part of util-linux")?;
        Ok(Self { process })
    }

    /// Ends the guessing, waits for the answers to the last guesses, and returns the results of all.
    ///
    /// # Errors
    /// When the process has failed.
    pub(in crate::bench) async fn stop(self) -> anyhow::Result<Guesses> {
        // This closes its standard input, which is the signal to stop.
        let output = self.process.wait_with_output().await?;
        ensure!(output.status.success(), "the password-guessing process failed: {}", output.status);
        serde_json::from_slice(&output.stdout)
            .context("the password-guessing process returned no results")
    }
}

/// Guesses until standard input ends; prints the results.
pub(in crate::bench) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let config = ProfileArguments::of(arguments.profile.clone()).configuration()?;
    let guesses = runtime::block_on(guess(&config, arguments.load))??;
    output::json(&serde_json::to_value(guesses)?);
    Ok(ExitCode::DONE)
}

/// Guesses from each address in turn, each guess over its own connection.
async fn guess(config: &ClientConfig, load: Load) -> anyhow::Result<Guesses> {
    let endpoints = (0..load.addresses).map(|number| {
        let address = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + number);
        ClientEndpoint::bind_to(IpAddr::from(address))
    });
    let endpoints: Vec<ClientEndpoint> = endpoints.collect::<Result<_, _>>()?;
    let mut due = tokio::time::interval(Duration::from_secs(60) / load.per_minute);
    due.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let numbers = futures::stream::unfold((due, 0_usize), async |(mut due, number)| {
        due.tick().await;
        Some((number, (due, number + 1)))
    });
    // One attempt, whose end is the time limit below.
    let patience =
        Patience { connect: Duration::ZERO, attempt: 2 * ANSWER_TIMEOUT, ..config.patience };
    let mut failures = std::pin::pin!(
        numbers
            .take_until(end_of_stdin())
            .map(async |number| {
                let mut config = config.clone();
                config.patience = patience;
                let nodes = config.addresses.len().max(1);
                config.addresses.rotate_left(number / endpoints.len() % nodes);
                config.addresses.truncate(1);
                let from = endpoints.get(number % endpoints.len())?;
                let config = config.password("admin", format!("guess {number}"));
                let connecting = Client::connect_from(from, config);
                tokio::time::timeout(ANSWER_TIMEOUT, connecting).await.ok()?.err()
            })
            .buffer_unordered(UNANSWERED_MAX)
    );
    let mut guesses = Guesses::default();
    while let Some(failure) = failures.next().await {
        guesses.count(failure.as_ref());
    }
    Ok(guesses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guesses_are_counted_by_the_kind_of_their_answer() {
        let address = || "127.0.0.1:1".to_owned();
        let refused =
            |code| ConnectFailed::Refused { address: address(), code, text: String::new() };
        let timed_out = |failure: AttemptFailed| ConnectFailed::TimedOut {
            failures: [failure].into_iter().collect(),
        };
        let busy = AttemptFailed::Refused {
            address: address(),
            code: ErrorCode::Overloaded,
            text: String::new(),
            retry_ms: None,
            origin: None,
        };
        let closed = AttemptFailed::NoConnection {
            address: address(),
            reason: "refused by the other side".to_owned(),
            is_final: false,
        };
        let mut guesses = Guesses::default();
        let failures =
            [refused(ErrorCode::BadCredentials), timed_out(busy), timed_out(closed.clone())];
        failures.iter().for_each(|failure| guesses.count(Some(failure)));
        guesses.count(Some(&timed_out(closed)));
        guesses.count(None);
        assert_eq!(guesses, Guesses { wrong: 1, unchecked: 1, refused: 2, unanswered: 1 });
    }
}
