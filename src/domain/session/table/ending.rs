//! The work of detaching and ending sessions, by which a command that does so for many of them is limited.
//!
//! All figures are in the units of [`Work`]. A full page of sessions that each have a small will, a few locks and some dozens
//! of selections fits into one command.

use std::sync::Arc;

use super::SessionTable;
use super::ended_members::LEAVING_MAX;
use super::messaging::is_member;
use crate::id::SessionId;
use crate::session::locks::Holder;
use crate::session::state::SessionState;
use crate::work::Work;

/// Changing the state of a session, with its event and the indexes of its will.
const SESSION_WORK: usize = 6_000;
/// Leaving a lock, without its name.
const PLACE_WORK: usize = 3_000;
/// Comparing and hashing a byte of that name.
const NAME_BYTE_WORK: usize = 4;
/// Skipping an absent session that waits for a lock.
const WAITER_WORK: usize = 200;
/// Bytes of a will that are hashed for one unit.
const WILL_BYTES_PER_WORK: usize = 2;
/// Estimated memory of selections and listeners that is freed for one unit, in bytes.
const FREED_BYTES_PER_WORK: usize = 4;
const ANSWER_WORK: usize = 30;
const HANDLER_WORK: usize = 3_000;
/// Leaving a group of shared subscriptions, without the next and one unit for each of its members.
const MEMBER_WORK: usize = 10_000;
/// Changing a node in the counts of overlapping groups.
const COUNT_WORK: usize = 2_500;
/// Finding out whether a group that is left later has another member.
const LATER_MEMBER_WORK: usize = 1_500;

/// The work that is left to a command for a page of sessions.
#[derive(Debug)]
pub(crate) struct PageWork {
    work: Work,
    has_begun: bool,
}

impl PageWork {
    pub(crate) fn new(work: Work) -> Self {
        Self { work, has_begun: false }
    }

    /// Whether the next session is part of the page. The first always is, so that every command makes progress.
    pub(crate) fn admits(&mut self, work: impl FnOnce() -> usize) -> bool {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        self.work.spend_or_end(work) || is_first
    }
}

impl SessionTable {
    /// The most work of detaching a session, or of taking its will and its locks from it.
    pub(crate) fn detaching_work(&self, id: SessionId) -> usize {
        let Some(session) = self.get(id) else { return 0 };
        let is_absent = |waiter: &&Holder| {
            self.get(waiter.session).is_none_or(|it| it.state != SessionState::Active)
        };
        let of_lock = |name: &Arc<str>| {
            let held = self.locks.get(name).filter(|lock| lock.holder.session == id);
            let absent = held.map_or(0, |lock| lock.waiting.values().take_while(is_absent).count());
            PLACE_WORK + name.len() * NAME_BYTE_WORK + absent * WAITER_WORK
        };
        let locks: usize = self.locks.of_session(id).map(of_lock).sum();
        SESSION_WORK + session.will_bytes / WILL_BYTES_PER_WORK + locks
    }

    /// The most work of ending a session.
    pub(crate) fn ending_work(&self, id: SessionId) -> usize {
        let Some(session) = self.get(id) else { return 0 };
        let freed = session.interests.bytes().saturating_sub(session.selections().compiled_bytes());
        self.detaching_work(id)
            + freed / FREED_BYTES_PER_WORK
            + session.answered().len() * ANSWER_WORK
            + self.handlers.of_session(id).count() * HANDLER_WORK
            + self.leaving_work(id)
    }

    fn leaving_work(&self, id: SessionId) -> usize {
        let Some(messaging) = self.messaging(id) else { return 0 };
        let members = || messaging.subscriptions().filter(|(_, it)| is_member(it));
        match members().count() {
            count if count > LEAVING_MAX => count * LATER_MEMBER_WORK,
            _ => members()
                .map(|(name, it)| {
                    let sharing = &self.messaging.sharing;
                    let nodes = sharing.nodes_left(self.principal(id), name, &it.selector);
                    let group = self.shares().members_of(name, &it.selector);
                    MEMBER_WORK + nodes * COUNT_WORK + group.len()
                })
                .sum(),
        }
    }
}
