//! `quorate bench fanout`: one topic to many subscribers, from the publishing call to delivery.

mod source;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::output;
use quorate_client::{Client, Event, EventStream, Target};
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{ExitCode, OwnedTask, Supervisor};

use self::source::Source;
use super::report::{Column, Latency, Row, column, latencies, per_second};
use super::testbed::measure::Reading;
use super::testbed::setup::{ProfileChoice, TestbedArguments};
use super::testbed::{ClientPool, Testbed};
use super::workload::closed_loop::nanoseconds;
use super::workload::web_client::{WebPool, WebSession};
use super::workload::{self, mark_of};
use super::{CONNECTING_MAX, WARM_UP};

/// The numbers of subscribers that are measured in turn when none is named.
const SUBSCRIBERS: [u32; 3] = [1, 100, 1_000];
/// Bytes of each value.
const VALUE_BYTES: usize = 100;
/// Without a rate: values that may be published and not delivered to the average subscriber.
const OUTSTANDING_MAX: u64 = 256;
/// Histograms that the subscribers share, so that few wait for each other.
const SHARDS: usize = 8;
const COLUMNS: &[Column] = &[
    ("subscribers", column::subscribers),
    ("over", |row| column::setting(row, "transport")),
    ("mode", mode),
    ("asleep", |row| column::setting(row, "asleep")),
    ("deliveries/s", column::rate),
    ("p50 / p99 / p99.9 ms", column::latency),
    ("server CPU s/M", column::server_cpu),
    ("client CPU s/M", column::client_cpu),
    ("RSS MB", column::rss),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The number of subscribers, each with one session. By default, 1, 100 and 1000 are measured in turn.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    subscribers: Option<u32>,
    /// Updates per second. By default, publish as fast as possible with 256 values in flight.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// The number of sockets that the subscribers share, at most one per subscriber.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    endpoints: u32,
    /// How long to measure each number of subscribers, after a one-second warm-up.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// Measure again with this many extra subscribers that read nothing, and measure how quickly they receive the
    /// latest value once they resume reading.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    asleep: Option<u32>,
    /// Measure again with WebSocket subscribers that use the JSON protocol without TLS.
    #[arg(long, conflicts_with = "profile")]
    web: bool,
    /// The number of nodes in the temporary cluster: 1, or 3 to 7.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    #[command(flatten)]
    choice: ProfileChoice,
    #[command(flatten)]
    testbed: TestbedArguments,
}

/// The subscribers of one measurement.
#[derive(Clone, Copy)]
struct Readers<'a> {
    subscribers: u32,
    /// So many more read nothing.
    asleep: u32,
    /// Opens the sessions over WebSocket; without it they use QUIC.
    web: Option<&'a WebPool>,
}

fn mode(row: &Row) -> String {
    match row.settings.get("rate").and_then(serde_json::Value::as_u64) {
        Some(rate) => format!("{rate}/s"),
        None => "max".to_owned(),
    }
}

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let setup =
        arguments.testbed.setup("fanout", COLUMNS, arguments.nodes).or_profile(&arguments.choice);
    setup.run(async |testbed, report| {
        let client = testbed.connect_to_leader().await?;
        let target = match arguments.asleep {
            None => {
                let added = testbed.add_topics(&client, 1, VALUE_BYTES).await?;
                added.into_iter().next().context("the topic was added")?
            }
            // Who reads again wants the newest value.
            Some(_) => {
                let path = workload::path_of(0)?;
                let plain = Specification::plain(TopicType::Binary);
                Target::Topic(client.add_topic(path, &plain).await?.topic)
            }
        };
        let numbers = arguments.subscribers.map_or_else(|| SUBSCRIBERS.to_vec(), |n| vec![n]);
        let web = arguments.web.then(|| WebPool::new(testbed)).transpose()?;
        for subscribers in numbers {
            let awake = Readers { subscribers, asleep: 0, web: None };
            let beside = arguments.asleep.map(|asleep| Readers { asleep, ..awake });
            let over_web = web.as_ref().map(|web| Readers { web: Some(web), ..awake });
            for readers in [Some(awake), beside, over_web].into_iter().flatten() {
                output::note(format!("{subscribers} subscribers: {} s", arguments.seconds));
                report.add(measure(testbed, &client, &target, readers, arguments).await?);
            }
        }
        testbed.tidy(&client).await?;
        client.close().await;
        Ok(())
    })
}

async fn measure(
    testbed: &mut Testbed,
    client: &Client,
    target: &Target,
    readers: Readers<'_>,
    arguments: &Arguments,
) -> anyhow::Result<Row> {
    let Readers { subscribers, asleep, web } = readers;
    let endpoints = arguments.endpoints.min(subscribers);
    let pool = ClientPool::new(testbed.configuration()?, endpoints)?;
    let servers = testbed.servers();
    let deliveries = Arc::new(Deliveries::new(subscribers));
    let sessions = testbed.run(Subscribers::connect(&pool, readers, &deliveries)).await?;
    let sleepers = testbed.run(Sleepers::connect(&pool, asleep)).await?;
    let mut source = Source::new(client, target, arguments.rate, Arc::clone(&deliveries));
    let time = Duration::from_secs(arguments.seconds);
    let measured = testbed
        .run(async {
            source.publish_for(WARM_UP).await?;
            let before = Reading::take(servers.as_ref())?;
            deliveries.start();
            let (published_before, started) = (source.published, source.clock.now());
            source.publish_for(time).await?;
            let delivered = deliveries.stop();
            let seconds = source.clock.since(started).as_secs_f64();
            let after = Reading::take(servers.as_ref())?;
            let published = source.published - published_before;
            let missing = source.finish().await?;
            Ok((delivered, seconds, after.cost_since(&before, delivered), published, missing))
        })
        .await?;
    let (delivered, seconds, cost, published, missing) = measured;
    ensure!(!sessions.has_lost_one(), "the session of a subscriber has ended");
    let woken = testbed.run(sleepers.wake(&source)).await?;
    sessions.close().await;
    let settings = testbed.settings(json!({
        "value_bytes": VALUE_BYTES,
        "rate": arguments.rate,
        "transport": web.map_or("QUIC", |_| "WebSocket"),
        "tls": web.is_none(),
        "endpoints": web.is_none().then_some(endpoints),
        "asleep": asleep,
        "seconds": arguments.seconds,
    }));
    let figures = json!({
        "delivered": delivered,
        "published_per_s": per_second(published, seconds).round(),
        "seconds": seconds,
        "missing": missing,
        "newest_after_sleep_ms": woken.map(|time| time.as_secs_f64() * 1e3),
    });
    Ok(Row {
        subscribers: Some(subscribers),
        rate_per_s: Some(per_second(delivered, seconds)),
        latency: deliveries.latency(),
        cost,
        figures: super::fields(figures),
        settings,
        ..Row::default()
    })
}

/// The deliveries to all subscribers, counted together.
struct Deliveries {
    clock: Clock,
    /// Marks are the nanoseconds from here to the publishing call, plus one: 0 marks no call.
    origin: Instant,
    subscribers: u64,
    total: AtomicU64,
    measured: AtomicU64,
    is_measuring: AtomicBool,
    latencies_us: [Mutex<Histogram<u64>>; SHARDS],
    /// Notified whenever enough values were delivered.
    progress: Notify,
    step: u64,
    ended: AtomicU64,
}

impl Deliveries {
    fn new(subscribers: u32) -> Self {
        let clock = Clock::system();
        Self {
            clock,
            origin: clock.now(),
            subscribers: u64::from(subscribers.max(1)),
            total: AtomicU64::new(0),
            measured: AtomicU64::new(0),
            is_measuring: AtomicBool::new(false),
            latencies_us: std::array::from_fn(|_| Mutex::new(latencies())),
            progress: Notify::new(),
            step: (u64::from(subscribers) * OUTSTANDING_MAX / 8).max(1),
            ended: AtomicU64::new(0),
        }
    }

    fn now(&self) -> u64 {
        nanoseconds(self.clock.since(self.origin)) + 1
    }

    /// Counts the marks that a subscriber received together.
    fn take(&self, subscriber: u32, marks: &[u64]) {
        let (now, count) = (self.now(), marks.len() as u64);
        if self.is_measuring.load(Ordering::Relaxed) {
            self.measured.fetch_add(count, Ordering::Relaxed);
            if let Some(shard) = self.latencies_us.get(subscriber as usize % SHARDS) {
                let mut shard = shard.lock();
                for mark in marks {
                    shard.saturating_record((now.saturating_sub(*mark) / 1_000).max(1));
                }
            }
        }
        let before = self.total.fetch_add(count, Ordering::Relaxed);
        if before / self.step != (before + count) / self.step {
            self.progress.notify_one();
        }
    }

    fn start(&self) {
        self.is_measuring.store(true, Ordering::Relaxed);
    }

    /// Stops measuring; returns the number of deliveries.
    fn stop(&self) -> u64 {
        self.is_measuring.store(false, Ordering::Relaxed);
        self.measured.load(Ordering::Relaxed)
    }

    fn latency(&self) -> Option<Latency> {
        let mut sum = latencies();
        for shard in &self.latencies_us {
            let shard = shard.lock();
            // All have the same bounds.
            sum.add(&*shard).ok()?;
        }
        Latency::of(&sum)
    }

    /// Values that the average subscriber has received.
    fn average(&self) -> u64 {
        self.total.load(Ordering::Relaxed) / self.subscribers
    }
}

/// The subscribers, each with its own session and task.
struct Subscribers {
    /// Sessions over WebSocket belong to their tasks.
    clients: Vec<Client>,
    tasks: Vec<OwnedTask>,
    deliveries: Arc<Deliveries>,
}

impl Subscribers {
    async fn connect(
        pool: &ClientPool,
        Readers { subscribers, web, .. }: Readers<'_>,
        deliveries: &Arc<Deliveries>,
    ) -> anyhow::Result<Self> {
        let supervisor = &Supervisor::new("bench");
        let progress = output::progress(Some(subscribers.into()), "subscribers");
        let arrivals = futures::stream::iter((0..subscribers).map(|number| async move {
            let deliveries = Arc::clone(deliveries);
            if let Some(web) = web {
                let session = web.connect(number, workload::EVERYTHING).await?;
                let listening = listen_to_web(number, session, deliveries);
                return anyhow::Ok((None, supervisor.spawn("subscriber", listening)));
            }
            let client = pool.connect(number).await?;
            let mut events = client.subscribe(workload::EVERYTHING).await?;
            // The topic's initial value does not count as a delivery.
            while !matches!(
                events.next().await.context("a session has ended")?,
                Event::Current { .. }
            ) {}
            let listening = listen(number, events, deliveries);
            Ok((Some(client), supervisor.spawn("subscriber", listening)))
        }));
        let mut arrivals = arrivals.buffer_unordered(CONNECTING_MAX);
        let (mut clients, mut tasks) = (Vec::new(), Vec::new());
        while let Some((client, task)) = arrivals.try_next().await? {
            tasks.push(task.abort_on_drop());
            clients.extend(client);
            progress.inc(1);
        }
        progress.finish_and_clear();
        Ok(Self { clients, tasks, deliveries: Arc::clone(deliveries) })
    }

    fn has_lost_one(&self) -> bool {
        self.deliveries.ended.load(Ordering::Relaxed) > 0
    }

    async fn close(self) {
        drop(self.tasks);
        super::close_all(&self.clients).await;
    }
}

/// Subscribers that read nothing while the others are measured.
struct Sleepers(Vec<(Client, EventStream)>);

impl Sleepers {
    async fn connect(pool: &ClientPool, count: u32) -> anyhow::Result<Self> {
        let mut sleepers = Vec::new();
        for number in 0..count {
            let client = pool.connect(number).await?;
            let events = client.subscribe(workload::EVERYTHING).await?;
            sleepers.push((client, events));
        }
        Ok(Self(sleepers))
    }

    /// Reads until each has the newest value; returns the longest time that took.
    async fn wake(self, source: &Source<'_>) -> anyhow::Result<Option<Duration>> {
        let started = source.clock.now();
        let mut longest = None;
        for (client, mut events) in self.0 {
            while let Some(event) = events.next().await {
                let Event::Value { value: Some(value), .. } = event else { continue };
                if mark_of(&value) == Some(source.newest) {
                    break;
                }
            }
            ensure!(events.ended().is_none(), "the session of a paused subscriber has ended");
            longest = Some(source.clock.since(started));
            client.close().await;
        }
        Ok(longest)
    }
}

async fn listen(number: u32, mut events: EventStream, deliveries: Arc<Deliveries>) {
    let mut marks = Vec::new();
    while let Some(event) = events.next().await {
        let mut next = Some(event);
        while let Some(event) = next {
            if let Event::Value { value: Some(value), initial: false, .. } = &event {
                marks.extend(mark_of(value));
            }
            next = if marks.len() < 256 { events.try_next() } else { None };
        }
        if !marks.is_empty() {
            deliveries.take(number, &marks);
            marks.clear();
        }
    }
    deliveries.ended.fetch_add(1, Ordering::Relaxed);
}

async fn listen_to_web(number: u32, mut session: WebSession, deliveries: Arc<Deliveries>) {
    let mut marks = Vec::new();
    while session.receive(&mut marks).await.is_ok() {
        if !marks.is_empty() {
            deliveries.take(number, &marks);
            marks.clear();
        }
    }
    deliveries.ended.fetch_add(1, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_count_only_while_they_are_measured() {
        let deliveries = Deliveries::new(2);
        deliveries.take(0, &[1, 1]);
        assert!(deliveries.latency().is_none());
        deliveries.start();
        deliveries.take(1, &[deliveries.now(), deliveries.now()]);
        deliveries.take(9, &[deliveries.now()]);
        assert_eq!(deliveries.stop(), 3);
        deliveries.take(0, &[1]);
        assert_eq!(deliveries.stop(), 3);
        assert_eq!(deliveries.average(), 3);
        assert!(deliveries.latency().is_some());
    }
}
