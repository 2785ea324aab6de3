//! Searches the log and the snapshots for damage that no read has met yet, and repairs it while other
//! members still have the data.

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::Log;
use quorate_storage::snapshot::Catalogue;

use crate::log_state::snapshots::log_quarantined;
use crate::repair::online_repair::LogRepairer;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{StopSignal, Supervisor};
use quorate_runtime::telemetry::{event, metrics};

/// Bytes read in a second, on average: little beside what a disk can do.
const BYTES_PER_S: u64 = 32 << 20;
/// The first search begins after this time or the interval, whichever is shorter.
const FIRST_AFTER: Duration = Duration::from_secs(600);

/// The task that searches.
#[derive(Debug)]
pub(crate) struct Scrubber {
    pub(crate) log: Log,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) repairer: LogRepairer,
    pub(crate) interval: Duration,
    pub(crate) clock: Clock,
    pub(crate) supervisor: Supervisor,
}

impl Scrubber {
    /// Runs until `stop`.
    pub(crate) async fn run(self, mut stop: StopSignal) {
        metrics::scrubbed(0);
        let searching = async {
            tokio::time::sleep(self.interval.min(FIRST_AFTER)).await;
            loop {
                self.search().await;
                tokio::time::sleep(self.interval).await;
            }
        };
        tokio::select! {
            () = stop.stopped() => {}
            () = searching => {}
        }
    }

    /// Every sealed segment, then every snapshot.
    async fn search(&self) {
        let started = self.clock.now();
        let (mut bytes, mut damaged) = (0, 0_u64);
        for segment in self.log.segments().into_iter().filter(|segment| segment.sealed) {
            damaged += u64::from(self.repairer.examine(segment.id).await);
            bytes += segment.bytes;
            pause_after(segment.bytes).await;
        }
        for kept in self.catalogue.list() {
            let catalogue = Arc::clone(&self.catalogue);
            let checking = move || catalogue.check(kept.id);
            // One that was removed meanwhile is not missed.
            if let Ok(Ok(found)) = self.supervisor.blocking("snapshot check", checking).await {
                log_quarantined(found.as_slice());
                damaged += u64::from(found.is_some());
            }
            bytes += kept.file_bytes;
            pause_after(kept.file_bytes).await;
        }
        metrics::scrubbed(self.clock.wall_ms());
        let seconds = self.clock.since(started).as_secs();
        tracing::info!(
            event = event::SCRUBBED,
            bytes,
            damaged,
            seconds,
            "the disk was checked for damage"
        );
    }
}

async fn pause_after(bytes: u64) {
    tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_S as f64)).await;
}
