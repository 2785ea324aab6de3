//! The pages of a fetch request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_domain::fetch::{Candidate, FetchError, FetchPage, FetchRequest, Fetched, ReadAs};
use quorate_domain::id::{Index, TopicId};
use quorate_domain::selector::Selector;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};

/// The value of the private constant with this name in `src/domain/fetch/page.rs`.
const RESULT_BYTES: usize = 32;

type Tree = BTreeMap<TopicPath, (Arc<TopicInfo>, Option<Bytes>)>;

fn path(text: &str) -> TopicPath {
    TopicPath::parse(text).unwrap()
}

fn tree<'a>(topics: impl IntoIterator<Item = (&'a str, TopicType, Option<&'static str>)>) -> Tree {
    let topic = |(at, topic_type, value): (&str, TopicType, Option<&'static str>)| {
        let info = TopicInfo {
            id: TopicId(1),
            path: path(at),
            specification: Specification::plain(topic_type).into(),
            added: Index(1),
            derivation: 0,
            owner_needs_permission: false,
        };
        (path(at), (Arc::new(info), value.map(|text| Bytes::from_static(text.as_bytes()))))
    };
    topics.into_iter().map(topic).collect()
}

fn strings(paths: &[&str]) -> Tree {
    tree(paths.iter().map(|at| (*at, TopicType::String, Some("v"))))
}

fn fetch(tree: &Tree, request: &FetchRequest) -> FetchPage {
    request.evaluate(|range| {
        tree.range(range).map(|(_, (info, value))| Candidate {
            info,
            seen_at: None,
            value: value.as_ref(),
            headers_bytes: 0,
        })
    })
}

fn paths(page: &FetchPage) -> Vec<&str> {
    page.topics.iter().map(|topic| topic.info.path.as_str()).collect()
}

fn request(selector: &str) -> FetchRequest {
    FetchRequest::new(Selector::parse(selector).unwrap())
}

/// The topics are those of a well-known worked example. It lists y/y/y/y/3 before y/y/y/4, which
/// no order by segments does that also has x/0 before x/x/1; ours is by segments throughout.
#[test]
fn deep_branches_give_their_first_results() {
    let tree = strings(&["x/0", "x/x/1", "x/x/x/2", "y/y/y/y/3", "y/y/y/4", "z/5", "z/z/6"]);
    let all = request("?.*//");
    for (depth, results, expected) in [
        (1, 1, &["x/0", "y/y/y/4", "z/5"][..]),
        (3, 0, &["x/0", "z/5"]),
        (1, 0, &[]),
        (2, 1, &["x/0", "x/x/1", "y/y/y/4", "z/5", "z/z/6"]),
        (9, 1, &["x/0", "x/x/1", "x/x/x/2", "y/y/y/4", "y/y/y/y/3", "z/5", "z/z/6"]),
        (0, 2, &["x/0", "x/x/1"]),
    ] {
        let page = fetch(&tree, &all.clone().limit_deep_branches(depth, results));
        assert_eq!(paths(&page), expected, "({depth}, {results})");
        assert!(!page.has_more);
    }
    let last = all.limit_deep_branches(1, 1).last(2);
    let page = fetch(&tree, &last);
    assert_eq!((paths(&page), page.has_more), (vec!["y/y/y/y/3", "z/z/6"], true));
}

#[test]
fn full_branches_are_not_walked() {
    let names: Vec<String> = (0..1000).map(|n| format!("{}/{n}", n % 4)).collect();
    let tree = strings(&names.iter().map(String::as_str).collect::<Vec<_>>());
    for request in [request("?.*//"), request("?.*//").last(100)] {
        let page = fetch(&tree, &request.limit_deep_branches(1, 2));
        assert_eq!((page.topics.len(), page.has_more), (8, false));
        assert!(page.visits <= 12, "{}", page.visits);
    }
}

#[test]
fn bounds_are_in_path_order_and_the_later_of_a_pair_counts() {
    let tree = strings(&["a", "a/b", "a!", "b", "c"]);
    let all = request("?.*//");
    for (request, expected) in [
        (all.clone(), &["a", "a/b", "a!", "b", "c"][..]),
        (all.clone().from(path("a/b")), &["a/b", "a!", "b", "c"]),
        (all.clone().after(path("a")), &["a/b", "a!", "b", "c"]),
        (all.clone().from(path("a/a")).to(path("b")), &["a/b", "a!", "b"]),
        (all.clone().before(path("a!")), &["a", "a/b"]),
        (all.clone().from(path("c")).after(path("b")), &["c"]),
        (all.clone().after(path("a")).from(path("a")).before(path("b")).to(path("a")), &["a"]),
        (all.clone().from(path("b")).to(path("a")), &[]),
        (all.after(path("b")).before(path("b")), &[]),
    ] {
        assert_eq!(paths(&fetch(&tree, &request)), expected, "{request:?}");
    }
}

#[test]
fn first_and_last_cut_and_say_so() {
    let tree = strings(&["a", "b", "c", "d"]);
    let all = request("#a////b////d");
    for (request, expected, has_more) in [
        (all.clone().first(2), &["a", "b"][..], true),
        (all.clone().last(2), &["b", "d"], true),
        (all.clone().first(3), &["a", "b", "d"], false),
        (all.clone().last(9), &["a", "b", "d"], false),
        (all.clone().first(1).last(1), &["d"], true),
        (all.first(0), &[], true),
        (request("x").first(0), &[], false),
    ] {
        let page = fetch(&tree, &request);
        assert_eq!((paths(&page), page.has_more), (expected.to_vec(), has_more), "{request:?}");
    }
}

#[test]
fn values_and_sizes_come_when_asked_for() {
    let tree = tree([
        ("binary", TopicType::Binary, Some("12")),
        ("empty", TopicType::String, None),
        ("json", TopicType::Json, Some("{}")),
        ("string", TopicType::String, Some("abc")),
    ]);
    let all = request("?.*//");
    assert!(fetch(&tree, &all).topics.iter().all(|topic| topic.value.is_none()));
    let types = |types: &[TopicType]| types.iter().copied().collect::<BTreeSet<_>>();
    for (read_as, expected) in [
        (ReadAs::Bytes, &["binary", "empty", "json", "string"][..]),
        (ReadAs::Json, &["empty", "json", "string"]),
        (ReadAs::Exactly(TopicType::String), &["empty", "string"]),
        (ReadAs::Exactly(TopicType::Double), &[]),
    ] {
        let page = fetch(&tree, &all.clone().with_values(read_as).unwrap());
        assert_eq!(paths(&page), expected, "{read_as:?}");
        let value_of = |topic: &Fetched| tree[&topic.info.path].1.clone();
        assert!(page.topics.iter().all(|topic| topic.value == value_of(topic)));
    }
    let sized = fetch(&tree, &all.clone().with_sizes());
    let sizes: Vec<_> = sized.topics.iter().map(|topic| topic.value_bytes).collect();
    assert_eq!(sizes, [Some(2), Some(0), Some(2), Some(3)]);
    let only = all.clone().topic_types(types(&[TopicType::Json, TopicType::Binary])).unwrap();
    assert_eq!(paths(&fetch(&tree, &only)), ["binary", "json"]);
    assert_eq!(
        only.with_values(ReadAs::Json).unwrap_err().to_string(),
        "values of binary topics cannot be read as json"
    );
    assert_eq!(all.topic_types(types(&[])), Err(FetchError::NoTypes));
}

#[test]
fn size_and_visits_cut_pages_but_never_the_first_result() {
    let long = "x".repeat(1000);
    let names = ["a", "b", "c"].map(|name| format!("{name}{long}"));
    let tree = strings(&names.each_ref().map(String::as_str));
    for (bytes, expected) in [(0, 1), (2000, 1), (2 * (1001 + RESULT_BYTES), 2), (usize::MAX, 3)] {
        let page = fetch(&tree, &request("?.*//").maximum_result_bytes(bytes));
        assert_eq!((page.topics.len(), page.has_more), (expected, expected < 3), "{bytes}");
    }
    let page = fetch(&tree, &request("?c.*").maximum_visits(0));
    assert_eq!((page.topics.len(), page.has_more, page.resume), (0, true, None));
    let page = fetch(&tree, &request("?(a|c).*").maximum_visits(2));
    assert_eq!((page.topics.len(), page.has_more), (1, true));
    assert_eq!(page.resume, Some(path(&names[1])));
}

/// The same by filtering everything.
fn slowly(
    tree: &Tree,
    selector: &Selector,
    deep: Option<(usize, usize)>,
    last: bool,
) -> Vec<String> {
    let mut given: BTreeMap<String, usize> = BTreeMap::new();
    let mut matching: Vec<_> = tree.keys().filter(|path| selector.matches(path)).collect();
    if last {
        matching.reverse();
    }
    let mut kept: Vec<String> = matching
        .into_iter()
        .filter(|path| {
            let Some((depth, results)) = deep.filter(|(depth, _)| path.depth() >= *depth) else {
                return true;
            };
            let root: Vec<&str> = path.segments().take(depth).collect();
            let given = given.entry(root.join("/")).or_default();
            *given += 1;
            *given <= results
        })
        .map(TopicPath::to_string)
        .collect();
    if last {
        kept.reverse();
    }
    kept
}

proptest! {
    #[test]
    fn pages_join_to_the_whole(
        paths in prop::collection::btree_set("[ab](/[ab!]){0,3}", 0..20),
        selector in prop::sample::select(vec!["?.*//", "?a//", "?.*/b//", "*.*b", "#a////?b/a/"]),
        page_size in 1..4_usize, last: bool, visits in 1..5_usize,
    ) {
        let tree = strings(&paths.iter().map(String::as_str).collect::<Vec<_>>());
        let request = request(selector).maximum_visits(visits);
        let mut request = if last { request.last(page_size) } else { request.first(page_size) };
        let mut found = Vec::new();
        loop {
            let page = fetch(&tree, &request);
            let names = page.topics.iter().map(|topic| topic.info.path.to_string());
            if last {
                found.splice(0..0, names);
            } else {
                found.extend(names);
            }
            let Some(resume) = page.resume else { break };
            request = if last { request.before(resume) } else { request.after(resume) };
        }
        let selector = Selector::parse(selector).unwrap();
        prop_assert_eq!(found, slowly(&tree, &selector, None, last));
    }

    #[test]
    fn deep_branches_are_limited(
        paths in prop::collection::btree_set("[ab](/[ab!]){0,3}", 0..20),
        selector in prop::sample::select(vec!["?.*//", "?a//", "?.*/b//", "*.*b", "#a////?b/a/"]),
        depth in 0..4_usize, results in 0..3_usize, last: bool,
    ) {
        let tree = strings(&paths.iter().map(String::as_str).collect::<Vec<_>>());
        let request = request(selector).limit_deep_branches(depth, results);
        let request = if last { request.last(100) } else { request };
        let page = fetch(&tree, &request);
        let selector = Selector::parse(selector).unwrap();
        let expected = slowly(&tree, &selector, Some((depth, results)), last);
        let found: Vec<&str> = page.topics.iter().map(|topic| topic.info.path.as_str()).collect();
        prop_assert_eq!(found, expected);
        prop_assert!(!page.has_more);
    }
}
