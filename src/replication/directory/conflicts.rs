//! Finds what a new `replication.topics` would put on the wrong side, and words the commands that move it.
//!
//! An export never replaces a file, and a removal runs only after its export has succeeded. Exports read the node's directory:
//! permissions and branch mappings can hide topics from a session that is able to remove them.

use std::path::Path;

use crate::cluster::list;
use quorate_domain::limits::{SELECTOR_BYTES_MAX, SELECTOR_SET_MAX};
use quorate_domain::machine::Machine;
use quorate_domain::node::name::NodeName;
use quorate_domain::selector::Selector;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::replicated::ReplicatedTopics;

/// Names in one list; the others are counted.
const NAMES_SHOWN: usize = 20;
/// Exports in one report, each of up to [`SELECTOR_SET_MAX`] branches.
const EXPORTS_SHOWN: usize = 16;
/// Sessions in the command that closes them.
const SESSIONS_SHOWN: usize = 1_000;
/// Separates the members of a selector set.
const SEPARATOR: &str = "////";
const NO_OVERWRITING: &str = "  set -o noclobber";

/// Reports the topics of a node's local log that would become replicated. The log is in `dir`, and `aside` is a free name
/// for it.
///
/// The commands work on the stopped node: one that was removed from its cluster cannot run with its previous settings.
pub(crate) fn in_local_log(
    local: &Machine,
    replicated: &ReplicatedTopics,
    node: &NodeName,
    dir: &Path,
    aside: &Path,
) -> Option<String> {
    let paths = on_side(local, replicated, true).map(|topic| &topic.path);
    let found = named(&format!("Local topics of {node} that would become replicated"), paths)?;
    let [dir, aside] = [dir, aside].map(quoted_path);
    let file = format!("local-{node}.ndjson");
    Some(format!(
        "{found}\n\
         To move them, export all local topics of this node and set its local log aside:\n\
         {NO_OVERWRITING}\n  \
         quorate state {dir} --json > {file} && mv {dir} {aside}\n\
         Then start all nodes with the new settings, and load the topics:\n  \
         quorate topics load {file} --node {node}"
    ))
}

/// Reports what the replicated state has at paths that would become local. `dir` is the directory of `node`.
pub(crate) fn in_cluster(
    state: &Machine,
    replicated: &ReplicatedTopics,
    node: &NodeName,
    dir: &Path,
) -> Option<String> {
    let hidden = || on_side(state, replicated, false);
    let is_written =
        |topic: &&TopicInfo| !topic.is_reference() && !state.topics().remotes().holds(&topic.path);
    let paths = hidden().map(|topic| &topic.path);
    let mut lines = Vec::from_iter(named("Replicated topics that would become local", paths));
    let mut commands = Vec::new();
    report_writers(state, replicated, &mut lines, &mut commands);
    if lines.is_empty() {
        return None;
    }
    let immovable = hidden().filter(is_written).filter(|topic| {
        topic.specification.time_series().is_some() || topic.specification.removal().is_some()
    });
    let heading = "Time series and topics with a removal policy, which cannot be local";
    if let Some(immovable) = named(heading, immovable.map(|topic| &topic.path)) {
        lines.push(immovable);
        lines.push("Keep these topics replicated, or remove them first.".to_owned());
        return Some(lines.join("\n"));
    }
    lines.push(
        "To move them, start all nodes with the previous settings, stop the clients that use these paths, and run on this \
         machine as an administrator:"
            .to_owned(),
    );
    lines.extend(commands);
    let selectors = selectors(hidden().filter(is_written).map(|topic| &topic.path), replicated);
    report_moves(state, &selectors, node, dir, &mut lines);
    Some(lines.join("\n"))
}

/// Reports the views, remote servers and wills that would use local paths, even if they have no topic there yet.
fn report_writers(
    state: &Machine,
    replicated: &ReplicatedTopics,
    lines: &mut Vec<String>,
    commands: &mut Vec<String>,
) {
    let views = state.views().iter().map(|view| view.definition());
    for view in views.filter(|view| view.specification.names_local_topics(replicated)) {
        let (name, specification) = (&view.name, view.specification.as_str());
        lines.push(format!("The view {name} needs replicated topics: {specification}"));
        commands.push(format!("  quorate views remove -- {}", quoted(name)));
    }
    // A view that computes its paths does not name them.
    if commands.is_empty()
        && let Some(topic) = on_side(state, replicated, false).find(|topic| topic.is_reference())
    {
        lines.push(format!(
            "A view creates {}. Change or remove that view first; `quorate views explain` prints its name.",
            topic.path
        ));
    }
    for remote in state.topics().remotes().iter().map(|remote| &remote.definition) {
        let (name, branch) = (&remote.name, &remote.branch);
        if replicated.concern(&[PathRange::branch(branch)], false) {
            lines.push(format!("The remote server {name} needs a replicated branch: {branch}"));
            commands.push(format!("  quorate remotes remove -- {}", quoted(name)));
        }
    }
    let wills =
        || state.sessions().wills().iter().filter(|(_, one)| !replicated.contains(&one.will.path));
    let paths = wills().map(|(_, one)| &one.will.path);
    lines.extend(named("Wills that need replicated topics", paths));
    // The will of a session that has ended is published as soon as the cluster runs.
    let sessions = wills().map(|(session, _)| session).filter(|id| state.session(*id).is_some());
    let sessions: Vec<String> = sessions.take(SESSIONS_SHOWN).map(|id| id.to_string()).collect();
    if !sessions.is_empty() {
        commands.push(format!("  quorate sessions close {}", sessions.join(" ")));
    }
}

/// Adds the commands that export and remove the selected topics, and those that load them on each member.
fn report_moves(
    state: &Machine,
    selectors: &[String],
    node: &NodeName,
    dir: &Path,
    lines: &mut Vec<String>,
) {
    if selectors.is_empty() {
        return lines.push("Then start all nodes with the new settings.".to_owned());
    }
    lines.push(NO_OVERWRITING.to_owned());
    let (mut loads, dir) = (Vec::new(), quoted_path(dir));
    for (number, selector) in (1..=EXPORTS_SHOWN).zip(selectors) {
        let (selector, file) = (quoted(selector), format!("moved-{number}.ndjson"));
        // The read returns when this node has all acknowledged writes.
        lines.push(format!(
            "  quorate topics list {selector} --read linearizable --node {node} > /dev/null &&\n    \
             quorate state {dir} {selector} --json > {file} &&\n    \
             quorate topics remove {selector}"
        ));
        for (_, member) in state.configuration().members().iter() {
            loads.push(format!("  quorate topics load {file} --node {}", member.name));
        }
    }
    if selectors.len() > EXPORTS_SHOWN {
        lines.push(
            "The next attempt prints the commands for the remaining topics. Run those in another directory."
                .to_owned(),
        );
    }
    lines.push(
        "Then start all nodes with the new settings, and load the topics on each node that needs them:"
            .to_owned(),
    );
    loads.sort();
    lines.extend(loads);
}

/// The topics of a state whose paths are replicated, or are not; in path order.
fn on_side<'a>(
    state: &'a Machine,
    replicated: &ReplicatedTopics,
    is_replicated: bool,
) -> impl Iterator<Item = &'a TopicInfo> + use<'a> {
    let parts = replicated.divide(&PathRange::ALL).into_iter();
    parts
        .filter(move |part| part.is_replicated == is_replicated)
        .flat_map(|part| state.topics().range(part.range))
        .map(|topic| &**topic.info())
}

/// Selectors that match these local paths, which are in path order, and no replicated path. Stops after one more than is shown.
fn selectors<'a>(
    paths: impl Iterator<Item = &'a TopicPath>,
    replicated: &ReplicatedTopics,
) -> Vec<String> {
    let is_local = |branch: &TopicPath| !replicated.concern(&[PathRange::branch(branch)], true);
    let mut sets: Vec<Vec<Selector>> = Vec::new();
    for path in paths {
        if sets.len() > EXPORTS_SHOWN {
            break;
        }
        if sets.last().and_then(|set| set.last()).is_some_and(|last| last.matches(path)) {
            continue;
        }
        let widest = (1..=path.depth()).filter_map(|depth| path.ancestor(depth)).find(is_local);
        let next = widest.map_or_else(|| Selector::path(path), |branch| Selector::branch(&branch));
        let fits = |set: &[Selector]| {
            let bytes = set.iter().chain([&next]).map(|one| one.as_str().len() + SEPARATOR.len());
            set.len() < SELECTOR_SET_MAX && bytes.sum::<usize>() <= SELECTOR_BYTES_MAX
        };
        match sets.last_mut() {
            Some(set) if fits(set) => set.push(next),
            _ => sets.push(vec![next]),
        }
    }
    let text = |set: &Vec<Selector>| {
        let members: Vec<&str> = set.iter().map(Selector::as_str).collect();
        format!("{}{}", if set.len() > 1 { "#" } else { "" }, members.join(SEPARATOR))
    };
    sets.iter().map(text).collect()
}

/// A line with the first paths and the number of the others; `None` if there are none.
fn named<'a>(heading: &str, mut paths: impl Iterator<Item = &'a TopicPath>) -> Option<String> {
    let first: Vec<&TopicPath> = paths.by_ref().take(NAMES_SHOWN).collect();
    (!first.is_empty()).then(|| match paths.count() {
        0 => format!("{heading}: {}", list(&first)),
        more => format!("{heading}: {} and {more} more", list(&first)),
    })
}

/// An absolute path, since the operator's shell may have another working directory.
fn quoted_path(path: &Path) -> String {
    quoted(&std::path::absolute(path).as_deref().unwrap_or(path).to_string_lossy())
}

/// One word for a POSIX shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> TopicPath {
        TopicPath::parse(text).unwrap()
    }

    #[test]
    fn selectors_match_exactly_the_topics_that_would_become_local() {
        let mut paths =
            ["a", "a/b", "a/b/c", "a/b.c", "a/bxc", "a/x/y", "it's (1)"].map(path).to_vec();
        paths.extend((0..600).map(|number| path(&format!("flat{number}"))));
        paths.extend((0..20).map(|number| path(&format!("{}{number}", ".".repeat(900)))));
        paths.sort();
        for replicated in [
            ReplicatedTopics::all_but(vec![path("a/b.c"), path("it's (1)")]),
            ReplicatedTopics::only(vec![path("a/b")]),
            ReplicatedTopics::only(Vec::new()),
        ] {
            let texts =
                selectors(paths.iter().filter(|one| !replicated.contains(one)), &replicated);
            let parsed: Vec<_> = texts.iter().map(|text| Selector::parse(text).unwrap()).collect();
            for path in &paths {
                let matches = parsed.iter().filter(|selector| selector.matches(path)).count();
                assert_eq!(
                    matches,
                    usize::from(!replicated.contains(path)),
                    "{path}, {replicated}"
                );
            }
        }
    }

    #[test]
    fn a_report_on_many_branches_is_bounded_and_says_that_more_follow() {
        let paths: Vec<_> = (0..5_000).map(|number| path(&format!("t{number:04}"))).collect();
        assert!(named("Topics", paths.iter()).unwrap().ends_with("t0019 and 4980 more"));
        let selectors = selectors(paths.iter(), &ReplicatedTopics::only(Vec::new()));
        let mut lines = Vec::new();
        report_moves(
            &Machine::new(),
            &selectors,
            &NodeName::parse("n1").unwrap(),
            Path::new("n1"),
            &mut lines,
        );
        assert_eq!(lines.iter().filter(|line| line.contains("remove")).count(), EXPORTS_SHOWN);
        assert!(lines.iter().any(|line| line.contains("remaining topics")));
    }
}
