//! The state of a log state: the machine, what it has applied, and its hash after each recent entry.
//!
//! The lock is held for one entry at a time and for O(1) clones; readers work on their clone.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use crate::log_state::shrinkage::{Peak, StateSize};
use quorate_domain::id::NodeId;
use quorate_domain::machine::Machine;

/// Entries whose state hash is remembered.
pub(crate) const HASHES_KEPT: usize = 4_096;
/// The hash after each entry whose number is a multiple of this is remembered for longer: a large
/// state is compared some time after it was taken.
pub(crate) const LANDMARK_EVERY: u64 = 1_024;
/// How many of those are remembered.
const LANDMARKS_KEPT: usize = 4_096;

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
    hashes: Hashes,
    pub(super) peak: Peak,
    /// The entry that an operator wants a snapshot to include.
    pub(super) requested_snapshot: Option<u64>,
}

impl State {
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
        self.machine = machine;
        self.resyncs += 1;
    }

    /// Replaces everything by the content of a snapshot.
    pub(crate) fn replace(&mut self, machine: Machine, last: EntryId, meta: Bytes) {
        self.hashes = Hashes::default();
        self.hashes.push(last.index, machine.hash());
        self.peak = Peak::of(machine.state_bytes());
        self.machine = machine;
        self.last = Some(last);
        self.meta = meta;
    }
}

impl AppliedState {
    /// The state, locked for one entry or one clone.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        // Apply catches panics of the machine and stops the node; a reader could at most see the
        // state before or within that entry, and nothing is served any more.
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// An O(1) clone of the newest applied state.
    pub(crate) fn view(&self) -> Machine {
        self.lock().machine.clone()
    }

    /// The newest applied entry.
    pub(crate) fn last(&self) -> Option<EntryId> {
        self.lock().last
    }

    /// The memory of the state, now and at its peak since the newest snapshot.
    pub(super) fn size(&self) -> StateSize {
        let state = self.lock();
        StateSize { now: state.machine.state_bytes(), peak: state.peak.bytes() }
    }

    /// The state hash after `entry`, if it is among the newest [`HASHES_KEPT`], or a multiple of
    /// [`LANDMARK_EVERY`] among the newest few thousand.
    pub(crate) fn hash_at(&self, entry: u64) -> Option<u64> {
        self.lock().hashes.at(entry)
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
    use super::*;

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
}
