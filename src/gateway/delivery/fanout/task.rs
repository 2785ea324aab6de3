//! The task per log and worker that reads the journal for the live sessions of that worker.
//!
//! The first worker's task also passes the changes of sessions and rights on to the registry, so it reads every block.
//! While it has no live session, only the milestones of the journal wake it. The others pause while they have none.

use std::sync::Arc;

use super::Changes;
use super::wake_queue::Rounds;
use crate::context::GatewayContext;
use crate::log::Log;
use quorate_domain::id::{Position, SessionId};
use quorate_replication::log_state::Read;
use quorate_runtime::supervisor::StopSignal;

/// Blocks fanned out before other tasks of the thread run.
const BLOCKS_PER_TURN: usize = 64;

/// Announces changes of the rules to the connections of this node, a few in each round, so that a large fleet does not delay
/// the writes of others. A connection that has a request meanwhile does not wait for its turn.
#[derive(Debug, Default)]
struct Announcements {
    rounds: Rounds<SessionId>,
    /// The count of changes when the present pass began.
    changes: u64,
}

impl Announcements {
    /// False if all connections know of all changes.
    fn announce_round(&mut self, context: &GatewayContext) -> bool {
        let registry = &context.registry;
        let changes = registry.changes_of_rules();
        if self.rounds.waiting.is_empty() && self.changes != changes {
            self.changes = changes;
            self.rounds.waiting = registry.connected();
        }
        self.rounds.run(|| context.uptime.now_us(), |session| registry.selected(session))
    }
}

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
    let mut announcements = (log == Log::Cluster && is_first).then(Announcements::default);
    loop {
        let is_announcing = announcements.as_mut().is_some_and(|it| it.announce_round(&context));
        let is_waking =
            fanout.lock().wake_queue.wake_round(|| context.uptime.now_us()) || is_announcing;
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
        context.registry.count_change_of_rules();
    }
}
