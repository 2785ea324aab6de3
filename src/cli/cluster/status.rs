//! `quorate cluster status`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use tokio::time::Instant;

use crate::profile::{ProfileArguments, unseen};
use crate::{output, runtime};
use quorate_client::{ConnectFailed, SessionlessReadError};
use quorate_runtime::clock::{CLOCK_OFFSET_MS_MAX, Clock};
use quorate_runtime::supervisor::ExitCode;

/// Interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// A node that starts without a leader has no state with which it could check a login.
const WHY_SILENT: &str = " (a node serves clients only once it has found a leader; until then, `/ready` at its \
    `http.listen` address and its log say what it waits for, such as missing members or the repair of its log)";

pub(super) async fn run(
    profile: &ProfileArguments,
    json: bool,
    watch: bool,
) -> anyhow::Result<ExitCode> {
    let onlooker = profile.onlooker()?;
    let mut stop = std::pin::pin!(runtime::stop_signal());
    let (mut behind, clock) = (Behind::default(), Clock::system());
    loop {
        let waits_for = || "a node that shows the cluster's status".to_owned();
        let status = runtime::with_waiting_notes(waits_for, onlooker.cluster_status()).await;
        let is_silent = match &status {
            Err(SessionlessReadError::Connect(ConnectFailed::TimedOut { failures })) => {
                failures.iter().all(|failure| failure.code().is_none())
            }
            _ => false,
        };
        let hint = if is_silent { WHY_SILENT } else { "" };
        let status = status.map_err(unseen);
        let status =
            status.with_context(|| format!("no node returned the cluster's status{hint}"))?;
        let status: Value =
            serde_json::from_slice(&status).context("the node's status is not valid JSON")?;
        if json {
            output::json(&status);
        } else {
            output::lines(&format!("{}{}", render(&status), behind.lines(&status, clock.now())));
        }
        if !watch {
            return Ok(if is_quorate(&status) { ExitCode::DONE } else { ExitCode::FAILED });
        }
        tokio::select! {
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
            () = &mut stop => return Ok(ExitCode::DONE),
        }
    }
}

/// Entries that a node may lack while it keeps up with a busy leader.
const LAG_MAX: u64 = 10_000;

/// What the nodes that are behind still lack, and since which status how much of it has arrived.
#[derive(Debug, Default)]
struct Behind(BTreeMap<String, (Gap, Instant)>);

/// What a node still has to receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gap {
    /// A part of a snapshot.
    Snapshot { left_bytes: u64, file_bytes: u64 },
    /// Entries of the log.
    Entries(u64),
}

impl Gap {
    /// None if the node keeps up, or does not answer.
    fn of(node: &Value, committed: u64) -> Option<Self> {
        let number = |object: &Value, key: &str| object.get(key)?.as_u64();
        let transfer = node.get("transfer").filter(|transfer| !transfer.is_null());
        if let Some(transfer) = transfer {
            let file_bytes = number(transfer, "file_bytes")?;
            let left_bytes = file_bytes.saturating_sub(number(transfer, "received_bytes")?);
            return Some(Self::Snapshot { left_bytes, file_bytes });
        }
        let lag = committed.saturating_sub(number(node, "applied_index")?);
        (lag > LAG_MAX).then_some(Self::Entries(lag))
    }

    fn left(self) -> u64 {
        match self {
            Self::Snapshot { left_bytes, .. } => left_bytes,
            Self::Entries(entries) => entries,
        }
    }
}

impl Behind {
    /// A line for each node that is behind. How fast it catches up is known from the second status on.
    fn lines(&mut self, status: &Value, now: Instant) -> String {
        let nodes = status.get("nodes").and_then(Value::as_array).into_iter().flatten();
        let committed = |node: &Value| node.get("committed_index").and_then(Value::as_u64);
        let newest = nodes.clone().filter_map(committed).max().unwrap_or_default();
        let gaps = nodes.filter_map(|node| {
            let name = node.get("name")?.as_str()?.to_owned();
            Some((name, (Gap::of(node, newest)?, now)))
        });
        let before = std::mem::replace(&mut self.0, gaps.collect());
        let line = |(name, (gap, _)): (&String, &(Gap, Instant))| {
            let what = match *gap {
                Gap::Snapshot { left_bytes, file_bytes } => {
                    let received = megabytes(file_bytes - left_bytes);
                    format!("receives a snapshot: {received:.1} of {:.1} MB", megabytes(file_bytes))
                }
                Gap::Entries(entries) => format!("is {entries} entries behind"),
            };
            let rate = before.get(name).and_then(|(then, at)| {
                let seconds = now.saturating_duration_since(*at).as_secs_f64();
                let arrived = then.left().checked_sub(gap.left())? as f64;
                (arrived > 0.0 && seconds > 0.0).then_some(arrived / seconds)
            });
            let rate = rate.map_or_else(String::new, |rate| {
                let left = gap.left() as f64 / rate;
                match gap {
                    Gap::Snapshot { .. } => format!(", {:.1} MB/s, {left:.0} s left", rate / 1e6),
                    Gap::Entries(_) => format!(", catches up by {rate:.0}/s, {left:.0} s left"),
                }
            });
            format!("{name} {what}{rate}\n")
        };
        self.0.iter().map(line).collect()
    }
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

/// Whether the cluster accepts writes.
fn is_quorate(status: &Value) -> bool {
    let count = |key: &str| status.get("quorum")?.get(key)?.as_u64();
    count("live").zip(count("needed")).is_some_and(|(live, needed)| live >= needed)
}

/// The cluster's feature level, and the nodes that hold it back.
fn feature_level(status: &Value) -> String {
    let level = |object: &Value| object.get("feature_level").and_then(Value::as_u64);
    let Some(cluster) = level(status) else { return "-".to_owned() };
    let nodes = status.get("nodes").and_then(Value::as_array).into_iter().flatten();
    let is_mixed = nodes.clone().any(|node| level(node) > Some(cluster));
    let oldest = nodes.filter(|node| is_mixed && level(node) <= Some(cluster));
    let names: Vec<&str> = oldest.filter_map(|node| node.get("name")?.as_str()).collect();
    match names.is_empty() {
        true => cluster.to_string(),
        false => format!("{cluster} (held back by {})", names.join(", ")),
    }
}

/// A line with the size of the state and its limit.
fn state_size(status: &Value) -> String {
    let mebibytes = |key: &str| Some(status.get(key)?.as_u64()? as f64 / f64::from(1 << 20));
    match (mebibytes("state_bytes"), mebibytes("state_limit_bytes")) {
        (Some(size), Some(limit)) => {
            format!("state {size:.1} of {limit:.0} MiB ({:.0}%)\n", 100.0 * size / limit)
        }
        (Some(size), None) => format!("state {size:.1} MiB, no limit\n"),
        (None, _) => String::new(),
    }
}

/// A line with the age of the oldest entry that any node retains.
fn retained(nodes: &[Value]) -> String {
    let ages = nodes.iter().filter_map(|node| node.get("retained_ms")?.as_u64());
    ages.max().map(|ms| format!("the log reaches back {}\n", span(ms))).unwrap_or_default()
}

/// A line with the age of the continuous backup, if the cluster has one.
fn backup(status: &Value) -> Option<String> {
    let number = |key: &str| status.get("backup")?.get(key)?.as_u64();
    let is_stopped = status.pointer("/backup/stopped") == Some(&Value::Bool(true));
    let warning = if is_stopped {
        "; it has stopped, because the leader has no store or another one"
    } else {
        ""
    };
    Some(format!(
        "the backup reached entry {}, {} ago{warning}\n",
        number("entry")?,
        span(number("age_ms")?)
    ))
}

/// A line for each kind of client that has been waiting for a node for a noticeable time.
fn backlog(node: &Value) -> String {
    let number = |key: &str| node.get(key).and_then(Value::as_u64).unwrap_or(0);
    let name = node.get("name").and_then(Value::as_str).unwrap_or("-");
    let kinds = [
        ("sessions behind", "sessions_behind", "oldest_behind_ms"),
        ("logins waiting", "logins_waiting", "oldest_login_ms"),
    ];
    let noticeable = kinds.into_iter().filter(|(.., oldest)| number(oldest) >= 1_000);
    let line = |(kind, count, oldest)| {
        format!("{kind} on {name}: {}, the oldest for {}\n", number(count), span(number(oldest)))
    };
    noticeable.map(line).collect()
}

/// A line for a node whose machine has a wrong clock.
fn wrong_clock(node: &Value) -> Option<String> {
    let (name, offset_ms) = (node.get("name")?.as_str()?, node.get("clock_offset_ms")?.as_i64()?);
    let side = if offset_ms > 0 { "ahead of" } else { "behind" };
    (offset_ms.unsigned_abs() >= CLOCK_OFFSET_MS_MAX).then(|| {
        let offset = span(offset_ms.unsigned_abs().saturating_add(500));
        format!("the clock of {name} is {offset} {side} the common time: check its time synchronization\n")
    })
}

fn span(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

/// The status as text. What a node does not report is a dash.
fn render(status: &Value) -> String {
    let text = |object: &Value, key: &str| match object.get(key) {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    let heads = [
        "node",
        "member",
        "state",
        "role",
        "address",
        "last",
        "committed",
        "applied",
        "topics",
        "sessions",
        "state hash",
    ];
    let keys = [
        "name",
        "membership",
        "state",
        "role",
        "address",
        "last_index",
        "committed_index",
        "applied_index",
        "topics",
        "sessions",
        "state_hash",
    ];
    let nodes =
        status.get("nodes").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    let rows: Vec<Vec<String>> =
        nodes.iter().map(|node| keys.map(|key| text(node, key)).to_vec()).collect();
    let quorum = status.get("quorum").unwrap_or(&Value::Null);
    let pairs = status.get("missing_links").and_then(Value::as_array).into_iter().flatten();
    let missing: String = pairs
        .filter_map(|pair| Some((pair.get(0)?.as_str()?, pair.get(1)?.as_str()?)))
        .map(|(one, other)| format!("no connection between {one} and {other}\n"))
        .collect();
    let size = state_size(status);
    let retained = retained(nodes) + &backup(status).unwrap_or_default();
    let clocks = nodes.iter().filter_map(wrong_clock);
    let backlogs: String = nodes.iter().map(backlog).chain(clocks).collect();
    let waits = match status.get("waiting_for").and_then(Value::as_str) {
        Some(reason) => format!("the node that answers waits for {reason}\n"),
        None => String::new(),
    };
    format!(
        "cluster {}  lineage {}  term {}  leader {}\nquorum {} of {}, {} live  feature level {}  hashes at {}\n{size}{retained}{missing}{backlogs}{waits}{}{}",
        text(status, "cluster_id"),
        text(status, "lineage"),
        text(status, "term"),
        text(status, "leader"),
        text(quorum, "needed"),
        text(quorum, "voters"),
        text(quorum, "live"),
        feature_level(status),
        text(status, "hash_index"),
        output::table(&heads, &rows),
        super::feed_tree::render(nodes)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_an_older_version_are_named() {
        let status = |first: u64, cluster: u64| {
            serde_json::json!({"feature_level": cluster, "nodes": [
                {"name": "n1", "feature_level": first}, {"name": "n2", "feature_level": 2},
            ]})
        };
        assert_eq!(feature_level(&status(1, 1)), "1 (held back by n1)");
        assert_eq!(feature_level(&status(2, 2)), "2");
    }

    #[test]
    fn the_size_of_the_state_is_shown_with_its_limit() {
        let size = |limit: Option<u64>| {
            state_size(&serde_json::json!({"state_bytes": 3 << 19, "state_limit_bytes": limit}))
        };
        assert_eq!(size(Some(6 << 20)), "state 1.5 of 6 MiB (25%)\n");
        assert_eq!(size(None), "state 1.5 MiB, no limit\n");
        assert_eq!(state_size(&serde_json::json!({})), "");
    }

    #[test]
    fn clients_that_wait_and_the_age_of_the_log_are_shown() {
        let nodes = [
            serde_json::json!({"name": "n1", "sessions_behind": 40, "oldest_behind_ms": 7_200,
                "logins_waiting": 1, "oldest_login_ms": 20, "retained_ms": 600_000}),
            serde_json::json!({"name": "n2", "sessions_behind": null, "retained_ms": null}),
        ];
        assert_eq!(
            nodes.each_ref().map(backlog),
            ["sessions behind on n1: 40, the oldest for 7 s\n", ""]
        );
        assert_eq!(retained(&nodes), "the log reaches back 10 min\n");
        assert_eq!(retained(&nodes[1..]), "");
    }

    #[test]
    fn a_clock_that_differs_by_seconds_is_shown() {
        let line = |ms: Option<i64>| {
            wrong_clock(&serde_json::json!({"name": "n2", "clock_offset_ms": ms}))
        };
        assert_eq!([None, Some(1_999), Some(-1_999)].map(line), [None, None, None]);
        assert!(line(Some(3_000)).unwrap().starts_with("the clock of n2 is 3 s ahead of the"));
        assert!(line(Some(-120_000)).unwrap().starts_with("the clock of n2 is 2 min behind the"));
    }

    #[test]
    fn the_progress_of_nodes_that_are_behind_is_shown() {
        let status = |received: u64, applied: u64| {
            serde_json::json!({"nodes": [
                {"name": "n1", "committed_index": 90_000, "applied_index": 90_000, "transfer": null},
                {"name": "n2", "committed_index": 9, "applied_index": applied, "transfer": null},
                {"name": "n3", "transfer": {"received_bytes": received, "file_bytes": 4_000_000}},
                {"name": "n4"},
            ]})
        };
        let (mut behind, now) = (Behind::default(), Clock::system().now());
        let first = behind.lines(&status(1_000_000, 10_000), now);
        assert_eq!(first, "n2 is 80000 entries behind\nn3 receives a snapshot: 1.0 of 4.0 MB\n");
        let second = behind.lines(&status(2_000_000, 50_000), now + Duration::from_secs(2));
        assert_eq!(
            second,
            "n2 is 40000 entries behind, catches up by 20000/s, 2 s left\n\
             n3 receives a snapshot: 2.0 of 4.0 MB, 0.5 MB/s, 4 s left\n"
        );
        assert_eq!(
            behind.lines(&status(4_000_000, 89_999), now),
            "n3 receives a snapshot: 4.0 of 4.0 MB\n"
        );
    }

    #[test]
    fn a_node_that_cannot_be_reached_is_dashes() {
        let status = serde_json::json!({
            "cluster_id": "00", "lineage": "01", "leader": null, "term": 3,
            "quorum": {"voters": 3, "needed": 2, "live": 1}, "hash_index": null,
            "missing_links": [["n1", "n3"]],
            "nodes": [{"name": "n1", "membership": "voter", "state": "ready", "role": "follower", "last_index": 7},
                      {"name": "n2"}],
        });
        let text = render(&status);
        assert!(text.contains("leader -"), "{text}");
        assert!(text.contains("n2    -"), "{text}");
        assert!(text.contains("quorum 2 of 3, 1 live"), "{text}");
        assert!(text.contains("\nno connection between n1 and n3\n"), "{text}");
        assert!(!is_quorate(&status));
        assert!(is_quorate(&serde_json::json!({"quorum": {"needed": 2, "live": 2}})));
    }
}
