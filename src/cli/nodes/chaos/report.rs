//! The results of a run.

use std::time::Duration;

use serde_json::{Value, json};

use crate::output;

use super::seen::Seen;

/// The results, added up over all rounds, nodes and watchers.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) seed: u64,
    /// Rounds that were completed.
    pub(super) rounds: u64,
    /// Acknowledged updates.
    pub(super) acknowledged: u64,
    /// Acknowledged updates that a node or a watcher does not have, counted for each of them.
    pub(super) lost: u64,
    pub(super) duplicates: u64,
    pub(super) disorder: u64,
    /// What would have needed an operator.
    pub(super) manual_steps: u64,
    /// From the last start of each round to the first acknowledgement of an update sent after it.
    pub(super) resumes: Vec<Duration>,
    /// The round with the longest of these times, in words.
    pub(super) slowest: Option<String>,
    /// The slowest stop of each round with graceful ones.
    pub(super) stops: Vec<Duration>,
}

impl Report {
    /// Counts what a watcher received of the numbers up to `last`.
    pub(super) fn count(&mut self, seen: &Seen, last: u64) {
        self.lost += seen.lost(last);
        self.duplicates += seen.duplicates;
        self.disorder += seen.disorder;
    }

    /// Takes in how long a round took to resume.
    pub(super) fn resumed(&mut self, time: Duration, round: impl FnOnce() -> String) {
        if self.resumes.iter().all(|other| *other < time) {
            self.slowest = Some(round());
        }
        self.resumes.push(time);
    }

    /// Whether there was nothing to complain about.
    pub(super) fn is_clean(&self) -> bool {
        self.lost + self.duplicates + self.disorder + self.manual_steps == 0
    }

    /// Prints a table, or one JSON object.
    pub(super) fn print(&self, json: bool) {
        if json {
            output::json(&self.to_json());
        } else {
            output::lines(&self.to_table());
        }
    }

    fn to_json(&self) -> Value {
        json!({
            "rounds": self.rounds,
            "acknowledged": self.acknowledged,
            "lost": self.lost,
            "duplicates": self.duplicates,
            "disorder": self.disorder,
            "manual_steps": self.manual_steps,
            "resume_s": { "p50": median(&self.resumes), "max": longest(&self.resumes) },
            "stop_s": { "p50": median(&self.stops), "max": longest(&self.stops) },
            "seed": self.seed,
        })
    }

    fn to_table(&self) -> String {
        let seconds = |time: Option<f64>| time.map_or_else(|| "-".into(), |s| format!("{s:.3}"));
        let columns = [
            ("rounds", self.rounds.to_string()),
            ("acknowledged", self.acknowledged.to_string()),
            ("lost", self.lost.to_string()),
            ("duplicates", self.duplicates.to_string()),
            ("disorder", self.disorder.to_string()),
            ("manual steps", self.manual_steps.to_string()),
            ("resume p50, s", seconds(median(&self.resumes))),
            ("max", seconds(longest(&self.resumes))),
            ("stop p50, s", seconds(median(&self.stops))),
            ("max", seconds(longest(&self.stops))),
            ("seed", self.seed.to_string()),
        ];
        let (heads, row): (Vec<&str>, Vec<String>) = columns.into_iter().unzip();
        output::table(&heads, &[row])
    }
}

/// The lower median, in seconds; none without times.
fn median(times: &[Duration]) -> Option<f64> {
    let mut times = times.to_vec();
    times.sort_unstable();
    times.get(times.len().saturating_sub(1) / 2).map(seconds)
}

/// The longest time, in seconds; none without times.
fn longest(times: &[Duration]) -> Option<f64> {
    times.iter().max().map(seconds)
}

/// Seconds with three decimals.
fn seconds(time: &Duration) -> f64 {
    (time.as_secs_f64() * 1_000.0).round() / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_given_in_seconds_and_only_if_there_are_any() {
        let resumes = [900, 100, 200, 400].map(Duration::from_millis).to_vec();
        let report = Report { resumes, seed: 7, ..Report::default() };
        let found = report.to_json();
        assert_eq!(found["resume_s"], json!({ "p50": 0.2, "max": 0.9 }));
        assert_eq!(found["stop_s"], json!({ "p50": null, "max": null }));
        assert!(report.to_table().contains("0.200"));
    }

    #[test]
    fn a_loss_is_seen() {
        let mut seen = Seen::default();
        [1, 2, 4].into_iter().for_each(|number| seen.take(number));
        let mut report = Report::default();
        report.count(&seen, 2);
        assert!(report.is_clean());
        report.count(&seen, 5);
        assert_eq!(report.lost, 2);
        assert!(!report.is_clean());
    }
}
