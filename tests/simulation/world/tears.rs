//! A torn write while the cluster has no member to spare.
//!
//! A minority of the members is switched off. One of the others loses its power in the flush of a write of which some
//! sectors reach the disk, and the rest are killed. They have to elect a leader before the minority returns.

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::Disk;
use quorate_storage::inspect::{SegmentState, inspect};

use super::World;
use super::faults::Later;
use super::machine::{DIRECTORY, Machine, Tail};
use crate::history::Happening;

/// Time limit for other faults to end.
const QUIET_PATIENCE: Duration = Duration::from_secs(8);
/// Interval at which a flush is awaited, and how often.
const FLUSH_POLL: Duration = Duration::from_millis(5);
const FLUSH_POLLS: u32 = 400;
/// Time limit of a start, without the elections.
const START_PATIENCE: Duration = Duration::from_secs(15);
const ELECTIONS_MAX: u32 = 10;

impl World {
    /// Returns whether a write was torn. A majority that elects no leader afterwards is trouble.
    pub(crate) async fn tear_without_spare(&mut self) -> bool {
        if !self.until(QUIET_PATIENCE, Self::is_quiet).await {
            return false;
        }
        let victim = self.random.below(self.machines.len() as u64) as usize;
        let mut others = self.others(victim);
        let away = others.split_off(self.machines.len() / 2);
        away.iter().for_each(|place| self.kill(*place));
        self.until_acknowledged().await;
        let lost_bits = self.tear(victim).await;
        others.iter().for_each(|place| self.kill(*place));
        for place in others.into_iter().chain([victim]) {
            self.later(Duration::ZERO, Later::Start(place));
        }
        // The loss of a single bit cannot be distinguished from a flipped one.
        let is_torn = lost_bits > 1;
        let patience = START_PATIENCE + ELECTIONS_MAX * self.plan.pace.election();
        let has_leader = |world: &Self| {
            let mut nodes = world.machines.iter().filter_map(Machine::replication);
            nodes.any(|node| node.consensus_status().leads)
        };
        if is_torn && !self.until(patience, has_leader).await {
            self.trouble.insert(format!("no leader after a torn write: {}", self.unsettled()), 1);
        }
        away.into_iter().for_each(|place| self.start_soon(place));
        is_torn
    }

    /// Whether all members serve as voters, and no other fault lasts or is still to come.
    fn is_quiet(&self) -> bool {
        let are_sound = self.machines.iter().all(|machine| {
            machine.tail == Tail::Sound && !machine.is_rotten && !machine.disk_failed
        });
        let ends_nothing_else = |later: &Later| matches!(later, Later::Back(_));
        are_sound && self.faults.agenda.values().all(ends_nothing_else) && self.is_whole()
    }

    /// Cuts a node's power in its next flush. Returns how many bits the last segment has lost, if its end is unreadable.
    async fn tear(&mut self, place: usize) -> u32 {
        let disk = self.machines[place].disk.clone();
        disk.go_down_in_flush();
        for _ in 0..FLUSH_POLLS {
            if disk.is_down() {
                break;
            }
            self.sleep(FLUSH_POLL).await;
            self.observe();
        }
        let written = disk.fork();
        disk.crash_by_sectors(self.random.next());
        self.power_cut(place);
        let left: Arc<dyn Disk> = Arc::new(disk.clone());
        let last = inspect(&left, DIRECTORY.as_ref()).unwrap().segments.pop().unwrap();
        if !matches!(last.state, SegmentState::Damaged(_)) {
            return 0;
        }
        let text = format!("{}: {:?}", self.machines[place].node, last.state);
        self.recorder.happened(Happening::Fault { kind: "tear", text });
        let ones = |bytes: Option<Vec<u8>>| -> u32 {
            bytes.unwrap_or_default().into_iter().map(u8::count_ones).sum()
        };
        ones(written.bytes(&last.path)).saturating_sub(ones(disk.bytes(&last.path)))
    }
}
