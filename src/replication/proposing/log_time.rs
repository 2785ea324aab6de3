//! The leader's clock for the log: milliseconds of quorate leadership since the cluster was formed.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::background::quorum_watch::QuorumView;
use quorate_runtime::clock::{Clock, milliseconds};

/// Log time as this node assigns it while it leads; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct LogTime {
    term: Arc<Mutex<Term>>,
    quorum: QuorumView,
    clock: Clock,
}

#[derive(Debug, Default)]
struct Term {
    leads: bool,
    /// The newest term that this node has led. Its clock is kept after a lost entry: other entries
    /// of the term carry its stamps.
    clock: Option<(u64, LeaderClock)>,
}

impl LogTime {
    pub(crate) fn new(quorum: QuorumView, clock: Clock) -> Self {
        Self { term: Arc::default(), quorum, clock }
    }

    /// This node leads `term`, whose first entry has been applied; `base_ms` is the log time then.
    pub(crate) fn begin(&self, term: u64, base_ms: u64) {
        let mut current = self.lock();
        current.leads = true;
        if current.clock.as_ref().is_none_or(|(of, _)| *of != term) {
            let begun = self.quorum.quorate(self.clock.now());
            current.clock = Some((term, LeaderClock { base_ms, begun }));
        }
    }

    /// This node no longer leads.
    pub(crate) fn end(&self) {
        self.lock().leads = false;
    }

    /// The current log time; `None` while this node does not lead.
    pub(crate) fn now_ms(&self) -> Option<u64> {
        let current = self.lock();
        let (_, clock) = current.clock.as_ref().filter(|_| current.leads)?;
        Some(clock.stamp(self.quorum.quorate(self.clock.now())))
    }

    /// The log time at which this term began, from which the clock then continues; `None` while this node does not lead.
    pub(crate) fn paused_ms(&self) -> Option<u64> {
        let mut current = self.lock();
        let leads = current.leads;
        let (_, clock) = current.clock.as_mut().filter(|_| leads)?;
        clock.begun = self.quorum.quorate(self.clock.now());
        Some(clock.base_ms)
    }

    fn lock(&self) -> MutexGuard<'_, Term> {
        self.term.lock()
    }
}

/// Stamps entries during one term of leadership.
///
/// It starts at the last log time in the log when this leader won, which the machine knows once
/// the term's first entry has been applied, and then runs with the leader's monotonic clock, but
/// only while a quorum is known to follow: an outage expires nothing.
#[derive(Debug)]
struct LeaderClock {
    /// The log time before the term's first entry.
    base_ms: u64,
    /// This node's quorate time when that entry was applied.
    begun: Duration,
}

impl LeaderClock {
    /// The log time at a total quorate time of this node.
    fn stamp(&self, quorate: Duration) -> u64 {
        self.base_ms.saturating_add(milliseconds(quorate.saturating_sub(self.begun)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_term_continues_from_the_log_and_keeps_its_clock() {
        let clock = Clock::system();
        let time = LogTime::new(QuorumView::new(clock), clock);
        assert_eq!(time.now_ms(), None);
        time.begin(3, 1_000);
        assert_eq!(time.now_ms(), Some(1_000));
        time.end();
        assert_eq!(time.now_ms(), None);
        // Led again in the same term, as after a lost entry.
        time.begin(3, 500);
        assert_eq!(time.now_ms(), Some(1_000));
        time.begin(4, 2_000);
        assert_eq!(time.now_ms(), Some(2_000));
        let later = LeaderClock { base_ms: 7, begun: Duration::from_secs(1) };
        assert_eq!(later.stamp(Duration::from_millis(1_250)), 257);
    }
}
