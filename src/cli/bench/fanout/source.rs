//! The publisher of the scenario: at a fixed rate, or as fast as the subscribers receive.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::Instant;

use crate::bench::workload::{Draws, Payload};
use quorate_client::{Acknowledgement, Acknowledgements, Client, Publisher, Target};
use quorate_runtime::clock::Clock;

use super::deliveries::Deliveries;
use super::{Arguments, OUTSTANDING_MAX, STALL_TIMEOUT, VALUE_BYTES};

/// Values that are published in one go, without a rate.
const BURST: u64 = 16;
/// Updates that may be unacknowledged.
const WINDOW: u32 = 1_024;
/// How long after its end a phase may still send the updates that were planned for it.
const OVERTIME_MAX: Duration = Duration::from_secs(1);

/// The publisher.
pub(super) struct Source<'a> {
    pub(super) clock: Clock,
    targets: &'a [Target],
    draws: Draws,
    /// The default shape keeps its uniform value, so that its figures stay comparable between releases.
    scrambles: bool,
    rate: Option<u32>,
    deliveries: Arc<Deliveries>,
    publisher: Publisher,
    answers: Acknowledgements,
    taken: Vec<Acknowledgement>,
    payload: Payload,
    pub(super) published: u64,
    /// The mark of the newest value.
    pub(super) newest: u64,
    /// The longest time from the planned to the actual call, in the latest phase.
    pub(super) delay_max: Duration,
}

impl<'a> Source<'a> {
    pub(super) fn new(
        client: &Client,
        targets: &'a [Target],
        arguments: &Arguments,
        deliveries: Arc<Deliveries>,
    ) -> Self {
        let (publisher, answers) = client.publisher(WINDOW as usize);
        Self {
            clock: deliveries.clock,
            targets,
            draws: Draws::new(),
            scrambles: (arguments.topics, arguments.value_bytes) != (1, VALUE_BYTES),
            rate: arguments.rate,
            deliveries,
            publisher,
            answers,
            taken: Vec::new(),
            payload: Payload::new(arguments.value_bytes as usize),
            published: 0,
            newest: 0,
            delay_max: Duration::ZERO,
        }
    }

    pub(super) async fn publish_for(&mut self, time: Duration) -> anyhow::Result<()> {
        match self.rate {
            Some(rate) => self.publish_at(rate, time).await,
            None => self.publish_until(self.clock.now() + time).await,
        }
    }

    /// Publishes at a fixed rate. Each update is marked with its planned time, so a stall counts for all updates that it delays.
    async fn publish_at(&mut self, rate: u32, time: Duration) -> anyhow::Result<()> {
        let start = self.clock.now();
        self.delay_max = Duration::ZERO;
        let plan = (0..).map(|number| Duration::from_secs(number) / rate);
        for due in plan.take_while(|offset| *offset < time).map(|offset| start + offset) {
            if self.clock.now() < due {
                tokio::time::sleep_until(due).await;
            }
            self.publish(self.deliveries.mark_at(due)).await?;
            self.delay_max = self.delay_max.max(self.clock.since(due));
            if self.clock.since(start) > time + OVERTIME_MAX {
                break;
            }
        }
        tokio::time::sleep_until(start + time).await;
        Ok(())
    }

    /// Publishes as fast as the subscribers receive.
    async fn publish_until(&mut self, end: Instant) -> anyhow::Result<()> {
        while self.clock.now() < end {
            if self.published < self.deliveries.average() + OUTSTANDING_MAX {
                for _ in 0..BURST {
                    self.publish(self.deliveries.now()).await?;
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

    async fn publish(&mut self, mark: u64) -> anyhow::Result<()> {
        while self.publisher.is_full() {
            self.answers.next_into(&mut self.taken).await;
            self.check_answers()?;
        }
        self.answers.take_into(&mut self.taken);
        self.check_answers()?;
        let target = self.targets.get(self.draws.below(self.targets.len()));
        let target = target.context("there are no topics")?;
        if self.scrambles {
            self.payload.scramble(&mut self.draws);
        }
        self.publisher.send(target, self.payload.marked(mark), 0).await?;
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
