//! Format, listing and retention.

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_storage::snapshot::{self, SnapshotHead};
use quorate_storage::{Record, RecordKind};

use super::open;
use crate::archive::entries::{Encoder, FormatError, decode};
use crate::archive::error::{StoreError, UploadError};
use crate::archive::listing::Period;
use crate::archive::name::{HistoryId, ObjectName};
use crate::archive::store::Store;
use crate::archive::uploading::retention;
use quorate_domain::command::entry::Payload;
use quorate_domain::id::{ClusterId, Lineage};
use quorate_runtime::clock::Clock;

const OWN: HistoryId = HistoryId { cluster: ClusterId(1), lineage: Lineage(2) };

/// Entry N is written at second N.
fn record(index: u64) -> Record {
    let payload = Payload { wall_time_ms: index * 1_000, ..Payload::default() }.encode();
    Record { kind: RecordKind::Commands, index, term: 1, payload }
}

fn entries(history: HistoryId, range: RangeInclusive<u64>) -> (ObjectName, Bytes) {
    let mut encoder = Encoder::new(history, 7, 0);
    for index in range {
        encoder.push(&record(index), index.is_multiple_of(2).then_some(index));
    }
    encoder.finish().unwrap()
}

fn fill(store: &Store, history: HistoryId, snapshots: &[u64], ranges: &[RangeInclusive<u64>]) {
    for &index in snapshots {
        let (cluster_id, lineage, meta) = (history.cluster.0, history.lineage.0, Bytes::new());
        let head =
            SnapshotHead { cluster_id, lineage, index, term: 1, chain: 7, state_hash: 0, meta };
        let pieces = snapshot::encode(&head, [Bytes::from(vec![1; 999])].into_iter());
        let name = ObjectName::snapshot(history, index, index * 1_000, 7);
        store.put(&name, pieces.flat_map(Result::unwrap).collect()).unwrap();
    }
    for (name, bytes) in ranges.iter().map(|range| entries(history, range.clone())) {
        store.put(&name, bytes).unwrap();
    }
}

fn ranges(periods: &[Period]) -> Vec<(u64, u64)> {
    periods.iter().map(|period| (period.first, period.last)).collect()
}

/// Retains ten seconds.
fn expire(store: &Store, now_ms: u64) -> Result<(), UploadError> {
    retention::apply(store, &store.history(OWN).unwrap(), now_ms, Duration::from_secs(10), |_| {
        Ok(())
    })
}

#[test]
fn version_1_keeps_its_names_and_bytes() {
    let (name, bytes) = entries(OWN, 4..=4);
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        name.to_string(),
        "0000000000000001-0000000000000002/\
         00000000000000000004-00000000000000000004-4000-4000-f18debe34545ffb7.entries"
    );
    assert_eq!(
        digits,
        "51554f52454e545201000700000000000000\
         02010000000000000001040000000000000013000000\
         010000000000000000a00f0000000000000000\
         4a2c07252af4bea0"
    );
    assert_eq!(ObjectName::parse(OWN, &name.file()), Some(name));
}

#[test]
fn every_changed_bit_wrong_length_and_wrong_name_is_detected() {
    let (name, bytes) = entries(OWN, 3..=4);
    let read =
        decode(&name, &bytes).unwrap().into_iter().map(|entry| (entry.record, entry.state_hash));
    assert_eq!(read.collect::<Vec<_>>(), [(record(3), None), (record(4), Some(4))]);
    for bit in 0..8 * bytes.len() {
        let mut damaged = bytes.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(&name, &damaged).is_err(), "bit {bit}");
        assert!(decode(&name, &bytes[..bit / 8]).is_err(), "{} bytes", bit / 8);
    }
    assert_eq!(decode(&name, &[&bytes[..], &[0]].concat()), Err(FormatError::Length));
    for wrong in [
        ObjectName { first: 4, last: 5, ..name },
        ObjectName { last: u64::MAX - 1, ..name },
        ObjectName { latest_ms: 1, ..name },
        ObjectName { history: HistoryId { cluster: ClusterId(9), ..OWN }, ..name },
    ] {
        assert!(decode(&wrong, &bytes).is_err(), "{wrong}");
    }
}

#[test]
fn a_missing_or_damaged_object_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let (store, (name, bytes)) = (open(dir.path()), entries(OWN, 1..=2));
    assert!(matches!(store.read_entries(&name), Err(StoreError::Missing { .. })));
    store.put(&name, bytes.slice(..40)).unwrap();
    let error = store.read_entries(&name).unwrap_err();
    assert_eq!(error.to_string(), format!("the object {name} is damaged: its length is wrong"));
}

#[test]
fn overlapping_objects_form_periods_and_missing_ones_gaps() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    fill(&store, OWN, &[2, 8, 20], &[3..=5, 3..=9, 6..=7, 8..=12, 15..=22, 25..=26]);
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    fs::write(dir.path().join(format!("{OWN}/1-2-3.backup")), "").unwrap();
    let [history] = &store.list().unwrap()[..] else { panic!("there is one history") };
    assert_eq!(ranges(&history.periods()), [(2, 12), (20, 22)]);
    assert_eq!(ranges(&history.gaps()), [(13, 19), (23, 26)]);
    assert_eq!((history.gaps()[0].from_ms, history.gaps()[0].until_ms), (12_000, 20_000));
}

#[test]
fn retention_keeps_the_whole_period_the_newest_snapshot_and_other_histories() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let others =
        [HistoryId { cluster: ClusterId(9), ..OWN }, HistoryId { lineage: Lineage(9), ..OWN }];
    for id in others.into_iter().chain([OWN]) {
        fill(&store, id, &[1, 10, 20], &[2..=8, 9..=12, 13..=20, 21..=25]);
    }
    for (now_ms, first, objects) in [(19_999, 1, 4), (20_000, 10, 3), (9_000_000, 20, 1)] {
        expire(&store, now_ms).unwrap();
        let history = store.history(OWN).unwrap();
        assert_eq!(
            (ranges(&history.periods()), history.entries.len()),
            (vec![(first, 25)], objects)
        );
    }
    for id in others {
        assert_eq!(ranges(&store.history(id).unwrap().periods()), [(1, 25)]);
    }
}

#[test]
fn a_clock_that_is_far_ahead_of_the_store_makes_nothing_expire() {
    let dir = tempfile::tempdir().unwrap();
    let (store, now_ms, day) =
        (open(dir.path()), Clock::system().wall_ms(), Duration::from_secs(86_400));
    fill(&store, OWN, &[now_ms / 1_000 - 60, now_ms / 1_000], &[]);
    let before = store.history(OWN).unwrap();
    retention::apply(&store, &before, 2 * now_ms, day, |_| Ok(())).unwrap();
    assert_eq!(store.history(OWN).unwrap(), before);
}

#[test]
fn a_damaged_snapshot_makes_nothing_expire() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    fill(&store, OWN, &[1, 10], &[2..=10, 11..=12]);
    let before = store.history(OWN).unwrap();
    let file = dir.path().join(before.snapshots[1].name.to_string());
    let mut bytes = fs::read(&file).unwrap();
    bytes[500] ^= 1;
    fs::write(file, bytes).unwrap();
    assert!(matches!(expire(&store, 99_000), Err(UploadError::Unverified { .. })));
    assert_eq!(store.history(OWN).unwrap().periods(), before.periods());
}

#[test]
fn a_killed_upload_is_never_listed_and_is_removed_once_it_is_old() {
    let dir = tempfile::tempdir().unwrap();
    let (store, folder) = (open(dir.path()), dir.path().join(OWN.to_string()));
    let files =
        || fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path()).collect::<Vec<_>>();
    let name = ObjectName::snapshot(OWN, 1, 1, 1);
    drop(store.begin(&name).unwrap());
    assert!(files().is_empty());
    let mut running = store.begin(&name).unwrap();
    running.put("half".into()).unwrap();
    fs::write(folder.join("notes#1"), "").unwrap();
    expire(&store, Clock::system().wall_ms()).unwrap();
    assert_eq!((files().len(), store.list().unwrap().len()), (2, 0));
    for file in files() {
        File::open(file).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    expire(&store, Clock::system().wall_ms()).unwrap();
    assert_eq!(files(), [folder.join("notes#1")]);
}
