//! What idle connections cost a node in memory and processor time, and how long one message takes to reach them all.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Resource, getrlimit};
use tokio::time::{Instant, sleep, timeout};

use crate::client::Client;
use crate::packet::{Connect, Packet, QOS_1};
use crate::servers::{Servers, Setup};

/// Connections that come first, so that what a node allocates only once is not counted.
const WARM_UP: usize = 50;
const SETTLING: Duration = Duration::from_secs(5);
/// How long the idle connections are measured. The timers of a session have this period.
const HOLD: Duration = Duration::from_secs(60);
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Open files that a process needs beside the measured connections.
const SPARE_FILES: usize = 1_000;
/// The sessions of one principal may take half of the memory for all sessions, so they are spread over several.
const PRINCIPALS: [&str; 4] = ["idle0", "idle1", "idle2", "idle3"];
/// The topic to which all connections subscribe.
const COMMON: &str = "idle/all";

#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    setup: Setup,
    /// Connections without TLS, each from another loopback address, with its own filter and a common one
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=200_000))]
    connections: u32,
}

pub async fn run(options: &Options) -> Result<()> {
    let count = options.connections as usize;
    check_open_files(count)?;
    let settings = format!("limits.connections = {}\n", count + 10_000);
    let servers = Servers::quorate_with(&options.setup, 1, &settings, &PRINCIPALS).await?;
    let nodes = &servers.nodes;
    let principal = |number: usize| PRINCIPALS[number % PRINCIPALS.len()];
    let first = |number: usize| (principal(number), vec![format!("first/{number}")]);
    let _first = Client::subscribers_as(nodes, WARM_UP, first, 1).await?;
    let mut publisher = Client::connect(nodes[0], 0, &Connect::new("publisher")).await?;
    sleep(SETTLING).await;
    let before = servers.resident_kib()?;
    let idle =
        |number: usize| (principal(number), vec![format!("idle/{number}"), COMMON.to_owned()]);
    let mut clients = Client::subscribers_as(nodes, count, idle, 1).await?;
    sleep(SETTLING).await;
    let busy_s = servers.processor_s()?;
    sleep(HOLD).await;
    let busy = (servers.processor_s()? - busy_s) / HOLD.as_secs_f64();
    let after = servers.resident_kib()?;
    // This also shows that the node has closed no connection, which would cost nothing.
    let reaching = timeout(MESSAGE_TIMEOUT, reach_all(&mut publisher, &mut clients));
    let reached = reaching.await.context("the message did not reach all connections")??;
    println!(
        "{count} idle connections: {:.1} KiB each ({:.1} MiB before, {:.1} after), {:.1} % of a core, \
         one message reaches all in {:.1} ms",
        (after - before) / count as f64,
        before / 1024.0,
        after / 1024.0,
        busy * 100.0,
        reached.as_secs_f64() * 1e3
    );
    Ok(())
}

/// Each connection is an open file, in this process and in the node, which inherits the limit.
fn check_open_files(count: usize) -> Result<()> {
    let limit = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |limit| limit as usize);
    ensure!(
        count + SPARE_FILES <= limit,
        "{count} connections need {} open files, but the limit of open files (RLIMIT_NOFILE) is {limit}; \
         raise the hard limit (`ulimit -Hn`), or use --connections {} or less",
        count + SPARE_FILES,
        limit.saturating_sub(SPARE_FILES)
    );
    Ok(())
}

/// Publishes one message, and returns the time until the last client has it.
async fn reach_all(publisher: &mut Client, clients: &mut [Client]) -> Result<Duration> {
    let started = Instant::now();
    publisher.put_publish(COMMON, QOS_1, 1, &[b'v'; 100]);
    publisher.acknowledgement().await?;
    for client in clients {
        while !matches!(
            client.next().await.context("a connection did not last")?,
            Packet::Message { .. }
        ) {}
    }
    Ok(started.elapsed())
}
