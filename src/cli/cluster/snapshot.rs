//! `quorate cluster snapshot`: has members write a snapshot, and prints the result of each.

use serde_json::json;

use quorate_client::Client;
use quorate_runtime::supervisor::ExitCode;

use super::super::output;

/// Requests the snapshots, and waits for them.
pub(super) async fn take(
    client: &Client,
    node: Option<&str>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let members = client.take_snapshots(node).await?;
    let (mut nodes, mut rows) = (Vec::new(), Vec::new());
    for member in &members {
        let logs = [member.snapshot, member.local];
        let [snapshot, local] = logs.map(|log| {
            log.map(|one| json!({ "entry": one.entry, "bytes": one.bytes, "is_new": one.is_new }))
        });
        let failure = member.failure.as_ref();
        nodes.push(json!({
            "node": member.node, "snapshot": snapshot, "local": local,
            "failure": failure.map(|failure| json!({ "code": failure.code, "text": failure.text })),
        }));
        for (log, snapshot) in ["replicated", "local"].into_iter().zip(logs) {
            let Some(snapshot) = snapshot else { continue };
            let (entry, bytes) = (snapshot.entry.to_string(), snapshot.bytes.to_string());
            let result = if snapshot.is_new { "written" } else { "up to date" };
            rows.push(row([&member.node, log, &entry, &bytes, result]));
        }
        if let Some(failure) = failure {
            rows.push(row([&member.node, "-", "-", "-", &format!("failed: {}", failure.text)]));
        }
    }
    if json {
        output::json(&json!({ "nodes": nodes }));
    } else {
        output::lines(&output::table(&["node", "log", "entry", "bytes", "snapshot"], &rows));
    }
    let has_failed = members.iter().any(|member| member.failure.is_some());
    Ok(if has_failed { ExitCode::FAILED } else { ExitCode::DONE })
}

fn row(cells: [&str; 5]) -> Vec<String> {
    cells.into_iter().map(|cell| output::visible(cell).into_owned()).collect()
}
