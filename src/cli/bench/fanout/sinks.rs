//! Subscribers that discard their events, so that the nodes keep most of the CPU time.
//!
//! One thread reads all of their sockets in rounds, which takes fewer and larger reads than waiting for each socket.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;

use crate::bench::CONNECTING_MAX;
use crate::bench::workload::EVERYTHING;
use crate::bench::workload::web_client::{Sink, WebPool};
use quorate_runtime::supervisor::Supervisor;

use super::STALL_TIMEOUT;
use super::deliveries::Deliveries;
use super::source::Source;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(5);
/// The most bytes that a round reads from one socket.
const READ_BYTES: usize = 1 << 20;

/// The sessions end when this value is dropped.
#[derive(Default)]
pub(super) struct Sinks(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    sinks: Vec<Sink>,
    /// The highest age of a value when a sink read it.
    lag_max_ns: u64,
    failure: Option<anyhow::Error>,
}

impl Sinks {
    /// Opens the sessions with these numbers, and waits for their initial values.
    pub(super) async fn connect(
        web: &WebPool,
        numbers: std::ops::Range<u32>,
        deliveries: Arc<Deliveries>,
    ) -> anyhow::Result<Self> {
        let this = Self::default();
        let state = Arc::downgrade(&this.0);
        Supervisor::new("bench").spawn_thread("sinks", move |_| {
            let mut scratch = vec![0; READ_BYTES];
            while let Some(state) = state.upgrade() {
                state.lock().read_round(&mut scratch, &deliveries);
                std::thread::sleep(PAUSE);
            }
        })?;
        let opening = futures::stream::iter(numbers).map(|number| async move {
            let mut session = web.connect(number, EVERYTHING).await?;
            session.skip_initial_values().await?;
            session.into_sink()
        });
        let mut opening = opening.buffer_unordered(CONNECTING_MAX);
        while let Some(sink) = opening.try_next().await? {
            this.0.lock().sinks.push(sink);
        }
        Ok(this)
    }

    /// The events that all have received.
    pub(super) fn events(&self) -> u64 {
        self.0.lock().sinks.iter().map(|sink| sink.events).sum()
    }

    /// Returns the highest lag since the previous call.
    pub(super) fn take_lag(&self) -> Duration {
        Duration::from_nanos(std::mem::take(&mut self.0.lock().lag_max_ns))
    }

    /// Waits until each has received everything, and fails if one does not.
    pub(super) async fn finish(&self, source: &Source<'_>) -> anyhow::Result<()> {
        let started = source.clock.now();
        let lacks = |sink: &&Sink| sink.newest != source.newest || sink.events < source.published;
        loop {
            if let Some(failure) = self.0.lock().failure.take() {
                return Err(failure.context("a discarding subscriber has failed"));
            }
            let behind = self.0.lock().sinks.iter().filter(lacks).map(|sink| sink.events).min();
            let Some(events) = behind else { return Ok(()) };
            ensure!(
                source.clock.since(started) < STALL_TIMEOUT,
                "a discarding subscriber has {events} of {} values after {STALL_TIMEOUT:?}",
                source.published
            );
            tokio::time::sleep(PAUSE).await;
        }
    }
}

impl State {
    fn read_round(&mut self, scratch: &mut [u8], deliveries: &Deliveries) {
        self.sinks.retain_mut(|sink| match sink.drain(scratch) {
            Ok(oldest) => {
                let lag_ns = oldest.map_or(0, |mark| deliveries.now().saturating_sub(mark));
                self.lag_max_ns = self.lag_max_ns.max(lag_ns);
                true
            }
            Err(error) => {
                self.failure.get_or_insert(error);
                false
            }
        });
    }
}
