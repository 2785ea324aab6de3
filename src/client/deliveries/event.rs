//! Events as a program receives them.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::Stream;
use tokio::sync::watch;

use super::Reader;
use crate::connection::state::ConnectionState;
use crate::error::SessionEnded;
use crate::value::Value;
use quorate_model::id::{Lineage, Position, TopicId};
use quorate_model::topic::headers::Headers;
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::specification::TopicType;
use quorate_protocol::delivery::UnsubscribeReason;
use quorate_protocol::handshake::ResetReason;

/// The description of a topic, shared by all of its events.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Topic {
    /// The topic's cluster-wide identifier.
    pub id: TopicId,
    /// The topic's path.
    pub path: TopicPath,
    /// The topic's type. It is `None` if this version of the library does not know the type, in which case the values
    /// are opaque bytes.
    pub topic_type: Option<TopicType>,
    /// The topic's properties. Properties that have their default values are omitted.
    pub properties: Arc<BTreeMap<String, String>>,
}

impl Topic {
    /// For the server, which copies the topics of a fetch as it copies those of events.
    #[cfg(feature = "server")]
    #[doc(hidden)]
    #[must_use]
    pub fn new(
        id: TopicId,
        path: TopicPath,
        topic_type: Option<TopicType>,
        properties: BTreeMap<String, String>,
    ) -> Self {
        Self { id, path, topic_type, properties: Arc::new(properties) }
    }

    /// Whether the topic has `DONT_RETAIN_VALUE`. The client keeps no value for later subscribers
    /// either.
    pub(crate) fn passes_values_on(&self) -> bool {
        self.properties.get("DONT_RETAIN_VALUE").is_some_and(|set| set == "true")
    }

    /// Whether a slow reader may miss a value of the topic in favour of a newer one.
    pub(crate) fn is_conflated(&self) -> bool {
        let property = |key| self.properties.get(key).map(String::as_str);
        matches!(property("CONFLATION"), None | Some("conflate" | "always"))
            && property("TIME_SERIES") != Some("true")
            && !self.passes_values_on()
    }
}

/// An event from a subscription or a topic notification listener.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The topic is now subscribed. Its value follows if it has one.
    Subscribed {
        /// The position of the event. At the start of a subscription, this is the position of the topic's value. If the
        /// topic has no value, it is the position of the state that was read.
        position: Position,
        /// The topic that is now subscribed.
        topic: Arc<Topic>,
    },
    /// A value of a subscribed topic. It is either an update or the value that the topic had when it was subscribed.
    Value {
        /// The position of the event.
        position: Position,
        /// The topic that has the value.
        topic: Arc<Topic>,
        /// The bytes as they were written, or `None` for the null value.
        value: Option<Bytes>,
        /// Whether the value was set before the topic was subscribed.
        initial: bool,
        /// The headers that the publisher sent with the value.
        headers: Headers,
        /// Whether the value was published without being stored, so that the topic keeps its previous value.
        transient: bool,
    },
    /// The topic is no longer subscribed.
    Unsubscribed {
        /// The position of the event.
        position: Position,
        /// The topic that is no longer subscribed.
        topic: Arc<Topic>,
        /// The cause, such as the topic's removal or a lost permission.
        reason: UnsubscribeReason,
    },
    /// A topic that the listener's selector matches was added.
    Added {
        /// The position of the event.
        position: Position,
        /// The new topic.
        topic: Arc<Topic>,
    },
    /// A topic that the listener's selector matches was removed.
    Removed {
        /// The position of the event.
        position: Position,
        /// The removed topic.
        topic: Arc<Topic>,
    },
    /// A topic that the listener's selector matches existed when the listener was created.
    Selected {
        /// The position of the event.
        position: Position,
        /// The existing topic.
        topic: Arc<Topic>,
    },
    /// The listener no longer selects the topic.
    Deselected {
        /// The position of the event.
        position: Position,
        /// The topic, which still exists.
        topic: Arc<Topic>,
    },
    /// All initial values of the selected topics have been delivered.
    Current {
        /// The session's position.
        position: Position,
    },
    /// Events before this position were lost. Discard the state that you built from earlier events, because the stream
    /// announces every subscribed topic again.
    ///
    /// If [`Index::is_local`](quorate_model::id::Index::is_local) is true for the position, the reset affects only
    /// topics that are not replicated, which have a [local](TopicId::is_local) identifier. This happens when the
    /// session moves to another node, because each node has a separate set of such topics.
    Reset {
        /// Later events follow this position.
        position: Position,
        /// The reason why the stream could not continue from its position.
        reason: ResetReason,
        /// The lineage of later positions.
        lineage: Lineage,
    },
    /// The application read too slowly, so values of conflatable topics were skipped in favour of newer values.
    Lagged {
        /// The session's position.
        position: Position,
        /// The number of skipped values. A node counts them for the whole session, and the client for each stream.
        skipped: u64,
    },
    /// No event up to this position is missing. An application that stores its position can advance it to this
    /// position, even while its topics do not change. This event is sent every few seconds, and only if
    /// [`ClientConfig::progress`](crate::ClientConfig::progress) is enabled.
    Progress {
        /// The session's position.
        position: Position,
    },
    /// The session continues over another connection. No events of replicated topics were missed.
    Moved {
        /// Later events follow this position.
        position: Position,
        /// The node that serves the session now.
        node: Arc<str>,
    },
}

impl Event {
    /// Returns the event's position in the log.
    #[must_use]
    pub fn position(&self) -> Position {
        match self {
            Self::Subscribed { position, .. }
            | Self::Value { position, .. }
            | Self::Unsubscribed { position, .. }
            | Self::Added { position, .. }
            | Self::Removed { position, .. }
            | Self::Selected { position, .. }
            | Self::Deselected { position, .. }
            | Self::Current { position }
            | Self::Reset { position, .. }
            | Self::Lagged { position, .. }
            | Self::Progress { position }
            | Self::Moved { position, .. } => *position,
        }
    }

    /// The size of the event's value and headers, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Value { value, headers, .. } => {
                value.as_ref().map_or(0, Bytes::len) + headers.as_bytes().len()
            }
            _ => 0,
        }
    }

    /// Returns the typed value, if this is a value event and this version of the library knows the topic's type.
    #[must_use]
    pub fn as_value(&self) -> Option<Value<'_>> {
        let Self::Value { topic, value, .. } = self else { return None };
        Value::of_type(topic.topic_type?, value.as_deref())
    }

    /// Returns the event's topic, or `None` for events that apply to the whole stream, such as `Current`.
    #[must_use]
    pub fn topic(&self) -> Option<&Arc<Topic>> {
        match self {
            Self::Subscribed { topic, .. }
            | Self::Value { topic, .. }
            | Self::Unsubscribed { topic, .. }
            | Self::Added { topic, .. }
            | Self::Removed { topic, .. }
            | Self::Selected { topic, .. }
            | Self::Deselected { topic, .. } => Some(topic),
            Self::Current { .. }
            | Self::Reset { .. }
            | Self::Lagged { .. }
            | Self::Progress { .. }
            | Self::Moved { .. } => None,
        }
    }
}

/// The events of one subscription or listener. They arrive in order, without gaps or duplicates, across all connections
/// of the session. The stream closes when the session ends.
///
/// A stream that is not read never delays the replies to calls. It skips replaced values where its topics allow that (see
/// [`Event::Lagged`]). When the other unread events of all streams exceed 4 MiB, the client stops taking events from the
/// node, and its other streams wait too. Dropping the stream cancels the subscription.
#[derive(Debug)]
pub struct EventStream {
    pub(crate) reader: Reader,
    pub(crate) states: watch::Receiver<ConnectionState>,
    pub(crate) guard: Guard,
    /// The start position. The node may repeat the beginning of that command, which only batches need.
    pub(crate) received: Option<Position>,
}

/// Ends a subscription when its stream is dropped.
pub(crate) struct Guard {
    pub(crate) subscription: u64,
    pub(crate) unsubscribe: Box<dyn Fn() + Send + Sync>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        (self.unsubscribe)();
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Guard({})", self.subscription)
    }
}

impl EventStream {
    /// The next event of the current chunk, without the changes that the program received before its start position.
    fn next_of_chunk(&mut self) -> Option<Event> {
        let Some(received) = self.received else { return self.reader.chunk.next() };
        self.reader.chunk.find(|event| match event {
            Event::Value { position, initial: false, .. }
            | Event::Added { position, .. }
            | Event::Removed { position, .. } => {
                position.index != received.index || *position > received
            }
            _ => true,
        })
    }

    /// Waits for the next event. Returns `None` when the session has ended. This method is cancel-safe.
    pub async fn next(&mut self) -> Option<Event> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Returns the next event if it has already arrived, without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.next_of_chunk() {
                return Some(event);
            }
            self.reader.try_refill()?;
        }
    }

    /// Whether the next event is the initial value of the topic that the previous event introduced.
    #[cfg(feature = "server")]
    #[doc(hidden)]
    pub fn continues_with_initial_value(&self) -> bool {
        // No chunk ends between the two.
        matches!(self.reader.chunk.peek(), Some(Event::Value { initial: true, .. }))
    }

    /// Returns the reason why the session ended. Call this after the stream has closed.
    #[must_use]
    pub fn ended(&self) -> Option<Arc<SessionEnded>> {
        self.states.borrow().ended()
    }
}

impl Stream for EventStream {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        loop {
            if let Some(event) = self.next_of_chunk() {
                return Poll::Ready(Some(event));
            }
            if !ready!(self.reader.poll_refill(context)) {
                return Poll::Ready(None);
            }
        }
    }
}
