//! Update streams: updates of one topic that are valid until it is written in another way.

use crate::Client;
use crate::completion::Pending;
use crate::error::RequestError;
use crate::value::Value;
use quorate_model::id::{StreamId, TopicId};
use quorate_protocol::record::Target;

/// A stream of updates to one topic. It ends when another stream is opened for the topic, or when the
/// topic is set in another way or removed; every later update through it is refused with 307.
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

    /// Whether opening the stream added the topic.
    #[must_use]
    pub fn created(&self) -> bool {
        self.created
    }

    /// The target that its updates name.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Sends an update through the stream; waits only for a place in the window. Updates are applied in
    /// the order of these calls.
    ///
    /// # Errors
    /// As [`Client::update`]; the pending answer is refused with 307 once the stream has ended.
    pub async fn set(&self, value: Value<'_>) -> Result<Pending, RequestError> {
        self.client.update(&self.target, value).await
    }
}
