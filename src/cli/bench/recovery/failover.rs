//! `quorate bench failover`: the leader is killed, or stopped, again and again under load, and the longest
//! time without an acknowledgement is measured.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::Context as _;
use hdrhistogram::Histogram;
use serde_json::json;
use tokio::time::Instant;

use crate::output;
use quorate_client::{Client, Target};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

use crate::bench::report::{Column, Latency, Row, column, latencies, microseconds};
use crate::bench::testbed::Testbed;
use crate::bench::testbed::setup::TestbedArguments;
use crate::bench::workload::Payload;
use crate::bench::{during, pause};

/// Bytes of each value.
const VALUE_BYTES: usize = 128;
/// How long the load runs undisturbed before each stop.
const STEADY_TIME: Duration = Duration::from_secs(1);
/// How long it runs without the stopped node.
const AWAY_TIME: Duration = Duration::from_secs(3);
const COLUMNS: &[Column] = &[
    ("leader", |row| column::setting(row, "leader")),
    ("window", column::window),
    ("stops", |row| column::setting(row, "stops")),
    ("longest gap p50 / p99 / p99.9 ms", column::latency),
    ("max ms", |row| column::figure(row, "gap_max_ms", 0)),
];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each time the benchmark stops the leader, it watches the writes for three seconds, and records the \
longest time between two acknowledgements. The report calls this time the longest gap."
)]
pub(crate) struct Arguments {
    /// How many times to stop the leader.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    stops: u32,
    /// Stop the leader gracefully instead of killing it.
    #[arg(long)]
    graceful: bool,
    /// The number of updates in flight.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1024))]
    window: u32,
    /// The number of nodes in the temporary cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=7))]
    nodes: u16,
    #[command(flatten)]
    testbed: TestbedArguments,
}

pub(in crate::bench) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    arguments.testbed.setup("failover", COLUMNS, arguments.nodes).run(async |testbed, report| {
        let client = testbed.connect_to_leader().await?;
        let targets = testbed.add_topics(&client, 1, VALUE_BYTES).await?;
        let target = targets.first().context("there is a topic")?;
        let gaps_us = measure(testbed, &client, target, arguments).await?;
        let leader = if arguments.graceful { "stopped" } else { "killed" };
        let settings = testbed.settings(json!({
            "leader": leader,
            "stops": arguments.stops,
        }));
        report.add(Row {
            window: Some(arguments.window),
            latency: Latency::of(&gaps_us),
            figures: crate::bench::fields(json!({ "gap_max_ms": gaps_us.max() as f64 / 1e3 })),
            settings,
            ..Row::default()
        });
        client.close().await;
        Ok(())
    })
}

/// The longest gap of each stop, in microseconds.
async fn measure(
    testbed: &mut Testbed,
    client: &Client,
    target: &Target,
    arguments: &Arguments,
) -> anyhow::Result<Histogram<u64>> {
    let gaps = Gaps::new();
    let mut publishing = std::pin::pin!(publish(client, target, arguments.window, &gaps));
    let mut gaps_us = latencies();
    let progress = output::progress(Some(arguments.stops.into()), "stops");
    for _ in 0..arguments.stops {
        let steady = async {
            tokio::time::sleep(STEADY_TIME).await;
            testbed.leader().await
        };
        let leader = during(publishing.as_mut(), steady).await?;
        gaps.longest.set(Duration::ZERO);
        let stopping = async {
            testbed.stop_node(leader, arguments.graceful).await?;
            pause(AWAY_TIME).await
        };
        during(publishing.as_mut(), stopping).await?;
        gaps_us.saturating_record(microseconds(gaps.longest()));
        during(publishing.as_mut(), testbed.start_node(leader)).await?;
        progress.inc(1);
    }
    progress.finish_and_clear();
    Ok(gaps_us)
}

/// The time between acknowledgements.
struct Gaps {
    clock: Clock,
    newest: Cell<Instant>,
    longest: Cell<Duration>,
}

impl Gaps {
    fn new() -> Self {
        let clock = Clock::system();
        Self { clock, newest: Cell::new(clock.now()), longest: Cell::default() }
    }

    fn acknowledged(&self) {
        let gap = self.longest();
        self.longest.set(gap);
        self.newest.set(self.clock.now());
    }

    /// The longest, or the present one if that is longer.
    fn longest(&self) -> Duration {
        self.longest.get().max(self.clock.since(self.newest.get()))
    }
}

/// Publishes in a closed loop until it is dropped.
async fn publish(
    client: &Client,
    target: &Target,
    window: u32,
    gaps: &Gaps,
) -> anyhow::Result<Infallible> {
    let (mut publisher, mut answers) = client.publisher(window as usize);
    let (mut payload, mut taken, mut number) = (Payload::new(VALUE_BYTES), Vec::new(), 0);
    loop {
        while !publisher.is_full() {
            number += 1;
            publisher.send(target, payload.marked(number), number).await?;
        }
        answers.next_into(&mut taken).await;
        for answer in taken.drain(..) {
            answer.outcome.context("an update was not acknowledged")?;
            gaps.acknowledged();
        }
    }
}
