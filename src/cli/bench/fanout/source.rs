//! The publisher of the scenario: at a fixed rate, or as fast as the subscribers receive.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::Instant;

use crate::bench::workload::Payload;
use crate::feed::pace::Pace;
use quorate_client::{Acknowledgement, Acknowledgements, Client, Publisher, Target};
use quorate_runtime::clock::Clock;

use super::{Deliveries, OUTSTANDING_MAX, VALUE_BYTES};

/// Values that are published in one go, without a rate.
const BURST: u64 = 16;
/// Updates that may be unacknowledged.
const WINDOW: u32 = 1_024;
/// The run fails after this time without a delivery.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The publisher.
pub(super) struct Source<'a> {
    pub(super) clock: Clock,
    target: &'a Target,
    rate: Option<u32>,
    deliveries: Arc<Deliveries>,
    publisher: Publisher,
    answers: Acknowledgements,
    taken: Vec<Acknowledgement>,
    payload: Payload,
    pub(super) published: u64,
    /// The mark of the newest value.
    pub(super) newest: u64,
}

impl<'a> Source<'a> {
    pub(super) fn new(
        client: &Client,
        target: &'a Target,
        rate: Option<u32>,
        deliveries: Arc<Deliveries>,
    ) -> Self {
        let (publisher, answers) = client.publisher(WINDOW as usize);
        Self {
            clock: deliveries.clock,
            target,
            rate,
            deliveries,
            publisher,
            answers,
            taken: Vec::new(),
            payload: Payload::new(VALUE_BYTES),
            published: 0,
            newest: 0,
        }
    }

    pub(super) async fn publish_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = self.clock.now() + time;
        match self.rate {
            Some(rate) => self.publish_at(rate, end).await,
            None => self.publish_until(end).await,
        }
    }

    /// Publishes at a fixed rate, independent of deliveries.
    async fn publish_at(&mut self, rate: u32, end: Instant) -> anyhow::Result<()> {
        let mut pace = Pace::new(rate, self.clock.now());
        loop {
            let due = pace.take(self.clock.now());
            tokio::time::sleep_until(due.min(end)).await;
            if self.clock.now() >= end {
                return Ok(());
            }
            self.publish().await?;
        }
    }

    /// Publishes as fast as the subscribers receive.
    async fn publish_until(&mut self, end: Instant) -> anyhow::Result<()> {
        while self.clock.now() < end {
            if self.published < self.deliveries.average() + OUTSTANDING_MAX {
                for _ in 0..BURST {
                    self.publish().await?;
                }
            } else {
                self.wait_for_progress(end).await?;
            }
        }
        Ok(())
    }

    async fn wait_for_progress(&self, end: Instant) -> anyhow::Result<()> {
        let progress = self.deliveries.progress.notified();
        let left = end.saturating_duration_since(self.clock.now());
        let late = tokio::time::timeout(left.min(STALL_TIMEOUT), progress).await.is_err();
        ensure!(!late || left < STALL_TIMEOUT, "nothing was delivered for {STALL_TIMEOUT:?}");
        Ok(())
    }

    async fn publish(&mut self) -> anyhow::Result<()> {
        // The latency starts with the call, and includes waiting for space in the queue.
        let mark = self.deliveries.now();
        while self.publisher.is_full() {
            self.answers.next_into(&mut self.taken).await;
            self.check_answers()?;
        }
        self.answers.take_into(&mut self.taken);
        self.check_answers()?;
        self.publisher.send(self.target, self.payload.marked(mark), 0).await?;
        self.published += 1;
        self.newest = mark;
        Ok(())
    }

    fn check_answers(&mut self) -> anyhow::Result<()> {
        for answer in self.taken.drain(..) {
            answer.outcome.context("an update was not acknowledged")?;
        }
        Ok(())
    }

    /// Waits until everything is acknowledged and delivered, or deliveries stop; returns how many
    /// are missing.
    pub(super) async fn finish(&mut self) -> anyhow::Result<u64> {
        while self.answers.outstanding() > 0 {
            self.answers.next_into(&mut self.taken).await;
            self.check_answers()?;
        }
        let all = self.published * self.deliveries.subscribers;
        let mut quiet_since = self.clock.now();
        let mut seen = 0;
        loop {
            let total = self.deliveries.total.load(Ordering::Relaxed);
            if total != seen {
                (seen, quiet_since) = (total, self.clock.now());
            }
            if total >= all || self.clock.since(quiet_since) > Duration::from_secs(1) {
                return Ok(all.saturating_sub(total));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
