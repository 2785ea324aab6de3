//! `quorate chaos`: nodes of a scratch cluster stop and start again under load, and nothing acknowledged may
//! be lost.
//!
//! One writer sets a topic to the numbers 1, 2, 3, … and a watcher for each node receives them, over all
//! rounds. So every loss, repetition and wrong order shows in the numbers alone.

mod load;
mod plan;
mod report;
mod seen;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use indicatif::ProgressBar;
use tokio::sync::watch;

use crate::output;
use crate::profile::ProfileArguments;
use crate::runtime::Threads;
use quorate_client::ClientConfig;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{ExitCode, Supervisor};

use super::local_cluster::{LocalCluster, Plan, free_base_port};
use super::scratch;
use load::{Progress, Watcher, Writer, number_at};
use plan::{Round, Stop};
use report::Report;

/// How long the new cluster may take to be ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long nodes may take to stop, and the cluster to serve again after the last start. After that an
/// operator would have to act.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the nodes of a round are away, so that the others continue without them.
const AWAY_TIME: Duration = Duration::from_secs(1);
/// Between two starts, so that their order matters.
const START_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each round stops some or all of the nodes, and restarts them in some order. The nodes are killed together, \
stopped gracefully together, or all stopped gracefully one at a time. If the cluster does not recover within \
30 s, the run ends and reports that a manual step was needed.

With --json, the output is {\"rounds\", \"acknowledged\", \"lost\", \"duplicates\", \"disorder\", \
\"manual_steps\", \"resume_s\": {\"p50\", \"max\"}, \"stop_s\": {\"p50\", \"max\"}, \"seed\"}. resume_s is the time \
that writes take to resume. It begins when a round starts its last node, and ends when the first update sent after \
that start is acknowledged. stop_s is the duration of the slowest graceful stop in a round. A time that was never \
measured is null.

The exit code is 1 if an update was lost, duplicated or out of order, or if a manual step was needed. In \
that case, the nodes' data directories and logs are kept."
)]
pub struct Arguments {
    /// The number of nodes.
    #[arg(long, default_value = "3", value_parser =
        PossibleValuesParser::new(["3", "5"]).try_map(|nodes| nodes.parse::<u16>()))]
    nodes: u16,
    /// The number of rounds. The default is all 30 rounds for three nodes, and a sample of 40 for five.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rounds: Option<u32>,
    /// Run only the rounds that stop nodes in this way.
    #[arg(long, value_name = "HOW")]
    stop: Option<Stop>,
    /// Repeat the rounds of the earlier run that had this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Print one JSON object instead of a table.
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    scratch::run("chaos", None, Threads::Two, |dir| chaos(arguments, dir))
}

async fn chaos(arguments: Arguments, dir: PathBuf) -> anyhow::Result<ExitCode> {
    let seed = match arguments.seed {
        Some(seed) => seed,
        // Short enough to be typed.
        None => quorate_runtime::entropy::number()? >> 32,
    };
    let count = arguments.rounds.map(|rounds| rounds as usize);
    let rounds = plan::rounds(usize::from(arguments.nodes), arguments.stop, count, seed);
    output::note(format!("{} rounds on {} nodes, seed {seed}", rounds.len(), arguments.nodes));
    let plan = Plan { nodes: arguments.nodes, base_port: free_base_port(arguments.nodes)? };
    let mut cluster = LocalCluster::prepare(&dir, plan)?;
    for node in 0..cluster.nodes().len() {
        cluster.start(node)?;
    }
    cluster.wait_ready(READY_TIMEOUT).await?;

    let profile = ProfileArguments::of(cluster.profile());
    let client = profile.connect(None).await?;
    let mut writer = Writer::new(&client).await?;
    let supervisor = Supervisor::new("chaos");
    let mut watchers = Vec::new();
    for node in cluster.nodes() {
        let config = profile.configuration()?;
        watchers.push(Watcher::start(&supervisor, config, &node.name).await?);
    }
    let mut report = Report { seed, ..Report::default() };
    let progress = output::progress(Some(rounds.len() as u64), "rounds");
    let ran = run_rounds(&mut cluster, &rounds, &mut writer, &mut report, &progress).await;
    progress.finish_and_clear();
    report.acknowledged = writer.progress().borrow().acknowledged;
    match ran {
        Ok(()) => {
            verify(&cluster, &profile.configuration()?, &mut watchers, &mut report).await;
        }
        Err(error) => {
            manual_step(&mut report, &error);
            // Without a cluster nothing more arrives: only gaps are losses.
            for watcher in &watchers {
                judge(&mut report, watcher, false);
            }
        }
    }
    if let Some(slowest) = &report.slowest {
        output::note(format!("slowest to resume: {slowest}"));
    }
    report.print(arguments.json);
    futures::future::join_all(watchers.into_iter().map(Watcher::close)).await;
    client.close().await;
    cluster.stop().await;
    Ok(if report.is_clean() { ExitCode::DONE } else { ExitCode::FAILED })
}

/// Runs the rounds under load, then waits for the last acknowledgements.
///
/// # Errors
/// What an operator would have to repair, with the round's number.
async fn run_rounds(
    cluster: &mut LocalCluster,
    rounds: &[Round],
    writer: &mut Writer,
    report: &mut Report,
    progress: &ProgressBar,
) -> anyhow::Result<()> {
    let mut written = writer.progress();
    {
        let mut writing = std::pin::pin!(writer.write());
        for (number, round) in (1..).zip(rounds) {
            let ran = tokio::select! {
                ran = run_round(cluster, round, &mut written, report) => ran,
                ended = &mut writing => {
                    ended.map(|never| match never {}).context("the writer cannot continue")
                }
            };
            ran.with_context(|| format!("round {number}, {}", describe(cluster, round)))?;
            report.rounds = number;
            progress.inc(1);
        }
    }
    let drained = tokio::time::timeout(RETURN_TIMEOUT, writer.drain()).await;
    drained.context("the last updates are not acknowledged")??;
    Ok(())
}

/// Stops the nodes of a round, starts them, and waits until all of them serve again.
async fn run_round(
    cluster: &mut LocalCluster,
    round: &Round,
    written: &mut watch::Receiver<Progress>,
    report: &mut Report,
) -> anyhow::Result<()> {
    report.stops.extend(stop(cluster, round).await?);
    tokio::time::sleep(AWAY_TIME).await;
    for (place, node) in round.starts.iter().enumerate() {
        if place > 0 {
            tokio::time::sleep(START_INTERVAL).await;
        }
        cluster.start(*node)?;
    }
    let clock = Clock::system();
    let started = clock.now();
    let sent = written.borrow().sent;
    let resumed = written.wait_for(|progress| progress.acknowledged > sent);
    tokio::select! {
        resumed = tokio::time::timeout(RETURN_TIMEOUT, resumed) => {
            let resumed = resumed.with_context(|| {
                format!("no new update was acknowledged within {} s", RETURN_TIMEOUT.as_secs())
            })?;
            resumed.context("there is no writer")?;
        }
        (node, died) = cluster.next_death() => {
            let name = cluster.nodes().get(node).map_or("?", |node| node.name.as_str());
            bail!("{name} {died}");
        }
    }
    report.resumed(clock.since(started), || describe(cluster, round));
    cluster.wait_ready(RETURN_TIMEOUT.saturating_sub(clock.since(started))).await
}

/// Stops the nodes of a round; returns how long the slowest took, unless they were killed.
async fn stop(cluster: &mut LocalCluster, round: &Round) -> anyhow::Result<Option<Duration>> {
    match round.stop {
        Stop::Kill => {
            for node in &round.starts {
                cluster.kill(*node).await?;
            }
            Ok(None)
        }
        Stop::Terminate => cluster.terminate(&round.starts, RETURN_TIMEOUT).await.map(Some),
        Stop::Shutdown => {
            let mut slowest = Duration::ZERO;
            for node in 0..cluster.nodes().len() {
                slowest = slowest.max(cluster.terminate(&[node], RETURN_TIMEOUT).await?);
            }
            Ok(Some(slowest))
        }
    }
}

/// A round in words.
fn describe(cluster: &LocalCluster, round: &Round) -> String {
    let stop = match round.stop {
        Stop::Kill => "killed",
        Stop::Terminate => "stopped at once",
        Stop::Shutdown => "all stopped in turn",
    };
    let names = round.starts.iter().filter_map(|node| cluster.nodes().get(*node));
    let names: Vec<&str> = names.map(|node| node.name.as_str()).collect();
    format!("{stop} and started as {}", names.join(", "))
}

/// Compares what the watchers received, and what each node has at the end, with what was acknowledged.
async fn verify(
    cluster: &LocalCluster,
    config: &ClientConfig,
    watchers: &mut [Watcher],
    report: &mut Report,
) {
    let last = report.acknowledged;
    for watcher in watchers {
        let caught_up = watcher.catch_up(last).await;
        if let Err(error) = &caught_up {
            manual_step(report, error);
        }
        judge(report, watcher, caught_up.is_ok());
    }
    for node in cluster.nodes() {
        match number_at(config, node, last).await {
            Ok(number) => report.lost += last.saturating_sub(number),
            Err(error) => manual_step(report, &error),
        }
    }
}

/// Counts what a watcher received, and prints where it went wrong. If it was cut off, the numbers after its
/// last one are no losses.
fn judge(report: &mut Report, watcher: &Watcher, is_connected: bool) {
    let (seen, acknowledged) = (watcher.seen(), report.acknowledged);
    let last = if is_connected { acknowledged } else { seen.newest.min(acknowledged) };
    report.count(&seen, last);
    let node = &watcher.node;
    if let Some(number) = seen.wrong_at {
        output::note(format!("the watcher of {node} received the number {number} out of order"));
    }
    if seen.skips > 0 {
        output::note(format!(
            "the watcher of {node} was notified of skipped values: {}",
            seen.skips
        ));
    }
}

/// Counts and prints what an operator would have to repair.
fn manual_step(report: &mut Report, error: &anyhow::Error) {
    report.manual_steps += 1;
    output::error(error);
}
