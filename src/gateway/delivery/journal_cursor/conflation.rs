//! Conflation: whether a session that catches up is sent a value, by the policies of the session and of the topic.

use super::UNSUBSCRIBED_TOPICS_MAX;
use crate::delivery::fanout::session_queue::ReadOrder;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::Position;
use quorate_domain::machine::Machine;
use quorate_domain::session::delivery_settings::SessionConflation;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::specification::Conflation;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflated {
    Sent,
    /// A newer value is still to be read.
    Skipped,
    /// The session is too slow for the topic.
    Unsubscribed,
}

/// An event, and what its reader knows of the rest of its command.
#[derive(Debug, Clone, Copy)]
pub(super) struct InCommand<'a> {
    pub(super) event: &'a Event,
    /// The next event that the session wants, if it has been read.
    pub(super) next: Option<&'a Event>,
    /// All wanted events up to here have been read.
    pub(super) until: Position,
}

impl InCommand<'_> {
    /// Whether the event may be one of several that a transaction has written. Events do not say which kind of command has made
    /// them, but a plain update writes only in its first event, and views add theirs afterwards.
    fn may_be_of_transaction(self, topic: &TopicInfo, view: &Machine) -> bool {
        let Position { index, ordinal } = self.event.position;
        let is_written = |topic: &TopicInfo| view.topics().is_written(topic);
        let is_followed = || match self.next {
            Some(next) => {
                next.position.index == index && next.effect.topic().is_some_and(is_written)
            }
            None => self.until.index <= index,
        };
        (ordinal > 0 || !self.event.last && is_followed()) && is_written(topic)
    }
}

/// Decides on the value of an event. `unsubscribed` counts the topics that the session has lost during this read.
pub(super) fn conflate(
    order: &ReadOrder,
    in_command: InCommand<'_>,
    topic: &TopicInfo,
    view: &Machine,
    unsubscribed: usize,
) -> Conflated {
    let event = in_command.event;
    let is_slow = event.position > order.conflate_after;
    let may_skip = match order.conflation {
        SessionConflation::ByTopic => is_slow,
        SessionConflation::Always => true,
        SessionConflation::Off => false,
    };
    if !may_skip {
        return Conflated::Sent;
    }
    let unsubscribed = order.interest.except().len() + unsubscribed;
    match topic.specification.conflation() {
        Conflation::Off => Conflated::Sent,
        Conflation::Unsubscribe if !is_slow => Conflated::Sent,
        Conflation::Unsubscribe if unsubscribed < UNSUBSCRIBED_TOPICS_MAX => {
            Conflated::Unsubscribed
        }
        Conflation::Unsubscribe | Conflation::Conflate | Conflation::Always => {
            let is_stored = matches!(event.effect, Effect::Value { transient: false, .. })
                && !topic.specification.dont_retain_value();
            let is_replaced = is_stored
                && view.topic(topic.id).is_some_and(|now| now.version() > event.position.index)
                && !in_command.may_be_of_transaction(topic, view);
            if is_replaced { Conflated::Skipped } else { Conflated::Sent }
        }
    }
}
