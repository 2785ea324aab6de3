//! What a session keeps for a client that acknowledges single messages and knows no positions, as those of MQTT do.
//!
//! The messages of a session are the values in the log after the position of its receipts. The queue has copies of them, for
//! the time after a purge.

pub mod copies;
pub mod progress;
pub mod queue;
pub mod receipts;
pub mod remainders;
pub(crate) mod shares;
mod waiting;

use std::sync::Arc;

use imbl::OrdSet;

use self::receipts::Receipts;
use super::record::estimates::Estimates;
use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::{Index, Position, SessionId};
use crate::selector::Selector;
use crate::small_map::SmallMap;
use crate::topic::path::TopicPath;

/// Unreleased messages are counted in steps of so many, so that the session's usage seldom changes.
const UNRELEASED_PER_STEP: usize = 256;
/// The same for the open messages in the receipts.
const OPEN_PER_STEP: usize = 64;

/// How a subscription receives its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriptionOptions {
    /// Its messages wait while the client is away.
    pub is_queued: bool,
    /// Each message is dealt to one of the sessions that share a subscription of this name.
    pub is_shared: bool,
    /// Only the front reads them.
    pub of_front: u64,
}

/// A subscription that its client names. It has a scope in the selections of its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// The command that made it, and its identifier. Earlier values are not its messages.
    pub since: Index,
    /// The command that gave it these options, or ended it.
    pub renewed: Index,
    /// It is only kept, under its [`ended_name`], for messages that its client has not acknowledged.
    pub is_ended: bool,
    pub selector: Selector,
    pub options: SubscriptionOptions,
}

/// The subscriptions and the unfinished messages of one session.
#[derive(Debug, Clone, Default)]
pub struct Messaging {
    subscriptions: SmallMap<Arc<str>, Subscription>,
    /// Numbers of messages from the client that have been published, and that it may send again.
    unreleased: OrdSet<u16>,
    receipts: Receipts,
    pub(super) overflows_until: Option<u64>,
    /// Of the subscriptions and the unreleased messages.
    sum: ItemSum,
    /// The length of the subscriptions' names.
    name_bytes: usize,
    /// Subscriptions that let their messages wait.
    queued: u32,
    /// Subscriptions without a literal prefix.
    pub(super) unprefixed: u32,
}

impl SubscriptionOptions {
    /// This bit of `of_front` marks the membership of a work queue, which delivers jobs instead of the session's events.
    pub const WORKER: u64 = 1 << 5;
    /// The selector of such a subscription. No MQTT client can publish to it.
    pub const WORKER_SELECTOR: &str = ">$jobs";

    #[must_use]
    pub fn is_worker(self) -> bool {
        self.of_front & Self::WORKER != 0
    }

    /// The two marks as they are stored.
    pub(crate) fn flags(self) -> u8 {
        u8::from(self.is_queued) | u8::from(self.is_shared) << 1
    }

    pub(crate) fn of(flags: u8, of_front: u64) -> Self {
        Self { is_queued: flags & 1 != 0, is_shared: flags & 2 != 0, of_front }
    }
}

/// The name under which an ended subscription is kept, so that its own is free for a new one. No client's name has U+0000.
#[must_use]
pub fn ended_name(name: &str, since: Index) -> String {
    format!("{name}\0{since}")
}

/// The name that a subscription had before its end.
#[must_use]
pub fn given_name(name: &str) -> &str {
    name.split_once('\0').map_or(name, |(given, _)| given)
}

/// The scope of the subscriptions that were given a name. It is the same in all sessions, so that these form one group in the
/// fan-out.
pub(crate) fn scope_of(name: &str) -> String {
    format!("subscription-{:x}", digest(given_name(name).as_bytes()))
}

impl Subscription {
    /// Its three marks as they are stored.
    pub(crate) fn flags(&self) -> u8 {
        self.options.flags() | u8::from(self.is_ended) << 2
    }

    fn item(&self, name: &str) -> u64 {
        let Self { since, renewed, selector, options, is_ended: _ } = self;
        let [name, selector] = [name, selector.as_str()].map(|text| digest(text.as_bytes()));
        let flags = self.flags().into();
        item(ItemKind::Subscription, [name, selector, since.0, renewed.0, flags, options.of_front])
    }
}

fn unreleased_item(number: u16) -> u64 {
    item(ItemKind::Unreleased, [number.into()])
}

impl Messaging {
    /// By their names.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&Arc<str>, &Subscription)> {
        self.subscriptions.iter()
    }

    #[must_use]
    pub fn subscription(&self, name: &str) -> Option<&Subscription> {
        self.subscriptions.get(name)
    }

    /// Whether a subscription, ended or not, has the scope of this name.
    pub(crate) fn uses_scope(&self, name: &str) -> bool {
        let first = self.subscriptions.first_from(given_name(name));
        first.is_some_and(|(other, _)| given_name(other) == given_name(name))
    }

    /// In rising order.
    pub fn unreleased(&self) -> impl Iterator<Item = u16> {
        self.unreleased.iter().copied()
    }

    #[must_use]
    pub fn receipts(&self) -> &Receipts {
        &self.receipts
    }

    /// The position after which messages wait for the client; `None` if no subscription lets them.
    #[must_use]
    pub fn queued_after(&self) -> Option<Position> {
        (self.queued > 0).then_some(self.receipts.position)
    }

    /// The entry up to which the queue may lack messages of the session, because it had no room for them. From feature level 8 on.
    #[must_use]
    pub fn overflows_until(&self) -> Option<u64> {
        self.overflows_until
    }

    pub(crate) fn is_unreleased(&self, number: u16) -> bool {
        self.unreleased.contains(&number)
    }

    /// Replaces a subscription; `None` ends it.
    pub(crate) fn put(&mut self, name: &str, subscription: Option<Subscription>) {
        if let Some(former) = self.subscriptions.remove(name) {
            self.sum.remove(former.item(name));
            self.unprefixed -= u32::from(former.selector.prefix().is_none());
            self.queued -= u32::from(former.options.is_queued);
            self.name_bytes -= name.len();
        }
        if let Some(subscription) = subscription {
            self.add(name, subscription, None);
        }
    }

    /// Adds a subscription; there is none of its name. The name shares its memory with the selector or with `like`, if it can.
    pub(crate) fn add(&mut self, name: &str, subscription: Subscription, like: Option<&Self>) {
        self.sum.add(subscription.item(name));
        self.unprefixed += u32::from(subscription.selector.prefix().is_none());
        self.queued += u32::from(subscription.options.is_queued);
        self.name_bytes += name.len();
        let path = subscription.selector.prefix().filter(|path| path.as_str() == name);
        let name = match like.and_then(|like| like.subscriptions.get_key_value(name)) {
            Some((same, _)) => Arc::clone(same),
            None => path.map_or_else(|| name.into(), TopicPath::to_shared),
        };
        self.subscriptions.insert(name, subscription);
    }

    /// Frees the memory of a subscription's name and selector if `other` has the same.
    pub(super) fn share_subscription(&mut self, name: &str, other: &Self) {
        if let Some((name, Subscription { selector, .. })) = other.subscriptions.get_key_value(name)
            && let Some(own) = self.subscriptions.get(name)
            && (&own.selector, own.selector.bytes()) == (selector, selector.bytes())
        {
            let own = Subscription { selector: selector.clone(), ..*own };
            self.subscriptions.insert(Arc::clone(name), own);
        }
    }

    pub(crate) fn set_unreleased(&mut self, number: u16, is_unreleased: bool) {
        if is_unreleased && self.unreleased.insert(number).is_none() {
            self.sum.add(unreleased_item(number));
        } else if !is_unreleased && self.unreleased.remove(&number).is_some() {
            self.sum.remove(unreleased_item(number));
        }
    }

    /// Replaces the receipts. Their position never falls.
    pub(crate) fn record(&mut self, receipts: Receipts) {
        let position = receipts.position.max(self.receipts.position);
        self.receipts = Receipts { position, ..receipts };
    }

    /// Estimated memory, in bytes.
    pub(super) fn bytes(&self, estimates: Estimates) -> usize {
        let steps = self.unreleased.len() / UNRELEASED_PER_STEP;
        let open = self.receipts.progress.as_ref().map_or(0, |it| it.open_count());
        let open_bytes = open / OPEN_PER_STEP * OPEN_PER_STEP * 16;
        let receipts_bytes = open_bytes + self.receipts.copies.as_ref().map_or(0, |it| it.bytes());
        let subscription_bytes =
            self.subscriptions.len() * estimates.subscription() + self.name_bytes;
        estimates.messaging()
            + subscription_bytes
            + steps * UNRELEASED_PER_STEP * 4
            + receipts_bytes
    }

    pub(super) fn item(&self, session: SessionId) -> u64 {
        let plain =
            item(ItemKind::Messaging, [session.0, self.receipts.digest(), self.sum.value()]);
        self.overflows_until.map_or(plain, |entry| item(ItemKind::Messaging, [plain, entry]))
    }

    /// The same, computed from nothing.
    pub(super) fn recomputed_item(&self, session: SessionId) -> u64 {
        let subscriptions = self.subscriptions().map(|(name, one)| one.item(name));
        let sum = subscriptions.chain(self.unreleased().map(unreleased_item)).collect();
        Self { sum, ..self.clone() }.item(session)
    }
}
