//! The audit notes of earlier levels. The trail is part of the state, so an old entry must keep its text.

use super::Rules;
use crate::command::{Command, ManageQueue};
use crate::id::SessionId;
use crate::security::audit::AuditNote;
use crate::session::table::SessionTable;
use crate::work_queue::QueueAction;

/// The note that a command leaves under these rules.
#[inline]
pub(crate) fn audit_note_of(
    command: &Command,
    sender: SessionId,
    sessions: &SessionTable,
    rules: &Rules,
) -> Option<AuditNote> {
    match command {
        _ if !rules.keeps_audit_trail => None,
        Command::ManageQueue(manage) if !rules.jobs_are_managed_in_every_state => {
            // These notes name no job.
            let action = match manage.action {
                QueueAction::Retry(_) => QueueAction::Retry(None),
                QueueAction::Drop(_) => QueueAction::Drop(None),
                other => other,
            };
            Command::ManageQueue(ManageQueue { name: manage.name.clone(), action })
                .audit_note(sender, sessions)
        }
        _ => command.audit_note(sender, sessions),
    }
}
