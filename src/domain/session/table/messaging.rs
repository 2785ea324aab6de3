//! The subscriptions and receipts of sessions, each counted as its session's.

use std::sync::Arc;

use imbl::OrdMap;

use super::SessionTable;
use super::ended_members::{EndedMember, EndedMembers, LEAVING_MAX};
use super::sharing::Sharing;
use crate::hash::ItemSum;
use crate::id::{Position, SessionId};
use crate::limits::Exceeded;
use crate::outcome::Rejection;
use crate::selector::Selector;
use crate::session::messaging::queue::Queue;
use crate::session::messaging::remainders::{Remainder, Remainders};
use crate::session::messaging::shares::Shares;
use crate::session::messaging::{Messaging, Subscription, given_name, scope_of};
use crate::session::record::Session;
use crate::session::record::estimates::Estimates;

/// Ended members that leave their groups when their principal changes a subscription.
const LEAVING_WITH_A_CHANGE: usize = 8;

/// Has the sessions that have ever had a subscription or an unreleased message.
#[derive(Debug, Clone, Default)]
pub(super) struct MessagingTable {
    pub(super) by_session: OrdMap<SessionId, Arc<Messaging>>,
    shares: Shares,
    pub(super) sharing: Sharing,
    ended: EndedMembers,
    remainders: Remainders,
    queue: Queue,
    sum: ItemSum,
}

pub(super) fn is_member(subscription: &Subscription) -> bool {
    subscription.options.is_shared && !subscription.is_ended
}

impl MessagingTable {
    pub(super) fn remove(&mut self, id: SessionId, principal: Arc<str>) {
        let Some(former) = self.by_session.remove(&id) else { return };
        self.sum.remove(former.item(id));
        let leaves_later = self.ended.keep(id, &principal, &former);
        for (name, subscription) in former.subscriptions() {
            let stays = leaves_later && is_member(subscription);
            if !stays {
                self.set_member(id, &principal, (name, subscription), false);
            }
            let (name, &Subscription { since, options, .. }) = (given_name(name), subscription);
            let is_last = || self.shares.members_of(name, &subscription.selector).len() == 1;
            if options.is_shared && options.is_queued && !(stays && is_last()) {
                let after = former.receipts().position.max(Position { index: since, ordinal: 0 });
                let (name, of_front, principal) =
                    (name.into(), options.of_front, Arc::clone(&principal));
                self.remainders.add(Remainder {
                    name,
                    since,
                    after,
                    of_front,
                    principal,
                    passes: 0,
                });
            }
            if !stays {
                self.end_empty_group(name, subscription);
            }
        }
        if leaves_later {
            self.make_room_for(&principal);
        }
    }

    /// Removes a few ended members of a principal. A client that has started a new session thus makes the room for its
    /// subscriptions as it repeats them, and does not depend on the leader's progress.
    fn make_room_for(&mut self, principal: &str) {
        if !self.ended.is_empty() {
            self.remove_ended(Some(principal), LEAVING_WITH_A_CHANGE);
        }
    }

    fn remove_ended(&mut self, principal: Option<&str>, count: usize) {
        for member in self.ended.take(principal, count) {
            let EndedMember { session, principal, name, subscription } = &member;
            self.set_member(*session, principal, (name, subscription), false);
            self.end_empty_group(name, subscription);
        }
    }

    /// Adds a subscription to its group or removes it, if it is a member.
    fn set_member(
        &mut self,
        id: SessionId,
        principal: &str,
        named: (&str, &Subscription),
        joins: bool,
    ) {
        if is_member(named.1) {
            self.shares.set(id, named, joins);
            self.sharing.set(principal, named.0, &named.1.selector, joins);
        }
    }

    /// Counts the shared subscriptions of a session for another principal.
    pub(super) fn change_principal(&mut self, id: SessionId, former: &str, next: &str) {
        let all = self.by_session.get(&id).into_iter().flat_map(|it| it.subscriptions());
        for (name, member) in all.filter(|(_, it)| is_member(it)) {
            self.sharing.set(former, name, &member.selector, false);
            self.sharing.set(next, name, &member.selector, true);
        }
    }

    /// The messages of a group end with its last member.
    fn end_empty_group(&mut self, name: &str, former: &Subscription) {
        if former.options.is_shared && self.shares.members_of(name, &former.selector).is_empty() {
            self.remainders.remove_group(name);
        }
    }

    /// The part's share of the state hash.
    pub(super) fn hash(&self) -> u64 {
        let parts = [self.remainders.hash(), self.queue.hash(), self.ended.hash()];
        parts.into_iter().fold(self.sum.value(), u64::wrapping_add)
    }

    /// The same, computed from nothing.
    pub(super) fn recomputed_hash(&self) -> u64 {
        let items = self.by_session.iter().map(|(id, one)| one.recomputed_item(*id));
        let sum = items.collect::<ItemSum>().value().wrapping_add(self.queue.recomputed_hash());
        sum.wrapping_add(self.remainders.recomputed_hash()).wrapping_add(self.ended.hash())
    }
}

impl SessionTable {
    /// `None` if the session has never had a subscription or an unreleased message.
    #[must_use]
    pub fn messaging(&self, id: SessionId) -> Option<&Messaging> {
        self.messaging.by_session.get(&id).map(Arc::as_ref)
    }

    /// The positions after which messages wait for clients.
    pub fn queue_positions(&self) -> impl Iterator<Item = Position> {
        self.all_messaging().filter_map(|(_, messaging)| messaging.queued_after())
    }

    /// By session.
    pub(crate) fn all_messaging(&self) -> impl Iterator<Item = (SessionId, &Messaging)> {
        self.messaging.by_session.iter().map(|(id, messaging)| (*id, &**messaging))
    }

    pub(crate) fn shares(&self) -> &Shares {
        &self.messaging.shares
    }

    /// Whether groups of shared subscriptions still list sessions that have ended. `ExpireSessions` removes them.
    #[must_use]
    pub fn has_ended_members(&self) -> bool {
        !self.messaging.ended.is_empty()
    }

    pub(crate) fn ended_members(&self) -> impl Iterator<Item = EndedMember> {
        self.messaging.ended.iter()
    }

    /// Removes as many of them as one command may.
    pub(crate) fn remove_ended_members(&mut self) {
        self.messaging.remove_ended(None, LEAVING_MAX);
    }

    /// Adds one of a snapshot, after the subscriptions of all sessions; false if it cannot be.
    pub(crate) fn restore_ended_member(&mut self, member: &EndedMember) -> bool {
        let is_legal = self.messaging.ended.restore(member);
        if is_legal {
            let EndedMember { session, principal, name, subscription } = member;
            self.messaging.set_member(*session, principal, (name, subscription), true);
        }
        is_legal
    }

    /// The copies of the messages that sessions wait for.
    #[must_use]
    pub fn queue(&self) -> &Queue {
        &self.messaging.queue
    }

    pub(crate) fn queue_mut(&mut self) -> &mut Queue {
        &mut self.messaging.queue
    }

    pub(crate) fn remainders(&self) -> &Remainders {
        &self.messaging.remainders
    }

    pub(crate) fn remainders_mut(&mut self) -> &mut Remainders {
        &mut self.messaging.remainders
    }

    /// The next remainder that a session has to deliver: the attached members that acknowledge messages take it in turn,
    /// oldest first, if they still `may_join` the group of that name. True: all others have passed it on. The last member
    /// discards what it may not read, so members that `may_read` the group's branch come first, even while they are absent.
    #[must_use]
    pub fn remainder_for(
        &self,
        id: SessionId,
        may_join: impl Fn(&Session, &str) -> bool,
        may_read: impl Fn(&Session, &Selector) -> bool,
    ) -> Option<(&Remainder, bool)> {
        let is_ready = |id: SessionId, name: &str| {
            self.get(id).is_some_and(|it| it.detached_at_ms().is_none() && may_join(it, name))
        };
        let mut shared = self.messaging(id)?.subscriptions().filter(|(_, it)| it.options.is_shared);
        shared.find_map(|(name, own)| {
            let remainder = self.remainders().of_group(name).next()?;
            let members = self.shares().members_of(name, &own.selector);
            let reads = |id: SessionId| {
                self.get(id).is_some_and(|it| may_join(it, name) && may_read(it, &own.selector))
            };
            let has_reader = members.iter().any(|it| it.is_queued && reads(it.session));
            let mut ready = (members.iter())
                .filter(|it| it.is_queued && is_ready(it.session, name))
                .filter(|it| !has_reader || reads(it.session))
                .peekable();
            let chosen =
                ready.by_ref().take((remainder.passes as usize).saturating_add(1)).last()?;
            (chosen.session == id).then(|| (remainder, ready.peek().is_none()))
        })
    }

    /// What a session would have after a change, if there is room for that.
    pub(crate) fn messaging_after(
        &self,
        id: SessionId,
        change: impl FnOnce(&mut Messaging),
    ) -> Result<Messaging, Rejection> {
        let session = self.get(id).ok_or(Rejection::NoSuchSession)?;
        let mut next = self.messaging(id).cloned().unwrap_or_default();
        change(&mut next);
        let growth = next.bytes(session.estimates).saturating_sub(session.messaging_bytes);
        self.check_growth(session, growth)?;
        Ok(next)
    }

    /// The shared subscriptions of a principal, and how many of their groups can match one name.
    #[must_use]
    pub fn sharing_of(&self, principal: &str) -> (u32, u32) {
        self.messaging.sharing.of(principal)
    }

    /// Checks one more shared subscription of a session. The two numbers are the limits of its principal.
    pub(crate) fn check_sharing(
        &self,
        id: SessionId,
        name: &str,
        selector: &Selector,
        members_max: u32,
        overlap_max: u32,
    ) -> Result<(), Exceeded> {
        let check_pool = |limit, value, demand| self.check_pool(limit, value, demand);
        self.messaging.sharing.check(
            self.principal(id),
            name,
            selector,
            [members_max, overlap_max],
            check_pool,
        )
    }

    /// Replaces what a session has. `name` is the only subscription whose membership of a group may differ.
    pub(crate) fn set_messaging(&mut self, id: SessionId, next: Messaging, name: Option<&str>) {
        let principal = self.by_id.get(&id).map_or("", |session| session.principal());
        let table = &mut self.messaging;
        let next = Arc::new(next);
        let former = table.by_session.insert(id, Arc::clone(&next));
        for (messaging, is_next) in former.iter().map(|it| (it, false)).chain([(&next, true)]) {
            let item = messaging.item(id);
            if is_next {
                table.sum.add(item)
            } else {
                table.sum.remove(item)
            }
            if let Some(named) = name.and_then(|name| Some((name, messaging.subscription(name)?))) {
                table.set_member(id, principal, named, is_next);
            }
        }
        if let Some(name) = name
            && let Some(replaced) = former.as_ref().and_then(|former| former.subscription(name))
        {
            table.end_empty_group(name, replaced);
        }
        if name.is_some() {
            table.make_room_for(principal);
        }
        self.count_messaging(id, &next);
    }

    /// Counts the subscriptions and receipts of a session as its own.
    fn count_messaging(&mut self, id: SessionId, messaging: &Messaging) {
        let Some(session) = self.get(id) else { return };
        let usage = (messaging.bytes(session.estimates), messaging.unprefixed);
        if (session.messaging_bytes, session.unprefixed) != usage {
            self.change(id, |session| (session.messaging_bytes, session.unprefixed) = usage);
        }
    }

    /// Lets a new subscription share the memory of an equal one of the session's neighbour. Identifiers are random, so the
    /// more devices have a filter, the more likely the neighbour has it, and no table of all filters is needed.
    pub(crate) fn share_subscription(&mut self, id: SessionId, name: &str) {
        let all = &self.messaging.by_session;
        let Some((other, like)) = all.range(..id).next_back() else { return };
        let Some(neighbour) = like.subscription(name).and_then(|_| self.by_id.get(other)) else {
            return;
        };
        let (neighbour, like) = (Arc::clone(neighbour), Arc::clone(like));
        if let Some(session) = self.by_id.get_mut(&id) {
            Arc::make_mut(session).interests.share_scope(&scope_of(name), &neighbour.interests);
        }
        if let Some(messaging) = self.messaging.by_session.get_mut(&id) {
            Arc::make_mut(messaging).share_subscription(name, &like);
        }
    }

    /// Forgets which QoS 2 messages clients may send again. After a loss of entries, their numbers may name new messages.
    pub(crate) fn forget_unreleased(&mut self) {
        let open = self.all_messaging().filter(|(_, it)| it.unreleased().next().is_some());
        for (id, former) in open.map(|(id, it)| (id, it.clone())).collect::<Vec<_>>() {
            let mut next = former.clone();
            former.unreleased().for_each(|number| next.set_unreleased(number, false));
            self.set_messaging(id, next, None);
        }
    }

    /// Raises the entry up to which the queue may lack messages of a session; false if the session has no receipts.
    pub(crate) fn record_overflow(&mut self, id: SessionId, entry: u64) -> bool {
        let Some(mut next) = self.messaging(id).cloned() else { return false };
        next.overflows_until = next.overflows_until.max(Some(entry));
        self.set_messaging(id, next, None);
        true
    }

    /// Adds the subscriptions and receipts of a snapshot to a session that has none.
    pub(crate) fn restore_messaging(&mut self, id: SessionId, messaging: Arc<Messaging>) {
        self.count_messaging(id, &messaging);
        for (name, member) in messaging.subscriptions().filter(|(_, it)| is_member(it)) {
            let principal = self.by_id.get(&id).map_or("", |session| session.principal());
            self.messaging.set_member(id, principal, (name, member), true);
        }
        self.messaging.sum.add(messaging.item(id));
        self.messaging.by_session.insert(id, messaging);
    }

    /// Counts all sessions by the figures of another feature level.
    pub(crate) fn recount(&mut self, estimates: Estimates) {
        let stale = self.iter().filter(|session| session.estimates != estimates);
        for id in stale.map(Session::id).collect::<Vec<_>>() {
            let messaging_bytes = self.messaging(id).map_or(0, |it| it.bytes(estimates));
            self.change(id, |it| (it.estimates, it.messaging_bytes) = (estimates, messaging_bytes));
        }
    }

    pub(super) fn check_messaging(&self) -> Result<(), &'static str> {
        let mut counted = MessagingTable::default();
        for (id, messaging) in self.all_messaging() {
            let unprefixed =
                messaging.subscriptions().filter(|(_, it)| it.selector.prefix().is_none());
            let unprefixed = unprefixed.count() as u32;
            if self.get(id).is_none_or(|it| {
                (it.messaging_bytes, it.unprefixed) != (messaging.bytes(it.estimates), unprefixed)
            }) {
                return Err("what a session's subscriptions take up is not what was counted");
            }
            for (name, subscription) in messaging.subscriptions() {
                counted.set_member(id, self.principal(id), (name, subscription), true);
            }
        }
        for EndedMember { session, principal, name, subscription } in self.ended_members() {
            counted.set_member(session, &principal, (&name, &subscription), true);
        }
        match counted.shares == self.messaging.shares && counted.sharing == self.messaging.sharing {
            true => Ok(()),
            false => Err("the groups are not those of the shared subscriptions"),
        }
    }
}
