//! The requests of one session to other clients, from their start until the session takes their replies.
//!
//! They are polled by the task of the session, each only after its own wake-up, and are abandoned with the inbox: their
//! handlers would work in vain. The session's permits limit their number.

use std::fmt;
use std::future::{pending, poll_fn};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};

use crate::session::calls::CALL_BATCH_BYTES_MAX;

/// Requests that end with a reply `R`.
pub(super) struct Requests<R> {
    /// `None` until the first request, because most sessions send none.
    running: Option<FuturesUnordered<BoxFuture<'static, R>>>,
    /// The replies that the session has not taken, the oldest first.
    replies: Vec<R>,
    bytes_of: fn(&R) -> usize,
}

impl<R: Send + 'static> Requests<R> {
    /// `bytes_of` estimates the size of a reply.
    pub(super) fn new(bytes_of: fn(&R) -> usize) -> Self {
        Self { running: None, replies: Vec::new(), bytes_of }
    }

    /// Adds a request, which begins in the next call of [`next`](Self::next).
    pub(super) fn start(&mut self, request: BoxFuture<'static, R>) {
        // The set wakes its task again whenever it has polled all of its futures. A future that is never woken saves
        // that poll.
        let new = || std::iter::once(pending::<R>().boxed()).collect();
        self.running.get_or_insert_with(new).push(request);
    }

    /// Advances the requests, and waits for a batch of replies. Without `takes_replies` it does not complete, but the
    /// requests are still sent and still time out. Cancel-safe.
    pub(super) fn next(&mut self, takes_replies: bool) -> impl Future<Output = Vec<R>> {
        poll_fn(move |context| {
            self.advance(context);
            if takes_replies && !self.replies.is_empty() {
                return Poll::Ready(self.take_batch());
            }
            Poll::Pending
        })
    }

    fn advance(&mut self, context: &mut Context<'_>) {
        let Some(running) = &mut self.running else { return };
        while let Poll::Ready(Some(reply)) = running.poll_next_unpin(context) {
            self.replies.push(reply);
        }
    }

    /// The oldest replies, up to the one that fills the batch.
    fn take_batch(&mut self) -> Vec<R> {
        let mut bytes = 0;
        let last = self.replies.iter().position(|reply| {
            bytes += (self.bytes_of)(reply);
            bytes >= CALL_BATCH_BYTES_MAX
        });
        let rest = last.map_or_else(Vec::new, |last| self.replies.split_off(last + 1));
        std::mem::replace(&mut self.replies, rest)
    }
}

impl<R> fmt::Debug for Requests<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Requests")
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Wake, Waker};

    use tokio::sync::oneshot;

    use super::*;

    /// A reply is its size.
    fn requests() -> Requests<usize> {
        Requests::new(|bytes| *bytes)
    }

    #[test]
    fn replies_come_in_batches_of_a_limited_size() {
        let mut requests = requests();
        let half = CALL_BATCH_BYTES_MAX / 2;
        for bytes in [1, 2, half, half, 9 * half, 3, 4] {
            requests.start(ready(bytes).boxed());
        }
        for batch in [vec![1, 2, half, half], vec![9 * half], vec![3, 4]] {
            assert_eq!(requests.next(true).now_or_never(), Some(batch));
        }
        assert_eq!(requests.next(true).now_or_never(), None);
    }

    #[test]
    fn requests_advance_while_the_session_takes_no_replies() {
        let mut requests = requests();
        let (sender, mut sent) = oneshot::channel();
        requests.start(async move { sender.send(()).map_or(0, |()| 7) }.boxed());
        assert_eq!(requests.next(false).now_or_never(), None);
        assert_eq!(sent.try_recv(), Ok(()));
        assert_eq!(requests.next(true).now_or_never(), Some(vec![7]));
    }

    #[test]
    fn requests_are_abandoned_with_their_session() {
        let mut requests = requests();
        let (handler, answer) = oneshot::channel::<usize>();
        requests.start(answer.map(Result::unwrap).boxed());
        assert_eq!(requests.next(true).now_or_never(), None);
        assert!(!handler.is_closed());
        drop(requests);
        assert!(handler.is_closed());
    }

    #[test]
    fn a_request_wakes_its_session_only_with_its_answer() {
        struct Wakes(AtomicUsize);

        impl Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }

        let mut requests = requests();
        // The first request makes the set.
        requests.start(ready(0).boxed());
        assert_eq!(requests.next(true).now_or_never(), Some(vec![0]));
        let (handler, answer) = oneshot::channel::<usize>();
        requests.start(answer.map(Result::unwrap).boxed());
        let wakes = Arc::new(Wakes(AtomicUsize::new(0)));
        let waker = Waker::from(Arc::clone(&wakes));
        requests.advance(&mut Context::from_waker(&waker));
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
        handler.send(7).unwrap();
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        assert_eq!(requests.next(true).now_or_never(), Some(vec![7]));
    }
}
