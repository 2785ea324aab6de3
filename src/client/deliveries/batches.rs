//! The events of a subscription, grouped so that no transaction is split.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::Stream;

use super::event::{Event, EventStream};
use crate::error::SessionEnded;

/// The events of an [`EventStream`] in batches, created by [`EventStream::batches`].
///
/// A batch has the stream's events of one transaction or other command, even if the session moves to another node in
/// the middle of them. Initial values are not split either: the first batch of a subscription includes
/// [`Event::Current`], and an [`Event::Reset`] comes with the values that replace the discarded state. Commands that
/// arrive while the session is receiving initial values share a batch. A replay of the past has no initial values.
///
/// A slow subscriber receives whole transactions too, except on topics with `CONFLATION=always` or `unsubscribe`.
#[derive(Debug)]
pub struct Batches {
    events: EventStream,
    /// The events of the batch whose end has not arrived.
    open: Vec<Event>,
}

impl EventStream {
    /// Groups the remaining events into batches, so that the application never sees only a part of a transaction.
    #[must_use]
    pub fn batches(self) -> Batches {
        Batches { events: self, open: Vec::new() }
    }
}

impl Batches {
    /// Waits for the next batch, which is never empty. Returns `None` when the session has ended, and discards an
    /// incomplete batch. This method is cancel-safe.
    pub async fn next(&mut self) -> Option<Vec<Event>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Returns the next batch if all of it has already arrived, without waiting.
    pub fn try_next(&mut self) -> Option<Vec<Event>> {
        loop {
            if let Some(batch) = self.events.reader.chunk.complete(&mut self.open) {
                return Some(batch);
            }
            self.events.reader.try_refill()?;
        }
    }

    /// Returns the reason why the session ended. Call this after the stream has closed.
    #[must_use]
    pub fn ended(&self) -> Option<Arc<SessionEnded>> {
        self.events.ended()
    }
}

impl Stream for Batches {
    type Item = Vec<Event>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Vec<Event>>> {
        let Self { events, open } = self.get_mut();
        loop {
            if let Some(batch) = events.reader.chunk.complete(open) {
                return Poll::Ready(Some(batch));
            }
            if !ready!(events.reader.poll_refill(context)) {
                return Poll::Ready(None);
            }
        }
    }
}
