//! The locks that sessions hold or wait for, each place counted as its session's.

use std::sync::Arc;

use super::SessionTable;
use crate::id::{Index, SessionId};
use crate::limits::Limit;
use crate::outcome::Rejection;
use crate::session::locks::{self, AUTHENTICATOR, Holder, Lock, LockScope, LockTable};
use crate::session::state::SessionState;

impl SessionTable {
    /// The locks of the sessions.
    #[must_use]
    pub fn locks(&self) -> &LockTable {
        &self.locks
    }

    /// Gives a lock to a session at `index`, or lets it wait for it if it wants to. A session that holds the
    /// lock or waits for it already keeps its place. One whose client is gone gets no place that ends with the
    /// connection.
    pub(crate) fn acquire_lock(
        &mut self,
        name: &str,
        holder: Holder,
        wait: bool,
        index: Index,
    ) -> Result<(), Rejection> {
        let session = self.get(holder.session).ok_or(Rejection::NoSuchSession)?;
        if self.locks.overlapping_writer(name).is_some() {
            return Err(Rejection::OverlappingWriter);
        }
        let lock = self.locks.get(name);
        let is_free = lock.is_none_or(|lock| lock.holder.session == holder.session);
        let is_lost =
            holder.scope == LockScope::Connection && session.state() != SessionState::Active;
        if is_lost || !is_free && !wait {
            return Ok(());
        }
        if self.locks.place_of(holder.session, name).is_none() {
            Limit::Locks.check(self.locks.of_session(holder.session).count() + 1)?;
            Limit::LockWaiters.check(lock.map_or(0, |lock| lock.waiting.len() + 1))?;
            let bytes = locks::place_bytes(name);
            self.check_growth(session, bytes)?;
            self.change(holder.session, |session| session.lock_bytes += bytes);
        }
        self.locks.request(name, holder, index);
        Ok(())
    }

    /// A session gives up a lock, or its place among those that wait for it. None: it has neither. Otherwise
    /// the session that waited and gets the lock at `index`, if there is one.
    ///
    /// With `passes_over`, those whose clients are gone are passed over and keep their places, unless all are gone.
    pub(crate) fn release_lock(
        &mut self,
        name: &str,
        session: SessionId,
        index: Index,
        passes_over: bool,
    ) -> Option<Option<SessionId>> {
        self.locks.place_of(session, name)?;
        let own: Arc<str> = name.into();
        let Self { locks, by_id, .. } = self;
        let is_there = |session: SessionId| {
            let session = by_id.get(&session);
            !passes_over || session.is_some_and(|session| session.state == SessionState::Active)
        };
        let next = locks.release(&own, session, index, is_there);
        self.change(session, |session| session.lock_bytes -= locks::place_bytes(name));
        Some(next)
    }

    /// Whether others may wait for this session's client: it answers requests, decides on credentials, gets a lock next,
    /// or holds one that passes to a waiting session when its connection ends.
    #[must_use]
    pub fn is_awaited(&self, id: SessionId) -> bool {
        let is_awaited = |name: &Arc<str>| {
            let delays_others = |lock: &Lock| {
                lock.holder.session != id
                    || lock.holder.scope == LockScope::Connection && !lock.waiting.is_empty()
            };
            name.starts_with(AUTHENTICATOR) || self.locks.get(name).is_some_and(delays_others)
        };
        self.handlers.of_session(id).next().is_some() || self.locks.of_session(id).any(is_awaited)
    }

    /// Whether this session has a handler or a lock, and may therefore be [awaited](Self::is_awaited) at any moment.
    #[must_use]
    pub fn may_be_awaited(&self, id: SessionId) -> bool {
        self.get(id).is_some_and(|it| it.handler_bytes + it.lock_bytes > 0)
    }

    /// Whether others notice when this session's client is disconnected: it has a handler or a will, or holds or waits
    /// for a lock.
    #[must_use]
    pub fn is_depended_on(&self, id: SessionId) -> bool {
        self.get(id).is_some_and(|it| it.handler_bytes + it.will_bytes + it.lock_bytes > 0)
    }

    /// Sets the [lead](LockTable::lead) of the sequences that locks get from now on.
    pub(crate) fn set_lock_lead(&mut self, entries: u64) {
        self.locks.set_lead(entries);
    }

    /// Adds a lock of a snapshot; false if it cannot be.
    pub(crate) fn restore_lock(&mut self, name: &str, lock: Lock) -> bool {
        for holder in std::iter::once(&lock.holder).chain(lock.waiting.values()) {
            if self.get(holder.session).is_none() {
                return false;
            }
            self.change(holder.session, |session| session.lock_bytes += locks::place_bytes(name));
        }
        self.locks.restore(name, lock)
    }
}
