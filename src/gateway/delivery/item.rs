//! What a session is sent, before a front has encoded it.

use bytes::BytesMut;

use crate::delivery::interest::Interest;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, Lineage, Position, TopicId};
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_protocol::delivery::{NotifiedChange, UnsubscribeReason};
use quorate_protocol::handshake::ResetReason;
use quorate_protocol::topic::WireSpecification;

/// The place in which a block keeps its items in one encoding. No two encodings of a process may share a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slot {
    /// The native protocol.
    Native,
    /// The native protocol for clients of its first version.
    NativeWithoutHeaders,
    /// The native protocol with values as deltas.
    NativeDeltas,
    /// The native protocol with the flag *single*.
    NativeMarked,
    /// The native protocol with the flag *single*, and values as deltas.
    NativeMarkedDeltas,
    /// The JSON protocol.
    Json,
    /// The JSON protocol with values as deltas.
    JsonDeltas,
    /// The JSON protocol with raw binary values.
    JsonRaw,
    /// The JSON protocol with raw binary values, and values as deltas.
    JsonRawDeltas,
    /// MQTT.
    Mqtt,
    /// Server-sent events.
    ServerSentEvents,
}

impl Slot {
    /// The number of slots; it follows from the last variant.
    pub(super) const COUNT: usize = Self::ServerSentEvents as usize + 1;
}

/// How one front writes items.
#[derive(Debug, Clone, Copy)]
pub struct Encoding {
    slot: Slot,
    put: fn(&mut BytesMut, &Item<'_>),
    /// For items whose receiver has the value before.
    deltas: Option<&'static Self>,
    is_stateless: bool,
}

/// One item of an event stream or of a stream of initial values.
#[derive(Debug, Clone, Copy)]
pub enum Item<'a> {
    /// Head of the event stream: events after this position follow.
    Begin {
        /// Lineage of all positions until a reset.
        lineage: Lineage,
        /// Where the stream starts.
        after: Position,
    },
    /// A topic's new value.
    Value {
        /// Position of the event.
        position: Position,
        /// No later event has the same index.
        last: bool,
        /// Its command has several events but wrote only one topic, so a slow client may skip the value.
        single: bool,
        topic: TopicId,
        /// The topic's own, also for a session that sees it at another one.
        path: &'a str,
        topic_type: TopicType,
        /// As it was written; none is the null value.
        value: Option<&'a [u8]>,
        /// What was sent with it.
        headers: &'a Headers,
        /// The topic keeps the value that it had.
        transient: bool,
        /// The shared subscriptions that get it.
        dealt: &'a [Index],
        /// The value before, and the command that set it, if the receiver may have it.
        base: Option<(Index, &'a [u8])>,
    },
    /// The session is subscribed to this topic from here on.
    Subscribed {
        /// Position of the event.
        position: Position,
        /// No later event has the same index.
        last: bool,
        topic: &'a TopicInfo,
    },
    /// The session is no longer subscribed to this topic.
    Unsubscribed {
        /// Position of the event.
        position: Position,
        /// No later event has the same index.
        last: bool,
        topic: TopicId,
        /// The topic's own path, as in a value.
        path: &'a str,
        reason: UnsubscribeReason,
    },
    Notified {
        /// Position of the event.
        position: Position,
        /// The client's own number of the listener.
        listener: u32,
        /// What happened to the topic.
        change: NotifiedChange,
        topic: &'a TopicInfo,
    },
    /// Nothing that was sent of topics before is valid; current values follow.
    Reset {
        /// Position from which on events follow.
        position: Position,
        reason: ResetReason,
        /// Lineage of all positions from here on.
        lineage: Lineage,
    },
    /// Initial values as of this position are sent on a stream of their own.
    Initial {
        /// The state that the values are taken from.
        position: Position,
        /// The select command that they belong to, or 0 after a reset or a resume.
        request: u64,
        /// Number of the stream, or 0: there are no values to send.
        bulk: u64,
    },
    /// Everything up to this position has been sent.
    Progress {
        /// That position.
        position: Position,
    },
    /// Values of conflatable topics were left out.
    Lagged {
        /// Position up to which they were.
        position: Position,
        skipped: u64,
    },
    /// An initial value: a subscription with the topic's current value.
    Current {
        /// Index of the command that set the value; zero without one.
        version: Index,
        topic: &'a TopicInfo,
        /// The topic's specification; built once for neighbours that share it.
        specification: &'a WireSpecification,
        /// The value; none: the topic has none.
        value: Option<&'a [u8]>,
        /// What was sent with it.
        headers: &'a Headers,
    },
    /// All initial values of the stream have been sent.
    CurrentEnd {
        /// How many there were.
        count: u64,
    },
}

impl Encoding {
    /// The encoding of one front.
    #[must_use]
    pub const fn new(slot: Slot, put: fn(&mut BytesMut, &Item<'_>)) -> Self {
        Self { slot, put, deltas: None, is_stateless: false }
    }

    /// This encoding for clients that take deltas, which `deltas` writes.
    #[must_use]
    pub const fn with_deltas(self, deltas: &'static Self) -> Self {
        Self { deltas: Some(deltas), ..self }
    }

    /// This encoding for clients that keep no list of topics. A change of their interest is only announced, without initial
    /// values and unsubscriptions. It is never merged with a later one, which would move its beginning past values.
    #[must_use]
    pub const fn stateless(self) -> Self {
        Self { is_stateless: true, ..self }
    }

    #[must_use]
    pub(crate) fn is_stateless(&self) -> bool {
        self.is_stateless
    }

    /// Whether there is another encoding for clients that take deltas.
    #[must_use]
    pub fn has_deltas(&self) -> bool {
        self.deltas.is_some()
    }

    /// The encoding of items whose receiver has the value before.
    #[must_use]
    pub fn deltas(&self) -> &Self {
        self.deltas.unwrap_or(self)
    }

    /// Appends one item.
    pub fn put(&self, buffer: &mut BytesMut, item: &Item<'_>) {
        (self.put)(buffer, item);
    }

    pub(super) fn slot(&self) -> usize {
        self.slot as usize
    }
}

impl<'a> Item<'a> {
    /// Whether it is about one topic, and not about the stream.
    #[must_use]
    pub fn is_event(&self) -> bool {
        matches!(
            self,
            Self::Value { .. }
                | Self::Subscribed { .. }
                | Self::Unsubscribed { .. }
                | Self::Notified { .. }
        )
    }

    /// What a subscriber of the topic is sent of an event; none if the event is not about a topic.
    #[must_use]
    pub fn of(event: &'a Event) -> Option<Self> {
        let Event { position, last, effect } = event;
        let (position, last) = (*position, *last);
        match effect {
            Effect::Value { topic, value, headers, transient, dealt } => Some(Self::Value {
                position,
                last,
                single: false,
                topic: topic.id,
                path: topic.path.as_str(),
                topic_type: topic.specification.topic_type(),
                value: value.as_deref(),
                headers,
                transient: *transient,
                dealt: dealt.as_ref().map_or(&[], |dealt| dealt),
                base: None,
            }),
            Effect::TopicAdded(topic) => Some(Self::Subscribed { position, last, topic }),
            Effect::TopicRemoved(topic) => {
                let reason = UnsubscribeReason::Removed;
                Some(Self::Unsubscribed {
                    position,
                    last,
                    topic: topic.id,
                    path: topic.path.as_str(),
                    reason,
                })
            }
            Effect::SelectionsChanged { .. }
            | Effect::Session(_)
            | Effect::LockPassed { .. }
            | Effect::Configuration
            | Effect::BranchMappings { .. } => None,
        }
    }

    /// The same with the topic as the session knows it, if that is given and the item names the topic's path.
    #[must_use]
    pub fn renamed(mut self, renamed: Option<&'a TopicInfo>) -> Self {
        if let (Self::Subscribed { topic, .. }, Some(renamed)) = (&mut self, renamed) {
            *topic = renamed;
        }
        self
    }

    /// The same with the mark *single*, if it is a value.
    #[must_use]
    pub(super) fn marked(mut self, is_single: bool) -> Self {
        if let Self::Value { single, .. } = &mut self {
            *single = is_single;
        }
        self
    }

    /// What a listener is sent of an event that added or removed a topic.
    #[must_use]
    pub fn notification(event: &'a Event, listener: u32) -> Option<Self> {
        let (topic, change) = match &event.effect {
            Effect::TopicAdded(topic) => (topic, NotifiedChange::Added),
            Effect::TopicRemoved(topic) => (topic, NotifiedChange::Removed),
            _ => return None,
        };
        Some(Self::Notified { position: event.position, listener, change, topic })
    }
}

/// A specification as messages name it.
#[must_use]
pub fn wire_specification(specification: &Specification) -> WireSpecification {
    WireSpecification {
        topic_type: specification.topic_type().code(),
        properties: specification.properties(),
    }
}

/// The listeners of `interest` that are notified of an event, by rising number. Their notifications come
/// before the subscription's own item, so none of them is the last of its command.
#[must_use]
pub fn notified_listeners(event: &Event, interest: &Interest) -> Vec<u32> {
    let (topic, is_end) = match &event.effect {
        Effect::TopicAdded(topic) => (topic, false),
        Effect::TopicRemoved(topic) => (topic, true),
        _ => return Vec::new(),
    };
    if !interest.may_read(&topic.path) {
        return Vec::new();
    }
    let listeners = interest.listeners().iter();
    let matching = listeners.filter(|listener| listener.selections.matches(&topic.path));
    let mut notified: Vec<u32> = matching.map(|listener| listener.id).collect();
    // Other listeners may know the topic from selections that they had before.
    if let Some(former) = interest.former().filter(|_| is_end) {
        let knew = |listener: &u32| {
            former.listener(*listener).iter().any(|list| list.matches(&topic.path))
        };
        notified.extend(former.listeners().filter(knew));
        notified.sort_unstable();
        notified.dedup();
    }
    notified
}
