//! Withholds events that follow, in the log, the loss of a session's access to their topic.
//!
//! A change of interest has its place at the newest entry when the session handles it, which may be long after the
//! revocation. So live sessions leave the fan-out before an event that may revoke access, and a reader of the journal
//! passes such an event only if it knows what the session may see afterwards: the newest state shows no difference, or
//! the change of interest is queued. Unless it can take on the exact access at that event, it withholds the topics that the
//! change takes away.

use crate::delivery::fanout::session_queue::ReadOrder;
use crate::delivery::interest::Interest;
use quorate_domain::effect::{Effect, Event, SessionChange};
use quorate_domain::id::{Index, SessionId};
use quorate_domain::session::record::Session;
use quorate_domain::topic::info::TopicInfo;

/// The sessions whose access an event may change: their permissions, their trees, the selections that others make for them,
/// or that they are open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Concerned {
    All,
    One(SessionId),
}

impl Concerned {
    /// `None` for an event that changes nobody's access.
    pub(crate) fn by(effect: &Effect) -> Option<Self> {
        match effect {
            Effect::Configuration | Effect::BranchMappings { .. } => Some(Self::All),
            Effect::Session(changed) => match changed.change {
                SessionChange::Changed { .. } | SessionChange::Closed(_) => {
                    Some(Self::One(changed.session))
                }
                SessionChange::Opened | SessionChange::Moved { .. } | SessionChange::Detached => {
                    None
                }
            },
            Effect::SelectionsChanged { session, by_other: true, .. } => Some(Self::One(*session)),
            Effect::TopicAdded(_)
            | Effect::TopicRemoved(_)
            | Effect::Value { .. }
            | Effect::SelectionsChanged { .. }
            | Effect::LockPassed { .. } => None,
        }
    }
}

/// What one session's reader knows of a change of the session's access.
#[derive(Debug, Default)]
pub(crate) struct Revocation {
    /// `None` in the local log.
    session: Option<SessionId>,
    /// The access ahead differs from the access at the cursor.
    is_pending: bool,
    /// How often the session's identity has changed, and an entry up to which these changes lie.
    own_changes: (u32, u64),
    /// The first command before the next change of interest that may have revoked access.
    since: Option<Index>,
    /// The first interest of a replay includes all changes up to this command.
    pub(super) included: Index,
}

impl Revocation {
    /// To be called before each read. `ahead`: the interest after the next change of it, or else in the newest state.
    pub(crate) fn prepare(
        &mut self,
        record: &Session,
        applied: u64,
        order: &ReadOrder,
        ahead: &Interest,
    ) {
        self.session = Some(record.id());
        self.included = self.included.max(record.opened_at());
        let changes = record.role_version().wrapping_sub(1);
        if changes != self.own_changes.0 {
            self.own_changes = (changes, applied);
        }
        self.is_pending = !order.interest.has_access_of(ahead);
    }

    /// Whether an event may change the session's interest. A change of the session itself counts even if a later one undoes it.
    pub(super) fn is_change(&self, event: &Event) -> bool {
        match Concerned::by(&event.effect).filter(|_| event.position.index > self.included) {
            None => false,
            Some(Concerned::One(session)) => self.session == Some(session),
            Some(Concerned::All) => {
                // A later role or list can give back what this event takes away.
                let may_be_hidden = event.position.index.entry() <= self.own_changes.1;
                (self.is_pending || may_be_hidden) && !self.is_withholding()
            }
        }
    }

    /// Whether the reader has to wait before such an event until the session has queued its change of interest.
    pub(super) fn must_wait(&self, order: &ReadOrder) -> bool {
        self.is_pending && order.next.is_none()
    }

    /// Takes such an event for the cause of any loss of access that lies ahead.
    pub(crate) fn withhold_after(&mut self, event: &Event) {
        if self.is_pending && !matches!(event.effect, Effect::SelectionsChanged { .. }) {
            let index = event.position.index;
            self.since = Some(self.since.map_or(index, |since| since.min(index)));
        }
    }

    pub(crate) fn is_withholding(&self) -> bool {
        self.since.is_some()
    }

    /// The interest whose access decides whether an event is sent, besides that of the order. The removal of a topic that
    /// the client knows is always sent, since the change of interest no longer finds that topic.
    pub(super) fn limit<'a>(
        &self,
        event: &Event,
        topic: &TopicInfo,
        order: &'a ReadOrder,
    ) -> Option<&'a Interest> {
        let since = self.since.filter(|since| event.position.index > *since)?;
        let is_known_end = matches!(event.effect, Effect::TopicRemoved(_)) && topic.added <= since;
        order.next.as_deref().filter(|_| !is_known_end)
    }

    /// The reader has reached a change of interest. Gives the command after which events were withheld.
    pub(crate) fn end(&mut self) -> Option<Index> {
        self.since.take()
    }
}
