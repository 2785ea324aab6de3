//! The steps that queries share which change the configuration of the cluster.

use std::sync::Arc;
use std::time::Duration;

use super::{Reader, refused};
use crate::context::GatewayContext;
use crate::session::refusal;
use crate::session::request::authorize;
use quorate_domain::command::Command;
use quorate_domain::id::{Index, SessionId};
use quorate_domain::outcome::Outcome;
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::GlobalPermission;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_replication::log_state::ProposeError;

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
    context.replication.propose(command, patience).await.map_err(not_proposed)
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
