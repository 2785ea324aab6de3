//! Has each thread of a node return its free memory to the allocator at intervals.
//!
//! An allocator with a heap for each thread looks for empty pages only while the owning thread allocates, and no other
//! thread can do that for it. After a large removal, an idle thread would keep its pages for ever.
//!
//! The program that chooses the allocator calls [`begin_round`]. Each long-lived thread then releases its memory once, at a
//! point where it has no work. Without that call, nothing happens here.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

static RELEASE: OnceLock<fn()> = OnceLock::new();
static ROUND: AtomicU64 = AtomicU64::new(0);
static ROUND_BEGUN: Notify = Notify::const_new();

thread_local! {
    /// The last round in which this thread has released its memory.
    static RELEASED_IN: Cell<u64> = const { Cell::new(0) };
}

/// Asks all threads to call `release`, which frees the empty pages of the calling thread. The function of the first round
/// is used in all rounds.
pub fn begin_round(release: fn()) {
    RELEASE.get_or_init(|| release);
    ROUND.fetch_add(1, Ordering::Release);
    ROUND_BEGUN.notify_waiters();
}

/// Releases the free memory of the calling thread, at most once in a round. Any other call only compares two numbers.
pub fn release_if_due() {
    let round = ROUND.load(Ordering::Acquire);
    if RELEASED_IN.replace(round) != round
        && let Some(release) = RELEASE.get()
    {
        release();
    }
}

/// Wakes its runtime in each round and releases the memory of the thread that polls it. It never ends.
///
/// A runtime with two threads also needs [`release_if_due`] as its `on_thread_park`: the thread that finds this task wakes
/// the other one, which then parks again.
pub async fn release_in_rounds() {
    loop {
        ROUND_BEGUN.notified().await;
        release_if_due();
    }
}

#[cfg(test)]
#[cfg(feature = "server")]
mod tests {
    use std::collections::HashMap;
    use std::thread::{self, Thread};
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;
    use crate::supervisor::{Next, Supervisor};

    const PAUSE: Duration = Duration::from_millis(10);

    static RELEASED: Mutex<Vec<Thread>> = Mutex::new(Vec::new());

    fn record() {
        RELEASED.lock().push(thread::current());
    }

    /// How often each thread of this name has released its memory.
    fn releases_of(name: &str) -> Vec<usize> {
        let mut counts = HashMap::new();
        for thread in RELEASED.lock().iter().filter(|it| it.name() == Some(name)) {
            *counts.entry(thread.id()).or_insert(0) += 1;
        }
        counts.into_values().collect()
    }

    /// One test, since the rounds belong to the process.
    #[test]
    fn idle_threads_of_every_kind_release_their_memory_once_in_a_round() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("idle pair")
            .on_thread_park(release_if_due)
            .enable_all()
            .build()
            .unwrap();
        let supervisor = runtime.block_on(async {
            let supervisor = Supervisor::new("node").with_workers(7).unwrap();
            supervisor.spawn_until_stop("memory release", release_in_rounds());
            supervisor
        });
        supervisor
            .spawn_steps("idle steps", |stop, _| {
                if stop.is_stopped() { Next::Done } else { Next::Pause(PAUSE) }
            })
            .unwrap();
        let expected = [("idle pair", 2), ("worker 7", 1), ("idle steps", 1)];
        let all_release_repeatedly = (0..6_000).any(|_| {
            begin_round(record);
            thread::sleep(PAUSE);
            expected.iter().all(|(name, threads)| {
                releases_of(name).iter().filter(|count| **count >= 3).count() == *threads
            })
        });
        assert!(all_release_repeatedly, "{:?}", expected.map(|(name, _)| releases_of(name)));

        let blocking = runtime.block_on(supervisor.blocking("work", || thread::current().id()));
        let here = thread::current().id();
        release_if_due();
        release_if_due();
        let count = |id| RELEASED.lock().iter().filter(|it| it.id() == id).count();
        assert_eq!([count(blocking.unwrap()), count(here)], [1, 1]);
        assert!(runtime.block_on(supervisor.stop(Duration::from_secs(60))).is_empty());
    }
}
