//! The groups of shared subscriptions, and the choice of the member that gets a message.

use std::sync::Arc;

use super::Subscription;
use crate::hash::{ItemKind, item};
use crate::id::{Index, Position, SessionId};
use crate::selector::{SegmentTrie, Selector, TRIE_SEGMENTS, TrieKey};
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
    /// There was too little work left to find out whether its tree shows the topic.
    Unknown,
    /// When its client is back.
    Later,
    Now,
}

/// The subscriptions of one name and selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Group {
    name: Arc<str>,
    /// Sorted.
    members: Arc<Vec<Member>>,
}

/// The groups of one selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selecting {
    selector: Selector,
    /// Sorted by name.
    groups: Arc<Vec<Group>>,
}

/// All groups. They follow from the subscriptions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    /// The selectors of each key are sorted.
    by_key: SegmentTrie<Arc<Vec<Selecting>>>,
}

fn key_of(selector: &Selector) -> TrieKey {
    TrieKey::of(selector.literal_segments(TRIE_SEGMENTS))
}

impl Shares {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        let selectors = self.by_key.values().flat_map(|selectors| selectors.iter());
        selectors.flat_map(|it| it.groups.iter()).flat_map(|group| group.members.iter())
    }

    /// The names of the subscriptions of all groups.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let selectors = self.by_key.values().flat_map(|selectors| selectors.iter());
        selectors.flat_map(|it| it.groups.iter()).map(Group::name)
    }

    /// Oldest first; none if there is no such group.
    pub(crate) fn members_of(&self, name: &str, selector: &Selector) -> &[Member] {
        let group = self.by_key.get(&key_of(selector)).and_then(|selectors| {
            let groups = &selectors.get(place_of_selector(selectors, selector).ok()?)?.groups;
            groups.get(place_of_group(groups, name).ok()?)
        });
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
        let key = key_of(selector);
        let selectors = Arc::make_mut(self.by_key.entry(&key));
        let place = place_of_selector(selectors, selector).unwrap_or_else(|place| {
            selectors
                .insert(place, Selecting { selector: selector.clone(), groups: Arc::default() });
            place
        });
        let Some(selecting) = selectors.get_mut(place) else { return };
        selecting.set(
            name,
            Member { since: *since, session, is_queued: options.is_queued },
            is_member,
        );
        if selecting.groups.is_empty() {
            selectors.remove(place);
        }
        if selectors.is_empty() {
            self.by_key.remove(&key);
        }
    }

    /// The selectors that select a path.
    pub(crate) fn selecting(&self, path: &TopicPath) -> Vec<&Selecting> {
        let mut found = self.candidates(path);
        found.retain(|it| it.selector.matches(path));
        found
    }

    fn candidates(&self, path: &TopicPath) -> Vec<&Selecting> {
        let mut found = Vec::new();
        self.by_key.visit(path.as_str(), |selectors, _| found.extend(selectors.iter()));
        found
    }
}

fn place_of_selector(selectors: &[Selecting], selector: &Selector) -> Result<usize, usize> {
    selectors.binary_search_by(|it| it.selector.cmp(selector))
}

fn place_of_group(groups: &[Group], name: &str) -> Result<usize, usize> {
    groups.binary_search_by(|it| (*it.name).cmp(name))
}

impl Selecting {
    /// The groups of the selectors of one path, in the order in which an event lists their members.
    pub(crate) fn groups_of<'a>(selectors: &[&'a Self]) -> Vec<&'a Group> {
        let mut groups = Vec::new();
        for Self { selector, groups: own } in selectors {
            let prefix_bytes = selector.prefix().map_or(0, |prefix| prefix.as_str().len());
            groups.extend(own.iter().map(|group| ((prefix_bytes, &group.name, selector), group)));
        }
        groups.sort_by_key(|(order, _)| *order);
        groups.into_iter().map(|(_, group)| group).collect()
    }

    fn set(&mut self, name: &str, member: Member, is_member: bool) {
        let groups = Arc::make_mut(&mut self.groups);
        let place = place_of_group(groups, name).unwrap_or_else(|place| {
            groups.insert(place, Group { name: name.into(), members: Arc::default() });
            place
        });
        let Some(group) = groups.get_mut(place) else { return };
        let members = Arc::make_mut(&mut group.members);
        match (members.binary_search(&member), is_member) {
            (Err(at), true) => members.insert(at, member),
            (Ok(at), false) => {
                members.remove(at);
            }
            (Ok(_), true) | (Err(_), false) => {}
        }
        if members.is_empty() {
            groups.remove(place);
        }
    }
}

impl Group {
    /// The name of its subscriptions.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The number of members.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// Appends the first of the most ready members, in an order that is a function of the position. If none is known to be
    /// ready, it appends all that may be: a copy too many is better than a lost message. `readiness` is given a member with
    /// its place in the group.
    pub(crate) fn choose(
        &self,
        position: Position,
        chosen: &mut Vec<Index>,
        mut readiness: impl FnMut(usize, &Member) -> Readiness,
    ) {
        if let [only] = self.members.as_slice() {
            chosen.extend((readiness(0, only) != Readiness::Never).then_some(only.since));
            return;
        }
        let count = self.len();
        let drawn = |draw| {
            let words = [position.index.0, position.ordinal.into(), draw];
            (item(ItemKind::Subscription, words) % count.max(1) as u64) as usize
        };
        let draws = (0..DRAWS.min(count as u64 - 1)).map(drawn);
        let all =
            std::iter::once(DRAWS).map(drawn).flat_map(|first| (first..count).chain(0..first));
        let (mut later, mut unknown) = (None, Vec::new());
        for place in draws.chain(all) {
            let Some(member) = self.members.get(place) else { continue };
            match readiness(place, member) {
                Readiness::Now => return chosen.push(member.since),
                Readiness::Later => later = later.or(Some(member.since)),
                Readiness::Unknown => unknown.push(member.since),
                Readiness::Never => {}
            }
        }
        if let Some(later) = later {
            return chosen.push(later);
        }
        unknown.sort_unstable();
        unknown.dedup();
        chosen.append(&mut unknown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(selectors: impl IntoIterator<Item = String>) -> Shares {
        let mut shares = Shares::default();
        for text in selectors {
            let selector = Selector::parse(&text).unwrap();
            let selectors = shares.by_key.entry(&key_of(&selector));
            Arc::make_mut(selectors).push(Selecting { selector, groups: Arc::default() });
        }
        shares
    }

    #[test]
    fn a_path_is_compared_only_with_selectors_whose_literal_segments_it_has() {
        let forms = |n| [format!("?.*/{n}/state"), format!("?site/.*/{n}//"), format!(">site/{n}")];
        let shares = shares((0..500).flat_map(forms));
        let candidates = |at| shares.candidates(&TopicPath::parse(at).unwrap()).len();
        assert_eq!(["site/7/state", "site/x/7/a", "x/7/y"].map(candidates), [2, 1, 0]);
    }

    #[test]
    fn the_index_finds_every_selector_of_a_path() {
        let deep = ["a"; TRIE_SEGMENTS + 2].join("/");
        let texts = [
            "?.*//",
            "?a/",
            "?a//",
            ">a/b",
            "?.*/b",
            "?a/.*/b/",
            "?[ab]/a/.*",
            "*a/b.*",
            "*.*b",
            "#>a/a////?a/b//",
            "#>a////>b",
        ];
        let texts = texts.map(str::to_owned).into_iter().chain([format!("?.*/{deep}")]);
        let shares = shares(texts);
        for at in ["a", "b", "a/a", "a/b", "a/bb", "b/a/b", "a/a/b/a", &deep, &format!("b/{deep}")]
        {
            let path = TopicPath::parse(at).unwrap();
            let all = shares.by_key.values().flat_map(|selectors| selectors.iter());
            let expected = all.filter(|it| it.selector.matches(&path)).count();
            assert_eq!(shares.selecting(&path).len(), expected, "{at}");
        }
    }
}
