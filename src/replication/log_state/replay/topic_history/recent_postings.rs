//! The postings of entries that the index does not cover yet, kept in memory from the first history that scans them.
//!
//! Only readers do this work, so it costs writes nothing. Only applied entries are scanned, so no truncation affects them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_storage::Record;
use quorate_storage::index::Ineffective;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::CHUNK_BYTES;
use crate::log_state::replay::budget::{Charge, ReaderBudget, ReaderMemory};
use crate::log_state::replay::indexing::posting_keys;
use quorate_domain::id::Index;

/// The memory of all runs, unless an eighth of the readers' budget is less. It holds a million postings.
const RUNS_BYTES_MAX: u64 = 16 << 20;
/// The least memory that a run counts for, which limits the number of runs.
const RUN_BYTES_MIN: u64 = 4 << 10;
/// The runs are freed when no history has been read for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Keeps the runs of one log while histories are read.
#[derive(Debug, Default)]
pub(crate) struct RecentPostings(Mutex<Option<InUse>>);

#[derive(Debug)]
struct InUse {
    runs: Arc<Runs>,
    generation: u64,
    last_used: Instant,
}

impl RecentPostings {
    /// The runs for one page. Those of another generation are dropped, because a wrong state may have decided which of their
    /// commands had an effect.
    pub(crate) fn runs(&self, generation: u64, now: Instant, budget: &ReaderBudget) -> Arc<Runs> {
        let mut in_use = self.0.lock();
        let kept = in_use.take().filter(|it| it.generation == generation);
        let runs = kept.map_or_else(|| Arc::new(Runs::new(budget)), |it| it.runs);
        *in_use = Some(InUse { runs: Arc::clone(&runs), generation, last_used: now });
        runs
    }

    pub(crate) fn free_idle(&self, now: Instant) {
        let is_idle = |it: &mut InUse| now.saturating_duration_since(it.last_used) >= IDLE_MAX;
        let _freed_without_lock = self.0.lock().take_if(is_idle);
    }
}

/// Runs that do not overlap, in the order of the log, and their memory in the readers' budget.
#[derive(Debug)]
pub(crate) struct Runs(Mutex<(Vec<Arc<Run>>, Charge)>);

impl Runs {
    fn new(budget: &ReaderBudget) -> Self {
        Self(Mutex::new((Vec::new(), budget.charge(ReaderMemory::Indexes, 0))))
    }

    /// The run that has an entry. An error has the entries around it that no run has.
    pub(super) fn at(&self, entry: u64) -> Result<Arc<Run>, Range<u64>> {
        let (runs, _) = &*self.0.lock();
        let (before, rest) = runs.split_at(runs.partition_point(|run| run.entries.end <= entry));
        match rest.first() {
            Some(run) if run.entries.start <= entry => Ok(Arc::clone(run)),
            next => {
                let start = before.last().map_or(0, |run| run.entries.end);
                Err(start..next.map_or(u64::MAX, |run| run.entries.start))
            }
        }
    }

    /// Keeps a run, unless another reader has scanned some of its entries meanwhile. The oldest runs make room for it.
    pub(super) fn keep(&self, run: &Arc<Run>) {
        let (runs, charge) = &mut *self.0.lock();
        let place = runs.partition_point(|other| other.entries.end <= run.entries.start);
        if runs.get(place).is_some_and(|next| next.entries.start < run.entries.end) {
            return;
        }
        runs.insert(place, Arc::clone(run));
        for pair in [place..place + 2, place.saturating_sub(1)..place + 1] {
            if let Some([first, second]) = runs.get(pair.clone())
                && let Some(merged) = first.merged(second)
            {
                runs.splice(pair, [Arc::new(merged)]);
            }
        }
        let bytes_max = RUNS_BYTES_MAX.min(charge.budget().limit() / 8);
        let mut bytes: u64 = runs.iter().map(|run| run.bytes()).sum();
        while bytes > bytes_max {
            bytes -= runs.remove(0).bytes();
        }
        charge.set(bytes);
    }
}

/// The commands that have set a value in consecutive entries.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) entries: Range<u64>,
    log_bytes: usize,
    /// The hash of a posting key and its command, in rising order.
    postings: Box<[(u64, Index)]>,
}

impl Run {
    /// Scans the records of these entries.
    pub(super) fn of(entries: Range<u64>, records: &[Record], ineffective: &Ineffective) -> Self {
        let mut postings = Vec::new();
        for record in records {
            posting_keys(record, &mut |key, number| {
                if !ineffective.contains(record.index, number) {
                    postings.push((xxh3_64(key), Index::new(record.index, number)));
                }
            });
        }
        postings.sort_unstable();
        let log_bytes = records.iter().map(|record| record.payload.len()).sum();
        Self { entries, log_bytes, postings: postings.into() }
    }

    /// The commands with a key, in the order of the log. Hashes may collide, so the caller checks the commands.
    pub(super) fn positions(&self, key: &[u8]) -> impl Iterator<Item = Index> {
        let hash = xxh3_64(key);
        let first = self.postings.partition_point(|(other, _)| *other < hash);
        let rest = self.postings.iter().skip(first);
        rest.map_while(move |(other, index)| (*other == hash).then_some(*index))
    }

    /// This run and the next one, if they are adjacent and short. A reader that follows a busy log would otherwise leave a run
    /// with each call.
    fn merged(&self, next: &Self) -> Option<Self> {
        let log_bytes = self.log_bytes + next.log_bytes;
        (self.entries.end == next.entries.start && log_bytes <= CHUNK_BYTES).then(|| {
            let mut postings = [&*self.postings, &*next.postings].concat();
            // The stable sort finds the two sorted parts.
            postings.sort();
            let entries = self.entries.start..next.entries.end;
            Self { entries, log_bytes, postings: postings.into() }
        })
    }

    fn bytes(&self) -> u64 {
        (size_of_val(&*self.postings) as u64).max(RUN_BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::RecordKind;

    use super::*;
    use crate::log_state::replay::indexing::id_key;
    use quorate_domain::command::entry::{Payload, Proposal};
    use quorate_domain::command::{Command, Update};
    use quorate_domain::id::{Origin, TopicId};
    use quorate_domain::topic::specification::TopicType;
    use quorate_domain::topic::value::TypedValue;

    /// An entry of about 100 kB, which sets some of seven topics.
    fn record(index: u64) -> Record {
        let proposal = |number: u64| {
            let bytes = Some(vec![0; 20_000].into());
            let value = TypedValue { value_type: TopicType::Binary, bytes };
            let update = Update { topic: TopicId(index * number % 7), stream: None, value };
            Proposal { origin: Origin::default(), command: Command::Update(update).encode() }
        };
        let payload = Payload { proposals: (0..5).map(proposal).collect(), ..Payload::default() };
        Record { kind: RecordKind::Commands, index, term: 1, payload: payload.encode() }
    }

    fn run(entries: Range<u64>) -> Arc<Run> {
        let records: Vec<_> = entries.clone().map(record).collect();
        Arc::new(Run::of(entries, &records, &Ineffective::default()))
    }

    #[test]
    fn runs_have_what_a_scan_finds_in_whichever_order_they_are_kept() {
        let runs = Runs::new(&ReaderBudget::default());
        for start in (0..20).map(|turn| turn * 7 % 20 * 2) {
            assert!(runs.at(start).unwrap_err().contains(&(start + 1)));
            runs.keep(&run(start..start + 2));
            // A second reader has scanned some of the same entries.
            runs.keep(&run(start + 1..start + 3));
        }
        assert_eq!(runs.at(50).unwrap_err(), 40..u64::MAX);
        assert!((4..=8).contains(&runs.0.lock().0.len()), "short runs are merged");
        for key in (0..8).map(|topic| id_key(TopicId(topic))) {
            let (mut scanned, mut found, mut next) = (Vec::new(), Vec::new(), 0);
            for entry in 0..40 {
                posting_keys(&record(entry), &mut |posted, number| {
                    scanned.extend((posted == key).then(|| Index::new(entry, number)));
                });
            }
            while let Ok(run) = runs.at(next) {
                found.extend(run.positions(&key));
                next = run.entries.end;
            }
            assert_eq!(found, scanned);
        }
    }

    #[test]
    fn the_oldest_runs_make_room() {
        let budget = ReaderBudget::new(8 * 3 * RUN_BYTES_MIN, 0);
        let runs = Runs::new(&budget);
        for entry in [2, 4, 6, 8, 0] {
            runs.keep(&run(entry..entry + 1));
        }
        assert_eq!(runs.at(0).unwrap_err(), 0..4);
        assert_eq!(runs.at(5).unwrap_err(), 5..6);
        assert_eq!(budget.used(), 3 * RUN_BYTES_MIN);
    }

    #[test]
    fn runs_are_freed_when_they_are_idle_or_may_be_wrong() {
        let (recent, budget) = (RecentPostings::default(), ReaderBudget::default());
        let now = quorate_runtime::clock::Clock::system().now();
        recent.runs(0, now, &budget).keep(&run(0..1));
        recent.free_idle(now + IDLE_MAX / 2);
        assert!(recent.runs(0, now, &budget).at(0).is_ok());
        assert!(recent.runs(1, now, &budget).at(0).is_err());
        recent.runs(1, now, &budget).keep(&run(0..1));
        assert_eq!(budget.used(), RUN_BYTES_MIN);
        recent.free_idle(now + IDLE_MAX);
        assert_eq!(budget.used(), 0);
    }
}
