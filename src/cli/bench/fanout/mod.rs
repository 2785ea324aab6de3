//! `quorate bench fanout`: one topic or a tree of topics to many subscribers, from the publishing call to delivery.

mod deliveries;
mod sinks;
mod source;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::json;

use crate::nodes::local_cluster::NodePlace;
use crate::output;
use quorate_client::{Client, ClientConfig, Event, EventStream, Target};
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_runtime::supervisor::{ExitCode, OwnedTask, Supervisor};

use self::deliveries::Deliveries;
use self::sinks::Sinks;
use self::source::Source;
use super::report::{Column, Row, column, per_second};
use super::testbed::measure::Reading;
use super::testbed::setup::{ProfileChoice, TestbedArguments};
use super::testbed::{ClientPool, Testbed};
use super::workload::web_client::{WebPool, WebSession};
use super::workload::{self, mark_of};
use super::{CONNECTING_MAX, WARM_UP};

/// The numbers of subscribers that are measured in turn when none is named.
const SUBSCRIBERS: [u32; 3] = [1, 100, 1_000];
/// The default size of a value.
const VALUE_BYTES: u32 = 100;
/// Without a rate: values that may be published and not delivered to the average subscriber.
const OUTSTANDING_MAX: u64 = 256;
/// The run fails after this time without a delivery.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const COLUMNS: &[Column] = &[
    ("subscribers", column::subscribers),
    ("over", |row| column::setting(row, "transport")),
    ("mode", mode),
    ("asleep", |row| column::setting(row, "asleep")),
    ("deliveries/s", column::rate),
    ("p50 / p99 / p99.9 ms", column::latency),
    ("max ms", column::latency_max),
    ("discarding, max ms", |row| column::figure(row, "discarding_lag_max_ms", 1)),
    ("server CPU s/M", column::server_cpu),
    ("client CPU s/M", column::client_cpu),
    ("RSS MB", column::rss),
];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --json, \"figures\" includes \"max_ms_by_second\" (the highest latency among the updates of each second), \
\"send_delay_max_ms\" (how far the writer fell behind its plan), \"discarding_lag_max_ms\" (the highest latency of a \
discarding subscriber), \"server_cpu_s\" and \"client_cpu_s\"."
)]
pub(crate) struct Arguments {
    /// Measure the standard shape: `--topics 100000 --value-bytes 200 --rate 10000 --subscribers 100 --measuring 2 --nodes 3
    /// --placement followers`. Each of these options overrides its part.
    #[arg(long, conflicts_with_all = ["profile", "asleep"])]
    standard: bool,
    /// The number of topics. Each update goes to a random one, and each subscriber receives the initial values of all of
    /// them before the warm-up.
    #[arg(
        long,
        default_value_t = 1,
        default_value_if("standard", "true", "100000"),
        conflicts_with = "asleep"
    )]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    topics: u32,
    /// The size of each value. With another size or with several topics, values are random, so that deltas save nothing.
    #[arg(long, default_value_t = VALUE_BYTES, default_value_if("standard", "true", "200"))]
    #[arg(value_parser = clap::value_parser!(u32).range(16..=65_536))]
    value_bytes: u32,
    /// The number of subscribers, each with one session. By default, 1, 100 and 1000 are measured in turn.
    #[arg(long, default_value_if("standard", "true", "100"))]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=20_000))]
    subscribers: Option<u32>,
    /// How many of the subscribers decode values and measure latency. By default, all do. The others count and discard
    /// their events, over WebSocket without TLS, which leaves more CPU time to the nodes. The run fails if one of them is
    /// disconnected, is reset or lacks values at the end.
    #[arg(long, default_value_if("standard", "true", "2"), conflicts_with_all = ["profile", "asleep", "tls"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=20_000))]
    measuring: Option<u32>,
    /// Updates per second. Latency counts from the planned time of each update, so it includes about 1 ms for the writer's
    /// timer. By default, publish as fast as possible with 256 values in flight.
    #[arg(long, default_value_if("standard", "true", "10000"))]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// Where the clients connect. With `spread`, the writer uses the leader, and the subscribers use all nodes. With
    /// `followers`, the writer uses one follower, and the subscribers use all followers, unless there is only one node.
    #[arg(long, value_enum, default_value_t = Placement::Spread, conflicts_with = "profile")]
    #[arg(default_value_if("standard", "true", "followers"))]
    placement: Placement,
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
    /// Measure again with WebSocket subscribers that use the JSON protocol without TLS, unless you add --tls.
    #[arg(long, conflicts_with = "profile")]
    web: bool,
    /// Use TLS for --web. These subscribers then use the client library and the native protocol, and all subscribers measure.
    #[arg(long, requires = "web")]
    tls: bool,
    /// The number of nodes in the temporary cluster: 1, or 3 to 7.
    #[arg(long, default_value_t = 1, default_value_if("standard", "true", "3"))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    #[command(flatten)]
    choice: ProfileChoice,
    #[command(flatten)]
    testbed: TestbedArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Placement {
    Spread,
    Followers,
}

/// The subscribers of one measurement.
#[derive(Clone, Copy)]
struct Readers {
    subscribers: u32,
    /// So many more read nothing.
    asleep: u32,
    /// Whether the measuring sessions use WebSocket instead of QUIC.
    is_web: bool,
}

/// The nodes that the subscribers use.
struct Hosts {
    /// Empty for the cluster of a profile.
    places: Vec<NodePlace>,
    /// The leader, if the clients avoid it.
    avoided: Option<usize>,
}

impl Hosts {
    async fn choose(testbed: &Testbed, placement: Placement) -> anyhow::Result<Self> {
        let (mut places, mut avoided) = (testbed.places().to_vec(), None);
        if placement == Placement::Followers && places.len() > 1 {
            places.remove(*avoided.insert(testbed.leader().await?));
        }
        Ok(Self { places, avoided })
    }

    fn configuration(&self, testbed: &Testbed, is_wss: bool) -> anyhow::Result<ClientConfig> {
        let mut config = testbed.configuration()?;
        if !self.places.is_empty() {
            let address = |place: &NodePlace| match is_wss {
                true => format!("wss://{}", place.web),
                false => place.client.to_string(),
            };
            config.addresses = self.places.iter().map(address).collect();
        }
        if self.avoided.is_some() {
            // Otherwise a short stall would move the client to another node, which may be the leader.
            config.patience.unanswered = config.patience.dead;
        }
        Ok(config)
    }

    fn web_pool(&self, testbed: &Testbed) -> anyhow::Result<WebPool> {
        Ok(WebPool::new(testbed)?.at(self.places.iter().map(|place| place.web).collect()))
    }

    /// Whether the leader is the same, and no client has moved to it. `None` if the clients may use the leader.
    async fn has_held(
        &self,
        testbed: &Testbed,
        mut clients: impl Iterator<Item = &Client>,
    ) -> anyhow::Result<Option<bool>> {
        let Some(leader) = self.avoided else { return Ok(None) };
        let stayed = |client: &Client| self.places.iter().any(|it| *it.name == *client.node());
        Ok(Some(testbed.leader().await? == leader && clients.all(stayed)))
    }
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
    setup.with_web_tls(arguments.tls).run(async |testbed, report| {
        let hosts = Hosts::choose(testbed, arguments.placement).await?;
        let client = match hosts.avoided {
            Some(_) => Client::connect(hosts.configuration(testbed, false)?).await?,
            None => testbed.connect_to_leader().await?,
        };
        let targets = match arguments.asleep {
            None => {
                let value_bytes = arguments.value_bytes as usize;
                testbed.add_topics(&client, arguments.topics.into(), value_bytes).await?
            }
            // Who reads again wants the newest value.
            Some(_) => {
                let path = workload::path_of(0)?;
                let plain = Specification::plain(TopicType::Binary);
                vec![Target::Topic(client.add_topic(path, &plain).await?.topic)]
            }
        };
        let numbers = arguments.subscribers.map_or_else(|| SUBSCRIBERS.to_vec(), |n| vec![n]);
        for subscribers in numbers {
            let awake = Readers { subscribers, asleep: 0, is_web: false };
            let beside = arguments.asleep.map(|asleep| Readers { asleep, ..awake });
            let over_web = arguments.web.then_some(Readers { is_web: true, ..awake });
            for readers in [Some(awake), beside, over_web].into_iter().flatten() {
                output::note(format!("{subscribers} subscribers: {} s", arguments.seconds));
                report.add(measure(testbed, &hosts, &client, &targets, readers, arguments).await?);
            }
        }
        testbed.tidy(&client).await?;
        client.close().await;
        Ok(())
    })
}

async fn measure(
    testbed: &mut Testbed,
    hosts: &Hosts,
    client: &Client,
    targets: &[Target],
    readers: Readers,
    arguments: &Arguments,
) -> anyhow::Result<Row> {
    let Readers { subscribers, asleep, is_web } = readers;
    let measuring = arguments.measuring.filter(|_| !arguments.tls);
    let measuring = measuring.map_or(subscribers, |count| count.min(subscribers));
    let endpoints = arguments.endpoints.min(measuring);
    let pool = ClientPool::new(hosts.configuration(testbed, is_web && arguments.tls)?, endpoints)?;
    let web = (is_web && !arguments.tls).then(|| hosts.web_pool(testbed)).transpose()?;
    let servers = testbed.servers();
    let deliveries = Arc::new(Deliveries::new(measuring));
    let connecting = Subscribers::connect(&pool, web.as_ref(), measuring, &deliveries);
    let sessions = testbed.run(connecting).await?;
    let mut sinks = Sinks::default();
    if measuring < subscribers {
        let web = hosts.web_pool(testbed)?;
        let connecting = Sinks::connect(&web, measuring..subscribers, Arc::clone(&deliveries));
        sinks = testbed.run(connecting).await?;
    }
    let sleepers = testbed.run(Sleepers::connect(&pool, asleep)).await?;
    let mut source = Source::new(client, targets, arguments, Arc::clone(&deliveries));
    let time = Duration::from_secs(arguments.seconds);
    let measured = testbed
        .run(async {
            source.publish_for(WARM_UP).await?;
            let before = Reading::take(servers.as_ref())?;
            sinks.take_lag();
            let discarded_before = sinks.events();
            deliveries.start();
            let (published_before, started) = (source.published, source.clock.now());
            source.publish_for(time).await?;
            let delivered = deliveries.stop() + sinks.events().saturating_sub(discarded_before);
            let seconds = source.clock.since(started).as_secs_f64();
            let after = Reading::take(servers.as_ref())?;
            let published = source.published - published_before;
            let missing = source.finish().await?;
            sinks.finish(&source).await?;
            Ok((delivered, seconds, [before, after], published, missing))
        })
        .await?;
    let (delivered, seconds, [before, after], published, missing) = measured;
    ensure!(!sessions.has_lost_one(), "the session of a subscriber has ended or was reset");
    let has_held = hosts.has_held(testbed, sessions.clients.iter().chain([client])).await?;
    if has_held == Some(false) {
        output::note(
            "warning: not all clients stayed on followers, because the leader or a client moved",
        );
    }
    let woken = testbed.run(sleepers.wake(&source)).await?;
    sessions.close().await;
    let settings = testbed.settings(json!({
        "topics": arguments.topics,
        "value_bytes": arguments.value_bytes,
        "rate": arguments.rate,
        "measuring": measuring,
        "placement": hosts.avoided.map_or("spread", |_| "followers"),
        "transport": if is_web { "WebSocket" } else { "QUIC" },
        "tls": web.is_none(),
        "endpoints": (!is_web).then_some(endpoints),
        "asleep": asleep,
        "seconds": arguments.seconds,
    }));
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let by_second = deliveries.max_ms_by_second();
    output::note(format!("highest latency in each second, ms: {by_second:.1?}"));
    let figures = json!({
        "delivered": delivered,
        "published_per_s": per_second(published, seconds).round(),
        "seconds": seconds,
        "missing": missing,
        "newest_after_sleep_ms": woken.map(ms),
        "stayed_on_followers": has_held,
        "max_ms_by_second": by_second,
        "send_delay_max_ms": arguments.rate.map(|_| ms(source.delay_max)),
        "discarding_lag_max_ms": (measuring < subscribers).then(|| ms(sinks.take_lag())),
        "server_cpu_s": after.server_cpu_s_since(&before),
        "client_cpu_s": after.own_cpu_s_since(&before),
    });
    Ok(Row {
        subscribers: Some(subscribers),
        rate_per_s: Some(per_second(delivered, seconds)),
        latency: deliveries.latency(),
        cost: after.cost_since(&before, delivered),
        figures: super::fields(figures),
        settings,
        ..Row::default()
    })
}

/// The measuring subscribers, each with its own session and task.
struct Subscribers {
    /// Sessions over WebSocket belong to their tasks.
    clients: Vec<Client>,
    tasks: Vec<OwnedTask>,
    deliveries: Arc<Deliveries>,
}

impl Subscribers {
    async fn connect(
        pool: &ClientPool,
        web: Option<&WebPool>,
        subscribers: u32,
        deliveries: &Arc<Deliveries>,
    ) -> anyhow::Result<Self> {
        let supervisor = &Supervisor::new("bench");
        let progress = output::progress(Some(subscribers.into()), "subscribers");
        let arrivals = futures::stream::iter((0..subscribers).map(|number| async move {
            let deliveries = Arc::clone(deliveries);
            if let Some(web) = web {
                let mut session = web.connect(number, workload::EVERYTHING).await?;
                session.skip_initial_values().await?;
                let listening = listen_to_web(number, session, deliveries);
                return anyhow::Ok((None, supervisor.spawn("subscriber", listening)));
            }
            let client = pool.connect(number).await?;
            let mut events = client.subscribe(workload::EVERYTHING).await?;
            // Initial values do not count as deliveries.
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
    'events: while let Some(event) = events.next().await {
        let mut next = Some(event);
        while let Some(event) = next {
            match &event {
                Event::Value { value: Some(value), initial: false, .. } => {
                    marks.extend(mark_of(value));
                }
                Event::Reset { .. } => break 'events,
                _ => {}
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
