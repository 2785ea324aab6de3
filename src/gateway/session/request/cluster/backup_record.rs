//! An operator's requests to the continuous backup. They reach the leader through the log.

use std::sync::Arc;
use std::time::Duration;

use super::audited::AuditedAct;
use crate::context::GatewayContext;
use crate::session::request::reads::Reader;
use crate::session::request::reads::configure::{configured, not_proposed};
use quorate_domain::command::{Command, RecordBackup};
use quorate_domain::security::audit::AuditAct;
use quorate_protocol::read::Answer;

pub(crate) async fn change(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    change: RecordBackup,
    patience: Duration,
) -> Result<Answer, Answer> {
    let (replication, command) = (&context.replication, Command::RecordBackup(change));
    let text = command.describe(replication.view().topics());
    let act = AuditedAct::request(context, reader, AuditAct::Backup, text, patience).await?;
    act.run(async {
        let (outcome, index) =
            replication.propose(&command, patience).await.map_err(not_proposed)?;
        replication.applied(index.entry(), patience).await;
        configured(outcome)
    })
    .await
}
