//! Which groups of sessions receive a topic's events.
//!
//! Sessions of equal interest form a group, and a group's interest never changes: a session that
//! changes its mind joins another group. So what was found once about a topic and a group stays
//! true, and is remembered as "all groups up to this number have been asked"; an update of a topic
//! asks only the groups that are newer. Groups are found by the literal segments of their selectors,
//! so neither idle sessions nor other branches cost an update anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::delivery::interest::Interest;
use quorate_domain::id::TopicId;
use quorate_domain::selector::{SegmentTrie, TrieKey};
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;
use quorate_runtime::entropy::HashMap;

/// A group of sessions of equal interest; numbers rise and are not used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u64);

/// Different sets of groups that are remembered; past it everything remembered is dropped and found
/// again as topics are updated.
const SETS_MAX: usize = 16_384;
/// The same for the groups in all these sets, 8 bytes each.
const SET_MEMBERS_MAX: usize = 4 * 1024 * 1024;

/// A new group with more selections is provisional: it is asked about every topic instead of being indexed. A session that
/// subscribes again and again would otherwise have all its selections indexed each time.
const INDEXED_SELECTIONS_MAX: usize = 16;
/// A provisional group is indexed when it has been asked so often, or when so many newer ones are provisional.
const PROVISIONAL_QUESTIONS_MAX: u32 = 32;
const PROVISIONAL_GROUPS_MAX: usize = 16;

/// The groups, by what they want, and what was found out about topics.
#[derive(Debug, Default)]
pub struct SubscriberIndex {
    interests: HashMap<GroupId, Arc<Interest>>,
    /// By what they have selected.
    selecting: ByPattern,
    /// Those that are not in `selecting` yet, and how often each has been asked.
    provisional: BTreeMap<GroupId, u32>,
    /// By what their topic notification listeners listen to.
    listening: ByPattern,
    topics: HashMap<TopicId, Memo>,
    sets: Sets,
    newest: u64,
}

/// Groups by the literal segments of their selectors, for each pattern in rising order. All groups may share a pattern, so
/// removing one must not move the others.
#[derive(Debug, Default)]
struct ByPattern(SegmentTrie<BTreeSet<GroupId>>);

/// What is remembered about a topic: 16 bytes, since there may be millions.
#[derive(Debug, Clone, Copy)]
struct Memo {
    /// Groups up to this number have been asked.
    asked: u64,
    /// Those that want it.
    set: u32,
}

/// Sets of groups, each kept once.
#[derive(Debug, Default)]
struct Sets {
    by_number: Vec<Arc<[GroupId]>>,
    /// In all of them.
    members: usize,
    numbers: HashMap<Arc<[GroupId]>, u32>,
}

impl SubscriberIndex {
    /// Adds a group of sessions that want `interest`.
    pub fn add(&mut self, interest: &Arc<Interest>) -> GroupId {
        self.newest += 1;
        let group = GroupId(self.newest);
        self.listening.add(group, interest.listened_keys());
        self.interests.insert(group, Arc::clone(interest));
        if interest.selections_len() <= INDEXED_SELECTIONS_MAX {
            self.index(group);
        } else {
            self.provisional.insert(group, 0);
            if self.provisional.len() > PROVISIONAL_GROUPS_MAX
                && let Some((oldest, _)) = self.provisional.pop_first()
            {
                self.index(oldest);
            }
        }
        group
    }

    fn index(&mut self, group: GroupId) {
        if let Some(interest) = self.interests.get(&group) {
            self.selecting.add(group, interest.wanted_keys());
        }
    }

    /// Whether nothing has been spent on a group that would make it worth keeping without members.
    pub(super) fn is_provisional(&self, group: GroupId) -> bool {
        self.provisional.contains_key(&group)
    }

    /// Forgets a group.
    pub fn remove(&mut self, group: GroupId) {
        let Some(interest) = self.interests.remove(&group) else { return };
        if self.provisional.remove(&group).is_none() {
            self.selecting.remove(group, interest.wanted_keys());
        }
        self.listening.remove(group, interest.listened_keys());
    }

    /// The groups that want this topic. Removed groups may still be among them.
    pub fn of(&mut self, topic: &TopicInfo) -> Arc<[GroupId]> {
        let memo = self.topics.get(&topic.id).copied();
        if let Some(memo) = memo
            && memo.asked == self.newest
        {
            return self.sets.get(memo.set);
        }
        let asked = memo.map_or(0, |memo| memo.asked);
        let known = memo.map(|memo| self.sets.get(memo.set)).unwrap_or_default();
        let newer = self.ask(topic, asked);
        let kept = known.iter().filter(|group| self.interests.contains_key(group)).copied();
        let mut groups: Vec<GroupId> = kept.chain(newer).collect();
        groups.sort_unstable();
        groups.dedup();
        if self.sets.is_full() {
            self.topics.clear();
            self.sets = Sets::default();
        }
        let (set, groups) = self.sets.number(groups);
        self.topics.insert(topic.id, Memo { asked: self.newest, set });
        groups
    }

    /// Groups with a listener that may be notified of a topic with this path, in rising order.
    #[must_use]
    pub fn listening(&self, path: &TopicPath) -> Vec<GroupId> {
        self.listening.at(path, 0)
    }

    /// What a group wants.
    #[must_use]
    pub fn interest(&self, group: GroupId) -> Option<&Arc<Interest>> {
        self.interests.get(&group)
    }

    /// A topic is gone; its identifier does not come again.
    pub fn forget(&mut self, topic: TopicId) {
        self.topics.remove(&topic);
    }

    /// Drops what was found out about topics.
    pub fn forget_all(&mut self) {
        self.topics.clear();
        self.sets = Sets::default();
    }

    /// Topics of which something is remembered.
    #[cfg(test)]
    pub(super) fn remembered(&self) -> usize {
        self.topics.len()
    }

    /// Groups newer than `asked` that want the topic.
    fn ask(&mut self, topic: &TopicInfo, asked: u64) -> Vec<GroupId> {
        let mut found = self.selecting.at(&topic.path, asked);
        let mut due = Vec::new();
        for (group, questions) in self.provisional.range_mut(GroupId(asked + 1)..) {
            found.push(*group);
            *questions += 1;
            due.extend((*questions >= PROVISIONAL_QUESTIONS_MAX).then_some(*group));
        }
        for group in due {
            self.provisional.remove(&group);
            self.index(group);
        }
        found.retain(|group| self.interests.get(group).is_some_and(|it| it.wants(topic)));
        found
    }
}

impl ByPattern {
    fn add(&mut self, group: GroupId, keys: Vec<TrieKey>) {
        for key in keys {
            self.0.entry(&key).insert(group);
        }
    }

    fn remove(&mut self, group: GroupId, keys: Vec<TrieKey>) {
        for key in keys {
            let groups = self.0.entry(&key);
            groups.remove(&group);
            if groups.is_empty() {
                self.0.remove(&key);
            }
        }
    }

    /// The groups newer than `asked` with a pattern that covers a path, in rising order.
    fn at(&self, path: &TopicPath, asked: u64) -> Vec<GroupId> {
        let mut found = Vec::new();
        self.0.visit(path.as_str(), |groups, _| found.extend(groups.range(GroupId(asked + 1)..)));
        found.sort_unstable();
        found.dedup();
        found
    }
}

impl Sets {
    fn is_full(&self) -> bool {
        self.by_number.len() >= SETS_MAX || self.members >= SET_MEMBERS_MAX
    }

    fn get(&self, number: u32) -> Arc<[GroupId]> {
        self.by_number.get(number as usize).cloned().unwrap_or_default()
    }

    fn number(&mut self, groups: Vec<GroupId>) -> (u32, Arc<[GroupId]>) {
        let groups: Arc<[GroupId]> = groups.into();
        if let Some(number) = self.numbers.get(&groups) {
            return (*number, self.get(*number));
        }
        let number = self.by_number.len() as u32;
        self.members += groups.len();
        self.by_number.push(Arc::clone(&groups));
        self.numbers.insert(Arc::clone(&groups), number);
        (number, groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::interest::Listener;
    use quorate_domain::id::Index;
    use quorate_domain::selector::{Selections, Selector};
    use quorate_domain::topic::specification::{Specification, TopicType};

    fn selections(entries: &[(bool, &str)]) -> Arc<Selections> {
        let mut selections = Selections::default();
        for (select, selector) in entries {
            selections.add("", *select, Selector::parse(selector).unwrap()).unwrap();
        }
        Arc::new(selections)
    }

    fn interest(entries: &[(bool, &str)]) -> Arc<Interest> {
        Arc::new(Interest::new(selections(entries), Vec::new()))
    }

    fn topic(id: u64, path: &str) -> TopicInfo {
        TopicInfo {
            id: TopicId(id),
            path: TopicPath::parse(path).unwrap(),
            specification: Arc::new(Specification::plain(TopicType::String)),
            added: Index::new(1, 0),
            derivation: 0,
            owner_needs_permission: false,
        }
    }

    #[test]
    fn prefixes_are_the_path_and_its_ancestors() {
        let path = TopicPath::parse("a/bc/d").unwrap();
        assert_eq!(path.prefixes().collect::<Vec<_>>(), ["", "a", "a/bc", "a/bc/d"]);
    }

    #[test]
    fn a_topic_is_asked_about_once_per_group() {
        let mut subscriber_index = SubscriberIndex::default();
        let all = subscriber_index.add(&interest(&[(true, "?.*//")]));
        let branch = subscriber_index.add(&interest(&[(true, "?a//"), (false, ">a/secret")]));
        let exact = subscriber_index.add(&interest(&[(true, ">a/b")]));
        assert_eq!(*subscriber_index.of(&topic(1, "a/b")), [all, branch, exact]);
        assert_eq!(*subscriber_index.of(&topic(2, "a/secret")), [all]);
        assert_eq!(*subscriber_index.of(&topic(3, "b")), [all]);

        // A newer group is asked the next time; what was known stays.
        let late = subscriber_index.add(&interest(&[(true, "*a/.*")]));
        assert_eq!(*subscriber_index.of(&topic(1, "a/b")), [all, branch, exact, late]);
        subscriber_index.remove(branch);
        let later = subscriber_index.add(&interest(&[(true, ">b")]));
        assert_eq!(*subscriber_index.of(&topic(1, "a/b")), [all, exact, late]);
        assert_eq!(*subscriber_index.of(&topic(3, "b")), [all, later]);
        subscriber_index.forget(TopicId(3));
        assert_eq!(*subscriber_index.of(&topic(3, "b")), [all, later]);
        assert_eq!(*subscriber_index.of(&topic(4, "a!")), [all]);
    }

    #[test]
    fn a_topic_of_one_device_is_not_compared_with_the_selectors_of_the_others() {
        for form in ["?site/.*/NUMBER//", "?.*/.*/NUMBER", "#>site/hall/NUMBER////>all"] {
            let mut index = SubscriberIndex::default();
            let of_device = |it: u32| interest(&[(true, &form.replace("NUMBER", &it.to_string()))]);
            let groups: Vec<_> = (0..100).map(|device| index.add(&of_device(device))).collect();
            let own = topic(1, "site/hall/7");
            assert_eq!(index.selecting.at(&own.path, 0), [groups[7]], "{form}");
            assert_eq!(*index.of(&own), [groups[7]]);
            groups.into_iter().for_each(|group| index.remove(group));
            assert_eq!(index.selecting.0, SegmentTrie::default());
        }
    }

    #[test]
    fn sets_beyond_their_share_of_keys_are_found_by_their_common_prefix() {
        let set =
            |set: u32| (0..200).map(|it| format!(">a/{set}/{it}")).collect::<Vec<_>>().join("////");
        let sets: Vec<_> = (0..6).map(|number| format!("#{}", set(number))).collect();
        let entries: Vec<_> = sets.iter().map(|set| (true, set.as_str())).collect();
        for (count, keys) in [(5, 1_000), (6, 6)] {
            let mut index = SubscriberIndex::default();
            let interest = interest(&entries[..count]);
            assert_eq!(interest.wanted_keys().len(), keys);
            let group = index.add(&interest);
            assert_eq!(*index.of(&topic(1, "a/4/199")), [group]);
        }
    }

    #[test]
    fn a_session_that_keeps_subscribing_is_indexed_only_once_it_has_stopped() {
        let selectors: Vec<_> = (0..200).map(|it| format!(">a/{it}")).collect();
        let entries: Vec<_> = selectors.iter().map(|it| (true, it.as_str())).collect();
        let mut index = SubscriberIndex::default();
        let mut group = index.add(&interest(&entries[..100]));
        for count in 101..=200 {
            index.remove(group);
            group = index.add(&interest(&entries[..count]));
            assert_eq!(*index.of(&topic(1, "a/7")), [group]);
            assert_eq!(index.selecting.0, SegmentTrie::default());
        }
        for number in 0..u64::from(PROVISIONAL_QUESTIONS_MAX) {
            assert_eq!(*index.of(&topic(10 + number, &format!("a/{}", 10 + number))), [group]);
        }
        assert_eq!(index.selecting.at(&topic(2, "a/199").path, 0), [group]);
        let others: Vec<_> =
            (20..60).map(|count| index.add(&interest(&entries[..count]))).collect();
        assert_eq!(index.provisional.len(), PROVISIONAL_GROUPS_MAX);
        assert_eq!(index.of(&topic(3, "a/0")).len(), 1 + others.len());
        others.into_iter().chain([group]).for_each(|group| index.remove(group));
        assert!(index.provisional.is_empty() && index.selecting.0 == SegmentTrie::default());
    }

    #[test]
    fn only_groups_that_may_listen_to_a_path_are_asked() {
        let mut subscriber_index = SubscriberIndex::default();
        let mut add = |selectors: &[&str]| {
            let listener = |(id, selector): (u32, &&str)| {
                let selections = selections(&[(true, *selector)]);
                Listener { id, selections }
            };
            let listeners = (0..).zip(selectors).map(listener).collect();
            subscriber_index.add(&Arc::new(Interest::new(Arc::default(), listeners)))
        };
        let (all, branch, other) = (add(&["?.*//", "?a//"]), add(&["?a/b//"]), add(&["?b//"]));
        let at = |subscriber_index: &SubscriberIndex, path| {
            subscriber_index.listening(&TopicPath::parse(path).unwrap())
        };
        assert_eq!(at(&subscriber_index, "a/b/c"), [all, branch]);
        assert_eq!(at(&subscriber_index, "b"), [all, other]);
        subscriber_index.remove(all);
        assert_eq!(at(&subscriber_index, "a/b/c"), [branch]);
        assert!(at(&subscriber_index, "a").is_empty());
    }

    #[test]
    fn sets_are_kept_once_and_bounded() {
        let mut subscriber_index = SubscriberIndex::default();
        subscriber_index.add(&interest(&[(true, "?.*//")]));
        for id in 0..100 {
            let _ = subscriber_index.of(&topic(id, &format!("t/{id}")));
        }
        assert_eq!(subscriber_index.sets.by_number.len(), 1);
        for id in 0..SETS_MAX as u64 + 10 {
            subscriber_index.add(&interest(&[(true, &format!(">t/{id}"))]));
            assert_eq!(subscriber_index.of(&topic(id, &format!("t/{id}"))).len(), 2);
        }
        assert!(subscriber_index.sets.by_number.len() <= SETS_MAX);
        let mut sets = Sets::default();
        for first in 0..4 {
            assert!(!sets.is_full());
            sets.number((first..first + SET_MEMBERS_MAX as u64 / 4).map(GroupId).collect());
        }
        assert!(sets.is_full());
    }
}
