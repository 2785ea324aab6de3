//! The standard shape of `quorate bench fanout`: updates of a durable key-value bucket, delivered through the followers of
//! its stream.
//!
//! The bucket republishes each stored value to core subscribers. That is the cheapest way for NATS to reach many subscribers,
//! although they get no initial values and cannot resume.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;
use tokio::time::Instant;

use crate::figures::Figures;
use crate::meter::Reading;

use super::connection::Connection;
use super::fanout::{Deliveries, OVERTIME_MAX, STALL_TIMEOUT, listen, plan};
use super::protocol::put_publish;
use super::publish::{ANSWERS, Draws, fill, is_acknowledgement, make_bucket};
use super::server::Program;
use super::{WARM_UP, stream};

// The numbers that follow are those of `quorate bench fanout --standard`.
/// All keys have six digits, so that a sink can count messages by their bytes.
const KEYS: Range<u32> = 100_000..200_000;
const VALUE_BYTES: usize = 200;
const RATE: u32 = 10_000;
const MEASURING: u32 = 2;
const SINKS: usize = 98;
/// Updates that may be unacknowledged.
const WINDOW: u64 = 1_024;
/// The pause between two rounds in which the sinks read, and the most bytes that each of them reads in a round.
const PAUSE: Duration = Duration::from_millis(5);
const READ_BYTES: usize = 1 << 20;

const LIVE: &str = "live.>";
/// The size of a message to a sink, which does not ask for headers.
const MESSAGE_BYTES: u64 = ("MSG live.100000 1 200\r\n\r\n".len() + VALUE_BYTES) as u64;
/// A sink does not see pings, so it answers unasked after this many rounds.
const ROUNDS_PER_PONG: u64 = 2_000;
/// The time for subscriptions to reach the leader's server.
const ROUTING_TIME: Duration = Duration::from_millis(500);

/// Starts a cluster, measures, ends it.
///
/// # Errors
/// When a server ends, an update is refused, or a subscriber is disconnected or lacks values.
pub(crate) async fn run(program: &Program, dir: &Path, time: Duration) -> anyhow::Result<Figures> {
    let option = Some(("republish", json!({ "src": "$KV.bench.>", "dest": LIVE })));
    let (servers, leader) =
        stream::start(program, dir, async |setup| make_bucket(setup, option.clone()).await).await?;
    let followers = [servers.address(leader % 3 + 1)?, servers.address((leader + 1) % 3 + 1)?];
    let connection = fill(followers[0], KEYS, VALUE_BYTES).await?;
    let deliveries = Arc::new(Deliveries::new(MEASURING));
    let mut hosts = followers.into_iter().cycle();
    for (number, address) in hosts.by_ref().take(MEASURING as usize).enumerate() {
        let mut connection = Connection::open(address, None).await?;
        connection.subscribe(LIVE).await?;
        tokio::spawn(listen(number, connection, Arc::clone(&deliveries)));
    }
    let sinks = hosts.take(SINKS).map(open_sink).collect::<anyhow::Result<Vec<_>>>()?;
    let bytes: Arc<[AtomicU64]> = sinks.iter().map(|_| AtomicU64::new(0)).collect();
    let counters = Arc::downgrade(&bytes);
    let discarding = std::thread::spawn(move || discard(&sinks, &counters));
    let counts = || bytes.iter().map(|bytes| bytes.load(Ordering::Relaxed) / MESSAGE_BYTES);
    tokio::time::sleep(ROUTING_TIME).await;

    let mut writer = Writer { connection, draws: Draws::new(), published: 0, acknowledged: 0 };
    writer.publish_for(WARM_UP, &deliveries).await?;
    let pids = servers.pids();
    let before = Reading::take(&pids)?;
    let discarded_before: u64 = counts().sum();
    deliveries.start();
    let started = Instant::now();
    writer.publish_for(time, &deliveries).await?;
    let delivered = deliveries.stop() + counts().sum::<u64>() - discarded_before;
    let (seconds, ended) = (started.elapsed().as_secs_f64(), Instant::now());
    let after = Reading::take(&pids)?;

    while writer.acknowledged < writer.published {
        writer.take_answers().await?;
    }
    deliveries.finish(writer.published).await?;
    while counts().any(|count| count < writer.published) {
        ensure!(!discarding.is_finished(), "a discarding subscriber was disconnected");
        ensure!(ended.elapsed() < 2 * STALL_TIMEOUT, "a discarding subscriber lacks values");
        tokio::time::sleep(PAUSE).await;
    }
    servers.stop().await?;
    let (server_s, client_s) = (after.servers_s - before.servers_s, after.own_s - before.own_s);
    Figures::of(delivered, seconds, &deliveries.latencies_us(), server_s, client_s)
        .context("nothing was delivered")
}

/// Opens a subscribed socket outside the runtime, so that arriving bytes wake no thread.
fn open_sink(address: SocketAddr) -> anyhow::Result<TcpStream> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(STALL_TIMEOUT))?;
    socket.write_all(
        format!("CONNECT {{\"verbose\":false}}\r\nSUB {LIVE} 1\r\nPING\r\n").as_bytes(),
    )?;
    let answer = BufReader::new(&socket).lines().map_while(Result::ok).find(|line| line == "PONG");
    answer.context("the server did not accept a subscriber")?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Reads all sockets in rounds and counts their bytes, until a connection ends or the counters are dropped.
fn discard(sinks: &[TcpStream], counters: &Weak<[AtomicU64]>) -> anyhow::Result<()> {
    let mut scratch = vec![0; READ_BYTES];
    let mut round = 0;
    while let Some(counters) = counters.upgrade() {
        round += 1;
        for (mut socket, counter) in sinks.iter().zip(counters.iter()) {
            if round % ROUNDS_PER_PONG == 0 {
                socket.write_all(b"PONG\r\n")?;
            }
            let count = match socket.read(&mut scratch) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                count => count?,
            };
            ensure!(count > 0, "the server has closed the connection");
            counter.fetch_add(count as u64, Ordering::Relaxed);
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

struct Writer {
    connection: Connection,
    draws: Draws,
    published: u64,
    acknowledged: u64,
}

impl Writer {
    fn has_room(&self) -> bool {
        self.published - self.acknowledged < WINDOW
    }

    async fn publish_for(&mut self, time: Duration, deliveries: &Deliveries) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        for due in plan(RATE, end).take_while(|_| Instant::now() <= end + OVERTIME_MAX) {
            while Instant::now() < due || !self.has_room() {
                self.connection.flush().await?;
                tokio::select! {
                    () = tokio::time::sleep_until(due), if self.has_room() => {}
                    taken = self.take_answers() => taken?,
                }
            }
            let mut value = [0; VALUE_BYTES];
            let (words, _) = value.as_chunks_mut::<8>();
            words.fill_with(|| self.draws.next().to_le_bytes());
            words[0] = deliveries.mark_at(due).to_be_bytes();
            let key = KEYS.start + self.draws.below(KEYS.end - KEYS.start);
            let (subject, reply) = (format_args!("$KV.bench.{key}"), format_args!("{ANSWERS}.0"));
            put_publish(self.connection.outgoing(), subject, Some(reply), &value);
            self.published += 1;
        }
        self.connection.flush().await
    }

    /// Waits for acknowledgements. Cancel-safe.
    async fn take_answers(&mut self) -> anyhow::Result<()> {
        self.connection.fill().await?;
        self.connection.messages(|_, payload, _| {
            ensure!(is_acknowledgement(payload), "{}", String::from_utf8_lossy(payload));
            self.acknowledged += 1;
            Ok(())
        })
    }
}
