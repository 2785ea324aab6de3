//! Transactions of two conditional updates per second, on three Quorate nodes and on three etcd nodes.
//!
//! ```sh
//! cargo build --release
//! cargo run --release -p transactions-bench -- --quorate target/release/quorate
//! ```
//!
//! Both clusters run on loopback with their data in the same directory, and acknowledge a transaction after a majority has
//! flushed it. Their rounds alternate. The clients are spread over the nodes, and the first is at the leader. Each has two
//! keys and one transaction under way, which sets both keys if they still have the version of its previous one.
//!
//! etcd is used through gRPC, without TLS and without authentication. Quorate always has both.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the figures are the output")]

mod etcd;
mod grpc;
mod quorate_cluster;
mod rounds;
mod server;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use self::etcd::Etcd;
use self::quorate_cluster::Quorate;
use self::rounds::Series;

#[derive(Debug, Parser)]
struct Arguments {
    /// The `quorate` binary.
    #[arg(long)]
    quorate: PathBuf,
    /// The `etcd` binary.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Where a temporary directory for both clusters is created. Its disk determines the time of a flush.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// The numbers of concurrent clients.
    #[arg(long, value_delimiter = ',', default_value = "1,64")]
    clients: Vec<NonZeroUsize>,
    /// Let the clients share this many connections. By default, each client has one.
    #[arg(long)]
    connections: Option<NonZeroUsize>,
    /// Connect all clients to the leader. Quorate may rebalance some of them during the run.
    #[arg(long)]
    leader_only: bool,
    /// The measured rounds for each system and number of clients. One more round warms up.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    /// The length of a round.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The first of 100 ports on loopback.
    #[arg(long, default_value_t = 17_400, value_parser = clap::value_parser!(u16).range(1..65_400))]
    base_port: u16,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    tokio::select! {
        compared = Box::pin(compare(&arguments)) => compared,
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
    }
}

async fn compare(arguments: &Arguments) -> anyhow::Result<()> {
    let dir = tempfile::tempdir_in(&arguments.dir)?;
    let quorate = Quorate::start(&arguments.quorate, dir.path(), arguments.base_port)?;
    let etcd = Etcd::start(&arguments.etcd, dir.path(), arguments.base_port + 50)?;
    let (length, mut rows) = (Duration::from_secs(arguments.seconds), Vec::new());
    for (run, clients) in arguments.clients.iter().map(|clients| clients.get()).enumerate() {
        let connections = arguments.connections.map_or(clients, NonZeroUsize::get).min(clients);
        let mut ours =
            Series::prepare(&quorate, run, clients, connections, arguments.leader_only).await?;
        let mut theirs =
            Series::prepare(&etcd, run, clients, connections, arguments.leader_only).await?;
        ours.warm_up(length).await?;
        theirs.warm_up(length).await?;
        for round in 1..=arguments.rounds.get() {
            // Neither system always follows the other.
            let (our_rate, their_rate) = if round % 2 == 1 {
                (ours.round(length).await?, theirs.round(length).await?)
            } else {
                let their_rate = theirs.round(length).await?;
                (ours.round(length).await?, their_rate)
            };
            eprintln!(
                "{clients} clients, round {round}: Quorate {our_rate:.0}/s, etcd {their_rate:.0}/s"
            );
        }
        let (ours, theirs) = (ours.finish().await?, theirs.finish().await?);
        rows.push(format!("| {clients} | Quorate | {ours} | {:.2} |", ours.median / theirs.median));
        rows.push(format!("| {clients} | etcd | {theirs} | 1.00 |"));
    }
    println!("{}; {}\n", server::version(&arguments.quorate)?, server::version(&arguments.etcd)?);
    println!(
        "| clients | system | transactions/s, median | slowest round | fastest round | p50 ms | p99 ms | clients at the leader | relative to etcd |"
    );
    println!("|---|---|---|---|---|---|---|---|---|\n{}", rows.join("\n"));
    Ok(())
}
