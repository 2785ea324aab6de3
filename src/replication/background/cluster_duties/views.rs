//! Continues the work of topic views that did not fit into the command that caused it.

use std::time::Duration;

use super::{ClusterDuties, PATIENCE};
use quorate_domain::command::{Command, DeriveTopics};
use quorate_domain::limits::VIEW_WORK_MAX;
use quorate_domain::outcome::Outcome;

/// Interval at which the leader looks whether topic views have work left.
const VIEWS_INTERVAL: Duration = Duration::from_millis(50);
/// Commands for that work in one entry, which holds up others while it is applied. Two such entries are under way.
const PAGES_PER_ENTRY: usize = 2;
/// How much later the second one is proposed, so that it does not become a part of the first.
const ENTRIES_APART: Duration = Duration::from_millis(5);

impl ClusterDuties {
    /// Continues what commands have left to do for topic views, while this node leads.
    pub(super) async fn follow_views(&self) {
        loop {
            tokio::time::sleep(VIEWS_INTERVAL).await;
            if !self.core.is_leader() || !self.core.quorum.is_quorate() {
                continue;
            }
            let has_work = |now_ms| self.core.log_state.state.view().views().has_work_at(now_ms);
            if self.core.log_time.now_ms().is_some_and(has_work) {
                // While the entry of one is applied, that of the other is replicated.
                tokio::join!(self.derive_topics(Duration::ZERO), self.derive_topics(ENTRIES_APART));
            }
        }
    }

    /// Proposes commands for topic views until they have nothing left to do.
    async fn derive_topics(&self, after: Duration) {
        tokio::time::sleep(after).await;
        let command = &Command::DeriveTopics(DeriveTopics { work: VIEW_WORK_MAX as u32 });
        let mut is_left = true;
        while is_left && self.core.is_leader() && self.core.quorum.is_quorate() {
            let propose = |_| self.core.log_state.propose(command, PATIENCE);
            let proposed = futures::future::join_all((0..PAGES_PER_ENTRY).map(propose)).await;
            // The state is not asked: it is locked while the other entry is applied.
            is_left = proposed.iter().all(|one| matches!(one, Ok((Outcome::Done, _))));
        }
    }
}
