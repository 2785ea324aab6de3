//! `quorate bench sessions`: many idle sessions with one subscription each.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use hdrhistogram::Histogram;
use indicatif::ProgressBar;
use rustix::process::{Resource, getrlimit};
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::output;
use quorate_client::{Client, Event, EventStream, SessionControl, SessionId, Target};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{ExitCode, Supervisor};

use super::report::{Column, Latency, Row, column, latencies, microseconds, per_second};
use super::testbed::measure::Reading;
use super::testbed::setup::{ProfileChoice, TestbedArguments};
use super::testbed::{self, ClientPool, Testbed};
use super::workload;
use super::workload::web_client::WebPool;
use super::{CONNECTING_MAX, pause};

/// How long it takes until the node treats all sessions as idle.
const SETTLING: Duration = Duration::from_secs(15);
/// How long the idle sessions are measured: a multiple of the intervals of heartbeats and of WebSocket pings.
const HOLD: Duration = Duration::from_secs(30);
/// How long one update, or the close, may take to reach all sessions.
const REACH_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the benchmark checks whether all WebSocket sessions have ended.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(1);
const VALUE_BYTES: usize = 100;
/// Updates are marked with their numbers from 1 to this. The mark of the initial value is far larger.
const UPDATES_MAX: u64 = 1_000;
/// The pause after an update has reached all sessions.
const UPDATE_PAUSE: Duration = Duration::from_secs(1);
/// The heartbeat interval of an active session that has requested none, in seconds.
const USUAL_HEARTBEAT_S: u64 = 2;
/// Open files that a process needs beside the sockets of the sessions.
const SPARE_FILES: u64 = 500;
/// Connections that a node allows beyond the measured ones; with the default count that is the default limit.
const SPARE_CONNECTIONS: u32 = 10_000;
const COLUMNS: &[Column] = &[
    ("sessions", |row| column::setting(row, "sessions")),
    ("connect + subscribe /s", column::rate),
    ("p50 / p99 / p99.9 ms", column::latency),
    ("server CPU s per 1,000", |row| column::figure(row, "server_cpu_s_per_1000", 2)),
    ("RSS KiB per session", |row| column::figure(row, "rss_kib_per_session", 1)),
    ("filter ms", |row| column::figure(row, "filter_ms", 1)),
    ("all closed s", |row| column::figure(row, "closed_by_filter_s", 2)),
    ("idle CPU, cores", |row| column::figure(row, "idle_cores", 3)),
    ("update to all ms", |row| column::figure(row, "update_to_all_ms", 1)),
];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The benchmark leaves the sessions idle for 45 s. It then measures how long each update takes to reach \
all sessions, and how long it takes to evaluate a session filter on all sessions. The benchmark marks its sessions \
with the property Number. At the end, it closes \
every session that has this property. The rate and the latencies in the result describe how the sessions connect."
)]
pub(crate) struct Arguments {
    /// The number of sessions. They connect 64 at a time.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    count: u32,
    /// The heartbeat interval of a session in seconds. Heartbeats determine the CPU cost of an idle session. The
    /// default interval of 2 s is adaptive: it grows to 10 s while a session is idle, unless you add --fixed-heartbeat.
    /// Any other interval stays fixed.
    #[arg(long, value_name = "SECONDS", default_value_t = USUAL_HEARTBEAT_S, value_parser = clap::value_parser!(u64).range(1..=60))]
    heartbeat: u64,
    /// Keep the default heartbeat interval while the sessions are idle.
    #[arg(long)]
    fixed_heartbeat: bool,
    /// The number of updates to all sessions, with a pause of 1 s after each. The benchmark reports the slowest update.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=UPDATES_MAX))]
    updates: u64,
    /// The number of sockets that the sessions share, at most one per session.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    endpoints: u32,
    /// Connect the sessions over WebSocket, using the JSON protocol without TLS. Cannot be used with --profile.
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

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    if arguments.web {
        check_open_files(arguments.count, getrlimit(Resource::Nofile).current)?;
    }
    let setup =
        arguments.testbed.setup("sessions", COLUMNS, arguments.nodes).or_profile(&arguments.choice);
    setup.with_connections(arguments.count + SPARE_CONNECTIONS).run(async |testbed, report| {
        let client = testbed.connect_to_leader().await?;
        report.add(measure(testbed, &client, arguments).await?);
        client.close().await;
        Ok(())
    })
}

/// Each WebSocket is an open file, in this process and in its node, which inherits the limit.
fn check_open_files(count: u32, limit: Option<u64>) -> anyhow::Result<()> {
    let Some(limit) = limit else { return Ok(()) };
    // The node refuses connections before it runs out of files.
    let spare = (limit / 8 * 3).clamp(SPARE_FILES, 2 * SPARE_FILES).max(limit / 20);
    let needed = u64::from(count) + spare;
    ensure!(
        needed <= limit,
        "{count} WebSocket sessions need {needed} open files, but the limit of open files (RLIMIT_NOFILE) is {limit}; \
         raise the hard limit (`ulimit -Hn`), or use --count {} or less",
        limit.saturating_sub(spare)
    );
    Ok(())
}

/// Updates the topic of all sessions, and returns the time until the last session has the value. Each of the
/// `web_sessions` adds a permit to `reached`. `mark` distinguishes the value from earlier ones.
async fn update_all(
    client: &Client,
    target: &Target,
    mark: u64,
    kept: &mut [(Client, EventStream)],
    reached: &Semaphore,
    web_sessions: u32,
) -> anyhow::Result<Duration> {
    let (clock, mut payload) = (Clock::system(), workload::Payload::new(VALUE_BYTES));
    let started = clock.now();
    client.update(target, payload.marked(mark)).await?.await?;
    let received = async {
        for (_, events) in kept.iter_mut() {
            // A session that has ended is counted as lost.
            while let Some(event) = events.next().await {
                if matches!(event, Event::Value { initial: false, .. }) {
                    break;
                }
            }
        }
        reached.acquire_many(web_sessions).await.map(SemaphorePermit::forget)
    };
    let received = tokio::time::timeout(REACH_TIMEOUT, received).await;
    received.context("the update did not reach all sessions")??;
    Ok(clock.since(started))
}

/// The sessions of the pool by a filter, and the time of the fastest of some searches that find none: that of the
/// filter itself.
async fn find(client: &Client, clock: &Clock) -> anyhow::Result<(Vec<SessionId>, Duration)> {
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        let started = clock.now();
        client.sessions_where("$Principal is 'nobody'").await?;
        fastest = fastest.min(clock.since(started));
    }
    let found = client.sessions_where(&format!("has {}", testbed::NUMBER)).await?;
    Ok((found, fastest))
}

/// Ends these sessions from one node, whichever nodes serve them, and waits until their clients know it. The node
/// acknowledges a page of sessions before it closes their connections.
async fn close(
    client: &Client,
    sessions: &[SessionId],
    streams: &mut [EventStream],
    supervisor: &Supervisor,
) -> anyhow::Result<u64> {
    let closed = client.control_sessions(sessions, &SessionControl::Close).await?;
    let ended = tokio::time::timeout(REACH_TIMEOUT, all_ended(streams, supervisor)).await;
    ended.context("the close did not reach all sessions")?;
    Ok(closed)
}

/// Waits until the streams of the QUIC sessions and the tasks of the WebSocket sessions have ended.
async fn all_ended(streams: &mut [impl Stream + Unpin], supervisor: &Supervisor) {
    for events in streams {
        while events.next().await.is_some() {}
    }
    while supervisor.running() > 0 {
        tokio::time::sleep(END_CHECK_INTERVAL).await;
    }
}

/// Opens an idle session. One over WebSocket belongs to its task.
async fn open(
    number: u32,
    pool: &ClientPool,
    web: Option<&WebPool>,
    supervisor: &Supervisor,
    reached: &Arc<Semaphore>,
) -> anyhow::Result<Option<(Client, EventStream)>> {
    let selector = format!("#>{root}/0////>{root}/session/{number}", root = workload::ROOT);
    if let Some(web) = web {
        let mut session = web.connect(number, &selector).await?;
        let reached = Arc::clone(reached);
        supervisor.spawn("session", async move {
            let mut marks = Vec::new();
            while session.receive(&mut marks).await.is_ok() {
                reached.add_permits(marks.iter().filter(|mark| **mark <= UPDATES_MAX).count());
                marks.clear();
            }
        });
        return Ok(None);
    }
    let client = pool.connect(number).await?;
    let events = client.subscribe(&selector).await?;
    Ok(Some((client, events)))
}

/// The sessions over QUIC, and how long each session took to connect and subscribe.
struct Opened {
    kept: Vec<(Client, EventStream)>,
    latencies_us: Histogram<u64>,
}

/// Opens `count` idle sessions, [`CONNECTING_MAX`] at a time.
async fn open_all(
    count: u32,
    pool: &ClientPool,
    web: Option<&WebPool>,
    supervisor: &Supervisor,
    reached: &Arc<Semaphore>,
    progress: &ProgressBar,
) -> anyhow::Result<Opened> {
    let clock = Clock::system();
    let mut all = Opened { kept: Vec::with_capacity(count as usize), latencies_us: latencies() };
    let connecting = (0..count).map(|number| async move {
        let began = clock.now();
        let opened = open(number, pool, web, supervisor, reached).await?;
        anyhow::Ok((opened, clock.since(began)))
    });
    let mut connected = futures::stream::iter(connecting).buffer_unordered(CONNECTING_MAX);
    while let Some((opened, took)) = connected.try_next().await? {
        all.latencies_us.saturating_record(microseconds(took).max(1));
        all.kept.extend(opened);
        progress.inc(1);
    }
    Ok(all)
}

async fn measure(
    testbed: &mut Testbed,
    client: &Client,
    arguments: &Arguments,
) -> anyhow::Result<Row> {
    let clock = Clock::system();
    let servers = testbed.servers();
    let count = arguments.count;
    let endpoints = arguments.endpoints.min(count);
    let mut config = testbed.configuration()?;
    let is_fixed = arguments.fixed_heartbeat || arguments.heartbeat != USUAL_HEARTBEAT_S;
    let heartbeat = Duration::from_secs(if is_fixed { arguments.heartbeat } else { 0 });
    config.patience.heartbeat = heartbeat;
    let pool = ClientPool::new(config, endpoints)?;
    let web = arguments.web.then(|| WebPool::new(testbed)).transpose()?;
    let web = web.map(|web| web.with_heartbeat(heartbeat));
    let (supervisor, reached) = (Supervisor::new("bench"), Arc::new(Semaphore::new(0)));
    let targets = testbed.add_topics(client, 1, VALUE_BYTES).await?;
    let target = targets.first().context("the topic was not added")?;
    // The first password check at a node is slow by design, and is not measured.
    for node in 0..u32::from(arguments.nodes) {
        pool.connect(node).await?.close().await;
    }
    output::note(format!("connecting {count} sessions"));
    let progress = output::progress(Some(count.into()), "sessions");
    let before = Reading::take(servers.as_ref())?;
    let started = clock.now();
    let opening = open_all(count, &pool, web.as_ref(), &supervisor, &reached, &progress);
    let Opened { mut kept, latencies_us } = testbed.run(opening).await?;
    let seconds = clock.since(started).as_secs_f64();
    progress.finish_and_clear();
    let connected = Reading::take(servers.as_ref())?;
    output::note("measuring the idle sessions");
    testbed.run(pause(SETTLING)).await?;
    let settled = Reading::take(servers.as_ref())?;
    testbed.run(pause(HOLD)).await?;
    let idled = Reading::take(servers.as_ref())?;
    let web_sessions = u32::try_from(supervisor.running())?;
    output::note("updating all sessions");
    let mut update_time = Duration::ZERO;
    for mark in 1..=arguments.updates {
        let updating = update_all(client, target, mark, &mut kept, &reached, web_sessions);
        update_time = update_time.max(testbed.run(updating).await?);
        testbed.run(pause(UPDATE_PAUSE)).await?;
    }
    // The updates may have made all sessions active. The next figures would include their acknowledgements and heartbeats.
    testbed.run(pause(SETTLING)).await?;
    let (found, filter_time) = testbed.run(find(client, &clock)).await?;
    let alive = kept.iter().filter(|(_, events)| events.ended().is_none()).count();
    let lost = count as usize - alive - supervisor.running();
    let (clients, mut streams): (Vec<Client>, Vec<EventStream>) = kept.into_iter().unzip();
    let reconnects: u64 = clients.iter().map(|client| client.statistics().reconnects).sum();
    let closing = clock.now();
    let closed = testbed.run(close(client, &found, &mut streams, &supervisor)).await?;
    let closing_time = clock.since(closing);
    super::close_all(&clients).await;
    drop(streams);
    testbed.tidy(client).await?;

    let per_session = |bytes: f64| bytes / 1_024.0 / f64::from(count);
    let mut cost = connected.cost_since(&before, count.into());
    cost.server_rss_bytes = idled.server_rss_bytes();
    let figures = json!({
        "seconds": seconds,
        "sessions_lost": lost,
        "reconnects": reconnects,
        "server_cpu_s_per_1000": cost.server_cpu_s_per_million.map(|seconds| seconds / 1_000.0),
        "rss_kib_per_session": idled.server_rss_growth(&before).map(per_session),
        "filter_ms": filter_time.as_secs_f64() * 1e3,
        "closed_by_filter": closed,
        "closed_by_filter_s": closing_time.as_secs_f64(),
        "idle_cores": idled.server_cpu_s_since(&settled).map(|s| s / HOLD.as_secs_f64()),
        "update_to_all_ms": update_time.as_secs_f64() * 1e3,
    });
    let settings = testbed.settings(json!({
        "sessions": count,
        "updates": arguments.updates,
        "heartbeat_s": arguments.heartbeat,
        "fixed_heartbeat": is_fixed,
        "transport": web.as_ref().map_or("QUIC", |_| "WebSocket"),
        "tls": web.is_none(),
        "endpoints": web.is_none().then_some(endpoints),
        "connecting_at_a_time": CONNECTING_MAX,
    }));
    Ok(Row {
        rate_per_s: Some(per_second(count.into(), seconds)),
        latency: Latency::of(&latencies_us),
        cost,
        figures: super::fields(figures),
        settings,
        ..Row::default()
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::stream::{iter, pending};

    use super::*;

    #[tokio::test]
    async fn closing_lasts_until_every_session_has_ended() {
        let supervisor = Supervisor::new("test");
        let mut streams = [iter(0..2).boxed(), iter(0..2).chain(pending()).boxed()];
        assert!(all_ended(&mut streams, &supervisor).now_or_never().is_none());
        assert!(all_ended(&mut streams[..1], &supervisor).now_or_never().is_some());
        supervisor.spawn("session", tokio::task::yield_now());
        assert!(all_ended(&mut streams[..1], &supervisor).now_or_never().is_none());
        all_ended(&mut streams[..1], &supervisor).await;
        assert_eq!(supervisor.running(), 0);
    }

    #[test]
    fn too_many_web_sessions_name_the_limit_of_open_files() {
        check_open_files(19_000, Some(20_000)).unwrap();
        check_open_files(100_000, None).unwrap();
        let error = check_open_files(19_001, Some(20_000)).unwrap_err().to_string();
        assert!(error.contains("is 20000") && error.contains("--count 19000"), "{error}");
    }
}
