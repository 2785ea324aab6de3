//! Publishing at a high rate: answers are collected, not awaited one by one.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::IfMissing;
use crate::Client;
use crate::completion::{Acknowledgement, Collector, Waiter};
use crate::error::RequestError;
use crate::value::Value;
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::specification::Specification;
use quorate_model::topic::update_options::UpdateOptions;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::record::Target;
use quorate_protocol::topic::WireAddition;

/// Sends updates. Their acknowledgements arrive at the [`Acknowledgements`] that was created with the publisher.
#[derive(Debug)]
pub struct Publisher {
    client: Client,
    collector: Arc<Collector>,
    /// Places for updates whose answers have not been taken yet.
    window: Arc<Semaphore>,
}

/// Receives the acknowledgements for the updates of one [`Publisher`].
#[derive(Debug)]
pub struct Acknowledgements {
    collector: Arc<Collector>,
    window: Arc<Semaphore>,
    window_max: usize,
}

impl Client {
    /// Creates a publisher for high throughput, and the receiver of its acknowledgements. At most `window` updates can
    /// be outstanding. An update is outstanding until the application has taken its acknowledgement. The session's
    /// window also applies.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; pub(crate) use quorate_protocol as protocol; }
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
    /// Returns `true` if sending would have to wait until acknowledgements are taken.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.window.available_permits() == 0
    }

    /// Sends an update with a `tag` of your choice, and returns its request number. The call waits only for room in the
    /// publisher's window and the session's window.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the value is too large or the session has ended. In both cases, the update was not
    /// sent.
    pub async fn send(
        &mut self,
        target: &Target,
        value: Value<'_>,
        tag: u64,
    ) -> Result<u64, RequestError> {
        self.send_with(target, value, &UpdateOptions::default(), tag).await
    }

    /// Sends an update like [`send`](Self::send), with options. You can publish the value even if it is unchanged,
    /// publish it without storing it, or attach headers.
    ///
    /// # Errors
    /// Fails for the same reasons as [`send`](Self::send).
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

    /// Sends an update like [`send`](Self::send) that adds a missing topic, with the type of the value and the properties of
    /// `specification`. An existing topic is only updated.
    ///
    /// # Errors
    /// Fails for the same reasons as [`send`](Self::send).
    #[doc(hidden)]
    pub async fn send_or_add(
        &mut self,
        path: &TopicPath,
        specification: &Specification,
        value: Value<'_>,
        tag: u64,
    ) -> Result<u64, RequestError> {
        let (client, properties) = (&self.client, specification.requested_properties());
        let weight = client.admit_value(&value)?;
        let Ok(own) = self.window.acquire().await else { return Err(client.shared().over()) };
        let waiter = Waiter::Collector(Arc::clone(&self.collector), tag);
        // An update record is cheaper than a command, but cannot carry properties.
        let request = if properties.is_empty() {
            client.shared().place(weight).await?;
            let (target, options) = (Target::Path(path.clone()), UpdateOptions::default());
            client.write_update(&target, IfMissing::Add, &value, &options, weight, waiter)?
        } else {
            let (frame, weight) = client.frame_of(&ClientCommand::SetTopic {
                path: path.as_str().to_owned(),
                specification: None,
                constraint: Vec::new(),
                value: value.to_wire(),
                add: Some(WireAddition { properties }),
            })?;
            client.shared().place(weight).await?;
            let is_local = !client.shared().replicated.contains(path);
            client.write_frame_for(&frame, weight, is_local, None, waiter)?
        };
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
        self.client.write_update(target, IfMissing::Refuse, value, options, weight, waiter)
    }

    /// Sends an update like [`send`](Self::send), but never waits.
    ///
    /// # Errors
    /// Returns [`RequestError::WindowFull`] if `send` would have to wait. The other errors are the same as for `send`.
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
    /// Waits until acknowledgements are available, and appends all of them to `into`. Every update gets exactly one
    /// acknowledgement, at the latest when the session ends. This method is cancel-safe.
    pub async fn next_into(&mut self, into: &mut Vec<Acknowledgement>) {
        while self.take_into(into) == 0 {
            self.collector.arrived().await;
        }
    }

    /// Appends the available acknowledgements to `into` without waiting, and returns their number.
    pub fn take_into(&mut self, into: &mut Vec<Acknowledgement>) -> usize {
        let count = self.collector.take(into);
        self.window.add_permits(count);
        count
    }

    /// Returns the number of updates that are unanswered, or whose acknowledgements have not been taken.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        self.window_max - self.window.available_permits().min(self.window_max)
    }
}
