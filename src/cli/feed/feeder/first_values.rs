//! Decides whether one command can add a topic and set its first value.
//!
//! That command updates an existing topic whatever its properties are, so the lines keep their order. Unlike an addition, it
//! does not take a path from a view, and it is exact only from feature level 9 on.

use std::collections::HashSet;
use std::time::Duration;

use super::Feeder;
use crate::feed::Update;
use quorate_client::Client;
use quorate_domain::views::ViewSpecification;

/// The cluster is asked only after this many topics, because a smaller load would lose more time than it gains.
const ASKED_AFTER_TOPICS: usize = 1_000;
/// The status waits for nodes that do not answer, which must not hold up the load.
const PATIENCE: Duration = Duration::from_secs(2);
const FEATURE_LEVEL_MIN: u64 = 9;

/// The branches whose topics are added by a separate command. The empty path is the whole tree.
pub(super) type SeparateBranches = HashSet<String>;

impl Feeder {
    /// Whether the first value of a topic without properties can add it.
    pub(super) async fn can_add_with_value(&mut self, update: &Update) -> bool {
        // Only an addition makes this session count for the removal policy of an existing topic.
        let is_plain = !self.options.keeps_existing
            && self.options.specification.removal().is_none()
            && update.headers.is_empty();
        if !is_plain || self.known.len() < ASKED_AFTER_TOPICS {
            return false;
        }
        if self.separate.is_none() {
            let asking = Box::pin(branches_of_views(&self.client));
            let answer = tokio::time::timeout(PATIENCE, asking).await;
            self.separate = Some(answer.ok().flatten().unwrap_or_else(|| [String::new()].into()));
        }
        let branches = self.separate.as_ref();
        branches.is_some_and(|all| !update.topic.prefixes().any(|branch| all.contains(branch)))
    }
}

/// The branches in which views make topics. None if the feature level is too low, if the session may not find out, or if a
/// view that was removed or changed may still have topics elsewhere.
async fn branches_of_views(client: &Client) -> Option<SeparateBranches> {
    let views = client.views().await.ok()?;
    let status: serde_json::Value =
        serde_json::from_slice(&client.cluster_status().await.ok()?).ok()?;
    let branch_of = |text: &str| ViewSpecification::parse(text).ok()?.literal_start();
    let branches = views.iter().map(|view| branch_of(&view.specification).unwrap_or_default());
    let is_exact = status.get("feature_level")?.as_u64()? >= FEATURE_LEVEL_MIN;
    (is_exact && !status.get("views_working")?.as_bool()?).then(|| branches.collect())
}
