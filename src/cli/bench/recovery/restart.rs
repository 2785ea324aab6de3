//! `quorate bench restart`: all nodes killed and started again, until the first acknowledged write
//! and until everything has been read. With `--kills`, that is repeated at different moments of a continuing load.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use indicatif::ProgressBar;
use serde_json::json;
use tokio::time::Instant;

use crate::output;
use quorate_client::{Client, ClientConfig, Patience, Target};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

use crate::bench::report::{Column, Row, column, per_second};
use crate::bench::testbed::Testbed;
use crate::bench::testbed::measure::Reading;
use crate::bench::testbed::setup::TestbedArguments;
use crate::bench::topics::read_all;
use crate::bench::workload::Payload;
use crate::bench::workload::closed_loop::ClosedLoop;

/// Bytes of each value.
const VALUE_BYTES: usize = 128;
/// Updates in flight while the cluster is filled.
const WINDOW: u32 = 1_024;
/// How long the cluster may take to acknowledge a write after the start.
const RESTART_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two tries at a write.
const TRY_INTERVAL: Duration = Duration::from_millis(10);
/// How long one try at an address, and at a write, may take.
const TRY_TIMEOUT: Duration = Duration::from_millis(500);
/// The load before a kill lasts at least the first time, and less than both together. That spans several snapshots.
const LOAD_TIME_MIN: Duration = Duration::from_secs(1);
const LOAD_TIME_SPREAD: Duration = Duration::from_secs(9);
const COLUMNS: &[Column] = &[
    ("updates", |row| column::setting(row, "updates")),
    ("topics", |row| column::setting(row, "topics")),
    ("fill /s", column::rate),
    ("first acked write, s", |row| column::figure(row, "first_acked_write_s", 2)),
    ("full state read, s", |row| column::figure(row, "full_state_s", 2)),
    ("RSS MB", column::rss),
    ("data MB of a node", |row| column::figure(row, "data_mb_per_node", 0)),
];
/// The same with `--kills`.
const KILL_COLUMNS: &[Column] = &[
    ("topics", |row| column::setting(row, "topics")),
    ("kills", |row| column::setting(row, "kills")),
    ("load /s", |row| column::figure(row, "load_per_s", 0)),
    ("first acked write of each start, s", each_start),
    ("worst, s", |row| column::figure(row, "first_acked_write_s", 2)),
    ("RSS MB", column::rss),
    ("data MB of a node", |row| column::figure(row, "data_mb_per_node", 0)),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The number of updates to publish before the nodes are killed.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    updates: u64,
    /// The number of topics to spread the updates over.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    topics: u32,
    /// The number of nodes in the temporary cluster: 1, or 3 to 7.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    /// Kill the nodes this many times while updates continue, each time after a different period of 1 to 10 seconds. The
    /// report shows how long each restart took, and the longest of these times. By default, the nodes are killed once, when
    /// they are idle.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    kills: Option<u32>,
    #[command(flatten)]
    testbed: TestbedArguments,
}

/// One kill, and the start after it.
struct Restart {
    /// Updates that were acknowledged in the load before the kill, and how long that load lasted.
    updates: u64,
    load: Duration,
    data_bytes: Option<u64>,
    started: Instant,
    first_write: Duration,
}

pub(in crate::bench) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let columns = if arguments.kills.is_some() { KILL_COLUMNS } else { COLUMNS };
    arguments.testbed.setup("restart", columns, arguments.nodes).run(async |testbed, report| {
        report.add(measure(testbed, arguments).await?);
        Ok(())
    })
}

async fn measure(testbed: &mut Testbed, arguments: &Arguments) -> anyhow::Result<Row> {
    let clock = Clock::system();
    let client = testbed.connect_to_leader().await?;
    let topics = u64::from(arguments.topics);
    let targets = testbed.add_topics(&client, topics, VALUE_BYTES).await?;
    let servers = testbed.servers();
    output::note(format!("{} updates", arguments.updates));
    let progress = output::progress(Some(arguments.updates), "updates");
    let before = Reading::take(servers.as_ref())?;
    let started = clock.now();
    let mut updates = ClosedLoop::new(&client, &targets, WINDOW, VALUE_BYTES);
    testbed.run(updates.publish(arguments.updates, &progress)).await?;
    let fill_s = clock.since(started).as_secs_f64();
    let mut cost = Reading::take(servers.as_ref())?.cost_since(&before, arguments.updates);
    progress.finish_and_clear();
    client.close().await;

    let mut restarts = Vec::new();
    for kill in 0..arguments.kills.unwrap_or(1) {
        let load = arguments.kills.map(|_| load_time(kill));
        restarts.push(Box::pin(restart(testbed, &targets, load)).await?);
    }
    let started = restarts.last().context("the nodes are killed at least once")?.started;
    let config = testbed.configuration()?;
    testbed.run(read_all(config, topics, None)).await?;
    let full_state = clock.since(started);
    let servers = testbed.servers();
    let after = Reading::take(servers.as_ref())?;
    cost.server_rss_bytes = after.server_rss_bytes();

    let first_writes: Vec<f64> = restarts.iter().map(|one| one.first_write.as_secs_f64()).collect();
    let data_bytes = restarts.iter().filter_map(|one| one.data_bytes).max();
    let load_updates = restarts.iter().map(|one| one.updates).sum();
    let load_s = restarts.iter().map(|one| one.load.as_secs_f64()).sum();
    let figures = json!({
        "fill_s": fill_s,
        "load_per_s": arguments.kills.map(|_| per_second(load_updates, load_s)),
        "first_acked_write_s": first_writes.iter().copied().reduce(f64::max),
        "first_acked_writes_s": first_writes,
        "full_state_s": full_state.as_secs_f64(),
        "data_mb_per_node": data_bytes.map(|bytes| bytes as f64 / 1e6 / f64::from(arguments.nodes)),
    });
    let settings = testbed.settings(json!({
        "updates": arguments.updates,
        "topics": topics,
        "kills": restarts.len(),
        "value_bytes": VALUE_BYTES,
    }));
    Ok(Row {
        window: Some(WINDOW),
        rate_per_s: Some(per_second(arguments.updates, fill_s)),
        cost,
        figures: crate::bench::fields(figures),
        settings,
        ..Row::default()
    })
}

/// How long the load lasts before the kill with this number. Multiples of the golden ratio spread any number of kills
/// evenly, and do not fall into step with the snapshots.
fn load_time(kill: u32) -> Duration {
    const GOLDEN_RATIO: f64 = 1.618_034;
    LOAD_TIME_MIN + LOAD_TIME_SPREAD.mul_f64((f64::from(kill + 1) * GOLDEN_RATIO).fract())
}

/// Kills all nodes, with updates in flight if there is a `load`, and starts them again.
async fn restart(
    testbed: &mut Testbed,
    targets: &[Target],
    load: Option<Duration>,
) -> anyhow::Result<Restart> {
    let acknowledged = ProgressBar::hidden();
    if let Some(load) = load {
        let client = testbed.connect_to_leader().await?;
        let mut updates = ClosedLoop::new(&client, targets, WINDOW, VALUE_BYTES);
        let publishing = testbed.run(updates.publish(u64::MAX, &acknowledged));
        // Only an error ends the load early.
        if let Ok(ended) = tokio::time::timeout(load, publishing).await {
            ended?;
        }
        testbed.kill_nodes().await?;
    } else {
        output::note("killing and starting all nodes");
        testbed.kill_nodes().await?;
    }
    let data_bytes = testbed.data_bytes()?;
    let started = Clock::system().now();
    testbed.start_nodes()?;
    let config = testbed.configuration()?;
    let target = targets.first().context("there are topics")?;
    let first_write = testbed.run(first_acknowledged(&config, target, started)).await?;
    let updates = acknowledged.position();
    if let Some(load) = load {
        output::note(format!(
            "killed after {updates} updates in {load:.1?}; a write was acknowledged {first_write:.2?} after the start"
        ));
    }
    Ok(Restart { updates, load: load.unwrap_or_default(), data_bytes, started, first_write })
}

/// The time of each start, in the order of the kills.
fn each_start(row: &Row) -> String {
    let times = row.figures.get("first_acked_writes_s").and_then(serde_json::Value::as_array);
    let times = times.into_iter().flatten().filter_map(serde_json::Value::as_f64);
    times.map(|seconds| format!("{seconds:.2}")).collect::<Vec<_>>().join(" ")
}

/// Tries to write until a write is acknowledged; returns the time since `started`.
async fn first_acknowledged(
    config: &ClientConfig,
    target: &Target,
    started: Instant,
) -> anyhow::Result<Duration> {
    let clock = Clock::system();
    // Each attempt is one round over the addresses, so that no backoff is part of the measured
    // time.
    let patience = Patience { connect: Duration::ZERO, attempt: TRY_TIMEOUT, ..config.patience };
    let config = config.clone().patience(patience);
    let mut payload = Payload::new(VALUE_BYTES);
    let mut tries = 0_u64;
    loop {
        tries += 1;
        let last = match try_write(config.clone(), target, &mut payload, tries).await {
            Ok(()) => return Ok(clock.since(started)),
            Err(error) => error,
        };
        let over = clock.since(started) > RESTART_TIMEOUT;
        ensure!(!over, "no write was acknowledged in {RESTART_TIMEOUT:?}: {last:#}");
        tokio::time::sleep(TRY_INTERVAL).await;
    }
}

async fn try_write(
    config: ClientConfig,
    target: &Target,
    payload: &mut Payload,
    number: u64,
) -> anyhow::Result<()> {
    let client = Client::connect(config).await?;
    let pending = client.update(target, payload.marked(number)).await?;
    let answer = pending.within(TRY_TIMEOUT).await;
    // Dropped, not closed: a node that does not answer is not waited for.
    drop(client);
    answer.map(drop).context("the write was not acknowledged")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kills_come_at_moments_that_are_far_apart() {
        let mut times: Vec<Duration> = (0..6).map(load_time).collect();
        times.sort_unstable();
        assert!(times[0] >= LOAD_TIME_MIN && times[5] < LOAD_TIME_MIN + LOAD_TIME_SPREAD);
        assert!((1..6).all(|at| times[at] - times[at - 1] > LOAD_TIME_SPREAD / 12), "{times:?}");
    }

    #[test]
    fn the_table_shows_each_start() {
        let figures = crate::bench::fields(json!({"first_acked_writes_s": [2.5, 1.0]}));
        assert_eq!(each_start(&Row { figures, ..Row::default() }), "2.50 1.00");
    }
}
