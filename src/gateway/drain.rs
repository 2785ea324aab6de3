//! Drains a member that an operator names at any node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::context::GatewayContext;
use crate::session::request::reads::refused;
use quorate_domain::id::{NodeId, SessionId};
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_replication::{CallPurpose, NodeState, NodeStatus, PeerFault};

/// How long a member waits for the reports of the others before it is drained, each of which may take half of it on a busy
/// machine. It is less than the 5 s in which a member has to answer the request of another one.
const REPORTS_PATIENCE: Duration = Duration::from_secs(4);
/// What a member answers that is drained now.
const BEGINS: &[u8] = &[];
/// What it answers if no other member serves clients.
const IS_NEEDED: &[u8] = &[1];

/// Has the member drain itself, which it begins after its answer.
///
/// # Errors
/// A refusal: no other member serves clients, or this one does not answer.
pub(crate) async fn drain_member(
    context: &GatewayContext,
    session: SessionId,
    node: NodeId,
    patience: Duration,
) -> Result<Answer, Answer> {
    let begins = if node == context.replication.member().id {
        begin(context).await
    } else {
        let calls = context.replication.calls();
        let asked = async {
            let _place = calls.place(node, CallPurpose::Drain, session.0).await;
            calls.call(node, CallPurpose::Drain, &[], patience / 2).await
        };
        let answer = tokio::time::timeout(patience / 2, asked).await;
        match answer.unwrap_or(Err(PeerFault::Deadline)) {
            Ok(answer) => answer == BEGINS,
            Err(fault) => {
                return Err(refused(ErrorCode::MemberUnreachable, &fault.to_string(), None));
            }
        }
    };
    match begins {
        true => Ok(Answer::Configured),
        false => {
            let text = "no other member serves clients, or the others are being drained";
            Err(refused(ErrorCode::MemberNeeded, text, None))
        }
    }
}

/// Lets the other members have this node drained.
pub(crate) fn serve_members(context: &Arc<GatewayContext>) {
    // The context holds what holds this.
    let gateway = Arc::downgrade(context);
    context.replication.calls().handle(CallPurpose::Drain, move |_| {
        let gateway = gateway.clone();
        async move {
            let context = gateway.upgrade()?;
            let answer = if begin(&context).await { BEGINS } else { IS_NEEDED };
            Some(Bytes::from_static(answer))
        }
    });
}

/// Has this node drained, unless no other member serves clients.
async fn begin(context: &GatewayContext) -> bool {
    // Before it asks the others: of members that are drained at the same moment, at least the last one to plan it sees the
    // plans of the others.
    let plan = context.replication.plan_drain();
    let status = context.replication.status(REPORTS_PATIENCE).await;
    let own = context.replication.member().id;
    let serves = |node: &NodeStatus| {
        node.report.as_ref().is_some_and(|report| report.state == NodeState::Ready)
    };
    let others_serve = status.nodes.iter().any(|node| node.id != own && serves(node));
    if others_serve {
        context.shutdown.drain.send_replace(Some(plan));
    }
    others_serve
}
