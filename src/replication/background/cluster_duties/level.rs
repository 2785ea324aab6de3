//! The one gate for old feature levels. A node replays every level, but holds its clients and the leader's duties back until the
//! cluster has risen to [`FeatureLevel::SERVED`]. No other code outside the state machine needs to know the levels below.

use std::time::Duration;

use super::{ClusterDuties, PATIENCE, POLL_INTERVAL, Progress};
use crate::members::reconciliation::LogGrowth;
use quorate_domain::configuration::Configuration;
use quorate_domain::node::feature_level::FeatureLevel;

/// Members that start together have all reported their levels by then, so that the ports open on a node that serves.
const RISE_PATIENCE: Duration = Duration::from_secs(3);

impl ClusterDuties {
    /// Waits for the rise. The leader still changes the members, because the removal of a dead one lets the level rise.
    pub(super) async fn await_served_level(&self, drawn_password: Option<&String>) {
        let (began, mut growth) = (self.clock.now(), LogGrowth::default());
        while awaited_level(self.core.log_state.state.view().configuration()).is_some() {
            if self.clock.since(began) >= RISE_PATIENCE
                && *self.progress.borrow() == Progress::Waiting
            {
                self.progress
                    .send_replace(Progress::Held { drawn_password: drawn_password.cloned() });
            }
            if self.core.is_leader() && self.core.quorum.is_quorate() {
                self.core.align_members(&mut growth).await;
                // A voter of an older release may serve, and its clients need a leader that does its duties.
                self.core.yield_to_serving_voter(PATIENCE).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// What a cluster below the served level waits for, with the remedy.
pub(crate) fn awaited_level(configuration: &Configuration) -> Option<String> {
    let (level, served) = (configuration.feature_level(), FeatureLevel::SERVED);
    if level >= served {
        return None;
    }
    let members = configuration.members().iter();
    let missing = members.filter(|(node, _)| configuration.run(*node).feature_level < served);
    let mut names: Vec<&str> = missing.map(|(_, member)| member.name.as_str()).collect();
    names.sort_unstable();
    let removals: Vec<String> =
        names.iter().map(|name| format!("`quorate cluster remove {name}`")).collect();
    Some(format!(
        "the rise from feature level {level} to {served}: start {} with this version, or, for a member that will not return, run {}",
        names.join(" and "),
        removals.join(" or "),
    ))
}
