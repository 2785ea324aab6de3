//! Update streams: updates of one topic that are valid until it is written in another way.

use crate::Client;
use crate::completion::Pending;
use crate::error::RequestError;
use crate::value::Value;
use quorate_model::id::{StreamId, TopicId};
use quorate_protocol::record::Target;

/// A stream of updates to one topic. The stream becomes invalid when another stream is opened for the topic, or when
/// the topic is removed or set in any other way. Its later updates then fail with `InvalidStream` (307).
#[derive(Debug)]
pub struct UpdateStream {
    client: Client,
    target: Target,
    created: bool,
}

impl UpdateStream {
    pub(crate) fn new(client: Client, topic: TopicId, stream: StreamId, created: bool) -> Self {
        Self { client, target: Target::Stream(topic, stream), created }
    }

    /// Returns `true` if opening the stream added the topic.
    #[must_use]
    pub fn created(&self) -> bool {
        self.created
    }

    /// Returns the target to which the stream's updates are addressed.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Sends an update through the stream, and waits only for room in the window. Updates are applied in the order of
    /// the calls.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Client::update`]. If the stream has become invalid, the returned `Pending` fails
    /// with `InvalidStream` (307).
    pub async fn set(&self, value: Value<'_>) -> Result<Pending, RequestError> {
        self.client.update(&self.target, value).await
    }
}
