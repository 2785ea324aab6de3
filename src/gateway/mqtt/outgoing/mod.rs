//! A session's events as messages for its client, and the retained messages of new subscriptions among them.

pub(super) mod record;
pub(super) mod subscriptions;
pub(super) mod window;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use self::record::{Record, ValueRecord};
use self::subscriptions::{Subscriptions, Wanted};
use self::window::{Message, Window};
use super::codec::{FilterOptions, RetainHandling};
use super::message::{Envelope, payload_of};
use super::names;
use crate::domain::id::Index;
use crate::domain::selector::{Selections, Selector};
use crate::domain::topic::headers::Headers;
use crate::domain::topic::path::TopicPath;
use crate::gateway::context::GatewayContext;
use crate::gateway::delivery::interest::Interest;
use crate::gateway::delivery::topic_walk::{HeldState, TopicWalk};
use crate::gateway::delivery::write_buffer::BATCH_BYTES_SOFT;

/// Own messages that are remembered for No Local until their events have come. Older ones may be sent to the client.
const OWN_MESSAGES_MAX: usize = 65_536;

/// Chunks of whole records, and the interest by which they were chosen.
#[derive(Debug)]
pub(super) struct Events {
    pub(super) records: Vec<Bytes>,
    pub(super) interest: Arc<Interest>,
}

/// A subscription that begins with the retained messages.
#[derive(Debug)]
struct Beginning {
    /// The command that has selected its topics.
    request: u64,
    filter: String,
    options: FilterOptions,
}

/// The walk over the topics of such a subscription.
#[derive(Debug)]
struct Retained {
    subscription: Beginning,
    interest: Interest,
    walk: TopicWalk,
    /// Values of later entries come as events.
    until_entry: u64,
    _held: HeldState,
}

/// Why no more is sent at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pause {
    /// All events have been sent.
    NeedsEvents,
    /// The window or the output is full, or a message may be one of the client's unanswered ones.
    Waits,
    /// Other tasks take their turn.
    Yields,
    /// The log no longer has events that the client has not received.
    HasGap,
}

#[derive(Debug)]
pub(super) struct Outgoing {
    context: Arc<GatewayContext>,
    pub(super) subscriptions: Subscriptions,
    pub(super) window: Window,
    records: VecDeque<Bytes>,
    beginnings: VecDeque<Beginning>,
    retained: Option<Box<Retained>>,
    /// That by which the records were chosen.
    interest: Arc<Interest>,
    own_messages: VecDeque<Index>,
}

impl Outgoing {
    pub(super) fn new(context: &Arc<GatewayContext>, window: Window) -> Self {
        Self {
            context: Arc::clone(context),
            subscriptions: Subscriptions::default(),
            window,
            records: VecDeque::new(),
            beginnings: VecDeque::new(),
            retained: None,
            interest: Arc::default(),
            own_messages: VecDeque::new(),
        }
    }

    /// Takes the next events, when all before have been sent.
    pub(super) fn push(&mut self, Events { records, interest }: Events) {
        (self.records, self.interest) = (records.into(), interest);
    }

    /// Begins or replaces a subscription, whose topics `request` has selected.
    pub(super) fn subscribe(
        &mut self,
        request: u64,
        filter: String,
        scope: u64,
        options: FilterOptions,
    ) {
        let is_new = self.subscriptions.insert(&filter, scope, options);
        let wants_retained = match options.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => is_new,
            RetainHandling::Never => false,
        };
        if wants_retained {
            self.beginnings.push_back(Beginning { request, filter, options });
        }
    }

    /// The command at `index` has published a message of this client, which a subscription with No Local matches.
    pub(super) fn published(&mut self, index: Index) {
        if self.own_messages.len() == OWN_MESSAGES_MAX {
            self.own_messages.pop_front();
        }
        self.own_messages.push_back(index);
    }

    /// Whether a state is kept in memory for retained messages.
    pub(super) fn holds_state(&self) -> bool {
        self.retained.is_some()
    }

    /// Appends messages. `answered`: the newest answered command, if the client has unanswered ones.
    pub(super) fn write(&mut self, output: &mut BytesMut, answered: Option<Index>) -> Pause {
        let now_ms = self.context.clock.wall_ms();
        while self.retained.is_some() || !self.records.is_empty() {
            if self.window.is_full() || output.len() >= BATCH_BYTES_SOFT {
                return Pause::Waits;
            }
            if let Some(retained) = &mut self.retained {
                if !retained.write(&mut self.window, output, now_ms) {
                    self.retained = None;
                }
                return Pause::Yields;
            }
            let Some(mut chunk) = self.records.pop_front() else { break };
            let mut rest = &chunk[..];
            let pause = self.write_records(&mut rest, output, answered, now_ms);
            chunk.advance(chunk.len() - rest.len());
            if !chunk.is_empty() {
                self.records.push_front(chunk);
            }
            if let Some(pause) = pause {
                return pause;
            }
        }
        Pause::NeedsEvents
    }

    /// Takes records while the window has room and no retained messages are due.
    fn write_records(
        &mut self,
        records: &mut &[u8],
        output: &mut BytesMut,
        answered: Option<Index>,
        now_ms: u64,
    ) -> Option<Pause> {
        while !self.window.is_full() && self.retained.is_none() {
            let mut rest = *records;
            match Record::take(&mut rest) {
                None if records.is_empty() => break,
                None | Some(Record::Reset) => return Some(Pause::HasGap),
                Some(Record::Selected { entry, request }) => self.selected(entry, request),
                Some(Record::Value(value)) => {
                    if !self.write_value(&value, output, answered, now_ms) {
                        return Some(Pause::Waits);
                    }
                }
            }
            *records = rest;
        }
        None
    }

    /// False: it is not known yet whether the client has published the value itself.
    fn write_value(
        &mut self,
        value: &ValueRecord<'_>,
        output: &mut BytesMut,
        answered: Option<Index>,
        now_ms: u64,
    ) -> bool {
        let seen = self.interest.has_tree().then(|| {
            TopicPath::parse(value.path).ok().and_then(|path| self.interest.subscribed_path(&path))
        });
        let path =
            seen.as_ref().map_or(Some(value.path), |seen| seen.as_ref().map(TopicPath::as_str));
        let Some(name) = path.and_then(names::name_of) else { return true };
        let is_open = answered.is_some_and(|answered| value.index > answered);
        if is_open && self.subscriptions.has_no_local(&name) {
            return false;
        }
        while self.own_messages.pop_front_if(|own| *own < value.index).is_some() {}
        let is_own = self.own_messages.front() == Some(&value.index);
        if let Some(wanted) = self.subscriptions.wanted(&name, is_own)
            && let Some(envelope) = Envelope::of(Headers::pairs_of(value.headers), now_ms)
        {
            let retain = wanted.retain_as_published && !value.transient;
            let message = Message { name: &name, retain, envelope, payload: value.payload };
            self.window.send(output, message, wanted);
        }
        true
    }

    /// The events have reached a change of the session's selections, its permissions or its tree.
    fn selected(&mut self, until_entry: u64, request: u64) {
        let Some(subscription) = self.beginnings.pop_front_if(|first| first.request == request)
        else {
            return;
        };
        let mut selections = Selections::default();
        let selector = names::selector_of(&subscription.filter);
        if let Some(selector) = selector.and_then(|text| Selector::parse(&text).ok()) {
            let _was_accepted_before = selections.add("", true, selector);
        }
        let interest = self.interest.with_selections(Arc::new(selections));
        let (walk, _held) =
            (TopicWalk::new(self.context.replication.view(), interest.ranges()), HeldState::new());
        self.retained =
            Some(Box::new(Retained { subscription, interest, walk, until_entry, _held }));
    }
}

impl Retained {
    /// Appends the next page; false after the last. An empty value is no retained message \[MQTT-3.3.1-7\].
    fn write(&mut self, window: &mut Window, output: &mut BytesMut, now_ms: u64) -> bool {
        let Self { subscription, interest, walk, until_entry, .. } = self;
        walk.page(|topic| {
            let value = topic.value().map(|value| &value[..]);
            let payload = payload_of(topic.topic_type(), value, topic.headers());
            if !payload.is_empty()
                && topic.version().entry() <= *until_entry
                && let Some(path) = interest.path_of(topic.info())
                && let Some(name) = names::name_of(path.as_str())
                && names::matches(&subscription.filter, &name)
                && let Some(envelope) = Envelope::of(topic.headers().iter(), now_ms)
            {
                let message = Message { name: &name, retain: true, envelope, payload: &payload };
                window.send(output, message, Wanted::by(subscription.options));
            }
            !window.is_full() && output.len() < BATCH_BYTES_SOFT
        })
    }
}
