//! Finds orphaned sessions: the log assigns them to this node, but they have no connection here, because
//! the client disconnected between claim and welcome or the record of its end was lost. They are detached,
//! so that they expire. Also notes when the node loses its quorum, for the age of stale reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use crate::context::GatewayContext;
use crate::session::detach;
use quorate_domain::id::SessionId;
use quorate_runtime::supervisor::{StopSignal, offload};

/// Between two searches; a session without connection in both is an orphan. Longer than a handshake.
const PERIOD: Duration = Duration::from_secs(15);

/// Runs until `stop`.
pub(crate) async fn run(context: Arc<GatewayContext>, mut stop: StopSignal) {
    let mut before = BTreeSet::new();
    let mut quorum = context.replication.quorum();
    let mut search = tokio::time::interval(PERIOD);
    search.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.stopped() => return,
            changed = quorum.changed() => {
                let quorate = quorum.borrow_and_update().is_quorate();
                context.uptime.note_quorum(quorate);
                if changed.is_err() {
                    return;
                }
                continue;
            }
            _ = search.tick() => {}
        }
        // The search visits every session of the node, on the replication thread.
        let now = offload(|| unserved(&context));
        for (session, epoch) in now.intersection(&before) {
            detach::detach(&context, *session, *epoch);
        }
        before = now;
    }
}

/// Active sessions of this node without a connection, with their epochs.
fn unserved(context: &GatewayContext) -> BTreeSet<(SessionId, u32)> {
    let view = context.replication.view();
    let mine = view.sessions_hosted_by(context.replication.member().id);
    mine.filter(|session| !context.registry.has(session.id()))
        .map(|session| (session.id(), session.epoch()))
        .collect()
}
