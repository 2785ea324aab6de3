//! What an idle connection with one subscription adds to the resident memory of a node.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::packet;
use crate::servers::{Servers, Setup};

/// Connections that come first, so that what a node allocates only once is not counted.
const WARM_UP: usize = 50;
const SETTLING: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    setup: Setup,
    /// Connections without TLS, each with a filter of its own
    #[arg(long, default_value_t = 10_000)]
    connections: usize,
}

pub async fn run(options: &Options) -> Result<()> {
    let servers = Servers::quorate(&options.setup, 1).await?;
    let (nodes, count) = (&servers.nodes, options.connections);
    let _first = Client::subscribers(nodes, WARM_UP, |number| format!("first/{number}"), 1).await?;
    sleep(SETTLING).await;
    let before = servers.resident_kib()?;
    let clients = Client::subscribers(nodes, count, |number| format!("idle/{number}"), 1).await?;
    sleep(SETTLING).await;
    let (after, busy_s) = (servers.resident_kib()?, servers.processor_s()?);
    sleep(SETTLING).await;
    let busy = (servers.processor_s()? - busy_s) / SETTLING.as_secs_f64();
    // A connection that the node has closed would cost nothing.
    for mut client in clients {
        packet::put(&mut client.output, packet::PINGREQ, &[]);
        timeout(SETTLING, client.next()).await?.context("a connection did not last")?;
    }
    println!(
        "{count} idle connections: {:.1} KiB each ({:.1} MiB before, {:.1} after), {:.1} % of a core",
        (after - before) / count as f64,
        before / 1024.0,
        after / 1024.0,
        busy * 100.0
    );
    Ok(())
}
