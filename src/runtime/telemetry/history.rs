//! The last hour of the metrics that the console draws. Only `quorate run` records it, and only in memory.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::exposition;

/// Between two readings.
pub const INTERVAL: Duration = Duration::from_secs(10);
/// An hour, and the reading that its first rate needs.
const READINGS_MAX: usize = 361;
/// Those of the console's `parts/samples.mjs`.
const METRICS: [&str; 12] = [
    "process_resident_memory_bytes",
    "quorate_disk_flush_seconds",
    "quorate_disk_free_bytes",
    "quorate_events_delivered_total",
    "quorate_log_applied_index",
    "quorate_log_committed_index",
    "quorate_log_retained_seconds",
    "quorate_logins_waiting",
    "quorate_requests_refused_total",
    "quorate_sessions_behind",
    "quorate_sessions_hosted",
    "quorate_updates_applied_total",
];

static HISTORY: Mutex<History> = Mutex::new(History::new());

#[derive(Debug)]
struct History {
    /// In the order of their first appearance.
    columns: Vec<String>,
    /// Each with a value for the columns that there were at its time.
    readings: VecDeque<(Instant, Box<[f64]>)>,
}

/// Keeps a reading of a page in the text format of Prometheus.
pub fn keep(now: Instant, page: &str) {
    let figures = figures(page);
    HISTORY.lock().keep(now, figures);
}

/// The readings as CSV, the oldest first; the first column is their age. True: the oldest have no room in `bytes_max`.
#[must_use]
pub fn table(now: Instant, bytes_max: usize) -> (String, bool) {
    HISTORY.lock().table(now, bytes_max)
}

/// Sums over all labels; the buckets of the one histogram are `le LIMIT`.
fn figures(page: &str) -> BTreeMap<String, f64> {
    let (page, _) = exposition::select(page, |name| METRICS.contains(&name), usize::MAX);
    let mut figures = BTreeMap::new();
    for sample in exposition::parse(&page).into_iter().flat_map(|family| family.samples) {
        let bucket = sample.labels.iter().find(|(label, _)| label == "le");
        let column = bucket.map_or(sample.name, |(_, limit)| format!("le {limit}"));
        *figures.entry(column).or_default() += sample.value;
    }
    figures
}

impl History {
    const fn new() -> Self {
        Self { columns: Vec::new(), readings: VecDeque::new() }
    }

    fn keep(&mut self, now: Instant, mut figures: BTreeMap<String, f64>) {
        let known = self.columns.iter().map(|column| figures.remove(column).unwrap_or_default());
        let mut values: Vec<f64> = known.collect();
        values.extend(figures.values());
        self.columns.extend(figures.into_keys());
        if self.readings.len() == READINGS_MAX {
            self.readings.pop_front();
        }
        self.readings.push_back((now, values.into()));
    }

    fn table(&self, now: Instant, bytes_max: usize) -> (String, bool) {
        let head = format!("age_ms,{}\n", self.columns.join(","));
        let rows = self.readings.iter().rev().map(|(at, values)| {
            let cells: String = values.iter().map(|value| format!(",{value}")).collect();
            let empty = ",".repeat(self.columns.len() - values.len());
            format!("{}{cells}{empty}\n", now.saturating_duration_since(*at).as_millis())
        });
        let mut bytes = head.len();
        let fits = |row: &String| {
            bytes += row.len();
            bytes <= bytes_max
        };
        let mut rows: Vec<String> = rows.take_while(fits).collect();
        let is_cut = rows.len() < self.readings.len();
        if !rows.is_empty() {
            rows.push(head);
        }
        (rows.into_iter().rev().collect(), is_cut)
    }
}
