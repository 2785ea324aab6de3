//! Publishing at a high rate: answers are collected, not awaited one by one.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::Client;
use crate::completion::{Acknowledgement, Collector, Waiter};
use crate::error::RequestError;
use crate::value::Value;
use quorate_model::topic::update_options::UpdateOptions;
use quorate_protocol::record::Target;

/// Sends updates; their answers arrive at the [`Acknowledgements`] created with it.
#[derive(Debug)]
pub struct Publisher {
    client: Client,
    collector: Arc<Collector>,
    /// Places for updates whose answers have not been taken yet.
    window: Arc<Semaphore>,
}

/// The answers to the updates of one [`Publisher`].
#[derive(Debug)]
pub struct Acknowledgements {
    collector: Arc<Collector>,
    window: Arc<Semaphore>,
    window_max: usize,
}

impl Client {
    /// Creates a publisher and the receiver of its answers, for many updates. At most `window` updates
    /// are outstanding: unanswered, or with an answer that the program has not taken. The session's own
    /// window applies as well.
    ///
    /// ```no_run
    /// # mod quorate { pub use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError, Value};
    /// # use quorate::protocol::record::Target;
    /// # async fn example(client: Client, target: Target) -> Result<(), RequestError> {
    /// let (mut publisher, mut answers) = client.publisher(1_024);
    /// let mut taken = Vec::new();
    /// for number in 0..1_000_000 {
    ///     while publisher.is_full() {
    ///         answers.next_into(&mut taken).await;
    ///         for answer in taken.drain(..) {
    ///             answer.outcome?;
    ///         }
    ///     }
    ///     publisher.send(&target, Value::Int64(number), number as u64).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn publisher(&self, window: usize) -> (Publisher, Acknowledgements) {
        let window_max = window.clamp(1, Semaphore::MAX_PERMITS);
        let collector = Arc::new(Collector::default());
        let window = Arc::new(Semaphore::new(window_max));
        let publisher = Publisher {
            client: self.clone(),
            collector: Arc::clone(&collector),
            window: Arc::clone(&window),
        };
        (publisher, Acknowledgements { collector, window, window_max })
    }
}

impl Publisher {
    /// Whether a send would wait for answers to be taken.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.window.available_permits() == 0
    }

    /// Sends an update with the caller's `tag`; waits only for a place in the windows. Returns the
    /// request number.
    ///
    /// # Errors
    /// [`RequestError`] if the value is too large or the session is over; the update was not sent.
    pub async fn send(
        &mut self,
        target: &Target,
        value: Value<'_>,
        tag: u64,
    ) -> Result<u64, RequestError> {
        self.send_with(target, value, &UpdateOptions::default(), tag).await
    }

    /// As [`send`](Self::send), with options: publish the value even if it is unchanged, publish it
    /// without storing it, or send headers.
    ///
    /// # Errors
    /// As [`send`](Self::send).
    pub async fn send_with(
        &mut self,
        target: &Target,
        value: Value<'_>,
        options: &UpdateOptions,
        tag: u64,
    ) -> Result<u64, RequestError> {
        let weight = self.client.admit_value(&value)?;
        let Ok(own) = self.window.acquire().await else { return Err(self.client.shared().over()) };
        self.client.shared().place(weight).await?;
        let request = self.write(target, &value, options, weight, tag)?;
        own.forget();
        Ok(request)
    }

    /// Writes an update for which there is room in both windows.
    fn write(
        &self,
        target: &Target,
        value: &Value<'_>,
        options: &UpdateOptions,
        weight: u32,
        tag: u64,
    ) -> Result<u64, RequestError> {
        let waiter = Waiter::Collector(Arc::clone(&self.collector), tag);
        self.client.write_update(target, value, options, weight, waiter)
    }

    /// As [`send`](Self::send), without waiting.
    ///
    /// # Errors
    /// [`RequestError::WindowFull`] where `send` would wait; otherwise the same.
    pub fn try_send(
        &mut self,
        target: &Target,
        value: Value<'_>,
        tag: u64,
    ) -> Result<u64, RequestError> {
        let weight = self.client.admit_value(&value)?;
        let Ok(own) = self.window.try_acquire() else { return Err(RequestError::WindowFull) };
        self.client.shared().try_place(weight)?;
        let request = self.write(target, &value, &UpdateOptions::default(), weight, tag)?;
        own.forget();
        Ok(request)
    }
}

impl Acknowledgements {
    /// Waits until answers have arrived and moves all of them to the end of `into`. Every update is
    /// answered once, at the latest when the session ends. Cancel-safe.
    pub async fn next_into(&mut self, into: &mut Vec<Acknowledgement>) {
        while self.take_into(into) == 0 {
            self.collector.arrived().await;
        }
    }

    /// Moves the answers that have arrived to the end of `into`; returns their number.
    pub fn take_into(&mut self, into: &mut Vec<Acknowledgement>) -> usize {
        let count = self.collector.take(into);
        self.window.add_permits(count);
        count
    }

    /// The number of updates that are unanswered, or whose answers have not been taken.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        self.window_max - self.window.available_permits().min(self.window_max)
    }
}
