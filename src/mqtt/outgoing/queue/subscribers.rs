//! The index that finds the sessions whose queued subscriptions match a message, without visiting the others. Pure.
//!
//! It is no part of the replicated state. The node that updates the queue builds it once, and then follows the sessions that
//! change.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::filters::{Key, is_indexed_whole};
use crate::names;
use crate::outgoing::subscriptions::awaits_retained;
use quorate_domain::configuration::Configuration;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::queue::QueuedMessage;
use quorate_domain::session::messaging::{Subscription, given_name};
use quorate_domain::session::table::SessionTable;

#[derive(Debug)]
pub(super) struct Subscribers {
    /// The parts of the state that the index is of.
    pub(super) sessions: SessionTable,
    configuration: Configuration,
    pub(super) applied: u64,
    entries: BTreeSet<(Key, SessionId)>,
    /// The sessions that the last update has visited.
    pub(super) visited: usize,
}

/// A subscription with QoS 1 or 2, as one of its keys finds it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Listed<'a> {
    pub(super) name: &'a str,
    pub(super) subscription: &'a Subscription,
    /// It matches every path for which its key is found.
    pub(super) is_exact: bool,
    pub(super) awaits_retained: bool,
}

impl Subscribers {
    /// The index of these sessions only.
    pub(super) fn of(view: &Machine, sessions: impl Iterator<Item = SessionId>) -> Self {
        let mut index = Self {
            sessions: view.sessions().clone(),
            configuration: view.configuration().clone(),
            applied: view.applied(),
            entries: BTreeSet::new(),
            visited: 0,
        };
        let mut entries = Vec::new();
        for id in sessions {
            index.visit_keys(id, |key, _| entries.push((key, id)));
            index.visited += 1;
        }
        Self { entries: entries.into_iter().collect(), ..index }
    }

    /// The index of all sessions of a state. Without a `former` one it visits them all, so it must not run on a worker.
    pub(super) fn updated(former: Option<Self>, view: &Machine) -> Self {
        let is_usable = |it: &Self| mappings(&it.configuration) == mappings(view.configuration());
        let Some(mut former) = former.filter(is_usable) else {
            return Self::of(view, view.sessions().waiting().map(|(id, _)| id));
        };
        let mut entries = std::mem::take(&mut former.entries);
        let mut next = Self::of(view, std::iter::empty());
        for id in view.sessions().changed_since(&former.sessions) {
            let (before, after) = (former.keys_of(id), next.keys_of(id));
            if before != after {
                for key in before {
                    entries.remove(&(key, id));
                }
                entries.extend(after.into_iter().map(|key| (key, id)));
            }
            next.visited += 1;
        }
        Self { entries, ..next }
    }

    /// The keys of the filters that match a message, and of the shared subscriptions that it was dealt to.
    pub(super) fn matching(&self, message: &QueuedMessage) -> Vec<Key> {
        let mut keys = Key::matching(message.path.as_str(), |key| self.has(key));
        keys.extend(message.dealt.iter().map(|since| Key::of_member(*since)));
        keys
    }

    pub(super) fn has(&self, key: Key) -> bool {
        self.next(key, None).is_some()
    }

    /// The next session that has a key.
    pub(super) fn next(&self, key: Key, after: Option<SessionId>) -> Option<SessionId> {
        let from =
            after.map_or(Bound::Included((key, SessionId(0))), |id| Bound::Excluded((key, id)));
        let (found, id) = self.entries.range((from, Bound::Unbounded)).next()?;
        (*found == key).then_some(*id)
    }

    fn keys_of(&self, id: SessionId) -> Vec<Key> {
        let mut keys = Vec::new();
        self.visit_keys(id, |key, _| keys.push(key));
        keys
    }

    /// Visits the keys of a session. Those of wildcards have no subscription.
    pub(super) fn visit_keys<'a>(
        &'a self,
        id: SessionId,
        mut visit: impl FnMut(Key, Option<Listed<'a>>),
    ) {
        let Some((session, messaging)) = self.sessions.get(id).zip(self.sessions.messaging(id))
        else {
            return;
        };
        let tree = self.configuration.tree_of(session, &self.sessions);
        for (name, subscription) in messaging.subscriptions() {
            let name = given_name(name);
            let is_shared = names::is_shared(name);
            if !subscription.options.is_queued || !(is_shared || session.collects_messages()) {
                continue;
            }
            let mut keys = Vec::new();
            // A filter becomes a path as a name does.
            let path = names::path_of(name).filter(|_| tree.is_none());
            if is_shared {
                keys.push(Key::of_member(subscription.since));
            } else if let Some(path) = &path {
                keys.push(Key::of_filter(path.as_str(), |wildcard| visit(wildcard, None)));
            } else {
                // Its session has branch mappings, or it is too long for a path. Whole branches may have its topics.
                let mut add = |branch: &str| {
                    let below = format!("{branch}/#");
                    let below = below.trim_start_matches('/');
                    keys.push(Key::of_filter(below, |wildcard| visit(wildcard, None)));
                };
                for prefix in subscription.selector.prefixes() {
                    match &tree {
                        Some(tree) => tree.targets_of(&prefix).for_each(|target| add(&target)),
                        None => add(&prefix),
                    }
                }
            }
            let listed = Listed {
                name,
                subscription,
                is_exact: path.is_some() && is_indexed_whole(name),
                awaits_retained: !is_shared && awaits_retained(messaging, subscription),
            };
            for key in keys {
                visit(key, Some(listed));
                if listed.awaits_retained || !messaging.receipts().exchanges.is_empty() {
                    visit(key.exceptional(), Some(listed));
                }
            }
        }
    }
}

/// A value that changes whenever the tree of an unchanged session may.
fn mappings(configuration: &Configuration) -> Option<(u32, u64)> {
    let trees = configuration.trees();
    (!trees.is_empty()).then(|| (trees.version(), configuration.security().version()))
}
