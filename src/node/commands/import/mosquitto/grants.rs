//! Turns the ordered topic filters of one user into access by branch.
//!
//! An assignment applies to a path and everything below it, down to the next assignment. So a branch gets an access only if
//! Mosquitto grants it for every topic there: an allowing rule covers the whole branch, and each `deny` that precedes the rule
//! matches nothing there, or only topics in a deeper branch, which is then decided separately.

use std::collections::{BTreeMap, BTreeSet};

use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;

/// The only names with `$` that are ordinary topics. Default permissions apply to them, whereas `#` does not match them.
const BRIDGE_STATES: [&str; 3] = ["$SYS", "broker", "connection"];

/// What a client may do with a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Access {
    pub(super) read: bool,
    pub(super) write: bool,
}

/// The levels of a topic name, for that name and all below it. Without levels it is the whole tree.
pub(super) type Branch = Vec<String>;

/// A topic filter.
#[derive(Debug)]
pub(super) struct Filter {
    /// The levels before a final `#`; `None` is `+`.
    levels: Vec<Option<String>>,
    /// It ends with `#`.
    is_open: bool,
    /// It matches only some of the topics that its levels describe.
    is_estimate: bool,
}

/// A line of the ACL file as it applies to one user.
#[derive(Debug)]
pub(super) struct Rule<'a> {
    pub(super) place: &'a Place,
    /// The topic in the file.
    pub(super) written: &'a str,
    pub(super) access: Access,
    pub(super) filter: Filter,
    pub(super) is_pattern: bool,
}

/// The access of one user.
#[derive(Debug)]
pub(super) struct Grants {
    /// Where no branch decides.
    pub(super) default: Access,
    /// The branches whose access differs from the access above them.
    pub(super) branches: BTreeMap<Branch, Access>,
}

impl Access {
    pub(super) const NONE: Self = Self { read: false, write: false };
    pub(super) const READ: Self = Self { read: true, write: false };
    pub(super) const WRITE: Self = Self { read: false, write: true };
    pub(super) const ALL: Self = Self { read: true, write: true };

    fn includes(self, other: Self) -> bool {
        (self.read || !other.read) && (self.write || !other.write)
    }
}

impl Filter {
    pub(super) fn of(text: &str) -> Self {
        // Every topic has a first level.
        let text = if text == "+/#" { "#" } else { text };
        let mut levels: Vec<&str> = text.split('/').collect();
        let is_open = levels.pop_if(|last| *last == "#").is_some();
        let levels = levels.into_iter().map(|level| (level != "+").then(|| level.to_owned()));
        Self { levels: levels.collect(), is_open, is_estimate: false }
    }

    /// A filter of which only the first levels are known.
    pub(super) fn anything_below(levels: Option<&str>) -> Self {
        let text = levels.map_or_else(|| "#".to_owned(), |levels| format!("{levels}/#"));
        Self { is_estimate: true, ..Self::of(&text) }
    }

    /// The smallest branch that has all matching topics of this branch; `None` if none of them matches.
    fn within(&self, branch: &[String]) -> Option<Branch> {
        if !self.agrees_with(branch) || !self.is_open && self.levels.len() < branch.len() {
            return None;
        }
        let further = self.levels.iter().skip(branch.len()).map_while(Clone::clone);
        Some(branch.iter().cloned().chain(further).collect())
    }

    /// Whether it matches every topic of a branch.
    fn covers(&self, branch: &[String]) -> bool {
        let is_whole = self.is_open && !self.is_estimate;
        is_whole && self.levels.len() <= branch.len() && self.agrees_with(branch)
    }

    fn agrees_with(&self, branch: &[String]) -> bool {
        self.levels.iter().zip(branch).all(|(own, level)| own.as_ref().is_none_or(|it| it == level))
    }

    /// The levels before its first wildcard.
    fn start(&self) -> Branch {
        self.levels.iter().map_while(Clone::clone).collect()
    }

    fn is_branch(&self) -> bool {
        self.is_open && self.levels.iter().all(Option::is_some)
    }

    fn is_reserved(&self) -> bool {
        self.levels.first().and_then(Option::as_ref).is_some_and(|level| level.starts_with('$'))
    }
}

impl Rule<'_> {
    pub(super) fn is_deny(&self) -> bool {
        self.access == Access::NONE
    }

    /// Lists an allowing rule that the branches do not express.
    fn note_if_lost(&self, rules: &[&Self], to: &mut Translation) {
        // A denying pattern precedes the allowing patterns, but not the user's own topics.
        let has_denying_pattern = rules.iter().any(|rule| rule.is_pattern && rule.is_deny());
        let start = self.filter.start();
        let replaces = |other: &Self, access| {
            other.access.includes(access)
                && other.filter.is_branch()
                && other.filter.covers(&start)
                && (self.is_pattern || !other.is_pattern || !has_denying_pattern)
        };
        let is_kept = |access| {
            !self.access.includes(access) || rules.iter().any(|other| replaces(other, access))
        };
        if is_kept(Access::READ) && is_kept(Access::WRITE) {
            return;
        }
        let written = self.written;
        let why = match written.split_once('+') {
            Some((start, _)) => {
                format!(
                    "rules have no wildcards; list the branches, or allow {:?}",
                    format!("{start}#")
                )
            }
            None => format!(
                "a rule would also open the topics below it; to allow that, write {:?}",
                format!("{written}/#")
            ),
        };
        to.note(self.place, format!("{written:?} is left out"), why);
    }
}

impl Grants {
    /// Without an ACL file.
    pub(super) fn everything() -> Self {
        Self { default: Access::ALL, branches: BTreeMap::new() }
    }

    /// The most that these rules certainly allow. Each rule that loses by it gets a note.
    pub(super) fn of(rules: &[Rule<'_>], to: &mut Translation) -> Self {
        let (reserved, rules): (Vec<_>, Vec<_>) =
            rules.iter().partition(|rule| rule.filter.is_reserved());
        for rule in reserved.into_iter().filter(|rule| !rule.is_deny()) {
            let why = "names that start with $ are reserved; $SYS needs VIEW_SERVER, which shows much more";
            to.note(rule.place, format!("{:?} is left out", rule.written), why);
        }
        let mut pending = BTreeSet::from([Branch::new()]);
        for rule in rules.iter().filter(|rule| !rule.is_deny()) {
            if rule.filter.is_branch() {
                pending.insert(rule.filter.start());
            } else {
                rule.note_if_lost(&rules, to);
            }
        }
        let mut grants = Self { default: Access::NONE, branches: BTreeMap::new() };
        // A branch comes after those above it, and adds only deeper ones.
        while let Some(branch) = pending.pop_first() {
            let mut allows = |access| is_allowed(&branch, access, &rules, &mut pending, to);
            let access = Access { read: allows(Access::READ), write: allows(Access::WRITE) };
            if branch.is_empty() {
                grants.default = access;
            } else if access != grants.at(&branch) {
                grants.branches.insert(branch, access);
            }
        }
        if grants.default != Access::NONE {
            grants.branches.insert(BRIDGE_STATES.map(str::to_owned).into(), Access::NONE);
        }
        grants
    }

    fn at(&self, branch: &[String]) -> Access {
        let mut upwards = (1..=branch.len()).rev().filter_map(|length| branch.get(..length));
        upwards.find_map(|above| self.branches.get(above)).copied().unwrap_or(self.default)
    }
}

/// Whether a branch has an access, apart from the deeper branches that are added to `pending`.
fn is_allowed(
    branch: &[String],
    access: Access,
    rules: &[&Rule<'_>],
    pending: &mut BTreeSet<Branch>,
    to: &mut Translation,
) -> bool {
    let allowing = |rule: &&Rule<'_>| rule.access.includes(access) && rule.filter.covers(branch);
    let Some(position) = rules.iter().position(allowing) else { return false };
    let denying = || rules.iter().take(position).filter(|rule| rule.is_deny());
    if denying().any(|rule| rule.filter.covers(branch)) {
        return false;
    }
    let (mut is_closed, mut deeper) = (false, Vec::new());
    for rule in denying() {
        match rule.filter.within(branch) {
            Some(within) if within.len() > branch.len() => deeper.push(within),
            Some(_) => {
                is_closed = true;
                let why = "rules apply to whole branches, so the branch around its topics is closed; deny branches that \
                    end with /#";
                to.note(rule.place, format!("{:?} denies more than before", rule.written), why);
            }
            None => {}
        }
    }
    if !is_closed {
        pending.extend(deeper);
    }
    !is_closed
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILTERS: [&str; 12] =
        ["#", "+/#", "+", "a", "a/#", "a/b", "a/+", "a/b/#", "a/+/#", "+/b/#", "a/+/a", "a/b/a/#"];

    fn matches(filter: &str, name: &[String]) -> bool {
        let mut levels = name.iter();
        for wanted in filter.split('/') {
            if wanted == "#" {
                return true;
            }
            if !levels.next().is_some_and(|level| wanted == "+" || wanted == level) {
                return false;
            }
        }
        levels.next().is_none()
    }

    /// Every name of up to four levels `a` and `b`.
    fn names() -> Vec<Branch> {
        let name = |number: u32| {
            let level = |at: u32| if (number >> at) & 1 == 0 { "a" } else { "b" }.to_owned();
            (0..number.ilog2()).map(level).collect()
        };
        (2..32).map(name).collect()
    }

    #[test]
    fn no_rules_open_more_than_in_mosquitto_and_every_loss_has_a_note() {
        let (place, names, count) = (Place::of("acl"), names(), FILTERS.len());
        for number in 0..count.pow(4) {
            // One rule of each rank: the user's own deny and allow, and then those of the patterns.
            let rules = [0, 1, 2, 3].map(|rank: u32| {
                let written = FILTERS[number / count.pow(rank) % count];
                let access = if matches!(rank, 0 | 2) { Access::NONE } else { Access::READ };
                Rule {
                    place: &place,
                    written,
                    access,
                    filter: Filter::of(written),
                    is_pattern: rank > 1,
                }
            });
            let mut to = Translation::default();
            let grants = Grants::of(&rules, &mut to);
            let is_listed = !to.into_notes().is_empty();
            for name in &names {
                let first = rules.iter().find(|rule| matches(rule.written, name));
                let expected = first.map_or(Access::NONE, |rule| rule.access);
                let found = grants.at(name);
                assert!(
                    found == expected || found == Access::NONE && is_listed,
                    "{name:?} {rules:?}"
                );
            }
        }
    }
}
