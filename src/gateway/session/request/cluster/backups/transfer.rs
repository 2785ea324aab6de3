//! The task that holds the state of one backup, and hands out the parts of its file.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::context::GatewayContext;
use crate::delivery::held_state::HeldState;
use crate::session::request::reads::refused;
use quorate_domain::id::SessionId;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::snapshots::BackupOffset;
use quorate_replication::BackupParts;

/// How often a transfer without requests checks whether its session still exists.
const SESSION_CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct PartRequest {
    pub(super) at: BackupOffset,
    pub(super) reply: oneshot::Sender<Result<Answer, Answer>>,
}

#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) session: SessionId,
    /// Counts the state that `parts` is encoded from against the readers' memory.
    pub(super) state: HeldState,
    pub(super) parts: BackupParts,
    /// Closes when another backup takes the slot.
    pub(super) requests: mpsc::Receiver<PartRequest>,
}

impl Transfer {
    /// Answers requests until the file is complete, or the state may no longer be held.
    pub(super) async fn run(mut self, context: Arc<GatewayContext>) {
        // The newest part is kept, because a client repeats its request after a lost connection.
        let (mut offset, mut newest) = (0, Bytes::new());
        let patience = context.limits.backup_timeout;
        let mut give_up = context.clock.now() + patience;
        while context.clock.now() < give_up {
            let request = tokio::select! {
                biased;
                () = context.replication.quarantined() => None,
                () = self.state.released() => None,
                request = self.requests.recv() => request,
                () = tokio::time::sleep(SESSION_CHECK_EVERY) => {
                    if context.replication.shared_view().session(self.session).is_some() {
                        continue;
                    }
                    None
                }
            };
            let Some(PartRequest { at, reply }) = request else { return };
            if at.entry != self.state.applied() {
                // The missing reply says that the backup of that entry has ended.
                continue;
            }
            let next = offset + newest.len() as u64;
            if at.offset == next {
                (offset, newest) = match self.parts.recv().await.transpose() {
                    Ok(part) => (next, part.unwrap_or_default()),
                    Err(error) => {
                        let _gone =
                            reply.send(Err(refused(ErrorCode::Internal, &error.to_string(), None)));
                        return;
                    }
                };
                self.state.add_progress(newest.len());
                give_up = context.clock.now() + patience;
            } else if at.offset != offset {
                let text = format!("the next part of the backup begins at offset {next}");
                let _gone = reply.send(Err(refused(ErrorCode::InvalidFetch, &text, None)));
                continue;
            }
            let _gone = reply.send(Ok(Answer::BackupPart { bytes: newest.clone() }));
            if newest.is_empty() {
                return;
            }
        }
    }
}
