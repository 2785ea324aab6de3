//! The faults of a run: a table of kinds with rates, and their effects.
//!
//! | kind | effect | until |
//! |---|---|---|
//! | crash | a node loses its power, unflushed bytes are lost, the last write may be torn | it is started again |
//! | crash in a write | the same, in the middle of an operation of the disk | it is started again |
//! | kill | the process of a node ends, its disk keeps everything | it is started again |
//! | stop | a node stops gracefully | it is started again |
//! | pause | a node's process is paused | it is resumed |
//! | isolate, halves, one way, ring | links are cut | they are restored |
//! | poor links | loss, delay, reordering, duplicated dials | the links are good |
//! | slow disk | the flushes of a node take long | they are fast again |
//! | full disk | the files of a node cannot grow; those of its local log, if that has its own disk | there is space again |
//! | rot | a bit of a running node's log or snapshots flips | the node has found and repaired it |
//! | failed flush | a flush of a node fails | the node has exited and is started again |
//! | full stop | every node crashes, or stops; they come back in any order, perhaps not all at first | all are back |
//! | clients away | some clients reach no node for 5 to 25 s | they do |
//! | wrong clock | the wall clock of one machine, the same in the whole run, jumps by seconds or a year | the run ends |
//!
//! Faults that need a certain order or moment are in [`sequences`](super::sequences), those of members in
//! [`membership`](super::membership), and a torn write while members are away in [`tears`](super::tears).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use quorate::transport::simulated::LinkConditions;
use tokio::time::Instant;

use super::machine::{Tail, address_of};
use super::{Random, World};
use crate::history::{ClientId, Happening};

/// Interval at which the world is observed and a fault may begin.
pub(super) const TICK: Duration = Duration::from_millis(50);
/// After this long a disk that was to fail during a write fails without one.
const LAST_WRITE: Duration = Duration::from_millis(300);
/// The disk fails in one of this many next operations.
const LAST_OPERATIONS: u64 = 30;
/// The name of the fault that the oracle of time looks for.
pub(crate) const WRONG_CLOCK: &str = "wrong clock";
/// Errors of a wrong clock, in seconds. One that is behind is so by more than any outage: after a full stop, two voters could not
/// tell otherwise which of them is right.
const CLOCK_ERRORS: [i64; 6] = [-365 * 86_400, -3_600, 3, 60, 7 * 86_400, 365 * 86_400];

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Crash,
    CrashInWrite,
    Kill,
    Stop,
    Pause,
    Isolate,
    Halves,
    OneWay,
    Ring,
    PoorLinks,
    SlowDisk,
    FullDisk,
    Rot,
    FailedFlush,
    FullStop,
    ClientsAway,
    WrongClock,
    LeftBehind,
    Unrest,
    LostQuorum,
    DamagedTail,
    TornWrite,
    Successors,
    OlderState,
    Removed,
    NewDisk,
}

/// How often each kind begins, per simulated minute.
const TABLE: [(Kind, u64); 26] = [
    (Kind::Crash, 8),
    (Kind::CrashInWrite, 6),
    (Kind::Kill, 4),
    (Kind::Stop, 3),
    (Kind::Pause, 6),
    (Kind::Isolate, 6),
    (Kind::Halves, 3),
    (Kind::OneWay, 6),
    (Kind::Ring, 2),
    (Kind::PoorLinks, 6),
    (Kind::SlowDisk, 6),
    (Kind::FullDisk, 3),
    (Kind::Rot, 2),
    (Kind::FailedFlush, 3),
    (Kind::FullStop, 2),
    (Kind::ClientsAway, 3),
    (Kind::WrongClock, 12),
    (Kind::LeftBehind, 2),
    (Kind::Unrest, 3),
    (Kind::LostQuorum, 3),
    (Kind::DamagedTail, 4),
    (Kind::TornWrite, 3),
    (Kind::Successors, 4),
    (Kind::OlderState, 3),
    (Kind::Removed, 4),
    (Kind::NewDisk, 3),
];

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::CrashInWrite => "crash in a write",
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Isolate => "isolate",
            Self::Halves => "halves",
            Self::OneWay => "one way",
            Self::Ring => "ring",
            Self::PoorLinks => "poor links",
            Self::SlowDisk => "slow disk",
            Self::FullDisk => "full disk",
            Self::Rot => "rot",
            Self::FailedFlush => "failed flush",
            Self::FullStop => "full stop",
            Self::ClientsAway => "clients away",
            Self::WrongClock => WRONG_CLOCK,
            Self::LeftBehind => "left behind",
            Self::Unrest => "unrest",
            Self::LostQuorum => "lost quorum",
            Self::DamagedTail => "damaged tail",
            Self::TornWrite => "torn write",
            Self::Successors => "successors",
            Self::OlderState => "older state",
            Self::Removed => "removed",
            Self::NewDisk => "new disk",
        }
    }
}

/// A planned event.
#[derive(Debug, Clone, Copy)]
pub(super) enum Later {
    Start(usize),
    PowerCut(usize),
    Resume(usize),
    RestoreLinks,
    GoodLinks,
    FastDisk(usize),
    Space(usize),
    Back(ClientId),
}

/// The faults of a run: their rates, and the planned events of those that began.
#[derive(Debug)]
pub(crate) struct Faults {
    rates: Vec<(Kind, u64)>,
    rarity: u64,
    pub(super) agenda: BTreeMap<(Instant, u64), Later>,
    number: u64,
    pub(crate) begun: BTreeMap<&'static str, u64>,
    /// Clients that reach no node, or one only.
    pub(super) away: BTreeMap<ClientId, Option<usize>>,
}

impl Faults {
    /// Each run has other rates, so that rare combinations occur as well.
    pub(crate) fn mixed(random: &mut Random) -> Self {
        let mut rates = Vec::new();
        for (kind, rate) in TABLE {
            match random.below(4) {
                0 => {}
                factor => rates.push((kind, rate * factor / 2)),
            }
        }
        Self { rates, ..Self::none() }
    }

    /// The same kinds, each rarer by this factor.
    pub(crate) fn rarer(self, rarity: u64) -> Self {
        Self { rarity, ..self }
    }

    /// No faults occur at random.
    pub(crate) fn none() -> Self {
        Self {
            rates: Vec::new(),
            rarity: 1,
            agenda: BTreeMap::new(),
            number: 0,
            begun: BTreeMap::new(),
            away: BTreeMap::new(),
        }
    }
}

impl World {
    /// Lets faults occur for this long.
    pub(crate) async fn storm(&mut self, span: Duration) {
        let until = Instant::now() + span;
        while Instant::now() < until {
            self.sleep(TICK).await;
            self.observe();
            self.end_due_faults().await;
            for (kind, per_minute) in self.faults.rates.clone() {
                let ticks = 60_000 / TICK.as_millis() as u64;
                if self.random.below(ticks * self.faults.rarity) < per_minute {
                    self.strike(kind).await;
                }
            }
        }
    }

    /// Ends every fault and starts the nodes that are off.
    pub(crate) fn calm(&mut self) {
        self.faults.rates.clear();
        self.faults.agenda.clear();
        self.faults.away.clear();
        self.network.restore();
        self.network.set_conditions(self.plan.pace.links);
        for place in 0..self.machines.len() {
            self.restore(place);
            // A flush that was to fail and has not happened yet succeeds.
            self.machines[place].disk.fail_flush_after(u64::MAX);
            self.machines[place].set_full(false);
            if self.machines[place].disk.is_down() {
                self.power_cut(place);
            }
        }
        self.start_all();
        self.recorder.happened(Happening::Calm);
        self.calm_since = self.recorder.now();
        self.is_calm = true;
    }

    /// Ends faults whose time has come, and restarts nodes that exited.
    pub(crate) async fn end_due_faults(&mut self) {
        self.operate();
        let now = Instant::now();
        while let Some(entry) =
            self.faults.agenda.first_entry().filter(|entry| entry.key().0 <= now)
        {
            match entry.remove() {
                Later::Start(place) => {
                    if !self.machines[place].is_on() {
                        self.machines[place].start(self.plan, &self.recorder);
                    }
                }
                Later::PowerCut(place) => self.power_cut(place),
                Later::Resume(place) => {
                    self.machines[place]
                        .host()
                        .into_iter()
                        .for_each(quorate::simulated_host::Host::resume);
                }
                Later::RestoreLinks => self.restore_links(),
                Later::Back(client) => {
                    self.faults.away.remove(&client);
                    self.restore_links();
                }
                Later::GoodLinks => self.network.set_conditions(self.plan.pace.links),
                Later::FastDisk(place) => self.restore(place),
                Later::Space(place) => self.machines[place].set_full(false),
            }
        }
        for place in 0..self.machines.len() {
            if self.machines[place].disk.is_down() {
                self.power_cut(place);
                self.start_soon(place);
            } else if let Some(exit) = self.machines[place].ended() {
                let node = self.machines[place].node;
                let code = i32::from(exit.code.0);
                let reason = exit.reason.clone();
                self.recorder.happened(Happening::Ended { node, code, reason });
                let of_the_flush = ["failed", "Input/output error"];
                let is_excused = self.machines[place].disk_failed
                    && of_the_flush.iter().any(|words| exit.reason.contains(words));
                let has_left = exit.reason.contains("removed from the cluster");
                if exit.reason.contains("panicked") || (self.is_calm && !is_excused && !has_left) {
                    *self.trouble.entry(format!("{node} exited: {exit}")).or_default() += 1;
                }
                self.kill(place);
                self.start_soon(place);
            }
        }
    }

    pub(super) fn later(&mut self, after: Duration, what: Later) {
        self.faults.number += 1;
        self.faults.agenda.insert((Instant::now() + after, self.faults.number), what);
    }

    pub(super) fn ms(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(least + self.random.below(most - least + 1))
    }

    pub(super) fn start_soon(&mut self, place: usize) {
        // Usually soon, occasionally after the others have continued without it.
        let most = if self.random.below(4) == 0 { 8_000 } else { 1_500 };
        let after = self.ms(0, most);
        self.later(after, Later::Start(place));
    }

    pub(super) fn restore(&mut self, place: usize) {
        let (least, most) = self.plan.pace.flush;
        if let Some(host) = self.machines[place].host() {
            host.resume();
            host.set_step_time(least, most);
        }
    }

    /// While flushed bytes of a node are damaged and not repaired yet, the others are only killed:
    /// cut tails of a majority count as torn writes, and a damaged one among them would be
    /// accepted.
    pub(super) fn power_cut(&mut self, place: usize) {
        let others = self.machines.iter().enumerate().filter(|(other, _)| *other != place);
        if others
            .into_iter()
            .any(|(_, machine)| machine.is_rotten || matches!(machine.tail, Tail::Damaged(_)))
        {
            self.kill(place);
            return;
        }
        let seed = self.random.next();
        let newest = self.newest_entry();
        let machine = &mut self.machines[place];
        if machine.is_on() {
            self.recorder.happened(Happening::Crashed { node: machine.node });
            machine.crash(seed);
            machine.tail = machine.tail.torn(newest);
            self.network.unplug(address_of(machine.node));
            self.witness.observe_disk(machine, &self.recorder);
        }
    }

    pub(super) fn kill(&mut self, place: usize) {
        let machine = &mut self.machines[place];
        if machine.is_on() {
            self.witness.read_log(machine, &self.recorder);
            self.recorder.happened(Happening::Crashed { node: machine.node });
            machine.kill();
            self.network.unplug(address_of(machine.node));
        }
    }

    /// Stops a node gracefully. The others continue meanwhile, so they are observed.
    pub(super) async fn stop(&mut self, place: usize) {
        let node = self.machines[place].node;
        let running = self.machines[place].running();
        if let Some((host, mut stopping)) = self.machines[place].begin_stop() {
            while tokio::time::timeout(TICK, &mut stopping).await.is_err() {
                self.observe();
            }
            // It may be the only node with the entries that it has applied meanwhile, and may
            // purge them at its next start.
            if let Some(running) = running {
                self.witness.read_log_of(node, &running.replication, &self.recorder);
            }
            self.machines[place].stopped(&host);
        }
        // It was part of the quorum up to now.
        self.recorder.happened(Happening::Stopped { node });
        self.network.unplug(address_of(node));
    }

    /// Restores all links except those of clients that are away.
    pub(super) fn restore_links(&mut self) {
        self.network.restore();
        for (client, reaches) in &self.faults.away {
            let client = client_address(*client);
            let cut =
                self.machines.iter().enumerate().filter(|(place, _)| Some(*place) != *reaches);
            for node in cut.map(|(_, machine)| address_of(machine.node)) {
                self.network.cut(client, node);
                self.network.cut(node, client);
            }
        }
    }

    pub(super) async fn strike(&mut self, kind: Kind) {
        let place = self.random.below(self.machines.len() as u64) as usize;
        let needs_node = !matches!(
            kind,
            Kind::Isolate
                | Kind::Halves
                | Kind::OneWay
                | Kind::Ring
                | Kind::PoorLinks
                | Kind::ClientsAway
                | Kind::Unrest
                | Kind::LostQuorum
                | Kind::TornWrite
                | Kind::Successors
        );
        if !self.may_strike(kind, place) {
            return;
        }
        if needs_node && kind != Kind::FullStop && !self.machines[place].is_on() {
            return;
        }
        let node = self.machines[place].node;
        *self.faults.begun.entry(kind.name()).or_default() += 1;
        let text = if needs_node { node.to_string() } else { String::new() };
        self.recorder.happened(Happening::Fault { kind: kind.name(), text });
        match kind {
            Kind::Crash => {
                self.power_cut(place);
                self.start_soon(place);
            }
            Kind::CrashInWrite => {
                let within = 1 + self.random.below(LAST_OPERATIONS);
                self.machines[place].disk.go_down_after(within);
                self.later(LAST_WRITE, Later::PowerCut(place));
                let after = LAST_WRITE + self.ms(1, 1_500);
                self.later(after, Later::Start(place));
            }
            Kind::Kill => {
                self.kill(place);
                self.start_soon(place);
            }
            Kind::Stop => {
                self.stop(place).await;
                self.start_soon(place);
            }
            Kind::Pause => {
                if let Some(host) = self.machines[place].host() {
                    host.pause();
                }
                let after = self.ms(20, 4_000);
                self.later(after, Later::Resume(place));
            }
            Kind::Isolate | Kind::Halves | Kind::OneWay | Kind::Ring => self.partition(kind, place),
            Kind::PoorLinks => {
                let usual = self.plan.pace.links;
                let conditions = LinkConditions {
                    latency_max: usual.latency_max + self.ms(1, 60),
                    loss: self.random.below(200),
                    reorder: self.random.below(200),
                    duplication: self.random.below(300),
                    ..usual
                };
                self.network.set_conditions(conditions);
                let after = self.ms(500, 5_000);
                self.later(after, Later::GoodLinks);
            }
            Kind::SlowDisk => {
                let least = self.plan.pace.flush.0 + self.ms(1, 50);
                let most = least + self.ms(0, 250);
                if let Some(host) = self.machines[place].host() {
                    host.set_step_time(least, most);
                }
                let after = self.ms(500, 3_000);
                self.later(after, Later::FastDisk(place));
            }
            Kind::FullDisk => {
                self.machines[place].set_full(true);
                let after = self.ms(200, 5_000);
                self.later(after, Later::Space(place));
            }
            Kind::Rot => self.rot(place),
            Kind::FailedFlush => {
                let within = 1 + self.random.below(10);
                self.machines[place].disk.fail_flush_after(within);
                self.machines[place].disk_failed = true;
            }
            Kind::FullStop => self.full_stop().await,
            Kind::ClientsAway => {
                for client in self.some_clients() {
                    self.faults.away.insert(client, None);
                    let after = self.ms(5_000, 25_000);
                    self.later(after, Later::Back(client));
                }
                self.restore_links();
            }
            Kind::LeftBehind => self.leave_behind(place).await,
            Kind::Unrest => self.unrest().await,
            Kind::LostQuorum => self.lose_quorum().await,
            Kind::DamagedTail => {
                self.damage(place);
                self.start_soon(place);
            }
            Kind::WrongClock => {
                let seconds = CLOCK_ERRORS[self.random.below(CLOCK_ERRORS.len() as u64) as usize];
                self.machines[place].set_clock_error(seconds * 1_000);
            }
            Kind::TornWrite => _ = self.tear_without_spare().await,
            Kind::Successors => self.successors().await,
            Kind::OlderState => self.put_back_older_state(place).await,
            Kind::Removed => self.remove_member(place),
            Kind::NewDisk => self.replace_disk(place),
        }
    }

    /// Cuts links, after restoring those that are cut.
    fn partition(&mut self, kind: Kind, place: usize) {
        self.restore_links();
        let nodes: Vec<IpAddr> =
            self.machines.iter().map(|machine| address_of(machine.node)).collect();
        let mut sides: Vec<(IpAddr, IpAddr)> = Vec::new();
        match kind {
            Kind::Isolate => {
                let alone = nodes[place];
                sides.extend(nodes.iter().map(|other| (alone, *other)));
                if self.random.below(2) == 0 {
                    let clients = 1..=self.clients;
                    sides.extend(clients.map(|k| (alone, client_address(ClientId(k)))));
                }
            }
            Kind::Halves => {
                let cut = 1 + self.random.below(nodes.len() as u64 - 1) as usize;
                let (one, other) = nodes.split_at(cut);
                sides.extend(one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))));
            }
            Kind::Ring => {
                let count = nodes.len();
                let apart = |a: usize, b: usize| (a + 1) % count != b && (b + 1) % count != a;
                for a in 0..count {
                    let others = (0..count).filter(|b| *b != a && apart(a, *b));
                    sides.extend(others.map(|b| (nodes[a], nodes[b])));
                }
                if count < 4 {
                    // Every ring of three is complete; one link less leaves a line.
                    sides.push((nodes[place], nodes[(place + 1) % count]));
                }
            }
            _ => {
                let from = nodes[place];
                let to = nodes[self.random.below(nodes.len() as u64) as usize];
                let deaf = self.random.below(2) == 0;
                // One link in one direction, or everything that a node sends, or receives.
                if from == to {
                    for other in nodes.iter().filter(|other| **other != from) {
                        let (from, to) = if deaf { (*other, from) } else { (from, *other) };
                        self.network.cut(from, to);
                    }
                } else {
                    self.network.cut(from, to);
                }
            }
        }
        for (a, b) in sides.into_iter().filter(|(a, b)| a != b) {
            self.network.cut(a, b);
            self.network.cut(b, a);
        }
        let after = self.ms(100, 6_000);
        self.later(after, Later::RestoreLinks);
    }

    /// Stops or crashes all nodes; they restart in some order, perhaps not all at first.
    async fn full_stop(&mut self) {
        let politely = self.random.below(3) == 0;
        for place in 0..self.machines.len() {
            if politely && self.machines[place].is_on() {
                self.stop(place).await;
            } else if self.random.below(2) == 0 {
                self.power_cut(place);
            } else {
                self.kill(place);
            }
        }
        self.faults.agenda.retain(|_, later| !matches!(later, Later::Start(_)));
        let late = (self.random.below(2) == 0)
            .then(|| self.random.below(self.machines.len() as u64) as usize);
        for place in 0..self.machines.len() {
            let after =
                if late == Some(place) { self.ms(3_000, 12_000) } else { self.ms(0, 2_000) };
            self.later(after, Later::Start(place));
        }
    }
}

/// The address of a client.
pub(crate) fn client_address(client: ClientId) -> IpAddr {
    let [high, low] = client.0.to_be_bytes();
    [10, 1, high, low].into()
}
