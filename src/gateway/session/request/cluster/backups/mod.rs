//! Backups over the network. A session begins one, and then asks for one part of the file after the other.
//!
//! A task holds the state for each backup (`transfer.rs`), and `slots.rs` limits their number. Nothing is written to the
//! node's disk.

pub(crate) mod slots;
mod transfer;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use self::transfer::{PartRequest, Transfer};
use super::audited::AuditedAct;
use crate::context::GatewayContext;
use crate::log::Log;
use crate::session::refusal::{self, RETRY_MS};
use crate::session::request::reads::{Reader, refused};
use quorate_domain::id::SessionId;
use quorate_domain::security::audit::AuditAct;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::snapshots::BackupOffset;

/// The pause before a client asks again for a free slot.
const SLOT_RETRY_MS: u32 = 1_000;

/// Records a backup in the audit trail, and holds a state that has every write acknowledged so far.
pub(in crate::session::request) async fn begin(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    patience: Duration,
) -> Result<Answer, Answer> {
    if reader.sessionless.is_some() || reader.session == SessionId::CLUSTER {
        return Err(refused(ErrorCode::NoSuchSession, "a backup needs a session", None));
    }
    let slot = context.permits.backups.take(reader.session, &reader.principal, context.clock.now());
    let requests = slot.map_err(|full| {
        refused(ErrorCode::TooManyRequests, &full.to_string(), Some(SLOT_RETRY_MS))
    })?;
    let replication = context.replication.clone();
    replication.read_index(patience).await.map_err(|error| {
        let (code, retry_ms) = refusal::read_error(error);
        refused(code, &error.to_string(), Some(retry_ms))
    })?;
    let text = format!("download a backup from {}", replication.member().name);
    let act = AuditedAct::request(context, reader, AuditAct::Backup, text, patience).await?;
    // Only the client knows whether a download that has begun succeeds.
    let begun = async {
        let source =
            context.supervisor.blocking("backup source", move || replication.backup_source());
        let source = source.await.map_err(not_ready)?;
        let mut source = source.ok_or_else(|| not_ready("the node is installing a snapshot"))?;
        source.add_recent_messages(&context.replication).await;
        if source.lacks_messages() {
            let text = "no reachable node has the newest messages for persistent MQTT sessions; retry, or back up a data directory";
            return Err(refused(ErrorCode::NotReady, text, Some(SLOT_RETRY_MS)));
        }
        let (summary, state) =
            (source.summary(), context.hold(Log::Cluster, source.machine().clone()));
        let parts = source.into_parts(&context.supervisor).map_err(not_ready)?;
        let transfer = Transfer { session: reader.session, state, parts, requests };
        context.supervisor.spawn_until_stop("backup transfer", transfer.run(Arc::clone(context)));
        Ok(Answer::BackupBegun(summary))
    };
    begun.await.inspect_err(|refusal| act.conclude(refusal))
}

/// The next part of the session's backup, or the previous part once more.
pub(in crate::session::request) async fn part(
    context: &GatewayContext,
    session: SessionId,
    at: BackupOffset,
) -> Result<Answer, Answer> {
    let transfer =
        context.permits.backups.use_slot(session, context.clock.now()).ok_or_else(ended)?;
    let (reply, answer) = oneshot::channel();
    transfer.send(PartRequest { at, reply }).await.map_err(|_| ended())?;
    answer.await.map_err(|_| ended())?
}

fn not_ready(reason: impl Display) -> Answer {
    refused(ErrorCode::NotReady, &reason.to_string(), Some(RETRY_MS))
}

fn ended() -> Answer {
    let text = "the node no longer holds this backup: the session has moved, the client has paused for too long, \
                or the node needed the memory";
    refused(ErrorCode::Forgotten, text, None)
}
