//! Checks the commands for work queues.

use super::InvalidRequest;
use quorate_domain::command::{Command, ManageQueue, PutQueue, TakeJobs};
use quorate_domain::limits::Limit;
use quorate_domain::work_queue::{
    DELAY_MS_MAX, Definition, QueueAction, QueueOptions, Receipt, Settlement,
};
use quorate_protocol::ErrorCode;

pub(super) fn put(name: String, options: QueueOptions) -> Result<Command, InvalidRequest> {
    Definition::new(&name, options.clone())
        .map_err(|rule| InvalidRequest::new(ErrorCode::InvalidQueue, rule))?;
    Ok(Command::PutQueue(PutQueue { name, options }))
}

pub(super) fn manage(name: String, action: QueueAction) -> Result<Command, InvalidRequest> {
    check_name(&name)?;
    Ok(Command::ManageQueue(ManageQueue { name, action }))
}

pub(super) fn take(
    queue: String,
    settle: Vec<Settlement>,
    max: u16,
) -> Result<Command, InvalidRequest> {
    check_name(&queue)?;
    Limit::Receipts
        .check(settle.len())
        .map_err(|it| InvalidRequest::new(ErrorCode::TooMany, crate::permits::counted(it)))?;
    let checked = |mut settlement: Settlement| {
        if receipt(&settlement.receipt)?.queue != queue {
            return Err(InvalidRequest::new(
                ErrorCode::InvalidReceipt,
                "it belongs to another queue",
            ));
        }
        if settlement.delay_ms > Some(DELAY_MS_MAX) {
            return Err(InvalidRequest::new(
                ErrorCode::InvalidReceipt,
                "its delay can be at most 30 days",
            ));
        }
        Ok(match settlement.error.take() {
            Some(error) => settlement.because(error),
            None => settlement,
        })
    };
    let settle = settle.into_iter().map(checked).collect::<Result<_, _>>()?;
    Ok(Command::TakeJobs(TakeJobs { queue, settle, max, from_turn: 0 }))
}

pub(super) fn receipt(text: &str) -> Result<Receipt, InvalidRequest> {
    text.parse().map_err(|error| InvalidRequest::new(ErrorCode::InvalidReceipt, error))
}

fn check_name(name: &str) -> Result<(), InvalidRequest> {
    Definition::check_name(name).map_err(|rule| InvalidRequest::new(ErrorCode::NoSuchQueue, rule))
}
