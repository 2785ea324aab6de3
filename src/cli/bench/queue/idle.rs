//! Jobs at a fixed rate for many workers, most of which wait.

use std::cell::RefCell;
use std::pin::pin;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use quorate_client::{Client, Job};
use quorate_runtime::clock::Clock;

use super::actors::{Producer, receive};
use super::{QUEUE, Run};
use crate::bench::report::{Row, latencies, microseconds};
use crate::bench::testbed::ClientPool;
use crate::bench::testbed::measure::Reading;
use crate::bench::{CONNECTING_MAX, WARM_UP, close_all};

/// The sockets that the workers share.
pub(super) const ENDPOINTS: u32 = 8;
/// How long the servers are measured while all workers wait and no job is published.
const REST: Duration = Duration::from_secs(3);
/// How often the benchmark checks whether the last jobs are done.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Runs `count` workers with the library's loop, each with one job at a time.
///
/// # Errors
/// When a request fails, or the ledger does not expect a job.
pub(super) async fn measure(
    run: &Run<'_>,
    producer: &mut Producer<'_>,
    pool: &ClientPool,
    count: u32,
) -> anyhow::Result<Row> {
    let connecting = futures::stream::iter(0..count).map(|number| pool.connect(number));
    let clients: Vec<Client> = connecting.buffer_unordered(CONNECTING_MAX).try_collect().await?;
    let ages_us = RefCell::new(latencies());
    let (failing, mut failures) = mpsc::channel(1);
    let handle = |job: Job| {
        match receive(run.ledger, &job) {
            Ok(age) => {
                ages_us.borrow_mut().saturating_record(microseconds(age).max(1));
                run.ledger.borrow_mut().finish(1);
            }
            Err(error) => drop(failing.try_send(error)),
        }
        std::future::ready(job.done())
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = stopped.map(drop).shared();
    let workers = clients.iter().map(|client| client.work(QUEUE, 1, stopped.clone(), &handle));
    let working = async { anyhow::Ok(try_join_all(workers).await?) };
    let measuring = async {
        publish_for(WARM_UP, run, producer).await?;
        let before_rest = Reading::take(run.servers.as_ref())?;
        tokio::time::sleep(REST).await;
        let resting_s = Reading::take(run.servers.as_ref())?.server_cpu_s_since(&before_rest);
        ages_us.borrow_mut().reset();
        let start = run.moment()?;
        publish_for(run.arguments.time(), run, producer).await?;
        let mut row = run.moment()?.row_since(&start, "all", &ages_us.borrow());
        let resting_cores = resting_s.map(|seconds| seconds / REST.as_secs_f64());
        row.figures.insert("resting_cores".to_owned(), json!(resting_cores));
        drop(stop);
        Ok(row)
    };
    let both = pin!(futures::future::try_join(measuring, working));
    let (row, _) = tokio::select! {
        biased;
        Some(error) = failures.recv() => return Err(error),
        ended = both => ended?,
    };
    close_all(&clients).await;
    failures.try_recv().map_or(Ok(row), Err)
}

/// Publishes at the fixed rate, and then waits until the workers have received all jobs.
async fn publish_for(
    time: Duration,
    run: &Run<'_>,
    producer: &mut Producer<'_>,
) -> anyhow::Result<()> {
    let clock = Clock::system();
    let began = clock.now();
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / run.arguments.rate);
    while clock.since(began) < time {
        ticks.tick().await;
        producer.send().await?;
    }
    producer.publish(0).await?;
    while run.open() > 0 {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}
