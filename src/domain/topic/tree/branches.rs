//! What the topics of a branch use, for quotas.
//!
//! A branch is counted when it is first asked for, and the count then follows each change of the tree. Counts are not part
//! of the state: no answer depends on whether a branch was counted before.

use imbl::OrdMap;

use super::TopicTree;
use crate::limits::BRANCH_TOPICS_MAX;
use crate::topic::path::TopicPath;
use crate::topic::path_range::PathRange;

/// A branch with at most this many topics is counted anew each time, so a million small branches take no memory here.
const SMALL_TOPICS: usize = 8;
/// Counting stops here. The surplus lets an overfull branch lose many topics before it must be counted again.
const COUNTED_TOPICS_MAX: usize = BRANCH_TOPICS_MAX + BRANCH_TOPICS_MAX / 8;

/// The topics at a path and below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct BranchUsage {
    pub(crate) topics: usize,
    /// Their estimated memory.
    pub(crate) bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Count {
    Exact(BranchUsage),
    /// At least this many topics, which is more than [`BRANCH_TOPICS_MAX`].
    Overfull(usize),
}

/// The counts, by the path of their branch.
#[derive(Debug, Clone, Default)]
pub(super) struct BranchCounts(OrdMap<String, Count>);

impl BranchCounts {
    /// Follows a change of the topic at a path, whose changed part has these bytes before and after; none: there is no topic.
    #[inline]
    pub(super) fn follow(&mut self, path: &TopicPath, before: Option<usize>, after: Option<usize>) {
        if !self.0.is_empty() && before != after {
            self.change(path, before, after);
        }
    }

    #[inline(never)]
    fn change(&mut self, path: &TopicPath, before: Option<usize>, after: Option<usize>) {
        let changed = |topics: usize| {
            (topics + usize::from(after.is_some())).saturating_sub(usize::from(before.is_some()))
        };
        for branch in path.prefixes() {
            let count = match self.0.get(branch).copied() {
                None => continue,
                Some(Count::Overfull(topics)) => Count::Overfull(changed(topics)),
                Some(Count::Exact(BranchUsage { topics, bytes })) => Count::Exact(BranchUsage {
                    topics: changed(topics),
                    bytes: (bytes + after.unwrap_or(0)).saturating_sub(before.unwrap_or(0)),
                }),
            };
            if !count.is_kept() {
                self.0.remove(branch);
            } else if let Some(kept) = self.0.get_mut(branch) {
                *kept = count;
            }
        }
    }
}

impl Count {
    fn is_kept(self) -> bool {
        match self {
            Self::Exact(usage) => usage.topics > SMALL_TOPICS,
            Self::Overfull(topics) => topics > BRANCH_TOPICS_MAX,
        }
    }
}

impl TopicTree {
    /// What a branch uses; none if it has more than [`BRANCH_TOPICS_MAX`] topics.
    pub(crate) fn branch_usage(&mut self, branch: &str) -> Option<BranchUsage> {
        let known = self.branches.0.get(branch).copied();
        let count = known.unwrap_or_else(|| self.count_branch(branch));
        if known.is_none() && count.is_kept() {
            self.branches.0.insert(branch.to_owned(), count);
        }
        match count {
            Count::Exact(usage) => (usage.topics <= BRANCH_TOPICS_MAX).then_some(usage),
            Count::Overfull(_) => None,
        }
    }

    /// Takes the counts of another tree, if it has the same topics.
    pub(crate) fn reuse_branches(&mut self, other: &Self) {
        if self.hash() == other.hash() {
            self.branches = other.branches.clone();
        }
    }

    /// Drops all counts.
    #[inline]
    pub(crate) fn forget_branches(&mut self) {
        if !self.branches.0.is_empty() {
            self.branches.0.clear();
        }
    }

    /// Whether the kept counts agree with the topics.
    pub(super) fn counts_branches(&self) -> bool {
        self.branches.0.iter().all(|(branch, count)| {
            let usage = self.usage_of_first(branch, usize::MAX);
            match *count {
                Count::Exact(kept) => kept == usage,
                Count::Overfull(topics) => topics <= usage.topics,
            }
        })
    }

    fn count_branch(&self, branch: &str) -> Count {
        let usage = self.usage_of_first(branch, COUNTED_TOPICS_MAX);
        match usage.topics < COUNTED_TOPICS_MAX {
            true => Count::Exact(usage),
            false => Count::Overfull(usage.topics),
        }
    }

    fn usage_of_first(&self, branch: &str, topics_max: usize) -> BranchUsage {
        let mut usage = BranchUsage::default();
        let Ok(branch) = TopicPath::parse(branch) else { return usage };
        for topic in self.range(PathRange::branch(&branch)).take(topics_max) {
            usage.topics += 1;
            usage.bytes += topic.bytes();
        }
        usage
    }
}
