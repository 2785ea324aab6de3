//! Removes topics as their removal policies say.

use std::time::Duration;

use futures::StreamExt as _;

use super::{ClusterDuties, PATIENCE, PROPOSED_AT_ONCE};
use quorate_domain::command::{Command, NoteRemovals, RemoveByPolicy};
use quorate_domain::id::TopicId;
use quorate_domain::outcome::Outcome;
use quorate_domain::removal::pass::RemovalPass;
use quorate_domain::topic::path::TopicPath;

/// Interval at which the leader compares topics with their removal policies.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(1);

impl ClusterDuties {
    /// Removes topics as their policies say, and spent topics, while this node leads.
    pub(super) async fn follow_removal_policies(&self) {
        let (mut last, mut searched) = (None, None);
        loop {
            tokio::time::sleep(REMOVAL_INTERVAL).await;
            if self.core.is_leader() && self.core.quorum.is_quorate() {
                self.remove_topics(&mut last).await;
                self.remove_spent_topics(&mut searched).await;
            }
        }
    }

    /// Records since when the conditions of removal policies hold, and removes what is due: the policies after the
    /// `last` one of the pass before, if that was not complete.
    async fn remove_topics(&self, last: &mut Option<TopicId>) {
        let Some(log_time_ms) = self.core.log_time.now_ms() else { return };
        let (view, wall_time_ms) = (self.core.log_state.state.view(), self.clock.wall_ms());
        if view.topics().removals().is_empty() {
            return;
        }
        let after = last.take();
        let pass = move || view.removal_pass(after, log_time_ms, wall_time_ms);
        let Ok(pass) = self.supervisor.blocking("removal policies", pass).await else { return };
        let RemovalPass { notes, due, next } = pass;
        *last = next;
        if !notes.is_empty() {
            let note = Command::NoteRemovals(NoteRemovals { notes });
            if self.decide(&note).await.is_none() {
                return;
            }
        }
        let remove = |(topic, first)| self.remove_by_policy(topic, first);
        futures::stream::iter(due).for_each_concurrent(PROPOSED_AT_ONCE, remove).await;
    }

    /// Removes the topics that one policy names, from this path on. What is left is found by the next pass.
    async fn remove_by_policy(&self, topic: TopicId, first: TopicPath) {
        let mut from = Some(first);
        while from.is_some() {
            let remove = Command::RemoveByPolicy(RemoveByPolicy { topic, from });
            from = match self.core.log_state.propose(&remove, PATIENCE).await {
                Ok((Outcome::Removed { next, .. }, _)) => next,
                _ => None,
            };
        }
    }
}
