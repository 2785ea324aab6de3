//! Counts the deliveries to the subscribers that decode their values, and their latencies.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::bench::report::{Latency, latencies};
use crate::bench::workload::closed_loop::nanoseconds;
use quorate_runtime::clock::Clock;

use super::OUTSTANDING_MAX;

/// Histograms that the subscribers share, so that few wait for each other.
const SHARDS: usize = 8;

struct Shard {
    latencies_us: Histogram<u64>,
    /// The highest latency among the updates of each second of the measurement.
    max_us_by_second: Vec<u64>,
}

/// The deliveries to all subscribers, counted together.
pub(super) struct Deliveries {
    pub(super) clock: Clock,
    /// Marks are the nanoseconds from here to the planned or actual publishing call, plus one: 0 marks no call.
    origin: Instant,
    pub(super) subscribers: u64,
    pub(super) total: AtomicU64,
    measured: AtomicU64,
    is_measuring: AtomicBool,
    /// Latencies count from this mark on, also if the value arrives after the measured time.
    first_mark: AtomicU64,
    shards: [Mutex<Shard>; SHARDS],
    /// Notified whenever enough values were delivered.
    pub(super) progress: Notify,
    step: u64,
    pub(super) ended: AtomicU64,
}

impl Deliveries {
    pub(super) fn new(subscribers: u32) -> Self {
        let clock = Clock::system();
        Self {
            clock,
            origin: clock.now(),
            subscribers: u64::from(subscribers.max(1)),
            total: AtomicU64::new(0),
            measured: AtomicU64::new(0),
            is_measuring: AtomicBool::new(false),
            first_mark: AtomicU64::new(u64::MAX),
            shards: std::array::from_fn(|_| {
                Mutex::new(Shard { latencies_us: latencies(), max_us_by_second: Vec::new() })
            }),
            progress: Notify::new(),
            step: (u64::from(subscribers) * OUTSTANDING_MAX / 8).max(1),
            ended: AtomicU64::new(0),
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.mark_at(self.clock.now())
    }

    pub(super) fn mark_at(&self, time: Instant) -> u64 {
        nanoseconds(time.saturating_duration_since(self.origin)) + 1
    }

    /// Counts the marks that a subscriber received together.
    pub(super) fn take(&self, subscriber: u32, marks: &[u64]) {
        let (now, count) = (self.now(), marks.len() as u64);
        if self.is_measuring.load(Ordering::Relaxed) {
            self.measured.fetch_add(count, Ordering::Relaxed);
        }
        if let Some(shard) = self.shards.get(subscriber as usize % SHARDS) {
            let (mut shard, first) = (shard.lock(), self.first_mark.load(Ordering::Relaxed));
            for mark in marks.iter().filter(|mark| (first..=now).contains(*mark)) {
                let latency_us = ((now - mark) / 1_000).max(1);
                shard.latencies_us.saturating_record(latency_us);
                let second = ((mark - first) / 1_000_000_000) as usize;
                raise(&mut shard.max_us_by_second, second, latency_us);
            }
        }
        let before = self.total.fetch_add(count, Ordering::Relaxed);
        if before / self.step != (before + count) / self.step {
            self.progress.notify_one();
        }
    }

    pub(super) fn start(&self) {
        self.first_mark.store(self.now(), Ordering::Relaxed);
        self.is_measuring.store(true, Ordering::Relaxed);
    }

    /// Stops counting; returns the number of deliveries.
    pub(super) fn stop(&self) -> u64 {
        self.is_measuring.store(false, Ordering::Relaxed);
        self.measured.load(Ordering::Relaxed)
    }

    pub(super) fn latency(&self) -> Option<Latency> {
        let mut sum = latencies();
        for shard in &self.shards {
            let shard = shard.lock();
            // All have the same bounds.
            sum.add(&shard.latencies_us).ok()?;
        }
        Latency::of(&sum)
    }

    /// The highest latency among the updates of each second.
    pub(super) fn max_ms_by_second(&self) -> Vec<f64> {
        let mut all = Vec::new();
        for shard in &self.shards {
            for (second, max_us) in shard.lock().max_us_by_second.iter().enumerate() {
                raise(&mut all, second, *max_us);
            }
        }
        all.into_iter().map(|max_us| max_us as f64 / 1e3).collect()
    }

    /// Values that the average subscriber has received.
    pub(super) fn average(&self) -> u64 {
        self.total.load(Ordering::Relaxed) / self.subscribers
    }
}

fn raise(maxima: &mut Vec<u64>, second: usize, value: u64) {
    maxima.resize(maxima.len().max(second + 1), 0);
    if let Some(max) = maxima.get_mut(second) {
        *max = value.max(*max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_count_only_while_they_are_measured() {
        let deliveries = Deliveries::new(2);
        deliveries.take(0, &[1, 1]);
        assert!(deliveries.latency().is_none());
        deliveries.start();
        deliveries.take(1, &[deliveries.now(), deliveries.now()]);
        deliveries.take(9, &[deliveries.now()]);
        assert_eq!(deliveries.stop(), 3);
        deliveries.take(0, &[1]);
        assert_eq!(deliveries.stop(), 3);
        assert_eq!(deliveries.average(), 3);
        assert!(deliveries.latency().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_delivery_counts_for_the_second_of_its_plan() {
        let (deliveries, ms) = (Deliveries::new(2), std::time::Duration::from_millis);
        let start = deliveries.clock.now();
        deliveries.start();
        tokio::time::advance(ms(2_000)).await;
        deliveries.take(0, &[deliveries.mark_at(start + ms(1_990))]);
        assert_eq!(deliveries.stop(), 1);
        tokio::time::advance(ms(300)).await;
        deliveries.take(1, &[900, 1_990].map(|at| deliveries.mark_at(start + ms(at))));
        assert_eq!(deliveries.max_ms_by_second(), [1_400.0, 310.0]);
    }
}
