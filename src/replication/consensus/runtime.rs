//! The runtime of the Raft library's tasks, and the source of its random numbers.
//!
//! Tokio, with a clock that runs as slowly as the network and the disk need it, see [`pace`]; and with two changes for
//! simulated runs: a task that the library spawns runs on the host of the task that caused it, and its random numbers,
//! which only spread elections, come from [`quorate_runtime::entropy`].

use std::future::Future;
use std::io;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::consensus::pace::{self, Pace};
use quorate_runtime::clock::Clock;
use quorate_runtime::entropy;
use quorate_runtime::simulated_host::{self, Host};

/// A point in real time. Only the durations between two of them are the library's: they depend on its [`Pace`].
///
/// So a deadline keeps the pace at which it was computed. The library computes the deadline of an election anew whenever
/// it wakes; [`PaceKeeper`](crate::background::pace_keeper::PaceKeeper) wakes it when the clock becomes faster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(tokio::time::Instant);

impl openraft_rt::Instant for Instant {
    fn now() -> Self {
        Self(Clock::system().now())
    }

    fn checked_add(&self, timer: Duration) -> Option<Self> {
        self.0.checked_add(pace::real(timer)).map(Self)
    }

    fn checked_sub(&self, timer: Duration) -> Option<Self> {
        self.0.checked_sub(pace::real(timer)).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, timer: Duration) -> Self {
        Self(self.0 + pace::real(timer))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, timer: Duration) {
        *self = *self + timer;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, timer: Duration) -> Self {
        Self(self.0.checked_sub(pace::real(timer)).unwrap_or(self.0))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, timer: Duration) {
        *self = *self - timer;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        pace::felt(self.0.saturating_duration_since(earlier.0))
    }
}

/// The runtime of the Raft library.
#[derive(Debug)]
pub(crate) struct Runtime {
    tokio: TokioRuntime,
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // A trait object, so that tokio's task code is compiled once for each type of result.
        let future: BoxFuture<'static, T::Output> = Box::pin(Pace::inherited(future));
        let task = TokioRuntime::spawn(simulated_host::attach(future));
        if let Some(host) = Host::current() {
            host.owns(task.abort_handle());
        }
        task
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(pace::real(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline.0)
    }

    fn timeout<R, F>(duration: Duration, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        TokioRuntime::timeout(pace::real(duration), future)
    }

    fn timeout_at<R, F>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        tokio::time::timeout_at(deadline.0, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        // Drawn a few times in a run: an operating system that has just provided identifiers and
        // keys does not fail here, and if it did, only the spread of elections would suffer.
        SmallRng::seed_from_u64(entropy::number().unwrap_or_default())
    }

    fn new(threads: usize) -> Self {
        Self { tokio: TokioRuntime::new(threads) }
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.tokio.block_on(future)
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        TokioRuntime::spawn_blocking(work)
    }
}
