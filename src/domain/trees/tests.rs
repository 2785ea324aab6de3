//! Cases of the resolution of paths, and a comparison with the definition.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};

use proptest::prelude::*;

use super::*;
use crate::limits;
use crate::topic::path_range::PathRange;

struct Session(&'static [(&'static str, &'static str)]);

impl Filtered for Session {
    fn property(&self, key: &str) -> Option<Cow<'_, str>> {
        if key == GRANTED {
            return Some(Vec::from_iter(self.0.iter().map(|(own, _)| *own)).join(" ").into());
        }
        self.0.iter().find(|(own, _)| *own == key).map(|(_, value)| (*value).into())
    }

    fn roles(&self) -> &[String] {
        &[]
    }
}

const BLUE: Session = Session(&[("Team", "blue")]);
const RED: Session = Session(&[("Team", "red")]);
const RED_UPSTAIRS: Session = Session(&[("Team", "red"), ("Floor", "5")]);
const NOBODY: Session = Session(&[]);

fn path(text: &str) -> TopicPath {
    TopicPath::parse(text).unwrap()
}

fn mapping(branch: &str, rows: &[(&str, &str)]) -> BranchMapping {
    let rows = rows.iter().map(|(filter, target)| ((*filter).to_owned(), path(target)));
    BranchMapping::new(path(branch), &rows.collect::<Vec<_>>()).unwrap()
}

fn trees() -> SessionTrees {
    let mut trees = SessionTrees::default();
    for (branch, rows) in [
        ("a", &[("Team is 'blue'", "x"), ("Team is 'red'", "y")][..]),
        ("a/b", &[("Team is 'red'", "z/w")]),
        ("a/b/c", &[("has Floor", "f")]),
        ("a/same", &[("all", "a/same")]),
        ("mine", &[("all", "users")]),
        ("first", &[("has Team", "p"), ("all", "q"), ("Team is 'blue'", "never")]),
    ] {
        assert_eq!(trees.put(mapping(branch, rows)), Ok(true));
    }
    trees
}

#[test]
fn a_path_leads_to_the_topic_of_the_longest_branch_with_a_row_for_the_session() {
    let trees = trees();
    for (session, at, topic) in [
        // The branch itself, and what is below it.
        (BLUE, "a", "x"),
        (BLUE, "a/1", "x/1"),
        (BLUE, "a/1/2", "x/1/2"),
        // The longer branches have no row for the session.
        (BLUE, "a/b", "x/b"),
        (BLUE, "a/b/1", "x/b/1"),
        (BLUE, "a/b/c/1", "x/b/c/1"),
        (RED, "a/b/c", "z/w/c"),
        // The longest comes first.
        (RED, "a", "y"),
        (RED, "a/1", "y/1"),
        (RED, "a/b", "z/w"),
        (RED, "a/b/1/2", "z/w/1/2"),
        (RED_UPSTAIRS, "a/b/c", "f"),
        (RED_UPSTAIRS, "a/b/c/d", "f/d"),
        (RED_UPSTAIRS, "a/b/d", "z/w/d"),
        (RED_UPSTAIRS, "a/d", "y/d"),
        // A branch can lead to itself.
        (BLUE, "a/same", "a/same"),
        (BLUE, "a/same/1", "a/same/1"),
        (NOBODY, "a/same", "a/same"),
        // Paths are compared by their parts.
        (BLUE, "ab", "ab"),
        (BLUE, "a!", "a!"),
        (RED, "a/bc", "y/bc"),
        (BLUE, "b/a", "b/a"),
        // No row matches the session, or there is no mapping.
        (NOBODY, "a", "a"),
        (NOBODY, "a/b/c", "a/b/c"),
        (NOBODY, "z", "z"),
        // The first row that matches counts.
        (BLUE, "first/1", "p/1"),
        (NOBODY, "first/1", "q/1"),
        // The result is not resolved again, and a target stays where it is too.
        (BLUE, "x/1", "x/1"),
        (NOBODY, "mine/ann", "users/ann"),
        (NOBODY, "users/ann", "users/ann"),
    ] {
        let tree = trees.of(&session, &SecurityStore::default()).unwrap();
        assert_eq!(tree.topic_path(&path(at)), Some(path(topic)), "{:?} at {at}", session.0);
        assert!(tree.session_paths(&path(topic)).contains(&path(at)), "{topic} is seen at {at}");
    }
}

#[test]
fn a_topic_is_seen_at_no_path_at_one_or_at_several() {
    let trees = trees();
    for (session, topic, expected) in [
        // The mapping of the branch leads elsewhere.
        (BLUE, "a", &[][..]),
        (BLUE, "a/1", &[]),
        (RED_UPSTAIRS, "a/b/c", &[]),
        (RED, "y/b/1", &["y/b/1"]),
        (RED, "z/w/c/1", &["a/b/c/1", "z/w/c/1"]),
        (RED_UPSTAIRS, "z/w/c/1", &["z/w/c/1"]),
        (BLUE, "a/same/1", &["a/same/1"]),
        (NOBODY, "a/1", &["a/1"]),
        (BLUE, "x/b", &["a/b", "x/b"]),
        (BLUE, "users/ann", &["mine/ann", "users/ann"]),
        (BLUE, "first", &[]),
    ] {
        let seen =
            trees.of(&session, &SecurityStore::default()).unwrap().session_paths(&path(topic));
        let seen: Vec<&str> = seen.iter().map(TopicPath::as_str).collect();
        assert_eq!(seen, expected, "{:?}: {topic}", session.0);
    }
}

#[test]
fn without_a_row_that_leads_elsewhere_a_session_sees_the_topic_tree() {
    let mut trees = SessionTrees::default();
    assert!(trees.of(&BLUE, &SecurityStore::default()).is_none() && trees.hash() == 0);
    trees.put(mapping("a", &[("Team is 'blue'", "x")])).unwrap();
    trees.put(mapping("b", &[("all", "b")])).unwrap();
    assert!(trees.of(&RED, &SecurityStore::default()).is_none());
    assert!(trees.of(&BLUE, &SecurityStore::default()).is_some());
    // No path becomes longer than paths can be.
    let long = "x".repeat(limits::PATH_BYTES_MAX);
    trees.put(mapping("a", &[("all", &long)])).unwrap();
    let tree = trees.of(&RED, &SecurityStore::default()).unwrap();
    assert_eq!(tree.topic_path(&path("a/b")), None);
    assert!(tree.session_paths(&path("a/b")).is_empty());
}

#[test]
fn rows_that_are_no_mapping_have_a_reason() {
    let rows = |filter: &str, count| vec![(filter.to_owned(), path("b")); count];
    let new =
        |rows: Vec<_>| BranchMapping::new(path("a"), &rows).map(|mapping| mapping.rows().len());
    assert_eq!(new(rows("all", limits::MAPPING_ROWS_MAX)), Ok(limits::MAPPING_ROWS_MAX));
    assert_eq!(new(rows("all", limits::MAPPING_ROWS_MAX + 1)), Err(MappingError::TooManyRows));
    let long = format!("Team is '{}'", "x".repeat(1_000));
    assert_eq!(new(rows(&long, limits::MAPPING_BYTES_MAX / 1_000)), Err(MappingError::TooLong));
    assert_eq!(new(rows("$ServerName is 'n1'", 1)), Err(MappingError::OfNode { row: 1 }));
    let second = [rows("all", 1), rows("Team is", 1)].concat();
    assert!(matches!(new(second), Err(MappingError::Filter { row: 2, .. })));
    let naming = |count: usize| -> Vec<_> {
        (0..count).flat_map(|number| rows(&format!("has p{number}"), 1)).collect()
    };
    let most = limits::MAPPING_PROPERTIES_MAX;
    assert_eq!(new(naming(most)), Ok(most));
    assert_eq!(new(naming(most + 1)), Err(MappingError::TooManyProperties));
    // Each of them alone is legal.
    let expressions = new(rows("a matches 'x{500}'", 60));
    assert!(matches!(expressions, Err(MappingError::Expressions { row: 2.. })), "{expressions:?}");
}

#[test]
fn properties_are_known_while_a_mapping_names_them() {
    let mut trees = trees();
    for (branch, named) in [
        ("mine", &["Floor", "Team"][..]),
        ("a/b/c", &["Team"]),
        ("first", &["Team"]),
        ("a", &["Team"]),
        ("a/b", &[]),
    ] {
        assert_eq!(trees.put(mapping(branch, &[])), Ok(true));
        assert!(trees.keys.keys().map(|key| &**key).eq(named.iter().copied()), "{branch}");
    }
}

/// Every path of at most so many parts, each `a` or `b`, in path order.
fn paths(depth: usize) -> Vec<TopicPath> {
    let mut all = vec![String::new()];
    let mut last = all.clone();
    for _ in 0..depth {
        let longer = |one: &String| ["a", "b"].map(|part| format!("{one}/{part}"));
        last = last.iter().flat_map(longer).collect();
        all.extend(last.clone());
    }
    let mut paths: Vec<_> = all.iter().skip(1).map(|text| path(&text[1..])).collect();
    paths.sort();
    paths
}

/// As the definition says.
fn resolved(branches: &BTreeMap<TopicPath, TopicPath>, at: &TopicPath) -> TopicPath {
    for depth in (1..=at.depth()).rev() {
        if let Some(target) = branches.get(&at.ancestor(depth).unwrap()) {
            let rest: Vec<&str> = at.segments().skip(depth).collect();
            return path(&[&[target.as_str()], &rest[..]].concat().join("/"));
        }
    }
    at.clone()
}

proptest! {
    #[test]
    fn topics_and_ranges_are_found_as_the_definition_says(
        pairs in prop::collection::btree_map(0..6_usize, 0..6_usize, 1..5),
        bounds in (0..14_usize, 0..14_usize),
        ends in (0..3, 0..3),
    ) {
        let (places, topics, seen) = (paths(2), paths(3), paths(5));
        let pairs = pairs.into_iter().map(|(at, to)| (places[at].clone(), places[to].clone()));
        let branches: BTreeMap<_, _> = pairs.collect();
        let Some(tree) = SessionTree::new(branches.clone().into_iter().collect()) else {
            prop_assert!(branches.iter().all(|(branch, target)| branch == target));
            return Ok(());
        };
        for at in &seen {
            prop_assert_eq!(tree.topic_path(at), Some(resolved(&branches, at)));
        }
        let at_paths = |topic: &TopicPath| -> Vec<TopicPath> {
            seen.iter().filter(|at| resolved(&branches, at) == *topic).cloned().collect()
        };
        for topic in &topics {
            prop_assert_eq!(tree.session_paths(topic), at_paths(topic), "{}", topic);
        }
        let bound = |kind, at: usize| match kind {
            0 => Bound::Unbounded,
            1 => Bound::Included(topics[at].clone()),
            _ => Bound::Excluded(topics[at].clone()),
        };
        let range = PathRange::new(bound(ends.0, bounds.0), bound(ends.1, bounds.1));
        let mut found = Vec::new();
        for part in TreeParts::of(Some(&tree)).within(range.clone()) {
            let inside = topics.iter().filter(|topic| part.range.contains(*topic));
            found.extend(inside.map(|topic| (part.session_path(topic).unwrap(), topic.clone())));
        }
        let all = seen.iter().filter(|at| range.contains(*at));
        let all = all.map(|at| (at.clone(), resolved(&branches, at)));
        let expected: Vec<_> = all.filter(|(_, topic)| topics.contains(topic)).collect();
        prop_assert_eq!(found, expected);
        for branch in places.iter().map(TopicPath::as_str).chain([""]) {
            let below = |at: &&TopicPath| {
                branch.is_empty() || at.is_in_branch(&path(branch))
            };
            let targets: Vec<_> = tree.targets_of(branch).collect();
            for topic in seen.iter().filter(below).map(|at| resolved(&branches, at)) {
                let is_in = |target: &Cow<'_, str>| {
                    target.is_empty() || topic.is_in_branch(&path(target))
                };
                prop_assert!(targets.iter().any(is_in), "{topic} of {branch}: {targets:?}");
            }
        }
    }
}
