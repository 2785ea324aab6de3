//! Retained messages with QoS 0 for subscriptions whose retained messages an earlier connection did not finish.
//!
//! The walk over the topics leaves newer values to the events, and events with QoS 0 from before a connection are dropped.
//! Such a value is therefore sent as a retained message in place of its event, which keeps it behind older ones with QoS 1.

use std::collections::VecDeque;

use super::packets::Addressed;
use super::record::ValueRecord;
use super::retained::Beginning;
use super::subscriptions::Subscriptions;
use super::window::Source;
use crate::codec::Qos;
use crate::names;
use quorate_domain::id::{Index, Position, SessionId};
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::context::GatewayContext;

#[derive(Debug)]
pub(super) struct ResumedBeginnings {
    session: SessionId,
    unfinished: VecDeque<Beginning>,
    /// Where this connection begins in the log.
    pub(super) until: Position,
}

impl ResumedBeginnings {
    /// `None` without unfinished subscriptions.
    pub(super) fn new(
        session: SessionId,
        unfinished: &VecDeque<Beginning>,
        until: Position,
    ) -> Option<Box<Self>> {
        (!unfinished.is_empty())
            .then(|| Box::new(Self { session, unfinished: unfinished.clone(), until }))
    }

    /// The retained message in place of an event of the command `version`, if its topic still has that value.
    pub(super) fn message<'a>(
        &self,
        context: &GatewayContext,
        subscriptions: &Subscriptions,
        name: &'a str,
        version: Index,
        value: &ValueRecord<'a>,
    ) -> Option<(Addressed<'a>, Source)> {
        let message = value.message;
        if message.qos != Qos::AtMostOnce || value.transient || message.payload.is_empty() {
            return None;
        }
        let path = TopicPath::parse(value.path).ok()?;
        if context.replication.view().topic_at(&path)?.version() != version {
            return None;
        }
        // Also a value that the walk has sent: older events may have followed it.
        let wanting = self.unfinished.iter().filter(|it| {
            !(it.options.no_local && value.sender == self.session && it.renewed < version)
                && names::matches(&it.filter, name)
                && subscriptions.lasts_since(&it.filter, it.renewed)
        });
        let renewed = wanting.clone().next()?.renewed;
        let subscription_ids = wanting.filter_map(|it| it.options.subscription_id).collect();
        let addressed = Addressed { name, retain: true, subscription_ids, message };
        Some((addressed, Source::Retained { version, renewed }))
    }
}
