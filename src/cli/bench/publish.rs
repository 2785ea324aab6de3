//! `quorate bench publish`: durable, replicated, acknowledged updates in a closed loop.

use std::time::Duration;

use serde_json::json;

use crate::output;
use quorate_client::{Client, Target};
use quorate_runtime::supervisor::ExitCode;

use super::WARM_UP;
use super::report::{Column, Row, column, per_second};
use super::testbed::Testbed;
use super::testbed::setup::{ProfileChoice, TestbedArguments};
use super::workload::closed_loop::ClosedLoop;

/// The windows that are measured in turn when none is named.
const WINDOWS: [u32; 3] = [1, 64, 1_024];
const COLUMNS: &[Column] = &[
    ("window", column::window),
    ("acked/s", column::rate),
    ("p50 / p99 / p99.9 ms", column::latency),
    ("server CPU s/M", column::server_cpu),
    ("client CPU s/M", column::client_cpu),
    ("RSS MB", column::rss),
    ("bytes to disk per update", column::disk),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The number of updates in flight. By default, 1, 64 and 1024 are measured in turn.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1024))]
    window: Option<u32>,
    /// The size of each value in bytes.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    value_bytes: u32,
    /// The number of topics to spread the updates over.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    topics: u32,
    /// How long to measure each window, after a one-second warm-up.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// The number of nodes in the temporary cluster: 1, or 3 to 7.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    #[command(flatten)]
    choice: ProfileChoice,
    #[command(flatten)]
    testbed: TestbedArguments,
}

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let setup =
        arguments.testbed.setup("publish", COLUMNS, arguments.nodes).or_profile(&arguments.choice);
    setup.on_one_thread().run(async |testbed, report| {
        let client = testbed.connect_to_leader().await?;
        let bytes = arguments.value_bytes as usize;
        let targets = testbed.add_topics(&client, arguments.topics.into(), bytes).await?;
        let windows = arguments.window.map_or_else(|| WINDOWS.to_vec(), |window| vec![window]);
        for window in windows {
            output::note(format!("window {window}: {} s", arguments.seconds));
            report.add(measure(testbed, &client, &targets, window, arguments).await?);
        }
        testbed.tidy(&client).await?;
        client.close().await;
        Ok(())
    })
}

async fn measure(
    testbed: &mut Testbed,
    client: &Client,
    targets: &[Target],
    window: u32,
    arguments: &Arguments,
) -> anyhow::Result<Row> {
    let servers = testbed.servers();
    let settings = testbed.settings(json!({
        "value_bytes": arguments.value_bytes,
        "topics": arguments.topics,
        "seconds": arguments.seconds,
    }));
    let mut updates = ClosedLoop::new(client, targets, window, arguments.value_bytes as usize);
    let time = Duration::from_secs(arguments.seconds);
    let before = client.statistics();
    let measured = testbed.run(updates.measure(WARM_UP, time, servers.as_ref())).await?;
    let after = client.statistics();
    let figures = json!({
        "acknowledged": measured.acknowledged,
        "seconds": measured.seconds,
        "sheds": after.throttles - before.throttles,
        "reconnects": after.reconnects - before.reconnects,
    });
    Ok(Row {
        window: Some(window),
        rate_per_s: Some(per_second(measured.acknowledged, measured.seconds)),
        latency: measured.latency,
        cost: measured.cost,
        figures: super::fields(figures),
        settings,
        ..Row::default()
    })
}
