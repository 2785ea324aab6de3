//! Loss and damage on the simulated disk, chosen by a seed: at a power failure, between two runs of a
//! machine, and while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::{Change, SimulatedDisk, apply_change, apply_name};

const SECTOR_BYTES: usize = 512;

impl SimulatedDisk {
    /// Power failure and restart: all open handles become invalid, and unflushed data survives as
    /// `seed` decides.
    pub fn crash(&self, seed: u64) {
        self.crash_with(seed, |random, pending| {
            let mut pieces = split(pending);
            // Sometimes the last sector is torn as well, as on a disk with smaller sectors.
            if random.below(4) == 0
                && let Some(Change::Write { bytes, .. }) = pieces.last_mut()
            {
                bytes.truncate(random.below(bytes.len() as u64 + 1) as usize);
            }
            pick(random, pieces)
        });
    }

    /// As [`Self::crash`], but each unflushed sector survives as a whole or not at all, with equal chances.
    pub fn crash_by_sectors(&self, seed: u64) {
        self.crash_with(seed, |random, pending| any_subset(random, split(pending)));
    }

    fn crash_with(&self, seed: u64, survivors: impl Fn(&mut Random, Vec<Change>) -> Vec<Change>) {
        let mut random = Random(seed);
        let mut world = self.lock();
        let world = &mut *world;
        for change in pick(&mut random, std::mem::take(&mut world.names.pending)) {
            for (path, inode) in change.updates {
                apply_name(&mut world.names.durable, path, inode);
            }
        }
        world.names.current = world.names.durable.clone();
        let alive = world.names.durable.values().copied().collect::<BTreeSet<_>>();
        world.files.retain(|inode, _| alive.contains(inode));
        for file in world.files.values_mut() {
            let pending = std::mem::take(&mut file.pending);
            file.reported = 0;
            for change in survivors(&mut random, pending) {
                apply_change(&mut file.durable, &change);
            }
            file.current.clone_from(&file.durable);
        }
        world.power.generation += 1;
        world.power.down = false;
        world.power.down_at = None;
        world.power.down_in_flush = false;
        world.power.flushes_left = None;
    }

    /// Damages flushed bytes, between two runs of a machine: in one of the `count` newest writes to
    /// files of this extension a bit is flipped, or everything from there to the end of its file
    /// reads as zeros, as `seed` decides. Returns a description; none if nothing was flushed.
    pub fn damage_flushed(&self, extension: &str, count: usize, seed: u64) -> Option<String> {
        let mut random = Random(seed);
        let mut world = self.lock();
        let world = &mut *world;
        let is_meant = |path: &Path| path.extension().is_some_and(|found| found == extension);
        let names = world.names.durable.iter().filter(|(path, _)| is_meant(path));
        let names: BTreeMap<u64, &PathBuf> = names.map(|(path, inode)| (*inode, path)).collect();
        let writes = world.flushed.iter().rev().filter(|(inode, _)| names.contains_key(inode));
        let writes: Vec<_> = writes.take(count).cloned().collect();
        let (inode, range) = writes.get(random.below(writes.len() as u64) as usize)?;
        let at = range.start + random.below(range.len() as u64) as usize;
        let file = world.files.get_mut(inode)?;
        let rest = file.durable.get_mut(at..).filter(|rest| !rest.is_empty())?;
        let is_flip = random.below(2) == 0;
        if is_flip {
            rest.iter_mut().take(1).for_each(|byte| *byte ^= 1 << random.below(8));
        } else {
            rest.fill(0);
        }
        file.current.clone_from(&file.durable);
        let what = if is_flip { "a bit is flipped" } else { "zeros follow" };
        Some(format!("{} at {at}: {what}", names.get(inode)?.display()))
    }

    /// Damages bytes under a running machine, as a disk does that loses them unnoticed: one bit of a file of
    /// this extension is flipped, as `seed` decides. Returns a description; none if there is no such file.
    pub fn rot(&self, extension: &str, seed: u64) -> Option<String> {
        let mut random = Random(seed);
        let mut world = self.lock();
        let world = &mut *world;
        let is_meant = |path: &Path| path.extension().is_some_and(|found| found == extension);
        let names: Vec<_> = world.names.durable.iter().filter(|(path, _)| is_meant(path)).collect();
        let (path, inode) = names.get(random.below(names.len() as u64) as usize)?;
        let file = world.files.get_mut(inode)?;
        let written = file.durable.iter().rposition(|byte| *byte != 0)? + 1;
        let (at, mask) = (random.below(written as u64) as usize, 1 << random.below(8));
        for bytes in [&mut file.durable, &mut file.current] {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= mask;
            }
        }
        Some(format!("{} at {at}: a bit is flipped", path.display()))
    }
}

/// Splits writes at sector boundaries.
fn split(changes: Vec<Change>) -> Vec<Change> {
    let mut pieces = Vec::new();
    for change in changes {
        let Change::Write { mut offset, bytes } = change else {
            pieces.push(change);
            continue;
        };
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let room = SECTOR_BYTES - offset % SECTOR_BYTES;
            let (piece, after) = rest.split_at(room.min(rest.len()));
            pieces.push(Change::Write { offset, bytes: piece.to_vec() });
            offset += piece.len();
            rest = after;
        }
    }
    pieces
}

/// The subset of `changes` that survives.
fn pick<T>(random: &mut Random, changes: Vec<T>) -> Vec<T> {
    let count = changes.len() as u64;
    match random.below(5) {
        0 => Vec::new(),
        1 => changes,
        2 | 3 => {
            let kept = random.below(count + 1) as usize;
            changes.into_iter().take(kept).collect()
        }
        _ => any_subset(random, changes),
    }
}

fn any_subset<T>(random: &mut Random, changes: Vec<T>) -> Vec<T> {
    changes.into_iter().filter(|_| random.below(2) == 0).collect()
}

/// splitmix64: small, seeded, good enough to pick subsets.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound.max(1)
    }
}
