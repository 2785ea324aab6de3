//! Add a work queue, or change its options.

use bytes::Bytes;

use crate::command::archive::{Packed, StoredCommand, pack_cbor, read_cbor};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::Decision;
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::security::rights::group_of;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::work_queue::{Definition, JobOrder, QueueOptions, QueueTable};

/// Add a work queue, or change its options. Its jobs stay.
#[derive(Debug, Clone, PartialEq)]
pub struct PutQueue {
    pub name: String,
    pub options: QueueOptions,
}

impl StoredCommand for PutQueue {
    fn write(&self) -> Packed {
        pack_cbor(&(&self.name, &self.options))
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        read_cbor(bytes).map(|(name, options)| Self { name, options })
    }

    fn sample() -> Self {
        let mut options = QueueOptions::new("?orders//");
        options.workers.push("BILLING".to_owned());
        options.order = JobOrder::Ordered;
        Self { name: "billing".to_owned(), options }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let mut options = QueueOptions::new(&choices.selector());
        options.workers.push("client".to_owned());
        options.order = match choices.below(3) {
            0 => JobOrder::Any,
            1 => JobOrder::Ordered,
            _ => JobOrder::Latest,
        };
        options.lease_ms = 1_000;
        options.attempts = 2;
        options.removals = choices.one_in(2);
        options.drop_oldest = choices.one_in(2);
        options.max_jobs = choices.below(6).into();
        Self { name: choices.text(&["q", "r", ""]), options }
    }
}

impl CommandRules for PutQueue {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        // The workers read every selected value, whatever their other permissions are.
        session.may_globally(GlobalPermission::ModifySecurity)
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        let QueueOptions { selector, workers, webhook, .. } = &self.options;
        let webhook = if *webhook { " and a webhook" } else { "" };
        let text = format!("put queue {} of {selector} for {workers:?}{webhook}", self.name);
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Rules, text))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("put the queue {}", self.name.escape_debug())
    }
}

impl PutQueue {
    pub(crate) fn apply(self, queues: &mut QueueTable, sessions: &SessionTable) -> Decision {
        let definition =
            Definition::new(&self.name, self.options).map_err(|_| Rejection::InvalidQueue)?;
        if sessions.shares().names().any(|it| group_of(it) == Some(&self.name)) {
            return Err(Rejection::QueueNameTaken);
        }
        Ok(if queues.put(definition)? { Outcome::Done } else { Outcome::Unchanged })
    }
}
