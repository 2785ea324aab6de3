//! The load, which is the same for both systems, and its figures.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use futures::stream::FuturesUnordered;
use quorate::clock::Clock;
use tokio::time::Instant;

const NODES: usize = 3;
/// How long a cluster may take to start, and a round to end.
const PATIENCE: Duration = Duration::from_secs(60);

/// A running cluster.
pub(crate) trait Cluster {
    type Connection: Connection;

    /// Connects to a node, counted from 0.
    async fn connect(&self, node: usize) -> anyhow::Result<Self::Connection>;

    /// What its processes have printed.
    fn output(&self) -> String;
}

/// A connection, which its clones share.
pub(crate) trait Connection: Clone {
    /// Sets both keys if both have `version`, or do not exist if that is `None`. Returns their new version, or `None` if
    /// the conditions do not hold.
    async fn set_both(
        &mut self,
        keys: &[String; 2],
        value: &[u8],
        version: Option<u64>,
    ) -> anyhow::Result<Option<u64>>;

    async fn value(&mut self, key: &str) -> anyhow::Result<Vec<u8>>;

    async fn is_at_leader(&mut self) -> anyhow::Result<bool>;
}

/// The rounds of one system with one number of clients.
pub(crate) struct Series<C> {
    writers: Vec<Writer<C>>,
    rates: Vec<f64>,
    latencies: Vec<Duration>,
}

struct Writer<C> {
    connection: C,
    keys: [String; 2],
    version: Option<u64>,
    /// The number of its transactions, which is also the value of both keys.
    count: u64,
}

impl<C: Connection> Series<C> {
    pub(crate) async fn prepare(
        cluster: &impl Cluster<Connection = C>,
        run: usize,
        clients: usize,
        connections: usize,
        is_leader_only: bool,
    ) -> anyhow::Result<Self> {
        let leader = tokio::time::timeout(PATIENCE, find_leader(cluster)).await;
        let leader =
            leader.with_context(|| format!("there is no leader:\n{}", cluster.output()))?;
        let mut open = Vec::new();
        for number in 0..connections {
            let node = if is_leader_only { leader } else { (leader + number) % NODES };
            open.push(cluster.connect(node).await?);
        }
        let writers = (0..clients).zip(open.into_iter().cycle()).map(|(client, connection)| {
            let keys = ["a", "b"].map(|key| format!("bench/{run}/{client}/{key}"));
            Writer { connection, keys, version: None, count: 0 }
        });
        Ok(Self { writers: writers.collect(), rates: Vec::new(), latencies: Vec::new() })
    }

    pub(crate) async fn warm_up(&mut self, length: Duration) -> anyhow::Result<()> {
        self.load(length).await.map(drop)
    }

    /// Measures one round, and returns its rate.
    pub(crate) async fn round(&mut self, length: Duration) -> anyhow::Result<f64> {
        let start = Clock::system().now();
        let latencies = self.load(length).await?;
        let rate = latencies.len() as f64 / (Clock::system().now() - start).as_secs_f64();
        self.rates.push(rate);
        self.latencies.extend(latencies);
        Ok(rate)
    }

    async fn load(&mut self, length: Duration) -> anyhow::Result<Vec<Duration>> {
        let end = Clock::system().now() + length;
        let all: FuturesUnordered<_> =
            self.writers.iter_mut().map(|writer| writer.write_until(end)).collect();
        tokio::time::timeout_at(end + PATIENCE, all.try_concat()).await?
    }

    /// Checks that the system evaluates the conditions, and has the values that were counted.
    pub(crate) async fn finish(mut self) -> anyhow::Result<Figures> {
        let mut at_leader = 0;
        for Writer { connection, keys, version, count } in &mut self.writers {
            let stale = connection.set_both(keys, b"stale", version.map(|it| it - 1)).await?;
            ensure!(stale.is_none(), "a transaction with a wrong version was applied");
            for key in keys {
                ensure!(
                    connection.value(key).await? == count.to_be_bytes(),
                    "{key} has a wrong value"
                );
            }
            at_leader += usize::from(connection.is_at_leader().await?);
        }
        self.rates.sort_by(f64::total_cmp);
        self.latencies.sort();
        let [slowest, median, fastest] =
            [0, 50, 100].map(|percent| percentile(&self.rates, percent));
        let [p50, p99] = [50, 99].map(|percent| percentile(&self.latencies, percent));
        Ok(Figures { median, slowest, fastest, p50, p99, at_leader })
    }
}

impl<C: Connection> Writer<C> {
    /// Returns the latency of each transaction.
    async fn write_until(&mut self, end: Instant) -> anyhow::Result<Vec<Duration>> {
        let clock = Clock::system();
        let (mut latencies, mut sent) = (Vec::new(), clock.now());
        while sent < end {
            self.count += 1;
            let value = self.count.to_be_bytes();
            self.version = self.connection.set_both(&self.keys, &value, self.version).await?;
            ensure!(self.version.is_some(), "a transaction with the right version was refused");
            let answered = clock.now();
            latencies.push(answered - std::mem::replace(&mut sent, answered));
        }
        Ok(latencies)
    }
}

/// Waits until the cluster has a leader.
async fn find_leader(cluster: &impl Cluster) -> usize {
    loop {
        for node in 0..NODES {
            if let Ok(mut connection) = cluster.connect(node).await
                && connection.is_at_leader().await.unwrap_or(false)
            {
                return node;
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn percentile<T: Copy + Default>(sorted: &[T], percent: usize) -> T {
    sorted.get(sorted.len().saturating_sub(1) * percent / 100).copied().unwrap_or_default()
}

/// The rates of the rounds, and the latencies of all their transactions.
pub(crate) struct Figures {
    pub(crate) median: f64,
    slowest: f64,
    fastest: f64,
    p50: Duration,
    p99: Duration,
    /// The clients that were connected to the leader at the end.
    at_leader: usize,
}

impl fmt::Display for Figures {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { median, slowest, fastest, p50, p99, at_leader } = self;
        let [p50, p99] = [p50, p99].map(|latency| latency.as_secs_f64() * 1e3);
        write!(to, "{median:.0} | {slowest:.0} | {fastest:.0} | {p50:.2} | {p99:.2} | {at_leader}")
    }
}
