//! The steps that queries share which change the configuration of the cluster.

use std::sync::Arc;
use std::time::Duration;

use super::{Reader, refused};
use crate::context::GatewayContext;
use crate::session::refusal;
use crate::session::request::authorize;
use quorate_domain::command::Command;
use quorate_domain::id::{Index, SessionId};
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::GlobalPermission;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_replication::log_state::ProposeError;

/// The reason why the state machine refuses a change of the rules, a revocation or a logout with `Overloaded`.
pub(super) const BACKLOG_IS_FULL: &str = "too many earlier changes of the rules have not reached all sessions yet; try again in a moment";

/// Whether the reader has a permission by the newest rules that the node knows: the work before may have taken a while.
///
/// # Errors
/// The refusal.
pub(crate) fn check_again(
    context: &GatewayContext,
    reader: &Reader,
    permission: GlobalPermission,
) -> Result<(), Answer> {
    let view = context.replication.view();
    let security = view.configuration().security();
    if reader.seen.is_some_and(|seen| security.has_changed_since(seen, &reader.principal)) {
        // Its password may have been revoked after it was checked.
        let text = "the principal was changed meanwhile";
        return Err(refused(ErrorCode::NotReady, text, Some(0)));
    }
    if authorize::rights_of(&context.credentials.rights, &view, reader)?.may_globally(permission) {
        return Ok(());
    }
    Err(refused(ErrorCode::PermissionDenied, &Denied::Global(permission).to_string(), None))
}

/// The session for which the cluster is to change its configuration: it may lose the right to before that is applied.
/// `None` if there is no session.
pub(crate) fn asked_by(reader: &Reader) -> Option<SessionId> {
    (reader.session != SessionId::CLUSTER).then_some(reader.session)
}

/// Changes the configuration of the cluster, if the reader still may do that.
pub(crate) async fn configure(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    command: &Command,
    patience: Duration,
) -> Result<(Outcome, Index), Answer> {
    let permission = match command {
        Command::SetMemberRole(_) => GlobalPermission::ControlServer,
        _ => GlobalPermission::ModifySecurity,
    };
    check_again(context, reader, permission)?;
    match context.replication.propose(command, patience).await.map_err(not_proposed)? {
        (Outcome::Rejected(Rejection::Overloaded), _) => {
            Err(refused(ErrorCode::Overloaded, BACKLOG_IS_FULL, Some(refusal::RETRY_MS)))
        }
        answered => Ok(answered),
    }
}

/// Waits until this node has applied a change of the rules or a revocation, and all connected sessions have followed it. Nothing
/// that is published afterwards reaches a session that has lost the right to it.
pub(crate) async fn await_connected_sessions(
    context: &GatewayContext,
    index: Index,
    patience: Duration,
) -> Result<(), Answer> {
    let mut applied = context.replication.journal().applied();
    let followed = async {
        loop {
            let is_applied = *applied.borrow_and_update() >= index.entry();
            if is_applied
                && context.replication.shared_view().sessions().have_connected_followed(index)
            {
                return Some(());
            }
            applied.changed().await.ok()?;
        }
    };
    tokio::time::timeout(patience, followed).await.ok().flatten().ok_or_else(|| {
        let text = "the change has been made, but has not reached all connected sessions yet";
        refused(ErrorCode::Deadline, text, Some(refusal::RETRY_MS))
    })
}

/// The answer to a change that the cluster has applied or rejected.
pub(crate) fn configured(outcome: Outcome) -> Result<Answer, Answer> {
    match outcome {
        Outcome::Rejected(reason) => Err(refused(refusal::code(reason), &reason.to_string(), None)),
        _ => Ok(Answer::Configured),
    }
}

pub(crate) fn not_proposed(error: ProposeError) -> Answer {
    let (code, retry_ms) = refusal::propose_error(error);
    refused(code, &error.to_string(), Some(retry_ms))
}
