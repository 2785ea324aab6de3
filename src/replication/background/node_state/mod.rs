//! The node's state, derived from its parts, and the admission of peers.

mod gate_opening;
mod peer_admission;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::{broadcast, watch};

use crate::background::cluster_duties::{Progress, change_waits_for};
use crate::background::lag::Lag;
use crate::background::waiting::Waiting;
use crate::consensus::pace::Pace;
use crate::consensus::vote_gate::VoteGate;
use crate::core::Core;
use crate::log_state::pending::AdmissionState;
use crate::members::log_ends::LogEnds;
use crate::peer::MeshEvent;
use crate::repair::divergence::Comparison;
use crate::status::{NodeState, Quorum};
use peer_admission::{Notice, RejectedByPeer, is_of_others};
use quorate_domain::node::members::MemberRole;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{Exit, ExitCode, StopSignal, Supervisor};
use quorate_runtime::telemetry::event;

/// Interval at which the parts are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A node that another cluster has rejected, that has met no member of its cluster and has not
/// been quorate, exits after this time.
const WRONG_CLUSTER_PATIENCE: Duration = Duration::from_secs(3);

/// The most that one interval between two checks adds to the node's lag. A process that was paused, or got no processor,
/// has had no chance to apply anything.
const LAG_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// A node that applies nothing for this long while it catches up logs it.
const STUCK_AFTER: Duration = Duration::from_secs(2);

/// How long a leader with a full disk, or with a diverged state, waits for its successor; and the
/// pause before it tries again.
const TRANSFER_PATIENCE: Duration = Duration::from_secs(1);
const TRANSFER_RETRY: Duration = Duration::from_secs(5);

/// How long a node whose state diverged leaves an election to the others.
const LEADERLESS_PATIENCE: Duration = Duration::from_secs(2);

/// Time limit for a dismissed node to apply the entries that it knows to be committed: its removal may be among them.
const APPLY_PATIENCE: Duration = Duration::from_secs(1);

/// The task.
#[derive(Debug)]
pub(crate) struct NodeStateWatch {
    pub(crate) core: Arc<Core>,
    pub(crate) gate: VoteGate,
    pub(crate) pace: Pace,
    pub(crate) log_ends: LogEnds,
    pub(crate) supervisor: Supervisor,
    pub(crate) waiting: Waiting,
    pub(crate) clock: Clock,
    /// The settings have a `cluster.dead_member_timeout`.
    pub(crate) removes_silent_members: bool,
    /// When this node learnt that it is no member any more.
    pub(crate) removed_at: OnceLock<tokio::time::Instant>,
}

/// The newest entry that a catching-up node has applied, and since when.
#[derive(Debug, Clone, Copy)]
struct Advance {
    applied: u64,
    since: tokio::time::Instant,
}

/// Inputs of the node's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Facts {
    quorum: Quorum,
    /// Its own start is applied, and it is not far behind.
    caught_up: bool,
    diverged: bool,
    drained: bool,
    log: LogFact,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogFact {
    Writable,
    Full,
    Poisoned,
}

/// The table of states: the first row that applies.
fn state_of(facts: Facts) -> NodeState {
    match facts {
        Facts { log: LogFact::Poisoned, .. } => NodeState::Poisoned,
        Facts { diverged: true, .. } => NodeState::Quarantined,
        // Before the quorum: a node that cannot store a vote loses the quorum for this reason.
        Facts { log: LogFact::Full, .. } => NodeState::ReadOnly,
        Facts { quorum: Quorum::Lost, .. } => NodeState::Inquorate,
        Facts { quorum: Quorum::NotYet, .. } => NodeState::Joining,
        Facts { drained: true, .. } => NodeState::Drained,
        Facts { caught_up: false, .. } => NodeState::CatchingUp,
        Facts { .. } => NodeState::Ready,
    }
}

/// Whether commands are accepted in this state.
fn admission_of(facts: Facts) -> AdmissionState {
    match state_of(facts) {
        NodeState::Poisoned => AdmissionState::Stopped,
        NodeState::Quarantined => AdmissionState::Quarantined,
        // What cannot be flushed must not be proposed.
        NodeState::ReadOnly => AdmissionState::DiskFull,
        NodeState::Inquorate => AdmissionState::Inquorate,
        _ => AdmissionState::Open,
    }
}

impl NodeStateWatch {
    /// Runs until `stop`.
    pub(crate) async fn run(self, comparison: Comparison, mut stop: StopSignal) {
        let mut divergence = comparison.diverged.subscribe();
        let obstacle = comparison.resync.obstacle.subscribe();
        // An earlier run may have found the state to be wrong.
        let mut diverged = *divergence.borrow();
        let mut leaderless = None;
        self.supervisor.spawn("comparison", comparison.run(stop.clone()));
        let gate = self.open_gate();
        let mut gate = std::pin::pin!(gate);
        let mut gate_done = false;
        let mut events = self.core.peers.mesh().events();
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let started = self.clock.now();
        let mut rejected_by_peer = None;
        let mut handed_over = None;
        let mut advance = Advance { applied: 0, since: started };
        let mut notice = Notice { at: started, leads: false };
        let (mut lag, mut lag_measured) = (Lag::zero(), started);
        self.admit_all();
        loop {
            tokio::select! {
                () = stop.stopped() => return self.send_log_ends(),
                _ = tick.tick() => {
                    self.share_log_ends(&mut notice, false);
                    self.measure_lag(&mut lag, &mut lag_measured);
                    self.check(diverged);
                    let waits_for = match self.core.current_state() {
                        NodeState::Quarantined => Some(resync_waits_for(&obstacle)),
                        _ => self.waits_for(&mut advance),
                    };
                    self.waiting.set(self.clock, waits_for);
                    self.waiting.set_damage(self.damage_obstacle());
                    self.elect_if_leaderless(diverged, &mut leaderless);
                    self.transfer_leadership_if_unfit(&mut handed_over);
                    let waited = self.clock.since(started) >= WRONG_CLUSTER_PATIENCE;
                    if waited && self.is_in_wrong_cluster(rejected_by_peer) {
                        self.supervisor.request_exit(Exit {
                            code: ExitCode::WRONG_CLUSTER,
                            reason: "this node and its peers belong to different clusters".to_owned(),
                        });
                        rejected_by_peer = None;
                    }
                }
                changed = divergence.changed() => {
                    // The comparison has the same stop signal, and may end first.
                    if changed.is_err() {
                        return self.send_log_ends();
                    }
                    diverged = *divergence.borrow_and_update();
                    self.check(diverged);
                    // Its snapshots and answers are wrong; its log and its vote are not. So it
                    // votes, and does not lead.
                    self.core.raft.runtime_config().elect(!diverged && !self.gate.is_closed());
                    handed_over = None;
                    self.transfer_leadership_if_unfit(&mut handed_over);
                }
                () = &mut gate, if !gate_done => gate_done = true,
                event = events.recv() => self.on_mesh_event(event, &mut rejected_by_peer, &mut notice),
            }
        }
    }

    fn on_mesh_event(
        &self,
        event: Result<MeshEvent, broadcast::error::RecvError>,
        rejected_by_peer: &mut Option<RejectedByPeer>,
        notice: &mut Notice,
    ) {
        match event {
            event if self.is_dismissed(&event) => {}
            Ok(MeshEvent::Connected { hello, .. } | MeshEvent::HelloChanged { hello, .. }) => {
                self.admit(&hello);
                self.on_peer_connected(&hello);
            }
            Ok(MeshEvent::Refused { remote, refusal, by_us: false, .. })
                if is_of_others(refusal) =>
            {
                self.on_rejected(Some(remote), rejected_by_peer);
            }
            Ok(MeshEvent::Disconnected { peer, refusal: Some(refusal) })
                if is_of_others(refusal) =>
            {
                let peers = self.core.peers.mesh().peers();
                let remote = peers.get(&peer).map(|info| info.remote);
                self.on_rejected(remote, rejected_by_peer);
            }
            Ok(MeshEvent::Disconnected { peer, .. }) => {
                self.share_log_ends(notice, true);
                self.on_peer_disconnected(&peer);
            }
            Err(broadcast::error::RecvError::Lagged(_)) => self.admit_all(),
            Ok(_) | Err(broadcast::error::RecvError::Closed) => {}
        }
    }

    /// Updates whether this node is far behind. Time without a quorum counts, because the others may have had one.
    fn measure_lag(&self, lag: &mut Lag, measured: &mut tokio::time::Instant) {
        let interval = self.clock.since(std::mem::replace(measured, self.clock.now()));
        let quorum = *self.core.quorum.subscribe().borrow();
        let committed = self.core.raft.metrics().borrow_watched().cluster_committed;
        let committed = match (quorum, committed) {
            (Quorum::Quorate, Some(id)) => Some(id.index()),
            (Quorum::Lost, _) => None,
            // The node is starting, or a new leader has not committed anything yet.
            (Quorum::NotYet | Quorum::Quorate, _) => return,
        };
        let applied = self.core.log_state.journal.applied_now();
        lag.observe(interval.min(LAG_INTERVAL_MAX), committed, applied);
        self.core.is_far_behind.store(lag.is_far_behind(), Ordering::Relaxed);
    }

    fn has_started(&self) -> bool {
        matches!(*self.core.progress.borrow(), Progress::Started { .. })
    }

    fn check(&self, diverged: bool) {
        // From here on the task that stops the node sets state and admission.
        if matches!(self.core.current_state(), NodeState::Draining | NodeState::Stopped) {
            return;
        }
        if let Err(fault) = &self.core.raft.metrics().borrow_watched().running_state {
            // A poisoned log or a panic in apply has already requested the exit, with a better
            // reason; the first request counts.
            self.supervisor.request_exit(Exit {
                code: ExitCode::POISONED,
                reason: format!("consensus has stopped: {fault}"),
            });
        }
        self.follow_members();
        let lineage = self.core.lineage();
        self.core.lineage_seen.send_if_modified(|seen| std::mem::replace(seen, lineage) != lineage);
        let log = match self.core.log_state.log.poisoned() {
            Some(_) => LogFact::Poisoned,
            None if self.core.health.lacks().is_some() => LogFact::Full,
            None => LogFact::Writable,
        };
        let caught_up = self.has_started() && !self.core.is_far_behind.load(Ordering::Relaxed);
        let quorum = *self.core.quorum.subscribe().borrow();
        let drained = self.core.is_drained.load(Ordering::Relaxed);
        let facts = Facts { quorum, caught_up, diverged, drained, log };
        self.core.log_state.pending.set_admission_state(admission_of(facts));
        let next = state_of(facts);
        self.core.state.send_if_modified(|state| {
            if *state == next || matches!(*state, NodeState::Draining | NodeState::Stopped) {
                return false;
            }
            tracing::info!(
                event = event::STATE_CHANGED,
                from = state.as_str(),
                to = next.as_str(),
                "node state"
            );
            *state = next;
            true
        });
    }

    /// Takes over the members that have been applied; stops the node if it is none any more.
    fn follow_members(&self) {
        let peers = &self.core.peers;
        let members = self.core.log_state.state.view().configuration().members().clone();
        peers.roster_view().follow(&members, self.is_up_to_date());
        if peers.roster_view().has_news() {
            self.log_ends.keep_only(&peers.roster());
            self.admit_all();
        }
        if peers.roster().name(self.core.member.id).is_none() || self.removed_at.get().is_some() {
            self.leave();
        }
    }

    fn is_up_to_date(&self) -> bool {
        matches!(self.core.current_state(), NodeState::Ready | NodeState::Drained)
    }

    /// Ends this run: the cluster continues without this node. Where silent members are removed, it joins again if it
    /// has missed its removal, or if no operator asked for it: a node that was paused finds the start of its removal in
    /// its socket's buffer.
    fn leave(&self) {
        let since = *self.removed_at.get_or_init(|| self.clock.now());
        let committed = self.core.raft.metrics().borrow_watched().local_committed;
        let state = self.core.log_state.state.lock();
        let is_applying = committed.is_some_and(|id| id.index() > state.machine.applied());
        if self.removes_silent_members && is_applying && self.clock.since(since) < APPLY_PATIENCE {
            return;
        }
        let id = self.core.member.id;
        let own = state.machine.configuration().members().get(id);
        let was_away = own.is_some_and(|own| own.role != MemberRole::Leaving)
            || state.removed_unasked.contains(&id);
        drop(state);
        let (code, reason) = if was_away && self.removes_silent_members {
            (ExitCode::REMOVED, "this node was removed from the cluster while it was unreachable")
        } else {
            (
                ExitCode::DONE,
                "this node was removed from the cluster; if you start it again, it joins as a new member",
            )
        };
        self.supervisor.request_exit(Exit { code, reason: reason.to_owned() });
    }

    /// What has to happen before this node is ready, if it is not.
    fn waits_for(&self, advance: &mut Advance) -> Option<String> {
        if !self.has_started()
            && let Some(members) = change_waits_for(&self.core.peers)
        {
            return Some(members);
        }
        match self.core.current_state() {
            NodeState::Joining | NodeState::Inquorate => {
                let obstacle = self.damage_obstacle().or_else(|| self.pace.obstacle());
                Some(self.core.peers.quorum_missing(self.core.followed(), obstacle))
            }
            NodeState::CatchingUp => {
                if let Some(level) = self.core.awaited_level() {
                    return Some(level);
                }
                let applied = self.core.log_state.state.view().applied();
                if applied != advance.applied {
                    *advance = Advance { applied, since: self.clock.now() };
                }
                let leader = self.core.leader();
                let source = leader.map_or_else(|| "a leader".to_owned(), |name| name.to_string());
                Some(if self.clock.since(advance.since) >= STUCK_AFTER {
                    format!("{source} has sent nothing that could be applied after entry {applied}")
                } else if self.has_started() {
                    format!("the log from {source}, which this node is far behind")
                } else {
                    format!("the log from {source}, up to this node's own start")
                })
            }
            _ => None,
        }
    }

    /// Transfers leadership if this node's disk is full, its state is wrong, or it is drained. Repeated every
    /// [`TRANSFER_RETRY`], since the successor may have the same problem; logged once.
    fn transfer_leadership_if_unfit(&self, last: &mut Option<tokio::time::Instant>) {
        let reason = match self.core.current_state() {
            NodeState::ReadOnly => "the disk is full",
            NodeState::Quarantined => "the state differs from that of a majority",
            NodeState::Drained => "the node is drained",
            _ => {
                *last = None;
                return;
            }
        };
        let is_time = last.is_none_or(|last| self.clock.since(last) >= TRANSFER_RETRY);
        // A single node has no successor.
        if is_time && self.voters() > 1 && self.core.is_leader() {
            if last.replace(self.clock.now()).is_none() {
                tracing::warn!(
                    event = event::HANDED_OVER,
                    reason,
                    "leadership is being transferred"
                );
            }
            let core = Arc::clone(&self.core);
            self.supervisor.spawn("hand over", async move {
                // Whether another node leads shows at the next check.
                let _moved = core.transfer_leadership(TRANSFER_PATIENCE).await;
            });
        }
    }

    /// A node whose state diverged does not lead as long as another member can. If none does, its
    /// log may be the only one with everything that was acknowledged: it is elected and then
    /// transfers leadership.
    fn elect_if_leaderless(&self, diverged: bool, leaderless: &mut Option<tokio::time::Instant>) {
        if !diverged || self.core.leader().is_some() {
            if leaderless.take().is_some() {
                self.core.raft.runtime_config().elect(!diverged && !self.gate.is_closed());
            }
            return;
        }
        let since = *leaderless.get_or_insert_with(|| self.clock.now());
        if self.clock.since(since) >= LEADERLESS_PATIENCE {
            self.core.raft.runtime_config().elect(!self.gate.is_closed());
        }
    }
}

/// What would end the quarantine.
fn resync_waits_for(obstacle: &watch::Receiver<Option<String>>) -> String {
    let obstacle = obstacle.borrow();
    obstacle
        .clone()
        .unwrap_or_else(|| "a correct state, made from another member's snapshot".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_and_admission_by_table() {
        use NodeState::{CatchingUp, Inquorate, Joining, Poisoned, Quarantined, ReadOnly, Ready};
        let base = Facts {
            quorum: Quorum::Quorate,
            caught_up: true,
            diverged: false,
            drained: false,
            log: LogFact::Writable,
        };
        for (facts, state, admission_state) in [
            (base, Ready, AdmissionState::Open),
            (Facts { caught_up: false, ..base }, CatchingUp, AdmissionState::Open),
            (
                Facts { caught_up: false, drained: true, ..base },
                NodeState::Drained,
                AdmissionState::Open,
            ),
            (Facts { drained: true, ..base }, NodeState::Drained, AdmissionState::Open),
            (
                Facts { quorum: Quorum::NotYet, caught_up: false, ..base },
                Joining,
                AdmissionState::Open,
            ),
            (Facts { quorum: Quorum::Lost, ..base }, Inquorate, AdmissionState::Inquorate),
            (Facts { diverged: true, ..base }, Quarantined, AdmissionState::Quarantined),
            (
                Facts { log: LogFact::Poisoned, diverged: true, ..base },
                Poisoned,
                AdmissionState::Stopped,
            ),
            (Facts { log: LogFact::Full, ..base }, ReadOnly, AdmissionState::DiskFull),
            (
                Facts { log: LogFact::Full, quorum: Quorum::Lost, ..base },
                ReadOnly,
                AdmissionState::DiskFull,
            ),
        ] {
            assert_eq!(
                (state_of(facts), admission_of(facts)),
                (state, admission_state),
                "{facts:?}"
            );
        }
    }
}
