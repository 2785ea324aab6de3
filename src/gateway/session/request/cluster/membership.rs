//! Member operations: remove, transfer leadership, drain. Each is recorded in the audit trail before it starts.

use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::drain::drain_member;
use crate::session::request::reads::configure::{asked_by, check_again, configure, configured};
use crate::session::request::reads::{Reader, refused};
use crate::session::request::security;
use quorate_domain::command::{Command, SetMemberRole};
use quorate_domain::id::NodeId;
use quorate_domain::machine::Machine;
use quorate_domain::node::members::MemberRole;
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
    security::record(context, reader, &format!("remove {name}"), patience).await?;
    let role = Some(MemberRole::Leaving);
    let command = Command::SetMemberRole(SetMemberRole { node, role, asked_by });
    let (outcome, _) = configure(context, reader, &command, patience).await?;
    configured(outcome)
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
    security::record(context, reader, &text, patience).await?;
    check_again(context, reader, GlobalPermission::ControlServer)?;
    // The answer has to arrive before the client gives up.
    let moved = context.replication.hand_over(node, patience.mul_f32(0.9)).await;
    let refusal = |error: TransferError| {
        let code = match error {
            TransferError::Deadline => ErrorCode::Deadline,
            TransferError::NoVoter { .. } => ErrorCode::NoSuchMember,
            TransferError::OnlyVoter => ErrorCode::MemberNeeded,
            TransferError::Silent { .. } => ErrorCode::MemberUnreachable,
        };
        refused(code, &error.to_string(), None)
    };
    moved.map(|()| Answer::Configured).map_err(refusal)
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
    security::record(context, reader, &format!("drain {name}"), patience).await?;
    check_again(context, reader, GlobalPermission::ControlServer)?;
    drain_member(context, reader.session, node, patience).await
}

fn member(view: &Machine, name: &str) -> Result<NodeId, Answer> {
    let member = view.configuration().members().named(name).map(|(node, _)| node);
    member.ok_or_else(|| refused(ErrorCode::NoSuchMember, &format!("no member {name}"), None))
}
