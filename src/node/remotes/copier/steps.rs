//! The steps in which changes of the copies are applied, and their limits.

use std::collections::BTreeSet;

use bytes::Bytes;

use quorate_domain::command::RemoteChange;
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::tree::TopicTree;
use quorate_domain::topic::tree::remotes::SourcePosition;

/// Bytes of the changes of one step; a single larger value is a step alone.
pub(super) const STEP_BYTES: usize = 256 * 1024;
/// Steps that are proposed together.
pub(super) const STEPS_MAX: usize = 16;
/// Bytes of their changes, at which no further events are taken.
pub(super) const STEPS_BYTES: usize = 1024 * 1024;
/// What a change needs beside its texts and its value.
const CHANGE_BYTES: usize = 64;

/// Changes that are applied together, and how far everything is copied then.
#[derive(Debug, Clone, PartialEq, Default)]
pub(in crate::remotes) struct Step {
    pub(in crate::remotes) changes: Vec<RemoteChange>,
    pub(in crate::remotes) position: Option<SourcePosition>,
    pub(super) bytes: usize,
    /// The topics that it sets.
    set: BTreeSet<TopicPath>,
}

impl Step {
    /// The part of the step that frees memory in these topics, if there is one. A copy that it would replace is removed.
    pub(in crate::remotes) fn shrinking(self, topics: &TopicTree) -> Option<Self> {
        let shrinking = |change: RemoteChange| {
            let copy = topics.written_at(change.path())?;
            match &change {
                RemoteChange::Add { path, specification, is_empty } => {
                    let is_replaced = *copy.info().specification != *specification
                        || *is_empty && copy.value().is_some();
                    is_replaced.then(|| RemoteChange::Remove { path: path.clone() })
                }
                RemoteChange::Set { value, options, .. } => {
                    let held = copy.value().map_or(0, Bytes::len) + copy.headers().as_bytes().len();
                    let bytes = value.bytes.as_ref().map_or(0, Bytes::len)
                        + options.headers.as_bytes().len();
                    (!options.transient && bytes < held).then_some(change)
                }
                RemoteChange::Remove { .. } => Some(change),
            }
        };
        let changes: Vec<_> = self.changes.into_iter().filter_map(shrinking).collect();
        (!changes.is_empty()).then(|| Self { changes, ..Self::default() })
    }
}

/// The steps that have not been taken yet.
#[derive(Debug, Default)]
pub(super) struct Steps {
    pub(super) list: Vec<Step>,
    /// The copies that they change.
    changed: BTreeSet<TopicPath>,
}

impl Steps {
    /// Whether they have to be applied before more events are taken.
    pub(super) fn are_full(&self) -> bool {
        let bytes: usize = self.list.iter().map(|step| step.bytes).sum();
        self.list.len() >= STEPS_MAX || bytes >= STEPS_BYTES
    }

    /// Whether they change the copy at this path.
    pub(super) fn change(&self, path: &TopicPath) -> bool {
        self.changed.contains(path)
    }

    /// The steps so far.
    pub(super) fn take(&mut self) -> Vec<Step> {
        self.changed.clear();
        std::mem::take(&mut self.list)
    }

    /// Adds changes to the last step, or all of them to a new one.
    pub(super) fn push(&mut self, changes: Vec<RemoteChange>, position: Option<SourcePosition>) {
        let bytes: usize = changes.iter().map(bytes_of).sum();
        let is_set = |change: &&RemoteChange| matches!(change, RemoteChange::Set { .. });
        let has_room = |step: &Step| {
            !changes.iter().filter(is_set).any(|change| step.set.contains(change.path()))
                && step.changes.len() + changes.len() <= PAGE_ITEMS_MAX
                && step.bytes + bytes <= STEP_BYTES
        };
        if !self.list.last().is_some_and(has_room) {
            self.list.push(Step::default());
        }
        self.changed.extend(changes.iter().map(|change| change.path().clone()));
        if let Some(step) = self.list.last_mut() {
            step.set.extend(changes.iter().filter(is_set).map(|change| change.path().clone()));
            step.bytes += bytes;
            step.position = position;
            step.changes.extend(changes);
        }
    }

    /// Adds a step that only records how far everything is copied.
    pub(super) fn push_position(&mut self, position: Option<SourcePosition>) {
        self.list.push(Step { position, ..Step::default() });
    }
}

fn bytes_of(change: &RemoteChange) -> usize {
    let content: usize = match change {
        RemoteChange::Add { specification, .. } => {
            specification.properties().iter().map(|(key, value)| key.len() + value.len()).sum()
        }
        RemoteChange::Set { value, options, .. } => {
            value.bytes.as_ref().map_or(0, Bytes::len) + options.headers.as_bytes().len()
        }
        RemoteChange::Remove { .. } => 0,
    };
    CHANGE_BYTES + change.path().as_str().len() + content
}
