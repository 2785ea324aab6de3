//! The items of a block that live sessions want, and for each group of equal interest those that it wants.

use std::sync::Arc;

use crate::delivery::fanout::batch::{BatchDraft, BlockItem};
use crate::delivery::fanout::matching::GroupId;
use crate::delivery::fanout::wake_queue::LARGE_ABOVE;
use crate::delivery::fanout::{Changes, Fanout};
use crate::delivery::item::notified_listeners;
use crate::delivery::journal_cursor::conflation::{SingleMarks, is_stored};
use quorate_domain::effect::{Effect, Event};
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::specification::Conflation;
use quorate_replication::log_state::Block;
use quorate_runtime::entropy::HashMap;

/// Estimated bytes of the notifications of one block, which are kept encoded while a session has not taken it. Sessions
/// with listeners for which there is no room read the block from the journal.
const NOTIFICATIONS_BYTES_MAX: usize = 4 * 1024 * 1024;

impl Fanout {
    /// The items of a block that sessions want, and for each group those that it wants.
    pub(super) fn select(
        &mut self,
        block: &Block,
    ) -> (HashMap<GroupId, BatchDraft>, Vec<BlockItem>, Changes) {
        let mut items = Vec::new();
        let mut drafts: HashMap<GroupId, BatchDraft> = HashMap::default();
        let mut changed = Changes::default();
        let mut notification_bytes = 0;
        let mut marks = SingleMarks::default();
        for (number, event) in (0..).zip(&block.events) {
            match &event.effect {
                Effect::Session(session) => changed.sessions.push(Arc::clone(session)),
                Effect::LockPassed { session, .. } => changed.locked.push(*session),
                Effect::SelectionsChanged { session, by_other: true, .. } => {
                    changed.selected.push(*session);
                }
                Effect::Configuration | Effect::BranchMappings { .. } => {
                    changed.configuration = true;
                }
                _ => {}
            }
            let Some(topic) = event.effect.topic() else { continue };
            if !self.places.is_empty() {
                // Notifications come first: the item of the subscription may be the command's last.
                self.notify(number, event, &mut items, &mut drafts, &mut notification_bytes);
                // Reading the state would cost the fan-out a lock, so copies from a remote server count as written here.
                let item = || match marks.has(event, block, |topic| !topic.is_reference()) {
                    true => BlockItem::Single(number),
                    false => BlockItem::Event(number),
                };
                self.deliver((number, item), event, topic, &mut items, &mut drafts);
            }
            if let Effect::TopicRemoved(topic) = &event.effect {
                self.subscriber_index.forget(topic.id);
            }
        }
        self.mark += notification_bytes as u64;
        (drafts, items, changed)
    }

    /// Adds what listeners are sent of a topic that was added or removed. Listeners of different groups share an item
    /// if they have the same number. `bytes`: those of the block's notifications.
    fn notify(
        &self,
        number: u32,
        event: &Event,
        items: &mut Vec<BlockItem>,
        drafts: &mut HashMap<GroupId, BatchDraft>,
        bytes: &mut usize,
    ) {
        let (Effect::TopicAdded(topic) | Effect::TopicRemoved(topic)) = &event.effect else {
            return;
        };
        let mut places: HashMap<u32, usize> = HashMap::default();
        for group in self.subscriber_index.listening(&topic.path) {
            let Some(interest) = self.subscriber_index.interest(group) else { continue };
            if !self.has_members(group) {
                continue;
            }
            let listeners = notified_listeners(event, interest);
            if listeners.is_empty() {
                continue;
            }
            let draft = drafts.entry(group).or_default();
            let new = listeners.iter().filter(|listener| !places.contains_key(*listener)).count();
            let with_new = *bytes + new * topic.bytes();
            if with_new > NOTIFICATIONS_BYTES_MAX {
                draft.leave_out();
                continue;
            }
            *bytes = with_new;
            let notifications = listeners.into_iter().map(|listener| {
                *places.entry(listener).or_insert_with(|| {
                    items.push(BlockItem::Notification(number, listener));
                    items.len() - 1
                })
            });
            draft.add_notifications(notifications);
        }
    }

    /// Adds what subscribers of a topic are sent of its event.
    fn deliver(
        &mut self,
        (number, item): (u32, impl FnOnce() -> BlockItem),
        event: &Event,
        topic: &TopicInfo,
        items: &mut Vec<BlockItem>,
        drafts: &mut HashMap<GroupId, BatchDraft>,
    ) {
        let groups = self.subscriber_index.of(topic);
        if !groups.iter().any(|group| self.has_members(*group)) {
            return;
        }
        let is_always = topic.specification.conflation() == Conflation::Always;
        let replaceable = (is_always && is_stored(&event.effect)).then_some(topic.id);
        let members = groups.iter().filter_map(|group| self.groups.get(group)).map(Vec::len);
        let is_large = self.live() > LARGE_ABOVE && members.sum::<usize>() > LARGE_ABOVE;
        let shared = items.len();
        items.push(item());
        for group in groups.iter().filter(|group| self.has_members(**group)) {
            let renamed = self.renamed(*group, &event.effect);
            let renamed = renamed.map(|topic| BlockItem::Renamed(number, topic));
            let item = renamed.map_or(shared, |item| number_of(item, shared, items));
            let draft = drafts.entry(*group).or_default();
            draft.add(item, replaceable);
            draft.is_of_large_fanout |= is_large;
        }
    }

    /// A new topic as a group of sessions sees it, if that is at another path than the topic's own.
    fn renamed(&self, group: GroupId, effect: &Effect) -> Option<Arc<TopicInfo>> {
        let Effect::TopicAdded(topic) = effect else { return None };
        self.subscriber_index.interest(group)?.renamed(topic).map(Arc::new)
    }
}

/// The number of an item, which is added unless it is there after `first`.
fn number_of(item: BlockItem, first: usize, items: &mut Vec<BlockItem>) -> usize {
    let known = items.iter().skip(first).position(|known| *known == item);
    match known {
        Some(place) => first + place,
        None => {
            items.push(item);
            items.len() - 1
        }
    }
}
