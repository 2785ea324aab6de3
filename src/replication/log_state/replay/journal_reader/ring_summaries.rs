//! Summarises events before they leave the ring, so that even the first session that returns reads only its own entries from
//! disk. The work is skipped while no session is detached, because a summary costs a little for every event.

use super::History;
use crate::log_state::journal::Read;
use quorate_domain::id::Position;

/// The blocks and the events after which a summary takes no further block. They bound the memory that its sorting needs.
const BLOCKS_PER_SUMMARY: usize = 4_096;
const EVENTS_PER_SUMMARY: usize = 32_768;

impl History {
    /// Runs until the node stops.
    pub(crate) async fn follow_ring(self) {
        loop {
            self.journal.quarter_filled().await;
            let is_any_detached = (self.journal.view())
                .is_some_and(|view| view.sessions().expired(u64::MAX).next().is_some());
            if !is_any_detached {
                continue;
            }
            let history = self.clone();
            let summarising = move || history.summarise_ring();
            if self.supervisor.blocking("summaries of the journal", summarising).await.is_err() {
                return;
            }
        }
    }

    /// Summarises the entries in the ring that no summary covers yet. Takes milliseconds.
    fn summarise_ring(&self) {
        let generation = self.generation();
        let last = self.journal.applied_now();
        let mut passed = 0;
        while passed < last && generation == self.generation() {
            let start = self.summaries.next(&[], passed + 1, generation);
            passed = match self.journal.after(Position::end_of_entry(start - 1), BLOCKS_PER_SUMMARY)
            {
                Read::CaughtUp => last,
                Read::Gone { oldest } => oldest,
                Read::Blocks(blocks) => {
                    let mut events = 0;
                    let filling = blocks.iter().find(|block| {
                        events += block.events.len();
                        events >= EVENTS_PER_SUMMARY
                    });
                    let Some(end) = filling.or_else(|| blocks.last()).map(|it| it.entry) else {
                        return;
                    };
                    self.summarise(&(start..end + 1), &blocks, generation);
                    end
                }
            };
        }
    }
}
