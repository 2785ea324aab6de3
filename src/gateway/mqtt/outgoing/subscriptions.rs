//! The subscriptions of one client. Each is a scope of its session's selections, so that it ends by itself.

use std::collections::BTreeMap;

use crate::gateway::mqtt::codec::{FilterOptions, Qos};
use crate::gateway::mqtt::names;
use crate::protocol::command::ClientCommand;

#[derive(Debug, Clone, Copy)]
struct Subscription {
    scope: u64,
    options: FilterOptions,
}

/// By their filters. The session limits their number.
#[derive(Debug, Default)]
pub(in crate::gateway::mqtt) struct Subscriptions {
    /// Filters without wildcards: a name is looked up here.
    exact: BTreeMap<String, Subscription>,
    with_wildcards: BTreeMap<String, Subscription>,
    /// How many have the option No Local.
    without_own: usize,
    last_scope: u64,
}

/// What the subscriptions that match a message want together \[MQTT-3.3.4-2, -4\].
#[derive(Debug, PartialEq, Eq)]
pub(in crate::gateway::mqtt) struct Wanted {
    /// The highest.
    pub(in crate::gateway::mqtt) qos: Qos,
    pub(in crate::gateway::mqtt) retain_as_published: bool,
    pub(in crate::gateway::mqtt) subscription_ids: Vec<u32>,
}

impl Wanted {
    pub(in crate::gateway::mqtt) fn by(options: FilterOptions) -> Self {
        let FilterOptions { qos, retain_as_published, subscription_id, .. } = options;
        Self { qos, retain_as_published, subscription_ids: subscription_id.into_iter().collect() }
    }
}

/// The command that gives a scope this selector, or ends it.
pub(in crate::gateway::mqtt) fn select(scope: u64, selector: Option<&str>) -> ClientCommand {
    let (select, selector) = (selector.is_some(), selector.unwrap_or("?.*//").to_owned());
    ClientCommand::Select { scope: format!("mqtt-{scope}"), selector, select }
}

impl Subscriptions {
    fn of_kind(&mut self, filter: &str) -> &mut BTreeMap<String, Subscription> {
        if filter.contains(['+', '#']) { &mut self.with_wildcards } else { &mut self.exact }
    }

    /// The scope of a filter that the client is subscribed to.
    pub(in crate::gateway::mqtt) fn scope_of(&mut self, filter: &str) -> Option<u64> {
        self.of_kind(filter).get(filter).map(|subscription| subscription.scope)
    }

    pub(in crate::gateway::mqtt) fn new_scope(&mut self) -> u64 {
        self.last_scope += 1;
        self.last_scope
    }

    /// Adds or replaces a subscription; true if it is new.
    pub(in crate::gateway::mqtt) fn insert(
        &mut self,
        filter: &str,
        scope: u64,
        options: FilterOptions,
    ) -> bool {
        let is_new = !self.remove(filter);
        self.without_own += usize::from(options.no_local);
        self.of_kind(filter).insert(filter.to_owned(), Subscription { scope, options });
        is_new
    }

    /// True if there was one.
    pub(in crate::gateway::mqtt) fn remove(&mut self, filter: &str) -> bool {
        let Some(removed) = self.of_kind(filter).remove(filter) else { return false };
        self.without_own -= usize::from(removed.options.no_local);
        true
    }

    fn matching(&self, name: &str) -> impl Iterator<Item = FilterOptions> {
        let others = self.with_wildcards.iter().filter(|(filter, _)| names::matches(filter, name));
        let all = self.exact.get(name).into_iter().chain(others.map(|(_, one)| one));
        all.map(|subscription| subscription.options)
    }

    /// Whether it matters for a message of this name who has published it.
    pub(in crate::gateway::mqtt) fn has_no_local(&self, name: &str) -> bool {
        self.without_own > 0 && self.matching(name).any(|options| options.no_local)
    }

    /// `None` if no subscription wants a message. `is_own`: this client has published it.
    pub(in crate::gateway::mqtt) fn wanted(&self, name: &str, is_own: bool) -> Option<Wanted> {
        let mut matching = self.matching(name).filter(|options| !(is_own && options.no_local));
        let mut wanted = Wanted::by(matching.next()?);
        for options in matching {
            wanted.qos = wanted.qos.max(options.qos);
            wanted.retain_as_published |= options.retain_as_published;
            wanted.subscription_ids.extend(options.subscription_id);
        }
        Some(wanted)
    }
}
