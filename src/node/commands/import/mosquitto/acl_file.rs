//! Reads the ACL file, and lists the rules of a user in the order in which Mosquitto checks them.

use std::collections::{BTreeMap, BTreeSet};

use super::files::{Line, first_word};
use super::grants::{Access, Filter, Rule};
use super::password_file::User;
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;
use quorate_domain::limits::PATH_PERMISSIONS_MAX;

/// An ACL file.
#[derive(Debug, Default)]
pub(super) struct AclFile {
    /// The `topic` lines before the first `user` line.
    anonymous: Vec<Entry>,
    /// The `topic` lines of each user, with the place of its first `user` line.
    users: BTreeMap<String, (Place, Vec<Entry>)>,
    patterns: Vec<Entry>,
}

/// A `topic` or `pattern` line.
#[derive(Debug)]
struct Entry {
    place: Place,
    /// None is `deny`.
    access: Access,
    topic: String,
}

impl AclFile {
    pub(super) fn read(lines: &[Line]) -> anyhow::Result<Self> {
        let mut acl = Self::default();
        let mut section = &mut acl.anonymous;
        for line in lines.iter().filter(|line| !line.text.starts_with('#')) {
            let (keyword, rest) = first_word(&line.text);
            let entries = match keyword {
                "topic" if !rest.is_empty() => &mut *section,
                "pattern" if !rest.is_empty() => &mut acl.patterns,
                "user" if !rest.is_empty() => {
                    let user = acl.users.entry(rest.to_owned());
                    section = &mut user.or_insert_with(|| (line.place.clone(), Vec::new())).1;
                    continue;
                }
                _ => {
                    if let Some(odd) = keyword.chars().find(|letter| !letter.is_ascii_graphic()) {
                        return Err(line.place.refuse(format!(
                            "the first word has the character {}; remove it, or replace it with a plain space",
                            odd.escape_unicode()
                        )));
                    }
                    return Err(line.place.refuse(
                        "write `user NAME`, `topic ACCESS TOPIC` or `pattern ACCESS TOPIC`, or start the line with #",
                    ));
                }
            };
            let entry = Entry::of(line, keyword, rest)?;
            if entries.len() < PATH_PERMISSIONS_MAX {
                entries.push(entry);
            } else {
                return Err(line.place.refuse(format!(
                    "more than {PATH_PERMISSIONS_MAX} lines apply to one user; combine them with #"
                )));
            }
        }
        Ok(acl)
    }

    /// Lists the sections of those who cannot connect.
    pub(super) fn note_unused(&self, users: &[User], allows_anonymous: bool, to: &mut Translation) {
        let names: BTreeSet<&str> = users.iter().map(|user| user.name.as_str()).collect();
        for (name, (place, _)) in &self.users {
            if !names.contains(name.as_str()) {
                let why = "no such user is imported from the password file";
                to.note(place, format!("the topics of {name:?} are left out"), why);
            }
        }
        if let Some(first) = self.anonymous.first().filter(|_| !allows_anonymous) {
            let why = "they apply to anonymous clients, which are refused";
            to.note(&first.place, "the topics before the first user are left out", why);
        }
    }

    /// The rules of a user, or of anonymous clients. The first rule that matches a topic decides.
    pub(super) fn rules_of<'a>(
        &'a self,
        user: Option<&str>,
        to: &mut Translation,
    ) -> Vec<Rule<'a>> {
        let own = match user {
            Some(name) => self.users.get(name).map(|(_, entries)| entries.as_slice()),
            None => Some(self.anonymous.as_slice()),
        };
        let mut rules: Vec<Rule<'a>> = Vec::new();
        rules.extend(
            own.into_iter().flatten().map(|entry| entry.rule(Filter::of(&entry.topic), false)),
        );
        // Mosquitto applies no pattern to such a name.
        if !user.is_some_and(|name| name.contains(['+', '#'])) {
            rules.extend(self.patterns.iter().filter_map(|entry| entry.expanded(user, to)));
        }
        rules.sort_by_key(|rule| (rule.is_pattern, !rule.is_deny()));
        rules
    }
}

impl Entry {
    fn of(line: &Line, keyword: &str, rest: &str) -> anyhow::Result<Self> {
        let after_space = line.text.strip_prefix(keyword).and_then(|it| it.strip_prefix(' '));
        let after_space = after_space.unwrap_or_default().trim_start_matches(' ');
        if after_space.contains('\t') && !after_space.contains(' ') {
            return Err(line.place.refuse(
                "Mosquitto reads the tab as part of the topic, so this line has had no effect; replace the tab with \
                 a space, or remove the line",
            ));
        }
        let (access, topic) = match first_word(rest) {
            (topic, "") | ("readwrite", topic) => (Access::ALL, topic),
            ("read", topic) => (Access::READ, topic),
            ("write", topic) => (Access::WRITE, topic),
            ("deny", topic) => (Access::NONE, topic),
            (other, _) => {
                return Err(line.place.refuse(format!(
                    "{other:?} is no access type; write read, write, readwrite or deny before the topic"
                )));
            }
        };
        let levels = topic.strip_suffix("/#").unwrap_or(topic);
        let is_legal = |level: &str| level == "+" || !level.contains(['+', '#']);
        if topic != "#" && !levels.split('/').all(is_legal) {
            return Err(line.place.refuse(format!(
                "{topic:?} is no topic filter; give + and # whole levels, put # last, and remove quotes and comments"
            )));
        }
        Ok(Self { place: line.place.clone(), access, topic: topic.to_owned() })
    }

    fn rule(&self, filter: Filter, is_pattern: bool) -> Rule<'_> {
        Rule { place: &self.place, written: &self.topic, access: self.access, filter, is_pattern }
    }

    /// The rule that a pattern is for one user.
    fn expanded(&self, user: Option<&str>, to: &mut Translation) -> Option<Rule<'_>> {
        let (is_deny, has_user) = (self.access == Access::NONE, self.topic.contains("%u"));
        let name = if has_user { user? } else { "" };
        if let Some((start, _)) = self.topic.split_once("%c") {
            if !is_deny {
                let why =
                    "rules cannot refer to the client identifier; use %u if each device has a user";
                to.note(&self.place, format!("{:?} is left out", self.topic), why);
                return None;
            }
            let start = start.rsplit_once('/').map(|(levels, _)| levels.replace("%u", name));
            return Some(self.rule(Filter::anything_below(start.as_deref()), true));
        }
        if name.contains('/') && !is_deny {
            let why = "its name has a slash, which versions of Mosquitto treat differently; give it topic lines";
            to.note(&self.place, format!("{:?} is left out for {name:?}", self.topic), why);
            return None;
        }
        Some(self.rule(Filter::of(&self.topic.replace("%u", name)), true))
    }
}
