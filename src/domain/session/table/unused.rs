//! Sessions that have ended before their client used them.
//!
//! A node proposes an opening again until it has applied the answer. While it is cut off, the session may be opened and
//! expire; the second copy must not open it anew.

use imbl::OrdSet;

use super::SessionTable;
use crate::hash::{ItemKind, ItemSum, item};
use crate::id::SessionId;
use crate::limits::UNUSED_SESSIONS_MAX;

/// The newest of these sessions, each with the entry that opened it.
#[derive(Debug, Clone, Default)]
pub(super) struct UnusedSessions {
    ended: OrdSet<(u64, SessionId)>,
    sum: ItemSum,
}

impl UnusedSessions {
    fn item(&(opened, session): &(u64, SessionId)) -> u64 {
        item(ItemKind::UnusedSession, [session.0, opened])
    }

    fn insert(&mut self, ended: (u64, SessionId)) {
        if self.ended.insert(ended).is_none() {
            self.sum.add(Self::item(&ended));
        }
        if self.ended.len() > UNUSED_SESSIONS_MAX
            && let Some(oldest) = self.ended.remove_min()
        {
            self.sum.remove(Self::item(&oldest));
        }
    }

    pub(super) fn hash(&self) -> u64 {
        self.sum.value()
    }

    pub(super) fn recomputed_hash(&self) -> u64 {
        self.ended.iter().map(Self::item).collect::<ItemSum>().value()
    }
}

impl SessionTable {
    /// The sessions that have ended unused, by the entry that opened them.
    pub(crate) fn unused(&self) -> impl Iterator<Item = (u64, SessionId)> {
        self.unused.ended.iter().copied()
    }

    /// Whether this session was opened after the entry `seen`, and has ended unused.
    pub(crate) fn has_ended_unused(&self, id: SessionId, seen: u64) -> bool {
        self.unused.ended.range((seen, SessionId(0))..).any(|(_, ended)| *ended == id)
    }

    /// Records a session that is about to end, unless it has sent a command or moved: its node had the answer then.
    pub(crate) fn remember_if_unused(&mut self, id: SessionId) {
        let unused = self.get(id).filter(|one| one.epoch() == 1 && one.answered().last() == 0);
        if let Some(opened) = unused.map(|session| session.opened_at().entry()) {
            self.unused.insert((opened, id));
        }
    }

    /// Adds one from a snapshot; false if it is out of order, or one too many.
    pub(crate) fn restore_unused(&mut self, opened: u64, id: SessionId) -> bool {
        let ended = &self.unused.ended;
        let fits = ended.len() < UNUSED_SESSIONS_MAX && ended.get_max() < Some(&(opened, id));
        if fits {
            self.unused.insert((opened, id));
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_that_were_opened_last_are_kept() {
        let mut sessions = SessionTable::default();
        let count = UNUSED_SESSIONS_MAX as u64 + 1;
        for opened in (1..=count).rev() {
            sessions.unused.insert((opened, SessionId(opened)));
        }
        assert_eq!(sessions.unused().count(), UNUSED_SESSIONS_MAX);
        assert!(!sessions.has_ended_unused(SessionId(1), 0));
        assert!(sessions.has_ended_unused(SessionId(2), 0));
        assert_eq!(sessions.unused.hash(), sessions.unused.recomputed_hash());
        assert!(!sessions.restore_unused(count + 1, SessionId(1)));
    }
}
