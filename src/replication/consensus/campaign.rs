//! Who goes first when two nodes campaign at the same time.
//!
//! Before an election a node asks the others whether they would vote for it. Two that ask each other within half a round
//! trip would both hear yes, and then refuse each other's votes. So a node that has just asked refuses those after it in
//! the order of ids, unless their logs have more than its own.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use quorate_runtime::clock::Clock;

/// This node's newest campaign; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Campaign {
    own: u64,
    clock: Clock,
    begun: Arc<Mutex<Option<Instant>>>,
}

/// A node that asks for votes, and the term and index of its last entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rival {
    pub(crate) id: u64,
    pub(crate) last: Option<(u64, u64)>,
}

impl Campaign {
    pub(crate) fn new(own: u64, clock: Clock) -> Self {
        Self { own, clock, begun: Arc::default() }
    }

    /// This node asks the others now.
    pub(super) fn begin(&self) {
        *self.begun.lock() = Some(self.clock.now());
    }

    /// Whether this node, whose log ends at `last`, has asked within `recent` and goes before the rival.
    pub(crate) fn goes_before(
        &self,
        rival: Rival,
        last: Option<(u64, u64)>,
        recent: Duration,
    ) -> bool {
        let begun = *self.begun.lock();
        let is_recent = begun.is_some_and(|begun| self.clock.since(begun) < recent);
        is_recent && self.own < rival.id && last >= rival.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_lower_id_goes_first_for_a_while_unless_its_log_has_less() {
        let campaign = Campaign::new(5, Clock::system());
        let recent = Duration::from_millis(150);
        let goes = |id, last| campaign.goes_before(Rival { id, last }, Some((3, 9)), recent);
        assert!(!goes(6, Some((3, 9))), "it does not campaign");
        campaign.begin();
        assert!(goes(6, Some((3, 9))) && goes(6, None));
        assert!(!goes(4, Some((3, 9))), "the rival goes first");
        assert!(!goes(6, Some((3, 10))) && !goes(6, Some((4, 1))), "the rival's log has more");
        tokio::time::sleep(recent).await;
        assert!(!goes(6, Some((3, 9))), "it was not elected");
    }
}
