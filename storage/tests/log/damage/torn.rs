//! A write that lacks a sector is cut without doubt, and damage to a complete write never is.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::disk::SimulatedDisk;
use quorate_storage::inspect::quarantined_bytes;
use quorate_storage::record::{DURABLE_MARK_BYTES, ENTRY_HEAD_BYTES};
use quorate_storage::{Disk, LogOptions, MemberLoss, OpenError, Record, Tail, accept_damaged_end};

use super::{DIR, last_segment, try_open};
use crate::{Driven, entry, options};

const SECTOR: usize = 512;

/// A log whose last write is a group that no mark follows.
struct LastWrite {
    disk: SimulatedDisk,
    path: PathBuf,
    /// The last segment, with all of the write.
    whole: Vec<u8>,
    /// Where the write is in it.
    range: Range<usize>,
    contents: Vec<Record>,
}

impl LastWrite {
    /// One entry, and then a write with these payloads that begins at the offset `start`.
    fn new(start: usize, payloads: &[Vec<u8>]) -> (Self, Driven) {
        let disk = SimulatedDisk::new();
        let mut log = try_open(&disk).unwrap();
        let end = |log: &Driven| log.log.segments().last().unwrap().bytes as usize;
        log.save_hard_state("the vote");
        let padding = start - end(&log) - DURABLE_MARK_BYTES - ENTRY_HEAD_BYTES;
        log.append(vec![entry(0, 1, &"x".repeat(padding))]);
        let record = |(index, payload): (u64, &Vec<u8>)| Record {
            payload: payload.clone().into(),
            ..entry(index, 1, "")
        };
        log.append((1..).zip(payloads).map(record).collect());
        assert_eq!(log.log.segments().len(), 1);
        let path = last_segment(&disk);
        let (whole, range) = (disk.bytes(&path).unwrap(), start..end(&log));
        (Self { disk, path, whole, range, contents: log.contents() }, log)
    }

    /// The parts of the write that are in one sector each.
    fn sectors(&self) -> Vec<Range<usize>> {
        let Range { start, end } = self.range;
        let part = |sector: usize| start.max(sector * SECTOR)..end.min((sector + 1) * SECTOR);
        (start / SECTOR..end.div_ceil(SECTOR)).map(part).collect()
    }

    /// A copy of the disk with a change to the segment.
    fn with(&self, change: impl FnOnce(&mut Vec<u8>)) -> SimulatedDisk {
        let (disk, mut bytes) = (self.disk.fork(), self.whole.clone());
        change(&mut bytes);
        disk.put(&self.path, bytes);
        disk
    }

    /// Checks that the log opens without doubt, twice, and returns whether it reported a torn write.
    fn check_without_doubt(&self, disk: &SimulatedDisk, what: &str) -> bool {
        let log = try_open(disk).unwrap();
        assert_eq!(log.report.tail, Tail::Proven, "{what}");
        assert_eq!(quarantined_bytes(disk, Path::new("")).unwrap(), 0, "{what}");
        let found = log.contents();
        assert_eq!(found, self.contents[..found.len().max(1)], "{what}");
        let again = try_open(disk).unwrap();
        assert_eq!((again.report.tail, again.report.torn), (Tail::Proven, None), "{what}");
        assert_eq!(again.contents(), found, "{what}");
        log.report.torn.is_some()
    }
}

fn is_doubted(disk: &SimulatedDisk) -> bool {
    matches!(try_open(disk).unwrap().report.tail, Tail::Cut(_))
}

fn text(bytes: usize) -> Vec<u8> {
    vec![b'v'; bytes]
}

/// Offsets at which a sector ends within the mark of a write, or within the head of its first record.
fn starts() -> impl Iterator<Item = usize> {
    SECTOR - DURABLE_MARK_BYTES - ENTRY_HEAD_BYTES - 1..=SECTOR
}

#[test]
fn any_subset_of_the_sectors_of_a_write_is_cut_without_doubt() {
    let with_zeros = [vec![0; 1_100], text(7)].concat();
    let mut torn = 0;
    for payloads in [vec![text(20)], vec![text(600), text(700)], vec![with_zeros, text(300)]] {
        for start in starts() {
            let (write, _) = LastWrite::new(start, &payloads);
            let sectors = write.sectors();
            for lost in 1..1_usize << sectors.len() {
                let is_lost = |(number, _): &(usize, _)| lost >> number & 1 == 1;
                let disk = write.with(|bytes| {
                    for (_, sector) in sectors.iter().cloned().enumerate().filter(is_lost) {
                        bytes[sector].fill(0);
                    }
                });
                // The loss of a single bit cannot be distinguished from a flipped one.
                let left = disk.bytes(&write.path).unwrap();
                let lost_bits = left.iter().zip(&write.whole).map(|(a, b)| (a ^ b).count_ones());
                if lost_bits.sum::<u32>() > 1 {
                    let what = format!("at {start}, without the sectors {lost:b}");
                    torn += usize::from(write.check_without_doubt(&disk, &what));
                }
            }
            for sector in sectors {
                let disk = write.with(|bytes| bytes.truncate(sector.start));
                write.check_without_doubt(&disk, &format!("at {start}, up to {}", sector.start));
            }
        }
    }
    assert!(torn > 2_000, "{torn}");
}

#[test]
fn a_flipped_bit_in_the_last_write_is_doubted_whatever_its_value() {
    let lone_bit = [vec![0; 700], vec![1], vec![0; 700]].concat();
    // The length of a record with 231 bytes of payload begins with a zero, and that with 7 has a single bit.
    for payload in [vec![0; 1_400], lone_bit, text(231), text(7)] {
        for start in [300, SECTOR - DURABLE_MARK_BYTES - 1, SECTOR - 38, SECTOR - 1] {
            let (write, _) = LastWrite::new(start, std::slice::from_ref(&payload));
            for at in write.range.clone() {
                let is_head = at < start + DURABLE_MARK_BYTES + ENTRY_HEAD_BYTES;
                for bit in 0..if is_head { 8 } else { 1 } {
                    let disk = write.with(|bytes| bytes[at] ^= 1 << bit);
                    assert!(is_doubted(&disk), "at {start}, bit {bit} of byte {at}");
                }
            }
        }
    }
}

#[test]
fn garbage_in_a_value_of_zeros_is_doubted() {
    let (write, _) = LastWrite::new(300, &[vec![0; 2_000]]);
    for sector in write.sectors() {
        assert!(is_doubted(&write.with(|bytes| bytes[sector].fill(0xa5))));
    }
}

#[test]
fn a_write_that_is_known_to_have_been_flushed_is_not_torn() {
    let (write, _) = LastWrite::new(300, &[text(1_500)]);
    let blank = |bytes: &mut Vec<u8>| bytes[SECTOR..2 * SECTOR].fill(0);
    // A sector of the next write has reached the disk.
    assert!(is_doubted(&write.with(|bytes| {
        blank(bytes);
        bytes[5 * SECTOR..6 * SECTOR].fill(7);
    })));
    for (known_flushed, is_torn) in [(0, true), (1, false)] {
        let disk: Arc<dyn Disk> = Arc::new(write.with(blank));
        let options = LogOptions { known_flushed: Some(known_flushed), ..options() };
        let report = Driven::open_with(&disk, Path::new(DIR), options).unwrap().report;
        assert_eq!((report.torn.is_some(), report.tail == Tail::Proven), (is_torn, is_torn));
    }
}

#[test]
fn a_mark_whose_records_are_missing_does_not_excuse_the_next_write() {
    let (write, _) = LastWrite::new(SECTOR - DURABLE_MARK_BYTES, &[text(2_000)]);
    let disk = write.with(|bytes| bytes[SECTOR..].fill(0));
    let mut log = try_open(&disk).unwrap();
    let start = log.log.segments().last().unwrap().bytes as usize;
    log.append(vec![entry(1, 1, "acknowledged")]);
    let path = last_segment(&disk);
    let mut bytes = disk.bytes(&path).unwrap();
    bytes[start + 10] ^= 1;
    disk.put(&path, bytes);
    assert!(is_doubted(&disk));
}

#[test]
fn the_bytes_of_a_torn_write_are_kept() {
    let (write, _) = LastWrite::new(300, &[text(1_500)]);
    let disk = write.with(|bytes| bytes[SECTOR..2 * SECTOR].fill(0));
    let left = disk.bytes(&write.path).unwrap();
    let torn = try_open(&disk).unwrap().report.torn.unwrap();
    assert_eq!((torn.from_index, torn.offset), (1, 341));
    let kept = disk.bytes(Path::new("log/torn/0000000000000001.seg.00000155")).unwrap();
    assert_eq!(kept, left[341..write.range.end]);
}

#[test]
fn an_accepted_loss_holds_for_that_damage_only() {
    let accept = |disk: &SimulatedDisk| {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        accept_damaged_end(&disk, Path::new(DIR), &options(), None).unwrap()
    };
    let flip = |disk: &SimulatedDisk, at: usize| {
        let mut bytes = disk.bytes(&last_segment(disk)).unwrap();
        bytes[at] ^= 1;
        disk.put(&last_segment(disk), bytes);
    };
    for is_marked in [false, true] {
        let (write, mut log) = LastWrite::new(300, &[text(100)]);
        if is_marked {
            log.writer.flush_mark();
        }
        assert_eq!(accept(&write.disk.fork()), None, "nothing is damaged");
        let disk = write.disk.fork();
        flip(&disk, 250);
        assert_eq!(accept(&disk), Some(MemberLoss::From(0)), "a hole that an entry follows");
        let log = try_open(&disk).unwrap();
        assert!(log.log.is_loss_accepted() && log.contents().is_empty());

        let disk = write.disk.fork();
        flip(&disk, write.range.end - 1);
        assert_eq!(matches!(try_open(&disk.fork()), Err(OpenError::Hole(_))), is_marked);
        assert_eq!(accept(&disk), Some(MemberLoss::From(1)));
        let mut log = try_open(&disk).unwrap();
        assert!(log.log.is_loss_accepted() && is_doubted(&disk));
        assert_eq!(log.contents(), write.contents[..1]);
        assert!(log.report.hard_state_proven);

        log.append(vec![entry(1, 2, "another")]);
        flip(&disk, log.log.segments().last().unwrap().bytes as usize - 1);
        assert!(!try_open(&disk).unwrap().log.is_loss_accepted());
    }
}
