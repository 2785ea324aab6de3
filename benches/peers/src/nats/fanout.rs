//! Core publish and subscribe over TLS: one subject to many subscribers, each its own connection.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use hdrhistogram::Histogram;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::figures::{Figures, latencies};
use crate::meter::Reading;

use super::WARM_UP;
use super::connection::Connection;
use super::protocol::put_publish;
use super::server::{Program, Servers};

// The numbers that follow are those of `quorate bench fanout`.
const VALUE_BYTES: usize = 100;
/// Without a rate: values that may be published and not delivered to the average subscriber.
const OUTSTANDING_MAX: u64 = 256;
/// Values that are published in one go, without a rate.
const BURST: u64 = 16;
/// How long after its end a phase may still send the updates that were planned for it.
pub(super) const OVERTIME_MAX: Duration = Duration::from_secs(1);
/// Histograms that the subscribers share; several, to reduce contention.
const SHARDS: usize = 8;
/// Subscribers that connect at a time.
const CONNECTING_MAX: usize = 64;
/// The run fails after this time without a delivery.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const SUBJECT: &str = "bench";

/// Starts a server, measures, ends it.
///
/// # Errors
/// When the server ends, or a connection does.
pub(crate) async fn run(
    program: &Program,
    dir: &Path,
    subscribers: u32,
    rate: Option<u32>,
    time: Duration,
) -> anyhow::Result<Figures> {
    let (mut servers, tls) = Servers::with_tls(program, dir, 1)?;
    let publisher = servers.connect(1, Some(&tls)).await?;
    let address = servers.address(1)?;
    let deliveries = Arc::new(Deliveries::new(subscribers));
    let (tls, counted) = (&tls, &deliveries);
    let connecting = (0..subscribers).map(|number| async move {
        let mut connection = Connection::open(address, Some(tls)).await?;
        connection.subscribe(SUBJECT).await?;
        let listening = listen(number as usize, connection, Arc::clone(counted));
        anyhow::Ok(tokio::spawn(listening))
    });
    let audience: Vec<JoinHandle<()>> =
        futures::stream::iter(connecting).buffer_unordered(CONNECTING_MAX).try_collect().await?;
    let payload = vec![b'v'; VALUE_BYTES];
    let mut source = Source { publisher, payload, published: 0, deliveries };
    source.publish_for(WARM_UP, rate).await?;
    let pids = servers.pids();
    let before = Reading::take(&pids)?;
    source.deliveries.start();
    let started = Instant::now();
    source.publish_for(time, rate).await?;
    let delivered = source.deliveries.stop();
    let seconds = started.elapsed().as_secs_f64();
    let after = Reading::take(&pids)?;
    source.deliveries.finish(source.published).await?;
    audience.iter().for_each(JoinHandle::abort);
    servers.stop().await?;
    let latencies_us = source.deliveries.latencies_us();
    let (server_s, client_s) = (after.servers_s - before.servers_s, after.own_s - before.own_s);
    Figures::of(delivered, seconds, &latencies_us, server_s, client_s)
        .context("nothing was delivered")
}

/// What all subscribers have received, counted together.
pub(super) struct Deliveries {
    /// Values carry the nanoseconds from here to the planned or actual publishing call.
    origin: Instant,
    subscribers: u64,
    total: AtomicU64,
    /// The total when the measurement began.
    total_before: AtomicU64,
    /// Latencies count from this mark on, also if the value arrives after the measured time.
    first_mark: AtomicU64,
    latencies_us: [Mutex<Histogram<u64>>; SHARDS],
    /// Notified after each step of deliveries.
    progress: Notify,
    step: u64,
    ended: AtomicU64,
}

impl Deliveries {
    pub(super) fn new(subscribers: u32) -> Self {
        Self {
            origin: Instant::now(),
            subscribers: u64::from(subscribers),
            total: AtomicU64::new(0),
            total_before: AtomicU64::new(0),
            first_mark: AtomicU64::new(u64::MAX),
            latencies_us: std::array::from_fn(|_| Mutex::new(latencies())),
            progress: Notify::new(),
            step: (u64::from(subscribers) * OUTSTANDING_MAX / 8).max(1),
            ended: AtomicU64::new(0),
        }
    }

    fn now(&self) -> u64 {
        self.mark_at(Instant::now())
    }

    pub(super) fn mark_at(&self, time: Instant) -> u64 {
        u64::try_from(time.duration_since(self.origin).as_nanos()).unwrap_or(u64::MAX)
    }

    pub(super) fn start(&self) {
        self.first_mark.store(self.now(), Ordering::Relaxed);
        self.total_before.store(self.total.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Returns the number of deliveries since the start.
    pub(super) fn stop(&self) -> u64 {
        self.total.load(Ordering::Relaxed) - self.total_before.load(Ordering::Relaxed)
    }

    /// Waits until all subscribers have received this many values.
    pub(super) async fn finish(&self, published: u64) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let lost = self.ended.load(Ordering::Relaxed);
            ensure!(lost == 0, "the connections of {lost} subscribers have ended");
            if self.average() >= published {
                return Ok(());
            }
            ensure!(
                started.elapsed() < STALL_TIMEOUT,
                "values are missing after {STALL_TIMEOUT:?}"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Counts the marks that a subscriber received together.
    fn take(&self, subscriber: usize, marks: &[u64]) {
        let (now, count) = (self.now(), marks.len() as u64);
        if let Some(shard) = self.latencies_us.get(subscriber % SHARDS) {
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            let first = self.first_mark.load(Ordering::Relaxed);
            for mark in marks.iter().filter(|mark| **mark >= first) {
                shard.saturating_record((now.saturating_sub(*mark) / 1_000).max(1));
            }
        }
        let before = self.total.fetch_add(count, Ordering::Relaxed);
        if before / self.step != (before + count) / self.step {
            self.progress.notify_one();
        }
    }

    /// Values that the average subscriber has received.
    fn average(&self) -> u64 {
        self.total.load(Ordering::Relaxed) / self.subscribers
    }

    pub(super) fn latencies_us(&self) -> Histogram<u64> {
        let mut sum = latencies();
        for shard in &self.latencies_us {
            let shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            sum.add(&*shard).expect("all have the same bounds");
        }
        sum
    }
}

pub(super) async fn listen(number: usize, mut connection: Connection, deliveries: Arc<Deliveries>) {
    let mut marks = Vec::new();
    let ended: anyhow::Result<()> = async {
        loop {
            connection.fill().await?;
            connection.messages(|_, payload, _| {
                let mark = payload.first_chunk().copied().context("a value without a mark")?;
                marks.push(u64::from_be_bytes(mark));
                Ok(())
            })?;
            deliveries.take(number, &marks);
            marks.clear();
            connection.flush().await?;
        }
    }
    .await;
    if ended.is_err() {
        deliveries.ended.fetch_add(1, Ordering::Relaxed);
    }
}

/// The planned times of updates at a fixed rate. An update carries its planned time, so a stall counts for all updates that
/// it delays.
pub(super) fn plan(rate: u32, end: Instant) -> impl Iterator<Item = Instant> {
    let start = Instant::now();
    (0..)
        .map(move |number| start + Duration::from_secs(number) / rate)
        .take_while(move |due| *due < end)
}

/// The publisher. It reads nothing: the server sends its first ping only after minutes.
struct Source {
    publisher: Connection,
    payload: Vec<u8>,
    published: u64,
    deliveries: Arc<Deliveries>,
}

impl Source {
    async fn publish_for(&mut self, time: Duration, rate: Option<u32>) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        match rate {
            Some(rate) => self.publish_at(rate, end).await,
            None => self.publish_until(end).await,
        }
    }

    /// Publishes at a fixed rate, whether or not subscribers keep up.
    async fn publish_at(&mut self, rate: u32, end: Instant) -> anyhow::Result<()> {
        for due in plan(rate, end).take_while(|_| Instant::now() <= end + OVERTIME_MAX) {
            if Instant::now() < due {
                tokio::time::sleep_until(due).await;
            }
            self.publish(self.deliveries.mark_at(due));
            self.publisher.flush().await?;
        }
        tokio::time::sleep_until(end).await;
        Ok(())
    }

    /// Publishes as fast as the subscribers receive.
    async fn publish_until(&mut self, end: Instant) -> anyhow::Result<()> {
        while Instant::now() < end {
            if self.published < self.deliveries.average() + OUTSTANDING_MAX {
                for _ in 0..BURST {
                    self.publish(self.deliveries.now());
                }
                self.publisher.flush().await?;
                continue;
            }
            let limit = end.min(Instant::now() + STALL_TIMEOUT);
            let progress = self.deliveries.progress.notified();
            let came = tokio::time::timeout_at(limit, progress).await.is_ok();
            ensure!(came || Instant::now() >= end, "no delivery for {STALL_TIMEOUT:?}");
        }
        Ok(())
    }

    fn publish(&mut self, mark: u64) {
        if let Some(start) = self.payload.first_chunk_mut() {
            *start = mark.to_be_bytes();
        }
        let subject = format_args!("{SUBJECT}");
        put_publish(self.publisher.outgoing(), subject, None, &self.payload);
        self.published += 1;
    }
}
