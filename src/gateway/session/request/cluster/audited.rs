//! The audit records of acts that are not one command. The request is recorded first, so that no act is without a record,
//! and the outcome follows when the node knows it.

use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::session::request::reads::Reader;
use crate::session::request::reads::configure::not_proposed;
use quorate_domain::command::{Command, RecordAudit};
use quorate_domain::limits::PRINCIPAL_BYTES_MAX;
use quorate_domain::security::audit::{AuditAct, AuditNote};
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;

/// The record of an outcome may have to wait for an election.
const OUTCOME_PATIENCE: Duration = Duration::from_secs(30);

/// An act whose request is in the audit trail.
pub(super) struct AuditedAct {
    context: Arc<GatewayContext>,
    note: AuditNote,
}

impl AuditedAct {
    pub(super) async fn request(
        context: &Arc<GatewayContext>,
        reader: &Reader,
        act: AuditAct,
        text: String,
        patience: Duration,
    ) -> Result<Self, Answer> {
        let (principal, address) = (reader.principal.to_string(), reader.address.to_string());
        let note = AuditNote { act, principal, address, text, count: 1 };
        let audited = Self { context: Arc::clone(context), note };
        let command = audited.command(format!("requested: {}", audited.note.text));
        context.replication.propose(&command, patience).await.map_err(not_proposed)?;
        Ok(audited)
    }

    /// Carries the act out, and records its outcome.
    pub(super) async fn run(
        self,
        act: impl Future<Output = Result<Answer, Answer>>,
    ) -> Result<Answer, Answer> {
        let result = act.await;
        let (Ok(answer) | Err(answer)) = &result;
        self.conclude(answer);
        result
    }

    /// Records the outcome in the background, because a node that is drained or removed must still answer.
    pub(super) fn conclude(&self, answer: &Answer) {
        let act = &self.note.text;
        let command = self.command(match answer {
            Answer::Refused { code, text, .. } if *code == ErrorCode::Deadline.number() => {
                format!("outcome unknown: {act}: {text}")
            }
            Answer::Refused { text, .. } => format!("failed: {act}: {text}"),
            _ => format!("done: {act}"),
        });
        let replication = self.context.replication.clone();
        self.context.supervisor.spawn_until_stop("audit outcome", async move {
            let _only_the_request_remains = replication.propose(&command, OUTCOME_PATIENCE).await;
        });
    }

    fn command(&self, mut text: String) -> Command {
        // The state machine rejects a longer note.
        text.truncate(text.floor_char_boundary(PRINCIPAL_BYTES_MAX));
        Command::RecordAudit(RecordAudit { notes: vec![AuditNote { text, ..self.note.clone() }] })
    }
}
