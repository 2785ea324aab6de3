//! `quorate bench queue`: jobs that are published to a work queue, taken and acknowledged.

mod actors;
mod idle;
mod ledger;

use std::cell::{OnceCell, RefCell};
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::{try_join, try_join_all};
use hdrhistogram::Histogram;
use serde_json::json;
use tokio::time::Instant;

use quorate_client::{Client, JobOrder, QueueOptions};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

use self::actors::{Producer, Worker};
use self::ledger::Ledger;
use super::report::{Column, Latency, Report, Row, column, latencies, per_second};
use super::testbed::measure::{Reading, Servers};
use super::testbed::setup::TestbedArguments;
use super::testbed::{ClientPool, Testbed};
use super::workload::EVERYTHING;
use super::{WARM_UP, during, fields};

const QUEUE: &str = "quorate-bench";
const JOB_BYTES: usize = 128;
const BATCH_JOBS: u16 = 64;
/// The queue's limits are far above the largest backlog, so that they never refuse a job.
const QUEUE_JOBS_MAX: u32 = 10_000_000;
const QUEUE_BYTES_MAX: u64 = 16 << 30;
/// The warm-up has this fraction of the measured jobs.
const WARM_UP_DIVISOR: u64 = 10;
/// A run fails if it has open jobs and makes no progress for this long, because a job is then lost.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const COLUMNS: &[Column] = &[
    ("phase", |row| {
        row.figures.get("phase").and_then(|it| it.as_str()).unwrap_or_default().to_owned()
    }),
    ("jobs/s", column::rate),
    ("p50 / p99 / p99.9 ms", column::latency),
    ("server CPU s/M", column::server_cpu),
    ("client CPU s/M", column::client_cpu),
    ("RSS MB", column::rss),
    ("bytes to disk per job", column::disk),
];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Jobs have 128 bytes. By default, the benchmark publishes all jobs (phase publish), and the workers then \
take and acknowledge them in batches of up to 64 (phase take). The latencies are those of one job and of one batch. With \
--waiting or --idle-workers, both happen together (phase all), and the costs cover the whole life of a job. The benchmark \
fails unless every job was done exactly once."
)]
pub(crate) struct Arguments {
    /// The number of jobs to measure, after a warm-up with a tenth as many.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000), conflicts_with = "steady")]
    jobs: u64,
    /// The number of jobs that the publisher has in flight.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=1024))]
    window: u32,
    /// The number of workers. Each has its own session and one batch at a time.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=64), conflicts_with = "idle_workers")]
    workers: u32,
    /// Run the jobs of each path one at a time, and verify their order.
    #[arg(long)]
    ordered: bool,
    /// The number of paths to spread the jobs over.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    paths: u32,
    /// Keep this many jobs in the queue, by publishing one for each job that is done.
    #[arg(long, value_name = "JOBS", group = "steady", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    waiting: Option<u64>,
    /// Publish at a fixed rate for this many workers, which wait on their own sessions and take one job at a time. The
    /// latency is the time from the publication of a job to its arrival.
    #[arg(long, value_name = "WORKERS", group = "steady", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    idle_workers: Option<u32>,
    /// The jobs per second for --idle-workers.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000), requires = "idle_workers")]
    rate: u32,
    /// How long to measure with --waiting or --idle-workers, after a one-second warm-up.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600), requires = "steady")]
    seconds: u64,
    /// The number of nodes in the temporary cluster: 1, or 3 to 7.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    #[command(flatten)]
    testbed: TestbedArguments,
}

impl Arguments {
    fn time(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    fn queue_options(&self) -> QueueOptions {
        let mut options = QueueOptions::new(EVERYTHING);
        options.order = if self.ordered { JobOrder::Ordered } else { JobOrder::Any };
        options.max_jobs = QUEUE_JOBS_MAX;
        options.max_bytes = QUEUE_BYTES_MAX;
        options
    }
}

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let setup = arguments.testbed.setup("queue", COLUMNS, arguments.nodes);
    setup
        .on_one_thread()
        .run(async |testbed, report| Box::pin(measure(testbed, report, arguments)).await)
}

async fn measure(
    testbed: &mut Testbed,
    report: &mut Report,
    arguments: &Arguments,
) -> anyhow::Result<()> {
    let client = testbed.connect_to_leader().await?;
    // The topics are added before the queue, so that their first values are no jobs.
    let targets = testbed.add_topics(&client, arguments.paths.into(), JOB_BYTES).await?;
    client.put_queue(QUEUE, arguments.queue_options()).await?;
    let ledger = RefCell::new(Ledger::new(arguments.ordered.then_some(targets.len())));
    let run = Run { arguments, ledger: &ledger, servers: testbed.servers() };
    let mut producer = Producer::new(&client, &ledger, &targets, arguments.window);
    let mut workers = Vec::new();
    if arguments.idle_workers.is_none() {
        for _ in 0..arguments.workers {
            workers.push(Worker::new(testbed.connect_to_leader().await?, &ledger));
        }
    }
    let config = testbed.configuration()?;
    let measuring = Box::pin(async {
        let rows = if let Some(count) = arguments.idle_workers {
            let pool = ClientPool::new(config, idle::ENDPOINTS)?;
            vec![idle::measure(&run, &mut producer, &pool, count).await?]
        } else if let Some(waiting) = arguments.waiting {
            vec![run.with_backlog(&mut producer, &mut workers, waiting).await?]
        } else {
            run.in_phases(&mut producer, &mut workers, arguments.jobs / WARM_UP_DIVISOR).await?;
            run.in_phases(&mut producer, &mut workers, arguments.jobs).await?
        };
        run.verify(&client).await?;
        Ok(rows)
    });
    let rows = testbed.run(during(pin!(run.watch_progress()), measuring)).await?;
    let settings = testbed.settings(json!({
        "value_bytes": JOB_BYTES,
        "ordered": arguments.ordered,
        "paths": arguments.paths,
        "workers": arguments.idle_workers.unwrap_or(arguments.workers),
        "batch": if arguments.idle_workers.is_some() { 1 } else { BATCH_JOBS },
        "waiting": arguments.waiting,
    }));
    for row in rows {
        report.add(Row { window: Some(arguments.window), settings: settings.clone(), ..row });
    }
    for worker in workers {
        worker.client.close().await;
    }
    client.close().await;
    Ok(())
}

/// What the phases of a run share.
struct Run<'a> {
    arguments: &'a Arguments,
    ledger: &'a RefCell<Ledger>,
    servers: Option<Servers>,
}

/// The meters and the counts of jobs at one time.
struct Moment {
    time: Instant,
    reading: Reading,
    published: u64,
    done: u64,
}

impl Moment {
    fn row_since(&self, start: &Self, phase: &str, latencies_us: &Histogram<u64>) -> Row {
        let jobs = match self.done - start.done {
            0 => self.published - start.published,
            done => done,
        };
        let seconds = (self.time - start.time).as_secs_f64();
        Row {
            rate_per_s: Some(per_second(jobs, seconds)),
            latency: Latency::of(latencies_us),
            cost: self.reading.cost_since(&start.reading, jobs),
            figures: fields(json!({
                "phase": phase,
                "jobs": jobs,
                "seconds": seconds,
                "jobs_left": self.published - self.done,
            })),
            ..Row::default()
        }
    }
}

impl Run<'_> {
    fn moment(&self) -> anyhow::Result<Moment> {
        let ledger = self.ledger.borrow();
        Ok(Moment {
            time: Clock::system().now(),
            reading: Reading::take(self.servers.as_ref())?,
            published: ledger.published(),
            done: ledger.done(),
        })
    }

    fn open(&self) -> u64 {
        self.ledger.borrow().open()
    }

    /// Publishes all jobs, and then lets the workers do them.
    async fn in_phases(
        &self,
        producer: &mut Producer<'_>,
        workers: &mut [Worker<'_>],
        jobs: u64,
    ) -> anyhow::Result<Vec<Row>> {
        producer.latencies_us.reset();
        let start = self.moment()?;
        producer.publish(jobs).await?;
        let filled = self.moment()?;
        let drained = self.drain(workers).await?;
        Ok(vec![
            filled.row_since(&start, "publish", &producer.latencies_us),
            drained.row_since(&filled, "take", &take_latencies(workers)?),
        ])
    }

    /// Measures in turns. In each one, every worker exchanges a batch while the producer replaces the jobs of the turn
    /// before, so the backlog keeps its size whichever side is faster.
    async fn with_backlog(
        &self,
        producer: &mut Producer<'_>,
        workers: &mut [Worker<'_>],
        waiting: u64,
    ) -> anyhow::Result<Row> {
        producer.publish(waiting).await?;
        let clock = Clock::system();
        let mut row = Row::default();
        for time in [WARM_UP, self.arguments.time()] {
            let start = self.moment()?;
            while clock.since(start.time) < time {
                let publishing = producer.publish(waiting.saturating_sub(self.open()));
                let exchanging = try_join_all(workers.iter_mut().map(Worker::exchange));
                try_join(publishing, exchanging).await?;
            }
            row = self.moment()?.row_since(&start, "all", &take_latencies(workers)?);
        }
        self.drain(workers).await?;
        Ok(row)
    }

    /// Lets the workers do all jobs. It returns the moment at which the last one was done, because the other workers
    /// notice the end later.
    async fn drain(&self, workers: &mut [Worker<'_>]) -> anyhow::Result<Moment> {
        let end = OnceCell::new();
        let working = workers.iter_mut().map(async |worker| {
            while self.open() > 0 {
                worker.step().await?;
            }
            end.get_or_init(|| self.moment());
            anyhow::Ok(())
        });
        try_join_all(working).await?;
        end.into_inner().context("there are no workers")?
    }

    async fn watch_progress(&self) -> anyhow::Result<Infallible> {
        let progress = || self.ledger.borrow().published() + self.ledger.borrow().done();
        loop {
            let before = progress();
            tokio::time::sleep(STALL_TIMEOUT).await;
            let open = self.open();
            ensure!(open == 0 || progress() > before, "the run has stalled with {open} open jobs");
        }
    }

    /// Checks that the queue's own totals agree with the ledger.
    async fn verify(&self, client: &Client) -> anyhow::Result<()> {
        // Taking without a wait is linearizable, so the totals that are read next include every settlement.
        let left = client.take_jobs(QUEUE, 1, Duration::ZERO).await?;
        ensure!(left.is_empty(), "the queue still has a job after all were done");
        let queues = client.queues().await?;
        let queue = queues.first().context("the queue is gone")?;
        let published = self.ledger.borrow().published();
        ensure!(
            self.open() == 0 && queue.accepted == published && queue.done == published,
            "of {published} published jobs, the queue counts {} as accepted and {} as done",
            queue.accepted,
            queue.done
        );
        Ok(())
    }
}

/// Returns the latencies of all workers, and resets them.
fn take_latencies(workers: &mut [Worker<'_>]) -> anyhow::Result<Histogram<u64>> {
    let mut all = latencies();
    for worker in workers {
        all.add(&worker.latencies_us)?;
        worker.latencies_us.reset();
    }
    Ok(all)
}
