//! Wills: what the cluster publishes for a session whose client is lost.
//!
//! | what happens to the session | its will |
//! |---|---|
//! | its client says goodbye | is deleted |
//! | its client is lost | is due after its delay |
//! | its client comes back before that | waits for the next loss |
//! | its client opens a newer session under its identifier | is deleted |
//! | it ends in any other way: expired, closed by a controller | is due at once |
//!
//! A will that is due is published by a command, once, and is gone then.
//!
//! The cluster notices the failure of a node seconds after the node's devices have. By then a device may be back under another
//! client identifier, so the will of its former session must not follow what it has published since. A `WillMark` records
//! whichever of the two comes first, and the other one deletes the will. An ordinary loss is not affected.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::SessionId;
use crate::session::state::SessionState;
use crate::topic::path::TopicPath;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// Estimated memory of a will without its path and value, in bytes.
const WILL_BYTES: usize = 256;

/// More wills than this at one path are those of a topic that many devices share.
const DEVICE_WILLS_MAX: usize = 16;

/// A value that is published when the client is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Will {
    pub path: TopicPath,
    pub value: TypedValue,
    /// How long after the loss, in milliseconds of log time.
    pub delay_ms: u64,
    /// With `transient` it needs no topic.
    pub options: UpdateOptions,
    /// It clears a retained message: it needs no topic, and removes one that a message has added.
    pub removes_topic: bool,
}

/// A will and when it is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingWill {
    pub will: Arc<Will>,
    /// In log time; none while the client is connected.
    pub due_ms: Option<u64>,
}

/// One of the two reasons that together delete the will of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WillMark {
    /// A newer session of the device has published to the will's path.
    Overtaken {
        /// The newest request of the will's session at that time. A later request proves that it has another client.
        last_request: u64,
    },
    /// The session has lost its node.
    Stranded,
}

/// The wills of all sessions, also of those that have ended just now.
#[derive(Debug, Clone, Default)]
pub struct WillTable {
    wills: OrdMap<SessionId, PendingWill>,
    by_due: OrdSet<(u64, SessionId)>,
    /// Those that are due at once, by path: thousands may wait when a node with many sessions is lost.
    at_once: OrdSet<(TopicPath, SessionId)>,
    /// All of them by path, with whether they need their topic.
    by_path: OrdSet<(TopicPath, bool, SessionId)>,
    marks: OrdMap<SessionId, WillMark>,
    /// The principals of the sessions that have ended.
    principals: OrdMap<SessionId, SmolStr>,
    sum: ItemSum,
}

impl Will {
    pub(crate) const REMOVES_TOPIC: u8 = 128;

    /// Its options and `removes_topic`, as they are stored.
    pub(crate) fn bits(&self) -> u8 {
        self.options.bits() | if self.removes_topic { Self::REMOVES_TOPIC } else { 0 }
    }

    /// Whether it is for the subscribers of its path, whichever topic is there by then. Other wills have no options.
    #[must_use]
    pub fn is_message(&self) -> bool {
        self.options.always || self.options.transient
    }

    /// Whether its value is to stay in the topic at its path.
    #[must_use]
    pub fn needs_topic(&self) -> bool {
        !self.options.transient && !self.removes_topic
    }

    /// Estimated memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        WILL_BYTES
            + self.path.as_str().len()
            + self.value.len()
            + self.options.headers.as_bytes().len()
    }

    /// Whether members of earlier versions cannot read it.
    pub(crate) fn has_options(&self) -> bool {
        self.bits() != 0
    }
}

impl PendingWill {
    /// The will of a session in this state; none: it has ended.
    pub(super) fn of(will: Arc<Will>, state: Option<SessionState>) -> Self {
        let due_ms = match state {
            Some(SessionState::Active) => None,
            Some(SessionState::Detached { at_ms }) => Some(at_ms.saturating_add(will.delay_ms)),
            None => Some(0),
        };
        Self { will, due_ms }
    }

    /// Its place among those that are due at once.
    fn at_once(&self, session: SessionId) -> Option<(TopicPath, SessionId)> {
        (self.due_ms == Some(0)).then(|| (self.will.path.clone(), session))
    }

    /// Its place in the order of paths.
    fn by_path(&self, session: SessionId) -> (TopicPath, bool, SessionId) {
        (self.will.path.clone(), self.will.needs_topic(), session)
    }

    fn item(&self, session: SessionId) -> u64 {
        let Will { path, value, delay_ms, options, .. } = &*self.will;
        let words = [
            session.0,
            self.due_ms.map_or(0, |due| due.saturating_add(1)),
            *delay_ms,
            digest(path.as_str().as_bytes()),
            u64::from(value.flags()),
            digest(value.bytes.as_deref().unwrap_or_default()),
        ];
        let plain = item(ItemKind::Will, words);
        match self.will.bits() {
            0 => plain,
            bits => item(ItemKind::Will, [plain, bits.into(), digest(options.headers.as_bytes())]),
        }
    }
}

impl WillMark {
    /// The mark as it is stored.
    pub(crate) fn word(self) -> u64 {
        match self {
            Self::Overtaken { last_request } => last_request.saturating_add(1),
            Self::Stranded => 0,
        }
    }

    pub(crate) fn of_word(word: u64) -> Self {
        word.checked_sub(1).map_or(Self::Stranded, |last_request| Self::Overtaken { last_request })
    }

    fn item(self, session: SessionId) -> u64 {
        item(ItemKind::Will, [session.0, self.word()])
    }
}

fn principal_item(session: SessionId, principal: &str) -> u64 {
    item(ItemKind::Will, [session.0, u64::MAX, digest(principal.as_bytes()), 0])
}

impl WillTable {
    /// The will of a session.
    #[must_use]
    pub fn get(&self, session: SessionId) -> Option<&PendingWill> {
        self.wills.get(&session)
    }

    /// All of them, by session.
    pub fn iter(&self) -> impl Iterator<Item = (SessionId, &PendingWill)> {
        self.wills.iter().map(|(session, will)| (*session, will))
    }

    /// The first session with a will from this identifier on.
    pub(super) fn first_from(&self, from: SessionId) -> Option<SessionId> {
        self.wills.get_next(&from).map(|(session, _)| *session)
    }

    /// The wills that are due at this log time, the longest due first.
    pub fn due(&self, log_time_ms: u64) -> impl Iterator<Item = (SessionId, &Will)> {
        let until = Bound::Included((log_time_ms, SessionId(u64::MAX)));
        let due = self.by_due.range((Bound::Unbounded, until));
        due.filter_map(|(_, session)| Some((*session, &*self.wills.get(session)?.will)))
    }

    /// Whether a will was due before this log time.
    pub(crate) fn is_any_overdue(&self, log_time_ms: u64) -> bool {
        self.by_due.get_min().is_some_and(|(due_ms, _)| *due_ms < log_time_ms)
    }

    /// The sessions whose wills for this path are due at once: all that have ended, and hardly any other.
    pub(super) fn due_at_once(&self, path: &TopicPath) -> Vec<SessionId> {
        if self.at_once.is_empty() {
            // As nearly always.
            return Vec::new();
        }
        let [first, last] = [0, u64::MAX].map(|id| (path.clone(), SessionId(id)));
        self.at_once.range(first..=last).map(|(_, session)| *session).collect()
    }

    /// Whether a will needs the topic at this path.
    pub(crate) fn need_topic(&self, path: &TopicPath) -> bool {
        let [first, last] = [0, u64::MAX].map(|id| (path.clone(), true, SessionId(id)));
        self.by_path.range(first..=last).next().is_some()
    }

    /// The sessions other than `own` that have a message for this path as their will, and so may be of one device. There are
    /// none if many devices share the path.
    #[must_use]
    pub fn of_device(&self, path: &TopicPath, own: Option<SessionId>) -> Vec<SessionId> {
        let mut others = self.few_at(path, own);
        others.retain(|session| self.get(*session).is_some_and(|it| it.will.is_message()));
        others
    }

    /// The sessions other than `own` with a will for this path; none if many devices share the path.
    pub(crate) fn few_at(&self, path: &TopicPath, own: Option<SessionId>) -> Vec<SessionId> {
        let first = (path.clone(), false, SessionId(0));
        let last = (path.clone(), true, SessionId(u64::MAX));
        let all = self.by_path.range(first..=last).map(|(_, _, session)| *session);
        let others = all.filter(|session| Some(*session) != own);
        let others: Vec<SessionId> = others.take(DEVICE_WILLS_MAX + 1).collect();
        if others.len() > DEVICE_WILLS_MAX { Vec::new() } else { others }
    }

    pub(super) fn mark(&self, session: SessionId) -> Option<WillMark> {
        self.marks.get(&session).copied()
    }

    /// All marks, by session.
    pub(crate) fn marks(&self) -> impl Iterator<Item = (SessionId, WillMark)> {
        self.marks.iter().map(|(session, mark)| (*session, *mark))
    }

    /// Replaces the mark of a session that has a will; none deletes it.
    pub(super) fn set_mark(&mut self, session: SessionId, mark: Option<WillMark>) {
        if let Some(former) = self.marks.remove(&session) {
            self.sum.remove(former.item(session));
        }
        if let Some(mark) = mark {
            self.sum.add(mark.item(session));
            self.marks.insert(session, mark);
        }
    }

    /// The principal of an ended session whose will has not been published yet.
    pub(crate) fn principal(&self, session: SessionId) -> Option<&str> {
        self.principals.get(&session).map(SmolStr::as_str)
    }

    /// All such principals, by session.
    pub(crate) fn principals(&self) -> impl Iterator<Item = (SessionId, &str)> {
        self.principals.iter().map(|(session, principal)| (*session, principal.as_str()))
    }

    /// Returns `false` if the session has no will, or its principal is recorded already.
    pub(super) fn record_principal(&mut self, session: SessionId, principal: &str) -> bool {
        let is_new = self.wills.contains_key(&session) && !self.principals.contains_key(&session);
        if is_new {
            self.sum.add(principal_item(session, principal));
            self.principals.insert(session, principal.into());
        }
        is_new
    }

    /// Replaces the will of a session; none deletes it.
    pub(super) fn set(&mut self, session: SessionId, will: Option<PendingWill>) {
        if let Some(former) = self.wills.remove(&session) {
            self.sum.remove(former.item(session));
            former.due_ms.map(|due| self.by_due.remove(&(due, session)));
            former.at_once(session).map(|place| self.at_once.remove(&place));
            self.by_path.remove(&former.by_path(session));
            self.set_mark(session, None);
            if let Some(principal) = self.principals.remove(&session) {
                self.sum.remove(principal_item(session, &principal));
            }
        }
        if let Some(will) = will {
            self.sum.add(will.item(session));
            will.due_ms.map(|due| self.by_due.insert((due, session)));
            will.at_once(session).map(|place| self.at_once.insert(place));
            self.by_path.insert(will.by_path(session));
            self.wills.insert(session, will);
        }
    }

    /// Sets when the will of a session is due, whose state is this now; none: it has ended.
    pub(super) fn reschedule(&mut self, session: SessionId, state: Option<SessionState>) {
        let Some(PendingWill { will, .. }) = self.wills.get(&session).cloned() else { return };
        let is_lost = state != Some(SessionState::Active);
        let mark = self.mark(session).filter(|mark| is_lost && *mark == WillMark::Stranded);
        self.set(session, Some(PendingWill::of(will, state)));
        self.set_mark(session, mark);
    }

    /// Checks that all orders agree.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let mut due: Vec<_> =
            self.iter().filter_map(|(session, will)| Some((will.due_ms?, session))).collect();
        due.sort_unstable();
        let at_once: OrdSet<(TopicPath, SessionId)> =
            self.iter().filter_map(|(session, will)| will.at_once(session)).collect();
        let by_path: OrdSet<(TopicPath, bool, SessionId)> =
            self.iter().map(|(session, will)| will.by_path(session)).collect();
        match due.iter().eq(self.by_due.iter())
            && at_once == self.at_once
            && by_path == self.by_path
            && self
                .marks
                .keys()
                .chain(self.principals.keys())
                .all(|session| self.wills.contains_key(session))
        {
            true => Ok(()),
            false => Err("the order of wills is not that of the wills"),
        }
    }

    /// The part's share of the state hash.
    pub(super) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// The same, computed from nothing.
    pub(super) fn recomputed_hash(&self) -> u64 {
        let wills = self.iter().map(|(session, will)| will.item(session));
        let marks = self.marks().map(|(session, mark)| mark.item(session));
        let principals = self.principals().map(|(session, it)| principal_item(session, it));
        wills.chain(marks).chain(principals).collect::<ItemSum>().value()
    }
}
