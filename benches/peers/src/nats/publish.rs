//! Durable updates of a JetStream key-value bucket: three replicas in files, each answered after its
//! flush, from one connection to the leader's node.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use hdrhistogram::Histogram;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::figures::{Figures, latencies};
use crate::meter::Reading;
use crate::scenario::TOPICS;

use super::WARM_UP;
use super::batch::Batch;
use super::connection::Connection;
use super::protocol::put_publish;
use super::server::Program;
use super::stream;

/// Unanswered updates while the keys get their first values.
const FILL_WINDOW: u32 = 1_024;
/// Subject for the answers to updates, followed by the update's place in the window.
pub(super) const ANSWERS: &str = "_INBOX.u";

/// Starts a cluster, measures, ends it.
///
/// # Errors
/// When a server ends or an update is refused.
pub(crate) async fn run(
    program: &Program,
    dir: &Path,
    window: u32,
    value_bytes: usize,
    is_batched: bool,
    time: Duration,
) -> anyhow::Result<Figures> {
    let option = is_batched.then_some(("allow_batched", Value::Bool(true)));
    let (servers, leader) =
        stream::start(program, dir, async |setup| make_bucket(setup, option.clone()).await).await?;
    let connection = fill(servers.address(leader)?, 0..TOPICS, value_bytes).await?;
    let mut updates = ClosedLoop::new(connection, window, value_bytes, Keys::Drawn);
    updates.batch = is_batched.then(Batch::default);
    updates.publish_until(Some(WARM_UP)).await?;
    let pids = servers.pids();
    let before = Reading::take(&pids)?;
    updates.latencies_us.reset();
    let started = Instant::now();
    let acknowledged = updates.publish_until(Some(time)).await?;
    let seconds = started.elapsed().as_secs_f64();
    let after = Reading::take(&pids)?;
    let (server_s, client_s) = (after.servers_s - before.servers_s, after.own_s - before.own_s);
    let figures = Figures::of(acknowledged, seconds, &updates.latencies_us, server_s, client_s);
    servers.stop().await?;
    figures.context("nothing was acknowledged")
}

/// Gives each key a value, and returns the connection, which has subscribed to [`ANSWERS`].
pub(super) async fn fill(
    address: SocketAddr,
    keys: Range<u32>,
    value_bytes: usize,
) -> anyhow::Result<Connection> {
    let mut connection = Connection::open(address, None).await?;
    connection.subscribe(&format!("{ANSWERS}.>")).await?;
    let mut filling = ClosedLoop::new(connection, FILL_WINDOW, value_bytes, Keys::Each(keys));
    filling.publish_until(None).await?;
    Ok(filling.connection)
}

/// Makes the bucket as `nats kv add` does, with one further option, and gives the number of its leader's node.
pub(super) async fn make_bucket(
    connection: &mut Connection,
    option: Option<(&str, Value)>,
) -> anyhow::Result<usize> {
    let mut bucket = json!({
        "name": "KV_bench",
        "subjects": ["$KV.bench.>"],
        "retention": "limits",
        "max_consumers": -1,
        "max_msgs": -1,
        "max_bytes": -1,
        "max_age": 0,
        "max_msgs_per_subject": 1,
        "max_msg_size": -1,
        "storage": "file",
        "discard": "new",
        "num_replicas": 3,
        "duplicate_window": 120_000_000_000_u64,
        "allow_rollup_hdrs": true,
        "deny_delete": true,
        "allow_direct": true,
    });
    if let Some((name, value)) = option {
        bucket[name] = value;
    }
    stream::create(connection, "STREAM", "KV_bench", &bucket).await
}

/// How the next key is chosen.
enum Keys {
    /// Each key once, in order; these are left.
    Each(Range<u32>),
    /// Drawn uniformly, the same in every run.
    Drawn,
}

/// A number of updates that are unanswered at any time.
struct ClosedLoop {
    connection: Connection,
    /// When the update in each place of the window was sent.
    sent: Vec<Instant>,
    idle: Vec<usize>,
    /// With a batch, one answer acknowledges many updates. Without one, each update is answered.
    batch: Option<Batch>,
    keys: Keys,
    draws: Draws,
    payload: Vec<u8>,
    latencies_us: Histogram<u64>,
}

impl ClosedLoop {
    fn new(connection: Connection, window: u32, value_bytes: usize, keys: Keys) -> Self {
        Self {
            connection,
            sent: vec![Instant::now(); window as usize],
            idle: (0..window as usize).collect(),
            batch: None,
            keys,
            draws: Draws::new(),
            payload: vec![b'v'; value_bytes],
            latencies_us: latencies(),
        }
    }

    /// Publishes for a time, or until all keys were sent and all updates answered. Returns how many were
    /// acknowledged; updates that are unanswered at the end of the time are not waited for.
    async fn publish_until(&mut self, time: Option<Duration>) -> anyhow::Result<u64> {
        let end = time.map(|time| Instant::now() + time);
        let mut acknowledged = 0;
        loop {
            while let Some(place) = self.idle.pop() {
                if !self.send(place) {
                    self.idle.push(place);
                    break;
                }
            }
            if self.idle.len() == self.sent.len() {
                return Ok(acknowledged);
            }
            self.connection.flush().await?;
            self.connection.fill().await?;
            let now = Instant::now();
            let mut acknowledge = |place: usize| {
                let sent = self.sent.get(place).context("an answer to nothing")?;
                let latency = now.saturating_duration_since(*sent);
                self.latencies_us.saturating_record(u64::try_from(latency.as_micros())?.max(1));
                self.idle.push(place);
                acknowledged += 1;
                Ok(())
            };
            self.connection.messages(|subject, payload, _| match &mut self.batch {
                Some(batch) => batch.acknowledged_by(payload)?.try_for_each(&mut acknowledge),
                None => {
                    ensure!(is_acknowledgement(payload), "{}", String::from_utf8_lossy(payload));
                    acknowledge(number_of(subject)?)
                }
            })?;
            if end.is_some_and(|end| now >= end) {
                return Ok(acknowledged);
            }
        }
    }

    /// Sends the next update from a place of the window; false if no key is left.
    fn send(&mut self, place: usize) -> bool {
        let key = match &mut self.keys {
            Keys::Each(left) => match left.next() {
                Some(key) => key,
                None => return false,
            },
            Keys::Drawn => self.draws.below(TOPICS),
        };
        let mark = self.draws.next().to_be_bytes();
        if let Some(start) = self.payload.first_chunk_mut() {
            *start = mark;
        }
        if let Some(sent) = self.sent.get_mut(place) {
            *sent = Instant::now();
        }
        let (outgoing, subject) = (self.connection.outgoing(), format_args!("$KV.bench.{key}"));
        let mut put = |reply: std::fmt::Arguments<'_>| {
            put_publish(outgoing, subject, Some(reply), &self.payload);
        };
        match &mut self.batch {
            Some(batch) => put(format_args!("{ANSWERS}.{}", batch.add(place))),
            None => put(format_args!("{ANSWERS}.{place}")),
        }
        true
    }
}

/// The number at the end of an answer's subject.
pub(super) fn number_of(subject: &[u8]) -> anyhow::Result<usize> {
    let number = subject.rsplit(|byte| *byte == b'.').next().unwrap_or(subject);
    match std::str::from_utf8(number).ok().and_then(|number| number.parse().ok()) {
        Some(place) => Ok(place),
        None => bail!("an answer to {}", String::from_utf8_lossy(subject)),
    }
}

/// A stored update is answered with its sequence number in the stream.
pub(super) fn is_acknowledgement(payload: &[u8]) -> bool {
    payload.starts_with(b"{\"stream\":") && payload.windows(6).any(|part| part == b"\"seq\":")
}

/// Numbers that look random and are the same in every run (xorshift).
pub(super) struct Draws(u64);

impl Draws {
    pub(super) fn new() -> Self {
        Self(0x9E37_79B9_7F4A_7C15)
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    pub(super) fn below(&mut self, bound: u32) -> u32 {
        let wide = u128::from(self.next()) * u128::from(bound);
        // Below the bound, which was 32 bits wide.
        (wide >> 64) as u32
    }
}
