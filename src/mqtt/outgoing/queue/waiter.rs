//! One session or remainder that waits for messages: which of them it wants, and how many it has taken.

use super::subscribers::Listed;
use crate::codec::Qos;
use crate::message::Envelope;
use crate::names;
use crate::outgoing::subscriptions::restored;
use quorate_domain::id::{Position, SessionId};
use quorate_domain::limits::ClientClass;
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::queue::QueuedMessage;
use quorate_domain::session::messaging::receipts::Receipts;
use quorate_domain::session::record::Session;
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::delivery::interest::Interest;

/// What the decisions about the queue need to know of their node.
pub(super) trait Surroundings: std::fmt::Debug + Sync {
    fn access_of(&self, session: &Session) -> Interest;
    /// `session` is `None` for a remainder, whose roles have ended with its session.
    fn class_of(&self, principal: &str, session: Option<&Session>) -> ClientClass;
    /// Whether a message is the present value of its topic.
    fn is_present(&self, message: &QueuedMessage) -> bool;
    fn wall_ms(&self) -> u64;
    /// The limits of one session's queue.
    fn taken_max(&self) -> Taken;
}

impl Surroundings for GatewayContext {
    fn access_of(&self, session: &Session) -> Interest {
        let view = self.replication.shared_view();
        self.interest_of(&view, record_in(&view, session))
    }

    fn class_of(&self, principal: &str, session: Option<&Session>) -> ClientClass {
        let view = self.replication.shared_view();
        let profile =
            session.and_then(|it| view.sessions().receiving_profile(record_in(&view, it)));
        self.entitlement(principal, profile.as_deref().map_or(&[][..], |it| &it.roles[..])).class
    }

    fn is_present(&self, message: &QueuedMessage) -> bool {
        let view = self.replication.shared_view();
        view.topic_at(&message.path).is_some_and(|it| it.version() == message.position.index)
    }

    fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    fn taken_max(&self) -> Taken {
        let settings = &self.limits.mqtt;
        Taken { messages: settings.queued_messages_max.into(), bytes: settings.queued_bytes_max }
    }
}

/// The record of a session in a state that is newer than the round's. That state no longer knows the changes of the rules that
/// have reached the session meanwhile, so it would judge the earlier record by its former roles.
pub(super) fn record_in<'a>(view: &'a Machine, earlier: &'a Session) -> &'a Session {
    view.session(earlier.id()).unwrap_or(earlier)
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Taken {
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

impl Taken {
    pub(super) fn is_below(self, most: Self) -> bool {
        self.messages < most.messages && self.bytes < most.bytes
    }

    pub(super) fn add(&mut self, more: Self) {
        self.messages += more.messages;
        self.bytes += more.bytes;
    }
}

#[derive(Debug)]
pub(super) struct Waiter<'a> {
    pub(super) of: Owner<'a>,
    /// The number of its principal.
    pub(super) principal: usize,
    pub(super) class: ClientClass,
    /// The newest message that it has wanted.
    pub(super) offered: Position,
    pub(super) taken: Taken,
}

#[derive(Debug)]
pub(super) enum Owner<'a> {
    Session { session: &'a Session, receipts: &'a Receipts, access: Interest },
    Remainder { after: Position },
}

/// What is the same about a message for all waiters.
#[derive(Debug)]
pub(super) struct Facts {
    qos: Qos,
    sender: Option<SessionId>,
    has_expired: bool,
}

impl Facts {
    pub(super) fn of(message: &QueuedMessage, wall_ms: u64) -> Self {
        let Envelope { qos, expires_ms, sender, .. } = Envelope::of(&message.headers);
        Self { qos, sender, has_expired: expires_ms.is_some_and(|at_ms| at_ms < wall_ms) }
    }

    pub(super) fn has_qos_0(&self) -> bool {
        self.qos == Qos::AtMostOnce
    }

    /// Whether only sessions with unfinished retained messages or exchanges can want it.
    pub(super) fn is_exceptional(&self) -> bool {
        self.has_qos_0() || self.has_expired
    }
}

impl<'a> Owner<'a> {
    pub(super) fn session(&self) -> Option<&'a Session> {
        match *self {
            Self::Session { session, .. } => Some(session),
            Self::Remainder { .. } => None,
        }
    }
}

impl Waiter<'_> {
    /// Whether it has not acknowledged a message, and would be sent it through a subscription whose key the message has. A
    /// remainder has no subscription. A message with QoS 0 is offered only if it is the present value of its topic.
    pub(super) fn wants(
        &self,
        message: &QueuedMessage,
        facts: &Facts,
        listed: Option<&Listed<'_>>,
    ) -> bool {
        let position = message.position;
        let (session, receipts) = match self.of {
            Owner::Session { session, receipts, .. } => (session, receipts),
            Owner::Remainder { after } => return position > after && !facts.is_exceptional(),
        };
        // An exchange that has begun is completed \[MQTT-4.3.3-7\].
        if !receipts.is_open(position)
            || facts.has_expired && !receipts.exchanges.iter().any(|it| it.position == position)
        {
            return false;
        }
        let Some(listed) = listed.filter(|it| !names::is_shared(it.name)) else {
            return !facts.has_qos_0();
        };
        let subscription = listed.subscription;
        // A subscription with unfinished retained messages gets such a value among its events.
        (!facts.has_qos_0() || listed.awaits_retained)
            && subscription.since < position.index
            && (!subscription.is_ended || position.index < subscription.renewed)
            && !(facts.sender == Some(session.id())
                && restored(subscription.options.of_front).no_local)
            && self.sees(&message.path, listed)
    }

    /// Whether its session gets the topic at a path through a filter whose key the path has.
    pub(super) fn sees(&self, path: &TopicPath, listed: &Listed<'_>) -> bool {
        let Owner::Session { access, .. } = &self.of else { return false };
        if listed.is_exact {
            return access.may_read(path);
        }
        access.subscribed_path(path).is_some_and(|seen| {
            names::name_of(seen.as_str()).is_some_and(|name| names::matches(listed.name, &name))
        })
    }
}
