//! All sessions: by identifier, by the host that serves them, by the time at which they expire.

pub(crate) mod admission;
mod allowance;
pub(crate) mod backlog;
mod changes;
mod ended_members;
mod ending;
mod handlers;
mod interests;
mod lock_usage;
mod messaging;
mod sharing;
mod unused;
mod usage;
mod wills;

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

pub(crate) use self::allowance::Allowance;
use self::backlog::Backlog;
pub(crate) use self::backlog::PENDING_CHANGES_MAX;
pub(crate) use self::ended_members::EndedMember;
pub(crate) use self::ending::PageWork;
use self::messaging::MessagingTable;
use self::unused::UnusedSessions;
pub(crate) use self::usage::{Bounds, Shares};
use super::handlers::HandlerTable;
use super::locks::LockTable;
use super::profile::Profile;
use super::record::{Host, Session, Usage};
use super::state::{SessionInput, SessionState, Transition};
use super::wills::WillTable;
use crate::hash::{ItemSum, digest};
use crate::id::{Index, NodeId, SessionId};
use crate::outcome::{Outcome, Rejection};

/// All sessions. Active ones are also ordered by host, detached ones by expiry.
#[derive(Debug, Clone, Default)]
pub struct SessionTable {
    by_id: OrdMap<SessionId, Arc<Session>>,
    by_host: OrdSet<(Host, SessionId)>,
    by_expiry: OrdSet<(u64, SessionId)>,
    /// The sessions whose credentials expire, by wall time.
    by_validity: OrdSet<(u64, SessionId)>,
    /// The sessions that have a client identifier, by [`client_key`].
    by_client: OrdSet<(u64, u64, SessionId)>,
    /// The resources that the sessions of each principal use, and all together.
    by_principal: OrdMap<Arc<str>, Usage>,
    usage: Usage,
    bounds: Bounds,
    /// Set only during a command, and only while the table is crowded.
    shares: Option<Arc<dyn Shares>>,
    /// Set only during a command.
    allowance: Option<Allowance>,
    sum: ItemSum,
    locks: LockTable,
    wills: WillTable,
    handlers: HandlerTable,
    unused: UnusedSessions,
    messaging: MessagingTable,
    backlog: Backlog,
}

/// The keys of a snapshot's sessions for the indexes by expiry and by client identifier.
#[derive(Debug, Default)]
pub(crate) struct RestoredKeys {
    of_expiry: Vec<(u64, SessionId)>,
    of_client: Vec<(u64, u64, SessionId)>,
}

impl SessionTable {
    /// A table with lower limits.
    #[cfg(test)]
    pub(crate) fn bounded(bounds: Bounds) -> Self {
        Self { bounds, ..Self::default() }
    }

    /// How many sessions there are, active and detached.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The session of an identifier.
    #[must_use]
    pub fn get(&self, id: SessionId) -> Option<&Session> {
        self.by_id.get(&id).map(Arc::as_ref)
    }

    /// The session of a principal that has this client identifier.
    #[must_use]
    pub fn of_client(&self, client: &str, principal: &str) -> Option<&Session> {
        let (of_client, of_principal) = (digest(client.as_bytes()), digest(principal.as_bytes()));
        let key = |id| (of_client, of_principal, SessionId(id));
        let mut found =
            self.by_client.range(key(0)..=key(u64::MAX)).filter_map(|it| self.get(it.2));
        found.find(|session| session.client() == Some(client) && session.principal() == principal)
    }

    /// Whether a session of any principal has this client identifier.
    pub(crate) fn has_client(&self, client: &str) -> bool {
        self.with_client(client).next().is_some()
    }

    /// The sessions of all principals that have this client identifier.
    pub fn with_client<'a>(&'a self, client: &'a str) -> impl Iterator<Item = &'a Session> {
        let key = |rest| (digest(client.as_bytes()), rest, SessionId(rest));
        let found = self.by_client.range(key(0)..=key(u64::MAX)).filter_map(|it| self.get(it.2));
        found.filter(move |session| session.client() == Some(client))
    }

    /// All sessions, in the order of their identifiers.
    pub fn iter(&self) -> impl Iterator<Item = &Session> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// The sessions after this one, in the order of their identifiers.
    pub fn after(&self, id: SessionId) -> impl Iterator<Item = &Session> {
        let range = (Bound::Excluded(id), Bound::Unbounded);
        self.by_id.range(range).map(|(_, session)| session.as_ref())
    }

    /// The active sessions of all nodes.
    pub(crate) fn connected(&self) -> impl Iterator<Item = &Session> {
        self.by_host.iter().filter_map(|(_, id)| self.get(*id))
    }

    /// The active sessions that a node serves, of any of its incarnations.
    pub fn hosted_by(&self, node: NodeId) -> impl Iterator<Item = &Session> {
        self.hosted(Host { node, incarnation: 0 }, Bound::Included(u64::MAX))
    }

    /// The active sessions that a node serves, of its incarnations before `incarnation`.
    pub(crate) fn hosted_before(
        &self,
        node: NodeId,
        incarnation: u64,
    ) -> impl Iterator<Item = &Session> {
        self.hosted(Host { node, incarnation: 0 }, Bound::Excluded(incarnation))
    }

    /// The active sessions that one incarnation of a node serves.
    pub(crate) fn hosted_at(&self, host: Host) -> impl Iterator<Item = &Session> {
        self.hosted(host, Bound::Included(host.incarnation))
    }

    fn hosted(&self, from: Host, to: Bound<u64>) -> impl Iterator<Item = &Session> {
        let ends = move |host: Host| match to {
            Bound::Included(last) => host.incarnation > last,
            Bound::Excluded(end) => host.incarnation >= end,
            Bound::Unbounded => false,
        };
        self.by_host
            .range((from, SessionId(0))..)
            .take_while(move |(host, _)| host.node == from.node && !ends(*host))
            .filter_map(|(_, id)| self.get(*id))
    }

    /// The detached sessions whose reconnect timeout has run out at a log time, the first to expire
    /// first.
    pub fn expired(&self, log_time_ms: u64) -> impl Iterator<Item = &Session> {
        self.by_expiry
            .iter()
            .take_while(move |(at_ms, _)| *at_ms <= log_time_ms)
            .filter_map(|(_, id)| self.get(*id))
    }

    /// The sessions whose credentials were valid until this wall time at most, the first to expire first.
    pub fn with_expired_credentials(&self, wall_time_ms: u64) -> impl Iterator<Item = SessionId> {
        let expired = self.by_validity.iter().take_while(move |(at_ms, _)| *at_ms <= wall_time_ms);
        expired.map(|(_, id)| *id)
    }

    /// The sessions whose credentials are valid until exactly this time.
    pub(crate) fn valid_until(&self, until_ms: u64) -> impl Iterator<Item = SessionId> {
        let from = self.by_validity.range((until_ms, SessionId(0))..);
        from.take_while(move |(at_ms, _)| *at_ms == until_ms).map(|(_, id)| *id)
    }

    /// When the next detached session expires, in log time.
    #[must_use]
    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.by_expiry.get_min().map(|(at_ms, _)| *at_ms)
    }

    /// Computes the part's share of the state hash from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let sessions = self.iter().flat_map(Session::items).collect::<ItemSum>();
        sessions
            .value()
            .wrapping_add(self.locks.recomputed_hash())
            .wrapping_add(self.wills.recomputed_hash())
            .wrapping_add(self.handlers.recomputed_hash())
            .wrapping_add(self.unused.recomputed_hash())
            .wrapping_add(self.messaging.recomputed_hash())
            .wrapping_add(self.backlog.recomputed_hash())
    }

    /// The part's share of the state hash as it was before version 2 of snapshots.
    pub(crate) fn former_hash(&self) -> u64 {
        let mut sum = self.sum;
        for session in self.iter() {
            sum.remove(session.record_item());
            sum.add(session.former_record_item());
        }
        sum.value().wrapping_add(self.locks.hash())
    }

    /// Checks that both orders agree with the table; gives the first difference.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let active = self.by_id.values().filter(|session| session.expires_at_ms().is_none());
        let mut hosts: Vec<_> = active.map(|session| (session.host, session.id)).collect();
        hosts.sort_unstable();
        if !hosts.iter().eq(self.by_host.iter()) {
            return Err("the order of hosts is not that of the active sessions");
        }
        let expiries = self.by_id.values();
        let mut expiries: Vec<_> =
            expiries.filter_map(|session| Some((session.expires_at_ms()?, session.id))).collect();
        expiries.sort_unstable();
        if !expiries.iter().eq(self.by_expiry.iter()) {
            return Err("the order of expiry is not that of the detached sessions");
        }
        let validities = self.iter();
        let mut validities: Vec<_> =
            validities.filter_map(|session| Some((validity(session)?, session.id))).collect();
        validities.sort_unstable();
        if !validities.iter().eq(self.by_validity.iter()) {
            return Err("the order of expiring credentials is not that of the sessions");
        }
        let mut clients: Vec<_> = self.iter().filter_map(client_key).collect();
        clients.sort_unstable();
        let is_found = |session: &Session| {
            let found = |client| self.of_client(client, session.principal()).map(Session::id);
            session.client().is_none_or(|client| found(client) == Some(session.id))
        };
        if !clients.iter().eq(self.by_client.iter()) || !self.iter().all(is_found) {
            return Err("the registry of client identifiers is not that of the sessions");
        }
        if self.by_id.iter().any(|(id, session)| *id != session.id) {
            return Err("a session is stored under another identifier");
        }
        let mut usage = Usage::default();
        let mut by_principal = OrdMap::new();
        for session in self.iter() {
            usage = usage.changed(Usage::default(), session.usage());
            let own: &mut Usage = by_principal.entry(session.principal().into()).or_default();
            *own = own.changed(Usage::default(), session.usage());
        }
        if (usage, &by_principal) != (self.usage, &self.by_principal) {
            return Err("what sessions take up is not what was counted");
        }
        for session in self.iter() {
            session.check()?;
            if session.lock_bytes != self.locks.bytes_of(session.id) {
                return Err("what a session's locks take up is not what was counted");
            }
            let will = self.wills.get(session.id);
            if session.will_bytes != will.map_or(0, |will| will.will.bytes()) {
                return Err("what a session's will takes up is not what was counted");
            }
            if session.handler_bytes != self.handlers.bytes_of(session.id) {
                return Err("what a session's handlers take up is not what was counted");
            }
        }
        if self.locks.sessions().any(|session| self.get(session).is_none()) {
            return Err("a session that has ended has a lock");
        }
        let mut wills = self.wills.iter();
        if wills.any(|(session, will)| will.due_ms.is_none() && self.get(session).is_none()) {
            return Err("the will of a session that has ended is not due");
        }
        if self.handlers.sessions().any(|session| self.get(session).is_none()) {
            return Err("a session that has ended has a handler");
        }
        self.check_messaging()?;
        self.wills.check()?;
        self.handlers.check()?;
        self.locks.check()
    }

    /// The part's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        let parts =
            [self.locks.hash(), self.wills.hash(), self.handlers.hash(), self.unused.hash()];
        let others = [self.messaging.hash(), self.backlog.hash()];
        parts.into_iter().chain(others).fold(self.sum.value(), u64::wrapping_add)
    }

    /// The principal of a session; empty if it is anonymous or has ended.
    pub(crate) fn principal(&self, id: SessionId) -> &str {
        self.get(id).map_or("", Session::principal)
    }

    /// Gives a session the profile of new credentials, which may be those of another principal.
    pub(crate) fn reauthenticate(
        &mut self,
        id: SessionId,
        profile: Profile,
    ) -> Result<(), Rejection> {
        let former = self.get(id).ok_or(Rejection::NoSuchSession)?;
        let mut session = former.clone();
        session.set_profile(profile);
        let (bytes, former_bytes) = (session.usage().bytes, former.usage().bytes);
        let is_same = session.principal() == former.principal();
        let growth = if is_same { bytes.saturating_sub(former_bytes) } else { bytes };
        self.check_room(&session, bytes, growth)?;
        if !is_same {
            self.check_session_count(self.usage_of(session.principal()))?;
            let former = former.principal().to_owned();
            self.messaging.change_principal(id, &former, session.principal());
        }
        self.remove(id);
        self.insert(session);
        Ok(())
    }

    /// Lets a new session share the memory of its roles with its neighbour, if they are equal.
    pub(crate) fn share_roles(&self, session: &mut Session) {
        if let Some((_, neighbour)) = self.by_id.get_prev(&session.id) {
            session.share_roles(neighbour);
        }
    }

    /// Adds a session; there is none of its identifier.
    pub(crate) fn insert(&mut self, session: Session) {
        self.index(&session);
        self.by_client.extend(client_key(&session));
        self.insert_unordered(session);
    }

    /// As [`Self::insert`] for a session of a snapshot. Its keys wait in `keys` for [`Self::restore_keys`].
    pub(crate) fn restore(&mut self, session: Session, keys: &mut RestoredKeys) {
        match session.expires_at_ms() {
            Some(at_ms) => keys.of_expiry.push((at_ms, session.id)),
            None => self.index(&session),
        }
        keys.of_client.extend(client_key(&session));
        self.insert_unordered(session);
    }

    /// Indexes the restored sessions. The keys are sorted first, because random insertions into a large tree miss the CPU cache.
    pub(crate) fn restore_keys(&mut self, mut keys: RestoredKeys) {
        keys.of_expiry.sort_unstable();
        keys.of_client.sort_unstable();
        self.by_expiry.extend(keys.of_expiry);
        self.by_client.extend(keys.of_client);
    }

    fn insert_unordered(&mut self, session: Session) {
        for item in session.items() {
            self.sum.add(item);
        }
        if let Some(until_ms) = validity(&session) {
            self.by_validity.insert((until_ms, session.id));
        }
        self.account(session.principal(), Usage::default(), session.usage());
        self.by_id.insert(session.id, Arc::new(session));
    }

    /// Changes a session in anything but its answers.
    pub(crate) fn change(&mut self, id: SessionId, change: impl FnOnce(&mut Session)) {
        let Some(shared) = self.by_id.get_mut(&id) else { return };
        let session = Arc::make_mut(shared);
        let (before, usage) = ((session.host, session.state), session.usage());
        self.sum.remove(session.record_item());
        change(session);
        self.sum.add(session.record_item());
        let after = Arc::clone(shared);
        self.account(after.principal(), usage, after.usage());
        if let Some(until_ms) = after.profile().valid_until_ms() {
            match validity(&after) {
                Some(_) => self.by_validity.insert((until_ms, id)),
                None => self.by_validity.remove(&(until_ms, id)),
            };
        }
        if before != (after.host, after.state) {
            self.unindex(before.0, expiry(before.1, &after), id);
            self.index(&after);
        }
    }

    /// Applies an input to a session's state; gives the result.
    pub(crate) fn transition(&mut self, id: SessionId, input: SessionInput) -> Transition {
        let Some(session) = self.get(id) else { return Transition::Unchanged };
        let next = session.state.next(input);
        match next {
            Transition::State(state) => {
                self.change(id, |session| session.state = state);
                self.wills.reschedule(id, Some(state));
            }
            Transition::Ended => {
                self.messaging.remove(id, session.principal().into());
                self.remove(id);
                self.handlers.remove_all_of(id);
                self.wills.reschedule(id, None);
            }
            Transition::Unchanged => {}
        }
        next
    }

    /// Keeps the answer to a session's next request. A session that has just ended keeps none.
    pub(crate) fn answer(
        &mut self,
        id: SessionId,
        index: Index,
        outcome: &Outcome,
        answered_below: u64,
    ) {
        let Some(session) = self.by_id.get_mut(&id) else { return };
        let (sum, session) = (&mut self.sum, Arc::make_mut(session));
        let before = session.answers_usage();
        session.ring.push(id, index, outcome, answered_below, |item, comes| {
            if comes { sum.add(item) } else { sum.remove(item) }
        });
        let after = session.answers_usage();
        if before != after {
            let profile = Arc::clone(&session.profile);
            self.account(&profile.principal, before, after);
        }
    }

    fn remove(&mut self, id: SessionId) {
        let Some(session) = self.by_id.remove(&id) else { return };
        for item in session.items() {
            self.sum.remove(item);
        }
        self.unindex(session.host, session.expires_at_ms(), id);
        if let Some(key) = client_key(&session) {
            self.by_client.remove(&key);
        }
        if let Some(until_ms) = session.profile().valid_until_ms() {
            self.by_validity.remove(&(until_ms, id));
        }
        self.account(session.principal(), session.usage(), Usage::default());
    }

    fn index(&mut self, session: &Session) {
        match session.expires_at_ms() {
            Some(at_ms) => self.by_expiry.insert((at_ms, session.id)).is_some(),
            None => self.by_host.insert((session.host, session.id)).is_some(),
        };
    }

    fn unindex(&mut self, host: Host, expires_at_ms: Option<u64>, id: SessionId) {
        match expires_at_ms {
            Some(at_ms) => self.by_expiry.remove(&(at_ms, id)).is_some(),
            None => self.by_host.remove(&(host, id)).is_some(),
        };
    }
}

/// The digests of a session's client identifier and principal. Those of different texts may be equal.
fn client_key(session: &Session) -> Option<(u64, u64, SessionId)> {
    Some((digest(session.client()?.as_bytes()), digest(session.principal().as_bytes()), session.id))
}

/// When the expiry of its credentials ends a session or its connection, in wall time.
fn validity(session: &Session) -> Option<u64> {
    let waits = || session.detached_at_ms().is_some() && session.outlasts_credentials();
    session.profile().valid_until_ms().filter(|_| !waits())
}

/// When a session in this state expires.
fn expiry(state: SessionState, session: &Session) -> Option<u64> {
    match state {
        SessionState::Active => None,
        SessionState::Detached { at_ms } => {
            Some(at_ms.saturating_add(session.profile.reconnect_timeout_ms))
        }
    }
}
