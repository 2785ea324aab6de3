//! The async runtime of the client-side subcommands.

use std::future::Future;
use std::io::{self, Read as _};
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::output;
pub use super::signals::stop_signal;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// After this time a command prints that it waits, and again at this interval.
const SILENCE_MAX: Duration = Duration::from_millis(1_500);
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

/// The threads of a runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Threads {
    /// The caller's. Tasks wake each other without a system call, and all wait while one blocks.
    One,
    /// Two beside the caller's: a session is kept while its command waits for a pipe.
    Two,
}

/// Runs a future to its end on a runtime of two threads.
///
/// # Errors
/// When the runtime cannot be built.
pub fn block_on<F: Future>(future: F) -> anyhow::Result<F::Output> {
    block_on_threads(Threads::Two, future)
}

/// As [`block_on`], on these threads.
pub(super) fn block_on_threads<F: Future>(
    threads: Threads,
    future: F,
) -> anyhow::Result<F::Output> {
    let runtime = match threads {
        Threads::One => Builder::new_current_thread().enable_all().build(),
        Threads::Two => Builder::new_multi_thread().worker_threads(2).enable_all().build(),
    };
    let runtime = runtime.context("the async runtime cannot be started")?;
    // A trait object, so that the runtime's code is not compiled anew for each subcommand.
    Ok(runtime.block_on(future.boxed_local()))
}

/// Waits for a future. If that takes a while, prints to standard error what it waits for and for
/// how long.
pub async fn with_waiting_notes<F: Future>(waits_for: impl Fn() -> String, future: F) -> F::Output {
    let mut future = std::pin::pin!(future);
    let mut silence = SILENCE_MAX;
    let mut started = None;
    loop {
        tokio::select! {
            biased;
            output = &mut future => return output,
            () = tokio::time::sleep(silence) => {}
        }
        let now = Clock::system().now();
        let started = *started.get_or_insert(now - SILENCE_MAX);
        let seconds = now.saturating_duration_since(started).as_secs_f64();
        output::note(format!("waiting for {} ({seconds:.0} s so far)", waits_for()));
        silence = REMINDER_INTERVAL;
    }
}

/// Parses a flag that is a number of seconds, such as `10` or `2.5`.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let fractional = || Duration::try_from_secs_f64(text.parse().ok()?).ok();
    let seconds = text.parse().ok().map(Duration::from_secs).or_else(fractional);
    seconds
        .ok_or_else(|| "specify a number of seconds without a unit, such as 10 or 2.5".to_owned())
}

/// As [`seconds`], for a timeout that cannot be zero.
pub(super) fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = seconds(text)?;
    if timeout < Duration::from_millis(1) {
        return Err("specify at least 0.001 seconds".to_owned());
    }
    Ok(timeout)
}

/// Raises the limit of open files and sockets to the maximum that the system allows: the initial
/// limit is often 1,024.
pub fn raise_descriptors() {
    /// The limit that macOS always grants. It reports an unlimited maximum, but may refuse it.
    const OPEN_MAX: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    // If refused, the limit stays as it is.
    let _ = raise(maximum).or_else(|_| raise(current.map(|limit| limit.max(OPEN_MAX))));
}

/// Completes when standard input ends; its content is discarded.
pub async fn end_of_stdin() {
    let (ended, end) = oneshot::channel::<()>();
    // A separate thread: a read cannot be cancelled, and must not delay the end of the process.
    let started = Supervisor::new("parent").spawn_thread("standard input", move |_| {
        let _ended = ended;
        let mut buffer = [0_u8; 256];
        // An input that cannot be read has ended.
        while io::stdin().read(&mut buffer).is_ok_and(|read| read > 0) {}
    });
    if started.is_err() {
        return std::future::pending().await;
    }
    // The sender is only ever dropped.
    let _ = end.await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_may_have_a_decimal_fraction() {
        for (text, ms) in [("10", 10_000), ("2.5", 2_500), ("0.001", 1)] {
            assert_eq!(timeout(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(seconds("0"), Ok(Duration::ZERO));
        for bad in ["", "0", "0.0001", "-1", "2,5", "2s", "inf", "NaN"] {
            assert!(timeout(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn descriptors_are_raised_to_what_is_allowed() {
        let before = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(512), ..before }).unwrap();
        raise_descriptors();
        assert_eq!(getrlimit(Resource::Nofile).current, before.maximum);
    }
}
