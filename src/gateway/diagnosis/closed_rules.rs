//! Names the stored rules and branch mappings that deny access because they would otherwise disclose topics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use quorate_runtime::telemetry::event;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Logs each of them once, for as long as the node runs.
pub(crate) async fn run(context: Arc<GatewayContext>) {
    let (mut searched, mut logged) = (0, BTreeSet::new());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let version = context.replication.shared_view().configuration().sight_version();
        if std::mem::replace(&mut searched, version) == version {
            continue;
        }
        let found = BTreeSet::from_iter(texts(&context).await);
        for text in found.difference(&logged) {
            tracing::warn!(event = event::RULE_FAILS_CLOSED, text, "a stored rule denies access");
        }
        logged = found;
    }
}

/// One text for each of them, with the remedy.
pub(crate) async fn texts(context: &GatewayContext) -> Vec<String> {
    let view = context.replication.view();
    let found = context.supervisor.blocking("closed rules", move || view.rules_that_fail_closed());
    found.await.unwrap_or_default().into_iter().map(|it| it.text).collect()
}
