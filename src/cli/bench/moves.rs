//! `quorate bench moves`: sessions with many topics, whose nodes are killed or restarted one after the other.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _};
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::output;
use quorate_client::{Client, Event, EventStream, Patience, Pending, Target, TopicId};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

use super::report::{Column, Latency, Row, column, latencies, microseconds};
use super::testbed::setup::TestbedArguments;
use super::testbed::{self, ClientPool, Testbed};
use super::workload::{self, Payload};
use super::{CONNECTING_MAX, during, pause};

/// Bytes of each value.
const VALUE_BYTES: usize = 64;
/// How long the load runs undisturbed before each stop.
const STEADY_TIME: Duration = Duration::from_secs(2);
/// How long it runs without the stopped node.
const AWAY_TIME: Duration = Duration::from_secs(5);
/// How long sessions may take at the end to receive everything.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// Sockets that the sessions share.
const ENDPOINTS: u32 = 50;
const COLUMNS: &[Column] = &[
    ("nodes", |row| column::setting(row, "nodes_are")),
    ("sessions", |row| column::setting(row, "sessions")),
    ("moved", |row| column::figure(row, "moved", 0)),
    ("pause p50 / p99 / p99.9 ms", column::latency),
    ("ended", |row| column::figure(row, "ended", 0)),
    ("lost", |row| column::figure(row, "lost", 0)),
    ("doubled", |row| column::figure(row, "doubled", 0)),
    ("resets", |row| column::figure(row, "resets", 0)),
];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Every session subscribes to all topics, whose values are numbered. When a session moves, the \
benchmark measures the time between the last event from the old node and the first event from the new node. The report \
calls this time the pause."
)]
pub(crate) struct Arguments {
    /// The number of sessions.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    sessions: u32,
    /// The number of topics.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    topics: u32,
    /// Updates per second across all topics. Every session receives every update.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Stop the nodes gracefully instead of killing them.
    #[arg(long)]
    graceful: bool,
    /// The number of nodes in the temporary cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=7))]
    nodes: u16,
    #[command(flatten)]
    testbed: TestbedArguments,
}

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    arguments.testbed.setup("moves", COLUMNS, arguments.nodes).run(async |testbed, report| {
        let writer = testbed.connect_to_leader().await?;
        let targets = testbed.add_topics(&writer, arguments.topics.into(), VALUE_BYTES).await?;
        let tally = Tally::new(arguments.sessions);
        let load = Load { writer: &writer, targets: &targets, rate: arguments.rate, tally: &tally };
        // Their first values are not numbers.
        testbed.run(load.publish_round()).await?;
        let sessions = testbed.run(connect(&testbed_pool(testbed)?, arguments.sessions)).await?;
        let (clients, streams): (Vec<Client>, Vec<EventStream>) = sessions.into_iter().unzip();
        let listening = listen_all(streams, &tally);
        let mut running = std::pin::pin!(async {
            let (infallible, ()) = futures::future::try_join(load.publish(), listening).await?;
            anyhow::Ok(infallible)
        });
        let progress = output::progress(Some(arguments.nodes.into()), "nodes");
        for node in 0..usize::from(arguments.nodes) {
            during(running.as_mut(), pause(STEADY_TIME)).await?;
            let stopping = async {
                testbed.stop_node(node, arguments.graceful).await?;
                pause(AWAY_TIME).await
            };
            during(running.as_mut(), stopping).await?;
            during(running.as_mut(), testbed.start_node(node)).await?;
            progress.inc(1);
        }
        progress.finish_and_clear();
        tally.is_over.set(true);
        let settled = async {
            while !tally.is_acknowledged.get() || tally.outstanding() > 0 {
                pause(Duration::from_millis(50)).await?;
            }
            Ok(())
        };
        let settled = tokio::time::timeout(END_TIMEOUT, during(running.as_mut(), settled)).await;
        if let Ok(settled) = settled {
            settled?;
        }
        let ended =
            clients.iter().filter(|client| client.states().borrow().ended().is_some()).count();
        for (number, client) in
            (0..).zip(&clients).filter(|(_, client)| client.states().borrow().ended().is_none())
        {
            check(client, number).await?;
        }
        let nodes_are = if arguments.graceful { "restarted" } else { "killed" };
        let settings = testbed.settings(json!({
            "nodes_are": nodes_are,
            "sessions": arguments.sessions,
            "topics": arguments.topics,
            "rate": arguments.rate,
        }));
        report.add(Row {
            latency: Latency::of(&tally.times_us.borrow()),
            figures: super::fields(tally.figures(ended)),
            settings,
            ..Row::default()
        });
        super::close_all(&clients).await;
        writer.close().await;
        Ok(())
    })
}

fn testbed_pool(testbed: &Testbed) -> anyhow::Result<ClientPool> {
    let config = testbed.configuration()?;
    // A session is to find its next node as fast as by default.
    let patience = Patience { connect: config.patience.connect, ..Patience::default() };
    ClientPool::new(config.patience(patience), ENDPOINTS)
}

async fn connect(pool: &ClientPool, count: u32) -> anyhow::Result<Vec<(Client, EventStream)>> {
    output::note(format!("connecting {count} sessions"));
    let progress = output::progress(Some(count.into()), "sessions");
    let connecting = (0..count).map(|number| async move {
        let client = pool.connect(number).await?;
        let events = client.subscribe(workload::EVERYTHING).await?;
        anyhow::Ok((client, events))
    });
    // In order: a session's place is its number.
    let connected = futures::stream::iter(connecting).buffered(CONNECTING_MAX);
    let sessions = connected.inspect_ok(|_| progress.inc(1)).try_collect().await;
    progress.finish_and_clear();
    sessions
}

/// A moved session is the same one.
async fn check(client: &Client, number: u32) -> anyhow::Result<()> {
    let info = client.session_info().await.context("a session does not answer")?;
    let own = info.properties.get(testbed::NUMBER).map(String::as_str);
    ensure!(
        info.session == client.session() && own == Some(number.to_string().as_str()),
        "session {} has lost its properties: {:?}",
        info.session,
        info.properties
    );
    ensure!(
        !info.principal.is_empty() && !info.roles.is_empty(),
        "{} has no permissions",
        info.session
    );
    Ok(())
}

/// What the sessions have received.
struct Tally {
    clock: Clock,
    times_us: RefCell<Histogram<u64>>,
    lost: Cell<u64>,
    doubled: Cell<u64>,
    resets: Cell<u64>,
    delivered: Cell<u64>,
    published: Cell<u64>,
    /// The updates that each session has received, or skipped.
    passed: Vec<Cell<u64>>,
    /// Nothing new is published.
    is_over: Cell<bool>,
    /// Everything that was published has been acknowledged.
    is_acknowledged: Cell<bool>,
}

impl Tally {
    fn new(sessions: u32) -> Self {
        let clock = Clock::system();
        Self {
            clock,
            times_us: RefCell::new(latencies()),
            lost: Cell::default(),
            doubled: Cell::default(),
            resets: Cell::default(),
            delivered: Cell::default(),
            published: Cell::default(),
            passed: vec![Cell::default(); sessions as usize],
            is_over: Cell::default(),
            is_acknowledged: Cell::default(),
        }
    }

    /// What the report shows; `ended`: sessions that are over.
    fn figures(&self, ended: usize) -> Value {
        json!({
            "moved": self.times_us.borrow().len(),
            "max_ms": self.times_us.borrow().max() as f64 / 1e3,
            "ended": ended,
            "lost": self.lost.get() + self.outstanding(),
            "doubled": self.doubled.get(),
            "resets": self.resets.get(),
            "delivered": self.delivered.get(),
        })
    }

    /// Updates that sessions have yet to receive.
    fn outstanding(&self) -> u64 {
        self.passed.iter().map(|passed| self.published.get().saturating_sub(passed.get())).sum()
    }
}

fn add(counter: &Cell<u64>, count: u64) {
    counter.set(counter.get() + count);
}

async fn listen_all(streams: Vec<EventStream>, tally: &Tally) -> anyhow::Result<()> {
    let listening = streams.into_iter().zip(&tally.passed);
    let listening = listening.map(|(stream, passed)| listen(stream, passed, tally));
    let mut listening: FuturesUnordered<_> = listening.collect();
    while listening.next().await.is_some() {}
    // Every session has ended: the end of the run reports it.
    std::future::pending().await
}

/// Compares one session's values with their numbers.
async fn listen(mut events: EventStream, passed: &Cell<u64>, tally: &Tally) {
    let mut newest: HashMap<TopicId, u64> = HashMap::new();
    let (mut has_moved, mut last) = (false, tally.clock.now());
    while let Some(event) = events.next().await {
        match event {
            Event::Moved { .. } => has_moved = true,
            Event::Reset { .. } => add(&tally.resets, 1),
            Event::Value { topic, value: Some(value), initial, .. } => {
                let Some(number) = workload::mark_of(&value) else { continue };
                let before = newest.insert(topic.id, number);
                let Some(before) = before else { continue };
                let is_newer = number > before;
                add(passed, number.saturating_sub(before));
                add(&tally.lost, number.saturating_sub(before + 1));
                add(&tally.doubled, u64::from(!is_newer && !initial));
                add(&tally.delivered, 1);
                let time = tally.clock.since(std::mem::replace(&mut last, tally.clock.now()));
                if std::mem::take(&mut has_moved) {
                    tally.times_us.borrow_mut().saturating_record(microseconds(time));
                }
            }
            _ => {}
        }
    }
}

/// Updates of all topics in turn, each topic's numbered from 1.
struct Load<'a> {
    writer: &'a Client,
    targets: &'a [Target],
    rate: u32,
    tally: &'a Tally,
}

impl Load<'_> {
    /// Sets every topic to 0.
    async fn publish_round(&self) -> anyhow::Result<()> {
        let mut payload = Payload::new(VALUE_BYTES);
        for target in self.targets {
            self.writer.update(target, payload.marked(0)).await?.await?;
        }
        Ok(())
    }

    /// Publishes at the rate until the run is over; every update has to be acknowledged.
    async fn publish(&self) -> anyhow::Result<Infallible> {
        let mut payload = Payload::new(VALUE_BYTES);
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / self.rate);
        let mut pending: FuturesUnordered<Pending> = FuturesUnordered::new();
        for number in 1_u64.. {
            for target in self.targets {
                while !self.tally.is_over.get() {
                    tokio::select! {
                        _ = ticks.tick() => break,
                        Some(answer) = pending.next() => {
                            answer.context("an update was not acknowledged")?;
                        }
                    }
                }
                if self.tally.is_over.get() {
                    while let Some(answer) = pending.next().await {
                        answer.context("an update was not acknowledged")?;
                    }
                    self.tally.is_acknowledged.set(true);
                    std::future::pending::<()>().await;
                }
                add(&self.tally.published, 1);
                pending.push(self.writer.update(target, payload.marked(number)).await?);
            }
        }
        unreachable!("the numbers do not end")
    }
}
