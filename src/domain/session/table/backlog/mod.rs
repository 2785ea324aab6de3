//! The changes of the rules that have not reached all sessions yet. From feature level 9 on.
//!
//! A cursor goes round the identifiers of the sessions, and brings each session up to date with all pending changes. A change is
//! complete one lap after it was made, so a later change never sets an earlier one back. Connected sessions have a pass of their own,
//! and a session that a command uses is brought up to date first. The backlog remembers those until the cursor reaches them.

pub(crate) mod consequences;

use std::borrow::Cow;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use minicbor::{Decode, Encode};

use self::consequences::{Consequences, Fate};
use super::SessionTable;
use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::{Index, NodeId, SessionId};
use crate::session::profile::Profile;
use crate::session::record::{Host, Session};

/// Changes that can be pending at the same time.
pub(crate) const PENDING_CHANGES_MAX: usize = 1_000;
/// Work of deciding what one pending change does to a session.
pub(crate) const DECISION_WORK: usize = 200;

#[derive(Debug, Clone, Default)]
pub(super) struct Backlog {
    /// Oldest first.
    changes: Vector<Arc<Change>>,
    progress: Progress,
    /// Sessions that the cursor has yet to reach, with the newest change that each has followed. They may have ended.
    marks: OrdMap<SessionId, Index>,
    /// Of the changes and the marks.
    sum: ItemSum,
}

/// A place of the cursor: the number of laps, and the next identifier.
type Place = (u64, u64);

#[derive(Debug, Clone, Copy, Default, Encode, Decode)]
struct Progress {
    #[n(0)]
    cursor: Place,
    /// The newest change that has reached all connected sessions.
    #[n(1)]
    reached: u64,
    /// The newest change for which the present pass over the connected sessions has begun.
    #[n(2)]
    reaching: u64,
    /// The node, the incarnation and the session that this pass has visited last.
    #[n(3)]
    visited: [u64; 3],
}

#[derive(Debug, Encode, Decode)]
struct Change {
    /// The index of its command.
    #[n(0)]
    at: u64,
    /// The change is complete when the cursor is here.
    #[n(1)]
    end: Place,
    #[n(2)]
    consequences: Consequences,
}

/// One item of a snapshot.
#[derive(Debug, Encode, Decode)]
enum Stored<'a> {
    #[n(0)]
    Progress(#[n(0)] Progress),
    #[n(1)]
    Change(#[cbor(b(0), with = "minicbor::bytes")] &'a [u8]),
    #[n(2)]
    Mark(#[n(0)] u64, #[n(1)] u64),
}

impl Change {
    fn encoded(&self) -> Vec<u8> {
        minicbor::to_vec(self).unwrap_or_default()
    }

    fn item(&self) -> u64 {
        item(ItemKind::Backlog, [digest(&self.encoded())])
    }
}

fn profile_with(session: &Session, roles: Option<Vec<String>>) -> Cow<'_, Profile> {
    let profile: &Profile = session.profile();
    roles.map_or(Cow::Borrowed(profile), |roles| Cow::Owned(profile.with_roles(roles.into())))
}

fn mark_item(id: SessionId, followed: Index) -> u64 {
    item(ItemKind::Backlog, [id.0, followed.0])
}

impl Backlog {
    /// The place at which the cursor reaches a session next.
    fn place_of(&self, id: SessionId) -> Place {
        let (lap, next) = self.progress.cursor;
        (lap.saturating_add(u64::from(id.0 < next)), id.0)
    }

    /// The changes that a session has not followed, oldest first.
    fn ahead_of(&self, id: SessionId, profile: &Profile) -> impl Iterator<Item = &Arc<Change>> {
        let followed = self.marks.get(&id).copied().unwrap_or_default().max(profile.opened);
        let place = self.place_of(id);
        self.changes.iter().filter(move |it| it.at > followed.0 && it.end > place)
    }

    fn push(&mut self, change: Change) {
        self.sum.add(change.item());
        self.changes.push_back(Arc::new(change));
    }

    fn set_mark(&mut self, id: SessionId, followed: Option<Index>) {
        if let Some(former) = self.marks.remove(&id) {
            self.sum.remove(mark_item(id, former));
        }
        if let Some(followed) = followed {
            self.sum.add(mark_item(id, followed));
            self.marks.insert(id, followed);
        }
    }

    fn hash_with(&self, sum: ItemSum) -> u64 {
        if self.changes.is_empty() {
            return 0;
        }
        let Progress { cursor: (lap, next), reached, reaching, visited: [node, run, id] } =
            self.progress;
        sum.value()
            .wrapping_add(item(ItemKind::Backlog, [lap, next, reached, reaching, node, run, id]))
    }

    /// The part's share of the state hash.
    pub(super) fn hash(&self) -> u64 {
        self.hash_with(self.sum)
    }

    /// The same, computed from nothing.
    pub(super) fn recomputed_hash(&self) -> u64 {
        let marks = self.marks.iter().map(|(id, followed)| mark_item(*id, *followed));
        self.hash_with(self.changes.iter().map(|it| it.item()).chain(marks).collect())
    }
}

impl SessionTable {
    /// How many changes of the rules have not reached all sessions. `FollowRules` continues them.
    #[must_use]
    #[inline]
    pub fn pending_changes(&self) -> usize {
        self.backlog.changes.len()
    }

    /// Whether all connected sessions have followed the changes up to this command.
    #[must_use]
    pub fn have_connected_followed(&self, index: Index) -> bool {
        let Backlog { changes, progress, .. } = &self.backlog;
        changes.iter().all(|it| it.at > index.0 || it.at <= progress.reached)
    }

    /// The profile of a session after the pending changes, or `None` if they end it. Session filters are compared with it.
    ///
    /// The session must be from this table, because a later one no longer knows the changes that have reached it.
    #[must_use]
    pub fn upcoming_profile<'a>(&self, session: &'a Session) -> Option<Cow<'a, Profile>> {
        let Fate { roles, ending, .. } = self.fate_of(session);
        ending.is_none().then(|| profile_with(session, roles))
    }

    /// The profile that decides which messages are for a session. A disconnected session follows the pending changes before it
    /// receives anything, so it has its [upcoming profile](Self::upcoming_profile).
    #[must_use]
    pub fn receiving_profile<'a>(&self, session: &'a Session) -> Option<Cow<'a, Profile>> {
        match self.is_anticipated(session) {
            true => self.upcoming_profile(session),
            false => Some(profile_with(session, None)),
        }
    }

    /// The receiving profile, even if the session is about to end. A revocation makes no new version of the rules, so it must not
    /// change the tree of a session.
    pub(crate) fn anticipated_profile<'a>(&self, session: &'a Session) -> Cow<'a, Profile> {
        let fate = self.is_anticipated(session).then(|| self.fate_of(session));
        profile_with(session, fate.and_then(|it| it.roles))
    }

    fn is_anticipated(&self, session: &Session) -> bool {
        self.pending_changes() > 0 && session.detached_at_ms().is_some()
    }

    /// The work of finding the upcoming profile of a session.
    pub(crate) fn upcoming_work(&self, session: &Session) -> usize {
        match self.pending_changes() {
            0 => 0,
            changes => changes * DECISION_WORK + session.profile().bytes(),
        }
    }

    /// Whether a principal with the prefix of this issuer, authority or backend has a session.
    pub(crate) fn has_users_of(&self, source: &str) -> bool {
        let prefix = format!("{source}:");
        let first = self.by_principal.get_next(prefix.as_str());
        first.is_some_and(|(principal, _)| principal.starts_with(&prefix))
    }

    /// Adds the consequences of the command `at`. The cursor will visit the `candidates` in any case.
    pub(crate) fn defer(
        &mut self,
        at: Index,
        consequences: Consequences,
        candidates: &[SessionId],
    ) {
        let backlog = &mut self.backlog;
        let (lap, next) = backlog.progress.cursor;
        backlog.push(Change { at: at.0, end: (lap.saturating_add(1), next), consequences });
        for id in candidates {
            if !backlog.marks.contains_key(id) {
                backlog.set_mark(*id, Some(Index::default()));
            }
        }
    }

    /// Whether a session has yet to follow a change, even one that does nothing to it.
    pub(crate) fn is_behind(&self, id: SessionId) -> bool {
        self.get(id).is_some_and(|it| self.backlog.ahead_of(id, it.profile()).next().is_some())
    }

    /// What the pending changes do to a session.
    pub(crate) fn fate_of(&self, session: &Session) -> Fate {
        let awaits_login = session.detached_at_ms().is_some() && session.outlasts_credentials();
        self.fate_with(session.id(), session.profile(), awaits_login)
    }

    /// What they would have done to a session that has just ended.
    pub(crate) fn fate_of_ended(&self, id: SessionId, profile: &Profile) -> Fate {
        self.fate_with(id, profile, false)
    }

    fn fate_with(&self, id: SessionId, profile: &Profile, awaits_login: bool) -> Fate {
        let mut fate = Fate::default();
        for change in self.backlog.ahead_of(id, profile) {
            change.consequences.decide(id, profile, awaits_login, &mut fate);
        }
        fate
    }

    /// Records that a session, which is behind, follows all pending changes now.
    pub(crate) fn mark_followed(&mut self, id: SessionId) {
        let newest = self.backlog.changes.back().map(|it| Index(it.at));
        self.backlog.set_mark(id, newest);
    }

    /// The next connected session that may be behind. `None` ends the pass over them.
    pub(crate) fn next_connected(&mut self) -> Option<SessionId> {
        let Backlog { changes, progress, .. } = &mut self.backlog;
        let newest = changes.back().map(|it| it.at).filter(|at| *at > progress.reached)?;
        if progress.reaching == progress.reached {
            progress.reaching = newest;
        }
        let [node, incarnation, id] = progress.visited;
        let visited = (Host { node: NodeId(node), incarnation }, SessionId(id));
        let next = self.by_host.range((Bound::Excluded(visited), Bound::Unbounded)).next();
        if next.is_none() {
            (progress.reached, progress.visited) = (progress.reaching, [0; 3]);
        }
        next.map(|(_, id)| *id)
    }

    /// Moves the pass over the connected sessions beyond one of them.
    pub(crate) fn pass_connected(&mut self, id: SessionId) {
        if let Some(session) = self.get(id) {
            self.backlog.progress.visited = [session.host().0, session.incarnation(), id.0];
        }
    }

    /// The next session that the cursor has to visit. `None` means that all changes are complete, and empties the backlog.
    pub(crate) fn next_behind(&mut self) -> Option<SessionId> {
        let Backlog { changes, progress, marks, .. } = &self.backlog;
        let end = changes.back()?.end;
        let needs_all = changes.iter().any(|it| it.consequences.needs_all_sessions);
        let reviews = !needs_all && changes.iter().any(|it| it.consequences.changes_permissions);
        let first_from = |from: SessionId| {
            let before = SessionId(from.0.saturating_sub(1));
            let found = [
                marks.get_next(&from).map(|(id, _)| *id),
                needs_all.then(|| self.after(before).next().map(Session::id)).flatten(),
                reviews.then(|| self.wills.first_from(from)).flatten(),
                reviews.then(|| self.locks.first_session_from(from)).flatten(),
            ];
            found.into_iter().flatten().min()
        };
        let next = first_from(SessionId(progress.cursor.1)).or_else(|| first_from(SessionId(0)));
        let next = next.filter(|id| self.backlog.place_of(*id) < end);
        if next.is_none() {
            self.backlog = Backlog::default();
        }
        next
    }

    /// Moves the cursor beyond the session that [`Self::next_behind`] has named.
    pub(crate) fn pass_behind(&mut self, id: SessionId) {
        let backlog = &mut self.backlog;
        let (lap, _) = backlog.place_of(id);
        let cursor =
            id.0.checked_add(1).map_or_else(|| (lap.saturating_add(1), 0), |next| (lap, next));
        backlog.progress.cursor = cursor;
        backlog.set_mark(id, None);
        while backlog.changes.front().is_some_and(|it| it.end <= cursor)
            && let Some(complete) = backlog.changes.pop_front()
        {
            backlog.sum.remove(complete.item());
        }
        if backlog.changes.is_empty() {
            *backlog = Backlog::default();
        }
    }

    /// The bodies of the backlog's items in a snapshot. An empty backlog has none.
    pub(crate) fn stored_backlog(&self) -> impl Iterator<Item = Vec<u8>> {
        let Backlog { changes, progress, marks, .. } = &self.backlog;
        let body = |stored: Stored<'_>| minicbor::to_vec(stored).unwrap_or_default();
        (changes.iter().map(move |it| body(Stored::Change(&it.encoded()))))
            .chain((!changes.is_empty()).then(|| body(Stored::Progress(*progress))))
            .chain(marks.iter().map(move |(id, followed)| body(Stored::Mark(id.0, followed.0))))
    }

    /// Adds one of these items; `None` if it is illegal.
    pub(crate) fn restore_backlog(&mut self, body: &[u8]) -> Option<()> {
        let backlog = &mut self.backlog;
        match minicbor::decode(body).ok()? {
            Stored::Change(change) if backlog.changes.len() < PENDING_CHANGES_MAX => {
                backlog.push(minicbor::decode(change).ok()?);
            }
            Stored::Change(_) => return None,
            _ if backlog.changes.is_empty() => return None,
            Stored::Progress(progress) => backlog.progress = progress,
            Stored::Mark(id, followed) => backlog.set_mark(SessionId(id), Some(Index(followed))),
        }
        Some(())
    }
}
