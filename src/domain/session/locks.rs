//! Locks: names that one session of the cluster holds at a time, and for which others wait in order.
//!
//! A lock exists while somebody holds it. Each time that it is given to a session it gets a *sequence*, the
//! index of the command that gave it: later holders have higher ones, so whoever writes on behalf of a lock can
//! show that it still holds it (a *fencing token*). After the loss of committed entries, whose indexes the log uses
//! again, the sequences have a *lead* over the indexes.
//!
//! A lock whose name begins with [`WRITER`] protects topics: its holder is the *exclusive writer* of the branch that
//! the rest of the name is.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::{Index, SessionId};

/// How the names of locks begin that protect topics: the holder of `writer:a/b` is the only session that may
/// update the topic `a/b` and those below it.
pub const WRITER: &str = "writer:";

/// How the names of locks begin whose holders decide on credentials: the holder of `authenticator:ldap` is the session
/// that serves as the authentication handler `ldap`, and those that wait take its place.
pub const AUTHENTICATOR: &str = "authenticator:";

/// Estimated memory of a holder or waiter without the lock's name, in bytes.
const HOLDER_BYTES: usize = 256;

/// How long a session holds a lock, or waits for it. Numbers are stored and sent, never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum LockScope {
    /// Until its connection is lost.
    Connection = 1,
    /// Until the session ends: it keeps the lock while its client reconnects, to whichever node.
    Session = 2,
}

impl LockScope {
    /// The stable number of this scope.
    #[must_use]
    pub fn code(self) -> u8 {
        self as u8
    }

    /// The scope of a number.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        [Self::Connection, Self::Session].into_iter().find(|scope| scope.code() == code)
    }
}

/// A session that holds a lock or waits for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    pub session: SessionId,
    pub scope: LockScope,
    /// Number of the session's request that asked for it last.
    pub request: u64,
}

/// A lock that a session holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    /// The command that gave it to its holder, plus the [lead](LockTable::lead) at that time.
    pub sequence: Index,
    pub holder: Holder,
    /// Who gets it next, in the order of the commands that asked for it.
    pub waiting: OrdMap<Index, Holder>,
}

/// All locks. Each change costs the same, however many connected sessions wait.
#[derive(Debug, Clone, Default)]
pub struct LockTable {
    locks: OrdMap<Arc<str>, Lock>,
    /// The locks of each session, with the command that asked for its place; none: it holds the lock.
    by_session: OrdMap<(SessionId, Arc<str>), Option<Index>>,
    /// Locks that protect topics. Updates look for theirs only if there are any.
    writers: usize,
    lead: u64,
    sum: ItemSum,
}

/// Estimated memory of a session's place in a lock, in bytes.
pub(super) fn place_bytes(name: &str) -> usize {
    HOLDER_BYTES + 2 * name.len()
}

/// A table without a lead has the hash that earlier feature levels give it.
fn lead_item(entries: u64) -> u64 {
    if entries == 0 { 0 } else { item(ItemKind::LockLead, [entries]) }
}

/// The item of one place: a holder has the sequence of the lock, one that waits the command that asked.
fn place_item(name: &str, is_held: bool, index: Index, holder: &Holder) -> u64 {
    let Holder { session, scope, request } = holder;
    let words = [
        digest(name.as_bytes()),
        u64::from(is_held),
        index.0,
        session.0,
        u64::from(scope.code()),
        *request,
    ];
    item(ItemKind::Lock, words)
}

impl LockTable {
    /// The number of entries by which a new sequence is ahead of the index of its command.
    #[must_use]
    pub fn lead(&self) -> u64 {
        self.lead
    }

    pub(super) fn set_lead(&mut self, entries: u64) {
        self.sum.remove(lead_item(self.lead));
        self.sum.add(lead_item(entries));
        self.lead = entries;
    }

    fn sequence_at(&self, index: Index) -> Index {
        Index::new(index.entry().saturating_add(self.lead), index.offset())
    }

    /// The lock of a name, if somebody holds it.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Lock> {
        self.locks.get(name)
    }

    /// The lock that protects the topic at this path: its name, and who holds it.
    #[must_use]
    pub fn writer_of(&self, path: &str) -> Option<(&str, &Lock)> {
        if self.writers == 0 {
            return None;
        }
        let name = [WRITER, path].concat();
        let ends = name.match_indices('/').map(|(at, _)| at).chain([name.len()]);
        // Branches never overlap.
        let mut found = ends.filter_map(|end| self.locks.get_key_value(name.get(..end)?));
        found.next().map(|(name, lock)| (&**name, lock))
    }

    /// A lock that protects topics above or below those that a lock of this name would protect.
    #[must_use]
    pub fn overlapping_writer(&self, name: &str) -> Option<(&str, &Lock)> {
        let branch = name.strip_prefix(WRITER)?;
        let below = [name, "/"].concat();
        let above = branch.rsplit_once('/').and_then(|(above, _)| self.writer_of(above));
        above.or_else(|| {
            self.after(Some(&below)).next().filter(|(other, _)| other.starts_with(&below))
        })
    }

    /// All locks by name, or those after a name.
    pub fn after(&self, name: Option<&str>) -> impl Iterator<Item = (&str, &Lock)> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.locks.range::<_, str>((from, Bound::Unbounded)).map(|(name, lock)| (&**name, lock))
    }

    /// What a session has of a lock; none if it neither holds it nor waits for it.
    #[must_use]
    pub fn place_of(&self, session: SessionId, name: &str) -> Option<&Holder> {
        let lock = self.locks.get(name)?;
        match self.by_session.get(&(session, name.into()))? {
            None => Some(&lock.holder),
            Some(asked) => lock.waiting.get(asked),
        }
    }

    /// The sessions that hold a lock or wait for one; each once for every lock.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.by_session.keys().map(|(session, _)| *session)
    }

    /// The first of them from this identifier on.
    pub(super) fn first_session_from(&self, from: SessionId) -> Option<SessionId> {
        self.by_session.get_next(&(from, Arc::from(""))).map(|((session, _), _)| *session)
    }

    /// The locks that a session holds or waits for.
    pub fn of_session(&self, session: SessionId) -> impl Iterator<Item = &Arc<str>> {
        let first: Arc<str> = "".into();
        let own = self.by_session.range((session, first)..);
        own.take_while(move |((other, _), _)| *other == session).map(|((_, name), _)| name)
    }

    /// The locks that a session holds or waits for within this scope or a shorter one.
    #[must_use]
    pub(crate) fn held_within(&self, session: SessionId, scope: LockScope) -> Vec<Arc<str>> {
        let is_within = |name: &&Arc<str>| {
            self.place_of(session, name).is_some_and(|holder| holder.scope <= scope)
        };
        self.of_session(session).filter(is_within).cloned().collect()
    }

    /// Gives the lock to a session at `index`, or lets it wait behind the others. A session that asks again
    /// keeps its place, and the shorter scope.
    pub(super) fn request(&mut self, name: &str, holder: Holder, index: Index) {
        let name: Arc<str> = match self.locks.get_key_value(name) {
            Some((name, _)) => Arc::clone(name),
            None => name.into(),
        };
        let place = (holder.session, Arc::clone(&name));
        let known = self.by_session.get(&place).copied();
        let Some(lock) = self.locks.get_mut(&name) else {
            self.by_session.insert(place, None);
            return self.hold(&name, holder, self.sequence_at(index), OrdMap::new());
        };
        let (is_held, asked) = match known {
            Some(None) => (true, lock.sequence),
            Some(Some(asked)) => (false, asked),
            None => (false, index),
        };
        let known = if is_held { Some(&mut lock.holder) } else { lock.waiting.get_mut(&asked) };
        let Some(known) = known else {
            self.sum.add(place_item(&name, false, index, &holder));
            lock.waiting.insert(index, holder);
            self.by_session.insert(place, Some(index));
            return;
        };
        self.sum.remove(place_item(&name, is_held, asked, known));
        known.scope = known.scope.min(holder.scope);
        known.request = holder.request;
        self.sum.add(place_item(&name, is_held, asked, known));
    }

    /// A session gives up a lock or its place among those that wait. If it held the lock, the first one that `is_there`
    /// gets it at `index` and is returned; if none is, the first one.
    pub(super) fn release(
        &mut self,
        name: &Arc<str>,
        session: SessionId,
        index: Index,
        is_there: impl Fn(SessionId) -> bool,
    ) -> Option<SessionId> {
        let place = self.by_session.remove(&(session, Arc::clone(name)))?;
        if let Some(asked) = place {
            let waited = self.locks.get_mut(name)?.waiting.remove(&asked)?;
            self.sum.remove(place_item(name, false, asked, &waited));
            return None;
        }
        let Lock { sequence, holder, mut waiting } = self.locks.remove(name)?;
        self.writers -= usize::from(name.starts_with(WRITER));
        self.sum.remove(place_item(name, true, sequence, &holder));
        let there = waiting.iter().find(|(_, waits)| is_there(waits.session));
        let (asked, next) = there.or_else(|| waiting.iter().next())?;
        let (asked, next) = (*asked, *next);
        waiting.remove(&asked);
        self.sum.remove(place_item(name, false, asked, &next));
        self.by_session.insert((next.session, Arc::clone(name)), None);
        self.hold(name, next, self.sequence_at(index), waiting);
        Some(next.session)
    }

    /// Adds a lock of a snapshot; false if it is there already, or a session is in it twice.
    pub(super) fn restore(&mut self, name: &str, lock: Lock) -> bool {
        let name: Arc<str> = name.into();
        let Lock { sequence, holder, waiting } = lock;
        let mut is_new = !self.locks.contains_key(&name);
        let places = waiting.iter().map(|(asked, waits)| (waits.session, Some(*asked)));
        for (session, place) in std::iter::once((holder.session, None)).chain(places) {
            is_new &= self.by_session.insert((session, Arc::clone(&name)), place).is_none();
        }
        for (asked, waits) in &waiting {
            self.sum.add(place_item(&name, false, *asked, waits));
        }
        self.hold(&name, holder, sequence, waiting);
        is_new
    }

    fn hold(
        &mut self,
        name: &Arc<str>,
        holder: Holder,
        sequence: Index,
        waiting: OrdMap<Index, Holder>,
    ) {
        self.sum.add(place_item(name, true, sequence, &holder));
        self.writers += usize::from(name.starts_with(WRITER));
        self.locks.insert(Arc::clone(name), Lock { sequence, holder, waiting });
    }

    /// Checks that both orders agree.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let names = || self.locks.keys();
        if names().filter(|name| name.starts_with(WRITER)).count() != self.writers {
            return Err("the count of exclusive writers is stale");
        }
        if names().any(|name| self.overlapping_writer(name).is_some()) {
            return Err("two exclusive writers overlap");
        }
        let mut places = Vec::new();
        for (name, Lock { holder, waiting, .. }) in &self.locks {
            places.push(((holder.session, Arc::clone(name)), None));
            let waits =
                |(asked, one): (&Index, &Holder)| ((one.session, Arc::clone(name)), Some(*asked));
            places.extend(waiting.iter().map(waits));
        }
        places.sort_unstable();
        let same = places.iter().map(|(place, asked)| (place, asked)).eq(self.by_session.iter());
        if same { Ok(()) } else { Err("the locks of sessions are not those that have them") }
    }

    /// Estimated memory of a session's places, in bytes.
    pub(super) fn bytes_of(&self, session: SessionId) -> usize {
        self.of_session(session).map(|name| place_bytes(name)).sum()
    }

    /// The part's share of the state hash.
    pub(super) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// The same, computed from nothing.
    pub(super) fn recomputed_hash(&self) -> u64 {
        let items = self.locks.iter().flat_map(|(name, lock)| {
            let held = place_item(name, true, lock.sequence, &lock.holder);
            let waiting = lock.waiting.iter();
            let waiting = waiting.map(|(asked, waits)| place_item(name, false, *asked, waits));
            std::iter::once(held).chain(waiting)
        });
        items.chain([lead_item(self.lead)]).collect::<ItemSum>().value()
    }
}
