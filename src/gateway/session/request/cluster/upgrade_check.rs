//! Reports whether all members are ready for a higher feature level, and what it will change, while a rollback is still possible.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};

use crate::context::GatewayContext;
use crate::metrics::members;
use crate::session::request::reads::refused;
use quorate_domain::id::SessionId;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::metrics::NodeMetrics;

/// What this version can do, as JSON. The log has only the level that the member's settings accept.
pub(crate) fn abilities(context: &GatewayContext) -> String {
    // The last release takes a member whose answer lacks the size for an outdated one.
    let local_state_bytes = context.local().map_or(0, |log| log.view().state_bytes());
    json!({ "newest_level": FeatureLevel::NEWEST.0, "local_state_bytes": local_state_bytes })
        .to_string()
}

/// The report for a rise to `level`, or to the newest level of this node.
///
/// # Errors
/// A refusal: this node does not know that level.
pub(in crate::session::request) async fn check(
    context: &Arc<GatewayContext>,
    session: SessionId,
    level: Option<u8>,
    patience: Duration,
) -> Result<Answer, Answer> {
    let now = context.replication.view().configuration().feature_level();
    let level = level.map_or(FeatureLevel::NEWEST, FeatureLevel);
    if !(now..=FeatureLevel::NEWEST).contains(&level) {
        let text = format!(
            "feature level {level} cannot be checked: the cluster has level {now}, and this node supports up to level {}",
            FeatureLevel::NEWEST
        );
        return Err(refused(ErrorCode::FeatureLevel, &text, None));
    }
    let mut findings = Vec::new();
    if level > now {
        let nodes = members::abilities(context, session, patience).await;
        findings.extend(nodes.iter().filter_map(|node| finding_of(node, level)));
    }
    let is_safe = findings.is_empty();
    if level > now {
        let view = context.replication.view();
        let changes =
            context.supervisor.blocking("upgrade check", move || view.coming_changes()).await;
        let changes =
            changes.map_err(|_| refused(ErrorCode::NotReady, "the node is stopping", None))?;
        findings.extend(changes.into_iter().map(|it| {
            json!({ "severity": "warning", "kind": it.kind, "text": it.text, "count": 1, "examples": [it.subject] })
        }));
    }
    let report = json!({
        "feature_level": now.0,
        "checked_level": level.0,
        "safe": is_safe,
        "findings": findings,
    });
    Ok(Answer::UpgradeCheck { json: Bytes::from(report.to_string()) })
}

/// One line of the report. Scripts rely on `kind`, and people read `text`.
fn finding_of(node: &NodeMetrics, level: FeatureLevel) -> Option<Value> {
    let name = &node.node;
    let newest = || serde_json::from_str::<Value>(&node.text).ok()?.get("newest_level")?.as_u64();
    let (kind, text) = match &node.missing {
        Some(missing) => (
            "member_unreachable",
            format!("{name} did not answer ({}). Start it, and check again.", missing.text),
        ),
        None if newest() < Some(level.0.into()) => (
            "member_outdated",
            format!("{name} runs an earlier release. Upgrade it, and check again."),
        ),
        None => return None,
    };
    Some(
        json!({ "severity": "unknown", "kind": kind, "text": text, "count": 1, "examples": [name] }),
    )
}
