//! `quorate cluster upload-snapshot` and `quorate cluster forget-backup`.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::output;
use quorate_client::Client;
use quorate_runtime::supervisor::ExitCode;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn upload_snapshot(
    client: &Client,
    wait_s: u32,
    as_json: bool,
) -> anyhow::Result<ExitCode> {
    client.upload_snapshot().await?;
    let progress = output::spinner("waiting for the leader's upload".to_owned());
    let uploading = async {
        let wanted = recorded(client, "wanted_snapshot").await?;
        loop {
            let entry = recorded(client, "snapshot").await?;
            if entry >= wanted {
                return anyhow::Ok(entry);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let entry = tokio::time::timeout(Duration::from_secs(wait_s.into()), uploading).await.map_err(|_| {
        let text = format!("the store has no new snapshot after {wait_s} s; look for Q-151 or Q-155 in the leader's log");
        Failure::with(ExitCode::TIMED_OUT, text)
    })??;
    drop(progress);
    output::json_or_line(
        as_json,
        &json!({ "entry": entry }),
        format!("the store has a snapshot of entry {entry}"),
    );
    Ok(ExitCode::DONE)
}

async fn recorded(client: &Client, field: &str) -> anyhow::Result<u64> {
    let status: Value = serde_json::from_slice(&client.cluster_status().await?)?;
    anyhow::ensure!(
        status.pointer("/backup/stopped") != Some(&Value::Bool(true)),
        "the leader has no store or another one; check its backup.url, or run `quorate cluster forget-backup`"
    );
    let number = status.get("backup").and_then(|backup| backup.get(field)?.as_u64());
    number.context("the cluster has no continuous backup yet; set backup.url on all voters, and check the leader's log")
}

pub(super) async fn forget(client: &Client, as_json: bool) -> anyhow::Result<ExitCode> {
    client.forget_backup().await?;
    let text = "the cluster has forgotten its backup store; it adopts the leader's store, if the leader has one";
    output::json_or_line(as_json, &json!({ "forgotten": true }), text);
    Ok(ExitCode::DONE)
}
