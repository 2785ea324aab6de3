//! The wills of sessions, each counted as its session's.

use std::sync::Arc;

use super::SessionTable;
use crate::id::SessionId;
use crate::outcome::Rejection;
use crate::session::wills::{PendingWill, Will, WillMark, WillTable};
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;

impl SessionTable {
    #[must_use]
    pub fn wills(&self) -> &WillTable {
        &self.wills
    }

    /// Replaces a session's will; none deletes it.
    pub(crate) fn set_will(&mut self, id: SessionId, will: Option<Will>) -> Result<(), Rejection> {
        let session = self.get(id).ok_or(Rejection::NoSuchSession)?;
        let bytes = will.as_ref().map_or(0, Will::bytes);
        self.check_growth(session, bytes.saturating_sub(session.will_bytes))?;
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
            self.delete_will(id);
        }
        is_due
    }

    pub(crate) fn delete_will(&mut self, id: SessionId) {
        self.wills.set(id, None);
        self.change(id, |session| session.will_bytes = 0);
    }

    /// A session has published a message. If the path is that of its will, the older sessions of its principal with a will
    /// for that path count as former connections of the same device.
    pub(crate) fn overtake_wills(&mut self, writer: SessionId, path: &TopicPath) {
        if self.wills.get(writer).is_none_or(|own| own.will.path != *path) {
            return;
        }
        for id in self.wills.of_device(path, Some(writer)) {
            let former = self.get(id);
            // Nothing is known of a session that has ended, but its will is published within a moment.
            let is_former = former.zip(self.get(writer)).is_none_or(|(former, newer)| {
                former.principal() == newer.principal() && former.opened_at() < newer.opened_at()
            });
            if !is_former {
                continue;
            }
            let connected = former.filter(|it| it.detached_at_ms().is_none());
            if let Some(last_request) = connected.map(|it| it.answered().last()) {
                self.wills.set_mark(id, Some(WillMark::Overtaken { last_request }));
            } else if self.wills.mark(id) == Some(WillMark::Stranded) {
                self.delete_will(id);
            }
        }
    }

    /// A session is about to be detached because its node has failed.
    pub(crate) fn strand_will(&mut self, id: SessionId) {
        let Some(last_request) = self.get(id).map(|it| it.answered().last()) else { return };
        if self.wills.mark(id) == Some(WillMark::Overtaken { last_request }) {
            self.delete_will(id);
        } else if self.wills.get(id).is_some_and(|it| it.will.is_message()) {
            self.wills.set_mark(id, Some(WillMark::Stranded));
        }
    }

    /// Keeps the principal of an ended session with its will. Returns `false` if there is no such will without a principal.
    pub(crate) fn record_will_principal(&mut self, id: SessionId, principal: &str) -> bool {
        self.get(id).is_none() && self.wills.record_principal(id, principal)
    }

    /// Adds a mark of a snapshot; false if the session has no will, or a mark already.
    pub(crate) fn restore_will_mark(&mut self, id: SessionId, mark: WillMark) -> bool {
        let is_legal = self.wills.get(id).is_some() && self.wills.mark(id).is_none();
        if is_legal {
            self.wills.set_mark(id, Some(mark));
        }
        is_legal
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
