//! Lets a task block without stopping the other tasks of its runtime.
//!
//! Replication runs on one thread, which also sends and answers Raft heartbeats. Before a task there waits for the disk or
//! computes for long, it hands the runtime's other tasks over to a thread of the blocking pool. That costs a thread wakeup,
//! so the path of an ordinary update does not do it.
//!
//! Unlike [`Supervisor::blocking`](super::Supervisor::blocking), the work may borrow, and cannot outlive a cancelled caller.
//! Other futures of the same task wait for it, and so does every task that needs a lock which it holds.
//!
//! A current-thread runtime, such as a worker's or the simulation's, cannot hand its tasks over. There the work just runs.

use std::future::{Future, poll_fn};

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::allocator;

/// Runs `work` while another thread runs the other tasks of the runtime.
#[expect(clippy::disallowed_methods, reason = "the one place that checks the runtime first")]
pub fn offload<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if !matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
        return work();
    }
    tokio::task::block_in_place(|| {
        let result = work();
        // This thread may join the blocking pool next, with its heap.
        allocator::release_if_due();
        result
    })
}

/// As [`offload`], for each poll of a future that computes for long between its waits.
pub async fn offload_polls<F: Future + Unpin>(mut future: F) -> F::Output {
    poll_fn(|context| offload(|| std::pin::Pin::new(&mut future).poll(context))).await
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;
    use crate::supervisor::Supervisor;

    /// Blocks until a timer of another task has fired; false if that does not happen.
    fn timer_fires() -> bool {
        let (fired, waiting) = sync_channel(1);
        Supervisor::new("test").spawn("heartbeat", async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            fired.send(()).unwrap();
        });
        waiting.recv_timeout(Duration::from_secs(30)).is_ok()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_of_a_single_thread_run_while_one_blocks() {
        let (done, results) = oneshot::channel();
        Supervisor::new("test").spawn("slow", async move {
            let in_closure = offload(timer_fires);
            let after_yield = offload_polls(Box::pin(async {
                tokio::task::yield_now().await;
                timer_fires()
            }));
            done.send([in_closure, after_yield.await]).unwrap();
        });
        assert_eq!(results.await, Ok([true, true]));
    }

    #[tokio::test]
    async fn the_work_just_runs_on_a_current_thread_runtime() {
        assert_eq!(offload(|| 1), 1);
        assert_eq!(offload_polls(std::future::ready(2)).await, 2);
    }

    #[test]
    fn the_work_just_runs_without_a_runtime() {
        assert_eq!(offload(|| 1), 1);
    }
}
