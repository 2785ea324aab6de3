//! Blocks of the journal to the queues of the sessions that want their events.
//!
//! Sync and without I/O: one task per worker drives [`Fanout::fan_out`] block by block, event sources
//! call [`Fanout::join`] when they have caught up. An event is encoded once for each front and worker, however
//! many sessions receive it; a block costs each group of equal interest one walk, and each session of
//! the group one push.

pub mod batch;
pub mod matching;
pub(crate) mod of_worker;
pub mod outbox;
pub mod session_queue;
pub(crate) mod task;
#[cfg(test)]
mod tests;
mod wake_queue;
mod wanted_items;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::batch::{Base, Batch, BlockItems};
use self::matching::{GroupId, SubscriberIndex};
use self::outbox::Outbox;
use self::session_queue::{Pushed, ReadOrder};
use self::wake_queue::{LARGE_ABOVE, WakeQueue};
use crate::delivery::interest::Interest;
use crate::delivery::journal_cursor::revocation::Concerned;
use quorate_domain::effect::{ChangedSession, Effect};
use quorate_domain::id::{Position, SessionId, TopicId};
use quorate_domain::topic::info::TopicInfo;
use quorate_protocol::value_delta::VALUE_BYTES_MIN;
use quorate_replication::log_state::Block;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::telemetry::{event, metrics};

/// Groups without members that are kept, since their sessions are likely to return.
const EMPTY_GROUPS_MAX: usize = 256;
/// Estimated memory that the interest of such a group may take; larger ones are not kept.
const EMPTY_GROUP_BYTES_MAX: usize = 64 * 1024;
/// Bytes of blocks between two searches for sessions whose oldest event is too old.
const SWEEP_BYTES: u64 = 8 * 1024 * 1024;

/// The live sessions of one worker, grouped by interest.
#[derive(Debug, Default)]
pub struct Fanout {
    /// Every block up to this entry has been fanned out.
    fanned: u64,
    /// It has no members and is given no blocks. It continues after the entry at which the next member joins.
    is_paused: bool,
    /// Bytes of all blocks fanned out, with their notifications.
    mark: u64,
    swept_mark: u64,
    /// The size of the ring while it gives memory up, which waiting sessions must not keep alive.
    reduced_ring_bytes: Option<usize>,
    subscriber_index: SubscriberIndex,
    groups: HashMap<GroupId, Vec<Member>>,
    by_interest: HashMap<Arc<Interest>, GroupId>,
    /// Group and place of each member, by its session and the address of its outbox: two connections of one session may
    /// both be members for a moment.
    places: BTreeMap<(SessionId, usize), (GroupId, usize)>,
    /// The groups without members. A search for them would make closing all sessions take quadratic time.
    empty_groups: BTreeSet<GroupId>,
    /// Members that take deltas.
    with_deltas: usize,
    /// The newest value of each topic that was fanned out while sessions were subscribed to it: deltas are made
    /// to it. Shared with the state.
    values: HashMap<TopicId, Base>,
    wake_queue: WakeQueue,
}

#[derive(Debug)]
struct Member {
    outbox: Arc<Outbox>,
    /// Its event source has read everything up to this entry from the journal.
    live_after: u64,
    /// Its client takes deltas.
    takes_deltas: bool,
}

/// What a block holds for the node itself.
#[derive(Debug, Default)]
pub struct Changes {
    pub sessions: Vec<Arc<ChangedSession>>,
    /// Sessions that waited for a lock and hold it now.
    pub locked: Vec<SessionId>,
    /// Sessions whose selections others have changed.
    pub selected: Vec<SessionId>,
    /// Who may do what, or who sees what, has changed.
    pub configuration: bool,
}

/// Whether a session has joined the fan-out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Joined {
    /// It has, and gets pushes from here on.
    Live,
    /// Blocks after what it has read have been fanned out already: read on.
    ReadOn,
    /// Its order was overtaken: ask the queue again.
    Overtaken,
}

impl Fanout {
    /// A fan-out that begins after `entry`.
    #[must_use]
    pub fn new(entry: u64) -> Self {
        Self { fanned: entry, ..Self::default() }
    }

    /// Every block up to this entry has been fanned out.
    #[must_use]
    pub fn fanned(&self) -> u64 {
        self.fanned
    }

    /// Sessions that get pushes.
    #[must_use]
    pub fn live(&self) -> usize {
        self.places.len()
    }

    /// Adds a session that has read everything it wants up to and including `entry`.
    pub fn join(&mut self, outbox: &Arc<Outbox>, order: &ReadOrder, entry: u64) -> Joined {
        if entry < self.fanned {
            return Joined::ReadOn;
        }
        if !outbox.lock().join(order, entry) {
            return Joined::Overtaken;
        }
        if std::mem::take(&mut self.is_paused) {
            self.fanned = entry;
        }
        let group = self.group_of(&order.interest);
        let members = self.groups.entry(group).or_default();
        if members.is_empty() {
            self.empty_groups.remove(&group);
        }
        let former = self.places.insert(place_key(outbox), (group, members.len()));
        debug_assert!(former.is_none(), "an outbox joined twice");
        let takes_deltas = outbox.lock().takes_deltas();
        self.with_deltas += usize::from(takes_deltas);
        // A block can be read a moment before the journal announces its entry.
        let cursor = outbox.lock().cursor();
        let read = cursor.index.entry();
        let live_after = if cursor == Position::end_of_entry(read) { read } else { entry };
        members.push(Member { outbox: Arc::clone(outbox), live_after, takes_deltas });
        Joined::Live
    }

    /// Removes a session's outbox; nothing happens if it has not joined.
    pub fn leave(&mut self, outbox: &Arc<Outbox>) {
        let Some((group, place)) = self.places.remove(&place_key(outbox)) else {
            return;
        };
        // Otherwise it would read from the journal what it has not wanted for hours.
        outbox.lock().pass(self.fanned);
        let Some(members) = self.groups.get_mut(&group) else { return };
        let member = members.swap_remove(place);
        self.with_deltas -= usize::from(member.takes_deltas);
        if let Some(moved) = members.get(place) {
            self.places.insert(place_key(&moved.outbox), (group, place));
        }
        if members.is_empty() {
            let bytes =
                self.subscriber_index.interest(group).map_or(0, |interest| interest.bytes());
            if bytes > EMPTY_GROUP_BYTES_MAX || self.subscriber_index.is_provisional(group) {
                return self.drop_group(group);
            }
            self.empty_groups.insert(group);
            if self.empty_groups.len() > EMPTY_GROUPS_MAX {
                self.drop_empty_groups();
            }
        }
    }

    /// Entries up to this one have no more events.
    pub fn pass(&mut self, entry: u64) {
        self.fanned = self.fanned.max(entry);
    }

    /// Fans a block out; returns what it holds for the node itself. `now_us`: the time at which event sources
    /// are woken.
    pub fn fan_out(&mut self, block: &Arc<Block>, now_us: u64) -> Changes {
        self.mark += block.bytes as u64;
        for concerned in block.events.iter().filter_map(|event| Concerned::by(&event.effect)) {
            self.send_to_journal(concerned, block.entry, now_us);
        }
        // Before the selection, which forgets the topics that the block removes.
        let bases = self.take_bases(block);
        let (drafts, items, changed) = self.select(block);
        if !drafts.is_empty() {
            let items = BlockItems::new(block, items, bases);
            for (group, draft) in drafts {
                let is_large = draft.is_of_large_fanout;
                let batch = Arc::new(draft.finish(self.mark, &items));
                self.push(group, &batch, is_large, now_us);
            }
        }
        self.fanned = self.fanned.max(block.entry);
        if self.mark - self.swept_mark >= SWEEP_BYTES {
            self.sweep();
        }
        changed
    }

    /// Events between the last block and `entry` are gone (the state was replaced): every session has to
    /// catch up, and finds that out from the journal.
    pub fn skip_to(&mut self, entry: u64) {
        let members = self.groups.values().flatten();
        let outboxes: Vec<_> = members.map(|member| Arc::clone(&member.outbox)).collect();
        for outbox in outboxes {
            self.demote(&outbox);
        }
        self.subscriber_index.forget_all();
        self.values.clear();
        self.fanned = entry;
    }

    /// Pauses if there is no member; true if it is paused. Everything that it knows of topics is dropped, since it will
    /// miss their changes.
    fn pause_if_empty(&mut self) -> bool {
        if self.places.is_empty() && !self.is_paused {
            self.skip_to(self.fanned);
            self.is_paused = true;
        }
        self.is_paused
    }

    /// Members whose access the block of `entry` may change read it from the journal, where that is checked.
    fn send_to_journal(&mut self, concerned: Concerned, entry: u64, now_us: u64) {
        let places = match concerned {
            Concerned::All => self.places.range(..),
            Concerned::One(session) => self.places.range((session, 0)..=(session, usize::MAX)),
        };
        let members = places.filter_map(|(_, (group, place))| self.groups.get(group)?.get(*place));
        let unread = members.filter(|member| member.live_after < entry);
        let outboxes: Vec<_> = unread.map(|member| Arc::clone(&member.outbox)).collect();
        let is_large = outboxes.len() > LARGE_ABOVE;
        for outbox in outboxes {
            self.leave(&outbox);
            outbox.lock().read_from_journal(entry);
            if is_large {
                self.wake_queue.push(&outbox, now_us);
            } else {
                outbox.wake();
            }
        }
    }

    /// Makes a live session catch up again, from its cursor.
    fn demote(&mut self, outbox: &Arc<Outbox>) {
        self.leave(outbox);
        outbox.lock().fall_behind();
        outbox.wake();
    }

    /// The values before those of this block, by the numbers of their events. Every value has to pass here, since
    /// the next delta is made to it.
    fn take_bases(&mut self, block: &Block) -> HashMap<u32, Base> {
        let mut bases = HashMap::default();
        if self.with_deltas == 0 {
            self.values = HashMap::default();
            return bases;
        }
        for (number, event) in (0..).zip(&block.events) {
            match &event.effect {
                Effect::Value { topic, value, transient: false, .. } => {
                    let has_deltas = topic.specification.has_deltas();
                    let value = value.as_ref().filter(|value| {
                        has_deltas && value.len() >= VALUE_BYTES_MIN && self.is_wanted(topic)
                    });
                    let Some(value) = value else {
                        self.values.remove(&topic.id);
                        continue;
                    };
                    let next = (event.position.index, value.clone());
                    let before = self.values.insert(topic.id, next);
                    // It stays in memory for as long as a session has not taken the block.
                    let before = before.filter(|(_, before)| before.len() <= 2 * value.len());
                    bases.extend(before.map(|before| (number, before)));
                }
                Effect::TopicRemoved(topic) => {
                    self.values.remove(&topic.id);
                }
                _ => {}
            }
        }
        bases
    }

    fn is_wanted(&mut self, topic: &TopicInfo) -> bool {
        let groups = self.subscriber_index.of(topic);
        groups.iter().any(|group| self.has_members(*group))
    }

    fn has_members(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|members| !members.is_empty())
    }

    fn push(&mut self, group: GroupId, batch: &Arc<Batch>, is_large: bool, now_us: u64) {
        let Some(members) = self.groups.get(&group) else { return };
        let (mut overflown, mut from_journal) = (Vec::new(), Vec::new());
        for member in members {
            if batch.entry() <= member.live_after {
                continue;
            }
            match member.outbox.lock().push(batch) {
                Pushed::Wake if is_large => self.wake_queue.push(&member.outbox, now_us),
                Pushed::Wake => member.outbox.notify(now_us),
                Pushed::Queued => {}
                Pushed::Overflow => overflown.push(Arc::clone(&member.outbox)),
                Pushed::FromJournal => from_journal.push(Arc::clone(&member.outbox)),
            }
        }
        overflown.iter().for_each(|outbox| report_behind(outbox));
        for outbox in overflown.into_iter().chain(from_journal) {
            self.leave(&outbox);
            outbox.wake();
        }
    }

    /// Demotes sessions whose oldest reference would outlive the ring.
    fn sweep(&mut self) {
        self.swept_mark = self.mark;
        let members = self.groups.values().flatten();
        let stale = members
            .filter(|member| member.outbox.lock().is_stale(self.mark, self.reduced_ring_bytes));
        let stale: Vec<_> = stale.map(|member| Arc::clone(&member.outbox)).collect();
        for outbox in stale {
            report_behind(&outbox);
            self.demote(&outbox);
        }
    }

    fn group_of(&mut self, interest: &Arc<Interest>) -> GroupId {
        if let Some(group) = self.by_interest.get(interest) {
            return *group;
        }
        let group = self.subscriber_index.add(interest);
        self.by_interest.insert(Arc::clone(interest), group);
        self.groups.insert(group, Vec::new());
        group
    }

    fn drop_empty_groups(&mut self) {
        for group in std::mem::take(&mut self.empty_groups) {
            self.drop_group(group);
        }
    }

    fn drop_group(&mut self, group: GroupId) {
        if let Some(interest) = self.subscriber_index.interest(group).cloned() {
            self.by_interest.remove(&interest);
        }
        self.subscriber_index.remove(group);
        self.groups.remove(&group);
    }
}

fn report_behind(outbox: &Outbox) {
    metrics::session_lagged();
    let session = outbox.session();
    tracing::info!(event = event::SESSION_BEHIND, %session, "a client reads too slowly");
}

/// Unique among members, each of which holds its outbox.
fn place_key(outbox: &Arc<Outbox>) -> (SessionId, usize) {
    (outbox.session(), Arc::as_ptr(outbox).addr())
}
