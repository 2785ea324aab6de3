//! Turns the events that the journal has selected for a session that catches up into items, without values that a newer one
//! follows where the topic's conflation policy allows that.

pub(crate) mod conflation;
pub(crate) mod filter;
pub(crate) mod interest_at;
pub mod past_edits;
pub mod queued;
pub(crate) mod revocation;
pub(crate) mod turns;
pub(crate) mod vanished;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::delivery::fanout::session_queue::ReadOrder;
use crate::delivery::interest::Interest;
use crate::delivery::item::{Item, notified_listeners};
use crate::delivery::journal_cursor::conflation::{Conflated, SingleMarks, conflate};
use crate::delivery::journal_cursor::past_edits::PastEdits;
use crate::delivery::journal_cursor::revocation::Revocation;
use crate::delivery::journal_cursor::vanished::{Channel, Vanished};
use crate::delivery::write_buffer::WriteBuffer;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, Position, TopicId};
use quorate_domain::machine::Machine;
use quorate_domain::topic::info::TopicInfo;
use quorate_protocol::delivery::UnsubscribeReason;
use quorate_replication::log_state::{Block, Excerpt};

/// Topics of which a replay remembers that it has announced them.
const ANNOUNCED_TOPICS_MAX: usize = 65_536;
/// Topics that a session is unsubscribed from since it is too slow for them, and that it has not selected again. Of
/// further ones it receives the newest value.
pub(crate) const UNSUBSCRIBED_TOPICS_MAX: usize = 65_536;

/// One session's reader.
#[derive(Debug, Default)]
pub(crate) struct JournalCursor {
    /// Topics that were announced before their first event.
    announced: BTreeSet<TopicId>,
    announce_until: Option<Position>,
    /// Present from an early change of interest until the queued one.
    pub(super) vanished: Option<Box<Vanished>>,
    /// What the session may receive of the time before it was opened.
    pub(super) past: PastEdits,
    pub(super) revocation: Revocation,
    marks: SingleMarks,
}

/// How far one read has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Everything up to here is in the buffer or not wanted.
    pub(crate) to: Position,
    /// Values that were left out.
    pub(crate) skipped: u64,
    /// Topics that the session is unsubscribed from since it is too slow for them.
    pub(crate) unsubscribed: BTreeSet<TopicId>,
    /// The next event may have revoked access, and the session has not queued its change of interest.
    pub(crate) awaits_change: bool,
    /// The last event, if it may have changed the session's interest.
    pub(crate) change: Option<Event>,
}

impl JournalCursor {
    /// A reader for a session that starts in the past: until `position` it announces a topic that
    /// is gone by now before its first event, since no bulk stream can.
    #[must_use]
    pub(crate) fn replaying_until(position: Position) -> Self {
        Self { announce_until: Some(position), ..Self::default() }
    }

    /// The same reader for a replay that this command has begun.
    #[must_use]
    pub(crate) fn begun_by(mut self, selection: Index) -> Self {
        self.revocation.included = selection;
        self
    }

    /// The session is live: its memory is released.
    pub(crate) fn release(&mut self) {
        self.past = PastEdits::default();
    }

    /// Carries out an order until the buffer is full. The excerpt follows the order's position, and was selected by its
    /// interest. `view` has applied at least the excerpt.
    pub(crate) fn read(
        &mut self,
        order: &ReadOrder,
        excerpt: &Excerpt,
        view: &Machine,
        write_buffer: &mut WriteBuffer,
    ) -> Progress {
        let unsubscribed = BTreeSet::new();
        let mut progress = Progress {
            to: order.after,
            skipped: 0,
            unsubscribed,
            awaits_change: false,
            change: None,
        };
        if let Some(vanished) = &mut self.vanished {
            vanished.begin_read(order.after);
        }
        let events = excerpt.events_in_blocks();
        for (event, block) in events.take_while(|(event, _)| event.position <= order.until) {
            if write_buffer.is_full() {
                return progress;
            }
            let is_change = self.revocation.is_change(event);
            if is_change && self.revocation.must_wait(order) {
                return Progress { awaits_change: true, ..progress };
            }
            self.deliver(order, (event, block), view, write_buffer, &mut progress);
            progress.to = event.position;
            if is_change {
                // A replay, and a client with unfinished changes, already have an interest that is newer than the event.
                if self.announce_until < Some(event.position) && order.interest.former().is_none() {
                    return Progress { change: Some(event.clone()), ..progress };
                }
                self.revocation.withhold_after(event);
            }
        }
        Progress { to: excerpt.until().min(order.until), ..progress }
    }

    fn deliver(
        &mut self,
        order: &ReadOrder,
        (event, block): (&Event, &Block),
        view: &Machine,
        write_buffer: &mut WriteBuffer,
        progress: &mut Progress,
    ) {
        let Some(topic) = event.effect.topic() else { return };
        if let (Some(vanished), Effect::TopicRemoved(_)) = (&mut self.vanished, &event.effect) {
            if vanished.remove(topic, Channel::Listeners, event.position) {
                for listener in notified_listeners(event, &vanished.unrestricted) {
                    put(write_buffer, Item::notification(event, listener));
                }
            }
            let is_dropped = progress.unsubscribed.contains(&topic.id)
                || order.interest.except().contains(&topic.id);
            if vanished.remove(topic, Channel::Subscription, event.position) && !is_dropped {
                put(write_buffer, Item::of(event));
            }
            return;
        }
        let limit = self.revocation.limit(event, topic, order);
        if limit.is_none_or(|limit| limit.may_read(&topic.path)) {
            for listener in notified_listeners(event, &order.interest) {
                self.introduce(event, topic, Channel::Listeners);
                put(write_buffer, Item::notification(event, listener));
            }
        }
        let wants = match event.effect {
            Effect::TopicAdded(_) => order.interest.wants(topic),
            Effect::TopicRemoved(_) => order.interest.may_have_wanted(topic),
            // An excerpt has only the values that the interest wants.
            _ => true,
        };
        if !wants || progress.unsubscribed.contains(&topic.id) {
            return;
        }
        if limit.is_some_and(|limit| order.interest.loses_access(limit, topic)) {
            return;
        }
        if self.announce_until >= Some(event.position)
            && matches!(event.effect, Effect::TopicAdded(_))
            && self.announced.len() < ANNOUNCED_TOPICS_MAX
        {
            // Its addition announces it.
            self.announced.insert(topic.id);
        }
        if matches!(event.effect, Effect::Value { .. }) {
            if self.past.hide(event, topic, &order.interest) {
                return;
            }
            let leaves = |interest: &Arc<Interest>| !interest.wants(topic);
            if topic.specification.is_tidy() && order.later.as_ref().is_some_and(leaves) {
                return;
            }
            match conflate(order, (event, block), topic, view, progress.unsubscribed.len()) {
                Conflated::Sent => {}
                Conflated::Skipped => {
                    progress.skipped += 1;
                    return;
                }
                Conflated::Unsubscribed => {
                    progress.unsubscribed.insert(topic.id);
                    let (position, reason) = (event.position, UnsubscribeReason::BackPressure);
                    let (topic, path) = (topic.id, topic.path.as_str());
                    write_buffer.put(&Item::Unsubscribed {
                        position,
                        last: false,
                        topic,
                        path,
                        reason,
                    });
                    return;
                }
            }
            self.announce(event, topic, &order.interest, view, write_buffer);
        } else {
            self.introduce(event, topic, Channel::Subscription);
        }
        let renamed = match &event.effect {
            Effect::TopicAdded(topic) => order.interest.renamed(topic),
            _ => None,
        };
        let is_single = self.marks.has(event, block, |topic| view.topics().is_written(topic));
        let item = Item::of(event).map(|item| item.renamed(renamed.as_ref()).marked(is_single));
        put(write_buffer, item);
    }

    /// Records that the client learns of a topic. True if an early change of interest could not introduce it.
    fn introduce(&mut self, event: &Event, topic: &TopicInfo, channel: Channel) -> bool {
        self.vanished.as_mut().is_some_and(|it| it.introduce(topic, channel, event.position))
    }

    /// Whether this is the first value in a replay of a topic that is gone by now.
    fn is_new_in_replay(&mut self, event: &Event, topic: &TopicInfo, view: &Machine) -> bool {
        let Some(until) = self.announce_until else { return false };
        if event.position > until {
            self.announce_until = None;
            self.announced.clear();
            return false;
        }
        if self.announced.len() >= ANNOUNCED_TOPICS_MAX {
            // A client ignores a second announcement.
            self.announced.clear();
        }
        view.topic(topic.id).is_none() && self.announced.insert(topic.id)
    }

    /// Announces a topic that the client may not know, before its first value.
    fn announce(
        &mut self,
        event: &Event,
        topic: &TopicInfo,
        interest: &Interest,
        view: &Machine,
        write_buffer: &mut WriteBuffer,
    ) {
        if self.is_new_in_replay(event, topic, view)
            || self.introduce(event, topic, Channel::Subscription)
        {
            let (position, last) = (event.position, false);
            let renamed = interest.renamed(topic);
            let topic = renamed.as_ref().unwrap_or(topic);
            write_buffer.put(&Item::Subscribed { position, last, topic });
        }
    }
}

fn put(write_buffer: &mut WriteBuffer, item: Option<Item<'_>>) {
    if let Some(item) = item {
        write_buffer.put(&item);
    }
}
