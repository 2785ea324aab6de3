//! Pause, resume or remove a work queue, or retry or drop its jobs.

use bytes::Bytes;

use crate::command::archive::{Packed, StoredCommand, pack_cbor, read_cbor};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::{Position, SessionId};
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::work_queue::{QueueAction, QueueTable};

/// An operator's change of a queue. The cluster itself pauses a queue whose webhook is gone.
#[derive(Debug, Clone, PartialEq)]
pub struct ManageQueue {
    pub name: String,
    pub action: QueueAction,
}

impl StoredCommand for ManageQueue {
    fn write(&self) -> Packed {
        pack_cbor(&(&self.name, &self.action))
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        read_cbor(bytes).map(|(name, action)| Self { name, action })
    }

    fn sample() -> Self {
        Self {
            name: "billing".to_owned(),
            action: QueueAction::Retry(Some(Position::end_of_entry(7))),
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let action = match choices.below(6) {
            0 => QueueAction::Pause,
            1 => QueueAction::Resume,
            2 => QueueAction::Retry(None),
            3 => QueueAction::Drop(None),
            4 => QueueAction::Remove,
            _ => QueueAction::RemoveWithJobs,
        };
        Self { name: choices.text(&["q", "r"]), action }
    }
}

impl CommandRules for ManageQueue {
    const SENDER: Sender = Sender::Either;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(match self.action {
            QueueAction::Remove | QueueAction::RemoveWithJobs => GlobalPermission::ModifySecurity,
            _ => GlobalPermission::ControlServer,
        })
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Members, self.phrase()))
    }

    fn describe(&self, _: &TopicTree) -> String {
        self.phrase()
    }
}

impl ManageQueue {
    fn phrase(&self) -> String {
        let name = self.name.escape_debug();
        let verb = match self.action {
            QueueAction::Retry(Some(job)) => {
                return format!("retry the job {job} of the queue {name}");
            }
            QueueAction::Drop(Some(job)) => {
                return format!("drop the job {job} of the queue {name}");
            }
            QueueAction::Pause => "pause",
            QueueAction::Resume => "resume",
            QueueAction::Retry(None) => "retry dead jobs of",
            QueueAction::Drop(None) => "drop dead jobs of",
            QueueAction::Remove | QueueAction::RemoveWithJobs => "remove",
        };
        format!("{verb} the queue {name}")
    }

    pub(crate) fn apply(self, queues: &mut QueueTable, context: &Context) -> Decision {
        let Self { name, action } = self;
        let queue = queues.get(&name).ok_or(Rejection::NoSuchQueue)?;
        match action {
            QueueAction::Remove if queue.jobs().next().is_some() => Err(Rejection::QueueNotEmpty),
            QueueAction::Remove | QueueAction::RemoveWithJobs => {
                queues.remove(&name);
                Ok(Outcome::Done)
            }
            QueueAction::Pause | QueueAction::Resume => {
                let has_changed =
                    queues.change(&name, |it| it.set_paused(action == QueueAction::Pause));
                Ok(if has_changed == Some(true) { Outcome::Done } else { Outcome::Unchanged })
            }
            QueueAction::Retry(wanted) | QueueAction::Drop(wanted) => {
                let chosen = queue.choose(wanted, context);
                for position in &chosen {
                    queues.change(&name, |queue| match action {
                        QueueAction::Retry(_) => queue.retry(*position, context.wall_time_ms),
                        _ => queue.discard(*position),
                    });
                }
                Ok(Outcome::Jobs { count: chosen.len() as u32, stale: 0 })
            }
        }
    }
}
