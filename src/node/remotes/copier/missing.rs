//! Topics that the other cluster had when the session began and that have no copy, since the link could not read them
//! before.
//!
//! Such a session is sent no values from before its beginning. A missing topic is copied with its next value, or, if that
//! is older than the session, as the link has fetched it. Until then it has no copy, so that another session finds it again.
//!
//! A session may begin between two events of one command. Which of them has set a value is not known, so nothing is
//! fetched before all of them have come: else another session could begin there too, and copy the value again.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::specification::specification_of;
use super::{Copier, Taken, options};
use quorate_client::{Event, FetchedTopic, Topic};
use quorate_domain::command::RemoteChange;
use quorate_domain::id::Index;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::tree::remotes::SourcePosition;

/// The paths of missing topics in the other cluster.
#[derive(Debug)]
pub(super) struct Missing {
    /// The values of later commands come as events.
    since: Index,
    /// All events of the command `since` have come.
    is_since_over: bool,
    paths: BTreeSet<TopicPath>,
}

impl Missing {
    /// None yet, in a session that begins after this position.
    pub(super) fn since(position: Option<SourcePosition>) -> Self {
        let since = position.map_or(Index(0), |at| at.position.index);
        Self { since, is_since_over: false, paths: BTreeSet::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.paths.len()
    }

    /// Takes note of how far the events have come.
    pub(super) fn follow(&mut self, event: &Event) {
        // Others may be ahead of events from the past.
        if let Event::Value { position, initial: false, .. } | Event::Progress { position } = event
        {
            self.is_since_over |= position.index > self.since;
        }
    }

    pub(super) fn insert(&mut self, path: TopicPath) {
        self.paths.insert(path);
    }

    /// Whether the topic was missing. It is not any more.
    pub(super) fn remove(&mut self, path: &TopicPath) -> bool {
        self.paths.remove(path)
    }
}

impl Copier {
    /// Whether the missing topics can be fetched now, if there are any.
    pub(in crate::remotes) fn can_copy_missing(&self) -> bool {
        self.missing.is_since_over || self.missing.paths.is_empty()
    }

    /// The path of the first missing topic, or of the next one after a path.
    pub(in crate::remotes) fn next_missing(&self, after: Option<&TopicPath>) -> Option<TopicPath> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.missing.paths.range::<TopicPath, _>((start, Bound::Unbounded)).next().cloned()
    }

    /// Copies a topic that was fetched, if it is missing and its value does not come as an event.
    pub(in crate::remotes) fn copy_missing(&mut self, fetched: FetchedTopic) -> Taken {
        if fetched.version.is_some_and(|version| version > self.missing.since) {
            return Taken::Done;
        }
        let FetchedTopic { path, topic, topic_type, properties, value, headers, .. } = fetched;
        let topic = Topic::new(topic, path, topic_type, properties);
        let Some(add) = self.add_missing(&topic) else { return Taken::Done };
        if value.is_none() {
            self.push(vec![add], None);
            return Taken::Done;
        }
        self.set(vec![add], &topic, value, options(false, false, &headers), None)
    }

    /// The change that adds the copy of a topic, if it is missing. Its value has to follow in the same step.
    pub(super) fn add_missing(&mut self, topic: &Topic) -> Option<RemoteChange> {
        if !self.missing.remove(&topic.path) {
            return None;
        }
        let (path, specification) = (self.path_of(topic)?, specification_of(topic)?);
        Some(RemoteChange::Add { path, specification, is_empty: false })
    }
}
