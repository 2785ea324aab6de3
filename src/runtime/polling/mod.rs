//! Adaptive polling: after a send, a thread looks for the answer for a moment before it sleeps.
//!
//! Waking a core takes tens of microseconds, and code runs more slowly on a core that has just slept. Sockets report
//! their traffic with [`sent`] and [`received`], `policy.rs` decides, and the task [`run`] keeps its runtime awake. On a
//! thread without that task, a report only reads a thread-local variable.

mod policy;

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;

use self::policy::Policy;
use crate::clock::real_now;
use crate::platform::control_group::Limit;
use crate::simulated_host::Host;

/// The longest time for which a thread polls after a send. Beside a longer pause, a wake-up costs little.
pub const POLL_MAX: Duration = Duration::from_millis(1);

/// A pause offers the core to other threads in its first turn, and then at this interval. An answer that arrives during a yield
/// has to wait for it.
const TURNS_PER_YIELD: u32 = 8;

const CPU_QUOTA: Limit =
    Limit { controller: "cpu", in_version_1: &["cpu.cfs_quota_us"], in_version_2: &["cpu.max"] };

thread_local! {
    static POLLER: RefCell<Weak<Poller>> = const { RefCell::new(Weak::new()) };
}

/// Reports that this thread has sent a datagram.
pub fn sent() {
    if let Some(poller) = Poller::current() {
        let (now, mut policy) = (real_now(), poller.policy());
        policy.sent(now);
        if policy.polls_since(now).is_some() {
            poller.pause_begun.notify_one();
        }
    }
}

/// Reports that this thread has received a datagram.
pub fn received() {
    if let Some(poller) = Poller::current() {
        poller.policy().received(real_now());
    }
}

/// Lets the current thread poll for up to `limit`, and at most [`POLL_MAX`], until this future is dropped. Spawn it as a
/// separate task, because it is polled in a tight loop.
///
/// It ends at once if the limit is zero, if there is an [`obstacle`], in the simulation, and on a runtime with several
/// threads, where tasks move between the threads. Of several such tasks on one thread, the oldest is in effect.
pub async fn run(limit: Duration) {
    let has_one_thread = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
    if !limit.is_zero() && has_one_thread && Host::current().is_none() && obstacle().is_none() {
        Poller::of_this_thread().drive(limit.min(POLL_MAX)).await;
    }
}

/// Why no thread of this process polls, if there is a reason. It is determined once.
#[must_use]
pub fn obstacle() -> Option<&'static str> {
    static OBSTACLE: LazyLock<Option<&'static str>> = LazyLock::new(|| {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        obstacle_with(cores, &|path: &Path| std::fs::read_to_string(path).ok())
    });
    *OBSTACLE
}

fn obstacle_with(cores: usize, read: &impl Fn(&Path) -> Option<String>) -> Option<&'static str> {
    // A yield does not protect a quota: the time is charged even if no other thread wants the core.
    if CPU_QUOTA.smallest(read).is_some() {
        return Some("the process has a CPU quota");
    }
    (cores == 1).then_some("the process has only one core")
}

/// What the sockets and the polling tasks of one thread share.
#[derive(Default)]
struct Poller {
    policy: Mutex<Policy>,
    pause_begun: Notify,
    /// Held by the one task that polls, however many clients the thread has.
    turn: tokio::sync::Mutex<()>,
}

impl Poller {
    fn current() -> Option<Arc<Self>> {
        POLLER.try_with(|poller| poller.borrow().upgrade()).ok().flatten()
    }

    fn of_this_thread() -> Arc<Self> {
        let poller = Self::current().unwrap_or_default();
        POLLER.set(Arc::downgrade(&poller));
        poller
    }

    async fn drive(self: Arc<Self>, limit: Duration) {
        let _turn = self.turn.lock().await;
        *self.policy() = Policy::new(limit);
        loop {
            self.pause_begun.notified().await;
            let (mut pause, mut idle_turns) = (self.polls_since(real_now()), 0);
            while pause.is_some() {
                // The runtime runs all tasks that are ready, and looks for events without waiting.
                tokio::task::yield_now().await;
                let began = real_now();
                let former = std::mem::replace(&mut pause, self.polls_since(began));
                // After a turn with traffic, the thread probably has more work, and keeps its core.
                idle_turns = if pause == former { idle_turns + 1 } else { 0 };
                if idle_turns % TURNS_PER_YIELD == 1 {
                    std::thread::yield_now();
                    self.policy().yielded(began, real_now());
                }
            }
        }
    }

    fn polls_since(&self, now: Instant) -> Option<Instant> {
        self.policy().polls_since(now)
    }

    fn policy(&self) -> MutexGuard<'_, Policy> {
        self.policy.lock()
    }
}

#[cfg(test)]
#[cfg(feature = "server")]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt as _;

    use super::*;
    use crate::supervisor::{OwnedTask, Supervisor};

    /// Longer than any test, so that no outcome depends on the speed of the machine.
    const ENDLESS: Duration = Duration::from_secs(3_600);

    /// A polling task, and how often it has been polled.
    fn start(limit: Duration) -> (OwnedTask, Arc<AtomicUsize>) {
        let polls = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&polls);
        let mut driving = Poller::of_this_thread().drive(limit).boxed();
        let counted = std::future::poll_fn(move |context| {
            counter.fetch_add(1, Ordering::Relaxed);
            driving.poll_unpin(context)
        });
        (Supervisor::new("test").spawn("polling", counted).abort_on_drop(), polls)
    }

    /// Lets the other tasks run, and returns how often one was polled meanwhile.
    async fn turns(polls: &AtomicUsize) -> usize {
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        polls.swap(0, Ordering::Relaxed)
    }

    /// Quick exchanges, and a send that has no answer yet.
    fn converse() {
        for _ in 0..16 {
            sent();
            received();
        }
        sent();
    }

    #[tokio::test]
    async fn one_task_of_a_thread_polls_and_only_while_an_answer_is_expected() {
        let ((first, of_first), (second, of_second)) = (start(ENDLESS), start(ENDLESS));
        assert_eq!((turns(&of_first).await, turns(&of_second).await), (1, 1));
        sent();
        assert_eq!(turns(&of_first).await, 0, "no pause was short yet");
        converse();
        assert!(turns(&of_first).await >= 2);
        received();
        turns(&of_first).await;
        assert_eq!((turns(&of_first).await, turns(&of_second).await), (0, 0));
        first.stop().await;
        turns(&of_second).await;
        converse();
        assert!(turns(&of_second).await >= 2);
        second.stop().await;
        assert!(Poller::current().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn polling_ends_without_an_answer_even_if_the_runtime_has_paused_its_clock() {
        let (_task, polls) = start(POLL_MAX);
        turns(&polls).await;
        converse();
        // The paused clock advances only when the runtime sleeps.
        tokio::time::sleep(ENDLESS).await;
        turns(&polls).await;
        assert_eq!(turns(&polls).await, 0);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_runtime_with_several_threads_does_not_poll() {
        assert_eq!(run(POLL_MAX).now_or_never(), Some(()));
    }

    #[test]
    fn a_cpu_quota_or_a_single_core_turns_polling_off() {
        let obstacle = |cores, group: &str, file: &str, text: &str| {
            let files = [("/proc/self/cgroup", group), (file, text)];
            obstacle_with(cores, &|path: &Path| {
                files.iter().find(|(name, _)| Path::new(name) == path).map(|it| it.1.to_owned())
            })
        };
        let quota = Some("the process has a CPU quota");
        let (group, file) = ("0::/pod/node\n", "/sys/fs/cgroup/pod/cpu.max");
        assert_eq!(obstacle(4, group, file, "400000 100000\n"), quota);
        assert_eq!(obstacle(4, group, file, "max 100000\n"), None);
        assert_eq!(obstacle(1, group, file, "max 100000\n"), Some("the process has only one core"));
        let (group, file) = ("3:cpu,cpuacct:/docker/1\n", "/sys/fs/cgroup/cpu/cpu.cfs_quota_us");
        assert_eq!(obstacle(4, group, file, "50000\n"), quota);
        assert_eq!(obstacle(4, group, file, "-1\n"), None);
    }
}
