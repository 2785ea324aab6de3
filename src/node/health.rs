//! Results of the health probes, and what a starting node is waiting for.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_gateway::Gateway;
use quorate_replication::{DiskTrouble, NodeState, Replication, Waiting};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;
use quorate_runtime::telemetry::health::{Health, Verdict};
use quorate_transport::Endpoint;
use quorate_transport::tls::Identity;

/// Interval at which health is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes what a starting node is waiting for.
pub(super) async fn publish_waiting(
    health: &Health,
    waiting: &Waiting,
    clock: Clock,
) -> std::convert::Infallible {
    loop {
        health.set(clock.now(), |facts| facts.ready = not_ready(facts.state, waiting, clock));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Publishes that a starting node waits for its local log.
pub(super) async fn publish_local_log_opening(
    health: &Health,
    clock: Clock,
) -> std::convert::Infallible {
    let reason = "starting: the local log is read, or waits for space on its disk (Q-104)";
    loop {
        health.set(clock.now(), |facts| facts.ready = Verdict::no(reason));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn not_ready(state: &str, waiting: &Waiting, clock: Clock) -> Verdict {
    match waiting.now(clock) {
        Some((reason, seconds)) => Verdict::No {
            reason: format!("{state}: {reason}"),
            since: clock.now().checked_sub(Duration::from_secs(seconds)),
        },
        None => Verdict::no(state),
    }
}

/// Why clients cannot connect although the node is ready, if so.
pub(super) fn why_clients_are_kept_out(
    identity: Identity,
    endpoint: Arc<OnceLock<Endpoint>>,
    gateway: Arc<OnceLock<Gateway>>,
    clock: Clock,
) -> impl Fn() -> Option<String> + Send + Sync + 'static {
    move || {
        if identity.ends_at_ms().is_some_and(|end| clock.wall_ms() >= end) {
            return Some("the certificate has expired".to_owned());
        }
        if gateway.get().is_some_and(|it| it.context().shutdown.is_leaving()) {
            return Some("the node is handing its clients over".to_owned());
        }
        let fault = endpoint.get()?.receive_fault()?;
        Some(format!("the client port cannot receive packets: {}", fault.error))
    }
}

/// Keeps the results of health probes up to date.
pub(super) fn spawn_health(
    supervisor: &Supervisor,
    replication: &Replication,
    health: Health,
    waiting: Waiting,
    kept_out: impl Fn() -> Option<String> + Send + Sync + 'static,
    clock: Clock,
) {
    let replication = replication.clone();
    supervisor.spawn_until_stop("health", async move {
        let mut stalled = false;
        loop {
            replication.publish_figures();
            let trouble = replication.disk_trouble();
            let of_local_log = replication.local_disk_trouble();
            log_stall(trouble.or(of_local_log), &mut stalled);
            let state = *replication.state().borrow();
            let stop_obstacle = replication.stop_obstacle();
            let kept_out = kept_out();
            health.set(clock.now(), |facts| {
                facts.state = replication.reported_state().as_str();
                facts.live = match state {
                    NodeState::Poisoned => Verdict::no("a flush failed"),
                    _ => Verdict::Yes,
                };
                facts.ready = match state {
                    NodeState::Joining
                    | NodeState::CatchingUp
                    | NodeState::Inquorate
                    | NodeState::Quarantined => not_ready(state.as_str(), &waiting, clock),
                    _ => readiness(
                        state,
                        trouble,
                        kept_out.or_else(|| local_log_fails(of_local_log)),
                    ),
                };
                facts.safe_to_stop = stop_obstacle.map_or(Verdict::Yes, Verdict::no);
            });
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
}

/// Whether clients are served, and the reason if not.
fn readiness(state: NodeState, trouble: Option<DiskTrouble>, kept_out: Option<String>) -> Verdict {
    match (state, trouble) {
        (NodeState::Ready | NodeState::ReadOnly, Some(trouble)) => Verdict::no(trouble.to_string()),
        (NodeState::Ready, None) => kept_out.map_or(Verdict::Yes, Verdict::no),
        (other, _) => Verdict::no(other.as_str()),
    }
}

/// Why topics that are not replicated cannot be updated, if so.
fn local_log_fails(trouble: Option<DiskTrouble>) -> Option<String> {
    trouble.map(|trouble| format!("the local log: {trouble}"))
}

/// Logs once that a flush is stalled, and once that it has returned.
fn log_stall(trouble: Option<DiskTrouble>, logged: &mut bool) {
    let stalled = trouble == Some(DiskTrouble::Stalled);
    if std::mem::replace(logged, stalled) == stalled {
        return;
    }
    match trouble {
        Some(trouble) if stalled => {
            tracing::warn!(event = event::FLUSH_STALLED, "{trouble}");
        }
        _ => tracing::info!(event = event::FLUSH_RETURNED, "the disk is responding again"),
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::Lack;

    use super::*;

    #[test]
    fn a_node_is_not_ready_while_its_disk_does_not_answer() {
        let stalled = DiskTrouble::Stalled;
        let lacking = DiskTrouble::Lacking { lack: Lack::Descriptors };
        for (state, trouble, expected) in [
            (NodeState::Ready, None, "yes"),
            (
                NodeState::Ready,
                Some(stalled),
                "no: the disk does not answer: a flush does not return",
            ),
            (NodeState::Inquorate, Some(stalled), "no: inquorate"),
            (NodeState::ReadOnly, Some(DiskTrouble::Full), "no: read-only: the disk is full"),
            (
                NodeState::ReadOnly,
                Some(lacking),
                "no: read-only: no file descriptors are left (see `ulimit -n`)",
            ),
            (NodeState::ReadOnly, None, "no: read-only"),
        ] {
            assert_eq!(readiness(state, trouble, None).to_string(), expected);
        }
        let ended =
            readiness(NodeState::Ready, None, Some("the certificate has expired".to_owned()));
        assert_eq!(ended.to_string(), "no: the certificate has expired");
    }
}
