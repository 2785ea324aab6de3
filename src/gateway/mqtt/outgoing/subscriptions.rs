//! The subscriptions of one client. Its session has them by their filters, with these options, which are stored:
//!
//! ```text
//! QoS (bits 0–1) · No Local (2) · Retain As Published (3) · begins with retained messages (4) · identifier, or 0 (32–63)
//! ```

use std::collections::BTreeMap;

use crate::domain::id::Index;
use crate::domain::session::messaging::SubscriptionOptions;
use crate::gateway::mqtt::codec::{FilterOptions, Qos, RetainHandling};
use crate::gateway::mqtt::names;

#[derive(Debug, Clone, Copy)]
struct Subscription {
    /// The command that has made it.
    since: Index,
    options: FilterOptions,
}

/// By their filters. The session limits their number.
#[derive(Debug, Default)]
pub(in crate::gateway::mqtt) struct Subscriptions {
    /// Filters without wildcards: a name is looked up here.
    exact: BTreeMap<String, Subscription>,
    with_wildcards: BTreeMap<String, Subscription>,
    shared: BTreeMap<String, Subscription>,
    /// Shared ones that have ended, by the request that ended them. Nobody else gets what was dealt to them before.
    ending: Vec<(u64, String, Subscription)>,
    /// How many have the option No Local.
    without_own: usize,
    /// How many have QoS 1 or 2.
    queued: usize,
}

/// What the subscriptions that match a message want together \[MQTT-3.3.4-2, -4\].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    /// The highest.
    pub(super) qos: Qos,
    pub(super) retain_as_published: bool,
    pub(super) subscription_ids: Vec<u32>,
}

impl Wanted {
    pub(super) fn by(options: FilterOptions) -> Self {
        let FilterOptions { qos, retain_as_published, subscription_id, .. } = options;
        Self { qos, retain_as_published, subscription_ids: subscription_id.into_iter().collect() }
    }
}

/// The options as the session keeps them. Whether the filter is new has been decided.
pub(in crate::gateway::mqtt) fn stored(
    options: FilterOptions,
    is_shared: bool,
) -> SubscriptionOptions {
    let FilterOptions { qos, no_local, retain_as_published, retain_handling, subscription_id } =
        options;
    let of_front = qos as u64
        | u64::from(no_local) << 2
        | u64::from(retain_as_published) << 3
        | u64::from(retain_handling == RetainHandling::Always) << 4
        | u64::from(subscription_id.unwrap_or(0)) << 32;
    SubscriptionOptions { is_queued: qos != Qos::AtMostOnce, is_shared, of_front }
}

pub(super) fn restored(SubscriptionOptions { of_front, .. }: SubscriptionOptions) -> FilterOptions {
    let has = |bit: u8| of_front & (1 << bit) != 0;
    FilterOptions {
        qos: Qos::of(of_front as u8 & 3).unwrap_or(Qos::ExactlyOnce),
        no_local: has(2),
        retain_as_published: has(3),
        retain_handling: if has(4) { RetainHandling::Always } else { RetainHandling::Never },
        subscription_id: Some((of_front >> 32) as u32).filter(|number| *number > 0),
    }
}

impl Subscriptions {
    fn of_kind(&mut self, filter: &str) -> &mut BTreeMap<String, Subscription> {
        match (names::is_shared(filter), filter.contains(['+', '#'])) {
            (true, _) => &mut self.shared,
            (false, true) => &mut self.with_wildcards,
            (false, false) => &mut self.exact,
        }
    }

    pub(in crate::gateway::mqtt) fn has(&self, filter: &str) -> bool {
        [&self.exact, &self.with_wildcards, &self.shared]
            .iter()
            .any(|kind| kind.contains_key(filter))
    }

    /// Whether messages wait for the client while it is away.
    pub(super) fn has_queue(&self) -> bool {
        self.queued > 0
    }

    /// Those that are not shared and whose filters begin so.
    pub(super) fn beginning_with(
        &self,
        start: &str,
    ) -> impl Iterator<Item = (&str, FilterOptions)> {
        let all = self.exact.iter().chain(&self.with_wildcards);
        all.filter(move |(filter, _)| filter.starts_with(start))
            .map(|(filter, one)| (&**filter, one.options))
    }

    /// Adds a subscription that the command at `index` has made, or replaces its options.
    pub(super) fn insert(&mut self, filter: &str, index: Index, options: FilterOptions) {
        let since = self.take(filter).map_or(index, |former| former.since);
        self.without_own += usize::from(options.no_local);
        self.queued += usize::from(options.qos != Qos::AtMostOnce);
        self.of_kind(filter).insert(filter.to_owned(), Subscription { since, options });
    }

    fn take(&mut self, filter: &str) -> Option<Subscription> {
        let taken = self.of_kind(filter).remove(filter)?;
        self.without_own -= usize::from(taken.options.no_local);
        self.queued -= usize::from(taken.options.qos != Qos::AtMostOnce);
        Some(taken)
    }

    /// Ends a subscription, as `request` has done in the session; true if there was one.
    pub(in crate::gateway::mqtt) fn remove(&mut self, filter: &str, request: u64) -> bool {
        let Some(removed) = self.take(filter) else { return false };
        if names::is_shared(filter) {
            self.ending.push((request, filter.to_owned(), removed));
        }
        true
    }

    /// The events have reached the change that this request has made.
    pub(super) fn reached(&mut self, request: u64) {
        self.ending.retain(|(ended_by, ..)| *ended_by != request);
    }

    fn matching(&self, name: &str) -> impl Iterator<Item = &Subscription> {
        let others = self.with_wildcards.iter().filter(|(filter, _)| names::matches(filter, name));
        self.exact.get(name).into_iter().chain(others.map(|(_, one)| one))
    }

    /// Whether it matters for a message of this name who has published it.
    pub(in crate::gateway::mqtt) fn has_no_local(&self, name: &str) -> bool {
        self.without_own > 0 && self.matching(name).any(|one| one.options.no_local)
    }

    /// `None` if no subscription wants the message of the command at `index`. `is_own`: this client has published it.
    pub(super) fn wanted(
        &self,
        name: &str,
        index: Index,
        is_own: bool,
        is_dealt_to: impl Fn(Index) -> bool,
    ) -> Option<Wanted> {
        let own = self
            .matching(name)
            .filter(|one| one.since < index && !(is_own && one.options.no_local));
        let shared =
            self.shared.iter().chain(self.ending.iter().map(|(_, filter, one)| (filter, one)));
        let dealt = shared.filter(|(filter, one)| {
            is_dealt_to(one.since)
                && names::without_share(filter).is_some_and(|it| names::matches(it, name))
        });
        let mut all = own.chain(dealt.map(|(_, one)| one)).map(|one| one.options);
        let mut wanted = Wanted::by(all.next()?);
        for options in all {
            wanted.qos = wanted.qos.max(options.qos);
            wanted.retain_as_published |= options.retain_as_published;
            wanted.subscription_ids.extend(options.subscription_id);
        }
        Some(wanted)
    }
}
