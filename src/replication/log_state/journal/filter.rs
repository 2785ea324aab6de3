//! What a reader wants of the journal, and the keys under which the indexes find that.

use std::any::Any;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use quorate_domain::effect::Effect;
use quorate_domain::id::SessionId;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;

/// The number of leading segments by which topics are indexed. Readers compare deeper segments themselves.
const INDEXED_DEPTH: usize = 12;

/// The key of the events that change the configuration or the branch mappings.
const CONFIGURATION_KEY: Key = 0;

/// A hash of path segments or of a session. A collision only makes a reader examine more events.
pub(in crate::log_state) type Key = u32;

/// The levels at which a pattern has literal segments, one bit for each.
pub(super) type Shape = u16;

/// A value by which readers with the same wishes recognise each other.
pub type FilterIdentity = Arc<dyn Any + Send + Sync>;

/// The events that one reader wants: the events of some topics, and the changes of its session and of the configuration.
pub trait Filter: Sync {
    /// The session whose changes the reader gets.
    fn session(&self) -> SessionId;

    /// Patterns that cover every topic for which the reader wants an event.
    fn patterns(&self) -> &Patterns;

    /// Whether the reader gets all events of a topic.
    fn wants(&self, topic: &TopicInfo) -> bool;

    /// Whether the reader also gets the additions and removals of the other topics that its patterns cover.
    fn follows_other_topics(&self) -> bool;

    /// The identity under which the answers of [`wants`](Self::wants) may be kept for other readers.
    fn identity(&self) -> Option<FilterIdentity>;

    /// Whether the answers that were kept under an identity apply to this reader.
    fn has_identity(&self, identity: &FilterIdentity) -> bool;
}

/// A filter for the changes of one session and of the configuration, without any topic.
#[derive(Debug)]
pub struct SessionChanges(pub SessionId);

impl Filter for SessionChanges {
    fn session(&self) -> SessionId {
        self.0
    }

    fn patterns(&self) -> &Patterns {
        static NONE: Patterns = Patterns(Vec::new());
        &NONE
    }

    fn wants(&self, _: &TopicInfo) -> bool {
        false
    }

    fn follows_other_topics(&self) -> bool {
        false
    }

    fn identity(&self) -> Option<FilterIdentity> {
        None
    }

    fn has_identity(&self, _: &FilterIdentity) -> bool {
        false
    }
}

/// Sets of topics, each described by the literal segments that its paths have at certain levels.
#[derive(Debug, Default)]
pub struct Patterns(Vec<Pattern>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::log_state) struct Pattern {
    pub(super) exact: Lookup,
    /// The segments before the first wildcard, for an index that lacks the exact shape.
    pub(super) branch: Lookup,
}

/// The topics that have one key in the table of one shape. The empty shape covers all topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lookup {
    pub(super) shape: Shape,
    pub(super) key: Key,
}

impl Patterns {
    /// Adds the topics whose paths begin with these segments. `None` is a wildcard for one segment.
    pub fn add<'a>(&mut self, segments: impl IntoIterator<Item = Option<&'a str>>) {
        let mut exact = Hasher::default();
        let mut branch = None;
        for (level, segment) in segments.into_iter().take(INDEXED_DEPTH).enumerate() {
            match segment {
                Some(segment) => exact.add(level, segment),
                None => _ = branch.get_or_insert(exact),
            }
        }
        self.0.push(Pattern { exact: exact.lookup(), branch: branch.unwrap_or(exact).lookup() });
    }

    /// Adds the topics at and below a path. The empty text is the root.
    pub fn add_branch(&mut self, path: &str) {
        self.add(path.split_terminator('/').map(Some));
    }

    /// Removes repetitions.
    #[must_use]
    pub fn distinct(mut self) -> Self {
        self.0.sort_unstable();
        self.0.dedup();
        self
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pattern> {
        self.0.iter()
    }
}

/// The keys under which [`keys_of`] lists every event that a filter wants; `None` if it may want any topic.
pub(in crate::log_state) fn branch_keys(filter: &dyn Filter) -> Option<Vec<Key>> {
    let branches = filter.patterns().iter().map(|it| it.branch);
    let branches = branches.map(|branch| (branch.shape != 0).then_some(branch.key));
    branches.chain(control_keys(filter).map(Some)).collect()
}

/// Passes on the keys of an event: one for each branch above its topic, or its control key.
pub(in crate::log_state) fn keys_of(effect: &Effect, mut each: impl FnMut(Key)) {
    let Some(topic) = effect.topic() else {
        return control_key(effect).into_iter().for_each(each);
    };
    let mut hasher = Hasher::default();
    for (level, segment) in topic.path.segments().take(INDEXED_DEPTH).enumerate() {
        hasher.add(level, segment);
        each(hasher.lookup().key);
    }
}

/// The key of a path in the table of a shape; `None` if the path is too short for the shape.
pub(super) fn key_in(shape: Shape, path: &TopicPath) -> Option<Key> {
    let mut hasher = Hasher::default();
    let levels = (Shape::BITS - shape.leading_zeros()) as usize;
    for (level, segment) in path.segments().take(levels).enumerate() {
        if shape & (1 << level) != 0 {
            hasher.add(level, segment);
        }
    }
    (hasher.shape == shape).then(|| hasher.lookup().key)
}

/// The key of an event without a topic; `None` if no filter wants it.
pub(super) fn control_key(effect: &Effect) -> Option<Key> {
    match effect {
        Effect::Configuration | Effect::BranchMappings { .. } => Some(CONFIGURATION_KEY),
        Effect::Session(changed) => Some(session_key(changed.session)),
        Effect::SelectionsChanged { session, .. } => Some(session_key(*session)),
        Effect::TopicAdded(_)
        | Effect::TopicRemoved(_)
        | Effect::Value { .. }
        | Effect::LockPassed { .. } => None,
    }
}

/// The two control keys of a filter. They always differ.
pub(super) fn control_keys(filter: &dyn Filter) -> [Key; 2] {
    [CONFIGURATION_KEY, session_key(filter.session())]
}

fn session_key(session: SessionId) -> Key {
    (xxh3_64_with_seed(&session.0.to_le_bytes(), u64::MAX) as Key).max(CONFIGURATION_KEY + 1)
}

#[derive(Debug, Clone, Copy, Default)]
struct Hasher {
    shape: Shape,
    hash: u64,
}

impl Hasher {
    fn add(&mut self, level: usize, segment: &str) {
        self.shape |= 1 << level;
        self.hash = xxh3_64_with_seed(segment.as_bytes(), self.hash);
    }

    fn lookup(self) -> Lookup {
        Lookup { shape: self.shape, key: self.hash as Key }
    }
}
