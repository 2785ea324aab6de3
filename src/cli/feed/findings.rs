//! The parts of an input that were not loaded as they were written. They are counted while the input is read and sent, and
//! reported at the end, so that a million similar lines give one warning.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

/// Occurrences that one warning lists.
const EXAMPLES_MAX: usize = 5;
/// Characters of a cell or path that a warning shows.
const EXAMPLE_CHARACTERS_MAX: usize = 60;
/// Ignored fields that get a separate warning. An input can have new names in every line.
const FIELDS_MAX: usize = 32;

/// What a warning is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Field(String),
    FurtherFields,
    IndexColumn,
    Removal,
    NotRemoved,
    /// A watcher's event after which it may have missed changes.
    Interruption,
    Transient,
    UnknownEvent,
    Derived,
    Existing,
    OtherSpecification,
    EarlierEvent,
    PrependedEvent,
    EventWithoutRoom,
    /// A removal policy that waits for the loader's session.
    SessionPolicy,
}

impl Subject {
    /// The kind in `--json`, what happened, and the reason or fix.
    fn explained(&self) -> (&'static str, String, String) {
        let (kind, what, advice): (_, &str, &str) = match self {
            Self::Field(name) => (
                "ignored_field",
                &format!("the field {name:?} was ignored"),
                &format!("move it into the value, or pass --ignore-field '{name}'"),
            ),
            Self::FurtherFields => {
                ("ignored_field", "further fields were ignored", "move them into the value")
            }
            Self::IndexColumn => (
                "unnamed_column",
                "the unnamed first column was loaded as \"index\"",
                "to omit it, pass --ignore-field index, or index=False to pandas",
            ),
            Self::Removal => {
                ("skipped_removal", "removals were skipped", "to apply them, pass --removals")
            }
            Self::NotRemoved => (
                "not_removed",
                "removals had no effect",
                "the topic does not exist, or you may not remove it",
            ),
            Self::Interruption => (
                "interrupted_watch",
                "the watcher was reset or unsubscribed",
                "its output may lack updates and removals",
            ),
            Self::Transient => {
                ("transient_value", "transient values were skipped", "topics do not store them")
            }
            Self::UnknownEvent => (
                "unknown_event",
                "events of an unknown kind were skipped",
                "load them with the version of quorate that printed them",
            ),
            Self::Derived => (
                "derived_topic",
                "derived topics were skipped",
                "their topic view or remote server creates them",
            ),
            Self::Existing => (
                "existing_topic",
                "existing topics were kept",
                "to overwrite them, omit --keep-existing",
            ),
            Self::OtherSpecification => (
                "other_specification",
                "topics exist with a different type or different properties",
                "to change these, remove the topics first",
            ),
            Self::SessionPolicy => (
                "session_policy",
                "topics have the removal condition `this session closes`",
                "it becomes true when this command exits",
            ),
            Self::EarlierEvent => (
                "earlier_event",
                "time series events were skipped",
                "the series already has these events or later ones",
            ),
            Self::EventWithoutRoom => (
                "event_without_room",
                "older events were not restored",
                "the series is full or cannot take them; load them under another path",
            ),
            Self::PrependedEvent => (
                "prepended_event",
                "older events were added to existing time series",
                "the later events have new sequence numbers",
            ),
        };
        (kind, what.to_owned(), advice.to_owned())
    }

    /// The field, if the subject is one.
    fn name(&self) -> Option<&str> {
        match self {
            Self::Field(name) => Some(name),
            _ => None,
        }
    }
}

/// How often something occurred, and the first lines with their cells or paths.
#[derive(Debug, Clone, Default)]
struct Occurrences {
    count: u64,
    examples: Vec<(u64, String)>,
}

impl Occurrences {
    fn add(&mut self, line: u64, text: &str) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push((line, text.chars().take(EXAMPLE_CHARACTERS_MAX).collect()));
        }
    }
}

/// The findings of one load. Clones share them, because the input is read on a separate thread.
#[derive(Debug, Clone, Default)]
pub(crate) struct Findings(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    subjects: BTreeMap<Subject, Occurrences>,
    metadata: BTreeSet<&'static str>,
}

impl Findings {
    /// Counts one occurrence. `text` is its path or cell, and may be empty.
    pub(super) fn add(&self, subject: Subject, line: u64, text: &str) {
        let subjects = &mut self.counts().subjects;
        let is_full = subjects.len() >= FIELDS_MAX && !subjects.contains_key(&subject);
        match subject {
            Subject::Field(name) if is_full => {
                subjects.entry(Subject::FurtherFields).or_default().add(line, &name);
            }
            subject => subjects.entry(subject).or_default().add(line, text),
        }
    }

    /// Records a field of an export that describes its source, such as `version`. Every export has some, so they cause no
    /// warning.
    pub(super) fn add_metadata(&self, field: &'static str) {
        self.counts().metadata.insert(field);
    }

    pub(crate) fn metadata(&self) -> Vec<&'static str> {
        self.counts().metadata.iter().copied().collect()
    }

    pub(crate) fn warnings(&self) -> Vec<Warning> {
        let counts = self.counts();
        let subjects = counts.subjects.iter().map(|(subject, occurrences)| Warning {
            subject: subject.clone(),
            occurrences: occurrences.clone(),
        });
        subjects.collect()
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock()
    }
}

/// All occurrences of one subject.
#[derive(Debug)]
pub(crate) struct Warning {
    subject: Subject,
    occurrences: Occurrences,
}

impl Warning {
    pub(crate) fn to_json(&self) -> Value {
        let Occurrences { count, examples } = &self.occurrences;
        let lines: Vec<u64> = examples.iter().map(|(line, _)| *line).collect();
        let (kind, ..) = self.subject.explained();
        json!({ "kind": kind, "name": self.subject.name(), "count": count, "lines": lines })
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Occurrences { count, examples } = &self.occurrences;
        let place = |(line, text): &(u64, String)| match text.is_empty() {
            true => format!("line {line}"),
            false => format!("{text:?} in line {line}"),
        };
        let mut places = examples.iter().map(place).collect::<Vec<_>>().join(", ");
        let more = count - examples.len() as u64;
        if more > 0 {
            places += &format!(" and {more} more");
        }
        let (_, what, advice) = self.subject.explained();
        write!(formatter, "{what} ({places}); {advice}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_field_names_gives_few_warnings() {
        let findings = Findings::default();
        for line in 1..=1_000 {
            findings.add(Subject::Field(format!("f{line}")), line, "");
        }
        let warnings = findings.warnings();
        assert_eq!(warnings.len(), FIELDS_MAX + 1);
        let last = warnings[FIELDS_MAX].to_string();
        assert!(last.contains("\"f37\" in line 37 and 963 more"), "{last}");
    }
}
