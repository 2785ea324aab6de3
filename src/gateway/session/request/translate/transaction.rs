//! Parses the transactions of clients, and names the step that is refused.

use bytes::Bytes;

use crate::session::request::constraint::constraint;
use crate::session::request::translate::{self, InvalidRequest};
use quorate_domain::command::step::{Step, StepAction, numbered};
use quorate_domain::command::{Command, Transact, TransactionError};
use quorate_domain::limits::COMPILING_WORK_MAX;
use quorate_domain::machine::cost::policies_work;
use quorate_domain::selector::compiling::Prices;
use quorate_protocol::ErrorCode;
use quorate_protocol::transaction::{WireAction, WireStep};

/// Parses the steps that a client has sent.
///
/// # Errors
/// [`InvalidRequest`] names the reason, and the step if the reason is in one.
pub(super) fn parse(steps: &[WireStep]) -> Result<Transact, InvalidRequest> {
    // Parsing a specification compiles its policy.
    if policy_work(steps) > COMPILING_WORK_MAX {
        let text = "the removal policies take too long to compile; add fewer such topics at once";
        return Err(InvalidRequest::new(ErrorCode::TooExpensive, text));
    }
    let steps = numbered(steps).map(|(number, wire)| {
        parse_step(wire).map_err(|invalid| invalid.at_step(number, &wire.path))
    });
    Transact::new(steps.collect::<Result<_, _>>()?).map_err(|error| {
        let invalid = InvalidRequest::new(ErrorCode::InvalidTransaction, &error);
        match error {
            TransactionError::Length { .. } => invalid,
            TransactionError::Repeated { step, path, .. } => invalid.at_step(step, path.as_str()),
        }
    })
}

pub(super) fn policy_work(steps: &[WireStep]) -> usize {
    policies_work(steps.iter().filter_map(policy_of), Prices::Current)
}

fn policy_of(step: &WireStep) -> Option<&str> {
    let WireAction::Set { specification, add, .. } = &step.action else { return None };
    translate::policy_in(specification.as_ref(), add.as_ref())
}

fn parse_step(wire: &WireStep) -> Result<Step, InvalidRequest> {
    let (path, constraint) = (translate::path(&wire.path)?, constraint(&wire.constraint)?);
    let action = match &wire.action {
        WireAction::Check => StepAction::Check,
        WireAction::Set { specification, value, add: Some(add) } => StepAction::SetOrAdd {
            specification: translate::addition(add.clone(), value, specification.as_ref())?,
            value: translate::typed_value(value.clone())?,
        },
        WireAction::Set { specification, value, add: None } => StepAction::Set {
            specification: specification.as_ref().map(translate::specification).transpose()?,
            value: translate::typed_value(value.clone())?,
        },
        WireAction::Done if !wire.constraint.is_empty() => {
            return Err(InvalidRequest::new(
                ErrorCode::InvalidTransaction,
                "`done` has no conditions; add a `check` step",
            ));
        }
        WireAction::Done => StepAction::Done(super::queues::receipt(path.as_str())?),
        WireAction::Remove => StepAction::Remove,
        WireAction::Publish { value, headers } => StepAction::Publish {
            value: translate::typed_value(value.clone())?,
            headers: translate::headers(headers)?,
        },
    };
    Ok(Step { path, constraint, action })
}

/// Applies a check to each step.
///
/// # Errors
/// The first refusal, with its step.
pub(crate) fn check_each(
    steps: &[Step],
    check: impl Fn(&Step) -> Result<(), InvalidRequest>,
) -> Result<(), InvalidRequest> {
    numbered(steps).try_for_each(|(number, step)| {
        check(step).map_err(|invalid| invalid.at_step(number, step.path.as_str()))
    })
}

/// A step of an encoded transaction. Outcomes have no paths, since every node keeps them in memory.
pub(crate) fn step_of(command: Bytes, step: u16) -> Option<Step> {
    let Ok(Command::Transact(transaction)) = Command::decode(command) else { return None };
    transaction.steps().get(usize::from(step).checked_sub(1)?).cloned()
}
