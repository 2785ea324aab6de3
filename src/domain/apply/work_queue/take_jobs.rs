//! Settle receipts, and then lease jobs.
//!
//! The outcome has no values. A worker reads the jobs by the index of this command, so a command that is sent again after a
//! failover leads to the same jobs.

use bytes::Bytes;

use crate::command::archive::{Packed, StoredCommand, pack_cbor, read_cbor};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::limits::Limit;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::identity::Identity;
use crate::security::rights::KnownRights;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::work_queue::{JobResult, QueueTable, Settlement};

/// Settle receipts, and then lease up to `max` jobs. The cluster sends it for webhooks and for MQTT workers that are gone.
#[derive(Debug, Clone, PartialEq)]
pub struct TakeJobs {
    pub queue: String,
    pub settle: Vec<Settlement>,
    pub max: u16,
    /// The take begins at the first ready job whose turn is at least this. The cluster uses it to probe a webhook with different
    /// jobs. It is stored only if it is not 0.
    pub from_turn: u64,
}

impl StoredCommand for TakeJobs {
    fn write(&self) -> Packed {
        match self.from_turn {
            0 => pack_cbor(&(&self.queue, &self.settle, &self.max)),
            from_turn => pack_cbor(&(&self.queue, &self.settle, &self.max, from_turn)),
        }
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        if let Ok((queue, settle, max)) = read_cbor(bytes) {
            return Ok(Self { queue, settle, max, from_turn: 0 });
        }
        let (queue, settle, max, from_turn) = read_cbor(bytes)?;
        let take = Self { queue, settle, max, from_turn };
        (take.from_turn != 0).then_some(take).ok_or(CommandError::Malformed)
    }

    fn sample() -> Self {
        let retry = Settlement {
            delay_ms: Some(5),
            ..Settlement::new("billing:7.1:9.0", JobResult::Retry).because("busy")
        };
        Self { queue: "billing".to_owned(), settle: vec![retry], max: 3, from_turn: 0 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let queue = choices.text(&["q", "r"]);
        let result = match choices.below(5) {
            0 => JobResult::Done,
            1 => JobResult::Retry,
            2 => JobResult::Extend,
            3 => JobResult::Reject,
            _ => JobResult::Release,
        };
        let receipt =
            format!("{queue}:{}.0.{}:{}.0", choices.byte(), choices.below(2), choices.byte());
        Self {
            queue,
            settle: vec![Settlement::new(receipt, result)],
            max: choices.below(4).into(),
            from_turn: 0,
        }
    }
}

impl CommandRules for TakeJobs {
    const SENDER: Sender = Sender::Either;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        // The queue names the roles, so they are checked when the command is applied.
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!(
            "settle {} and take up to {} jobs of {}",
            self.settle.len(),
            self.max,
            self.queue.escape_debug()
        )
    }
}

/// The principal of a session that may work for a queue, or `None` for the cluster.
pub(crate) fn worker_of<'a>(
    name: &str,
    sender: SessionId,
    queues: &QueueTable,
    sessions: &'a SessionTable,
    rights: &mut KnownRights,
    configuration: &Configuration,
) -> Result<Option<&'a str>, Rejection> {
    let queue = queues.get(name).ok_or(Rejection::NoSuchQueue)?;
    if sender == SessionId::CLUSTER {
        return Ok(None);
    }
    let session = sessions.get(sender).ok_or(Rejection::NoSuchSession)?;
    let security = configuration.security();
    let rights = rights.of(security, Identity::of(session.profile()));
    let is_admitted = queue.definition().admits(security.store(), session.roles(), &rights);
    is_admitted.then(|| Some(session.principal())).ok_or(Rejection::PermissionDenied)
}

impl TakeJobs {
    pub(crate) fn apply(
        self,
        queues: &mut QueueTable,
        sessions: &SessionTable,
        rights: &mut KnownRights,
        configuration: &Configuration,
        context: &Context,
    ) -> Decision {
        Limit::Receipts.check(self.settle.len())?;
        let worker = worker_of(
            &self.queue,
            context.origin.session,
            queues,
            sessions,
            rights,
            configuration,
        )?;
        let outcome = queues.change(&self.queue, |queue| {
            let stale =
                self.settle.iter().filter(|it| !queue.settle(it, worker, context)).count() as u32;
            // A node may not know yet that the queue has lost its webhook.
            let most = if worker.is_some() || queue.options().webhook { self.max } else { 0 };
            let count = queue.take(most, self.from_turn, worker.unwrap_or_default(), context);
            Outcome::Jobs { count, stale }
        });
        outcome.ok_or(Rejection::NoSuchQueue)
    }
}
