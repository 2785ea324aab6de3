//! The timer of a QUIC connection.
//!
//! A connection's deadline alternates: it is near while a packet is unacknowledged, and far otherwise. Each time that a
//! tokio timer is brought forward, it is filed anew and may wake the runtime by a system call. So the timer of a busy
//! connection stays at its earliest deadline, and moves on only when that has passed. This costs one needless poll of the
//! connection, which a quiet connection would pay for each heartbeat; its timer follows every change.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use quinn::AsyncTimer;
use tokio::time::Sleep;

/// A connection is busy once its deadline has been brought forward so often in a row, each time to within
/// [`BUSY_WITHIN`] of the time before.
const BUSY_FROM: u8 = 4;
/// About two delays of an acknowledgement.
const BUSY_WITHIN: Duration = Duration::from_millis(50);

/// Fires at its deadline, and may wake its task earlier.
#[derive(Debug)]
pub(super) struct LazyTimer {
    due: Instant,
    /// Never later than `due`.
    sleep: Pin<Box<Sleep>>,
    /// The deadline to which it was last brought forward.
    advanced_to: Instant,
    /// How often in a row that has happened.
    advances: u8,
}

impl LazyTimer {
    pub(super) fn new(due: Instant) -> Self {
        let sleep = Box::pin(tokio::time::sleep_until(due.into()));
        Self { due, sleep, advanced_to: due, advances: 0 }
    }

    fn set_for(&self) -> Instant {
        self.sleep.deadline().into_std()
    }

    fn arm(&mut self) {
        Sleep::reset(self.sleep.as_mut(), self.due.into());
    }
}

impl AsyncTimer for LazyTimer {
    fn reset(mut self: Pin<&mut Self>, due: Instant) {
        if due < self.due {
            let follows = due.saturating_duration_since(self.advanced_to) < BUSY_WITHIN;
            self.advances = if follows { self.advances.saturating_add(1) } else { 1 };
            self.advanced_to = due;
        }
        self.due = due;
        if due < self.set_for() || self.advances < BUSY_FROM {
            self.arm();
        }
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(Future::poll(self.sleep.as_mut(), context));
            if self.due <= self.set_for() {
                return Poll::Ready(());
            }
            self.arm();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use quorate_runtime::clock::Clock;

    const NEAR: Duration = Duration::from_millis(25);
    const FAR: Duration = Duration::from_secs(60);

    fn now() -> Instant {
        Clock::system().now().into_std()
    }

    /// A timer after ten packets, each of which was acknowledged at once.
    async fn after_exchanges(interval: Duration) -> LazyTimer {
        let mut timer = LazyTimer::new(now() + FAR);
        for _ in 0..10 {
            tokio::time::advance(interval).await;
            Pin::new(&mut timer).reset(now() + NEAR);
            Pin::new(&mut timer).reset(now() + FAR);
        }
        timer
    }

    async fn time_until_it_fires(timer: &mut LazyTimer) -> Duration {
        let start = now();
        poll_fn(|context| Pin::new(&mut *timer).poll(context)).await;
        now() - start
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_timer_stays_where_it_is_and_still_fires_at_its_deadline() {
        let start = now();
        let mut timer = after_exchanges(Duration::from_millis(1)).await;
        assert_eq!(timer.set_for(), start + Duration::from_millis(BUSY_FROM.into()) + NEAR);
        assert_eq!(time_until_it_fires(&mut timer).await.as_secs(), FAR.as_secs());
        // It can be used again.
        Pin::new(&mut timer).reset(now() + FAR);
        assert_eq!(time_until_it_fires(&mut timer).await.as_secs(), FAR.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_deadline_takes_effect_at_once() {
        let mut timer = after_exchanges(Duration::from_millis(1)).await;
        let soon = Duration::from_millis(3);
        Pin::new(&mut timer).reset(now() + soon);
        assert!((soon..soon * 2).contains(&time_until_it_fires(&mut timer).await));
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_connection_is_not_woken_early() {
        let timer = after_exchanges(Duration::from_secs(2)).await;
        assert_eq!(timer.set_for(), now() + FAR);
    }
}
