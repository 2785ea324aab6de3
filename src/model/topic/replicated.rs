//! Which branches of the topic tree are replicated.
//!
//! All members of a cluster have the same ones, and no topic ever changes sides: a path belongs either to the
//! replicated log or to the local log of each node.

use std::fmt;

use super::path::TopicPath;
use super::path_range::PathRange;

/// Which branches of the topic tree are replicated: all but some, or only some.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicatedTopics {
    /// Only `branches` are replicated; otherwise all others are.
    only: bool,
    /// In path order; none is inside of another.
    branches: Vec<TopicPath>,
}

/// Topics of one of the logs, next to each other in path order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Their paths.
    pub range: PathRange,
    /// They are replicated.
    pub is_replicated: bool,
}

impl ReplicatedTopics {
    /// All topics outside of these branches.
    #[must_use]
    pub fn all_but(branches: Vec<TopicPath>) -> Self {
        Self::new(false, branches)
    }

    /// The topics of these branches.
    #[must_use]
    pub fn only(branches: Vec<TopicPath>) -> Self {
        Self::new(true, branches)
    }

    /// The same from its parts, as [`parts`](Self::parts) gives them.
    #[must_use]
    pub fn new(only: bool, mut branches: Vec<TopicPath>) -> Self {
        branches.sort();
        // A branch comes right before what is inside of it.
        branches.dedup_by(|next, kept| next.is_in_branch(kept));
        Self { only, branches }
    }

    /// Whether only the branches are replicated, and the branches.
    #[must_use]
    pub fn parts(&self) -> (bool, &[TopicPath]) {
        (self.only, &self.branches)
    }

    /// Every topic is replicated.
    #[must_use]
    pub fn is_all(&self) -> bool {
        !self.only && self.branches.is_empty()
    }

    /// Whether the topic at this path is replicated.
    #[must_use]
    pub fn contains(&self, path: &TopicPath) -> bool {
        let next = self.branches.partition_point(|branch| branch <= path);
        let nearest = next.checked_sub(1).and_then(|last| self.branches.get(last));
        nearest.is_some_and(|branch| path.is_in_branch(branch)) == self.only
    }

    /// Whether topics at these paths can be in one of the logs: the replicated one, or a local one.
    #[must_use]
    pub fn concern(&self, ranges: &[PathRange], is_replicated: bool) -> bool {
        if self.is_all() {
            return is_replicated;
        }
        let has_part =
            |range| self.divide(range).iter().any(|part| part.is_replicated == is_replicated);
        ranges.iter().any(has_part)
    }

    /// A range of paths, divided between the logs; in path order, without empty parts.
    #[must_use]
    pub fn divide(&self, range: &PathRange) -> Vec<Part> {
        let part = |range, is_replicated| Part { range, is_replicated };
        let (mut divided, mut rest) = (Vec::new(), range.clone());
        for branch in &self.branches {
            divided.push(part(rest.before_branch(branch), !self.only));
            divided.push(part(rest.intersection(&PathRange::branch(branch)), self.only));
            rest = rest.after_branch(branch);
        }
        divided.push(part(rest, !self.only));
        divided.retain(|part| !part.range.is_empty());
        divided
    }
}

/// As in the settings, or in words.
impl fmt::Display for ReplicatedTopics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.only, self.branches.is_empty()) {
            (false, true) => return formatter.write_str("all topics"),
            (true, true) => return formatter.write_str("no topics"),
            (only, false) => {
                formatter.write_str(if only { "include = [" } else { "exclude = [" })?
            }
        }
        for (number, branch) in self.branches.iter().enumerate() {
            let comma = if number == 0 { "" } else { ", " };
            write!(formatter, "{comma}{:?}", branch.as_str())?;
        }
        formatter.write_str("]")
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeBounds;

    use super::*;

    fn paths(texts: &[&str]) -> Vec<TopicPath> {
        texts.iter().map(|text| TopicPath::parse(text).unwrap()).collect()
    }

    #[test]
    fn a_branch_is_its_root_and_all_below() {
        let trace = ["trace", "trace/EWR/temp", "a/b", "a/b/c"];
        let others = ["traces", "trace!", "flights/trace", "a", "a/bc", "z"];
        let branches = paths(&["trace", "a/b/c", "a/b", "trace/EWR"]);
        let (excluded, included) =
            (ReplicatedTopics::all_but(branches.clone()), ReplicatedTopics::only(branches));
        for path in paths(&trace) {
            assert!(!excluded.contains(&path) && included.contains(&path), "{path}");
        }
        for path in paths(&others) {
            assert!(excluded.contains(&path) && !included.contains(&path), "{path}");
        }
        let (all, none) = (ReplicatedTopics::default(), ReplicatedTopics::only(Vec::new()));
        assert!(all.is_all() && !none.is_all() && !excluded.is_all());
        assert!(paths(&others).iter().all(|path| all.contains(path) && !none.contains(path)));
    }

    #[test]
    fn the_same_branches_are_written_alike() {
        for (topics, text) in [
            (ReplicatedTopics::default(), "all topics"),
            (ReplicatedTopics::only(Vec::new()), "no topics"),
            (ReplicatedTopics::all_but(paths(&["b/c", "a", "b"])), r#"exclude = ["a", "b"]"#),
            (ReplicatedTopics::only(paths(&["b", "a/\"", "b"])), r#"include = ["a/\"", "b"]"#),
        ] {
            assert_eq!(topics.to_string(), text);
        }
    }

    #[test]
    fn a_range_is_divided_between_the_logs_in_path_order() {
        let all = paths(&["a", "a/x", "b", "b/c", "b/c/d", "b/d", "c", "d", "d/e", "e"]);
        for topics in [
            ReplicatedTopics::default(),
            ReplicatedTopics::all_but(paths(&["b/c", "d"])),
            ReplicatedTopics::only(paths(&["a", "b/c", "d"])),
        ] {
            for range in [
                PathRange::ALL,
                PathRange::branch(&paths(&["b"])[0]),
                PathRange::below(&paths(&["b/c"])[0]),
                PathRange::beginning_with("d"),
            ] {
                let divided = topics.divide(&range);
                let mut found = Vec::new();
                for part in &divided {
                    let within = all.iter().filter(|path| part.range.contains(*path));
                    for path in within {
                        assert_eq!(topics.contains(path), part.is_replicated, "{topics}: {path}");
                        found.push(path);
                    }
                }
                let expected: Vec<_> = all.iter().filter(|path| range.contains(*path)).collect();
                assert_eq!(found, expected, "{topics}");
            }
        }
    }
}
