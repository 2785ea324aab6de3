//! The subscriptions of one client. Its session has them by their filters, with these options, which are stored:
//!
//! ```text
//! QoS (bits 0–1) · No Local (2) · Retain As Published (3) · begins with retained messages (4) · identifier, or 0 (32–63)
//! ```

mod filter_map;

use self::filter_map::FilterMap;
use super::packets::Addressed;
use super::record::{Message, ValueRecord};
use crate::codec::{FilterOptions, Qos, RetainHandling};
use crate::names;
use quorate_domain::id::Index;
use quorate_domain::session::messaging::{
    self, Messaging, SubscriptionOptions, ended_name, given_name,
};

/// Copies of one message that the shared subscriptions of a client get with QoS 2; further ones have QoS 1. All stay
/// recorded until the last is complete.
const EXACT_COPIES_MAX: usize = 32;
/// Ended and replaced subscriptions that are kept for their messages.
const KEPT_MAX: usize = 256;

#[derive(Debug, Clone, Copy)]
struct Subscription {
    /// The command that has made it.
    since: Index,
    options: FilterOptions,
}

/// A subscription as it was until it ended or got other options.
#[derive(Debug)]
struct Kept {
    /// The command that has ended or replaced it.
    end: Index,
    /// The index in the name under which the session has it.
    named: Index,
    filter: String,
    one: Subscription,
}

/// By their filters. The session limits their number.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// Filters without wildcards: a name is looked up here.
    exact: FilterMap<Subscription>,
    with_wildcards: FilterMap<Subscription>,
    shared: FilterMap<Subscription>,
    /// Shared ones that have ended, by the request that ended them. Nobody else gets what was dealt to them before.
    ending: Vec<(u64, String, Subscription)>,
    /// Those that the session keeps until their messages are acknowledged \[MQTT-3.10.4-3\], in the order of their ends.
    kept: Vec<Kept>,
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

    pub(super) fn address<'a>(self, name: &'a str, value: &ValueRecord<'a>) -> Addressed<'a> {
        Addressed {
            name,
            retain: self.retain_as_published && !value.transient,
            subscription_ids: self.subscription_ids,
            message: Message { qos: value.message.qos.min(self.qos), ..value.message },
        }
    }
}

/// The options as the session keeps them. Whether the filter is new has been decided.
pub(crate) fn stored(options: FilterOptions, is_shared: bool) -> SubscriptionOptions {
    let FilterOptions { qos, no_local, retain_as_published, retain_handling, subscription_id } =
        options;
    let of_front = qos as u64
        | u64::from(no_local) << 2
        | u64::from(retain_as_published) << 3
        | u64::from(retain_handling == RetainHandling::Always) << 4
        | u64::from(subscription_id.unwrap_or(0)) << 32;
    SubscriptionOptions { is_queued: qos != Qos::AtMostOnce, is_shared, of_front }
}

pub(crate) fn restored(of_front: u64) -> FilterOptions {
    let has = |bit: u8| of_front & (1 << bit) != 0;
    FilterOptions {
        qos: Qos::of(of_front as u8 & 3).unwrap_or(Qos::ExactlyOnce),
        no_local: has(2),
        retain_as_published: has(3),
        retain_handling: if has(4) { RetainHandling::Always } else { RetainHandling::Never },
        subscription_id: Some((of_front >> 32) as u32).filter(|number| *number > 0),
    }
}

/// Whether the next connection would begin a stored subscription with its retained messages.
pub(super) fn awaits_retained(messaging: &Messaging, stored: &messaging::Subscription) -> bool {
    stored.renewed > messaging.receipts().retained_or_copied()
        && stored.options.is_queued
        && restored(stored.options.of_front).retain_handling == RetainHandling::Always
}

impl Subscriptions {
    fn of_kind(&mut self, filter: &str) -> &mut FilterMap<Subscription> {
        match (names::is_shared(filter), filter.contains(['+', '#'])) {
            (true, _) => &mut self.shared,
            (false, true) => &mut self.with_wildcards,
            (false, false) => &mut self.exact,
        }
    }

    pub(crate) fn has(&self, filter: &str) -> bool {
        self.options(filter).is_some()
    }

    pub(super) fn options(&self, filter: &str) -> Option<FilterOptions> {
        self.find(filter).map(|one| one.options)
    }

    /// Whether the subscription that the command at `index` has made or renewed still lasts.
    pub(super) fn lasts_since(&self, filter: &str, index: Index) -> bool {
        self.find(filter).is_some_and(|one| one.since <= index)
    }

    fn find(&self, filter: &str) -> Option<&Subscription> {
        [&self.exact, &self.with_wildcards, &self.shared]
            .into_iter()
            .find_map(|kind| kind.get(filter))
    }

    pub(super) fn has_kept(&self) -> bool {
        !self.kept.is_empty()
    }

    /// The earliest end among the kept subscriptions.
    pub(super) fn first_kept_end(&self) -> Option<Index> {
        self.kept.first().map(|it| it.end)
    }

    pub(super) fn may_keep(&self) -> bool {
        self.kept.len() < KEPT_MAX
    }

    pub(super) fn has_shared(&self) -> bool {
        !self.shared.is_empty()
    }

    /// Whether messages wait for the client while it is away.
    pub(super) fn has_queue(&self) -> bool {
        self.queued > 0 || self.has_kept()
    }

    /// Those that are not shared and whose filters begin so.
    pub(super) fn beginning_with(
        &self,
        start: &str,
    ) -> impl Iterator<Item = (&str, FilterOptions)> {
        let all = self.exact.iter().chain(self.with_wildcards.iter());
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
    pub(crate) fn remove(&mut self, filter: &str, request: u64) -> bool {
        let Some(removed) = self.take(filter) else { return false };
        if names::is_shared(filter) {
            self.ending.push((request, filter.to_owned(), removed));
        }
        true
    }

    /// Ends a subscription that the session keeps, as the command at `index` has done; true if there was one.
    pub(crate) fn keep(&mut self, filter: &str, index: Index) -> bool {
        let Some(one) = self.take(filter) else { return false };
        self.kept.push(Kept { end: index, named: one.since, filter: filter.to_owned(), one });
        true
    }

    /// Keeps the options of a subscription for the messages before the command at `index`, which replaces them. That command
    /// ends a shared subscription, and makes a new one.
    pub(crate) fn keep_options(&mut self, filter: &str, index: Index) {
        if names::is_shared(filter) {
            self.keep(filter, index);
        } else if let Some(one) = self.find(filter).copied() {
            self.kept.push(Kept { end: index, named: index, filter: filter.to_owned(), one });
        }
    }

    /// Adds one that the session keeps under this name.
    pub(super) fn restore_kept(&mut self, name: &str, stored: &messaging::Subscription) {
        let (filter, since, end) = (given_name(name), stored.since, stored.renewed);
        let named = if name == ended_name(filter, since) { since } else { end };
        let one = Subscription { since, options: restored(stored.options.of_front) };
        self.kept.push(Kept { end, named, filter: filter.to_owned(), one });
    }

    /// The subscription that was made at `since` as it was at `index`, if it has ended or changed since then and is kept.
    fn kept_at(&self, since: Index, index: Index) -> Option<&Kept> {
        self.kept.iter().find(|it| it.one.since == since && index < it.end)
    }

    /// Forgets those that were kept for messages up to `acknowledged`; gives their names in the session.
    pub(super) fn take_kept(&mut self, acknowledged: Index) -> impl Iterator<Item = String> {
        let finished = self.kept.extract_if(.., move |it| it.end <= acknowledged);
        finished.map(|it| ended_name(&it.filter, it.named))
    }

    /// The events have reached the change that this request has made.
    pub(super) fn reached(&mut self, request: u64) {
        self.ending.retain(|(ended_by, ..)| *ended_by != request);
    }

    fn matching(&self, name: &str) -> impl Iterator<Item = &Subscription> {
        let others = self.with_wildcards.candidates(name);
        let others = others.filter(|(filter, _)| names::matches(filter, name));
        self.exact.get(name).into_iter().chain(others.map(|(_, one)| one))
    }

    /// Whether it matters for a message of this name who has published it.
    pub(crate) fn has_no_local(&self, name: &str) -> bool {
        self.without_own > 0 && self.matching(name).any(|one| one.options.no_local)
    }

    /// What those that are not shared and were `made_before` a command want of the message at `index`. `is_own`: this client
    /// has published it. `may_be_repeated`: an earlier connection may have sent it.
    pub(super) fn wanted(
        &self,
        name: &str,
        index: Index,
        made_before: Index,
        is_own: bool,
        may_be_repeated: bool,
    ) -> Option<Wanted> {
        let mut wanted: Option<Wanted> = None;
        let mut add = |one: &Subscription| {
            let options = one.options;
            if one.since >= index.min(made_before) || (is_own && options.no_local) {
                return;
            }
            match &mut wanted {
                None => wanted = Some(Wanted::by(options)),
                Some(wanted) => {
                    wanted.qos = wanted.qos.max(options.qos);
                    wanted.retain_as_published |= options.retain_as_published;
                    wanted.subscription_ids.extend(options.subscription_id);
                }
            }
        };
        // This runs for each delivery. Most clients have no wildcard and keep nothing, and plain
        // branches cost them less than a chain of iterators.
        if self.kept.is_empty() && self.with_wildcards.is_empty() {
            add(self.exact.get(name)?);
        } else if self.kept.is_empty() {
            self.matching(name).for_each(add);
        } else {
            let ended = self.kept.iter().filter(|it| {
                may_be_repeated
                    && index < it.end
                    && names::matches(&it.filter, name)
                    && self.find(&it.filter).is_none_or(|live| live.since != it.one.since)
                    && self.kept_at(it.one.since, index).is_some_and(|first| first.end == it.end)
            });
            // A message has the options of its time, so that it is the same on every connection.
            let live = self.matching(name);
            let live = live.map(|one| self.kept_at(one.since, index).map_or(one, |it| &it.one));
            live.chain(ended.map(|it| &it.one)).for_each(add);
        }
        wanted
    }

    /// The copies of a message for shared subscriptions, by their numbers.
    pub(super) fn dealt(&self, name: &str, value: &ValueRecord<'_>) -> Vec<(u16, Wanted)> {
        let ending = self.ending.iter().map(|(_, filter, one)| (filter, one));
        let kept = self.kept.iter().map(|it| (&it.filter, &it.one));
        let copies =
            self.shared.candidates(name).chain(ending).chain(kept).filter_map(|(filter, one)| {
                let copy = value.copy_for(one.since)?;
                names::matches(names::without_share(filter)?, name)
                    .then(|| (copy, Wanted::by(one.options)))
            });
        let mut copies: Vec<_> = copies.collect();
        copies.sort_unstable_by_key(|(copy, _)| *copy);
        for (_, wanted) in copies.iter_mut().skip(EXACT_COPIES_MAX) {
            wanted.qos = wanted.qos.min(Qos::AtLeastOnce);
        }
        copies
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_the_options_that_its_subscription_had_at_its_time() {
        let mut all = Subscriptions::default();
        all.insert("a", Index(10), restored(2));
        for (index, qos) in [(20, 0), (30, 1)] {
            all.keep_options("a", Index(index));
            all.insert("a", Index(index), restored(qos));
        }
        let levels = |all: &Subscriptions, may_be_repeated: bool| {
            [5, 15, 25, 35].map(|at| {
                let wanted = all.wanted("a", Index(at), Index(at), false, may_be_repeated);
                wanted.map(|it| it.qos as u8)
            })
        };
        let of_their_time = [None, Some(2), Some(0), Some(1)];
        assert_eq!([levels(&all, false), levels(&all, true)], [of_their_time; 2]);
        all.keep("a", Index(40));
        assert_eq!([levels(&all, false), levels(&all, true)], [[None; 4], of_their_time]);
        let names: Vec<_> = all.take_kept(Index(40)).collect();
        assert_eq!(names, [20, 30, 10].map(|index| ended_name("a", Index(index))));
    }
}
