//! The resources that sessions use, and whether they may use more.

use std::fmt::Debug;
use std::sync::Arc;

use super::SessionTable;
use crate::id::SessionId;
use crate::limits::{self, Demand, Exceeded, Limit};
use crate::outcome::Rejection;
use crate::session::record::{Session, Usage};

/// The fixed limits of the feature levels at which the limits of sessions do not follow the memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// All together.
    pub(crate) all: Usage,
    /// Those of one principal.
    pub(crate) principal: Usage,
    /// Set before each command, by its feature level. It is no part of the state.
    pub(crate) are_lifted: bool,
}

/// Gives some principals lower limits than the usual ones.
pub(crate) trait Shares: Debug + Send + Sync {
    /// The limits of a principal, while all sessions together have `used` so much.
    fn bounds_of(&self, principal: &str, used: Usage, bounds: Bounds) -> Usage;
}

impl SessionTable {
    /// Whether more than half of any limit for all sessions is used.
    pub(crate) fn is_crowded(&self) -> bool {
        let (used, all) = (self.usage, self.bounds.all);
        used.bytes > all.bytes / 2
            || used.detached > all.detached / 2
            || used.answers_bytes > all.answers_bytes / 2
    }

    /// Says whether only the memory limits the sessions during the next command.
    pub(crate) fn set_follows_memory(&mut self, follows_memory: bool) {
        self.bounds.are_lifted = follows_memory;
    }

    /// Says who has only a small share during the next command. It is no part of the state.
    pub(crate) fn set_shares(&mut self, shares: Option<Arc<dyn Shares>>) {
        self.shares = shares;
    }

    /// The limits of a principal.
    fn bounds_of(&self, principal: &str) -> Usage {
        match &self.shares {
            Some(shares) => shares.bounds_of(principal, self.usage, self.bounds),
            None => self.bounds.principal,
        }
    }

    /// The resources that all sessions use.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.usage
    }

    /// The principals that have sessions; the empty text is that of anonymous ones.
    pub fn principals(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_principal.keys()
    }

    /// The resources that the sessions of a principal use; the empty principal is the anonymous
    /// one.
    #[must_use]
    pub fn usage_of(&self, principal: &str) -> Usage {
        self.by_principal.get(principal).copied().unwrap_or_default()
    }

    /// Whether this session may be opened. Detached sessions are never ended to admit a new one.
    pub(crate) fn check_opening(&self, session: &Session) -> Result<(), Exceeded> {
        let own = self.usage_of(session.principal());
        // A client at its limit can still replace its own session.
        let replaced = session.client().filter(|_| self.allowance.is_some());
        let replaced = replaced.and_then(|client| self.of_client(client, session.principal()));
        if replaced.is_none() {
            self.check_session_count(own)?;
        }
        if session.reconnect_timeout_ms() > 0 && !self.bounds.are_lifted {
            let most = self.bounds_of(session.principal());
            Limit::FixedSessions.check_at(own.detached + 1, most.detached as u64)?;
            Limit::FixedSessions.check_at(own.answers_bytes + 1, most.answers_bytes as u64)?;
            let check = |of: fn(Usage) -> usize| {
                let demand = Demand { total: of(self.usage) as u64 + 1, own: of(own) as u64 + 1 };
                self.check_pool(Limit::FixedSessions, of(self.bounds.all) as u64, demand)
            };
            check(|it| it.detached)?;
            check(|it| it.answers_bytes)?;
        }
        let bytes = session.usage().bytes;
        let is_charged =
            |it: &&Session| it.reconnect_timeout_ms() > 0 || session.reconnect_timeout_ms() == 0;
        let freed = replaced.filter(is_charged).map_or(0, |it| it.usage().bytes);
        self.check_room(session, bytes, bytes.saturating_sub(freed))
    }

    /// Whether a session may grow to `bytes`, which is `growth` more than now.
    pub(super) fn check_room(
        &self,
        session: &Session,
        bytes: usize,
        growth: usize,
    ) -> Result<(), Exceeded> {
        if growth == 0 {
            return Ok(());
        }
        let may_have_all =
            bytes <= limits::SMALL_SESSION_BYTES_MAX && session.reconnect_timeout_ms() == 0;
        if !self.bounds.are_lifted {
            self.check_fixed_room(session, growth, may_have_all)?;
        }
        self.check_allowance(session, growth, may_have_all)
    }

    /// An eighth of each fixed limit is reserved for small sessions that end with their connections. The small share of an external
    /// identity does not apply to them either.
    fn check_fixed_room(
        &self,
        session: &Session,
        growth: usize,
        may_have_all: bool,
    ) -> Result<(), Exceeded> {
        let usable =
            |bound: Usage| (bound.bytes - if may_have_all { 0 } else { bound.bytes / 8 }) as u64;
        let own = self.usage_of(session.principal()).bytes + growth;
        Limit::FixedSessions.check_at(own, usable(self.bounds.principal))?;
        if !may_have_all {
            Limit::FixedSessions.check_at(own, self.bounds_of(session.principal()).bytes as u64)?;
        }
        Limit::FixedSessions.check_at(self.usage.bytes + growth, usable(self.bounds.all))
    }

    /// Whether a session may take so many bytes more than now.
    pub(crate) fn check_growth(&self, session: &Session, growth: usize) -> Result<(), Exceeded> {
        self.check_room(session, session.usage().bytes + growth, growth)
    }

    /// Whether a session may record so many bytes more about the retained messages that it has received.
    pub(crate) fn has_room_for_copies(&self, session: &Session, growth: usize) -> bool {
        if self.bounds.are_lifted {
            return self.check_growth(session, growth).is_ok();
        }
        self.usage_of(session.principal()).bytes < self.bounds.principal.bytes / 2
            && self.usage.bytes < self.bounds.all.bytes / 2
    }

    /// Whether a session may get one more answer that holds a path. A client that requests the next
    /// page only after it has the answer to the last one stays far below the bound.
    pub(crate) fn check_room_for_details(&self, id: SessionId) -> Result<(), Rejection> {
        let details = self.get(id).map_or(0, |session| session.answered().detail_bytes());
        Ok(Limit::UnreadAnswerBytes.check(details + 1)?)
    }

    /// Updates the totals after a session's usage has changed.
    pub(super) fn account(&mut self, principal: &str, before: Usage, after: Usage) {
        if before == after {
            return;
        }
        self.usage = self.usage.changed(before, after);
        match self.by_principal.get_mut(principal) {
            Some(own) => {
                *own = own.changed(before, after);
                if own.sessions == 0 {
                    self.by_principal.remove(principal);
                }
            }
            None => {
                let own = Usage::default().changed(before, after);
                self.by_principal.insert(principal.into(), own);
            }
        }
    }
}

impl Usage {
    /// The same after one part of it has changed.
    pub(super) fn changed(self, before: Self, after: Self) -> Self {
        Self {
            sessions: self.sessions + after.sessions - before.sessions,
            detached: self.detached + after.detached - before.detached,
            bytes: self.bytes + after.bytes - before.bytes,
            answers_bytes: self.answers_bytes + after.answers_bytes - before.answers_bytes,
            unprefixed: self.unprefixed + after.unprefixed - before.unprefixed,
        }
    }
}
