//! The wills of sessions, each counted as its session's.

use std::sync::Arc;

use super::SessionTable;
use crate::id::SessionId;
use crate::outcome::Rejection;
use crate::session::wills::{PendingWill, Will, WillTable};
use crate::topic::info::TopicInfo;

impl SessionTable {
    #[must_use]
    pub fn wills(&self) -> &WillTable {
        &self.wills
    }

    /// Replaces a session's will; none deletes it.
    pub(crate) fn set_will(&mut self, id: SessionId, will: Option<Will>) -> Result<(), Rejection> {
        let session = self.get(id).ok_or(Rejection::NoSuchSession)?;
        let bytes = will.as_ref().map_or(0, Will::bytes);
        if bytes > session.will_bytes && !self.may_grow(session, bytes - session.will_bytes) {
            return Err(Rejection::TooMany);
        }
        let state = Some(session.state);
        self.change(id, |session| session.will_bytes = bytes);
        self.wills.set(id, will.map(|will| PendingWill::of(Arc::new(will), state)));
        Ok(())
    }

    /// Deletes a session's will if it is this one and due at this log time; false if not.
    pub(crate) fn take_due_will(&mut self, id: SessionId, will: &Will, log_time_ms: u64) -> bool {
        let pending = self.wills.get(id);
        let is_due = pending.is_some_and(|pending| {
            *pending.will == *will && pending.due_ms.is_some_and(|due| due <= log_time_ms)
        });
        if is_due {
            self.wills.set(id, None);
            self.change(id, |session| session.will_bytes = 0);
        }
        is_due
    }

    /// Deletes the wills of ended sessions for a topic that has been removed. Messages are for a name, so they stay, unless
    /// the right to publish them may have been that of the topic's owner.
    pub(crate) fn withdraw_wills_for(&mut self, topic: &TopicInfo) {
        let has_owner = topic.specification.owner().is_some();
        for session in self.wills.due_at_once(&topic.path) {
            let is_message = self.wills.get(session).is_some_and(|it| it.will.is_message());
            if self.get(session).is_none() && (has_owner || !is_message) {
                self.wills.set(session, None);
            }
        }
    }

    /// Adds a will of a snapshot; false if there is one, or it can never be due.
    pub(crate) fn restore_will(&mut self, id: SessionId, will: PendingWill) -> bool {
        let is_legal =
            self.wills.get(id).is_none() && (will.due_ms.is_some() || self.get(id).is_some());
        if is_legal {
            let bytes = will.will.bytes();
            self.change(id, |session| session.will_bytes = bytes);
            self.wills.set(id, Some(will));
        }
        is_legal
    }
}
