//! The wait for the former connection of a client identifier, before another connection takes its session over.
//!
//! The former connection may have a goodbye or acknowledgements that the log does not have yet. A takeover at that time would
//! publish a cancelled will, or repeat messages. So the host is asked to *settle* the connection: to handle the packets that have
//! arrived, and to answer when the log has their effects. Only a host that has failed is not awaited.
//!
//! ```text
//! request = session u64
//! answer  = entry u64, which the host has applied; empty from a release that answers before the connection has settled
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::time::{Instant, sleep, timeout_at};

use crate::context::GatewayContext;
use crate::session::refusal::OpenRefused;
use crate::session::resume::wait_for;
use quorate_domain::id::SessionId;
use quorate_domain::session::record::Session;
use quorate_protocol::ErrorCode;
use quorate_replication::CallPurpose;

/// The shortest wait for a connection that stays open. It slows down two clients with one identifier.
const HANDOVER_MIN: Duration = Duration::from_millis(500);
/// The time for packets that the client has sent before its new connection, but which are still in the network.
const ARRIVAL_TIME: Duration = Duration::from_millis(250);
/// The pause between two checks whether the former connection has ended. It doubles, because a whole fleet waits here until
/// its node is known to have failed.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(640);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Waits until the connection of a session has ended or settled, and this node has applied the effects. Returns true if its
/// host has settled it, so that it may still be open.
///
/// # Errors
/// [`OpenRefused`]: the host is alive, and has not settled the connection before the deadline.
pub(super) async fn await_former(
    context: &Arc<GatewayContext>,
    former: &Session,
    deadline: Instant,
) -> Result<bool, OpenRefused> {
    let is_connected = || {
        let view = context.replication.shared_view();
        view.session(former.id()).is_some_and(|it| it.detached_at_ms().is_none())
    };
    let ended = async {
        let mut pause = POLL_INTERVAL_MIN;
        while is_connected() {
            sleep(pause).await;
            pause = (2 * pause).min(POLL_INTERVAL_MAX);
        }
    };
    let settled = async {
        if !context.replication.is_up(former.host(), former.incarnation()) {
            return Ok(false);
        }
        let earliest = context.clock.now() + HANDOVER_MIN;
        sleep(ARRIVAL_TIME).await;
        let entry = ask_host(context, former, deadline).await;
        tokio::time::sleep_until(earliest).await;
        wait_for(context, entry, deadline).await?;
        Ok(context.replication.is_up(former.host(), former.incarnation()))
    };
    let late = || {
        let text = "the former connection of the client identifier has not been handed over yet";
        Err(OpenRefused::passing(ErrorCode::NotReady, text, 0))
    };
    tokio::select! {
        biased;
        () = ended => Ok(false),
        settled = timeout_at(deadline, settled) => settled.unwrap_or_else(|_| late()),
        () = context.replication.exited(former.host()) => Ok(false),
    }
}

/// The entry up to which the log has the effects of the settled connection; 0 if the host cannot tell.
async fn ask_host(context: &GatewayContext, former: &Session, deadline: Instant) -> u64 {
    let replication = &context.replication;
    let session = former.id();
    let host = former.host();
    if host == replication.member().id {
        return settle(context, session).await;
    }
    let calls = replication.calls();
    let _place = calls.place(host, CallPurpose::Receipts, session.0).await;
    while replication.is_up(host, former.incarnation()) {
        let patience = deadline.saturating_duration_since(context.clock.now());
        match calls.call(host, CallPurpose::Receipts, &session.0.to_le_bytes(), patience).await {
            Ok(mut answer) => return answer.try_get_u64_le().unwrap_or(0),
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
    0
}

async fn settle(context: &GatewayContext, session: SessionId) -> u64 {
    context.registry.settle(session).await;
    context.replication.shared_view().applied()
}

/// Lets the other members have a connection of this node settled.
pub fn serve_members(context: &Arc<GatewayContext>) {
    let gateway = Arc::downgrade(context);
    context.replication.calls().handle(CallPurpose::Receipts, move |mut request: Bytes| {
        let context = gateway.upgrade();
        async move {
            let session = SessionId(request.try_get_u64_le().ok()?);
            let Some(context) = context else { return Some(Bytes::new()) };
            Some(Bytes::copy_from_slice(&settle(&context, session).await.to_le_bytes()))
        }
    });
}
