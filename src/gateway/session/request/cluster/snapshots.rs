//! Has members write a snapshot. The request changes no state and is not in the audit trail, so it needs no space in the
//! log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{OptionFuture, join, join_all};

use crate::context::GatewayContext;
use crate::session::request::reads::refused;
use quorate_domain::id::{NodeId, SessionId};
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::snapshots::{
    MemberSnapshot, SnapshotCall, SnapshotFailure, SnapshotSummary,
};
use quorate_replication::local::LocalLog;
use quorate_replication::log_state::RequestedSnapshot;
use quorate_replication::{CallPurpose, DiskTrouble, PeerFault};
use quorate_runtime::clock::milliseconds;

const NO_ANSWER: &str = "it gave no answer, so it may have stopped";

/// One entry for the member of this name, or for each member, by name.
///
/// # Errors
/// A refusal: there is no such member.
pub(in crate::session::request) async fn take(
    context: &GatewayContext,
    session: SessionId,
    node: Option<&str>,
    patience: Duration,
) -> Result<Answer, Answer> {
    let (mut members, entry): (Vec<(String, NodeId)>, u64) = {
        let view = context.replication.view();
        let members = view.configuration().members().iter();
        let members = members.map(|(id, member)| (member.name.clone(), id));
        (members.filter(|(name, _)| node.is_none_or(|node| node == name)).collect(), view.applied())
    };
    if let (Some(node), true) = (node, members.is_empty()) {
        return Err(refused(ErrorCode::NoSuchMember, &format!("no member {node}"), None));
    }
    members.sort_unstable();
    // The members' answers have to arrive before this node gives up, and its answer before the client does.
    let wait_ms = u32::try_from(milliseconds(patience.mul_f32(0.8))).unwrap_or(u32::MAX);
    let (call, patience) = (SnapshotCall { entry, wait_ms }, patience.mul_f32(0.9));
    let answers =
        members.into_iter().map(|(name, node)| ask(context, session, name, node, call, patience));
    Ok(Answer::Snapshots { nodes: join_all(answers).await })
}

async fn ask(
    context: &GatewayContext,
    session: SessionId,
    name: String,
    node: NodeId,
    call: SnapshotCall,
    patience: Duration,
) -> MemberSnapshot {
    if node == context.replication.member().id {
        return own(context, call).await;
    }
    let calls = context.replication.calls();
    let asked = async {
        let _place = calls.place(node, CallPurpose::Snapshot, session.0).await;
        calls.call(node, CallPurpose::Snapshot, &call.encode(), patience).await
    };
    let answer = tokio::time::timeout(patience, asked).await;
    let reason = match answer.unwrap_or(Err(PeerFault::Deadline)) {
        Ok(answer) => match MemberSnapshot::decode(&answer) {
            Ok(snapshot) => return snapshot,
            Err(error) => error.to_string(),
        },
        Err(PeerFault::Closed) => NO_ANSWER.to_owned(),
        Err(fault) => fault.to_string(),
    };
    failed(name, ErrorCode::MemberUnreachable, &reason)
}

/// Lets the other members request a snapshot of this node.
pub(crate) fn serve_members(context: &Arc<GatewayContext>) {
    // The context holds what holds this.
    let gateway = Arc::downgrade(context);
    context.replication.calls().handle(CallPurpose::Snapshot, move |question: Bytes| {
        let gateway = gateway.clone();
        async move {
            let call = SnapshotCall::decode(&question).ok()?;
            Some(own(&*gateway.upgrade()?, call).await.encode())
        }
    });
}

/// Has this node write a snapshot of each of its logs.
async fn own(context: &GatewayContext, call: SnapshotCall) -> MemberSnapshot {
    let replication = &context.replication;
    let node = replication.member().name.to_string();
    let local = OptionFuture::from(context.local().map(LocalLog::request_snapshot));
    let both = join(replication.request_snapshot(call.entry), local);
    let written = tokio::time::timeout(Duration::from_millis(call.wait_ms.into()), both);
    let written = tokio::select! {
        biased;
        () = replication.quarantined() => {
            return failed(node, ErrorCode::Quarantined, "its state is wrong and is being replaced");
        }
        written = written => written,
    };
    let trouble = replication.disk_trouble().or_else(|| replication.local_disk_trouble());
    match written {
        Ok((Some(snapshot), local)) => {
            let (snapshot, local) = (Some(summary(snapshot)), local.map(summary));
            MemberSnapshot { node, snapshot, local, failure: None }
        }
        Ok((None, _)) => failed(node, ErrorCode::Draining, "it is stopping"),
        Err(_) if trouble == Some(DiskTrouble::Full) => {
            failed(node, ErrorCode::DiskFull, "its disk is full")
        }
        Err(_) => failed(node, ErrorCode::Deadline, "the snapshot is not finished yet"),
    }
}

fn summary(snapshot: RequestedSnapshot) -> SnapshotSummary {
    let RequestedSnapshot { entry, bytes, is_new } = snapshot;
    SnapshotSummary { entry, bytes, is_new }
}

fn failed(node: String, code: ErrorCode, text: &str) -> MemberSnapshot {
    let failure = SnapshotFailure { code: code.number(), text: text.to_owned() };
    MemberSnapshot { node, failure: Some(failure), ..MemberSnapshot::default() }
}
