//! The state of a log state: the machine, what it has applied, and its hash after each recent entry.
//!
//! The lock is held for one entry at a time and for O(1) clones; readers work on their clone. An entry that may be slow
//! is applied to a clone too, in turns, so that health probes and Raft are answered between its commands.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::log_state::replay::start_time::ReplayBacklog;
use crate::log_state::shrinkage::{Peak, StateSize};
use quorate_domain::command::entry::Payload;
use quorate_domain::id::NodeId;
use quorate_domain::machine::{Applied, Machine};
use quorate_domain::session::table::SessionTable;
use quorate_runtime::clock::Clock;

/// Entries whose state hash is remembered.
pub(crate) const HASHES_KEPT: usize = 4_096;
/// The hash after each entry whose number is a multiple of this is remembered for longer: a large
/// state is compared some time after it was taken.
pub(crate) const LANDMARK_EVERY: u64 = 1_024;
/// How many of those are remembered.
const LANDMARKS_KEPT: usize = 4_096;

/// How long the thread applies commands before it yields to other tasks. The command in progress is finished first.
const TURN: Duration = Duration::from_millis(5);

/// Place of an entry in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryId {
    /// Of the leader that proposed it.
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// A shared handle to the applied state.
#[derive(Debug, Clone, Default)]
pub(crate) struct AppliedState {
    state: Arc<Mutex<State>>,
    /// Held while a snapshot of the state is written.
    pub(super) snapshot_turn: Arc<tokio::sync::Mutex<()>>,
}

/// What has been applied.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) machine: Machine,
    pub(crate) last: Option<EntryId>,
    /// What the source of the log keeps with the state and its snapshots, opaque here: for consensus
    /// the voters.
    pub(crate) meta: Bytes,
    /// Number of times that a wrong machine was replaced.
    pub(crate) resyncs: u64,
    /// Members whose removal was applied in this run without an operator's request. The machine does not record who asked.
    pub(crate) removed_unasked: Vec<NodeId>,
    /// What a start would apply again.
    pub(super) backlog: ReplayBacklog,
    hashes: Hashes,
    pub(super) peak: Peak,
    /// The entry that an operator wants a snapshot to include.
    pub(super) requested_snapshot: Option<u64>,
    /// A clone of the machine that readers share until the state may change.
    shared: Option<Arc<Machine>>,
    /// The sessions of a recent state, to which a reader has a weak pointer.
    held_sessions: Option<Arc<SessionTable>>,
}

/// The time for which the thread has applied commands without yielding. No result depends on it.
#[derive(Debug)]
pub(crate) struct Turn {
    began: Instant,
    length: Duration,
}

/// The result of applying an entry to a clone of the state.
#[derive(Debug)]
pub(super) struct Prepared {
    /// [`State::last`] and [`State::resyncs`] when the clone was taken.
    basis: (Option<EntryId>, u64),
    machine: Machine,
    applied: Applied,
}

impl Turn {
    pub(crate) fn begin() -> Self {
        Self { began: Clock::system().now(), length: TURN }
    }

    /// Lets other tasks run if the turn is over, and begins the next.
    pub(crate) async fn yield_if_over(&mut self) {
        if Clock::system().since(self.began) >= self.length {
            tokio::task::yield_now().await;
            self.began = Clock::system().now();
        }
    }
}

impl State {
    /// Replaces the machine by the prepared one, and returns the entry's results. None: the state was replaced meanwhile, and
    /// the entry has to be applied again.
    pub(super) fn adopt(&mut self, prepared: Prepared) -> Option<Applied> {
        (prepared.basis == (self.last, self.resyncs)).then(|| {
            self.machine = prepared.machine;
            prepared.applied
        })
    }

    /// Records that the entry `id` has been applied to the machine.
    pub(crate) fn applied(&mut self, id: EntryId) {
        self.hashes.push(id.index, self.machine.hash());
        self.peak.record(self.machine.state_bytes());
        self.last = Some(id);
    }

    /// Notes that a snapshot is to include `entry`.
    pub(super) fn request_snapshot(&mut self, entry: u64) {
        self.requested_snapshot = self.requested_snapshot.max(Some(entry));
    }

    /// Replaces a wrong machine by one that has applied the same entries.
    pub(crate) fn resync(&mut self, machine: Machine) {
        self.hashes = Hashes::default();
        self.hashes.push(machine.applied(), machine.hash());
        self.set_machine(machine);
        self.resyncs += 1;
    }

    /// Replaces the machine by one that shares no memory with it.
    pub(super) fn set_machine(&mut self, machine: Machine) {
        self.held_sessions = None;
        self.machine = machine;
    }

    /// Replaces everything by the content of a snapshot.
    pub(crate) fn replace(&mut self, machine: Machine, last: EntryId, meta: Bytes) {
        self.hashes = Hashes::default();
        self.hashes.push(last.index, machine.hash());
        self.peak = Peak::of(machine.state_bytes());
        self.set_machine(machine);
        self.last = Some(last);
        self.meta = meta;
    }
}

impl AppliedState {
    /// The state, locked for one entry or one clone.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock_to_read();
        // The caller may change the machine, which would copy every part that a clone still holds.
        state.shared = None;
        state
    }

    /// The state, locked for a caller that does not change the machine.
    fn lock_to_read(&self) -> MutexGuard<'_, State> {
        // Apply catches panics of the machine and stops the node; a reader could at most see the
        // state before or within that entry, and nothing is served any more.
        self.state.lock()
    }

    /// Applies the next entry to a clone, in turns and without the lock, if it may be slow. Otherwise the result is none, as it
    /// is after a fault, which the caller meets again when it applies the entry itself.
    pub(super) async fn prepare(
        &self,
        index: u64,
        payload: &Bytes,
        turn: &mut Turn,
    ) -> Option<Prepared> {
        let (basis, machine) = {
            let state = self.lock();
            let is_slow = state.machine.may_be_slow(payload);
            is_slow.then(|| ((state.last, state.resyncs), state.machine.clone()))?
        };
        let began = Clock::system().now();
        let payload = Payload::decode(payload.clone()).ok()?;
        // Boxed, so that the futures of the callers stay small.
        let mut steps = Box::new(machine.steps(index, &payload));
        while catch_unwind(AssertUnwindSafe(|| steps.advance())).ok()? {
            turn.yield_if_over().await;
        }
        let (machine, applied) = steps.finish();
        self.lock().backlog.record(Clock::system().since(began), 0);
        Some(Prepared { basis, machine, applied })
    }

    /// An O(1) clone of the newest applied state.
    pub(crate) fn view(&self) -> Machine {
        self.lock_to_read().machine.clone()
    }

    /// The newest applied state. All callers get the same clone until the state changes.
    pub(crate) fn shared_view(&self) -> Arc<Machine> {
        let mut state = self.lock_to_read();
        let State { machine, shared, .. } = &mut *state;
        Arc::clone(shared.get_or_insert_with(|| Arc::new(machine.clone())))
    }

    pub(crate) fn hold_sessions(&self) -> Weak<SessionTable> {
        let mut state = self.lock_to_read();
        let sessions = Arc::new(state.machine.sessions().clone());
        let held = Arc::downgrade(&sessions);
        let former = state.held_sessions.replace(sessions);
        // What only the former sessions hold is freed without the lock.
        drop(state);
        drop(former);
        held
    }

    /// The newest applied entry.
    pub(crate) fn last(&self) -> Option<EntryId> {
        self.lock_to_read().last
    }

    /// The memory of the state, now and at its peak since the newest snapshot.
    pub(super) fn size(&self) -> StateSize {
        let state = self.lock_to_read();
        StateSize { now: state.machine.state_bytes(), peak: state.peak.bytes() }
    }

    /// The state hash after `entry`, if it is among the newest [`HASHES_KEPT`], or a multiple of
    /// [`LANDMARK_EVERY`] among the newest few thousand.
    pub(crate) fn hash_at(&self, entry: u64) -> Option<u64> {
        self.lock_to_read().hashes.at(entry)
    }
}

/// The hash after each of the newest entries.
#[derive(Debug, Default)]
struct Hashes {
    /// Entry of the first hash.
    first: u64,
    hashes: VecDeque<u64>,
    /// By multiple of [`LANDMARK_EVERY`].
    landmarks: BTreeMap<u64, u64>,
}

impl Hashes {
    fn push(&mut self, entry: u64, hash: u64) {
        if self.first + self.hashes.len() as u64 != entry {
            self.hashes.clear();
            self.first = entry;
        }
        self.hashes.push_back(hash);
        if self.hashes.len() > HASHES_KEPT {
            self.hashes.pop_front();
            self.first += 1;
        }
        if entry.is_multiple_of(LANDMARK_EVERY) {
            self.landmarks.insert(entry, hash);
            if self.landmarks.len() > LANDMARKS_KEPT {
                self.landmarks.pop_first();
            }
        }
    }

    fn at(&self, entry: u64) -> Option<u64> {
        let place = entry.checked_sub(self.first);
        let recent = place.and_then(|place| self.hashes.get(usize::try_from(place).ok()?));
        recent.or_else(|| self.landmarks.get(&entry)).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use super::*;
    use quorate_domain::command::entry::Proposal;
    use quorate_domain::command::{AddMember, Command};
    use quorate_domain::id::Origin;

    #[test]
    fn the_newest_hashes_are_kept_by_entry() {
        let mut hashes = Hashes::default();
        for entry in 10..10 + HASHES_KEPT as u64 + 5 {
            hashes.push(entry, entry * 3);
        }
        assert_eq!(hashes.at(14), None);
        assert_eq!(hashes.at(15), Some(45));
        let newest = 10 + HASHES_KEPT as u64 + 4;
        assert_eq!(hashes.at(newest), Some(newest * 3));
        assert_eq!(hashes.at(newest + 1), None);
        hashes.push(99_999, 1);
        assert_eq!((hashes.at(newest), hashes.at(99_999)), (None, Some(1)));
    }

    #[test]
    fn those_of_landmarks_are_kept_for_longer_and_not_forever() {
        let mut hashes = Hashes::default();
        let end = (LANDMARKS_KEPT as u64 + 3) * LANDMARK_EVERY;
        for entry in 0..end {
            hashes.push(entry, entry * 3);
        }
        let oldest = 3 * LANDMARK_EVERY;
        assert_eq!(hashes.at(oldest), Some(oldest * 3));
        assert_eq!((hashes.at(oldest + 1), hashes.at(oldest - LANDMARK_EVERY)), (None, None));
        assert_eq!(hashes.landmarks.len(), LANDMARKS_KEPT);
    }

    #[test]
    fn readers_share_one_view_until_the_state_changes() {
        let state = AppliedState::default();
        let first = state.shared_view();
        assert_eq!((state.view().applied(), state.last()), (0, None));
        assert!(Arc::ptr_eq(&first, &state.shared_view()));
        state.lock().machine.apply(1, &Payload::default());
        assert_eq!(Arc::strong_count(&first), 1, "the former state is not kept");
        assert_eq!((first.applied(), state.shared_view().applied()), (0, 1));
        state.lock().resync(Machine::new());
        assert_eq!(state.shared_view().applied(), 0);
    }

    #[test]
    fn held_sessions_do_not_outlast_their_state() {
        let state = AppliedState::default();
        let (first, second) = (state.hold_sessions(), state.hold_sessions());
        state.lock().machine.apply(1, &Payload::default());
        assert_eq!((first.strong_count(), second.strong_count()), (0, 1));
        state.lock().replace(Machine::new(), EntryId { term: 1, index: 9 }, Bytes::new());
        assert_eq!(second.strong_count(), 0);
    }

    #[tokio::test]
    async fn other_tasks_see_the_former_state_between_the_commands_of_a_slow_entry() {
        let add = |nonce: u64| {
            let add = AddMember { name: format!("n{nonce}"), nonce, replica: false };
            Proposal { origin: Origin::default(), command: Command::AddMember(add).encode() }
        };
        let payload = Payload { proposals: (1..=3).map(add).collect(), ..Payload::default() };
        let (state, bytes) = (AppliedState::default(), payload.encode());
        let mut turn = Turn { length: Duration::ZERO, ..Turn::begin() };
        let mut pauses = 0;
        let prepared = {
            let mut preparing = std::pin::pin!(state.prepare(1, &bytes, &mut turn));
            loop {
                match futures::poll!(&mut preparing) {
                    Poll::Ready(prepared) => break prepared.unwrap(),
                    Poll::Pending => pauses += 1,
                }
                assert_eq!(state.view().applied(), 0);
            }
        };
        assert_eq!(pauses, 3);

        let stale = state.prepare(1, &bytes, &mut turn).await.unwrap();
        let mut whole = Machine::new();
        assert_eq!(state.lock().adopt(prepared), Some(whole.apply(1, &payload)));
        assert_eq!(state.view().hash(), whole.hash());
        state.lock().resync(Machine::new());
        assert_eq!(state.lock().adopt(stale), None);
    }
}
