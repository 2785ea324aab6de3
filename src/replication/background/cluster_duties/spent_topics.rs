//! Removes the topics of expired MQTT messages, and of wills that were never published.
//!
//! The leader searches the topics page by page. An index by expiry would make every retained message slower.

use super::{ClusterDuties, PATIENCE};
use quorate_domain::command::{Command, RemoveSpentTopics};
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_domain::topic::path::TopicPath;

/// Full pages that are removed without a pause.
const PAGES_AT_ONCE: usize = 32;

impl ClusterDuties {
    /// Continues the search after the path `last`, and removes what it finds. What is left is found by the next search.
    pub(super) async fn remove_spent_topics(&self, last: &mut Option<TopicPath>) {
        for _ in 0..PAGES_AT_ONCE {
            let view = self.core.log_state.state.view();
            if view.topics().of_messages().is_empty() {
                return;
            }
            let (after, now_ms, keeps) =
                (last.take(), self.clock.wall_ms(), self.keeps_unset_topics);
            let search = move || {
                RemoveSpentTopics::search(view.topics(), view.sessions(), after, now_ms, keeps)
            };
            let Ok((remove, next)) = self.supervisor.blocking("spent topics", search).await else {
                return;
            };
            *last = next;
            let (count, command) = (remove.topics.len(), Command::RemoveSpentTopics(remove));
            if count == 0
                || self.core.log_state.propose(&command, PATIENCE).await.is_err()
                || count < PAGE_ITEMS_MAX
            {
                return;
            }
        }
    }
}
