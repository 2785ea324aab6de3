//! Handlers: sessions that answer requests to a path, and sessions that are notified when topics are selected that do
//! not exist.
//!
//! A registration is part of the replicated state and lasts as long as its session, whichever node serves that. Every
//! node finds the handler of a path in its own state.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::{Index, SessionId};

/// Estimated memory of a registration without its texts, in bytes.
const HANDLER_BYTES: usize = 512;

/// What a handler is for. Numbers are stored and sent, never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum HandlerKind {
    /// It answers requests to its path and below.
    Requests = 1,
    /// It is notified of selections at and below its path that match no topic.
    MissingTopics = 2,
}

impl HandlerKind {
    /// The stable number of this kind.
    #[must_use]
    pub fn code(self) -> u8 {
        self as u8
    }

    /// The kind of a number.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        [Self::Requests, Self::MissingTopics].into_iter().find(|kind| kind.code() == code)
    }
}

/// What a session has registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handler {
    /// The command that registered it.
    pub since: Index,
    /// Keys of the properties that it receives of the session that asks or selects.
    pub properties: Vec<String>,
}

/// Where a handler is registered.
pub type HandlerPlace = (HandlerKind, Arc<str>);

/// All handlers: by path, and by session.
#[derive(Debug, Clone, Default)]
pub struct HandlerTable {
    by_path: OrdMap<HandlerPlace, OrdMap<SessionId, Arc<Handler>>>,
    by_session: OrdSet<(SessionId, HandlerPlace)>,
    sum: ItemSum,
}

/// Estimated memory of a registration, in bytes.
pub(super) fn handler_bytes(path: &str, handler: &Handler) -> usize {
    let keys = handler.properties.iter().map(|key| key.len() + size_of::<String>());
    HANDLER_BYTES + 2 * path.len() + keys.sum::<usize>()
}

fn handler_item((kind, path): &HandlerPlace, session: SessionId, handler: &Handler) -> u64 {
    let chain = |before: u64, key: &String| {
        digest([before, digest(key.as_bytes())].map(u64::to_le_bytes).as_flattened())
    };
    let properties = handler.properties.iter().fold(0, chain);
    let words =
        [digest(path.as_bytes()), u64::from(kind.code()), session.0, handler.since.0, properties];
    item(ItemKind::Handler, words)
}

impl HandlerTable {
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_session.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_session.is_empty()
    }

    /// Whether there is one of this kind.
    #[must_use]
    pub fn has(&self, kind: HandlerKind) -> bool {
        let first: HandlerPlace = (kind, "".into());
        self.by_path.range(first..).next().is_some_and(|((found, _), _)| *found == kind)
    }

    /// What a session has registered at a path.
    #[must_use]
    pub fn get(&self, kind: HandlerKind, path: &str, session: SessionId) -> Option<&Handler> {
        self.by_path.get(&(kind, path.into()))?.get(&session).map(Arc::as_ref)
    }

    /// The handlers at a path and at those above it, the nearest path first.
    pub fn upwards<'a>(
        &'a self,
        kind: HandlerKind,
        path: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a OrdMap<SessionId, Arc<Handler>>)> {
        let above = path.rmatch_indices('/').map(|(at, _)| at);
        let ends = std::iter::once(path.len()).chain(above);
        ends.filter_map(move |end| {
            let place: HandlerPlace = (kind, path.get(..end)?.into());
            self.by_path.get_key_value(&place).map(|((_, path), handlers)| (path, handlers))
        })
    }

    /// All of them by kind, path and session, or those after one.
    pub fn after(
        &self,
        last: Option<(HandlerKind, &str, SessionId)>,
    ) -> impl Iterator<Item = (&HandlerPlace, SessionId, &Handler)> {
        let place = last.map(|(kind, path, _)| (kind, Arc::from(path)));
        let from = place.clone().map_or(Bound::Unbounded, Bound::Included);
        let session = last.map(|(_, _, session)| session);
        self.by_path.range((from, Bound::Unbounded)).flat_map(move |(found, handlers)| {
            let from = match session.filter(|_| place.as_ref() == Some(found)) {
                Some(last) => Bound::Excluded(last),
                None => Bound::Unbounded,
            };
            let handlers = handlers.range((from, Bound::Unbounded));
            handlers.map(move |(session, handler)| (found, *session, &**handler))
        })
    }

    /// Where a session has registered handlers.
    pub fn of_session(&self, session: SessionId) -> impl Iterator<Item = &HandlerPlace> {
        let first: (SessionId, HandlerPlace) = (session, (HandlerKind::Requests, "".into()));
        let own = self.by_session.range(first..);
        own.take_while(move |(other, _)| *other == session).map(|(_, place)| place)
    }

    /// Adds a handler; false if the session has one there.
    pub(super) fn add(
        &mut self,
        place: HandlerPlace,
        session: SessionId,
        handler: Handler,
    ) -> bool {
        if self.by_session.insert((session, place.clone())).is_some() {
            return false;
        }
        self.sum.add(handler_item(&place, session, &handler));
        self.by_path.entry(place).or_default().insert(session, Arc::new(handler));
        true
    }

    /// Removes a handler.
    pub(super) fn remove(
        &mut self,
        place: &HandlerPlace,
        session: SessionId,
    ) -> Option<Arc<Handler>> {
        self.by_session.remove(&(session, place.clone()))?;
        let handlers = self.by_path.get_mut(place)?;
        let handler = handlers.remove(&session)?;
        if handlers.is_empty() {
            self.by_path.remove(place);
        }
        self.sum.remove(handler_item(place, session, &handler));
        Some(handler)
    }

    /// A session has ended.
    pub(super) fn remove_all_of(&mut self, session: SessionId) {
        let places: Vec<HandlerPlace> = self.of_session(session).cloned().collect();
        for place in places {
            self.remove(&place, session);
        }
    }

    /// The sessions that have handlers; each once for every handler.
    pub(super) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.by_session.iter().map(|(session, _)| *session)
    }

    /// Estimated memory of a session's handlers, in bytes.
    pub(super) fn bytes_of(&self, session: SessionId) -> usize {
        let own = self.of_session(session);
        let bytes = own.filter_map(|place| {
            let handler = self.by_path.get(place)?.get(&session)?;
            Some(handler_bytes(&place.1, handler))
        });
        bytes.sum()
    }

    /// Checks that both orders agree.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let mut places: Vec<_> =
            self.after(None).map(|(place, session, _)| (session, place.clone())).collect();
        places.sort_unstable();
        let is_empty = self.by_path.values().any(OrdMap::is_empty);
        match places.iter().eq(self.by_session.iter()) && !is_empty {
            true => Ok(()),
            false => Err("the handlers of sessions are not those of the paths"),
        }
    }

    /// The part's share of the state hash.
    pub(super) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// The same, computed from nothing.
    pub(super) fn recomputed_hash(&self) -> u64 {
        let items = self.after(None);
        items
            .map(|(place, session, handler)| handler_item(place, session, handler))
            .collect::<ItemSum>()
            .value()
    }
}
