//! The groups of shared subscriptions, and the choice of the member that gets a message.

use std::sync::Arc;

use imbl::OrdMap;

use super::Subscription;
use crate::hash::{ItemKind, item};
use crate::id::{Index, Position, SessionId};
use crate::selector::Selector;
use crate::topic::path::TopicPath;

/// Members that are drawn for a message before all are looked at. Without further draws, the neighbour of an absent member
/// would get its whole share.
const DRAWS: u64 = 4;

/// A shared subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub(crate) since: Index,
    pub(crate) session: SessionId,
    pub(crate) is_queued: bool,
}

/// Whether a member can take a message; later ones are preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Readiness {
    Never,
    /// When its client is back.
    Later,
    Now,
}

/// The subscriptions of one name and selector.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Group {
    name: Arc<str>,
    selector: Selector,
    /// Sorted.
    members: Vec<Member>,
}

/// All groups, by the literal path that their selectors begin with. They follow from the subscriptions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    /// Sorted by name and selector.
    by_prefix: OrdMap<Arc<str>, Arc<Vec<Group>>>,
}

impl Shares {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_prefix.is_empty()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.by_prefix.values().flat_map(|groups| groups.iter()).flat_map(|group| &group.members)
    }

    /// Oldest first; none if there is no such group.
    pub(crate) fn members_of(&self, name: &str, selector: &Selector) -> &[Member] {
        let groups = self.by_prefix.get(selector.prefix().map_or("", TopicPath::as_str));
        let group = groups.and_then(|groups| groups.get(place_of(groups, name, selector).ok()?));
        group.map_or(&[], |group| &group.members)
    }

    /// Adds or removes a subscription, if it is shared.
    pub(crate) fn set(
        &mut self,
        session: SessionId,
        (name, subscription): (&str, &Subscription),
        is_member: bool,
    ) {
        let Subscription { since, selector, options, .. } = subscription;
        if !options.is_shared || subscription.is_ended {
            return;
        }
        let prefix = selector.prefix().map_or("", TopicPath::as_str);
        let groups = Arc::make_mut(self.by_prefix.entry(prefix.into()).or_default());
        let place = place_of(groups, name, selector).unwrap_or_else(|place| {
            let (name, selector) = (name.into(), selector.clone());
            groups.insert(place, Group { name, selector, members: Vec::new() });
            place
        });
        if let Some(Group { members, .. }) = groups.get_mut(place) {
            let member = Member { since: *since, session, is_queued: options.is_queued };
            members.retain(|other| *other != member);
            members.extend(is_member.then_some(member));
            members.sort_unstable();
        }
        groups.retain(|group| !group.members.is_empty());
        if groups.is_empty() {
            self.by_prefix.remove(prefix);
        }
    }

    /// The subscriptions that get the value at this position: one of each group that selects its path.
    pub(crate) fn deal(
        &self,
        path: &TopicPath,
        position: Position,
        mut readiness: impl FnMut(&Member) -> Readiness,
    ) -> Vec<Index> {
        let groups = path.prefixes().filter_map(|prefix| self.by_prefix.get(prefix));
        let groups = groups.flat_map(|groups| groups.iter());
        let selecting = groups.filter(|group| group.selector.matches(path));
        selecting.filter_map(|group| group.choose(position, &mut readiness)).collect()
    }
}

fn place_of(groups: &[Group], name: &str, selector: &Selector) -> Result<usize, usize> {
    groups.binary_search_by(|it| (&*it.name, it.selector.as_str()).cmp(&(name, selector.as_str())))
}

impl Group {
    /// The first of the most ready members, in an order that is a function of the position.
    fn choose(
        &self,
        position: Position,
        readiness: &mut impl FnMut(&Member) -> Readiness,
    ) -> Option<Index> {
        let count = self.members.len();
        let drawn = |draw| {
            let words = [position.index.0, position.ordinal.into(), draw];
            (item(ItemKind::Subscription, words) % count.max(1) as u64) as usize
        };
        let draws = (0..DRAWS.min(count as u64 - 1)).filter_map(|n| self.members.get(drawn(n)));
        let all = self.members.iter().cycle().skip(drawn(DRAWS)).take(count);
        let mut later = None;
        for member in draws.chain(all) {
            match readiness(member) {
                Readiness::Now => return Some(member.since),
                Readiness::Later => later = later.or(Some(member.since)),
                Readiness::Never => {}
            }
        }
        later
    }
}
