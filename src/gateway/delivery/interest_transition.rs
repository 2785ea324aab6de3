//! The control events of one interest change. They are written to the event stream at the log position of
//! the change: `Unsubscribed` for topics that left the selections, `Initial` to announce the stream of
//! initial values, `Notified` for topic listeners. Written page by page, so that a change over a million
//! topics does not block the task.

use std::sync::Arc;

use crate::delivery::former_interests::Former;
use crate::delivery::held_state::topic_walk::TopicWalk;
use crate::delivery::held_state::{GaveWay, HeldState};
use crate::delivery::initial_values::InitialValues;
use crate::delivery::interest::{Interest, selected_ranges};
use crate::delivery::item::Item;
use crate::delivery::subscriber::{BulkOrder, announcements};
use crate::delivery::write_buffer::{BATCH_BYTES_SOFT, WriteBuffer};
use quorate_domain::id::{Index, Lineage, Position};
use quorate_domain::selector::Selections;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path_range::PathRange;
use quorate_protocol::delivery::{BY_OTHERS, NotifiedChange, UnsubscribeReason};
use quorate_protocol::handshake::ResetReason;

/// The notices of one change of interest, written page by page.
#[derive(Debug)]
pub struct InterestTransition {
    position: Position,
    view: HeldState,
    before: Arc<Interest>,
    after: Arc<Interest>,
    /// The interest after the last part that was [split off](Self::split_off).
    reached: Option<Arc<Interest>>,
    notices: Vec<Notice>,
    /// Why topics are unsubscribed.
    reason: UnsubscribeReason,
    /// Topics that were added after this command, and that the session may not see, are unknown to its client.
    withheld_after: Option<Index>,
    /// Topics that were added after this command are left to their own events.
    added_until: Option<Index>,
    walk: Option<TopicWalk>,
    /// Initial values, to be sent when all notices have been written.
    bulk: Option<BulkOrder>,
    /// The client knows of the initial values, so they can no longer be replaced by a reset.
    is_announced: bool,
}

/// One kind of control event; the last of the list is written first.
#[derive(Debug)]
enum Notice {
    Reset(ResetReason, Lineage),
    Unsubscribed,
    Initial { request: u64, bulk: u64 },
    Notified { listener: u32 },
}

impl InterestTransition {
    /// A change from `before` to `after`, as of everything that `view` has applied. `initial`: which
    /// select commands have their initial values on which bulk streams.
    #[must_use]
    pub fn new(
        view: HeldState,
        before: Arc<Interest>,
        after: Arc<Interest>,
        initial: &[(u64, u64)],
    ) -> Self {
        let interests = (Arc::clone(&before), Arc::clone(&after));
        view.will_visit(move || visited_ranges(&interests.0, &interests.1));
        Self::of(view, before, after, initial)
    }

    fn of(
        view: HeldState,
        before: Arc<Interest>,
        after: Arc<Interest>,
        initial: &[(u64, u64)],
    ) -> Self {
        let listeners = listeners(&before, &after);
        // Written last: with it the client knows that it has received all of the change.
        let mut notices: Vec<Notice> = (initial.iter().rev())
            .map(|(request, bulk)| Notice::Initial { request: *request, bulk: *bulk })
            .collect();
        notices.extend(listeners.into_iter().rev().map(|listener| Notice::Notified { listener }));
        if unsubscribes(&before, &after) {
            notices.push(Notice::Unsubscribed);
        }
        let is_by_others = initial.iter().all(|(request, _)| *request >= BY_OTHERS);
        let reason = match is_by_others && !initial.is_empty() {
            true => UnsubscribeReason::Control,
            false => UnsubscribeReason::Requested,
        };
        let position = Position::end_of_entry(view.applied());
        Self {
            position,
            view,
            before,
            after,
            reached: None,
            notices,
            reason,
            withheld_after: None,
            added_until: None,
            walk: None,
            bulk: None,
            is_announced: false,
        }
    }

    /// Only the end of a request at `position`. It keeps no state in memory.
    #[must_use]
    pub(crate) fn announcement(position: Position, request: u64) -> Self {
        let nothing = Self::of(HeldState::empty(), Arc::default(), Arc::default(), &[(request, 0)]);
        Self { position, ..nothing }
    }

    /// A new start: nothing that was sent before is valid.
    #[must_use]
    pub fn reset(
        view: HeldState,
        after: Arc<Interest>,
        reason: ResetReason,
        lineage: Lineage,
        initial: &[(u64, u64)],
    ) -> Self {
        let mut transition = Self::new(view, Arc::default(), after, initial);
        transition.notices.push(Notice::Reset(reason, lineage));
        transition
    }

    /// Returns a change from `before` to `after` at an earlier position, from the same state. That part counts as no finished
    /// change, so a client that loses its connection before the rest is reset.
    pub(crate) fn split_off(
        &mut self,
        position: Position,
        before: &Arc<Interest>,
        after: &Arc<Interest>,
        bulk: u64,
    ) -> Self {
        for interest in [before, after] {
            self.cover(interest);
            self.reached = Some(Arc::clone(interest));
        }
        let (view, before, after) = (self.view.clone(), Arc::clone(before), Arc::clone(after));
        let values =
            InitialValues::at(position, view.clone(), Arc::clone(&before), Arc::clone(&after));
        let part = Self::of(view, before, after, &[(BY_OTHERS, bulk)]);
        let bulk = Some(BulkOrder { bulk, request: BY_OTHERS, position, values });
        Self { position, added_until: Some(position.index), bulk, ..part }
    }

    /// Makes the state keep all topics of an interest, unless it already does for a change of permissions or for an earlier part.
    fn cover(&self, interest: &Arc<Interest>) {
        let at_first = (!self.before.reads_as(&self.after)).then_some(&self.before);
        let ranges = match self.reached.as_ref().or(at_first) {
            Some(covered) if covered.has_selections_of(interest) => return,
            Some(covered) => interest.ranges_beyond(covered),
            None => {
                let listened =
                    interest.listeners().iter().flat_map(|it| selected_ranges(&it.selections));
                listened.chain(interest.ranges()).collect()
            }
        };
        self.view.will_visit(move || ranges.clone());
    }

    /// Leaves out what the parts that were split off have done. Nothing may have been written yet.
    pub(crate) fn renew(&mut self, next_bulk: impl FnOnce() -> u64) {
        let Some(before) = self.reached.take() else { return };
        let (view, after, position) = (self.view.clone(), Arc::clone(&self.after), self.position);
        let requests = self.unsent_requests();
        let request = requests.first().copied().filter(|_| !before.selects_as(&after));
        let bulk = request.map(|request| {
            let values =
                InitialValues::of(view.clone(), Some(Arc::clone(&before)), Arc::clone(&after));
            BulkOrder { bulk: next_bulk(), request, position, values }
        });
        let initial = announcements(&requests, bulk.as_ref().map_or(0, |it| it.bulk));
        *self = Self { bulk, ..Self::of(view, before, after, &initial) };
    }

    pub(crate) fn state(&self) -> &HeldState {
        &self.view
    }

    /// Attaches the initial values that this announces: they are sent after their announcement, so that it
    /// never waits for a permit that they hold.
    pub(crate) fn attach_bulk(&mut self, bulk: BulkOrder) {
        self.bulk = Some(bulk);
    }

    /// Initial values follow.
    pub(crate) fn has_bulk(&self) -> bool {
        self.bulk.is_some()
    }

    /// The initial values, to be sent now that all notices have been written.
    pub(crate) fn take_bulk(&mut self) -> Option<BulkOrder> {
        self.bulk.take()
    }

    /// Number of select and listen commands whose end it announces.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.notices.iter().filter(|notice| matches!(notice, Notice::Initial { .. })).count()
    }

    /// Announces one more request of the client, if this change has its effect already: the session had the interest `after`
    /// since an entry that includes the command at `index`. Nothing may have been written yet.
    pub(crate) fn include(&mut self, request: u64, index: Index, after: &Interest) -> bool {
        let is_included = request < BY_OTHERS
            && index.entry() <= self.position.index.entry()
            && *self.after == *after
            && !self.is_by_others();
        if is_included {
            self.notices.insert(0, Notice::Initial { request, bulk: 0 });
        }
        is_included
    }

    /// It belongs to a change that others have made.
    #[must_use]
    pub fn is_by_others(&self) -> bool {
        let by_others = |notice: &Notice| matches!(notice, Notice::Initial { request, .. } if *request >= BY_OTHERS);
        self.notices.iter().any(by_others)
    }

    /// Takes apart a transition of which nothing has been written: the interest before it, and the requests
    /// whose end it would have announced, in order.
    #[must_use]
    pub fn into_unsent(self) -> (Arc<Interest>, Vec<u64>) {
        let requests = self.unsent_requests();
        (self.before, requests)
    }

    fn unsent_requests(&self) -> Vec<u64> {
        // The last notice is written first.
        let requests = self.notices.iter().rev().filter_map(|notice| match notice {
            Notice::Initial { request, .. } => Some(*request),
            _ => None,
        });
        requests.collect()
    }

    /// Writes everything at `position` instead of the end of the view's last entry.
    #[must_use]
    pub fn at(self, position: Position) -> Self {
        Self { position, ..self }
    }

    /// Events after this command were withheld if this change takes the access to their topic away.
    pub(crate) fn set_withheld_after(&mut self, command: Option<Index>) {
        self.withheld_after = command;
    }

    /// The session reads the events before this change, so it has not stalled.
    pub(crate) fn approach(&self) {
        self.view.add_progress(BATCH_BYTES_SOFT);
    }

    /// Appends the next items; true when all have been written.
    ///
    /// # Errors
    /// [`GaveWay`]: no request has been announced, and the session has to start over.
    pub fn write(&mut self, write_buffer: &mut WriteBuffer) -> Result<bool, GaveWay> {
        if !self.is_announced && self.view.is_released() {
            return Err(GaveWay);
        }
        while !write_buffer.is_full() {
            let Some(notice) = self.notices.pop() else { return Ok(true) };
            match notice {
                Notice::Reset(reason, lineage) => {
                    write_buffer.put(&Item::Reset { position: self.position, reason, lineage });
                }
                Notice::Initial { request, bulk } => {
                    self.is_announced = true;
                    write_buffer.put(&Item::Initial { position: self.position, request, bulk });
                }
                Notice::Unsubscribed => {
                    let (before, after) = (Arc::clone(&self.before), Arc::clone(&self.after));
                    let (position, reason) = (self.position, self.reason);
                    let ranges = before.ranges_beyond(&after);
                    let withheld = self.withheld_after;
                    let more = self.page(ranges, write_buffer, |topic| {
                        let is_new = withheld.is_some_and(|after| topic.added > after);
                        if !before.wants(topic) || is_new && before.loses_access(&after, topic) {
                            return None;
                        }
                        let (last, stays) = (false, after.wants(topic));
                        if stays && before.names_as(&after, topic) {
                            return None;
                        }
                        let reason = match (stays, after.selects(topic)) {
                            // It is subscribed again, under another path.
                            (true, _) => UnsubscribeReason::BranchMappings,
                            (false, true) => UnsubscribeReason::Authorization,
                            _ if !before.sees_as(&after) => UnsubscribeReason::BranchMappings,
                            _ => reason,
                        };
                        let (topic, path) = (topic.id, topic.path.as_str());
                        Some(Item::Unsubscribed { position, last, topic, path, reason })
                    })?;
                    if more {
                        self.notices.push(notice);
                        return Ok(false);
                    }
                }
                Notice::Notified { listener } => {
                    if self.notify(listener, write_buffer)? {
                        self.notices.push(notice);
                        return Ok(false);
                    }
                }
            }
        }
        Ok(self.notices.is_empty())
    }

    /// One page of what a listener finds; true when there is more.
    fn notify(&mut self, id: u32, write_buffer: &mut WriteBuffer) -> Result<bool, GaveWay> {
        let (before, after) = (Arc::clone(&self.before), Arc::clone(&self.after));
        let Some(change) = ListenerChange::of(&before, &after, id) else { return Ok(false) };
        let ListenerChange { held, now } = &change;
        let (position, withheld) = (self.position, self.withheld_after);
        self.page(change.ranges(), write_buffer, |topic| {
            let (read, reads) = (before.may_read(&topic.path), after.may_read(&topic.path));
            if !reads && withheld.is_some_and(|after| topic.added > after) {
                return None;
            }
            let change = if reads && now.matches(&topic.path) {
                let always = read && held.iter().all(|held| held.matches(&topic.path));
                (!always).then_some(NotifiedChange::Selected)
            } else {
                let ever = read && held.iter().any(|held| held.matches(&topic.path));
                ever.then_some(NotifiedChange::Deselected)
            };
            Some(Item::Notified { position, listener: id, change: change?, topic })
        })
    }

    fn page(
        &mut self,
        ranges: Vec<PathRange>,
        write_buffer: &mut WriteBuffer,
        item: impl for<'a> Fn(&'a TopicInfo) -> Option<Item<'a>>,
    ) -> Result<bool, GaveWay> {
        let walk = self.walk.get_or_insert_with(|| TopicWalk::new(ranges));
        let more = walk.page(&self.view, |topic| {
            let exists = self.added_until.is_none_or(|until| topic.info().added <= until);
            if exists && let Some(item) = item(topic.info()) {
                write_buffer.put(&item);
            }
            !write_buffer.is_full()
        })?;
        if !more {
            self.walk = None;
        }
        Ok(more)
    }
}

/// What one listener has selected before a change of interest, and after it.
struct ListenerChange {
    /// It is not known of which of these the client was notified.
    held: Vec<Arc<Selections>>,
    now: Arc<Selections>,
}

impl ListenerChange {
    /// `None` if the listener finds the same topics as before.
    fn of(before: &Interest, after: &Interest, id: u32) -> Option<Self> {
        let held = match before.former().map(|former| former.listener(id)) {
            Some(held) if !held.is_empty() => held.to_vec(),
            _ => vec![listened(before, id)],
        };
        let now = listened(after, id);
        let is_same = before.reads_as(after) && held.iter().all(|held| *held == now);
        (!is_same).then_some(Self { held, now })
    }

    fn ranges(&self) -> Vec<PathRange> {
        let all = self.held.iter().chain([&self.now]);
        PathRange::merged(all.flat_map(|selections| selected_ranges(selections)).collect())
    }
}

/// The listeners that a change of interest may concern, in order.
fn listeners(before: &Interest, after: &Interest) -> Vec<u32> {
    let former = before.former().into_iter().flat_map(Former::listeners);
    let known = before.listeners().iter().chain(after.listeners()).map(|one| one.id);
    let mut listeners: Vec<u32> = known.chain(former).collect();
    listeners.sort_unstable();
    listeners.dedup();
    listeners
}

/// Whether a change of interest may end subscriptions.
fn unsubscribes(before: &Interest, after: &Interest) -> bool {
    !before.is_empty() && before != after
}

/// All ranges of paths that are visited for the notices of a change of interest.
fn visited_ranges(before: &Interest, after: &Interest) -> Vec<PathRange> {
    let changes =
        listeners(before, after).into_iter().filter_map(|id| ListenerChange::of(before, after, id));
    let unsubscribed = unsubscribes(before, after).then(|| before.ranges_beyond(after));
    changes.map(|change| change.ranges()).chain(unsubscribed).flatten().collect()
}

/// What a listener selects; nothing if there is none.
fn listened(interest: &Interest, id: u32) -> Arc<Selections> {
    interest.listener(id).map_or_else(Arc::default, |listener| Arc::clone(&listener.selections))
}
