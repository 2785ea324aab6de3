//! Opens the outline at a start, and records the entries again for which it has no file.
//!
//! Such entries were applied by a release without an outline, or their file was damaged. A running node replays them when a
//! reader asks, but only if the replayer fits beside the state. A node whose state is too large for that replays them at its
//! start instead, while it holds no other state.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use quorate_storage::Disk;

use super::files::Files;
use super::{Outline, files_bytes_max, is_lack_of_space, log_trouble, log_unusable};
use crate::log_state::replay::replayer::{ReplayError, Replayer, first_reachable, snapshot_bytes};
use crate::log_state::{AppliedLog, Retention};
use quorate_domain::machine::Machine;
use quorate_runtime::telemetry::event;

/// Until the log's space is first checked, the outline leaves so many segments free besides the room for a snapshot.
const SEGMENTS_FREE_MIN: u64 = 4;

/// What a refill may use.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    /// The memory of a former state.
    state_bytes: u64,
    files_bytes: u64,
}

impl AppliedLog {
    /// Opens the outline of the log in `dir`, and starts the task that writes it. To be called after the newest snapshot has
    /// been loaded, and before anything else uses the state. Fails only if that snapshot cannot be loaded again.
    pub(crate) async fn open_outline(
        &self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        retention: Retention,
    ) -> io::Result<()> {
        let (log_state, files) =
            (self.clone(), Files::new(Arc::clone(disk), dir, self.log.clone()));
        let open = move || {
            let next = log_state.state.last().map_or(0, |last| last.index + 1);
            let snapshot_bytes = log_state.catalogue.newest().map_or(0, |kept| kept.file_bytes);
            let free_min =
                snapshot_bytes.saturating_add(SEGMENTS_FREE_MIN * retention.segment_bytes);
            // Readers may borrow what the state leaves of its share, so a replayer fits beside a state of up to half of it.
            let state_bytes = log_state.state.lock().machine.state_bytes();
            let share = retention.state_bytes.filter(|share| state_bytes > share / 2);
            let outline = log_state.journal.outline_of(&log_state.state);
            outline.open(files, next, free_min, share.is_some());
            let Some(share) = share else { return Ok(()) };
            let files_bytes = files_bytes_max(retention.retain_bytes);
            log_state
                .refill_outline(next, Bounds { state_bytes: share.max(state_bytes), files_bytes })
        };
        self.supervisor.blocking("outline", open).await.map_err(io::Error::other)??;
        let (outline, stop) = (self.journal.outline().clone(), self.supervisor.stop_signal());
        self.supervisor.spawn("outline writer", outline.run(self.supervisor.clone(), stop));
        Ok(())
    }

    /// Fills the gaps before the entry `end`. The state is dropped meanwhile.
    fn refill_outline(&self, end: u64, bounds: Bounds) -> io::Result<()> {
        let outline = self.journal.outline();
        let first = first_reachable(&self.log, &self.catalogue);
        let Some(gap) = outline.first_gap(first..end) else { return Ok(()) };
        // Otherwise the oldest files were removed for their space, and every start would write them again.
        if outline.files_bytes() > bounds.files_bytes / 2 || !outline.has_room() {
            return Ok(());
        }
        tracing::info!(
            event = event::INDEX_REBUILT,
            from = gap.start,
            "the outline of past events is rebuilt before the node starts"
        );
        self.state.lock().machine = Machine::new();
        self.fill(gap.start..end, bounds);
        outline.seal();
        outline.flush();
        match self.load_newest()? {
            Some(head) if head.index + 1 == end => Ok(()),
            _ => Err(io::Error::other("the newest snapshot was damaged during the start")),
        }
    }

    /// Records what is missing of these entries. What cannot be replayed is skipped up to the next snapshot.
    fn fill(&self, mut entries: Range<u64>, bounds: Bounds) {
        let mut replayer = None;
        while let Some(gap) = self.journal.outline().first_gap(entries.clone()) {
            entries.start = match self.fill_gap(&mut replayer, gap.clone(), bounds) {
                Ok(true) => gap.end,
                Ok(false) => return,
                Err(error) => {
                    log_trouble(&error);
                    let failed = replayer.take().map_or(gap.start, |it| it.next().max(gap.start));
                    let ends = self.catalogue.list().into_iter().map(|kept| kept.id.index + 1);
                    ends.filter(|end| *end > failed).min().unwrap_or(entries.end)
                }
            };
        }
    }

    /// False if the node stops, or the disk takes no more files.
    fn fill_gap(
        &self,
        replayer: &mut Option<Replayer>,
        gap: Range<u64>,
        bounds: Bounds,
    ) -> Result<bool, ReplayError> {
        let (outline, stop) = (self.journal.outline(), self.supervisor.stop_signal());
        let check = |bytes: u64| match bytes <= bounds.state_bytes {
            true => Ok(()),
            false => Err(ReplayError::NoRoom { bytes }),
        };
        // One that has to start over is dropped before the next is loaded.
        let replayer = match replayer.take().filter(|former| former.leads_to(gap.start)) {
            Some(former) => replayer.insert(former),
            None => {
                check(snapshot_bytes(&self.log, &self.catalogue, gap.start).unwrap_or(0))?;
                replayer.insert(Replayer::before(&self.log, &self.catalogue, gap.start)?)
            }
        };
        while replayer.next() < gap.end {
            replayer.step_with(gap.end, |entry, payload, applied| {
                if entry >= gap.start {
                    outline.record(entry, &payload.proposals, &applied.events);
                }
                true
            })?;
            check(replayer.state_bytes())?;
            if let Err(error) = outline.write() {
                if !is_lack_of_space(&error) {
                    log_trouble(&error);
                }
                return Ok(false);
            }
            if stop.is_stopped() || outline.files_bytes() > bounds.files_bytes {
                return Ok(false);
            }
        }
        outline.seal();
        Ok(true)
    }
}

impl Outline {
    /// Takes over the files of earlier runs, and writes to them from now on. `next` is the entry after the newest snapshot.
    pub(super) fn open(&self, files: Files, next: u64, free_min: u64, checks_all: bool) {
        let found = self.0.files.get_or_init(|| files).find(next, checks_all, log_unusable);
        let found = found.inspect_err(|error| log_trouble(error)).unwrap_or_default();
        let mut chunks = self.lock();
        chunks.free_min = free_min;
        chunks.sealed.extend(found.into_iter().map(|chunk| (chunk.entries.start, chunk)));
    }

    /// The first consecutive ones of these entries that no sealed chunk covers.
    fn first_gap(&self, mut entries: Range<u64>) -> Option<Range<u64>> {
        for chunk in self.lock().sealed.values() {
            if chunk.entries.start > entries.start {
                entries.end = entries.end.min(chunk.entries.start);
                break;
            }
            entries.start = entries.start.max(chunk.entries.end);
        }
        (!entries.is_empty()).then_some(entries)
    }

    fn has_room(&self) -> bool {
        let free_min = self.lock().free_min;
        self.0.files.get().is_some_and(|files| files.has_room(free_min))
    }
}
