//! The commands that rebuild a session's selections, listeners, handlers and will.

use std::collections::BTreeMap;

use quorate_model::selector::Selector;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::read::requests::HandlerPurpose;

/// A command to repeat in a new session.
#[derive(Debug, Clone)]
pub(super) struct Registration {
    pub(super) command: ClientCommand,
    /// For a change of selections: its local stream, or 0 if it has none.
    pub(super) select_for: Option<u64>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Will,
    Handler(HandlerPurpose, String),
    Listener(u32),
}

#[derive(Debug, Default)]
pub(crate) struct Registrations {
    subjects: BTreeMap<Subject, Registration>,
    /// The changes of each scope, in order: the last one that matches a topic decides.
    scopes: BTreeMap<String, Vec<(Selector, Registration)>>,
}

impl Registrations {
    /// Records a command, and forgets the commands that it cancels.
    pub(crate) fn record(&mut self, command: &ClientCommand, select_for: Option<u64>) {
        let registration = Registration { command: command.clone(), select_for };
        let (subject, is_added) = match command {
            ClientCommand::Select { scope, selector, .. } => {
                return self.change_scope(scope, selector, registration);
            }
            ClientCommand::SetWill { will } => (Subject::Will, will.is_some()),
            ClientCommand::Listen { listener, .. } => (Subject::Listener(*listener), true),
            ClientCommand::Unlisten { listener } => (Subject::Listener(*listener), false),
            ClientCommand::RegisterHandler { purpose, path, .. } => {
                (Subject::Handler(*purpose, path.clone()), true)
            }
            ClientCommand::UnregisterHandler { purpose, path } => {
                (Subject::Handler(*purpose, path.clone()), false)
            }
            _ => return,
        };
        if is_added {
            self.subjects.insert(subject, registration);
        } else {
            self.subjects.remove(&subject);
        }
    }

    fn change_scope(&mut self, scope: &str, selector: &str, registration: Registration) {
        let Ok(selector) = Selector::parse(selector) else { return };
        let mut changes = self.scopes.remove(scope).unwrap_or_default();
        changes.retain(|(earlier, _)| !selector.covers(earlier));
        let range = selector.range();
        let has_effect = registration.selects()
            || changes.iter().any(|(earlier, change)| {
                change.selects() && !earlier.range().intersection(&range).is_empty()
            });
        if has_effect {
            changes.push((selector, registration));
        }
        if changes.iter().any(|(_, change)| change.selects()) {
            self.scopes.insert(scope.to_owned(), changes);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Registration> {
        let selections = self.scopes.values().flatten().map(|(_, change)| change);
        self.subjects.values().chain(selections)
    }
}

impl Registration {
    /// Whether both must be repeated together. The changes of a scope take effect in their order.
    pub(super) fn belongs_with(&self, other: &Self) -> bool {
        match (&self.command, &other.command) {
            (ClientCommand::Select { scope, .. }, ClientCommand::Select { scope: same, .. }) => {
                scope == same
            }
            (command, same) => command == same,
        }
    }

    pub(super) fn selects(&self) -> bool {
        matches!(self.command, ClientCommand::Select { select: true, .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(changes: &str) -> Vec<ClientCommand> {
        let command = |change: &str| ClientCommand::Select {
            scope: "scope".to_owned(),
            selector: change.split_at(1).1.to_owned(),
            select: change.starts_with('+'),
        };
        changes.split_whitespace().map(command).collect()
    }

    #[test]
    fn a_scope_keeps_only_the_changes_that_have_an_effect() {
        for (changes, expected) in [
            ("+>a +>b ->b +>c ->c", "+>a"),
            ("+?a// ->a/b", "+?a// ->a/b"),
            ("+?a// ->a/b +?a//", "+?a//"),
            ("+?a/x.* +*b.*c -?.*//", ""),
            ("+*b.*c -*b.*c ->a", ""),
        ] {
            let mut registrations = Registrations::default();
            commands(changes).iter().for_each(|command| registrations.record(command, Some(0)));
            let kept: Vec<_> = registrations.iter().map(|kept| kept.command.clone()).collect();
            assert_eq!(kept, commands(expected), "{changes}");
        }
    }
}
