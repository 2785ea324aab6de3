//! What sessions select and listen to, counted as theirs.

use super::SessionTable;
use crate::id::SessionId;
use crate::limits::{self, SESSION_INTERESTS_BYTES_MAX};
use crate::selector::{SelectionsError, Selector};
use crate::session::interests::{InterestChange, Interests};
use crate::work::Work;

/// Estimated memory that a session may take for each named subscription that it may have, in bytes.
const BYTES_PER_SUBSCRIPTION: usize = 1_024;

impl SessionTable {
    /// Adds a selection to a session; none when it is redundant.
    pub(crate) fn select(
        &mut self,
        id: SessionId,
        scope: &str,
        select: bool,
        selector: Selector,
        work: &mut Work,
    ) -> Result<Option<InterestChange>, SelectionsError> {
        self.select_up_to(id, scope, select, selector, limits::SELECTIONS_MAX, work)
    }

    /// The same for a session that may have `entries_max` selections.
    pub(crate) fn select_up_to(
        &mut self,
        id: SessionId,
        scope: &str,
        select: bool,
        selector: Selector,
        entries_max: usize,
        work: &mut Work,
    ) -> Result<Option<InterestChange>, SelectionsError> {
        let entries_max = entries_max.min(limits::SUBSCRIPTIONS_MAX);
        let bytes_max = SESSION_INTERESTS_BYTES_MAX.max(entries_max * BYTES_PER_SUBSCRIPTION);
        self.change_interests(id, bytes_max, |interests| {
            interests.select(scope, select, selector, entries_max, work)
        })
    }

    /// The same on behalf of another session, which is counted.
    pub(crate) fn select_for(
        &mut self,
        id: SessionId,
        scope: &str,
        select: bool,
        selector: Selector,
        work: &mut Work,
    ) -> Result<Option<InterestChange>, SelectionsError> {
        let change = self.select(id, scope, select, selector, work)?;
        if change.is_some() {
            self.change(id, |session| {
                session.selected_by_others = session.selected_by_others.wrapping_add(1);
            });
        }
        Ok(change)
    }

    /// Adds an entry to a session's listener; the first registers it. None when it is redundant.
    pub(crate) fn listen(
        &mut self,
        id: SessionId,
        listener: u32,
        select: bool,
        selector: Selector,
        work: &mut Work,
    ) -> Result<Option<InterestChange>, SelectionsError> {
        self.change_interests(id, SESSION_INTERESTS_BYTES_MAX, |interests| {
            interests.listen(listener, select, selector, work)
        })
    }

    /// Removes a session's listener; none if there was none.
    pub(crate) fn unlisten(&mut self, id: SessionId, listener: u32) -> Option<InterestChange> {
        self.change_interests(id, SESSION_INTERESTS_BYTES_MAX, |interests| {
            Ok(interests.unlisten(listener))
        })
        .unwrap_or(None)
    }

    fn change_interests(
        &mut self,
        id: SessionId,
        bytes_max: usize,
        change: impl FnOnce(&mut Interests) -> Result<Option<InterestChange>, SelectionsError>,
    ) -> Result<Option<InterestChange>, SelectionsError> {
        let Some(session) = self.get(id) else { return Ok(None) };
        let mut interests = session.interests.clone();
        let Some(done) = change(&mut interests)? else { return Ok(None) };
        // A change that only shrinks is always accepted.
        let growth = interests.bytes().saturating_sub(session.interests.bytes());
        if growth > 0 {
            limits::Limit::SelectionBytes.check_at(interests.bytes(), bytes_max as u64)?;
        }
        self.check_growth(session, growth)?;
        self.change(id, |session| session.interests = interests);
        Ok(Some(done))
    }
}
