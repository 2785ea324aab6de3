//! The task per log and worker that reads the journal for the live sessions of that worker.
//!
//! The first worker's task also passes the changes of sessions and rights on to the registry, so it reads every block.
//! While it has no live session, only the milestones of the journal wake it. The others pause while they have none.

use std::sync::Arc;

use super::Changes;
use crate::context::GatewayContext;
use crate::log::Log;
use quorate_domain::id::Position;
use quorate_replication::log_state::Read;
use quorate_runtime::supervisor::StopSignal;

/// Blocks fanned out before other tasks of the thread run.
const BLOCKS_PER_TURN: usize = 64;

/// Runs until `stop`.
pub(crate) async fn run(
    context: Arc<GatewayContext>,
    log: Log,
    worker: usize,
    mut stop: StopSignal,
) {
    let delivery = context.delivery(log);
    let (fanout, journal) = (delivery.fanout_of(worker), delivery.journal());
    let (mut applied, mut milestones) = (journal.applied(), journal.milestones());
    let is_first = worker == 0;
    loop {
        let is_waking = fanout.lock().wake_queue.wake_round(|| context.uptime.now_us());
        if !is_first && !is_waking && fanout.lock().pause_if_empty() {
            tokio::select! {
                () = stop.stopped() => return,
                () = fanout.resumed() => continue,
            }
        }
        milestones.mark_unchanged();
        let newest = *applied.borrow_and_update();
        let fanned = {
            let mut fanout = fanout.lock();
            fanout.reduced_ring_bytes = journal.reduced_capacity();
            fanout.fanned()
        };
        match journal.after(Position::end_of_entry(fanned), BLOCKS_PER_TURN) {
            Read::Blocks(blocks) => {
                for block in blocks {
                    let changes = fanout.lock().fan_out(&block, context.uptime.now_us());
                    // The local log only counts the requests of sessions.
                    if log == Log::Cluster && is_first {
                        pass_on(&context, changes);
                    }
                }
                // Event sources that were woken run before the next blocks.
                tokio::task::yield_now().await;
            }
            Read::CaughtUp => {
                let is_empty = {
                    let mut fanout = fanout.lock();
                    fanout.pass(newest);
                    fanout.live() == 0
                };
                if is_waking {
                    tokio::task::yield_now().await;
                    continue;
                }
                let news = if is_empty { &mut milestones } else { &mut applied };
                tokio::select! {
                    () = stop.stopped() => return,
                    () = fanout.resumed(), if is_empty => {}
                    changed = news.changed() => if changed.is_err() { return },
                }
            }
            Read::Gone { oldest } => {
                fanout.lock().skip_to(oldest);
                if log == Log::Cluster && is_first {
                    // Changes of sessions were missed with the events: the state has their result.
                    context.registry.compare_all(|| context.replication.view());
                }
            }
        }
    }
}

fn pass_on(context: &GatewayContext, changes: Changes) {
    for session in changes.sessions {
        context.registry.changed(&session, || context.replication.view());
    }
    for session in changes.locked {
        context.registry.locked(session);
    }
    for session in changes.selected {
        context.registry.selected(session);
    }
    if changes.configuration {
        context.registry.all_may_have_changed();
    }
}
