//! Member operations: remove, transfer leadership, drain.

use std::sync::Arc;
use std::time::Duration;

use super::audited::AuditedAct;
use crate::context::GatewayContext;
use crate::drain::drain_member;
use crate::session::request::reads::configure::{asked_by, check_again, configure, configured};
use crate::session::request::reads::{Reader, refused};
use quorate_domain::command::{Command, SetMemberRole};
use quorate_domain::id::NodeId;
use quorate_domain::machine::Machine;
use quorate_domain::node::members::MemberRole;
use quorate_domain::security::audit::AuditAct;
use quorate_domain::security::permission::GlobalPermission;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_replication::TransferError;

/// Removes a member from the cluster.
pub(in crate::session::request) async fn remove(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    name: &str,
    view: Machine,
    patience: Duration,
) -> Result<Answer, Answer> {
    let (node, asked_by) = (member(&view, name)?, asked_by(reader));
    drop(view);
    let text = format!("remove {name}");
    let act = AuditedAct::request(context, reader, AuditAct::Members, text, patience).await?;
    let role = Some(MemberRole::Leaving);
    let command = Command::SetMemberRole(SetMemberRole { node, role, asked_by });
    act.run(async { configured(configure(context, reader, &command, patience).await?.0) }).await
}

/// Transfers leadership to the member `to`, or to any other if that is `None`.
pub(in crate::session::request) async fn transfer(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    to: Option<&str>,
    view: Machine,
    patience: Duration,
) -> Result<Answer, Answer> {
    let node = to.map(|name| member(&view, name)).transpose()?;
    drop(view);
    let text = format!("transfer leadership to {}", to.unwrap_or("any other"));
    let act = AuditedAct::request(context, reader, AuditAct::Members, text, patience).await?;
    let refusal = |error: TransferError| {
        let code = match error {
            TransferError::Deadline => ErrorCode::Deadline,
            TransferError::NoVoter { .. } => ErrorCode::NoSuchMember,
            TransferError::OnlyVoter => ErrorCode::MemberNeeded,
            TransferError::Silent { .. } => ErrorCode::MemberUnreachable,
        };
        refused(code, &error.to_string(), None)
    };
    act.run(async {
        check_again(context, reader, GlobalPermission::ControlServer)?;
        // The answer has to arrive before the client gives up.
        let moved = context.replication.hand_over(node, patience.mul_f32(0.9)).await;
        moved.map(|()| Answer::Configured).map_err(refusal)
    })
    .await
}

/// Has a member hand its sessions over and stop.
pub(in crate::session::request) async fn drain(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    name: &str,
    view: Machine,
    patience: Duration,
) -> Result<Answer, Answer> {
    let node = member(&view, name)?;
    drop(view);
    let text = format!("drain {name}");
    let act = AuditedAct::request(context, reader, AuditAct::Members, text, patience).await?;
    act.run(async {
        check_again(context, reader, GlobalPermission::ControlServer)?;
        drain_member(context, reader.session, node, patience).await
    })
    .await
}

fn member(view: &Machine, name: &str) -> Result<NodeId, Answer> {
    let member = view.configuration().members().named(name).map(|(node, _)| node);
    member.ok_or_else(|| refused(ErrorCode::NoSuchMember, &format!("no member {name}"), None))
}
