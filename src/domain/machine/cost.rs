//! The work that follows from a command alone. Its host checks it before the command enters the log.

use crate::collectors::Counted;
use crate::command::step::Step;
use crate::command::target::{Access, Target};
use crate::command::{Command, ControlSessions, Listen, Select, SessionControl, Subscribe};
use crate::legacy::prices_for;
use crate::limits::{COMMAND_WORK_MAX, COMPILING_WORK_MAX, INDIVISIBLE_WORK_MAX, VALUE_BYTES_MAX};
use crate::outcome::Rejection;
use crate::selector::compiling::{Prices, conditions_work, selector_work, specification_work};
use crate::topic::path::TopicPath;
use crate::work::Work;

/// Checks the estimated work of compiling the regular expressions of a command that begins with `work`.
///
/// # Errors
/// [`Rejection::TooExpensive`] above the limit of that feature level.
pub fn check_compiling(command: &Command, work: Work) -> Result<(), Rejection> {
    let is_affordable = match command {
        Command::Transact(_) if work.is_limited() => {
            compiling_work(command, prices_for(work)) <= COMPILING_WORK_MAX
        }
        _ => may_compile(work, |prices| compiling_work(command, prices)),
    };
    if is_affordable { Ok(()) } else { Err(Rejection::TooExpensive) }
}

/// Whether a command that begins with `work`, and is no transaction, may compile expressions of this estimated cost.
#[must_use]
pub fn may_compile(work: Work, estimate: impl FnOnce(Prices) -> usize) -> bool {
    let limit = if work.refuses() { COMPILING_WORK_MAX } else { INDIVISIBLE_WORK_MAX };
    !work.is_limited() || estimate(prices_for(work)) <= limit
}

/// The most work that it takes to compile the regular expressions of a command.
#[must_use]
pub fn compiling_work(command: &Command, prices: Prices) -> usize {
    match command {
        Command::Select(Select { selector, .. })
        | Command::Listen(Listen { selector, .. })
        | Command::Subscribe(Subscribe { wanted: Some((selector, _)), .. })
        | Command::ControlSessions(ControlSessions {
            control: SessionControl::Select { selector, .. },
            ..
        }) => selector_work(selector, prices),
        Command::PutRemote(put) => selector_work(&put.definition.selector, prices),
        Command::PutView(put) => specification_work(&put.specification, prices),
        Command::PutCollector(put) => collector_work(&put.definition.counted, prices),
        Command::PutBranchMapping(put) => {
            filters_work(put.rows.iter().map(|(filter, _)| filter.as_str()), prices)
        }
        Command::ChangeSecurity(change) => script_work(&change.script, prices),
        other => match other.target() {
            Target::Selector(selector) => selector_work(selector, prices),
            Target::Path(_, access) => {
                let policy = access.specification().and_then(|it| it.removal());
                policies_work(policy.into_iter(), prices)
            }
            Target::Steps(steps) => policies_work(steps.iter().filter_map(Step::policy), prices),
            Target::Id(..) | Target::Copies(_) | Target::Nothing => 0,
        },
    }
}

/// The estimated work of a command's constraint, if the length of some value can make it exceed the work of a command.
/// `value_bytes` gives the length of the value at a path.
#[must_use]
pub fn large_constraint_work(
    command: &Command,
    value_bytes: impl FnOnce(&TopicPath) -> usize,
) -> usize {
    match command.target() {
        Target::Path(path, Access::Set { constraint: Some(constraint), .. })
            if constraint.work(VALUE_BYTES_MAX) > COMMAND_WORK_MAX =>
        {
            constraint.work(value_bytes(path))
        }
        _ => 0,
    }
}

/// The estimated work of the constraints, patches, removal policies and steps of a write. Only its host uses it, to take turns.
pub fn writing_work(command: &Command, value_bytes: impl Fn(&TopicPath) -> usize) -> usize {
    /// Each segment of a step's path is looked up in several indexes.
    const PATH_BYTE_WORK: usize = 64;
    let of_patch = match command {
        Command::PatchTopic(patch) => patch.work(value_bytes(&patch.path)),
        _ => 0,
    };
    let of_topics = match command.target() {
        Target::Path(path, access) => {
            let constraint = access.constraint().filter(|it| it.work(1) > 0);
            constraint.map_or(0, |it| it.work(value_bytes(path)))
        }
        Target::Steps(steps) => sum(steps.iter().map(|Step { path, constraint, .. }| {
            PATH_BYTE_WORK * path.as_str().len() + constraint.work(value_bytes(path))
        })),
        _ => return 0,
    };
    sum([of_topics, of_patch, compiling_work(command, Prices::Current)].into_iter())
}

/// The work of compiling removal policies.
#[must_use]
pub fn policies_work<'a>(policies: impl Iterator<Item = &'a str>, prices: Prices) -> usize {
    sum(policies.map(|policy| specification_work(policy, prices)))
}

fn filters_work<'a>(filters: impl Iterator<Item = &'a str>, prices: Prices) -> usize {
    sum(filters.map(|filter| conditions_work(filter, prices)))
}

fn collector_work(counted: &Counted, prices: Prices) -> usize {
    match counted {
        Counted::Sessions { filter, .. } => conditions_work(filter, prices),
        Counted::Topics { selector, .. } => selector_work(selector, prices),
    }
}

fn script_work(script: &str, prices: Prices) -> usize {
    let is_trust = |line: &&str| {
        let first = line.trim_start().get(.."trust".len());
        first.is_some_and(|word| word.eq_ignore_ascii_case("trust"))
    };
    filters_work(script.lines().filter(is_trust), prices)
}

fn sum(works: impl Iterator<Item = usize>) -> usize {
    works.fold(0, usize::saturating_add)
}
