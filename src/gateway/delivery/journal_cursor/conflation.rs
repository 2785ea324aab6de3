//! Conflation: whether a session that catches up is sent a value, by the policies of the session and of the topic.

use super::UNSUBSCRIBED_TOPICS_MAX;
use crate::delivery::fanout::session_queue::ReadOrder;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::Index;
use quorate_domain::machine::Machine;
use quorate_domain::session::delivery_settings::SessionConflation;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::specification::Conflation;
use quorate_replication::log_state::Block;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflated {
    Sent,
    /// A newer value is still to be read.
    Skipped,
    /// The session is too slow for the topic.
    Unsubscribed,
}

/// Whether the effect is a value that its topic keeps. No other value can be replaced by a newer one.
pub(crate) fn is_stored(effect: &Effect) -> bool {
    matches!(effect, Effect::Value { topic, transient: false, .. } if !topic.specification.dont_retain_value())
}

/// Whether a command may have written several topics, as a transaction does. The copies that views make in that command
/// then belong together too. A block from another member can lack the beginning or the end of a command.
fn may_be_transaction(
    command: Index,
    block: &Block,
    is_written: impl Fn(&TopicInfo) -> bool,
) -> bool {
    let start = block.events.partition_point(|event| event.position.index < command);
    let mut first = None;
    for (ordinal, event) in (0..).zip(block.events.iter().skip(start)) {
        if event.position.ordinal != ordinal {
            return true;
        }
        if let Some(topic) = event.effect.topic() {
            if is_written(topic) {
                if *first.get_or_insert(topic.id) != topic.id {
                    return true;
                }
            } else if matches!(event.effect, Effect::Value { .. }) {
                // Views publish after all writes.
                return false;
            }
        }
        if event.last {
            return false;
        }
    }
    true
}

/// Finds the values that get the mark *single*, by which a client knows that they belong to no transaction. It remembers its
/// answer for the newest command, which may have thousands of values.
#[derive(Debug, Default)]
pub(crate) struct SingleMarks(Option<(Index, bool)>);

impl SingleMarks {
    /// Whether the event gets the mark. The only event of a command needs none.
    #[inline]
    pub(crate) fn has(
        &mut self,
        event: &Event,
        block: &Block,
        is_written: impl Fn(&TopicInfo) -> bool,
    ) -> bool {
        if event.last && event.position.ordinal == 0 || !is_stored(&event.effect) {
            return false;
        }
        let command = event.position.index;
        self.0.take_if(|(known, _)| *known != command);
        self.0.get_or_insert_with(|| (command, !may_be_transaction(command, block, is_written))).1
    }
}

/// Decides on the value of an event. `unsubscribed` counts the topics that the session has lost during this read.
pub(super) fn conflate(
    order: &ReadOrder,
    (event, block): (&Event, &Block),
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
            let index = event.position.index;
            // A new subscription counts as current at its change of interest, so a newer value after that is too late.
            let at_change = order.next_state.as_ref().and_then(|state| state.version_of(topic));
            let is_replaced = is_stored(&event.effect)
                && view.topic(topic.id).is_some_and(|now| now.version() > index)
                && at_change.is_none_or(|version| version > index)
                && !may_be_transaction(index, block, |topic| view.topics().is_written(topic));
            if is_replaced { Conflated::Skipped } else { Conflated::Sent }
        }
    }
}
