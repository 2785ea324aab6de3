//! The memory of a node's readers: one limit for all sessions and both logs.
//!
//! The budget only counts. Each user of memory compares its own share with the limit, and waits or gives way.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// What readers need memory for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReaderMemory {
    /// Former versions of the state, from which initial values are sent.
    HeldStates,
    /// The indexes with which sessions find their missed events.
    Indexes,
    /// The records with which past events are derived from the log.
    Outline,
    /// Past events that were read from disk, and that their readers have not consumed.
    Pages,
    /// Separate state machines that apply the log again.
    Replayers,
    /// The replaced values that a snapshot keeps until it is written.
    Snapshots,
}

/// The limit and the usage of a node's readers; clones share them.
#[derive(Debug, Clone)]
pub struct ReaderBudget(Arc<Accounts>);

#[derive(Debug, Default)]
struct Accounts {
    limit: u64,
    /// The memory that the node has planned for its state.
    state_share: u64,
    state: AtomicU64,
    lent: AtomicU64,
    room: AtomicU64,
    held_states: AtomicU64,
    indexes: AtomicU64,
    outline: AtomicU64,
    pages: AtomicU64,
    replayers: AtomicU64,
    snapshots: AtomicU64,
}

impl ReaderBudget {
    /// For a node that has planned `limit` bytes for its readers, and `state_share` bytes for its state.
    #[must_use]
    pub fn new(limit: u64, state_share: u64) -> Self {
        Self(Arc::new(Accounts {
            limit,
            state_share,
            room: u64::MAX.into(),
            ..Accounts::default()
        }))
    }

    /// The memory that is planned for readers, in bytes.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.0.limit
    }

    /// The limit for readers that keep up. They may borrow what the state leaves of its share, up to one copy of the
    /// state. Otherwise nobody could read a state that is larger than the limit while it is being rewritten.
    #[must_use]
    pub fn ceiling(&self) -> u64 {
        let state = self.state_bytes();
        self.0.limit.saturating_add(self.0.state_share.saturating_sub(state).min(state))
    }

    /// Whether states of this total size fit into the memory that is planned for the state and for readers, as far as
    /// connections have not taken it.
    pub(crate) fn has_room_for_states(&self, bytes: u64) -> bool {
        let planned = self.0.state_share.saturating_add(self.0.limit);
        bytes.saturating_add(self.used())
            <= planned.min(self.state_bytes().saturating_add(self.room()))
    }

    /// The size of the states of all logs, as it was recorded last.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        self.0.state.load(Ordering::Relaxed)
    }

    /// Records the present size of the states of all logs.
    pub fn set_state_bytes(&self, bytes: u64) {
        self.0.state.store(bytes, Ordering::Relaxed);
    }

    /// Records how much of the state's share the connections have taken.
    pub fn set_lent(&self, bytes: u64) {
        self.0.lent.store(bytes, Ordering::Relaxed);
    }

    /// The capacity that a log has to report in place of the `recorded` one, given its planned capacity and the size of its state.
    /// Small changes are left out, because each report is a log entry.
    pub(crate) fn capacity_due(
        &self,
        planned: u64,
        state_bytes: u64,
        recorded: Option<u64>,
    ) -> Option<u64> {
        let lent = self.0.lent.load(Ordering::Relaxed);
        let of_other_log = self.state_bytes().saturating_sub(state_bytes);
        let unused = self.0.state_share.saturating_sub(planned).saturating_sub(of_other_log);
        // Neither connections nor the other log may turn a state that has room into a full one.
        let least = (state_bytes + state_bytes / 4).min(recorded.unwrap_or(planned)).min(planned);
        let capacity = planned.saturating_sub(lent.saturating_sub(unused)).max(least);
        let step = if capacity == planned { 0 } else { capacity / 64 };
        recorded.is_none_or(|it| it.abs_diff(capacity) > step).then_some(capacity)
    }

    /// The memory that the connections leave to readers. Only held states give way to it, because their readers lose no events.
    #[must_use]
    pub fn room(&self) -> u64 {
        self.0.room.load(Ordering::Relaxed)
    }

    /// Records the present [room](Self::room).
    pub fn set_room(&self, bytes: u64) {
        self.0.room.store(bytes, Ordering::Relaxed);
    }

    /// All memory that is counted, in bytes.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used_for_past().saturating_add(self.used_for(ReaderMemory::HeldStates))
    }

    /// The memory that readers of the past take, in bytes.
    #[must_use]
    pub fn used_for_past(&self) -> u64 {
        use ReaderMemory::{Indexes, Outline, Pages, Replayers, Snapshots};
        let purposes = [Indexes, Outline, Pages, Replayers, Snapshots];
        purposes.into_iter().map(|purpose| self.used_for(purpose)).fold(0, u64::saturating_add)
    }

    /// The memory that is counted for one purpose, in bytes.
    #[must_use]
    pub fn used_for(&self, purpose: ReaderMemory) -> u64 {
        self.account(purpose).load(Ordering::Relaxed)
    }

    /// Counts memory until the result is dropped.
    #[must_use]
    pub fn charge(&self, purpose: ReaderMemory, bytes: u64) -> Charge {
        self.account(purpose).fetch_add(bytes, Ordering::Relaxed);
        Charge { budget: self.clone(), purpose, bytes }
    }

    /// The limit of outlines, and that of pages. Half of the budget thus remains for states.
    pub(super) fn quarter(&self) -> u64 {
        self.0.limit / 4
    }

    /// The largest that all replayers may be. Held states are not subtracted, since they give way.
    pub(super) fn room_for_replayers(&self) -> u64 {
        let others = self.used_for_past().saturating_sub(self.used_for(ReaderMemory::Replayers));
        self.ceiling().saturating_sub(others)
    }

    fn account(&self, purpose: ReaderMemory) -> &AtomicU64 {
        match purpose {
            ReaderMemory::HeldStates => &self.0.held_states,
            ReaderMemory::Indexes => &self.0.indexes,
            ReaderMemory::Outline => &self.0.outline,
            ReaderMemory::Pages => &self.0.pages,
            ReaderMemory::Replayers => &self.0.replayers,
            ReaderMemory::Snapshots => &self.0.snapshots,
        }
    }
}

/// No limit.
impl Default for ReaderBudget {
    fn default() -> Self {
        Self::new(u64::MAX, 0)
    }
}

/// Memory that is counted in a budget while this lives.
#[derive(Debug)]
pub struct Charge {
    budget: ReaderBudget,
    purpose: ReaderMemory,
    bytes: u64,
}

impl Charge {
    /// Counts so many bytes from now on.
    pub fn set(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        // The addition wraps around where the amount falls.
        self.budget.account(self.purpose).fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }

    /// The budget that counts it.
    #[must_use]
    pub fn budget(&self) -> &ReaderBudget {
        &self.budget
    }

    /// What others use for the same purpose, in bytes.
    pub(super) fn of_others(&self) -> u64 {
        self.budget.used_for(self.purpose).saturating_sub(self.bytes)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn charges_count_while_they_live() {
        let budget = ReaderBudget::new(1_000, 0);
        let mut held = budget.charge(ReaderMemory::HeldStates, 300);
        let page = budget.charge(ReaderMemory::Pages, 50);
        assert_eq!((budget.used(), budget.room_for_replayers()), (350, 950));
        held.set(100);
        drop(page);
        assert_eq!((budget.used(), budget.used_for_past()), (100, 0));
    }

    #[test]
    fn readers_borrow_what_the_state_leaves_up_to_one_copy() {
        let budget = ReaderBudget::new(100, 1_000);
        for (state, ceiling) in [(0, 100), (300, 400), (800, 300), (2_000, 100)] {
            budget.set_state_bytes(state);
            assert_eq!(budget.ceiling(), ceiling, "{state}");
        }
    }

    #[test]
    fn connections_lower_the_capacity_of_each_log() {
        let budget = ReaderBudget::new(100, 1_000);
        budget.set_state_bytes(300);
        let due = |lent, planned, state, recorded| {
            budget.set_lent(lent);
            budget.capacity_due(planned, state, Some(recorded))
        };
        assert_eq!([0, 5, 600].map(|lent| due(lent, 1_000, 300, 1_000)), [None, None, Some(400)]);
        assert_eq!(due(0, 1_000, 300, 999), Some(1_000));
        assert_eq!([250, 50].map(|state| due(600, 500, state, 500)), [Some(350), Some(150)]);
        assert_eq!([500, 260].map(|recorded| due(700, 500, 240, recorded)), [Some(300), None]);
    }

    #[test]
    fn a_second_state_does_not_fit_into_memory_that_connections_have_taken() {
        let budget = ReaderBudget::new(64, 170);
        budget.set_state_bytes(100);
        assert!(budget.has_room_for_states(200));
        budget.set_room(30);
        assert!(!budget.has_room_for_states(200));
    }
}
