//! `quorate bench`: the benchmark scenarios, with client and servers on one machine.
//!
//! Each scenario starts a scratch cluster of child processes and measures from outside: rates and
//! latencies as a client sees them, the servers' processor time, memory and written bytes from
//! `/proc`.

mod fanout;
mod fleet;
mod interference;
mod moves;
mod publish;
mod queue;
mod recovery;
mod report;
mod requests;
mod sessions;
mod testbed;
mod topics;
mod workload;

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use clap::Subcommand;
use futures::StreamExt as _;
use serde_json::{Map, Value};

use self::interference::{fairness, guesses};
use self::recovery::{catch_up, failover, restart};
use quorate_client::Client;
use quorate_runtime::supervisor::ExitCode;

/// How long a load runs before it is measured.
const WARM_UP: Duration = Duration::from_secs(1);
/// Sessions that are opened concurrently.
const CONNECTING_MAX: usize = 64;
/// Sessions that are closed concurrently.
const CLOSING_MAX: usize = 256;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --json, the last line of each scenario is {\"scenario\", \"window\", \"subscribers\", \"rate_per_s\", \
\"latency_ms\", \"server_cpu_s_per_million\", \"client_cpu_s_per_million\", \"server_rss_bytes\", \
\"disk_bytes_per_op\", \"figures\", \"settings\"}. Fields that do not apply are null, and \"figures\" holds \
the values that are specific to the scenario.

Examples:
  quorate bench publish --window 1024
  quorate bench fanout --subscribers 1000 --rate 1000 --json
  quorate bench fanout --standard --seconds 60"
)]
pub struct Arguments {
    #[command(subcommand)]
    scenario: Scenario,
}

#[derive(Debug, Subcommand)]
enum Scenario {
    /// Measure the throughput and latency of durable, replicated updates.
    Publish(publish::Arguments),
    /// Measure request/reply with a handler on the sender's node and on another node.
    Requests(requests::Arguments),
    /// Measure how fast the jobs of a work queue are published, and taken and acknowledged.
    Queue(queue::Arguments),
    /// Measure the delivery of one topic, or of a tree of topics, to many subscribers.
    Fanout(fanout::Arguments),
    /// Measure the memory per topic, and the time to send all values to a new subscriber.
    Topics(topics::Arguments),
    /// Measure the cost of many idle sessions with one subscription each.
    Sessions(sessions::Arguments),
    /// Measure session failover while the nodes are killed or restarted one at a time.
    Moves(moves::Arguments),
    /// Measure how long a fleet of devices takes to recover when its node is killed, paused or restarted.
    Fleet(fleet::Arguments),
    /// Measure the recovery time after all nodes are killed and restarted.
    Restart(restart::Arguments),
    /// Measure how long a follower takes to catch up on missed updates.
    CatchUp(catch_up::Arguments),
    /// Measure the pause in writes when the leader is repeatedly killed or stopped under load.
    Failover(failover::Arguments),
    /// Measure the latency of a lone writer while another principal publishes at full speed.
    Fairness(fairness::Arguments),
    /// Measure logins and updates while other clients guess passwords.
    Guesses(guesses::Arguments),
    /// The process that guesses passwords for `guesses`.
    #[command(hide = true)]
    Guesser(workload::guesser::Arguments),
    /// Adds disconnected MQTT sessions to the running cluster of `benches/sessions/million.py`.
    #[command(hide = true)]
    Absent(fleet::absent::Crowd),
}

pub fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    match &arguments.scenario {
        Scenario::Publish(arguments) => publish::run(arguments),
        Scenario::Requests(arguments) => requests::run(arguments),
        Scenario::Queue(arguments) => queue::run(arguments),
        Scenario::Fanout(arguments) => fanout::run(arguments),
        Scenario::Topics(arguments) => topics::run(arguments),
        Scenario::Sessions(arguments) => sessions::run(arguments),
        Scenario::Moves(arguments) => moves::run(arguments),
        Scenario::Fleet(arguments) => fleet::run(arguments),
        Scenario::Restart(arguments) => restart::run(arguments),
        Scenario::CatchUp(arguments) => catch_up::run(arguments),
        Scenario::Failover(arguments) => failover::run(arguments),
        Scenario::Fairness(arguments) => fairness::run(arguments),
        Scenario::Guesses(arguments) => guesses::run(arguments),
        Scenario::Guesser(arguments) => workload::guesser::run(arguments),
        Scenario::Absent(crowd) => fleet::absent::run(crowd),
    }
}

/// Runs a step while the load continues.
async fn during<T>(
    publishing: Pin<&mut impl Future<Output = anyhow::Result<Infallible>>>,
    step: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::select! {
        done = step => done,
        ended = publishing => match ended? {},
    }
}

/// Waits, as a step of a scenario.
async fn pause(time: Duration) -> anyhow::Result<()> {
    tokio::time::sleep(time).await;
    Ok(())
}

/// The fields of a JSON object.
fn fields(object: Value) -> Map<String, Value> {
    match object {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

/// Ends all sessions, many concurrently.
async fn close_all(clients: &[Client]) {
    let closing = futures::stream::iter(clients).for_each_concurrent(CLOSING_MAX, Client::close);
    closing.await;
}
