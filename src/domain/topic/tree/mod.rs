//! All topics: by identifier for updates, in path order for everything else.
//!
//! A clone is O(1) and immutable. Both orders share the topics; specifications are shared by all
//! topics that have the same.

mod branches;
pub mod message_topics;
pub mod remotes;
pub mod removals;
mod slots;
pub(super) mod specifications;

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;

use self::branches::BranchCounts;
use self::message_topics::MessageTopics;
use self::remotes::{Remote, RemoteTable};
use self::slots::Slots;
use self::specifications::Specifications;
use super::headers::Headers;
use super::path::TopicPath;
use super::path_range::PathRange;
use super::record::{DigestedValue, StreamHold, Topic};
use super::series::events::{NewEvent, Series, SeriesEvent};
use super::specification::{Priority, Specification};
use crate::hash::{ItemKind, ItemSum, item};
use crate::id::{Index, TopicId};
use crate::limits;
use crate::topic::info::TopicInfo;
use crate::topic::tree::removals::RemovalTable;

static NO_HEADERS: Headers = Headers::none();

/// All topics.
#[derive(Debug, Clone)]
pub struct TopicTree {
    next_id: u64,
    by_id: Slots<Topic>,
    by_path: OrdSet<ByPath>,
    specifications: Specifications,
    removals: RemovalTable,
    remotes: RemoteTable,
    of_messages: MessageTopics,
    branches: BranchCounts,
    /// Estimated memory of the topics, without their specifications.
    topic_bytes: usize,
    /// Of the values of the topics that views have made.
    reference_bytes: usize,
    /// Topics of high priority.
    of_high_priority: usize,
    /// Of the topics; the counter and the removals are added when the sum is asked for.
    sum: ItemSum,
}

/// A topic in path order.
#[derive(Debug, Clone)]
struct ByPath(Arc<TopicInfo>);

impl Borrow<TopicPath> for ByPath {
    fn borrow(&self) -> &TopicPath {
        &self.0.path
    }
}

impl Ord for ByPath {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.path.cmp(&other.0.path)
    }
}

impl PartialOrd for ByPath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByPath {
    fn eq(&self, other: &Self) -> bool {
        self.0.path == other.0.path
    }
}

impl Eq for ByPath {}

/// A topic as a snapshot holds it.
#[derive(Debug)]
pub(crate) struct RestoredTopic {
    pub(crate) id: TopicId,
    pub(crate) path: TopicPath,
    pub(crate) specification: Arc<Specification>,
    pub(crate) added: Index,
    pub(crate) version: Index,
    pub(crate) value: Option<Bytes>,
    pub(crate) stream: Option<StreamHold>,
    pub(crate) headers: Headers,
    pub(crate) derivation: u8,
    pub(crate) owner_needs_permission: bool,
}

impl Default for TopicTree {
    fn default() -> Self {
        Self {
            next_id: 1,
            by_id: Slots::default(),
            by_path: OrdSet::new(),
            specifications: Specifications::default(),
            removals: RemovalTable::default(),
            remotes: RemoteTable::default(),
            of_messages: MessageTopics::default(),
            branches: BranchCounts::default(),
            topic_bytes: 0,
            reference_bytes: 0,
            of_high_priority: 0,
            sum: ItemSum::default(),
        }
    }
}

impl TopicTree {
    /// How many topics there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The topic of an identifier.
    #[must_use]
    pub fn get(&self, id: TopicId) -> Option<&Topic> {
        self.by_id.get(id.0)
    }

    /// The topic at a path.
    #[must_use]
    pub fn at(&self, path: &TopicPath) -> Option<&Topic> {
        self.get(self.by_path.get(path)?.0.id)
    }

    /// The topic at a path that clients write; reference topics give way to others.
    #[must_use]
    pub fn written_at(&self, path: &TopicPath) -> Option<&Topic> {
        self.at(path).filter(|topic| !topic.info().is_reference())
    }

    /// The topics of a range of paths, in path order.
    pub fn range<R: RangeBounds<TopicPath>>(
        &self,
        range: R,
    ) -> impl DoubleEndedIterator<Item = &Topic> {
        // The set panics on a range that ends before it starts.
        let empty = match (range.start_bound(), range.end_bound()) {
            (Bound::Included(start), Bound::Included(end)) => start > end,
            (Bound::Included(start) | Bound::Excluded(start), Bound::Excluded(end))
            | (Bound::Excluded(start), Bound::Included(end)) => start >= end,
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        };
        (!empty)
            .then(|| self.by_path.range(range))
            .into_iter()
            .flatten()
            .filter_map(|entry| self.get(entry.0.id))
    }

    /// All topics, in path order.
    pub fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.range(..)
    }

    /// The path of a topic for messages; its identifier if it does not exist.
    pub(crate) fn name_of(&self, id: TopicId) -> String {
        self.get(id).map_or_else(|| format!("topic {id}"), |topic| topic.info().path.to_string())
    }

    /// What is recorded of the topics' removal policies.
    #[must_use]
    pub fn removals(&self) -> &RemovalTable {
        &self.removals
    }

    /// The same, to be changed.
    pub(crate) fn removals_mut(&mut self) -> &mut RemovalTable {
        &mut self.removals
    }

    /// The remote servers, whose topics are copied below their branches.
    #[must_use]
    pub fn remotes(&self) -> &RemoteTable {
        &self.remotes
    }

    /// The same, to be changed.
    pub(crate) fn remotes_mut(&mut self) -> &mut RemoteTable {
        &mut self.remotes
    }

    /// The topics that messages have added.
    #[must_use]
    pub fn of_messages(&self) -> &MessageTopics {
        &self.of_messages
    }

    /// The same, to be changed.
    pub(crate) fn of_messages_mut(&mut self) -> &mut MessageTopics {
        &mut self.of_messages
    }

    /// The same in path order, with their principals.
    pub(crate) fn message_topics(&self) -> impl Iterator<Item = (TopicId, &str)> {
        let ids = self.by_path.iter().map(|entry| entry.0.id);
        ids.filter_map(|id| Some((id, self.of_messages.principal_of(id)?)))
            .take(self.of_messages.len())
    }

    /// Whether clients write a topic: no view has made it, and it is not copied from a remote server.
    #[must_use]
    pub fn is_written(&self, topic: &TopicInfo) -> bool {
        !topic.is_reference() && !self.remotes.holds(&topic.path)
    }

    /// Adds a remote server of a snapshot, after the topics; false if there cannot be such a one.
    pub(crate) fn restore_remote(&mut self, remote: Remote) -> bool {
        let topics = self.copied(&remote.definition.branch);
        self.remotes.restore(Remote { topics, ..remote })
    }

    /// How many topics below a branch no view has made.
    fn copied(&self, branch: &TopicPath) -> usize {
        let topics = self.range(PathRange::below(branch));
        topics.filter(|topic| !topic.info.is_reference()).count()
    }

    /// Estimated memory of the topics with their values, events and specifications, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.topic_bytes + self.specifications.bytes() + self.removals.bytes()
    }

    /// Bytes of the values of all topics that views have made.
    pub(crate) fn reference_bytes(&self) -> usize {
        self.reference_bytes
    }

    /// Whether any topic has high priority.
    #[must_use]
    pub fn has_high_priority(&self) -> bool {
        self.of_high_priority > 0
    }

    /// The identifier that the next topic will have.
    pub(crate) fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Computes the part's share of the state hash from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let of_messages = self.message_topics().map(|(id, by)| message_topics::item_of(id, by));
        let sum: ItemSum = self.iter().flat_map(Topic::items).chain(of_messages).collect();
        sum.value()
            .wrapping_add(item(ItemKind::TopicCounter, [self.next_id]))
            .wrapping_add(self.removals.recomputed_hash())
            .wrapping_add(self.remotes.recomputed_hash())
    }

    /// Checks the invariants of both orders and of every topic; gives the first that is broken.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        for entry in &self.by_path {
            let info = &entry.0;
            let topic = self.by_id.get(info.id.0).ok_or("a path leads to no topic")?;
            let specification = &info.specification;
            let value_bytes = topic.value().map_or(0, Bytes::len);
            for (holds, what) in [
                (Arc::ptr_eq(info, &topic.info), "the two orders hold different topics"),
                (info.id.0 < self.next_id, "a topic's identifier is yet to be given out"),
                (topic.version >= info.added, "a topic's value is older than the topic"),
                (value_bytes <= limits::VALUE_BYTES_MAX, "a value is over its limit"),
                (
                    !(specification.dont_retain_value() && topic.value().is_some()),
                    "a topic that retains no value has one",
                ),
            ] {
                if !holds {
                    return Err(what);
                }
            }
            topic.check_series()?;
        }
        self.specifications.check(self.by_path.iter().map(|entry| &entry.0.specification))?;
        let with_policy = self.iter().filter(|topic| topic.info.specification.removal().is_some());
        let recorded = self.removals.after(None).map(|(id, _)| id);
        let mut with_policy: Vec<TopicId> = with_policy.map(|topic| topic.info.id).collect();
        with_policy.sort_unstable();
        if !recorded.eq(with_policy) {
            return Err("the records of removal policies are not those of the topics");
        }
        if self.iter().map(Topic::bytes).sum::<usize>() != self.topic_bytes {
            return Err("the bytes of topics are miscounted");
        }
        if self.iter().map(reference_bytes).sum::<usize>() != self.reference_bytes {
            return Err("the bytes of reference topics are miscounted");
        }
        if self.iter().map(high_priority).sum::<usize>() != self.of_high_priority {
            return Err("the topics of high priority are miscounted");
        }
        if self.remotes.iter().any(|one| self.copied(&one.definition.branch) != one.topics) {
            return Err("the topics of a remote server are miscounted");
        }
        if !self.of_messages.counts(self.message_topics()) {
            return Err("the topics of messages are miscounted");
        }
        if !self.counts_branches() {
            return Err("the topics of a branch are miscounted");
        }
        if self.by_id.len() != self.by_path.len() {
            return Err("the two orders hold different numbers of topics");
        }
        Ok(())
    }

    /// The part's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.sum
            .value()
            .wrapping_add(item(ItemKind::TopicCounter, [self.next_id]))
            .wrapping_add(self.removals.hash())
            .wrapping_add(self.remotes.hash())
            .wrapping_add(self.of_messages.hash())
    }

    /// Adds a topic at a path that has none.
    pub(crate) fn add(
        &mut self,
        path: TopicPath,
        specification: Specification,
        added: Index,
    ) -> Arc<TopicInfo> {
        self.add_by(path, specification, added, false).0
    }

    /// The same for a client that may be an end user. A topic at the path is removed, and is the second result.
    pub(crate) fn add_by(
        &mut self,
        path: TopicPath,
        specification: Specification,
        added: Index,
        is_end_user: bool,
    ) -> (Arc<TopicInfo>, Option<Arc<TopicInfo>>) {
        let owner_needs_permission = is_end_user && specification.owner().is_some();
        let (id, specification) = (TopicId(self.next_id), self.specifications.share(specification));
        let info = Arc::new(TopicInfo {
            id,
            path,
            specification,
            added,
            derivation: 0,
            owner_needs_permission,
        });
        self.next_id = self.next_id.wrapping_add(1);
        let former = self.by_path.insert(ByPath(Arc::clone(&info)));
        let former = former.and_then(|former| self.release(former.0.id));
        self.hold(Topic::new(Arc::clone(&info), None, added, None, Headers::none()));
        (info, former)
    }

    /// Adds a topic that a view has made, with its first value if it retains values; `derivation` views are between it and
    /// a topic that clients write. None: there is a topic at the path. One search finds that out and the place.
    pub(crate) fn add_reference(
        &mut self,
        path: TopicPath,
        specification: Specification,
        added: Index,
        derivation: u8,
        value: Option<Bytes>,
        headers: &Headers,
    ) -> Option<Arc<TopicInfo>> {
        let (id, specification) = (TopicId(self.next_id), self.specifications.share(specification));
        let info = Arc::new(TopicInfo {
            id,
            path,
            specification,
            added,
            derivation,
            owner_needs_permission: false,
        });
        if let Some(other) = self.by_path.insert(ByPath(Arc::clone(&info))) {
            self.by_path.insert(other);
            self.specifications.unshare(&info.specification);
            return None;
        }
        self.next_id = self.next_id.wrapping_add(1);
        let value = value.filter(|_| !info.specification.dont_retain_value());
        let headers = if value.is_some() { headers.clone() } else { Headers::none() };
        self.hold(Topic::new(Arc::clone(&info), value, added, None, headers));
        Some(info)
    }

    /// Stores a published value, if the topic retains values, with its digest and its headers. The newest
    /// stream stays valid only if the value came through it.
    pub(crate) fn publish(
        &mut self,
        id: TopicId,
        value: Option<Bytes>,
        digested: &DigestedValue<'_>,
        headers: &Headers,
        version: Index,
        through_stream: bool,
    ) {
        self.change(id, |topic| {
            let is_kept = value.is_some();
            topic.keep(value, digested);
            topic.set_headers(if is_kept { headers } else { &NO_HEADERS });
            topic.version = version;
            if !through_stream {
                topic.set_stream(None);
            }
        });
    }

    /// Appends an event to a topic that is a time series.
    pub(crate) fn append_event(
        &mut self,
        id: TopicId,
        new: NewEvent<'_>,
    ) -> Option<Arc<SeriesEvent>> {
        let mut appended = None;
        self.change(id, |topic| appended = topic.append_event(new));
        appended
    }

    /// Replaces the events of a time series, and the headers of its value.
    pub(crate) fn replace_series(&mut self, id: TopicId, series: Series, headers: &Headers) {
        self.change(id, |topic| {
            topic.set_series(series);
            topic.set_headers(headers);
        });
    }

    /// Adds an event of a snapshot; false if the topic cannot have it.
    pub(crate) fn restore_event(&mut self, id: TopicId, sequence: u64, new: NewEvent<'_>) -> bool {
        let mut is_legal = false;
        self.change(id, |topic| is_legal = topic.restore_event(sequence, new));
        is_legal
    }

    /// Opens an update stream in place of any other, or ends the open one.
    pub(crate) fn set_stream(&mut self, id: TopicId, stream: Option<StreamHold>) {
        self.change(id, |topic| topic.set_stream(stream));
    }

    /// Removes a topic.
    pub(crate) fn remove(&mut self, id: TopicId) -> Option<Arc<TopicInfo>> {
        let info = self.release(id)?;
        self.by_path.remove(&info.path);
        Some(info)
    }

    /// Removes a topic from everything but the path order.
    fn release(&mut self, id: TopicId) -> Option<Arc<TopicInfo>> {
        let topic = self.by_id.remove(id.0)?;
        self.topic_bytes -= topic.bytes();
        self.branches.follow(&topic.info.path, Some(topic.bytes()), None);
        self.reference_bytes -= reference_bytes(&topic);
        self.of_high_priority -= high_priority(&topic);
        self.removals.remove(id);
        self.of_messages.remove(id);
        for item in topic.items() {
            self.sum.remove(item);
        }
        self.specifications.unshare(&topic.info.specification);
        Some(Arc::clone(&topic.info))
    }

    /// Adds a topic of a snapshot; false if its path or identifier exists already, and the tree is not to be used then.
    pub(crate) fn restore(&mut self, topic: RestoredTopic) -> bool {
        let RestoredTopic { id, path, specification, added, version, value, .. } = topic;
        let RestoredTopic { stream, headers, derivation, owner_needs_permission, .. } = topic;
        if self.get(id).is_some() {
            return false;
        }
        let specification = self.specifications.share(specification);
        let info = Arc::new(TopicInfo {
            id,
            path,
            specification,
            added,
            derivation,
            owner_needs_permission,
        });
        let is_new = self.by_path.insert(ByPath(Arc::clone(&info))).is_none();
        self.hold(Topic::new(info, value, version, stream, headers));
        is_new
    }

    /// Sets the identifier that the next topic will have, from a snapshot.
    pub(crate) fn restore_next_id(&mut self, next_id: u64) {
        self.next_id = next_id;
    }

    fn change(&mut self, id: TopicId, change: impl FnOnce(&mut Topic)) {
        if let Some(topic) = self.by_id.get_mut(id.0) {
            self.sum.remove(topic.content_item());
            self.reference_bytes -= reference_bytes(topic);
            let before = topic.content_bytes();
            change(topic);
            let after = topic.content_bytes();
            self.topic_bytes = self.topic_bytes - before + after;
            self.branches.follow(&topic.info.path, Some(before), Some(after));
            self.reference_bytes += reference_bytes(topic);
            self.sum.add(topic.content_item());
        }
    }

    /// Adds a topic that is in path order already.
    fn hold(&mut self, topic: Topic) {
        for item in topic.items() {
            self.sum.add(item);
        }
        self.topic_bytes += topic.bytes();
        self.branches.follow(&topic.info.path, None, Some(topic.bytes()));
        self.reference_bytes += reference_bytes(&topic);
        self.of_high_priority += high_priority(&topic);
        self.by_id.insert(topic.info.id.0, topic);
    }
}

/// Bytes of the topic's value if a view has made it, else none.
fn reference_bytes(topic: &Topic) -> usize {
    let value = topic.value().filter(|_| topic.info.is_reference());
    value.map_or(0, Bytes::len)
}

/// One if the topic has high priority, else none.
fn high_priority(topic: &Topic) -> usize {
    usize::from(topic.info.specification.priority() == Priority::High)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::specification::TopicType;

    fn path(text: &str) -> TopicPath {
        TopicPath::parse(text).unwrap()
    }

    fn tree(paths: &[&str]) -> TopicTree {
        let mut tree = TopicTree::default();
        for text in paths {
            let specification = Specification::plain(TopicType::Json);
            tree.add(path(text), specification, Index(1));
        }
        tree
    }

    fn held<R: RangeBounds<TopicPath>>(tree: &TopicTree, range: R) -> Vec<String> {
        tree.range(range).map(|topic| topic.info().path.to_string()).collect()
    }

    #[test]
    fn ranges_are_in_path_order_and_may_be_empty() {
        let tree = tree(&["b", "a!", "a/b", "a", "a/b/c"]);
        assert_eq!(tree.check(), Ok(()));
        assert_eq!(held(&tree, ..), ["a", "a/b", "a/b/c", "a!", "b"]);
        assert_eq!(held(&tree, path("a/b")..path("b")), ["a/b", "a/b/c", "a!"]);
        let after = (Bound::Excluded(path("a/b")), Bound::Included(path("a!")));
        assert_eq!(held(&tree, after), ["a/b/c", "a!"]);
        // Ranges that end before they start, in every form.
        let (a, b) = (|| path("a"), || path("b"));
        assert!(held(&tree, b()..a()).is_empty());
        assert!(held(&tree, b()..=a()).is_empty());
        assert!(held(&tree, a()..a()).is_empty());
        assert!(held(&tree, (Bound::Excluded(a()), Bound::Excluded(a()))).is_empty());
        assert!(held(&tree, (Bound::Excluded(a()), Bound::Included(a()))).is_empty());
        assert_eq!(held(&tree, a()..=a()), ["a"]);
    }

    #[test]
    fn replacing_a_topic_equals_removing_it_and_adding_another() {
        let texts: Vec<String> = (0..100).map(|number| format!("a/{number}")).collect();
        let mut replacing = tree(&texts.iter().map(String::as_str).collect::<Vec<_>>());
        let mut removing = replacing.clone();
        for text in &texts {
            let specification = || Specification::plain(TopicType::String);
            let removed = removing.remove(removing.at(&path(text)).unwrap().info().id);
            let added = removing.add(path(text), specification(), Index(2));
            let replaced = replacing.add_by(path(text), specification(), Index(2), false);
            assert_eq!(replaced, (added, removed));
            assert_eq!((replacing.hash(), replacing.bytes()), (removing.hash(), removing.bytes()));
            assert_eq!(replacing.check(), Ok(()));
        }
    }

    #[test]
    fn what_is_removed_is_gone_from_both_orders_and_from_the_hash() {
        let empty = TopicTree::default();
        let mut tree = tree(&["a", "b"]);
        let clone = tree.clone();
        for text in ["a", "b"] {
            let id = tree.at(&path(text)).unwrap().info().id;
            assert_eq!(tree.remove(id).unwrap().path, path(text));
            assert_eq!(tree.remove(id), None);
            assert_eq!(tree.check(), Ok(()));
        }
        assert!(tree.is_empty());
        assert_ne!(tree.hash(), empty.hash(), "identifiers are not reused");
        tree.restore_next_id(1);
        assert_eq!(tree.hash(), empty.hash());
        assert_eq!(held(&clone, ..), ["a", "b"]);
        assert_eq!(clone.check(), Ok(()));
    }
}
