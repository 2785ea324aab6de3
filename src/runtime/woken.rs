//! A part of a task that is polled only after its own wake-up.
//!
//! `select!` polls every branch whenever one of them wakes the task. A branch that waits for something rare, such as the
//! end of a connection, would take its locks for each message.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::{Mutex, MutexGuard};

/// Polls a future the first time, and then only when that future has asked for it.
#[derive(Debug)]
pub struct WhenWoken<F> {
    future: F,
    gate: WakeGate,
}

/// Skips the polls of a source until that source has asked for one. Unlike [`WhenWoken`], a gate outlasts the futures that wait
/// for the source. So the source itself has to keep the waker, as a channel does and `Notify` does not.
#[derive(Debug)]
pub struct WakeGate {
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
        Self { future, gate: WakeGate::default() }
    }
}

impl<F: Future + Unpin> Future for WhenWoken<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, gate } = &mut *self;
        gate.poll(context, Pin::new(future))
    }
}

impl Default for WakeGate {
    fn default() -> Self {
        let signal = Arc::new(Signal {
            is_raised: AtomicBool::new(true),
            task: Mutex::new(Waker::noop().clone()),
        });
        Self { waker: Waker::from(Arc::clone(&signal)), signal, task: Waker::noop().clone() }
    }
}

impl WakeGate {
    /// Lets the next poll through.
    pub fn open(&mut self) {
        self.signal.is_raised.store(true, Ordering::Release);
    }

    /// Waits for a future that reads the source. Cancel-safe if that future is.
    pub fn pass<F: Future>(&mut self, mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
        std::future::poll_fn(move |context| self.poll(context, future.as_mut()))
    }

    fn poll<F: Future>(&mut self, context: &Context<'_>, future: Pin<&mut F>) -> Poll<F::Output> {
        let Self { signal, waker, task } = self;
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
        let polled = future.poll(&mut Context::from_waker(waker));
        if polled.is_ready() {
            self.open();
        }
        polled
    }
}

impl Signal {
    fn task(&self) -> MutexGuard<'_, Waker> {
        self.task.lock()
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

    #[test]
    fn a_gate_passes_every_item_although_its_futures_are_dropped() {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(2);
        let (mut gate, mut polls) = (WakeGate::default(), 0);
        let mut next = || {
            let item = pin!(poll_fn(|context| {
                polls += 1;
                receiver.poll_recv(context)
            }));
            gate.pass(item).now_or_never().flatten()
        };
        assert_eq!([next(), next()], [None, None]);
        [1, 2].into_iter().for_each(|item| sender.try_send(item).unwrap());
        assert_eq!([next(), next(), next(), next()], [Some(1), Some(2), None, None]);
        assert_eq!(polls, 4);
    }
}
