//! A JetStream work queue: a stream with work-queue retention and a durable pull consumer, both with three
//! replicas in files. The loads follow those of `quorate bench queue` step by step.

mod actors;
pub(crate) mod ledger;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::{try_join, try_join_all};
use hdrhistogram::Histogram;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::figures::Figures;
use crate::meter::Reading;
use crate::scenario::queue::{BATCH_JOBS, IDLE_RATE, QueueLoad, WORKERS, jobs_for};

use self::actors::{Producer, Times, Worker};
use self::ledger::Ledger;
use super::WARM_UP;
use super::connection::Connection;
use super::server::Program;
use super::stream::{self, INBOX, POLL_INTERVAL};

const STREAM: &str = "jobs";
const CONSUMER: &str = "workers";
/// How long a busy worker without jobs waits before it checks whether its phase has ended.
const BUSY_WAIT: Duration = Duration::from_millis(250);
/// How long an idle worker waits before it renews its fetch.
const IDLE_WAIT: Duration = Duration::from_secs(30);
/// The default of 512 waiting fetches is too small for the idle workers.
const FETCHES_MAX: u32 = 16_384;
/// NATS does one ordered job at a time, so it gets this fraction of the jobs, to finish in a similar time.
const ORDERED_DIVISOR: u64 = 50;
/// The warm-up has this fraction of the measured jobs.
const WARM_UP_DIVISOR: u64 = 10;
/// How long the stream may take to remove the jobs that were acknowledged.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a cluster, measures, and ends it. Returns the figures of each phase.
///
/// # Errors
/// When a server ends or refuses something, or a job was not done exactly once.
pub(crate) async fn run(
    program: &Program,
    dir: &Path,
    load: QueueLoad,
    time: Duration,
) -> anyhow::Result<Vec<Figures>> {
    let is_ordered = load == QueueLoad::Phases { is_ordered: true };
    let (servers, leaders) =
        stream::start(program, dir, async |setup| make_queue(setup, is_ordered).await).await?;
    let ledger = Ledger::new(is_ordered);
    let times = RefCell::default();
    let run = Run { ledger: &ledger, times: &times, pids: servers.pids() };
    let mut producer = Producer::open(servers.address(leaders.stream)?, &ledger).await?;
    let mut workers = Vec::new();
    if let QueueLoad::Idle { workers: count } = load {
        for number in 0..count {
            let address = servers.address(number as usize % run.pids.len() + 1)?;
            workers.push(Worker::open(address, number, 1, IDLE_WAIT, &ledger, &times).await?);
        }
    } else {
        // A larger fetch would wait for jobs that an ordered consumer cannot deliver yet.
        let batch = if is_ordered { 1 } else { BATCH_JOBS };
        let address = servers.address(leaders.consumer)?;
        for number in 0..WORKERS {
            workers.push(Worker::open(address, number, batch, BUSY_WAIT, &ledger, &times).await?);
        }
    }
    let figures = match load {
        QueueLoad::Phases { .. } => {
            let jobs = jobs_for(time) / if is_ordered { ORDERED_DIVISOR } else { 1 };
            run.in_phases(&mut producer, &mut workers, jobs / WARM_UP_DIVISOR).await?;
            run.in_phases(&mut producer, &mut workers, jobs).await?
        }
        QueueLoad::Backlog { waiting } => {
            vec![run.with_backlog(&mut producer, &mut workers, waiting.into(), time).await?]
        }
        QueueLoad::Idle { .. } => vec![run.at_fixed_rate(&mut producer, &mut workers, time).await?],
    };
    verify(servers.address(leaders.stream)?, ledger.published()).await?;
    servers.stop().await?;
    Ok(figures)
}

/// The numbers of the nodes that lead.
struct Leaders {
    stream: usize,
    consumer: usize,
}

async fn make_queue(setup: &mut Connection, is_ordered: bool) -> anyhow::Result<Leaders> {
    let stream = json!({
        "name": STREAM,
        "subjects": [format!("{STREAM}.>")],
        "retention": "workqueue",
        "storage": "file",
        "discard": "new",
        "num_replicas": 3,
    });
    let stream = stream::create(setup, "STREAM", STREAM, &stream).await?;
    let consumer = json!({
        "stream_name": STREAM,
        "config": {
            "durable_name": CONSUMER,
            "ack_policy": "explicit",
            "max_ack_pending": if is_ordered { 1 } else { -1 },
            "max_waiting": FETCHES_MAX,
            "num_replicas": 3,
        },
    });
    let name = format!("{STREAM}.{CONSUMER}");
    Ok(Leaders { stream, consumer: stream::create(setup, "CONSUMER", &name, &consumer).await? })
}

/// Checks that the stream has stored as many jobs as were published, and has removed all of them.
async fn verify(address: SocketAddr, published: u64) -> anyhow::Result<()> {
    let mut connection = Connection::open(address, None).await?;
    connection.subscribe(INBOX).await?;
    let service = format!("$JS.API.STREAM.INFO.{STREAM}");
    let began = Instant::now();
    loop {
        let info = connection.ask(&service, &json!({}), INBOX).await?;
        let count = |pointer| info.pointer(pointer).and_then(Value::as_u64);
        if count("/state/messages") == Some(0) && count("/state/last_seq") == Some(published) {
            return Ok(());
        }
        ensure!(began.elapsed() < REMOVAL_TIMEOUT, "after {published} jobs, the stream is {info}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What the phases of a run share.
struct Run<'a> {
    ledger: &'a Ledger,
    times: &'a RefCell<Times>,
    pids: Vec<u32>,
}

/// The meters and the counts of jobs at one time.
struct Moment {
    time: Instant,
    reading: Reading,
    published: u64,
    done: u64,
}

impl Moment {
    fn since(&self, start: &Self, latencies_us: &Histogram<u64>) -> anyhow::Result<Figures> {
        let jobs = match self.done - start.done {
            0 => self.published - start.published,
            done => done,
        };
        let seconds = (self.time - start.time).as_secs_f64();
        let server_s = self.reading.servers_s - start.reading.servers_s;
        let client_s = self.reading.own_s - start.reading.own_s;
        Figures::of(jobs, seconds, latencies_us, server_s, client_s).context("no job was measured")
    }
}

impl Run<'_> {
    fn moment(&self) -> anyhow::Result<Moment> {
        Ok(Moment {
            time: Instant::now(),
            reading: Reading::take(&self.pids)?,
            published: self.ledger.published(),
            done: self.ledger.done(),
        })
    }

    /// Forgets the latencies of the workers, and begins a measurement.
    fn start(&self) -> anyhow::Result<Moment> {
        self.times.take();
        self.moment()
    }

    /// Publishes all jobs, and then lets the workers do them.
    async fn in_phases(
        &self,
        producer: &mut Producer<'_>,
        workers: &mut [Worker<'_>],
        jobs: u64,
    ) -> anyhow::Result<Vec<Figures>> {
        producer.latencies_us.reset();
        let start = self.start()?;
        producer.publish(jobs).await?;
        let filled = self.moment()?;
        let drained = self.drain(workers).await?;
        Ok(vec![
            filled.since(&start, &producer.latencies_us)?,
            drained.since(&filled, &self.times.borrow().exchanges_us)?,
        ])
    }

    /// Measures in turns. In each one, every worker exchanges a batch while the producer replaces the jobs of the turn
    /// before, so the backlog keeps its size whichever side is faster.
    async fn with_backlog(
        &self,
        producer: &mut Producer<'_>,
        workers: &mut [Worker<'_>],
        waiting: u64,
        time: Duration,
    ) -> anyhow::Result<Figures> {
        producer.publish(waiting).await?;
        let mut turn_for = async |time| {
            let start = self.start()?;
            while start.time.elapsed() < time {
                let publishing = producer.publish(waiting.saturating_sub(self.ledger.open()));
                let exchanging = try_join_all(workers.iter_mut().map(Worker::exchange));
                try_join(publishing, exchanging).await?;
            }
            anyhow::Ok(start)
        };
        turn_for(WARM_UP).await?;
        let start = turn_for(time).await?;
        let figures = self.moment()?.since(&start, &self.times.borrow().exchanges_us)?;
        self.drain(workers).await?;
        Ok(figures)
    }

    /// Publishes at a fixed rate while the workers wait for jobs.
    async fn at_fixed_rate(
        &self,
        producer: &mut Producer<'_>,
        workers: &mut [Worker<'_>],
        time: Duration,
    ) -> anyhow::Result<Figures> {
        let mut publish_for = async |time| {
            let start = self.start()?;
            let mut ticks = tokio::time::interval(Duration::from_secs(1) / IDLE_RATE);
            while start.time.elapsed() < time {
                ticks.tick().await;
                producer.send(1).await?;
            }
            producer.publish(0).await?;
            self.ledger.emptied().await;
            self.moment()?.since(&start, &self.times.borrow().ages_us)
        };
        let measuring = async {
            publish_for(WARM_UP).await?;
            publish_for(time).await
        };
        tokio::select! {
            figures = measuring => figures,
            ended = work_while(workers, || true) => {
                Err(ended.err().context("there are no workers")?)
            }
        }
    }

    /// Lets the workers do all jobs. It returns the moment at which the last one was done, because the workers
    /// notice the end only when their fetches expire.
    async fn drain(&self, workers: &mut [Worker<'_>]) -> anyhow::Result<Moment> {
        let end = async {
            self.ledger.emptied().await;
            self.moment()
        };
        Ok(try_join(end, work_while(workers, || self.ledger.open() > 0)).await?.0)
    }
}

async fn work_while(workers: &mut [Worker<'_>], goes_on: impl Fn() -> bool) -> anyhow::Result<()> {
    let working = workers.iter_mut().map(async |worker| {
        while goes_on() {
            worker.exchange().await?;
        }
        anyhow::Ok(())
    });
    try_join_all(working).await.map(drop)
}
