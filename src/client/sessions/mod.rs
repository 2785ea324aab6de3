//! Other sessions of the cluster: listing, watching, changing and ending them. The submodules have
//! locks, wills, requests and handlers.

pub(crate) mod authenticator;
pub(crate) mod calls;
pub(crate) mod handlers;
pub(crate) mod locks;
pub(crate) mod requests;
mod wills;

use std::collections::VecDeque;
use std::time::Duration;

use crate::completion::Detail;
use crate::error::RequestError;
use crate::reading::{ReadOptions, pick};
use crate::{Client, ReadLevel as Level};
use quorate_model::id::{Index, Position, SessionId};
use quorate_model::limits::PAGE_ITEMS_MAX;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::{ClientCommand, SessionControl};
use quorate_protocol::read::{
    Answer, ListedSession, Query, SessionEvent, SessionEventPage, SessionPage,
};

/// How long a node waits for the next event before it answers that there is none.
const EVENT_WAIT: Duration = Duration::from_secs(5);

/// Reports changes to the cluster's sessions, in log order. The watch continues when this client moves to another node.
#[derive(Debug)]
pub struct SessionWatch {
    client: Client,
    page: SessionEventPage,
    events: VecDeque<SessionEvent>,
    listing: Listing,
    /// The position of the newest event that was taken from `events`.
    given: Position,
}

/// The pages of the initial list of sessions. An event whose effect a page shows already is skipped.
#[derive(Debug, Default)]
struct Listing {
    /// For each page, in order: the highest session identifier that it covers, and the index at which
    /// it was read.
    pages: Vec<(SessionId, Index)>,
}

impl Listing {
    /// Whether the listing shows the session as it is after this event.
    fn shows(&self, event: &SessionEvent) -> bool {
        let page = self.pages.iter().find(|(last, _)| event.session.session <= *last);
        page.is_some_and(|(_, index)| event.position.index <= *index)
    }
}

impl Client {
    /// Lists one page of the cluster's sessions, and returns the `after` value for the next page. Requires the
    /// permission `VIEW_SESSION`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `InvalidFilter` (214) if the filter is
    /// invalid.
    pub async fn sessions(
        &self,
        page: SessionPage,
        options: impl Into<ReadOptions>,
    ) -> Result<(Vec<ListedSession>, Option<SessionId>), RequestError> {
        let (sessions, next, _) = self.session_page(page, options.into()).await?;
        Ok((sessions, next))
    }

    async fn session_page(
        &self,
        page: SessionPage,
        options: ReadOptions,
    ) -> Result<(Vec<ListedSession>, Option<SessionId>, Index), RequestError> {
        let reply = self.read(Query::Sessions(page), options).await?;
        match reply.answer {
            Answer::Sessions { sessions, next } => Ok((sessions, next, reply.index)),
            _ => Err(RequestError::Mismatched),
        }
    }

    /// Looks up a session and its selections. Returns `None` if the session has ended or never existed. Requires the
    /// permission `VIEW_SESSION`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn find_session(
        &self,
        session: SessionId,
    ) -> Result<Option<ListedSession>, RequestError> {
        // The page that begins with it.
        let after = session.0.checked_sub(1).map(SessionId);
        let filter = Some(format!("$SessionId is '{session}'"));
        let page = SessionPage { after, filter, selected: Some(true) };
        let (found, _) = self.sessions(page, Level::Local).await?;
        Ok(found.into_iter().next().filter(|found| found.info.session == session))
    }

    /// Closes or changes sessions on any node, or selects topics for them. Returns the number of sessions that were
    /// closed or changed. Requires the permission `MODIFY_SESSION`. Changing roles also requires a rule that makes them
    /// assignable, or `MODIFY_SECURITY`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `InvalidSessionChange` (213) if the change is
    /// invalid. The sessions are sent in pages of 1,000, or in smaller pages if that is too much work for one command. If one
    /// page fails, the earlier pages remain applied.
    pub async fn control_sessions(
        &self,
        sessions: &[SessionId],
        control: &SessionControl,
    ) -> Result<u64, RequestError> {
        let (mut count, mut rest, mut page_size) = (0, sessions, PAGE_ITEMS_MAX);
        while !rest.is_empty() {
            let (page, later) = rest.split_at(page_size.min(rest.len()));
            let (sessions, control) = (page.to_vec(), control.clone());
            let command = ClientCommand::ControlSessions { sessions, control };
            match self.answer(&command).await.map(|answer| answer.detail) {
                Ok(Detail::Sessions { count: done }) => {
                    (count, rest) = (count + u64::from(done), later);
                }
                Ok(_) => return Err(RequestError::Mismatched),
                Err(error) if error.code() == Some(ErrorCode::TooExpensive) && page.len() > 1 => {
                    page_size = page.len() / 2;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(count)
    }

    /// Returns the sessions that currently match a session filter, except this client's own session. Requires the
    /// permission `VIEW_SESSION`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `InvalidFilter` (214) if the filter is
    /// invalid.
    pub async fn sessions_where(&self, filter: &str) -> Result<Vec<SessionId>, RequestError> {
        let (found, _) =
            self.list_sessions(filter, Level::Linearizable, |it| it.info.session).await?;
        Ok(found.into_iter().filter(|session| *session != self.session()).collect())
    }

    /// The `part` of each session that a filter matches, from all pages.
    async fn list_sessions<T>(
        &self,
        filter: &str,
        level: Level,
        part: fn(ListedSession) -> T,
    ) -> Result<(Vec<T>, Listing), RequestError> {
        let (mut listed, mut after, mut listing) = (Vec::new(), None, Listing::default());
        loop {
            let page = SessionPage { after, filter: Some(filter.to_owned()), selected: None };
            let (sessions, next, index) = self.session_page(page, level.into()).await?;
            listed.extend(sessions.into_iter().map(part));
            listing.pages.push((next.unwrap_or(SessionId(u64::MAX)), index));
            if next.is_none() {
                return Ok((listed, listing));
            }
            after = next;
        }
    }

    /// Watches for changes to the sessions that match a session filter, starting after the given position. Requires the
    /// permission `VIEW_SESSION`.
    #[must_use]
    pub fn session_events(&self, filter: &str, after: Position) -> SessionWatch {
        let wait_ms = u32::try_from(EVENT_WAIT.as_millis()).unwrap_or(u32::MAX);
        SessionWatch {
            client: self.clone(),
            page: SessionEventPage { after, filter: Some(filter.to_owned()), wait_ms },
            events: VecDeque::new(),
            listing: Listing::default(),
            given: after,
        }
    }

    /// Lists the sessions that currently match a session filter, and watches for changes from that point on. Requires
    /// the permission `VIEW_SESSION`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `InvalidFilter` (214) if the filter is
    /// invalid.
    pub async fn watch_sessions(
        &self,
        filter: &str,
    ) -> Result<(Vec<ListedSession>, SessionWatch), RequestError> {
        let (listed, listing) = self.list_sessions(filter, Level::Local, |it| it).await?;
        let first = listing.pages.iter().map(|(_, index)| *index).min().unwrap_or_default();
        let watch = self.session_events(filter, Position::end_of_entry(first.entry()));
        Ok((listed, SessionWatch { listing, ..watch }))
    }
}

impl SessionWatch {
    /// Waits for the next change.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `HistoryPurged` (312) if the node has purged
    /// changes after the watch's position.
    pub async fn next(&mut self) -> Result<SessionEvent, RequestError> {
        loop {
            if let Some(event) = self.read_until(None).await? {
                return Ok(event);
            }
        }
    }

    /// Returns the next change at or before `end`, or `None` if there are no more.
    ///
    /// # Errors
    /// Fails for the same reasons as [`next`](Self::next).
    pub async fn next_until(
        &mut self,
        end: Position,
    ) -> Result<Option<SessionEvent>, RequestError> {
        self.read_until(Some(end)).await
    }

    async fn read_until(
        &mut self,
        end: Option<Position>,
    ) -> Result<Option<SessionEvent>, RequestError> {
        let is_in_time = |event: &mut SessionEvent| end.is_none_or(|end| event.position <= end);
        loop {
            while let Some(event) = self.events.pop_front_if(is_in_time) {
                self.given = event.position;
                if !self.listing.shows(&event) {
                    return Ok(Some(event));
                }
            }
            if !self.events.is_empty() || end.is_some_and(|end| self.page.after >= end) {
                return Ok(None);
            }
            let wait_ms = if end.is_some() { 0 } else { self.page.wait_ms };
            let query = Query::SessionEvents(SessionEventPage { wait_ms, ..self.page.clone() });
            let pick = pick!(Answer::SessionEvents { events, next } => (events, next));
            match self.client.ask(query, Level::Local, pick).await {
                Ok((events, next)) => {
                    self.page.after = next;
                    self.events = events.into();
                }
                // No node could answer: the session is still there.
                Err(RequestError::ReadTimedOut) => {}
                Err(error) if error.code().is_some_and(|code| code.is_transient()) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the position up to which all changes have been reported. Another watch can continue after this position.
    #[must_use]
    pub fn position(&self) -> Position {
        if self.events.is_empty() { self.page.after } else { self.given }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_protocol::read::{SessionChanged, SessionInfo};

    #[test]
    fn an_event_that_the_listing_shows_is_left_out() {
        let event = |session, entry| SessionEvent {
            position: Position { index: Index::new(entry, 0), ordinal: 0 },
            change: SessionChanged::Opened,
            session: SessionInfo {
                session: SessionId(session),
                epoch: 1,
                principal: String::new(),
                roles: Vec::new(),
                properties: std::collections::BTreeMap::new(),
                node: "n1".to_owned(),
            },
            log_time_ms: None,
        };
        let state = |entry| Index::new(entry, u16::MAX);
        let listing =
            Listing { pages: vec![(SessionId(10), state(5)), (SessionId(u64::MAX), state(7))] };
        for (session, entry, is_shown) in [
            (3, 5, true),
            (3, 6, false),
            (10, 5, true),
            (11, 6, true),
            (11, 7, true),
            (11, 8, false),
        ] {
            assert_eq!(listing.shows(&event(session, entry)), is_shown, "{session} at {entry}");
        }
        assert!(!Listing::default().shows(&event(3, 1)));
    }
}
