//! The retained messages with which a subscription begins.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use tokio::time::Instant;

use super::packets::Addressed;
use super::record::{Message, NEVER};
use super::sender::Sender;
use super::window::Source;
use crate::MqttFront;
use crate::codec::FilterOptions;
use crate::message::{Envelope, payload_of};
use crate::names;
use quorate_domain::id::Index;
use quorate_domain::machine::Machine;
use quorate_domain::selector::{Selections, Selector};
use quorate_gateway::delivery::interest::Interest;
use quorate_gateway::delivery::topic_walk::{HeldState, PAGE_VISITS, TopicWalk};

/// Retained messages that a client is sent before other clients take their turn.
pub(crate) const RETAINED_PER_TURN: u32 = 128;
/// A retained message costs as much as so many topics that are passed over.
const VISITS_PER_MESSAGE: usize = PAGE_VISITS / RETAINED_PER_TURN as usize;
/// The longest wait after a turn, however many subscriptions of a principal begin at once.
const RETAINED_PAUSE_MAX: Duration = Duration::from_secs(1);

/// A subscription that begins with the retained messages.
#[derive(Debug, Clone)]
pub(super) struct Beginning {
    /// The request that has asked for them; `None`: that was on an earlier connection.
    pub(super) request: Option<u64>,
    /// Its index.
    pub(super) renewed: Index,
    pub(super) filter: String,
    pub(super) options: FilterOptions,
}

/// The walk over the topics of such a subscription.
#[derive(Debug)]
pub(super) struct Retained {
    pub(super) subscription: Beginning,
    selections: Arc<Selections>,
    interest: Interest,
    walk: TopicWalk,
    /// Values of later commands come as events.
    until: Index,
    /// The cost of this turn so far.
    visits: usize,
    /// When the next turn begins, if the principal is over `mqtt.retained_rate_max`.
    pub(super) paused_until: Option<Instant>,
    _held: HeldState,
}

impl Retained {
    /// `access` says what the session may read.
    pub(super) fn new(
        subscription: Beginning,
        access: &Interest,
        view: Machine,
        until: Index,
    ) -> Self {
        let mut selections = Selections::default();
        let selector = names::selector_of(&subscription.filter);
        if let Some(selector) = selector.and_then(|text| Selector::parse(&text).ok()) {
            let _was_accepted_before = selections.add("", true, selector);
        }
        let selections = Arc::new(selections);
        let interest = access.with_selections(Arc::clone(&selections));
        let (walk, _held) = (TopicWalk::new(view, interest.ranges()), HeldState::new());
        Self {
            subscription,
            selections,
            interest,
            walk,
            until,
            visits: 0,
            paused_until: None,
            _held,
        }
    }

    /// Applies what the session may read now to the rest of the walk.
    pub(super) fn follow(&mut self, access: &Interest) {
        if !access.has_access_of(&self.interest) {
            self.interest = access.with_selections(Arc::clone(&self.selections));
        }
    }

    /// Appends the next page; false after the last. An empty value is no retained message \[MQTT-3.3.1-7\].
    pub(super) fn write(
        &mut self,
        sender: &mut Sender,
        output: &mut BytesMut,
        now_ms: u64,
    ) -> bool {
        let Self { subscription, interest, walk, until, visits, .. } = self;
        let Beginning { renewed, filter, options, .. } = subscription;
        walk.page(|topic| {
            let value = topic.value().map(|value| &value[..]);
            let payload = payload_of(topic.topic_type(), value, topic.headers());
            if !payload.is_empty()
                && topic.version() <= *until
                && let Some(path) = interest.path_of(topic.info())
                && let Some(name) = names::name_of(path.as_str())
                && names::matches(filter, &name)
            {
                let Envelope { qos, expires_ms, properties, .. } = Envelope::of(topic.headers());
                let mut encoded = BytesMut::new();
                properties.put_content(&mut encoded);
                let (qos, expires_ms) = (qos.min(options.qos), expires_ms.unwrap_or(NEVER));
                let message = Message { qos, expires_ms, properties: &encoded, payload: &payload };
                let subscription_ids = options.subscription_id.into_iter().collect();
                let addressed = Addressed { name: &name, retain: true, subscription_ids, message };
                let source = Source::Retained { version: topic.version(), renewed: *renewed };
                sender.send(output, addressed, source, now_ms);
                *visits += VISITS_PER_MESSAGE;
            } else {
                *visits += 1;
            }
            *visits < PAGE_VISITS && sender.takes_any(output)
        })
    }

    /// Counts a turn that is complete. So a subscription with few retained messages never waits.
    pub(super) fn count_turn(&mut self, front: &MqttFront, principal: &str, now: Instant) {
        if self.visits < PAGE_VISITS {
            return;
        }
        let principal = Arc::from(principal);
        let mut turns = front.retained_turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.record_at_most(Arc::clone(&principal), RETAINED_PAUSE_MAX, now);
        (self.visits, self.paused_until) =
            (0, turns.waits(principal, now).map(|pause| now + pause));
    }
}
