//! The work that follows from a command alone. Its host checks it before the command enters the log.

use crate::collectors::Counted;
use crate::command::step::Step;
use crate::command::target::Target;
use crate::command::{Command, ControlSessions, Listen, Select, SessionControl, Subscribe};
use crate::limits::COMPILING_WORK_MAX;
use crate::outcome::Rejection;
use crate::selector::compiling::{conditions_work, selector_work, specification_work};

/// Checks the estimated work of compiling the regular expressions of one command.
///
/// # Errors
/// [`Rejection::TooExpensive`] above [`COMPILING_WORK_MAX`].
pub fn check_compiling(work: usize) -> Result<(), Rejection> {
    if work <= COMPILING_WORK_MAX { Ok(()) } else { Err(Rejection::TooExpensive) }
}

/// The most work that it takes to compile the regular expressions of a command.
#[must_use]
pub fn compiling_work(command: &Command) -> usize {
    match command {
        Command::Select(Select { selector, .. })
        | Command::Listen(Listen { selector, .. })
        | Command::Subscribe(Subscribe { wanted: Some((selector, _)), .. })
        | Command::ControlSessions(ControlSessions {
            control: SessionControl::Select { selector, .. },
            ..
        }) => selector_work(selector),
        Command::PutRemote(put) => selector_work(&put.definition.selector),
        Command::PutView(put) => specification_work(&put.specification),
        Command::PutCollector(put) => match &put.definition.counted {
            Counted::Sessions { filter, .. } => conditions_work(filter),
            Counted::Topics { selector, .. } => selector_work(selector),
        },
        Command::PutBranchMapping(put) => {
            sum(put.rows.iter().map(|(filter, _)| conditions_work(filter)))
        }
        Command::ChangeSecurity(change) => {
            let is_trust = |line: &&str| {
                let first = line.trim_start().get(.."trust".len());
                first.is_some_and(|word| word.eq_ignore_ascii_case("trust"))
            };
            sum(change.script.lines().filter(is_trust).map(conditions_work))
        }
        other => match other.target() {
            Target::Selector(selector) => selector_work(selector),
            Target::Path(_, access) => {
                let policy = access.specification().and_then(|it| it.removal());
                policy.map_or(0, specification_work)
            }
            Target::Steps(steps) => policies_work(steps.iter().filter_map(Step::policy)),
            Target::Id(..) | Target::Copies(_) | Target::Nothing => 0,
        },
    }
}

/// The work of compiling the removal policies of a transaction.
#[must_use]
pub fn policies_work<'a>(policies: impl Iterator<Item = &'a str>) -> usize {
    sum(policies.map(specification_work))
}

fn sum(works: impl Iterator<Item = usize>) -> usize {
    works.fold(0, usize::saturating_add)
}
