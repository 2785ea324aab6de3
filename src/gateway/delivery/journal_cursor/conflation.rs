//! Conflation: whether a session that catches up is sent a value, by the policies of the session and of the topic.

use super::UNSUBSCRIBED_TOPICS_MAX;
use crate::delivery::fanout::session_queue::ReadOrder;
use quorate_domain::effect::Event;
use quorate_domain::machine::Machine;
use quorate_domain::session::delivery_settings::SessionConflation;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::specification::Conflation;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflated {
    Sent,
    /// A newer value, or the topic's removal, is still to be read.
    Skipped,
    /// The session is too slow for the topic.
    Unsubscribed,
}

/// Decides on the value of `event`. `unsubscribed` counts the topics that the session has lost during this read.
pub(super) fn conflate(
    order: &ReadOrder,
    event: &Event,
    topic: &TopicInfo,
    view: &Machine,
    unsubscribed: usize,
) -> Conflated {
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
            let is_overtaken =
                view.topic(topic.id).is_none_or(|now| now.version() > event.position.index);
            if is_overtaken { Conflated::Skipped } else { Conflated::Sent }
        }
    }
}
