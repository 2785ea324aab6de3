//! The sizes of the branches directly below a path, counted on request.

use std::cmp::Reverse;
use std::sync::Arc;

use super::{Reader, refused};
use crate::context::GatewayContext;
use crate::session::refusal::RETRY_MS;
use crate::session::request::fetch::turn;
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::metrics::{BRANCHES_LISTED_MAX, BranchSize};

/// Topics that one read visits, whether or not the reader may read them.
const BRANCH_VISITS_MAX: usize = 1_000_000;
/// Bytes of the paths in one answer.
const PATHS_BYTES_MAX: usize = 256 * 1024;

/// The largest branches below a path, or at the root. Only replicated topics that the reader may read are counted.
pub(super) async fn sizes(
    context: &GatewayContext,
    reader: &Reader,
    below: Option<&str>,
    view: Machine,
) -> Result<Answer, Answer> {
    let below = below.map(TopicPath::parse).transpose();
    let below = below.map_err(|error| refused(ErrorCode::InvalidPath, &error.to_string(), None))?;
    let _turn = turn(context, &context.permits.expensive_fetches, &reader.principal, &view)
        .await
        .map_err(|invalid| refused(invalid.code, &invalid.text, Some(RETRY_MS)))?;
    let rights = Arc::clone(&reader.rights);
    let counted = context.supervisor.blocking_low_priority("branches", move || {
        let range = below.as_ref().map_or(PathRange::ALL, PathRange::below);
        let depth = below.as_ref().map_or(0, TopicPath::depth) + 1;
        let topics = view.topics().range(range).map(|topic| (&topic.info().path, topic.bytes()));
        let may_read = |path: &TopicPath| rights.may(PathPermission::ReadTopic, path.as_str());
        let (branches, is_cut) = count(topics, depth, may_read, BRANCH_VISITS_MAX);
        Answer::Branches { branches, is_cut }
    });
    counted.await.map_err(|_| refused(ErrorCode::Draining, "the node stops", Some(RETRY_MS)))
}

/// Sums topics and their bytes, which come in path order, by their first `depth` segments. True: there are more topics than
/// `visits_max`.
fn count<'a>(
    mut topics: impl Iterator<Item = (&'a TopicPath, usize)>,
    depth: usize,
    may_read: impl Fn(&TopicPath) -> bool,
    visits_max: usize,
) -> (Vec<BranchSize>, bool) {
    let mut branches: Vec<BranchSize> = Vec::new();
    let mut current: Option<TopicPath> = None;
    for (path, bytes) in topics.by_ref().take(visits_max) {
        if !may_read(path) {
            continue;
        }
        if !current.as_ref().is_some_and(|branch| path.is_in_branch(branch)) {
            let Some(branch) = path.ancestor(depth) else { continue };
            // The topics of a branch are adjacent, so the earlier branches are complete.
            if branches.len() >= 2 * BRANCHES_LISTED_MAX {
                keep_largest(&mut branches);
            }
            branches.push(BranchSize { path: branch.as_str().to_owned(), topics: 0, bytes: 0 });
            current = Some(branch);
        }
        if let Some(branch) = branches.last_mut() {
            branch.topics += 1;
            branch.bytes += bytes as u64;
        }
    }
    keep_largest(&mut branches);
    let mut paths_bytes = 0;
    branches.retain(|branch| {
        paths_bytes += branch.path.len();
        paths_bytes <= PATHS_BYTES_MAX
    });
    (branches, topics.next().is_some())
}

/// Branches of equal size stay in path order.
fn keep_largest(branches: &mut Vec<BranchSize>) {
    branches.sort_by_key(|branch| Reverse(branch.bytes));
    branches.truncate(BRANCHES_LISTED_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each branch as `PATH TOPICS BYTES`.
    fn counted(topics: &[(String, usize)], visits_max: usize) -> (Vec<String>, bool) {
        let parse = |(path, bytes): &(String, usize)| (TopicPath::parse(path).unwrap(), *bytes);
        let mut topics: Vec<(TopicPath, usize)> = topics.iter().map(parse).collect();
        topics.sort();
        let topics = topics.iter().map(|(path, bytes)| (path, *bytes));
        let may_read = |path: &TopicPath| !path.as_str().ends_with("secret");
        let (branches, is_cut) = count(topics, 1, may_read, visits_max);
        let line = |one: &BranchSize| format!("{} {} {}", one.path, one.topics, one.bytes);
        (branches.iter().map(line).collect(), is_cut)
    }

    #[test]
    fn readable_topics_are_counted_up_to_the_limit_of_visits() {
        let topics = [("a", 1), ("a/b/c", 2), ("a/secret", 50), ("a-b", 9), ("secret", 70)];
        let topics = topics.map(|(path, bytes)| (path.to_owned(), bytes));
        assert_eq!(counted(&topics, 5), (vec!["a-b 1 9".to_owned(), "a 2 3".to_owned()], false));
        assert_eq!(counted(&topics, 3), (vec!["a 2 3".to_owned()], true));
    }

    #[test]
    fn the_largest_of_many_branches_are_listed() {
        let pair = |at: usize| ["x", "y"].map(|leaf| (format!("{at}/{leaf}"), at));
        let topics: Vec<(String, usize)> = (1..=5_000).flat_map(pair).collect();
        let largest = (4_001..=5_000).rev().map(|at| format!("{at} 2 {}", 2 * at));
        assert_eq!(counted(&topics, usize::MAX), (largest.collect::<Vec<_>>(), false));
    }
}
