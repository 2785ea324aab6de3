//! The cluster's status as the JSON text that `quorate cluster status --json` prints.

use serde_json::{Value, json};

use quorate_replication::{ClusterStatus, NodeState, NodeStatus};

/// One object on one line; fields and their order are relied upon by other tools.
#[must_use]
pub fn status_json(status: &ClusterStatus) -> String {
    status_value(status).to_string()
}

/// The page `/status`: the cluster's status, with the state of the node that answers.
#[must_use]
pub fn node_status_json(status: &ClusterStatus, state: NodeState) -> String {
    let mut value = status_value(status);
    if let Some(fields) = value.as_object_mut() {
        fields.insert("state".to_owned(), state.as_str().into());
    }
    value.to_string()
}

fn status_value(status: &ClusterStatus) -> Value {
    let nodes: Vec<Value> = status.nodes.iter().map(node_json).collect();
    let missing_links: Vec<[String; 2]> = status
        .missing_links
        .iter()
        .map(|(one, other)| [one.to_string(), other.to_string()])
        .collect();
    json!({
        "cluster_id": status.cluster_id.to_string(),
        "lineage": status.lineage.to_string(),
        "leader": status.leader.as_ref().map(ToString::to_string),
        "term": status.term,
        "quorum": {
            "voters": status.voters,
            "needed": status.needed,
            "live": status.live,
        },
        "hash_index": status.hash_index,
        "feature_level": status.feature_level.0,
        "state_bytes": status.state_bytes,
        "state_limit_bytes": status.state_limit_bytes,
        "views_working": status.are_views_working,
        "missing_links": missing_links,
        "waiting_for": status.waiting_for,
        "nodes": nodes,
        "backup": status.backup.map(|backup| json!({
            "entry": backup.entry,
            "age_ms": status.wall_ms.saturating_sub(backup.reported_ms),
            "stopped": backup.is_stopped,
            "snapshot": backup.snapshot,
            "wanted_snapshot": backup.wanted_snapshot,
        })),
    })
}

/// The status of a node that starts: what it waits for, and for how long.
#[must_use]
pub fn waiting_json(waiting: Option<(String, u64)>) -> String {
    let (reason, seconds) = waiting.unzip();
    json!({ "state": "starting", "waiting_for": reason, "waiting_seconds": seconds }).to_string()
}

/// Nulls for a node that cannot be reached.
fn node_json(node: &NodeStatus) -> Value {
    let report = node.report.as_ref();
    let backlog = report.and_then(|report| report.backlog);
    json!({
        "name": node.name.to_string(),
        "id": node.id.to_string(),
        "membership": node.membership.as_str(),
        "feature_level": node.feature_level.0,
        "address": node.client_address.as_ref().map(ToString::to_string),
        "http": node.http_address.as_ref().map(ToString::to_string),
        "web": node.web_address.as_ref().map(ToString::to_string),
        "state": report.map(|report| report.state.as_str()),
        "role": report.map(|report| report.role.as_str()),
        "last_index": report.map(|report| report.last_index),
        "committed_index": report.map(|report| report.committed_index),
        "applied_index": report.map(|report| report.applied_index),
        "state_hash": node.state_hash.map(|hash| format!("{hash:016x}")),
        "topics": report.map(|report| report.topics),
        "sessions": report.map(|report| report.sessions),
        "sessions_behind": backlog.map(|backlog| backlog.sessions_behind),
        "oldest_behind_ms": backlog.map(|backlog| backlog.oldest_behind_ms),
        "logins_waiting": backlog.map(|backlog| backlog.logins_waiting),
        "oldest_login_ms": backlog.map(|backlog| backlog.oldest_login_ms),
        "retained_ms": report.and_then(|report| report.retained_ms),
        "clock_offset_ms": report.and_then(|report| report.clock_offset_ms),
        "transfer": report.and_then(|report| report.transfer).map(|transfer| json!({
            "received_bytes": transfer.received_bytes,
            "file_bytes": transfer.file_bytes,
        })),
        "upstream": node.upstream.as_ref().map(ToString::to_string),
        "fed": node.is_fed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::{ClusterId, Lineage, NodeId};
    use quorate_domain::node::address::{NodeAddress, WebAddress};
    use quorate_domain::node::feature_level::FeatureLevel;
    use quorate_domain::node::members::MemberRole;
    use quorate_domain::node::name::NodeName;
    use quorate_replication::{Backlog, NodeReport, Role, Transfer};

    #[test]
    fn fields_are_those_that_tools_rely_on() {
        let report = NodeReport {
            state: NodeState::Ready,
            role: Role::Leader,
            last_index: 12,
            committed_index: 12,
            applied_index: 11,
            topics: 3,
            sessions: 2,
            transfer: Some(Transfer { received_bytes: 5, file_bytes: 9 }),
            backlog: Some(Backlog {
                sessions_behind: 1,
                oldest_behind_ms: 6,
                ..Backlog::default()
            }),
            retained_ms: Some(7),
            clock_offset_ms: Some(-8),
        };
        let node = |name: &str, report| NodeStatus {
            name: NodeName::parse(name).unwrap(),
            id: NodeId(0xab),
            membership: MemberRole::Voter,
            feature_level: FeatureLevel(9),
            client_address: NodeAddress::parse("127.0.0.1:7400").ok(),
            http_address: None,
            upstream: None,
            is_fed: false,
            web_address: WebAddress::parse("http://127.0.0.1:7403").ok(),
            state_hash: Some(0xff),
            report,
        };
        let status = ClusterStatus {
            cluster_id: ClusterId(1),
            lineage: Lineage(2),
            leader: NodeName::parse("n1").ok(),
            term: 4,
            voters: 3,
            needed: 2,
            live: 2,
            hash_index: Some(11),
            feature_level: FeatureLevel(8),
            state_bytes: 300,
            are_views_working: true,
            backup: None,
            wall_ms: 0,
            state_limit_bytes: Some(4_000),
            missing_links: vec![(NodeName::parse("n1").unwrap(), NodeName::parse("n2").unwrap())],
            waiting_for: Some("a leader".to_owned()),
            nodes: vec![
                node("n1", Some(report)),
                NodeStatus { state_hash: None, ..node("n2", None) },
            ],
        };
        let page = node_status_json(&status, NodeState::Inquorate);
        assert_eq!(serde_json::from_str::<Value>(&page).unwrap()["state"], "inquorate");
        let value: Value = serde_json::from_str(&status_json(&status)).unwrap();
        assert_eq!(value["cluster_id"], "0000000000000001");
        assert_eq!(value["quorum"]["needed"], 2);
        assert_eq!(value["feature_level"], 8);
        assert_eq!(value["views_working"], true);
        assert_eq!(value["nodes"][0]["feature_level"], 9);
        assert_eq!(
            (&value["state_bytes"], &value["state_limit_bytes"]),
            (&json!(300), &json!(4_000))
        );
        assert_eq!(value["missing_links"], json!([["n1", "n2"]]));
        assert_eq!(value["waiting_for"], "a leader");
        assert_eq!(value["nodes"][0]["address"], "127.0.0.1:7400");
        assert_eq!(value["nodes"][0]["http"], Value::Null);
        assert_eq!(value["nodes"][0]["web"], "http://127.0.0.1:7403");
        assert_eq!(value["nodes"][0]["state_hash"], "00000000000000ff");
        assert_eq!(value["nodes"][0]["transfer"], json!({ "received_bytes": 5, "file_bytes": 9 }));
        assert_eq!(value["nodes"][0]["clock_offset_ms"], -8);
        assert_eq!(value["nodes"][1]["state"], Value::Null);
        assert_eq!(value["nodes"][1]["name"], "n2");
    }
}
