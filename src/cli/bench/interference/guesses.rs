//! `quorate bench guesses`: log-ins and updates of one client while many addresses guess passwords.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::json;
use tokio::time::MissedTickBehavior;

use crate::output;
use quorate_client::{Client, ClientConfig, Target};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

use crate::bench::WARM_UP;
use crate::bench::report::{Column, Row, column, latencies, microseconds, per_second};
use crate::bench::testbed::Testbed;
use crate::bench::testbed::setup::TestbedArguments;
use crate::bench::workload::closed_loop::ClosedLoop;
use crate::bench::workload::guesser::{self, Guesser};

/// The updates in flight: few, so that their latency is the server's and not that of a queue.
const WINDOW: u32 = 4;
const TOPICS: u64 = 100;
const VALUE_BYTES: usize = 128;
/// Log-ins with the right password per second.
const LOGINS_PER_S: u32 = 20;
const COLUMNS: &[Column] = &[
    ("guesses per minute", |row| column::setting(row, "guesses_per_minute")),
    ("updates p50 / p99 / p99.9 ms", column::latency),
    ("log-in p50 ms", |row| column::figure(row, "login_p50_ms", 1)),
    ("log-in p99 ms", |row| column::figure(row, "login_p99_ms", 1)),
    ("answered: wrong", |row| column::figure(row, "guesses_wrong", 0)),
    ("answered: not checked", |row| column::figure(row, "guesses_unchecked", 0)),
    ("connection refused", |row| column::figure(row, "guesses_refused", 0)),
    ("no answer", |row| column::figure(row, "guesses_unanswered", 0)),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    load: guesser::Load,
    /// How many rounds to run. Each round measures first without password guessing and then with it.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// How long each measurement lasts, after a one-second warm-up.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// The number of nodes in the temporary cluster: 1, or 3 to 7.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    #[command(flatten)]
    testbed: TestbedArguments,
}

pub(in crate::bench) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    arguments.testbed.setup("guesses", COLUMNS, arguments.nodes).run(async |testbed, report| {
        let client = testbed.connect_to_leader().await?;
        let targets = testbed.add_topics(&client, TOPICS, VALUE_BYTES).await?;
        for round in 0..arguments.rounds {
            // What the machine does meanwhile should not favour one of the two.
            let order = if round % 2 == 0 { [false, true] } else { [true, false] };
            for is_guessed in order {
                report.add(measure(testbed, &client, &targets, is_guessed, arguments).await?);
            }
        }
        client.close().await;
        Ok(())
    })
}

async fn measure(
    testbed: &mut Testbed,
    client: &Client,
    targets: &[Target],
    is_guessed: bool,
    arguments: &Arguments,
) -> anyhow::Result<Row> {
    let load = arguments.load;
    let rate = if is_guessed { load.per_minute } else { 0 };
    let time = Duration::from_secs(arguments.seconds);
    output::note(format!("{rate} guesses per minute: {} s", arguments.seconds));
    let config = testbed.configuration()?;
    let mut updates = ClosedLoop::new(client, targets, WINDOW, VALUE_BYTES);
    let mut logins_us = latencies();
    let guesser = is_guessed.then(|| Guesser::start(testbed.profile(), load)).transpose()?;
    let measured = testbed
        .run(async {
            tokio::select! {
                measured = updates.measure(WARM_UP, time, None) => measured,
                ended = log_in(&config, &mut logins_us) => ended,
            }
        })
        .await?;
    let guesses = match guesser {
        Some(guesser) => Some(guesser.stop().await?),
        None => None,
    };
    let ms = |quantile| logins_us.value_at_quantile(quantile) as f64 / 1_000.0;
    let figures = json!({
        "login_p50_ms": ms(0.5),
        "login_p99_ms": ms(0.99),
        "logins": logins_us.len(),
        "guesses_wrong": guesses.map(|guesses| guesses.wrong),
        "guesses_unchecked": guesses.map(|guesses| guesses.unchecked),
        "guesses_refused": guesses.map(|guesses| guesses.refused),
        "guesses_unanswered": guesses.map(|guesses| guesses.unanswered),
    });
    let settings = testbed.settings(json!({
        "guesses_per_minute": rate,
        "addresses": load.addresses,
        "seconds": arguments.seconds,
    }));
    Ok(Row {
        window: Some(WINDOW),
        rate_per_s: Some(per_second(measured.acknowledged, measured.seconds)),
        latency: measured.latency,
        figures: crate::bench::fields(figures),
        settings,
        ..Row::default()
    })
}

/// Opens sessions with the right password, one after the other. Ends with an error only.
async fn log_in<T>(config: &ClientConfig, latencies_us: &mut Histogram<u64>) -> anyhow::Result<T> {
    let clock = Clock::system();
    let mut due = tokio::time::interval(Duration::from_secs(1) / LOGINS_PER_S);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut config = config.clone();
    loop {
        due.tick().await;
        let began = clock.now();
        let client = Client::connect(config.clone()).await?;
        latencies_us.saturating_record(microseconds(clock.since(began)).max(1));
        client.close().await;
        config.addresses.rotate_left(1);
    }
}
