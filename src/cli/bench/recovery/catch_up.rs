//! `quorate bench catch-up`: a follower is killed, misses updates and is started again, until it has all of them.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::output;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

use crate::bench::report::{Column, Row, column};
use crate::bench::testbed::setup::TestbedArguments;
use crate::bench::workload::closed_loop::ClosedLoop;

const VALUE_BYTES: usize = 128;
const TOPICS: u64 = 10_000;
/// Updates in flight.
const WINDOW: u32 = 1_024;
/// How long the follower may take.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const COLUMNS: &[Column] = &[
    ("missed updates", |row| column::setting(row, "updates")),
    ("equal after, s", |row| column::figure(row, "equal_s", 2)),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The number of updates that the follower misses.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    updates: u64,
    #[command(flatten)]
    testbed: TestbedArguments,
}

pub(in crate::bench) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    arguments.testbed.setup("catch-up", COLUMNS, 3).run(async |testbed, report| {
        let client = testbed.connect_to_leader().await?;
        let targets = testbed.add_topics(&client, TOPICS, VALUE_BYTES).await?;
        let follower = (testbed.leader().await? + 1) % 3;
        testbed.stop_node(follower, false).await?;
        output::note(format!("{} updates without one of three nodes", arguments.updates));
        let progress = output::progress(Some(arguments.updates), "updates");
        let mut updates = ClosedLoop::new(&client, &targets, WINDOW, VALUE_BYTES);
        updates.publish(arguments.updates, &progress).await?;
        progress.finish_and_clear();
        let clock = Clock::system();
        let started = clock.now();
        testbed.start_node(follower).await?;
        loop {
            let status: Value = serde_json::from_slice(&client.cluster_status().await?)?;
            if is_equal(&status).context("the status has other fields than expected")? {
                break;
            }
            ensure!(
                clock.since(started) < TIMEOUT,
                "the follower has not caught up after {TIMEOUT:?}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let equal = clock.since(started);
        client.close().await;
        let settings = testbed.settings(json!({
            "updates": arguments.updates,
        }));
        let figures = crate::bench::fields(json!({ "equal_s": equal.as_secs_f64() }));
        report.add(Row { figures, settings, ..Row::default() });
        Ok(())
    })
}

/// Whether all nodes have applied everything that any of them knows as committed, with the same result.
fn is_equal(status: &Value) -> Option<bool> {
    let nodes = status.get("nodes")?.as_array()?;
    let committed = nodes.iter().filter_map(|node| node.get("committed_index")?.as_u64()).max()?;
    let hash = nodes.first()?.get("state_hash")?;
    Some(nodes.iter().all(|node| {
        let applied = node.get("applied_index").and_then(Value::as_u64);
        applied >= Some(committed) && !hash.is_null() && node.get("state_hash") == Some(hash)
    }))
}
