//! Observes the nodes and records their logs, states, votes and leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use quorate::domain::id::NodeId;
use quorate::domain::machine::Machine as State;
use quorate::replication::Replication;
use quorate::simulated_host::Host;
use quorate_storage::{Log, LogOptions, RecordKind};

use super::machine::Machine;
use crate::history::{
    Body, Entry, FinalState, Leading, LogView, Node, Progress, QueueLevel, Recorder, Sample,
    StateHash, Time, Vote,
};

/// Bytes of log per read.
const READ_BYTES: usize = 4 << 20;
/// Length of a hard state's record: version u8 · term u64 · node u64 · committed u8.
const VOTE_BYTES: usize = 18;
/// Between two recounts of a node's state.
const RECOUNT_INTERVAL_US: u64 = 1_000_000;

/// The members of the cluster, once known.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    cluster: Option<(u64, u64)>,
    ids: BTreeMap<NodeId, Node>,
    /// The identifier under which each node was observed last.
    own: BTreeMap<Node, NodeId>,
    /// Nodes that are to join under another identifier, which their disks may have already.
    joining_anew: BTreeSet<Node>,
    /// The last known commit index of each node that is also on its disk.
    committed: BTreeMap<Node, u64>,
    /// Up to where, exclusively, each node's committed entries were recorded.
    read: BTreeMap<Node, u64>,
    /// The newest entry that a node has held.
    newest: u64,
    /// Whether each observation also records a [`Sample`].
    pub(crate) samples_health: bool,
    /// When the state of each life of a node was recounted last, and after which entry.
    recounted: BTreeMap<(Node, u32), (Time, u64)>,
}

impl Witness {
    /// Observes a node: whether it leads, and its state once it serves.
    pub(crate) fn observe(&mut self, machine: &Machine, recorder: &Recorder) {
        let (node, life, at) = (machine.node, machine.life, recorder.now());
        if let Some(term) = machine.led_term() {
            recorder.write(|history| history.consensus.leaders.push(Leading { node, term, at }));
        }
        let Some(running) = machine.running() else { return };
        self.read_newest(machine);
        let member = running.replication.member();
        self.cluster = Some((member.cluster.0, member.lineage.0));
        self.ids.insert(member.id, node);
        if self.own.insert(node, member.id).is_some_and(|before| before != member.id) {
            self.joining_anew.remove(&node);
        }
        let consensus_status = running.replication.consensus_status();
        // What is committed elsewhere may have been accepted here in place of other entries, and
        // not be on this disk yet: after a crash the others are still there. And while a snapshot
        // is installed, the log still holds the entries that it replaces: the applied index counts.
        let durable = running.replication.log().durable().unwrap_or(0);
        self.committed.insert(node, consensus_status.applied.min(durable));
        let state = running.replication.view();
        // With the reserve for light principals.
        let bound = quorate::replica::PERMITS as u64 * 17 / 16;
        let unanswered = consensus_status.unanswered as u64;
        recorder.write(|history| {
            let (entry, hash) = (state.applied(), state.hash());
            history.states.hashes.push(StateHash { node, at, entry, hash });
            let progress = Progress {
                node,
                life,
                at,
                term: consensus_status.term,
                committed: consensus_status.committed,
                applied: consensus_status.applied,
            };
            history.consensus.progress.push(progress);
            let level = QueueLevel { node, queue: "unanswered", level: unanswered, bound, at };
            history.queues.push(level);
        });
        if self.samples_health {
            let sample = self.sample(machine, &running.replication, at);
            recorder.write(|history| history.health.samples.push(sample));
        }
    }

    fn sample(&mut self, machine: &Machine, replication: &Replication, at: Time) -> Sample {
        let (node, life) = (machine.node, machine.life);
        let (view, status) = (replication.view(), replication.consensus_status());
        let applied = view.applied();
        let is_due = self
            .recounted
            .get(&(node, life))
            .is_none_or(|(last, entry)| last.0 + RECOUNT_INTERVAL_US <= at.0 && *entry != applied);
        let recount = is_due.then(|| {
            self.recounted.insert((node, life), (at, applied));
            let restored = State::from_records(view.to_records());
            restored.expect("a state can be restored from its records").state_bytes()
        });
        Sample {
            node,
            life,
            at,
            is_paused: !machine.host().is_some_and(Host::runs),
            state: *replication.state().borrow(),
            term: status.term,
            leads: status.leads,
            committed: status.committed,
            applied,
            state_bytes: view.state_bytes(),
            recount,
        }
    }

    /// The node's former membership ends: from now on its disk may hold that of another identifier.
    pub(crate) fn joins_anew(&mut self, node: Node) {
        self.joining_anew.insert(node);
    }

    /// Reads the newest entry of a running node.
    pub(crate) fn read_newest(&mut self, machine: &Machine) {
        if let Some(running) = machine.running() {
            let next = running.replication.log().next_index();
            self.newest = self.newest.max(next.saturating_sub(1));
        }
    }

    /// The newest entry observed at any node.
    pub(crate) fn newest(&self) -> u64 {
        self.newest
    }

    /// Records what a node has committed since the last call: often enough that no entry is purged
    /// before it was observed. A node commits and purges before it serves, too.
    pub(crate) fn read_log(&mut self, machine: &Machine, recorder: &Recorder) {
        if let Some(replication) = machine.replication() {
            self.read_log_of(machine.node, &replication, recorder);
        }
    }

    /// Like [`read_log`](Self::read_log), also for a node that is stopping.
    pub(crate) fn read_log_of(
        &mut self,
        node: Node,
        replication: &Replication,
        recorder: &Recorder,
    ) {
        let log = replication.log();
        let committed = replication.consensus_status().applied;
        let next = self.read.entry(node).or_insert(0);
        let from = (*next).max(log.first_index());
        let entries = entries(log, from, committed.saturating_add(1));
        let Some(last) = entries.last() else { return };
        *next = last.index + 1;
        let (node, at, first) = (Some(node), recorder.now(), log.first_index());
        let committed = committed.min(last.index);
        let view = LogView { node, at, first, entries, committed, is_final: false };
        recorder.write(|history| history.logs.push(view));
    }

    /// Observes everything that a node holds after the cluster has settled, or, if it does not run,
    /// what is on its disk.
    pub(crate) fn observe_all(&mut self, machine: &Machine, is_final: bool, recorder: &Recorder) {
        let Some(running) = machine.running() else {
            self.observe_disk(machine, recorder);
            return;
        };
        let log = running.replication.log();
        // Damage that nothing has read yet is repaired by the next search of the disk.
        if !(machine.is_rotten && machine.has_damage()) {
            self.write_log(machine.node, log, is_final, recorder);
        }
        self.write_vote(machine.node, log, recorder);
        let state = FinalState::of(machine.node, &running.replication.view());
        recorder.write(|history| history.states.finals.push(state));
    }

    /// Observes the disk of a node that is off.
    pub(crate) fn observe_disk(&mut self, machine: &Machine, recorder: &Recorder) {
        let Some((cluster, lineage)) = self.cluster else { return };
        if self.joining_anew.contains(&machine.node) {
            return;
        }
        let disk = Arc::new(machine.disk.fork());
        // The log is opened to be read: space for more would cost time.
        let options = LogOptions { segment_bytes: 64 << 10, ..LogOptions::new(cluster, lineage) };
        let Ok((log, _writer, report)) = Log::open(disk, Path::new("node/log"), options) else {
            return;
        };
        self.write_log(machine.node, &log, false, recorder);
        if report.hard_state_proven {
            self.write_vote(machine.node, &log, recorder);
        }
    }

    fn write_log(&self, node: Node, log: &Log, is_final: bool, recorder: &Recorder) {
        let entries = entries(log, log.first_index(), log.next_index());
        let known = self.committed.get(&node).copied().unwrap_or(0);
        let committed = known.min(entries.last().map_or(0, |last| last.index));
        let (at, first) = (recorder.now(), log.first_index());
        let view = LogView { node: Some(node), at, first, entries, committed, is_final };
        recorder.write(|history| history.logs.push(view));
    }

    fn write_vote(&self, node: Node, log: &Log, recorder: &Recorder) {
        let vote = self.vote(log, node, recorder.now());
        recorder.write(|history| history.consensus.votes.extend(vote));
    }

    fn vote(&self, log: &Log, node: Node, at: Time) -> Option<Vote> {
        let bytes = log.hard_state()?;
        let bytes: &[u8; VOTE_BYTES] = bytes.first_chunk()?;
        let number = |from: usize| {
            let mut part = [0; 8];
            part.copy_from_slice(&bytes[from..from + 8]);
            u64::from_le_bytes(part)
        };
        let voted_for = self.ids.get(&NodeId(number(9))).copied();
        let member = self.own.get(&node)?.0;
        Some(Vote { node, member, term: number(1), voted_for, elected: bytes[17] != 0, at })
    }
}

/// Entries of a log in a range.
fn entries(log: &Log, from: u64, end: u64) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut next = from;
    let end = end.min(log.next_index());
    while next < end {
        let Ok(records) = log.read(next..end, READ_BYTES) else { break };
        if records.is_empty() {
            break;
        }
        for record in records {
            let Ok(chain) = log.chain_at(record.index) else { return entries };
            let body = match record.kind {
                RecordKind::Commands => Body::Commands(record.payload),
                _ => Body::Passes(record.payload),
            };
            next = record.index + 1;
            entries.push(Entry { index: record.index, term: record.term, chain, body });
        }
    }
    entries
}
