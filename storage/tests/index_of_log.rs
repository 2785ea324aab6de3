//! The index of a log on the simulated disk: built, damaged, lost, rebuilt, pruned.
#![expect(clippy::panic, reason = "a failed helper fails its test")]
#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]
#![expect(clippy::indexing_slicing, reason = "tests index what they have just built")]

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_storage::disk::SimulatedDisk;
use quorate_storage::index::{
    BITMAP_BYTES_MAX, Index, IndexDamage, IndexError, IndexLocation, IndexOptions, IndexReport,
    IndexState, IndexStep, IndexWorker, MemoryStore, OFFERED_BYTES_MAX, QUARANTINES_MAX, Replay,
    Replayed, Tree,
};
use quorate_storage::snapshot::Owner;
use quorate_storage::{Log, LogOptions, Record, RecordKind, Writer};

const OWNER: Owner = Owner { cluster_id: 7, lineage: 8 };
const STEPS_MAX: usize = 2_000;

/// A log whose entries are words: each word is a command, and its own key.
struct Node {
    log: Log,
    writer: Writer,
}

impl Node {
    fn new() -> Self {
        let disk = SimulatedDisk::new();
        let mut options = LogOptions::new(OWNER.cluster_id, OWNER.lineage);
        options.segment_bytes = 16 << 10;
        let (log, writer, _) = Log::open(Arc::new(disk), Path::new("log"), options).unwrap();
        Self { log, writer }
    }

    fn with_entries(count: u64) -> Self {
        let mut node = Self::new();
        node.append(count);
        node
    }

    /// Appends entries and makes them durable, in groups far below a segment.
    fn append(&mut self, count: u64) {
        for start in (0..count).step_by(25) {
            self.append_unflushed((count - start).min(25));
            self.flush();
        }
    }

    fn flush(&mut self) {
        while self.log.durable().is_none_or(|durable| durable + 1 < self.log.next_index()) {
            self.writer.step(None);
        }
    }

    fn append_unflushed(&mut self, count: u64) {
        for _ in 0..count {
            let record = record(self.log.next_index());
            self.log.append(vec![record], Box::new(|_| ())).unwrap();
        }
    }

    fn entries(&self) -> Range<u64> {
        self.log.first_index()..self.log.next_index()
    }

    /// An index whose replay starts at the log's first entry.
    fn index(&self, place: &IndexLocation) -> (Index, IndexWorker) {
        let log = self.log.clone();
        self.index_with(place, OWNER, move |entries, each| {
            let first = log.first_index();
            if entries.start < first {
                return Replayed::StartsAt(first);
            }
            for entry in entries.clone() {
                each(entry, &bitmap(entry));
            }
            Replayed::UpTo(entries.end)
        })
    }

    fn index_with(
        &self,
        place: &IndexLocation,
        owner: Owner,
        replay: impl FnMut(Range<u64>, &mut dyn FnMut(u64, &[u8])) -> Replayed + Send + 'static,
    ) -> (Index, IndexWorker) {
        let keys = Arc::new(|record: &Record, post: &mut dyn FnMut(&[u8], u16)| {
            for (number, word) in (0..).zip(words(record)) {
                post(word.as_bytes(), number);
            }
        });
        let replay: Replay = Box::new(replay);
        IndexWorker::new(place.clone(), self.log.clone(), IndexOptions { owner, keys, replay })
    }

    fn offer_all(&self, index: &Index) {
        self.offer_from(index, self.log.first_index());
    }

    fn offer_from(&self, index: &Index, start: u64) {
        for entry in start..self.log.next_index() {
            index.offer(entry, &bitmap(entry));
        }
    }

    /// The expected result of a lookup in a range of entries, from reading the log.
    fn occurrences(&self, word: &str, entries: Range<u64>) -> Vec<u64> {
        let mut found = Vec::new();
        for record in self.log.read(entries, usize::MAX).unwrap() {
            for (number, other) in (0..).zip(words(&record)) {
                let is_ineffective = bitmap(record.index)[0] & (1 << number) != 0;
                if other == word && !is_ineffective {
                    found.push(record.index << 16 | number);
                }
            }
        }
        found
    }
}

/// Apply changes nothing by the first word of every third entry, and by no padding.
fn bitmap(entry: u64) -> [u8; 1] {
    [0b1000 | u8::from(entry.is_multiple_of(3))]
}

fn record(index: u64) -> Record {
    let text = format!("all w{} w{} pad{}", index % 7, index % 50, "x".repeat(80));
    Record { kind: RecordKind::Commands, index, term: 1, payload: Bytes::from(text) }
}

fn words(record: &Record) -> Vec<String> {
    String::from_utf8(record.payload.to_vec()).unwrap().split(' ').map(str::to_owned).collect()
}

/// Steps until there is nothing to do; returns the reports of rebuilds.
fn settle(worker: &mut IndexWorker) -> Vec<IndexReport> {
    let mut reports = Vec::new();
    for _ in 0..STEPS_MAX {
        match worker.step(None) {
            IndexStep::Idle | IndexStep::Closed => return reports,
            IndexStep::Rebuilding(report) => reports.push(report),
            IndexStep::Refused { .. } => {
                // sled releases its lock shortly after it is dropped.
                worker.step(Some(std::time::Duration::from_millis(20)));
            }
            step @ (IndexStep::Off | IndexStep::Unreadable { .. }) => panic!("{step:?}"),
            IndexStep::Working | IndexStep::Written { .. } | IndexStep::Segment(_) => {}
        }
    }
    panic!("the index does not become idle");
}

/// Compares everything in the index with the log.
#[track_caller]
fn check(node: &Node, index: &Index) {
    assert_eq!(index.status().state, IndexState::Serving);
    let sealed: Vec<u64> =
        node.log.segments().iter().filter(|segment| segment.sealed).map(|s| s.id).collect();
    let indexed = index.segments();
    assert_eq!(indexed.iter().map(|segment| segment.id).collect::<Vec<_>>(), sealed);
    for segment in &indexed {
        let entries = segment.first_index.max(node.log.first_index())..segment.next_index;
        for word in ["all", "w0", "w3", "w49", "nothing"] {
            let mut found = index.postings(segment.id, word.as_bytes()).unwrap();
            found.retain(|position| position >> 16 >= entries.start);
            assert_eq!(found, node.occurrences(word, entries.clone()), "{word} in {segment:?}");
        }
    }
    let first = node.log.first_index();
    let rest = indexed.last().map_or(first, |segment| segment.next_index);
    let ineffective = index.ineffective(rest..node.log.next_index()).unwrap();
    for entry in rest..node.log.next_index() {
        let expected = entry.is_multiple_of(3);
        assert_eq!(ineffective.contains(entry, 0), expected, "{entry}");
        assert!(!ineffective.contains(entry, 1) && ineffective.contains(entry, 3));
    }
}

/// Runs a test with both stores.
fn on_both(test: impl Fn(&IndexLocation)) {
    test(&IndexLocation::Memory(MemoryStore::new()));
    let scratch = tempfile::tempdir().unwrap();
    test(&IndexLocation::Folder(scratch.path().join("index")));
}

#[test]
fn commands_with_an_effect_are_found_by_their_keys() {
    on_both(|place| {
        let mut node = Node::with_entries(1_000);
        let (index, mut worker) = node.index(place);
        assert!(matches!(index.postings(1, b"all"), Err(IndexError::Unavailable { .. })));
        node.offer_all(&index);
        settle(&mut worker);
        assert!(index.segments().len() > 5);
        check(&node, &index);
        node.append(300);
        node.offer_all(&index);
        assert_eq!(settle(&mut worker), []);
        check(&node, &index);
        assert!(matches!(index.postings(999, b"all"), Err(IndexError::UnknownSegment { .. })));
    });
}

/// Entries that were truncated before they were committed, in an earlier segment.
#[test]
fn keys_are_found_in_a_segment_with_many_leaves() {
    const BUSY: u16 = 1_000;
    let long_key = |entry: u64| format!("{entry:04}").repeat(250).into_bytes();
    let keys = Arc::new(move |record: &Record, post: &mut dyn FnMut(&[u8], u16)| {
        post(&long_key(record.index), 0);
        (0..BUSY).for_each(|number| post(b"0050 busy", number));
    });
    let node = Node::with_entries(300);
    let options = IndexOptions { owner: OWNER, keys, replay: Box::new(|_, _| Replayed::NotNow) };
    let place = IndexLocation::Memory(MemoryStore::new());
    let (index, mut worker) = IndexWorker::new(place, node.log.clone(), options);
    node.entries().for_each(|entry| index.offer(entry, &[]));
    settle(&mut worker);
    let segment = index.segments()[0];
    assert!(segment.leaves > 2, "{segment:?}");
    let entries = segment.first_index..segment.next_index;
    for entry in entries.clone() {
        assert_eq!(index.postings(segment.id, &long_key(entry)).unwrap(), [entry << 16]);
    }
    let of_entry = |entry: u64| (0..BUSY).map(move |number| entry << 16 | u64::from(number));
    let busy: Vec<u64> = entries.flat_map(of_entry).collect();
    assert_eq!(index.postings(segment.id, b"0050 busy").unwrap(), busy);
    for absent in [&b""[..], b"0050", b"z"] {
        assert!(index.postings(segment.id, absent).unwrap().is_empty());
    }
}

#[test]
fn an_entry_that_replaced_another_is_indexed_once() {
    let mut node = Node::with_entries(300);
    let kept = node.log.next_index() - 180;
    assert!(node.log.segments().iter().filter(|segment| segment.first_index > kept).count() > 1);
    node.log.truncate_after(Some(kept), Box::new(|_| ())).unwrap();
    node.append(400);
    let (index, mut worker) = node.index(&IndexLocation::Memory(MemoryStore::new()));
    node.offer_all(&index);
    settle(&mut worker);
    let end = index.segments().last().unwrap().next_index;
    let of = |segment: &quorate_storage::index::IndexedSegment| {
        index.postings(segment.id, b"all").unwrap()
    };
    let mut found: Vec<u64> = index.segments().iter().flat_map(of).collect();
    found.sort_unstable();
    found.dedup();
    assert_eq!(found, node.occurrences("all", node.log.first_index()..end));
}

#[test]
fn a_closed_index_continues_where_it_ended() {
    on_both(|place| {
        let mut node = Node::with_entries(500);
        {
            let (index, mut worker) = node.index(place);
            node.offer_all(&index);
            settle(&mut worker);
            index.close();
            assert!(matches!(worker.step(None), IndexStep::Closed));
        }
        let before = node.log.next_index();
        node.append(100);
        let (index, mut worker) =
            node.index_with(place, OWNER, |entries, _| panic!("{entries:?} need no replay"));
        node.offer_from(&index, before);
        assert_eq!(settle(&mut worker), []);
        check(&node, &index);
    });
}

#[test]
fn a_deleted_index_is_rebuilt_and_reported_as_missing() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("index");
    let place = IndexLocation::Folder(dir.clone());
    let node = Node::with_entries(800);
    {
        let (index, mut worker) = node.index(&place);
        node.offer_all(&index);
        settle(&mut worker);
    }
    std::fs::remove_dir_all(&dir).unwrap();
    // The node starts from a snapshot near the end: only the last entries are applied again.
    let (index, mut worker) = node.index(&place);
    node.offer_from(&index, node.log.next_index() - 10);
    let reports = settle(&mut worker);
    assert_eq!(reports, [IndexReport { damage: IndexDamage::Missing, moved_to: None }]);
    check(&node, &index);
}

/// Builds an index in a folder, damages the folder, and lets a new worker find that.
fn after_damage(damage: impl Fn(&Path)) -> Vec<IndexReport> {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("index");
    let place = IndexLocation::Folder(dir.clone());
    let node = Node::with_entries(400);
    {
        let (index, mut worker) = node.index(&place);
        node.offer_all(&index);
        settle(&mut worker);
    }
    damage(&dir);
    let (index, mut worker) = node.index(&place);
    node.offer_from(&index, node.log.next_index() - 1);
    let reports = settle(&mut worker);
    check(&node, &index);
    for report in &reports {
        if let Some(moved_to) = &report.moved_to {
            assert!(moved_to.exists(), "the damaged index is kept");
        }
    }
    reports
}

#[track_caller]
fn assert_quarantined(reports: &[IndexReport]) {
    assert_eq!(reports.len(), 1, "{reports:?}");
    assert!(reports[0].moved_to.is_some(), "{reports:?}");
}

#[test]
fn a_truncated_file_is_survived() {
    let full = |dir: &Path| std::fs::metadata(dir.join("db")).unwrap().len();
    let mut moved = 0;
    for part in [0, 1, 100, 300, 600, 900, 990, 999] {
        let reports = after_damage(|dir| {
            let length = full(dir) * part / 1_000;
            std::fs::File::options()
                .write(true)
                .open(dir.join("db"))
                .unwrap()
                .set_len(length)
                .unwrap();
        });
        moved += usize::from(reports.iter().any(|report| report.moved_to.is_some()));
    }
    assert!(moved > 0, "some truncation must be detected by the store");
}

#[test]
fn random_bytes_are_survived() {
    let overwrite = |name: &'static str, from: usize, length: usize| {
        move |dir: &Path| {
            for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
                if path.file_name().unwrap().to_str().unwrap().starts_with(name) && path.is_file() {
                    let mut bytes = std::fs::read(&path).unwrap();
                    let end = bytes.len().min(from + length);
                    let mut seed = 88_172_645_463_325_252_u64;
                    for byte in &mut bytes[from.min(end)..end] {
                        seed ^= seed << 13;
                        seed ^= seed >> 7;
                        seed ^= seed << 17;
                        *byte = seed as u8;
                    }
                    std::fs::write(&path, bytes).unwrap();
                }
            }
        }
    };
    assert_quarantined(&after_damage(overwrite("db", 0, usize::MAX)));
    assert_quarantined(&after_damage(overwrite("conf", 0, usize::MAX)));
    // sled's snapshot file only speeds up its recovery.
    after_damage(overwrite("snap", 0, usize::MAX));
    for from in [0, 1_000, 20_000, 60_000] {
        after_damage(overwrite("db", from, 512));
    }
}

#[test]
fn a_file_in_place_of_the_folder_is_quarantined() {
    assert_quarantined(&after_damage(|dir| {
        std::fs::remove_dir_all(dir).unwrap();
        std::fs::write(dir, b"no folder").unwrap();
    }));
}

#[test]
fn a_store_that_breaks_in_a_call_is_rebuilt() {
    let store = MemoryStore::new();
    let mut node = Node::with_entries(300);
    let (index, mut worker) = node.index(&IndexLocation::Memory(store.clone()));
    node.offer_all(&index);
    settle(&mut worker);
    node.append(20);
    node.offer_all(&index);
    store.fail_flushes(1);
    let reports = settle(&mut worker);
    assert!(
        matches!(
            &reports[..],
            [IndexReport { damage: IndexDamage::Broken { call: "flush", .. }, .. }]
        ),
        "{reports:?}"
    );
    check(&node, &index);
}

#[test]
fn a_store_that_always_breaks_is_disabled() {
    let store = MemoryStore::new();
    let node = Node::with_entries(50);
    let (index, mut worker) = node.index(&IndexLocation::Memory(store.clone()));
    node.offer_all(&index);
    store.fail_flushes(u32::MAX);
    let mut reports = 0;
    for _ in 0..STEPS_MAX {
        match worker.step(None) {
            IndexStep::Rebuilding(_) => reports += 1,
            IndexStep::Off => break,
            _ => {}
        }
    }
    assert_eq!(reports, QUARANTINES_MAX + 1);
    assert_eq!(index.status().state, IndexState::Off);
    assert!(matches!(index.postings(1, b"all"), Err(IndexError::Unavailable { .. })));
    index.close();
    assert!(matches!(worker.step(None), IndexStep::Closed));
}

#[test]
fn a_crash_between_any_two_steps_loses_nothing() {
    let store = MemoryStore::new();
    let place = IndexLocation::Memory(store.clone());
    let mut node = Node::with_entries(100);
    for round in 0..60 {
        let (index, mut worker) = node.index(&place);
        node.append(20);
        node.offer_all(&index);
        for _ in 0..round {
            if let IndexStep::Rebuilding(report) = worker.step(None) {
                assert_eq!(report.damage, IndexDamage::Missing, "round {round}");
            }
        }
        store.crash();
    }
    let (index, mut worker) = node.index(&place);
    node.offer_all(&index);
    assert_eq!(settle(&mut worker), []);
    check(&node, &index);
}

#[test]
fn lost_rows_are_detected_or_replayed() {
    let rebuilds = |tree: Tree, key: &[u8]| {
        let store = MemoryStore::new();
        let place = IndexLocation::Memory(store.clone());
        let node = Node::with_entries(300);
        let segment = {
            let (index, mut worker) = node.index(&place);
            node.offer_all(&index);
            settle(&mut worker);
            index.segments().last().unwrap().next_index
        };
        let key = if key.is_empty() { segment.to_be_bytes().to_vec() } else { key.to_vec() };
        store.damage(tree, &key);
        let (index, mut worker) = node.index(&place);
        node.offer_from(&index, node.log.next_index() - 1);
        let reports = settle(&mut worker);
        check(&node, &index);
        reports.len()
    };
    assert_eq!(rebuilds(Tree::Meta, b"mark"), 1);
    assert_eq!(rebuilds(Tree::Segments, &1_u64.to_be_bytes()), 0);
    assert_eq!(rebuilds(Tree::Ineffective, &[]), 0);
}

#[test]
fn damage_that_a_reader_finds_is_repaired() {
    let store = MemoryStore::new();
    let node = Node::with_entries(300);
    let (index, mut worker) = node.index(&IndexLocation::Memory(store.clone()));
    node.offer_all(&index);
    settle(&mut worker);
    let segment = index.segments()[0];
    store.damage(Tree::Postings, &[&segment.id.to_be_bytes()[..], &[0; 4]].concat());
    assert!(matches!(index.postings(segment.id, b"all"), Err(IndexError::Unavailable { .. })));
    let reports = settle(&mut worker);
    assert!(matches!(reports[0].damage, IndexDamage::Incomplete { what: "a leaf of postings" }));
    check(&node, &index);
}

#[test]
fn offers_without_room_are_dropped_and_replayed() {
    let node = Node::with_entries(3_000);
    let log = node.log.clone();
    let replayed = Arc::new(Mutex::new(0));
    let count = Arc::clone(&replayed);
    let place = IndexLocation::Memory(MemoryStore::new());
    // Only the first byte counts for the words of this log.
    let large = |entry: u64| {
        let mut large = [0xff; BITMAP_BYTES_MAX];
        large[0] = bitmap(entry)[0];
        large
    };
    let (index, mut worker) = node.index_with(&place, OWNER, move |entries, each| {
        assert!(entries.end <= log.next_index());
        *count.lock().unwrap() += entries.end - entries.start;
        entries.clone().for_each(|entry| each(entry, &large(entry)));
        Replayed::UpTo(entries.end)
    });
    for entry in node.entries() {
        index.offer(entry, &large(entry));
    }
    let status = index.status();
    assert!(status.dropped > 500, "{status:?}");
    assert!(status.offered_bytes <= OFFERED_BYTES_MAX + BITMAP_BYTES_MAX, "{status:?}");
    settle(&mut worker);
    assert!(*replayed.lock().unwrap() >= status.dropped);
    check(&node, &index);
}

#[test]
fn entries_that_cannot_be_replayed_are_not_indexed() {
    let node = Node::with_entries(1_000);
    let place = IndexLocation::Memory(MemoryStore::new());
    let (index, mut worker) = node.index_with(&place, OWNER, |_, _| Replayed::StartsAt(400));
    node.offer_from(&index, 400);
    settle(&mut worker);
    let segments = index.segments();
    assert!(segments.iter().any(|segment| segment.first_index == 400));
    assert!(segments.iter().all(|segment| segment.first_index >= 400 || segment.postings == 0));
    check(&node, &index);
}

#[test]
fn only_offers_of_durable_entries_are_written() {
    let mut node = Node::with_entries(10);
    let (index, mut worker) = node.index(&IndexLocation::Memory(MemoryStore::new()));
    let durable_end = node.log.next_index();
    node.append_unflushed(10);
    node.offer_all(&index);
    let written = |worker: &mut IndexWorker| {
        (0..10).find_map(|_| match worker.step(None) {
            IndexStep::Written { end } => Some(end),
            _ => None,
        })
    };
    assert_eq!(written(&mut worker), Some(durable_end));
    assert_eq!(written(&mut worker), None);
    node.flush();
    assert_eq!(written(&mut worker), Some(durable_end + 10));
}

#[test]
fn rows_of_purged_segments_are_removed() {
    on_both(|place| {
        let mut node = Node::with_entries(1_000);
        let (index, mut worker) = node.index(place);
        node.offer_all(&index);
        settle(&mut worker);
        let before = index.segments().len();
        node.log.purge(600).unwrap();
        settle(&mut worker);
        assert!(index.segments().len() < before);
        check(&node, &index);
        drop((index, worker));
        node.append(5);
        let (index, mut worker) = node.index(place);
        node.offer_from(&index, node.log.next_index() - 5);
        assert_eq!(settle(&mut worker), []);
        check(&node, &index);
    });
}

#[test]
fn an_index_of_another_log_or_ahead_of_this_one_is_quarantined() {
    let store = MemoryStore::new();
    let place = IndexLocation::Memory(store);
    {
        let node = Node::with_entries(100);
        let (index, mut worker) = node.index(&place);
        node.offer_all(&index);
        settle(&mut worker);
    }
    let node = Node::with_entries(50);
    let (index, mut worker) = node.index(&place);
    node.offer_all(&index);
    let reports = settle(&mut worker);
    assert!(matches!(reports[0].damage, IndexDamage::AheadOfLog { .. }), "{reports:?}");
    check(&node, &index);
    drop((index, worker));

    let owner = Owner { lineage: 9, ..OWNER };
    let (_, mut worker) = node.index_with(&place, owner, |_, _| Replayed::NotNow);
    let reports = settle(&mut worker);
    let foreign = IndexDamage::Foreign { cluster_id: OWNER.cluster_id, lineage: OWNER.lineage };
    assert_eq!(reports, [IndexReport { damage: foreign, moved_to: None }]);
}

#[test]
fn a_folder_that_cannot_be_created_is_retried() {
    let scratch = tempfile::tempdir().unwrap();
    let dir: PathBuf = scratch.path().join("index");
    let node = Node::with_entries(10);
    // Another process holds sled's lock.
    std::fs::create_dir_all(&dir).unwrap();
    let held = std::fs::File::create(dir.join("db")).unwrap();
    held.lock().unwrap();
    let (index, mut worker) = node.index(&IndexLocation::Folder(dir.clone()));
    node.offer_all(&index);
    for _ in 0..3 {
        assert!(matches!(worker.step(None), IndexStep::Refused { call: "open", .. }));
        assert!(matches!(index.status().state, IndexState::Refused { .. }));
    }
    drop(held);
    std::fs::remove_dir_all(&dir).unwrap();
    settle(&mut worker);
    check(&node, &index);
}

/// A refusing disk is reported at every step, and does not delay the shutdown.
#[test]
fn an_index_whose_disk_refuses_ends_when_it_is_closed() {
    let scratch = tempfile::tempdir().unwrap();
    let held = std::fs::File::create(scratch.path().join("db")).unwrap();
    held.lock().unwrap();
    let node = Node::with_entries(10);
    let (index, mut worker) = node.index(&IndexLocation::Folder(scratch.path().to_owned()));
    let is_refused = |step: &IndexStep| matches!(step, IndexStep::Refused { .. });
    assert!((0..3).all(|_| is_refused(&worker.step(None))));
    index.close();
    assert!(matches!(worker.step(None), IndexStep::Closed));
}

#[test]
fn a_purge_while_a_segment_is_indexed_is_no_trouble() {
    let options =
        LogOptions { segment_bytes: 8 << 20, ..LogOptions::new(OWNER.cluster_id, OWNER.lineage) };
    let disk = Arc::new(SimulatedDisk::new());
    let (log, writer, _) = Log::open(disk, Path::new("log"), options).unwrap();
    let mut node = Node { log, writer };
    // The worker reads the first segment in two parts.
    for index in 0..3 {
        let large = Record { payload: vec![b'x'; 3 << 20].into(), ..record(index) };
        node.log.append(vec![large], Box::new(drop)).unwrap();
        node.flush();
    }
    let log = node.log.clone();
    let keys = Arc::new(move |_: &Record, _: &mut dyn FnMut(&[u8], u16)| log.purge(1).unwrap());
    let options = IndexOptions { owner: OWNER, keys, replay: Box::new(|_, _| Replayed::NotNow) };
    let place = IndexLocation::Memory(MemoryStore::new());
    let (index, mut worker) = IndexWorker::new(place, node.log.clone(), options);
    node.offer_all(&index);
    settle(&mut worker);
    assert_eq!(node.entries(), 2..3);
}
