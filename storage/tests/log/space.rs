//! A log on a disk that it fills: what it leaves free, and how it is shortened before it is opened.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_storage::disk::{FaultyDisk, SimulatedDisk};
use quorate_storage::snapshot::{Catalogue, Owner, SnapshotHead};
use quorate_storage::{Disk, SnapshotRoom, Step, shorten};

use crate::{CLUSTER, Driven, entries, no_matter, options};

const DIR: &str = "log";
const SNAPSHOTS: &str = "snapshots";

/// Writes a snapshot that covers the log up to `index`.
fn cover(disk: &Arc<dyn Disk>, log: &Driven, index: u64) {
    let owner = Owner { cluster_id: CLUSTER, lineage: 0x11 };
    let (catalogue, _) =
        Catalogue::open(Arc::clone(disk), Path::new(SNAPSHOTS), Some(owner)).unwrap();
    let head = SnapshotHead {
        lineage: owner.lineage,
        cluster_id: owner.cluster_id,
        index,
        term: log.log.term_at(index).unwrap(),
        chain: log.log.chain_at(index).unwrap(),
        state_hash: 0,
        meta: Bytes::new(),
    };
    catalogue.write(head, [Bytes::from_static(b"state")]).unwrap();
}

#[test]
fn a_segment_is_begun_only_beside_what_the_next_snapshot_needs() {
    let faulty = FaultyDisk::new(Arc::new(SimulatedDisk::new()));
    let disk: Arc<dyn Disk> = Arc::new(faulty.clone());
    let mut log = Driven::open(&disk, Path::new(DIR));
    for first in (0..200).step_by(20) {
        log.append(entries(first..first + 20, 1));
    }
    let sealed = log.log.segments().len() - 1;
    assert!(sealed > 0);
    let written: u64 = log.log.segments().iter().map(|segment| segment.bytes).sum();
    let needed = written + options().segment_bytes + 1_000;
    let room = |covered| Some(SnapshotRoom { covered, margin: 1_000, ..SnapshotRoom::default() });
    log.log.leave_room(room(None));
    faulty.report_free(needed - 1);
    let mut next = 200;
    let fault = loop {
        log.log.append(entries(next..next + 1, 1), no_matter()).unwrap();
        next += 1;
        if let Step::Full(fault) = log.writer.step(None) {
            break fault;
        }
    };
    assert!(fault.is_full(), "{fault}");
    assert_eq!(log.log.segments().len() - 1, sealed, "the segment that it has is filled");
    // A snapshot of all but the newest entries takes no more than the one before.
    log.log.leave_room(room(Some(next - 2)));
    assert!(matches!(log.writer.step(None), Step::Flushed { .. }));
    assert_eq!(log.contents(), entries(0..next, 1));
}

#[test]
fn a_log_that_has_filled_its_disk_is_shortened_and_opens() {
    for covered in [0, 150, 499] {
        let simulated = SimulatedDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(simulated.clone());
        let mut log = Driven::open(&disk, Path::new(DIR));
        for first in (0..500).step_by(20) {
            log.append(entries(first..first + 20, 1));
        }
        log.writer.flush_mark();
        cover(&disk, &log, covered);
        let segments = log.log.segments();
        drop(log);
        simulated.set_full(true);
        let shortened = shorten(&disk, Path::new(DIR), Path::new(SNAPSHOTS), options());
        let log = Driven::open(&disk, Path::new(DIR));
        let mut whole = segments.iter().filter(|one| one.sealed && one.next_index <= covered + 1);
        let upto = whole.next_back().and_then(|last| last.next_index.checked_sub(1));
        assert_eq!(shortened, upto);
        let first = upto.map_or(0, |upto| upto + 1);
        assert_eq!((log.log.first_index(), log.contents()), (first, entries(first..500, 1)));
        assert!(log.log.chain_at(499).is_ok());
        // Nothing more can go.
        let again = shorten(&disk, Path::new(DIR), Path::new(SNAPSHOTS), options());
        assert_eq!(again, None);
    }
}

#[test]
fn a_log_is_not_shortened_by_a_snapshot_of_another_history() {
    let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
    let mut log = Driven::open(&disk, Path::new(DIR));
    log.append(entries(0..500, 1));
    cover(&disk, &log, 400);
    log.truncate_after(Some(300));
    log.append(entries(301..500, 2));
    drop(log);
    assert_eq!(shorten(&disk, Path::new(DIR), Path::new(SNAPSHOTS), options()), None);
}

#[test]
fn entries_before_a_reset_need_no_room_for_a_snapshot() {
    let faulty = FaultyDisk::new(Arc::new(SimulatedDisk::new()));
    let disk: Arc<dyn Disk> = Arc::new(faulty.clone());
    let mut log = Driven::open(&disk, Path::new(DIR));
    log.log.leave_room(Some(SnapshotRoom { snapshot_bytes: 1_000, ..SnapshotRoom::default() }));
    faulty.report_free(1_000);
    for next in 0.. {
        log.log.append(entries(next..next + 1, 1), no_matter()).unwrap();
        if matches!(log.writer.step(None), Step::Full(_)) {
            break;
        }
    }
    log.log.reset_to(10_000, 2, 7, no_matter()).unwrap();
    while let Step::Flushed { .. } = log.writer.step(None) {}
    assert_eq!((log.log.durable(), log.log.segments().len()), (Some(10_000), 1));
}

/// What the snapshots of the next tests take.
const SNAPSHOT_BYTES: u64 = 3_000;

fn short_room(covered: Option<u64>) -> Option<SnapshotRoom> {
    let (snapshot_bytes, margin) = (SNAPSHOT_BYTES, 10_000);
    Some(SnapshotRoom { covered, snapshot_bytes, spare: 0, margin, is_short: true })
}

/// Leaves so many bytes free on the disk.
fn leave_free(simulated: &SimulatedDisk, bytes: u64) {
    const LARGE: u64 = 1 << 30;
    simulated.set_bytes(LARGE);
    simulated.set_bytes(LARGE - simulated.free_bytes(Path::new(DIR)).unwrap() + bytes);
}

/// Appends entries until one has to wait.
fn append_until_full(log: &mut Driven) {
    for _ in 0..1_000 {
        let next = log.log.next_index();
        log.log.append(entries(next..next + 1, 1), no_matter()).unwrap();
        if matches!(log.writer.step(None), Step::Full(_)) {
            return;
        }
    }
    panic!("no entry waits");
}

#[test]
fn a_log_with_little_space_alternates_with_its_snapshots_and_leaves_their_room() {
    let simulated = SimulatedDisk::new();
    let disk: Arc<dyn Disk> = Arc::new(simulated.clone());
    let mut log = Driven::open(&disk, Path::new(DIR));
    log.append(entries(0..15, 1));
    log.log.leave_room(short_room(None));
    // The snapshot fits only in the space that the active segment has reserved.
    leave_free(&simulated, 2_500);
    for round in 0..20 {
        append_until_full(&mut log);
        let free = disk.free_bytes(Path::new(DIR)).unwrap();
        let written: u64 = log.log.segments().iter().map(|segment| segment.bytes).sum();
        assert!(free >= SNAPSHOT_BYTES + written, "round {round}: {free} free, {written} written");
        let covered = log.log.durable().unwrap();
        log.log.leave_room(short_room(Some(covered)));
        assert!(matches!(log.writer.step(None), Step::Flushed { .. }), "round {round}");
        log.log.purge(covered).unwrap();
        assert_eq!(log.log.segments().len(), 1, "round {round}");
    }
    let (first, next) = (log.log.first_index(), log.log.next_index());
    assert!(first > 200, "{first}");
    drop(log);
    assert_eq!(Driven::open(&disk, Path::new(DIR)).contents(), entries(first..next, 1));
}

#[test]
fn a_start_is_recorded_without_space_for_a_segment_or_a_snapshot() {
    let simulated = SimulatedDisk::new();
    let disk: Arc<dyn Disk> = Arc::new(simulated.clone());
    let mut log = Driven::open(&disk, Path::new(DIR));
    leave_free(&simulated, 2_000);
    log.append(entries(0..2, 1));
    log.log.leave_room(short_room(None));
    log.append(entries(2..4, 1));
    append_until_full(&mut log);
    assert!(disk.free_bytes(Path::new(DIR)).unwrap() >= 900, "later entries wait");
}
