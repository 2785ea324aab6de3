//! The shared subscriptions of ended sessions that their groups still list. From feature level 7 on.
//!
//! A session may be a member of tens of thousands of groups, which is more than it can leave in one command. It ends at once,
//! and nothing is dealt to it any more. Further commands remove it from the groups.

use std::sync::Arc;

use imbl::OrdMap;

use super::messaging::is_member;
use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::SessionId;
use crate::limits::PRINCIPAL_SHARED_SUBSCRIPTIONS_MAX;
use crate::session::messaging::{Messaging, Subscription};

/// Groups that a session leaves in one command. No session has more below feature level 7.
pub(super) const LEAVING_MAX: usize = PRINCIPAL_SHARED_SUBSCRIPTIONS_MAX;

/// They count towards the limits on shared subscriptions, so there are few sessions here.
#[derive(Debug, Clone, Default)]
pub(super) struct EndedMembers {
    by_session: OrdMap<SessionId, Ended>,
}

#[derive(Debug, Clone)]
struct Ended {
    principal: Arc<str>,
    /// Only the members among its subscriptions are part of the state.
    messaging: Arc<Messaging>,
    /// Their number, which is never zero.
    members: usize,
}

/// A shared subscription of an ended session.
#[derive(Debug, Clone)]
pub(crate) struct EndedMember {
    pub(crate) session: SessionId,
    pub(crate) principal: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) subscription: Subscription,
}

impl Ended {
    fn members(&self, session: SessionId) -> impl Iterator<Item = EndedMember> {
        let members = self.messaging.subscriptions().filter(|(_, it)| is_member(it));
        members.map(move |(name, subscription)| EndedMember {
            session,
            principal: Arc::clone(&self.principal),
            name: Arc::clone(name),
            subscription: subscription.clone(),
        })
    }
}

impl EndedMembers {
    pub(super) fn is_empty(&self) -> bool {
        self.by_session.is_empty()
    }

    /// By session and name.
    pub(super) fn iter(&self) -> impl Iterator<Item = EndedMember> {
        self.by_session.iter().flat_map(|(session, ended)| ended.members(*session))
    }

    /// Keeps the members of a session if they are too many for one command; false if they must leave their groups now.
    pub(super) fn keep(
        &mut self,
        session: SessionId,
        principal: &Arc<str>,
        messaging: &Arc<Messaging>,
    ) -> bool {
        let members = messaging.subscriptions().filter(|(_, it)| is_member(it)).count();
        let is_kept = members > LEAVING_MAX && !self.by_session.contains_key(&session);
        if is_kept {
            let (principal, messaging) = (Arc::clone(principal), Arc::clone(messaging));
            self.by_session.insert(session, Ended { principal, messaging, members });
        }
        is_kept
    }

    /// Removes and returns at most `count` members of the first session, or of the first session of a principal.
    pub(super) fn take(&mut self, principal: Option<&str>, count: usize) -> Vec<EndedMember> {
        let is_wanted = |ended: &Ended| principal.is_none_or(|it| it == &*ended.principal);
        let first = self.by_session.iter().find(|(_, ended)| is_wanted(ended)).map(|(id, _)| *id);
        let Some(session) = first else { return Vec::new() };
        let Some(mut ended) = self.by_session.remove(&session) else { return Vec::new() };
        let taken: Vec<EndedMember> = ended.members(session).take(count).collect();
        ended.members = ended.members.saturating_sub(taken.len());
        if ended.members > 0 {
            let messaging = Arc::make_mut(&mut ended.messaging);
            taken.iter().for_each(|member| messaging.put(&member.name, None));
            self.by_session.insert(session, ended);
        }
        taken
    }

    /// Adds a member of a snapshot; false if it is none, is there already, or has another principal than its session.
    pub(super) fn restore(&mut self, member: &EndedMember) -> bool {
        let EndedMember { session, principal, name, subscription } = member;
        if !is_member(subscription) {
            return false;
        }
        let ended = self.by_session.entry(*session).or_insert_with(|| Ended {
            principal: Arc::clone(principal),
            messaging: Arc::default(),
            members: 0,
        });
        if ended.principal != *principal || ended.messaging.subscription(name).is_some() {
            return false;
        }
        Arc::make_mut(&mut ended.messaging).put(name, Some(subscription.clone()));
        ended.members += 1;
        true
    }

    /// The part's share of the state hash. Members leave in the order of their names, so their number says which are left.
    pub(super) fn hash(&self) -> u64 {
        if self.is_empty() {
            // As nearly always.
            return 0;
        }
        let items = self.by_session.iter().map(|(session, Ended { principal, members, .. })| {
            item(ItemKind::EndedMembers, [session.0, digest(principal.as_bytes()), *members as u64])
        });
        items.collect::<ItemSum>().value()
    }
}
