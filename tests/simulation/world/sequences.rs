//! Faults that only have an effect in a certain order, or at a certain moment: each waits for that
//! moment.
//!
//! | kind | effect |
//! |---|---|
//! | left behind | a node is disconnected until the others have purged what it lacks; clients that were away as long reconnect to this node |
//! | unrest | one leader after the other is disconnected while it writes; it returns at once, or after others have led |
//! | lost quorum | a leader and followers enough for a quorum lose their power right after an answer, or in the flush of the next write |
//! | damaged tail | a node loses its power, and part of its last flushed bytes is damaged |
//! | successors | of five nodes three flush entries whose commit only the leader learns of; it dies, one of the others loses some of them, and the last dies as it begins to lead |
//! | older state | a snapshot of the volume, taken while the node runs, is restored after a power loss |
//!
//! Only one node at a time has damaged bytes, and the others keep their power until it has caught
//! up: two such faults together may lose what was acknowledged, and no log can prevent that. Where a branch is not
//! replicated no bytes are damaged, as nobody else has them.

use std::time::Duration;

use quorate_storage::index::MemoryStore;
use tokio::time::Instant;

use super::World;
use super::disks::Disks;
use super::faults::{Kind, Later, TICK};
use super::machine::{Tail, address_of};
use crate::history::{ClientId, Happening};

/// Interval at which a moment is awaited.
const MOMENT: Duration = Duration::from_millis(1);
/// Time limit of an election.
const ELECTION_PATIENCE: Duration = Duration::from_secs(3);
/// Within this time the others have received how far a log reaches.
const LOG_ENDS_SENT_AFTER: Duration = Duration::from_millis(1_500);
/// Time limit for the others to refuse a directory, or to accept it.
const JUDGEMENT_PATIENCE: Duration = Duration::from_secs(8);
/// Time limit of a write.
const WRITE_PATIENCE: Duration = Duration::from_secs(2);

impl World {
    /// Whether a fault of this kind can have its effect here.
    pub(super) fn may_strike(&self, kind: Kind, place: usize) -> bool {
        let are_sound = || {
            self.removal.is_none()
                && self
                    .machines
                    .iter()
                    .all(|machine| machine.tail == Tail::Sound && !machine.is_rotten)
        };
        let are_on = || self.machines.iter().all(|machine| machine.running().is_some());
        // What is set aside after these faults is never removed, and would fill a small disk.
        let is_small = self.plan.disks == Disks::Small;
        let are_sound = || !self.plan.local_branch && !is_small && are_sound();
        match kind {
            Kind::FullDisk | Kind::TornWrite => !is_small,
            Kind::WrongClock => {
                let wrong = self.machines.iter().position(|machine| machine.clock_error_ms != 0);
                self.plan.founders > 1 && wrong.is_none_or(|wrong| wrong == place)
            }
            Kind::LeftBehind => {
                self.plan.small_retention && self.machines[place].running().is_some()
            }
            Kind::DamagedTail | Kind::Rot => are_on() && are_sound(),
            Kind::Successors => self.machines.len() == 5 && are_on() && are_sound(),
            // No commit depends on what a replica has acknowledged.
            Kind::OlderState if self.plan.replica == Some(self.machines[place].node) => false,
            Kind::OlderState => are_on() && are_sound(),
            Kind::Removed | Kind::NewDisk => are_sound() && self.is_whole(),
            _ => true,
        }
    }

    /// One or two clients.
    pub(super) fn some_clients(&mut self) -> Vec<ClientId> {
        let clients = u64::from(self.clients.max(1));
        let first = self.random.below(clients);
        let count = 1 + self.random.below(2);
        (first..first + count).map(|client| ClientId((1 + client % clients) as u16)).collect()
    }

    /// The newest entry that any node holds or has held.
    pub(super) fn newest_entry(&mut self) -> u64 {
        for machine in &self.machines {
            self.witness.read_newest(machine);
        }
        self.witness.newest()
    }

    /// The leader of the newest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let consensus_status = self.machines.iter().enumerate().filter_map(|(place, machine)| {
            Some((machine.running()?.replication.consensus_status(), place))
        });
        let leaders = consensus_status.filter(|(consensus_status, _)| consensus_status.leads);
        leaders.max_by_key(|(consensus_status, _)| consensus_status.term).map(|(_, place)| place)
    }

    /// All other machines, in random order.
    pub(super) fn others(&mut self, than: usize) -> Vec<usize> {
        let mut others: Vec<usize> =
            (0..self.machines.len()).filter(|place| *place != than).collect();
        for last in (1..others.len()).rev() {
            others.swap(last, self.random.below(last as u64 + 1) as usize);
        }
        others
    }

    /// Lets time pass until something holds, up to this limit.
    pub(super) async fn until(&mut self, most: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let end = Instant::now() + most;
        let mut tick = Instant::now() + TICK;
        loop {
            if holds(self) {
                return true;
            }
            if Instant::now() >= end {
                return false;
            }
            self.sleep(MOMENT).await;
            if Instant::now() >= tick {
                tick += TICK;
                self.observe();
                self.end_due_faults().await;
            }
        }
    }

    async fn pass(&mut self, least_ms: u64, most_ms: u64) {
        let span = self.ms(least_ms, most_ms);
        self.until(span, |_| false).await;
    }

    /// Waits until a command is acknowledged.
    pub(super) async fn until_acknowledged(&mut self) -> bool {
        let count = |world: &Self| world.recorder.write(|history| history.acknowledged);
        let before = count(self);
        self.until(WRITE_PATIENCE, |world| count(world) > before).await
    }

    /// Restores all links, and disconnects these nodes from the others.
    fn cut_off(&mut self, places: &[usize]) {
        self.faults.agenda.retain(|_, later| !matches!(later, Later::RestoreLinks));
        self.restore_links();
        for (place, machine) in self.machines.iter().enumerate() {
            if places.contains(&place) {
                continue;
            }
            for other in places {
                let (one, other) =
                    (address_of(machine.node), address_of(self.machines[*other].node));
                self.network.cut(one, other);
                self.network.cut(other, one);
            }
        }
    }

    pub(super) async fn leave_behind(&mut self, place: usize) {
        let clients = self.some_clients();
        self.faults.away.extend(clients.iter().map(|client| (*client, None)));
        self.restore_links();
        self.pass(1, 800).await;
        self.cut_off(&[place]);
        let most = self.ms(6_000, 15_000);
        let is_behind = |world: &Self| {
            let logs = world.machines.iter().enumerate().filter_map(|(place, machine)| {
                Some((place, machine.running()?.replication.log().clone()))
            });
            let (own, others): (Vec<_>, Vec<_>) = logs.partition(|(other, _)| *other == place);
            let next = own.first().map_or(u64::MAX, |(_, log)| log.next_index());
            !others.is_empty() && others.iter().all(|(_, log)| log.first_index() > next)
        };
        self.until(most, is_behind).await;
        for client in clients {
            self.faults.away.insert(client, Some(place));
            let after = self.ms(2_000, 6_000);
            self.later(after, Later::Back(client));
        }
        self.restore_links();
    }

    pub(super) async fn unrest(&mut self) {
        for _ in 0..2 + self.random.below(4) {
            let writes = |world: &Self| {
                let running = world.leader().and_then(|place| world.machines[place].running());
                running.is_some_and(|running| {
                    let committed = running.replication.consensus_status().committed;
                    running.replication.log().next_index() > committed + 1
                })
            };
            self.until(WRITE_PATIENCE, writes).await;
            let Some(leader) = self.leader() else { continue };
            self.cut_off(&[leader]);
            let is_other = |world: &Self| world.leader().is_some_and(|place| place != leader);
            self.until(ELECTION_PATIENCE, is_other).await;
            if self.random.below(2) == 0 {
                self.pass(0, 100).await;
                continue;
            }
            // What it wrote alone is replaced in one term, and it returns in a later one.
            self.pass(500, 2_500).await;
            let Some(next) = self.leader().filter(|next| *next != leader) else { continue };
            self.kill(next);
            self.later(Duration::ZERO, Later::Start(next));
            self.until(ELECTION_PATIENCE, is_other).await;
            self.restore_links();
        }
        self.restore_links();
    }

    pub(super) async fn lose_quorum(&mut self) {
        let Some(leader) = self.leader() else { return };
        let mut lost = self.others(leader);
        lost.truncate(self.machines.len() / 2);
        lost.push(leader);
        self.cut_off(&lost);
        let in_flush = self.random.below(2) == 0;
        if !in_flush {
            // So that an entry is not flushed when its answer is sent, unless it has to be.
            for host in lost.iter().filter_map(|place| self.machines[*place].host()) {
                host.set_step_time(Duration::from_millis(20), Duration::from_millis(100));
            }
        }
        self.pass(20, 200).await;
        self.until_acknowledged().await;
        if in_flush {
            lost.iter().for_each(|place| self.machines[*place].disk.go_down_in_flush());
            let are_down =
                |world: &Self| lost.iter().all(|place| world.machines[*place].disk.is_down());
            // A node that answers before its flush does so now.
            self.until(TICK, are_down).await;
            let a_little = self.ms(0, 10);
            tokio::time::sleep(a_little).await;
        }
        for place in lost {
            self.power_cut(place);
            self.start_soon(place);
        }
        self.restore_links();
    }

    /// Cuts a node's power and damages what it had flushed last, in a way that its log can detect.
    /// An end that is missing without a trace would be a disk that lies about flushes, which is
    /// planted separately: no quorum of flushed copies can hold then.
    pub(super) fn damage(&mut self, place: usize) {
        self.power_cut(place);
        let newest = self.newest_entry();
        // Some ends have nothing whose damage leaves a trace.
        for _ in 0..50 {
            let (writes, seed) = (1 + self.random.below(6), self.random.next());
            let machine = &mut self.machines[place];
            let before = machine.disk.fork();
            let Some(what) = machine.disk.damage_flushed("seg", writes as usize, seed) else {
                return;
            };
            if machine.finds_damage() {
                machine.tail = Tail::Damaged(newest);
                let text = format!("{}: {what}", machine.node);
                self.recorder.happened(Happening::Fault { kind: "damage", text });
                return;
            }
            // Left there, it would add an untraceable loss to the next one.
            machine.disk = before;
        }
    }

    /// Flips a bit of a running node's log or snapshots.
    pub(super) fn rot(&mut self, place: usize) {
        let extension = if self.random.below(3) == 0 { "snapshot" } else { "seg" };
        let (seed, newest) = (self.random.next(), self.newest_entry());
        let machine = &mut self.machines[place];
        let Some(what) = machine.disk.rot(extension, seed) else { return };
        machine.is_rotten = machine.has_damage();
        if machine.is_rotten {
            // The next start may treat the end of its log as cut.
            machine.tail = Tail::Damaged(newest);
        }
        let text = format!("{}: {what}", machine.node);
        self.recorder.happened(Happening::Fault { kind: "damage", text });
    }

    /// Starts a node from an older state of its directory. If that lacks what the node had
    /// acknowledged, the others have to refuse it, and the true directory returns.
    pub(super) async fn put_back_older_state(&mut self, place: usize) {
        self.restore_links();
        let Some(running) = self.machines[place].running() else { return };
        let older = self.machines[place].disk.fork();
        let next = running.replication.log().next_index();
        self.pass(200, 3_000).await;
        let durable = running.replication.log().durable().unwrap_or(0);
        let acknowledged = running.replication.consensus_status().committed.min(durable);
        drop(running);
        let lives = |world: &Self| -> Vec<u32> {
            let others = world.machines.iter().enumerate().filter(|(other, _)| *other != place);
            others.filter(|(_, machine)| machine.is_on()).map(|(_, machine)| machine.life).collect()
        };
        let witnesses = lives(self);
        self.until(LOG_ENDS_SENT_AFTER, |_| false).await;
        self.power_cut(place);
        // The others notice that it is down, and may have another leader before it returns.
        self.pass(50, 2_000).await;
        if self.machines[place].is_on() {
            return;
        }
        let truth = self.machines[place].exchange(older, MemoryStore::new());
        self.machines[place].start(self.plan, &self.recorder);
        let is_judged = |world: &Self| {
            let machine = &world.machines[place];
            !machine.is_on() || machine.ended().is_some() || machine.running().is_some()
        };
        self.until(JUDGEMENT_PATIENCE, is_judged).await;
        if self.machines[place].running().is_none() {
            self.kill(place);
            let (disk, index) = truth;
            self.machines[place].exchange(disk, index);
        } else if next <= acknowledged
            && witnesses.len() + 1 == self.machines.len()
            && witnesses == lives(self)
        {
            let node = self.machines[place].node;
            let text = format!(
                "{node} was accepted without entries {next} to {acknowledged}, which it had acknowledged"
            );
            self.trouble.insert(text, 1);
        }
        // An accepted node lacks nothing; from then on the other directory is the older one.
        self.faults.agenda.retain(|_, later| !matches!(later, Later::Start(of) if *of == place));
        self.later(Duration::ZERO, Later::Start(place));
    }

    pub(super) async fn successors(&mut self) {
        let Some(leader) = self.leader() else { return };
        let others = self.others(leader);
        let (next, forgetful) = (others[0], others[1]);
        self.cut_off(&[leader, next, forgetful]);
        self.pass(50, 400).await;
        // Both flush what the leader sends, and it receives their answers late, all at once.
        self.cut_from(&[next, forgetful], leader);
        self.pass(100, 400).await;
        // It commits and answers; no other node learns of these commits.
        self.cut_off(&[leader, next, forgetful]);
        self.cut_to(leader, &[next, forgetful]);
        self.until_acknowledged().await;
        self.damage(forgetful);
        self.kill(leader);
        // The node that holds the entries waits until the one that has lost some is up again.
        self.cut_off(&[next]);
        self.later(Duration::ZERO, Later::Start(forgetful));
        self.pass(500, 1_500).await;
        self.restore_links();
        self.until(ELECTION_PATIENCE, |world| world.leader().is_some()).await;
        // It searches for where the logs diverge, a few entries at a time, and dies meanwhile.
        let a_little = self.ms(0, 60);
        tokio::time::sleep(a_little).await;
        let successor = self.leader().unwrap_or(next);
        self.kill(successor);
        for place in [leader, successor] {
            let after = self.ms(2_000, 5_000);
            self.later(after, Later::Start(place));
        }
    }

    /// Delays what these nodes send to one.
    fn cut_from(&self, from: &[usize], to: usize) {
        let address = |place: usize| address_of(self.machines[place].node);
        from.iter().for_each(|from| self.network.cut(address(*from), address(to)));
    }

    /// Delays what one node sends to these.
    fn cut_to(&self, from: usize, to: &[usize]) {
        to.iter().for_each(|to| self.cut_from(&[from], *to));
    }
}
