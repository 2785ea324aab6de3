//! The topics that a session is subscribed to, as the client keeps them.
//!
//! There may be a million of them. Shared parts are stored once, and each topic is a separate
//! allocation, so that the hash table stays small when it grows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::StreamKind;
use super::event_queue::{Role, Waiting};
use crate::deliveries::event::{Event, Topic};
use quorate_model::id::{Index, Position, TopicId};
use quorate_model::limits::VALUE_BYTES_MAX;
use quorate_model::topic::headers::Headers;
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::specification::TopicType;
use quorate_protocol::topic::WireSpecification;
use quorate_protocol::value_delta;
use quorate_runtime::entropy::HashMap;

/// Limit of distinct property sets that are shared between topics; further ones are not shared.
const SHARED_PROPERTIES_MAX: usize = 1_024;
/// Searches of the whole table after which it gets an index by path. A client with few streams saves that memory.
const SCANS_MAX: u32 = 8;

/// One subscribed topic.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) topic: Arc<Topic>,
    /// Values up to here have been delivered.
    pub(super) version: Position,
    pub(super) position: Position,
    /// The newest value if it is retained and exists; the inner `None` is the null value.
    pub(super) value: Option<Option<Bytes>>,
    /// The headers of the newest value.
    pub(super) headers: Headers,
    /// The local streams that receive its events.
    pub(super) routes: Arc<[u64]>,
}

/// All subscribed topics, by identifier.
#[derive(Debug, Default)]
pub(super) struct KnownTopics {
    topics: HashMap<TopicId, Box<Known>>,
    properties: BTreeSet<Arc<BTreeMap<String, String>>>,
    /// The routes that were looked up last; the next topic mostly has the same.
    routes: Option<Arc<[u64]>>,
    scans: u32,
    by_path: Option<BTreeSet<(TopicPath, TopicId)>>,
}

impl Known {
    /// Applies a delta to the newest value; `None` if that value was not set by the command `base`, or
    /// the delta does not fit.
    pub(super) fn next_value(&self, base: Index, delta: Option<&[u8]>) -> Option<Bytes> {
        let newest = self.value.as_ref()?.as_ref().filter(|_| self.position.index == base)?;
        value_delta::apply(newest, delta?).filter(|value| value.len() <= VALUE_BYTES_MAX)
    }

    /// Queues the subscription for a local stream, and the value if there is one.
    pub(super) fn introduce(&self, waiting: &mut Waiting, role: Role) {
        let position = self.position;
        let topic = || Arc::clone(&self.topic);
        waiting.push(Event::Subscribed { position, topic: topic() }, role);
        if let Some(value) = &self.value {
            waiting.push(
                Event::Value {
                    position,
                    topic: topic(),
                    value: value.clone(),
                    initial: true,
                    headers: self.headers.clone(),
                    transient: false,
                },
                role,
            );
        }
    }
}

impl KnownTopics {
    pub(super) fn contains(&self, id: TopicId) -> bool {
        self.topics.contains_key(&id)
    }

    pub(super) fn get_mut(&mut self, id: TopicId) -> Option<&mut Known> {
        self.topics.get_mut(&id).map(Box::as_mut)
    }

    pub(super) fn insert(&mut self, known: Known) {
        if let Some(by_path) = &mut self.by_path {
            by_path.insert((known.topic.path.clone(), known.topic.id));
        }
        self.topics.insert(known.topic.id, Box::new(known));
    }

    pub(super) fn remove(&mut self, id: TopicId) -> Option<Box<Known>> {
        let known = self.topics.remove(&id)?;
        if let Some(by_path) = &mut self.by_path {
            by_path.remove(&(known.topic.path.clone(), id));
        }
        Some(known)
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The local streams that receive events of any topic.
    pub(super) fn all_routes(&self) -> BTreeSet<u64> {
        self.topics.values().flat_map(|known| known.routes.iter().copied()).collect()
    }

    /// A topic as events name it.
    pub(super) fn describe(
        &mut self,
        id: TopicId,
        specification: WireSpecification,
        path: TopicPath,
    ) -> Topic {
        let topic_type = TopicType::from_code(specification.topic_type);
        Topic { id, path, topic_type, properties: self.share_properties(specification.properties) }
    }

    /// These routes, in an allocation that topics share.
    pub(super) fn share_routes(&mut self, routes: &[u64]) -> Arc<[u64]> {
        match &self.routes {
            Some(last) if **last == *routes => Arc::clone(last),
            _ => Arc::clone(self.routes.insert(routes.into())),
        }
    }

    /// Adds a local stream to the routes of the topics that it receives, and visits those topics in path order.
    pub(super) fn add_route(
        &mut self,
        number: u64,
        sort: &StreamKind,
        mut visit: impl FnMut(&Known),
    ) {
        let mut found = self.received_by(sort);
        found.sort_unstable();
        found.dedup();
        let mut change = Change::default();
        for (_, id) in found {
            if let Some(known) = self.get_mut(id) {
                change.apply(known, |routes| routes.push(number));
                visit(known);
            }
        }
    }

    /// Removes a local stream from all routes.
    pub(super) fn remove_route(&mut self, number: u64, sort: &StreamKind) {
        let mut change = Change::default();
        for (_, id) in self.received_by(sort) {
            if let Some(known) = self.get_mut(id) {
                change.apply(known, |routes| routes.retain(|route| *route != number));
            }
        }
    }

    /// The topics of a stream in any order, possibly with repetitions.
    fn received_by(&mut self, sort: &StreamKind) -> Vec<(TopicPath, TopicId)> {
        let all = self.topics.values().map(|known| &known.topic);
        let key = |topic: &Arc<Topic>| (topic.path.clone(), topic.id);
        // The root is no path, so a stream that may match anywhere scans the table.
        let branches = sort.branches().into_iter().map(|branch| TopicPath::parse(&branch).ok());
        let branches = branches.collect::<Option<Vec<_>>>();
        self.scans = self.scans.saturating_add(u32::from(branches.is_some()));
        let Some(branches) = branches.filter(|_| self.scans > SCANS_MAX) else {
            return all.filter(|topic| sort.receives(&topic.path)).map(key).collect();
        };
        let by_path = &*self.by_path.get_or_insert_with(|| all.map(key).collect());
        let near = branches.iter().flat_map(|branch| {
            let later = by_path.range((branch.clone(), TopicId(0))..);
            later.take_while(|(path, _)| path.is_in_branch(branch))
        });
        near.filter(|(path, _)| sort.receives(path)).cloned().collect()
    }

    fn share_properties(
        &mut self,
        properties: BTreeMap<String, String>,
    ) -> Arc<BTreeMap<String, String>> {
        if let Some(shared) = self.properties.get(&properties) {
            return Arc::clone(shared);
        }
        let properties = Arc::new(properties);
        if self.properties.len() >= SHARED_PROPERTIES_MAX {
            self.properties.retain(|shared| Arc::strong_count(shared) > 1);
        }
        if self.properties.len() < SHARED_PROPERTIES_MAX {
            self.properties.insert(Arc::clone(&properties));
        }
        properties
    }
}

/// One change of routes, applied to many topics in a row; caches the last result.
#[derive(Debug, Default)]
struct Change {
    before: Arc<[u64]>,
    after: Option<Arc<[u64]>>,
}

impl Change {
    fn apply(&mut self, known: &mut Known, change: impl FnOnce(&mut Vec<u64>)) {
        if let Some(after) = &self.after
            && Arc::ptr_eq(&self.before, &known.routes)
        {
            known.routes = Arc::clone(after);
            return;
        }
        let mut routes = known.routes.to_vec();
        change(&mut routes);
        let after = self.after.insert(routes.into());
        self.before = std::mem::replace(&mut known.routes, Arc::clone(after));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(topics: &mut KnownTopics, number: u64, properties: &[(&str, &str)]) -> TopicId {
        let properties =
            properties.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let specification = WireSpecification { topic_type: 2, properties };
        let path = TopicPath::parse(&format!("t/{}", 9 - number)).unwrap();
        let topic = Arc::new(topics.describe(TopicId(number), specification, path));
        let (version, position) = (Position::START, Position::START);
        let routes = topics.share_routes(&[1]);
        let headers = Headers::none();
        topics.insert(Known { topic, version, position, value: None, headers, routes });
        TopicId(number)
    }

    #[test]
    fn what_topics_have_in_common_is_there_once() {
        let mut topics = KnownTopics::default();
        let ids = [(1, "x"), (2, "x"), (3, "y")]
            .map(|(number, owner)| known(&mut topics, number, &[("OWNER", owner)]));
        let mut of = |at: usize| {
            let known = topics.get_mut(ids[at]).unwrap();
            (Arc::clone(&known.topic.properties), Arc::clone(&known.routes))
        };
        let (first, second, third) = (of(0), of(1), of(2));
        assert!(Arc::ptr_eq(&first.0, &second.0) && !Arc::ptr_eq(&first.0, &third.0));
        assert!(Arc::ptr_eq(&first.1, &second.1) && Arc::ptr_eq(&first.1, &third.1));
    }

    #[test]
    fn properties_beyond_the_limit_are_not_kept_to_be_shared() {
        let mut topics = KnownTopics::default();
        let share = |topics: &mut KnownTopics, number: usize| {
            topics.share_properties([("OWNER".into(), number.to_string())].into())
        };
        let held: Vec<_> = (0..SHARED_PROPERTIES_MAX).map(|at| share(&mut topics, at)).collect();
        let over = share(&mut topics, SHARED_PROPERTIES_MAX);
        assert_eq!(topics.properties.len(), SHARED_PROPERTIES_MAX);
        assert!(!Arc::ptr_eq(&over, &share(&mut topics, SHARED_PROPERTIES_MAX)));
        // Sets that no topic uses any more make room.
        drop(held);
        let next = share(&mut topics, SHARED_PROPERTIES_MAX);
        assert!(Arc::ptr_eq(&next, &share(&mut topics, SHARED_PROPERTIES_MAX)));
        assert_eq!(topics.properties.len(), 1);
    }

    #[test]
    fn routes_come_and_go_in_path_order_with_and_without_the_index() {
        let sort = |text| {
            StreamKind::Topics(Arc::new(quorate_model::selector::Selector::parse(text).unwrap()))
        };
        for scans in [0, SCANS_MAX] {
            let mut topics = KnownTopics { scans, ..KnownTopics::default() };
            known(&mut topics, 4, &[]);
            topics.add_route(5, &sort(">other"), |_| panic!("no topic matches"));
            assert_eq!(topics.by_path.is_some(), scans > 0);
            topics.remove(TopicId(4));
            for number in 1..=3 {
                known(&mut topics, number, &[]);
            }
            let third = topics.share_routes(&[]);
            topics.get_mut(TopicId(3)).unwrap().routes = third;
            let mut paths = Vec::new();
            let set = sort("#>t/8////?t/[568]");
            topics.add_route(7, &set, |known| paths.push(known.topic.path.to_string()));
            assert_eq!(paths, ["t/6", "t/8"]);
            let mut routes = |number| topics.get_mut(TopicId(number)).unwrap().routes.to_vec();
            assert_eq!((routes(1), routes(2), routes(3)), (vec![1, 7], vec![1], vec![7]));
            topics.remove_route(1, &sort("?t//"));
            let mut routes = |number| topics.get_mut(TopicId(number)).unwrap().routes.to_vec();
            assert_eq!((routes(1), routes(2), routes(3)), (vec![7], vec![], vec![7]));
        }
    }
}
