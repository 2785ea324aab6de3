//! A part of a task that is polled only after its own wake-up.
//!
//! `select!` polls every branch whenever one of them wakes the task. A branch that waits for something rare, such as the
//! end of a connection, would take its locks for each message.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

/// Polls a future the first time, and then only when that future has asked for it.
#[derive(Debug)]
pub struct WhenWoken<F> {
    future: F,
    signal: Arc<Signal>,
    /// Raises the signal.
    waker: Waker,
    /// The task that the signal wakes.
    task: Waker,
}

#[derive(Debug)]
struct Signal {
    is_raised: AtomicBool,
    task: Mutex<Waker>,
}

impl<F> WhenWoken<F> {
    /// Wraps a future, which is usually a pinned reference.
    pub fn new(future: F) -> Self {
        let signal = Arc::new(Signal {
            is_raised: AtomicBool::new(true),
            task: Mutex::new(Waker::noop().clone()),
        });
        Self {
            future,
            waker: Waker::from(Arc::clone(&signal)),
            signal,
            task: Waker::noop().clone(),
        }
    }
}

impl<F: Future + Unpin> Future for WhenWoken<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, signal, waker, task } = &mut *self;
        // The task registers before it looks, so that a wake-up between the two steps is not lost.
        if !task.will_wake(context.waker()) {
            task.clone_from(context.waker());
            signal.task().clone_from(task);
        }
        if !signal.is_raised.load(Ordering::Acquire)
            || !signal.is_raised.swap(false, Ordering::AcqRel)
        {
            return Poll::Pending;
        }
        Pin::new(future).poll(&mut Context::from_waker(waker))
    }
}

impl Signal {
    fn task(&self) -> MutexGuard<'_, Waker> {
        self.task.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_raised.swap(true, Ordering::AcqRel) {
            self.task().wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::pin::pin;

    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_future_is_polled_once_and_then_only_after_its_wake_up() {
        let (sender, mut receiver) = oneshot::channel();
        let polls = Cell::new(0);
        let mut part = WhenWoken::new(poll_fn(|context| {
            polls.set(polls.get() + 1);
            receiver.poll_unpin(context)
        }));
        for _ in 0..10 {
            assert_eq!((&mut part).now_or_never(), None);
        }
        assert_eq!(polls.get(), 1);
        sender.send(7).unwrap();
        assert_eq!(part.now_or_never(), Some(Ok(7)));
        assert_eq!(polls.get(), 2);
    }

    #[tokio::test]
    async fn a_future_that_yields_or_uses_up_its_budget_continues() {
        let busy = pin!(async {
            for _ in 0..1_000 {
                tokio::task::coop::consume_budget().await;
            }
            tokio::task::yield_now().await;
            7
        });
        assert_eq!(WhenWoken::new(busy).await, 7);
    }
}
