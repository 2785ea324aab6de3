//! The retained messages with which subscriptions begin.
//!
//! A subscription waits until the events have reached its request. A walk over the topics sends its retained messages, and
//! the events pause until the walk has ended. A subscription whose retained messages an earlier connection did not finish
//! has no request, and is walked before any event. That walk leaves out the messages that the client has acknowledged, and
//! the messages that are resent from their copies.
//!
//! A walk leaves newer values to the events, and events with QoS 0 from before a connection are dropped. For an unfinished
//! subscription such a value is therefore sent as a retained message in place of its event, which keeps it behind older
//! values with QoS 1.
//!
//! A walk reads the state of its beginning while the node has memory for that, and the newest state afterwards. The client
//! still gets each topic's newest value, since a topic that differs between the two has an event.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::BytesMut;
use tokio::time::Instant;

use super::Pause;
use super::batch::Batch;
use super::packets::Addressed;
use super::record::{Message, NEVER, ValueRecord};
use super::window::Source;
use crate::MqttFront;
use crate::codec::{FilterOptions, Qos, RetainHandling};
use crate::message::{Envelope, payload_of};
use crate::names;
use quorate_domain::id::{Index, Position};
use quorate_domain::machine::Machine;
use quorate_domain::selector::{Selections, Selector};
use quorate_domain::session::messaging::progress::RetainedMessage;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::record::Topic;
use quorate_gateway::delivery::held_state::HeldState;
use quorate_gateway::delivery::held_state::topic_walk::{PAGE_VISITS, TopicWalk};
use quorate_gateway::delivery::interest::Interest;
use quorate_runtime::memory::{LARGE_BYTES, Reservation};

/// Retained messages that a client is sent before other clients take their turn.
pub(crate) const RETAINED_PER_TURN: u32 = 128;
/// A retained message costs as much as so many topics that are passed over.
const VISITS_PER_MESSAGE: usize = PAGE_VISITS / RETAINED_PER_TURN as usize;
/// How often a walk looks whether it has got the memory for a large message.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The longest wait after a turn, however many subscriptions of a principal begin at once.
const RETAINED_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The retained messages as a source of messages.
#[derive(Debug, Default)]
pub(super) struct Retained {
    /// The subscriptions whose walks have not begun, in the order of their commands.
    waiting: VecDeque<Beginning>,
    walk: Option<Box<Walk>>,
    /// The subscriptions that an earlier connection did not finish, until the events have passed the start of this one.
    resumed: Option<Box<Resumed>>,
    /// The newest command that has made or renewed a subscription.
    newest: Index,
}

/// A subscription that begins with the retained messages.
#[derive(Debug, Clone)]
struct Beginning {
    /// The request that has asked for them; `None` if that was on an earlier connection.
    request: Option<u64>,
    /// The index of its command.
    renewed: Index,
    filter: String,
    options: FilterOptions,
}

#[derive(Debug)]
struct Resumed {
    unfinished: VecDeque<Beginning>,
    /// The position in the log at which this connection begins.
    until: Position,
}

impl Retained {
    /// A request has begun or renewed a subscription at the index `renewed`.
    pub(super) fn subscribed(
        &mut self,
        request: Option<u64>,
        renewed: Index,
        filter: &str,
        options: FilterOptions,
    ) {
        self.newest = renewed;
        if options.retain_handling == RetainHandling::Always {
            let filter = filter.to_owned();
            self.waiting.push_back(Beginning { request, renewed, filter, options });
        }
    }

    /// The subscriptions so far are from earlier connections, and this connection begins at `until`.
    pub(super) fn resume(&mut self, until: Position) {
        self.resumed = (!self.waiting.is_empty())
            .then(|| Box::new(Resumed { unfinished: self.waiting.clone(), until }));
    }

    /// Whether a walk has begun and not ended. It may keep a state of the topics in memory.
    pub(super) fn is_walking(&self) -> bool {
        self.walk.is_some()
    }

    /// The end of the pause of a walk.
    pub(super) fn due(&self) -> Option<Instant> {
        self.walk.as_ref()?.paused_until
    }

    /// The first command of this connection whose retained messages have not begun. A subscription from there on gets no
    /// events yet, as their values would come again as retained messages.
    pub(super) fn first_unreached(&self) -> Option<Index> {
        self.waiting.iter().find(|it| it.request.is_some()).map(|it| it.renewed)
    }

    /// The index up to which no subscription has retained messages left to send.
    pub(super) fn sent_until(&self) -> Index {
        let first = self.walk.as_ref().map(|it| &it.subscription).or_else(|| self.waiting.front());
        first.map_or(self.newest, |first| Index(first.renewed.0.saturating_sub(1)))
    }

    /// Begins the walk that a request has asked for, if it is the next. The events have reached `position`, and `access` says
    /// what the session may read.
    pub(super) fn begin(
        &mut self,
        request: Option<u64>,
        position: Position,
        access: &Interest,
        batch: &Batch<'_>,
    ) {
        let Some(first) = self.waiting.pop_front_if(|first| first.request == request) else {
            return;
        };
        self.waiting.shrink_to(2 * self.waiting.len());
        let view = batch.recipient.context.hold_while_cheap();
        let until = position.index.max(first.renewed);
        let finished = batch.sender.window.finished_path(first.renewed).cloned();
        self.walk = Some(Box::new(Walk::new(first, access, view, until, finished)));
    }

    /// Appends a page of retained messages; `None` if the events come first.
    pub(super) fn write(&mut self, access: &Interest, batch: &mut Batch<'_>) -> Option<Pause> {
        if self.walk.is_none() {
            self.begin(None, batch.sender.window.handled_until(), access, batch);
        }
        let walk = self.walk.as_mut()?;
        walk.paused_until.take_if(|until| *until <= batch.now);
        if walk.paused_until.is_some() || !batch.takes_any() {
            return Some(Pause::Waits);
        }
        let is_pending = |it: &mut Reservation| {
            it.poll_granted(&Context::from_waker(Waker::noop())).is_pending()
        };
        if walk.reservation.as_mut().is_some_and(is_pending) {
            walk.paused_until = Some(batch.now + MEMORY_POLL_INTERVAL);
            return Some(Pause::Yields);
        }
        let recipient = batch.recipient;
        let view = recipient.context.replication.view();
        let session = view.session(recipient.session);
        if let Some(session) = session {
            walk.follow(&recipient.context.interest_of(&view, session));
        }
        let Beginning { filter, renewed, .. } = &walk.subscription;
        if batch.subscriptions.lasts_since(filter, *renewed) && walk.write_page(&view, batch) {
            walk.count_turn(&recipient.front, session.map_or("", |it| it.principal()), batch.now);
        } else {
            self.walk = None;
            batch.sender.window.settled();
        }
        Some(Pause::Yields)
    }

    /// The retained message that an unfinished subscription gets in place of the event at `position`, if the topic still has
    /// that value.
    pub(super) fn in_place_of<'a>(
        &mut self,
        position: Position,
        name: &'a str,
        value: &ValueRecord<'a>,
        batch: &Batch<'_>,
    ) -> Option<(Addressed<'a>, Source)> {
        self.resumed.take_if(|resumed| resumed.until < position);
        let unfinished = &self.resumed.as_ref()?.unfinished;
        let message = value.message;
        if message.qos != Qos::AtMostOnce || value.transient || message.payload.is_empty() {
            return None;
        }
        let version = position.index;
        let path = TopicPath::parse(value.path).ok()?;
        if batch.recipient.context.replication.view().topic_at(&path)?.version() != version {
            return None;
        }
        let is_own = value.sender == batch.recipient.session;
        // A value that the walk has sent is repeated too: older events may have followed it.
        let wanting = unfinished.iter().filter(|it| {
            !(it.options.no_local && is_own && it.renewed < version)
                && names::matches(&it.filter, name)
                && batch.subscriptions.lasts_since(&it.filter, it.renewed)
        });
        let renewed = wanting.clone().next()?.renewed;
        let subscription_ids = wanting.filter_map(|it| it.options.subscription_id).collect();
        let addressed = Addressed { name, retain: true, subscription_ids, message };
        Some((addressed, Source::Retained(RetainedMessage { renewed, path }, version)))
    }
}

/// The walk over the topics of one subscription.
#[derive(Debug)]
struct Walk {
    subscription: Beginning,
    selections: Arc<Selections>,
    interest: Interest,
    view: HeldState,
    topics: TopicWalk,
    /// Values of later commands come as events.
    until: Index,
    /// The cost of this turn so far.
    visits: usize,
    /// The start of the next turn, if the principal is over `mqtt.retained_rate_max`.
    paused_until: Option<Instant>,
    /// Memory for the next message, if that is large and memory is scarce.
    reservation: Option<Reservation>,
}

impl Walk {
    /// It begins after the path `finished`.
    fn new(
        subscription: Beginning,
        access: &Interest,
        view: HeldState,
        until: Index,
        finished: Option<TopicPath>,
    ) -> Self {
        let mut selections = Selections::default();
        let selector = names::selector_of(&subscription.filter);
        if let Some(selector) = selector.and_then(|text| Selector::parse(&text).ok()) {
            let _was_accepted_before = selections.add("", true, selector);
        }
        let selections = Arc::new(selections);
        let interest = access.with_selections(Arc::clone(&selections));
        let rest =
            PathRange::new(finished.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let ranges = PathRange::in_both(&interest.ranges(), &[rest]);
        Self {
            subscription,
            selections,
            view,
            topics: TopicWalk::new(ranges),
            interest,
            until,
            visits: 0,
            paused_until: None,
            reservation: None,
        }
    }

    /// Applies what the session may read now to the rest of the walk.
    fn follow(&mut self, access: &Interest) {
        if !access.has_access_of(&self.interest) {
            self.interest = access.with_selections(Arc::clone(&self.selections));
        }
    }

    /// Appends the next page; false after the last. An empty value is no retained message \[MQTT-3.3.1-7\].
    fn write_page(&mut self, newest: &Machine, batch: &mut Batch<'_>) -> bool {
        let Self { subscription, interest, view, topics, until, visits, reservation, .. } = self;
        let reserved = reservation.take();
        let mut waiting = None;
        let Beginning { renewed, filter, options, .. } = subscription;
        let mut visit = |topic: &Topic| {
            let value = topic.value().map(|value| &value[..]);
            let payload = payload_of(topic.topic_type(), value, topic.headers());
            if !payload.is_empty()
                && topic.version() <= *until
                && let Some(path) = interest.path_of(topic.info())
                && let Some(name) = names::name_of(path.as_str())
                && names::matches(filter, &name)
                && let retained =
                    (RetainedMessage { renewed: *renewed, path: topic.info().path.clone() })
                && !batch.sender.window.has_finished(&retained)
            {
                let buffers = &batch.sender.packets.buffers;
                if payload.len() >= LARGE_BYTES && reserved.is_none() && buffers.is_scarce() {
                    *reservation = Some(buffers.request(payload.len()));
                    waiting = Some(retained.path);
                    return false;
                }
                let Envelope { qos, expires_ms, properties, .. } = Envelope::of(topic.headers());
                let mut encoded = BytesMut::new();
                properties.put_content(&mut encoded);
                let message = Message {
                    qos: qos.min(options.qos),
                    expires_ms: expires_ms.unwrap_or(NEVER),
                    properties: &encoded,
                    payload: &payload,
                };
                let subscription_ids = options.subscription_id.into_iter().collect();
                let addressed = Addressed { name: &name, retain: true, subscription_ids, message };
                batch.send(addressed, Source::Retained(retained, topic.version()));
                *visits += VISITS_PER_MESSAGE;
            } else {
                *visits += 1;
            }
            *visits < PAGE_VISITS && batch.takes_any()
        };
        let more =
            topics.page(view, &mut visit).unwrap_or_else(|_| topics.page_of(newest, &mut visit));
        if let Some(path) = waiting {
            topics.revisit(path);
        }
        more
    }

    /// Counts a turn that is complete. So a subscription with few retained messages never waits.
    fn count_turn(&mut self, front: &MqttFront, principal: &str, now: Instant) {
        if self.visits < PAGE_VISITS {
            return;
        }
        let principal = Arc::from(principal);
        let mut turns = front.retained_turns.lock();
        turns.record_at_most(Arc::clone(&principal), RETAINED_PAUSE_MAX, now);
        (self.visits, self.paused_until) =
            (0, turns.waits(principal, now).map(|pause| now + pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outgoing::subscriptions::restored;

    fn subscribe(retained: &mut Retained, request: Option<u64>, index: u64, asks: bool) {
        let retain_handling = if asks { RetainHandling::Always } else { RetainHandling::Never };
        let options = FilterOptions { retain_handling, ..restored(1) };
        retained.subscribed(request, Index(index), "a/#", options);
    }

    #[test]
    fn receipts_stay_before_the_first_subscription_that_waits() {
        let mut retained = Retained::default();
        subscribe(&mut retained, Some(1), 10, false);
        assert_eq!(retained.sent_until(), Index(10));
        subscribe(&mut retained, Some(2), 20, true);
        subscribe(&mut retained, Some(3), 30, false);
        assert_eq!(retained.sent_until(), Index(19));
    }

    #[test]
    fn a_subscription_of_an_earlier_connection_is_unfinished_and_holds_no_events_back() {
        let mut retained = Retained::default();
        retained.resume(Position::START);
        assert!(retained.resumed.is_none());
        subscribe(&mut retained, None, 10, true);
        retained.resume(Position::START);
        assert_eq!(retained.first_unreached(), None);
        subscribe(&mut retained, Some(1), 20, true);
        assert_eq!(retained.first_unreached(), Some(Index(20)));
        assert_eq!(retained.resumed.unwrap().unfinished.len(), 1);
    }
}
