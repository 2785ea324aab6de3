//! An operator who stops a voter that says it is safe to stop, and then tries to write.
//!
//! No answer can foresee the next fault, and each rests on reports that are some seconds old. So no fault begins or ends
//! during a trial, and the operator asks only after the nodes have been unchanged for longer than those reports are valid.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate::domain::command::{Command, SetCapacity};
use quorate::domain::id::NodeId;
use quorate::domain::node::members::MemberRole;
use quorate::replication::{NodeState, Replication};
use quorate::simulated_host::Host;
use tokio::time::Instant;

use super::World;
use super::faults::{Kind, TICK};
use super::machine::Machine;
use crate::history::{Happening, Trial, TrialEnd};

/// Longer than a voter's report is valid, and than a silent connection lasts.
const STEADY: Duration = Duration::from_secs(4);
/// Time limit for the nodes to become steady.
const STEADY_PATIENCE: Duration = Duration::from_secs(9);
/// Time limit for a write after the stop, which includes elections on slow disks.
const WRITE_PATIENCE: Duration = Duration::from_secs(20);
/// Time limit of one attempt to write, and the pause after it.
const ATTEMPT: Duration = Duration::from_secs(5);
const ATTEMPT_PAUSE: Duration = Duration::from_millis(100);
/// Faults that may make a stop unsafe for as long as they last.
const LASTING: [Kind; 7] = [
    Kind::Kill,
    Kind::Pause,
    Kind::Isolate,
    Kind::OneWay,
    Kind::Ring,
    Kind::SlowDisk,
    Kind::FullDisk,
];

/// What an earlier fault can still change about a serving node: a flush fails, a full disk is noticed, a removal continues.
#[derive(Debug, PartialEq, Eq)]
struct Condition {
    cannot_write: bool,
    members: Vec<(NodeId, MemberRole)>,
}

impl Condition {
    fn of(machine: &Machine) -> Option<Self> {
        let replication = machine.running().filter(|_| machine.ended().is_none())?.replication;
        let state = *replication.state().borrow();
        let view = replication.view();
        let members = view.configuration().members().iter().map(|(id, member)| (id, member.role));
        Some(Self {
            cannot_write: replication.disk_trouble().is_some()
                || matches!(state, NodeState::ReadOnly | NodeState::Quarantined),
            members: members.collect(),
        })
    }
}

impl World {
    /// Runs one trial and records it. `is_reckless` is a planted fault: every node counts as safe to stop.
    pub(crate) async fn try_stop(&mut self, is_reckless: bool) {
        // With all the faults of a storm, few stops would be safe.
        if self.random.below(3) > 0 {
            for later in std::mem::take(&mut self.faults.agenda).into_values() {
                self.later(Duration::ZERO, later);
            }
            self.end_due_faults().await;
        }
        if let Some(kind) = LASTING.get(self.random.below(LASTING.len() as u64 + 2) as usize) {
            self.strike(*kind).await;
        }
        // Under random loss, no time limit for a write is certain.
        self.network.set_conditions(self.plan.pace.links);
        self.recorder.happened(Happening::Fault { kind: "trial", text: "faults last".to_owned() });
        let is_steady = self.become_steady().await;
        let (at, situation) = (self.recorder.now(), self.situation());
        let has_faults = !self.faults.agenda.is_empty();
        let is_safe = |place: &usize| {
            let machine = &self.machines[*place];
            let running = machine.running().filter(|_| machine.host().is_some_and(Host::runs));
            self.plan.replica != Some(machine.node)
                && running.is_some_and(|it| is_reckless || it.replication.is_safe_to_stop())
        };
        let safe: Vec<usize> = (0..self.machines.len()).filter(is_safe).collect();
        let end = match safe.get(self.random.below(safe.len() as u64) as usize) {
            _ if !is_steady => TrialEnd::Unsteady,
            Some(place) => self.stop_and_write(*place).await,
            None => TrialEnd::NoneIsSafe,
        };
        let trial = Trial { at, has_faults, situation, end };
        self.recorder.write(|history| history.health.trials.push(trial));
    }

    fn conditions(&self) -> Vec<Option<Condition>> {
        self.machines.iter().map(Condition::of).collect()
    }

    /// Lets a tick pass in which no new fault begins, and none ends.
    async fn hold(&mut self) {
        self.sleep(TICK).await;
        self.observe();
        for place in 0..self.machines.len() {
            // The crash in a write that an earlier fault has prepared.
            if self.machines[place].is_on() && self.machines[place].disk.is_down() {
                self.power_cut(place);
                self.start_soon(place);
            }
        }
    }

    async fn become_steady(&mut self) -> bool {
        let (began, mut since, mut known) = (Instant::now(), Instant::now(), self.conditions());
        while since.elapsed() < STEADY && began.elapsed() < STEADY_PATIENCE {
            self.hold().await;
            let conditions = self.conditions();
            if conditions != known {
                (since, known) = (Instant::now(), conditions);
            }
        }
        // A node whose log is damaged does not know that yet.
        since.elapsed() >= STEADY && !self.machines.iter().any(|machine| machine.is_rotten)
    }

    async fn stop_and_write(&mut self, place: usize) -> TrialEnd {
        let (stopped, mut known) = (self.machines[place].node, self.conditions());
        known[place] = None;
        self.recorder.happened(Happening::Fault { kind: "trial", text: format!("stop {stopped}") });
        match self.random.below(3) {
            0 => self.kill(place),
            _ => self.stop(place).await,
        }
        let write_at =
            |machine: &Machine| Some(machine.host()?.attach(write(machine.running()?.replication)));
        let mut writes: FuturesUnordered<_> = self.machines.iter().filter_map(write_at).collect();
        let waiting = async {
            let began = Instant::now();
            while self.conditions() == known {
                if began.elapsed() >= WRITE_PATIENCE {
                    let (lasted, situation) = (began.elapsed(), self.situation());
                    return TrialEnd::Outage { stopped, lasted, situation };
                }
                self.hold().await;
            }
            TrialEnd::Disturbed
        };
        let end = tokio::select! {
            biased;
            Some(()) = writes.next() => TrialEnd::Written,
            end = waiting => end,
        };
        self.start_soon(place);
        end
    }

    /// Each node's answer and condition, and the ends of faults that are pending.
    fn situation(&self) -> String {
        let line = |machine: &Machine| {
            let Some(running) = machine.running() else {
                let (node, is_on, exit) = (machine.node, machine.is_on(), machine.ended());
                return format!("\n  {node} does not serve; powered: {is_on}, exit: {exit:?}");
            };
            format!(
                "\n  {} is {}, paused: {}, obstacle: {:?}, {:?}, {:?}, {:?}",
                machine.node,
                running.replication.reported_state(),
                !machine.host().is_some_and(Host::runs),
                running.replication.stop_obstacle(),
                machine.tail,
                Condition::of(machine),
                running.replication.consensus_status(),
            )
        };
        let nodes: String = self.machines.iter().map(line).collect();
        let pending: Vec<_> = self.faults.agenda.values().collect();
        format!("{nodes}\n  pending, with nodes counted from 0: {pending:?}")
    }
}

/// Returns once the cluster has committed a command of this node. The command changes nothing, and needs no session.
async fn write(replication: Replication) {
    let node = replication.member().id;
    loop {
        let capacity = replication.view().configuration().capacities().of(node);
        if let Some(state_bytes) = capacity {
            let command = Command::SetCapacity(SetCapacity { node, state_bytes });
            if replication.propose(&command, ATTEMPT).await.is_ok() {
                return;
            }
        }
        tokio::time::sleep(ATTEMPT_PAUSE).await;
    }
}
