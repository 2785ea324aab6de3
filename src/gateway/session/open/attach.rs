//! Builds the session of a connection, once the log has given the session to this node.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use super::{Claimed, ClientAddress, Front, Opened, has_feature};
use crate::context::heartbeats::{HeartbeatTimer, Heartbeats};
use crate::context::{GatewayContext, HEARTBEAT, HEARTBEAT_MAX, HEARTBEAT_MIN, READS_MAX};
use crate::delivery::item::Encoding;
use crate::delivery::subscriber::{StartMode, Subscriber};
use crate::log::Log;
use crate::session::inbox::Inbox;
use crate::session::local_log::{AttachedLocally, SessionCommands};
use crate::session::refusal::OpenRefused;
use crate::session::service::{Attached, Events, Session};
use quorate_domain::id::SessionId;
use quorate_domain::limits::VALUE_BYTES_MAX;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::{
    CALLS, CONTINUES, Hello, IDLE_HEARTBEATS, SessionLimits, Verdict, Welcome,
};
use quorate_runtime::clock::milliseconds;

/// Makes the claimed session this connection's.
pub(super) fn attach(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    hello: &Hello,
    front: Front,
    local: Option<AttachedLocally>,
    claimed: Claimed,
) -> Result<Opened, OpenRefused> {
    let Claimed { session, epoch, secret, start, mut verdict, lineage, selected_by_others, slot } =
        claimed;
    let taken_over = || OpenRefused::new(ErrorCode::TakenOver, "the session has moved on");
    let registration = context.registry.register(session, epoch).ok_or_else(taken_over)?;
    if has_feature(hello, CALLS) {
        registration.take_calls();
    }
    let view = context.replication.shared_view();
    let record = view.session(session).filter(|record| record.epoch() == epoch);
    let record = record.ok_or_else(taken_over)?;
    // The connection is notified only of a detachment after its registration.
    if record.detached_at_ms().is_some() {
        let text = "the session was detached while it was claimed";
        return Err(OpenRefused::new(ErrorCode::NotReady, text));
    }
    let (proposer, answers) = context.replication.attach(session, epoch, view.authority(record));
    proposer.set_principal(record.principal());
    let events =
        Events { selected_by_others, ..events(context, session, start, hello, front.encoding) };
    if let Verdict::Reset { position, .. } = &mut verdict {
        *position = events.subscriber.outbox().lock().cursor();
    }
    registration.set_outbox(events.subscriber.outbox());
    let last_request = record.answered().last();
    let heartbeat = HeartbeatTimer::new(Arc::clone(&events.heartbeats), context.uptime.started());
    let member = context.replication.member();
    let welcome = Welcome {
        session,
        epoch,
        secret: secret.reveal(),
        last_request,
        lineage,
        cluster: member.cluster,
        node: member.name.to_string(),
        nodes: context.node_addresses(),
        limits: SessionLimits {
            in_flight_max: context.limits.configured.session_in_flight,
            reads_max: READS_MAX as u32,
            value_bytes_max: VALUE_BYTES_MAX as u32,
            payload_bytes_max: front.message_bytes_max as u32,
            reconnect_timeout_ms: record.reconnect_timeout_ms(),
            beat_ms: u32::try_from(milliseconds(events.heartbeats.interval())).unwrap_or(u32::MAX),
        },
        verdict,
        local: local.as_ref().map(|local| local.branches.clone()),
    };
    let (local, local_answers) = local.map(|local| (local.part, local.answers)).unzip();
    let (done, reads) = mpsc::channel(2 * READS_MAX);
    let commands = SessionCommands::new(proposer, last_request);
    let attached =
        Attached { client: Arc::new(client.clone()), commands, local, done, events, slot };
    let session = Session::new(context, &view, record, attached);
    let inbox =
        Inbox::new(context, lineage, registration, answers, local_answers, reads, heartbeat);
    Ok(Opened { session, inbox, welcome })
}

/// The session's subscriptions to the cluster's log, as its client has asked for them.
fn events(
    context: &Arc<GatewayContext>,
    session: SessionId,
    start: StartMode,
    hello: &Hello,
    encoding: Encoding,
) -> Events {
    let past = match &start {
        StartMode::Past(start) => Some(start.clone()),
        _ => None,
    };
    let load = context.watch_load();
    Events {
        subscriber: Arc::new(
            Subscriber::new(context, Log::Cluster, session, start).encoded_as(encoding),
        ),
        past,
        continues: has_feature(hello, CONTINUES),
        have_begun: false,
        selected_by_others: 0,
        heartbeats: Arc::new(match hello.beat_ms {
            0 => Heartbeats::new(HEARTBEAT, has_feature(hello, IDLE_HEARTBEATS), load),
            wanted => {
                let wanted = Duration::from_millis(wanted.into());
                Heartbeats::new(wanted.clamp(HEARTBEAT_MIN, HEARTBEAT_MAX), false, load)
            }
        }),
        is_announced_idle: false,
        encoding,
    }
}
