//! Every flush of an open log fails once. The result is always the same: the log is poisoned, and
//! nothing is acknowledged any more. The rows are those in the documentation of the crate.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use bytes::Bytes;
use quorate_storage::disk::{FaultKind, FaultyDisk, SimulatedDisk};
use quorate_storage::{
    Disk, DiskOperation, OpenMode, Preparation, RepairEntries, SegmentPreallocator, Tail,
};

use crate::{Driven, entries, no_matter};

const DIR: &str = "log";
/// Entries before the work of a row.
const BEFORE: u64 = 60;

struct Setup {
    log: Driven,
    preallocator: SegmentPreallocator,
    faulty: FaultyDisk,
    simulated: SimulatedDisk,
}

/// An operation of a log, its preparation, and the number of its flushes: of files, of folders.
struct Row {
    name: &'static str,
    before: fn(&mut Setup),
    work: fn(&mut Setup),
    flushes: (u64, u64),
}

const ROWS: &[Row] = &[
    Row { name: "a group", before: nothing, work: append, flushes: (1, 0) },
    Row { name: "a hard state", before: nothing, work: save_state, flushes: (2, 0) },
    Row { name: "a durable mark", before: append, work: mark, flushes: (1, 0) },
    Row { name: "a truncation", before: nothing, work: truncate, flushes: (1, 0) },
    Row { name: "the next segment", before: fill_segment, work: append, flushes: (1, 1) },
    Row { name: "a preallocated file", before: fill_segment, work: prepare, flushes: (1, 0) },
    Row { name: "a footer", before: rotate, work: prepare, flushes: (1, 0) },
    Row { name: "a purge", before: nothing, work: purge, flushes: (2, 1) },
    Row { name: "cleared doubts", before: reopen_cut, work: clear_doubts, flushes: (2, 1) },
    Row { name: "a reset", before: nothing, work: reset, flushes: (3, 3) },
    Row {
        name: "a repair of the active segment",
        before: damage_last,
        work: repair,
        flushes: (2, 1),
    },
    Row {
        name: "a repair of a sealed segment",
        before: damage_first,
        work: repair,
        flushes: (2, 2),
    },
];

impl Setup {
    fn new() -> Self {
        let simulated = SimulatedDisk::new();
        let faulty = FaultyDisk::new(Arc::new(simulated.clone()));
        let disk: Arc<dyn Disk> = Arc::new(faulty.clone());
        let mut log = Driven::open(&disk, Path::new(DIR));
        log.append(entries(0..BEFORE, 1));
        let preallocator = log.log.preallocator();
        Self { log, preallocator, faulty, simulated }
    }

    fn flushes(&self) -> (u64, u64) {
        (self.faulty.calls(DiskOperation::Sync), self.faulty.calls(DiskOperation::SyncDir))
    }

    fn append_one(&mut self) {
        let next = self.log.log.next_index();
        // The rows check the result.
        let _ = self.log.log.append(entries(next..next + 1, 1), no_matter());
        self.log.drain();
    }

    fn damage(&self, index: u64) {
        let position = self.log.log.located(index).unwrap().position;
        let segments = self.log.log.segments();
        let segment = segments.iter().find(|segment| segment.id == position.segment).unwrap();
        let file = self.simulated.open(&segment.path, OpenMode::Write).unwrap();
        file.write_all_at(b"#", position.offset + 40).unwrap();
    }
}

fn nothing(_: &mut Setup) {}

fn append(setup: &mut Setup) {
    setup.append_one();
}

fn save_state(setup: &mut Setup) {
    let _ = setup.log.log.save_hard_state(Bytes::from_static(b"term 3"), no_matter());
    setup.log.drain();
}

fn mark(setup: &mut Setup) {
    setup.log.writer.flush_mark();
}

fn truncate(setup: &mut Setup) {
    setup.log.log.truncate_after(Some(BEFORE - 3), no_matter()).unwrap();
    setup.log.drain();
}

/// Fills the segment until the next entry does not fit.
fn fill_segment(setup: &mut Setup) {
    let segments = setup.log.log.segments().len();
    let fork = |setup: &Setup| setup.log.log.segments().last().unwrap().bytes;
    while setup.log.log.segments().len() == segments && fork(setup) < 4096 - 200 {
        setup.append_one();
    }
    assert_eq!(setup.log.log.segments().len(), segments);
}

fn rotate(setup: &mut Setup) {
    let segments = setup.log.log.segments().len();
    while setup.log.log.segments().len() == segments {
        setup.append_one();
    }
}

fn prepare(setup: &mut Setup) {
    assert_ne!(setup.preallocator.step(None), Preparation::Idle);
}

fn purge(setup: &mut Setup) {
    let _ = setup.log.log.purge(BEFORE / 2);
}

fn clear_doubts(setup: &mut Setup) {
    let _ = setup.log.log.clear_doubts();
}

fn reset(setup: &mut Setup) {
    setup.log.log.reset_to(1_000, 7, 0xabc, no_matter()).unwrap();
    setup.log.drain();
}

/// Opened with a damaged end.
fn reopen_cut(setup: &mut Setup) {
    setup.append_one();
    let last = setup.log.log.segments().pop().unwrap();
    let file = setup.simulated.open(&last.path, OpenMode::Write).unwrap();
    file.write_all_at(&[7; 50], last.bytes).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(setup.faulty.clone());
    setup.log = Driven::open(&disk, Path::new(DIR));
    assert!(matches!(setup.log.report.tail, Tail::Cut(_)));
}

fn damage_last(setup: &mut Setup) {
    append(setup);
    append(setup);
    setup.damage(setup.log.log.next_index() - 2);
}

fn damage_first(setup: &mut Setup) {
    rotate(setup);
    setup.damage(BEFORE / 2);
}

/// Fills the first damage from a log with the same entries.
fn repair(setup: &mut Setup) {
    let log = &setup.log.log;
    let plans =
        log.segments().into_iter().filter_map(|segment| log.repair_plan(segment.id).unwrap());
    let plan = plans.into_iter().next().unwrap();
    let mut donor =
        Driven::open(&(Arc::new(SimulatedDisk::new()) as Arc<dyn Disk>), Path::new(DIR));
    donor.append(entries(0..log.next_index(), 1));
    let (chain_before, records) = donor.log.read_chained(plan.needed.clone(), usize::MAX).unwrap();
    let repaired = log.repair(&plan, &RepairEntries { chain_before, records });
    assert_eq!(repaired.is_ok(), log.poisoned().is_none(), "{repaired:?}");
}

#[test]
fn each_flush_that_fails_poisons_the_log() {
    for Row { name, before, work, flushes } in ROWS {
        let mut setup = Setup::new();
        before(&mut setup);
        let counted = setup.flushes();
        work(&mut setup);
        let now = setup.flushes();
        assert_eq!((now.0 - counted.0, now.1 - counted.1), *flushes, "{name}");
        assert_eq!(setup.log.log.poisoned(), None, "{name}");
        let of_files = (1..=flushes.0).map(|nth| (DiskOperation::Sync, nth));
        let of_folders = (1..=flushes.1).map(|nth| (DiskOperation::SyncDir, nth));
        for (operation, nth) in of_files.chain(of_folders) {
            // Missing space is detected before a flush; in a flush it is a failure.
            for kind in [FaultKind::Io, FaultKind::Full] {
                let mut setup = Setup::new();
                before(&mut setup);
                setup.faulty.fail(operation, nth, kind);
                work(&mut setup);
                let poisoned = setup.log.log.poisoned();
                let fault = poisoned.map(|poisoned| poisoned.fault.operation);
                assert_eq!(fault, Some(operation), "{name}, {operation} {nth}, {kind:?}");
                let next = setup.log.log.next_index();
                assert!(setup.log.log.append(entries(next..next + 1, 9), no_matter()).is_err());
            }
        }
    }
}

/// They follow one another at a node's first start, which takes seconds on a slow disk. One more call finds that there
/// is no quarantine.
#[test]
fn a_new_log_takes_five_flushes_of_files_and_three_of_its_folder() {
    let faulty = FaultyDisk::new(Arc::new(SimulatedDisk::new()));
    let disk: Arc<dyn Disk> = Arc::new(faulty.clone());
    let _log = Driven::open(&disk, Path::new(DIR));
    assert_eq!(
        (faulty.calls(DiskOperation::Sync), faulty.calls(DiskOperation::SyncDir)),
        (5, 3 + 1)
    );
}

/// A voter answers then, and an election waits for its answer.
#[test]
fn a_hard_state_is_durable_after_one_flush() {
    let mut setup = Setup::new();
    let (before, faulty) = (setup.flushes().0, setup.faulty.clone());
    let (sender, receiver) = sync_channel(1);
    let done = Box::new(move |saved: Result<(), _>| {
        sender.send((saved.is_ok(), faulty.calls(DiskOperation::Sync) - before)).unwrap();
    });
    setup.log.log.save_hard_state(Bytes::from_static(b"term 3"), done).unwrap();
    setup.log.drain();
    assert_eq!(receiver.try_recv(), Ok((true, 1)));
}
