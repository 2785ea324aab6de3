//! The page of metrics.

use quorate::telemetry::metric_list::{GROUPS, Kind, Metric};

use super::{check, markdown, table};

const INTRODUCTION: &str = "# Metrics

Every node serves these metrics to [Prometheus](../monitoring.md#prometheus-and-grafana). `quorate metrics` shows the metrics
of all nodes side by side, including the counts of [metric collectors](../operate/observability.md#metric-collectors). Use `--json` in scripts.
`--filter` takes a regular expression that must match the whole metric name, such as `quorate_collector_.*`.

The command works without a quorum. If a node does not respond within 2 seconds, the command reports `MemberUnreachable`
(703) for that node and exits with code 1.

All counters start at 0 when the process starts. Histograms have 16 buckets, from 0.1 ms to 10 s. A series with a `peer`
or `follower` label disappears when that member is removed from the cluster.

The tables use these terms:

- A [command](../start/concepts.md#terms) is *answered* when the node reports success or failure to the client. From the
  moment that the node accepts (*admits*) the command until it answers, the command is *in flight*.
- The label `edge` identifies the port: `client` for client traffic, or `peer` for traffic between nodes.
- The label `code` is an [error code](errors.md).";

const PROCESS: &str = "## Process

Nodes also export the standard Prometheus process metrics: `process_cpu_seconds_total`, `process_resident_memory_bytes`,
`process_virtual_memory_bytes`, `process_virtual_memory_max_bytes`, `process_open_fds`, `process_max_fds`,
`process_threads` and `process_start_time_seconds`.";

fn row(Metric { name, kind, labels, help, .. }: &Metric) -> String {
    let kind = match kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Histogram => "histogram",
    };
    let labels: Vec<String> = labels.iter().map(|(name, _)| format!("`{name}`")).collect();
    format!("| `{name}` | {kind} | {} | {} |", labels.join(", "), markdown(help))
}

#[test]
fn the_page_of_metrics_is_up_to_date() {
    let mut blocks = vec![INTRODUCTION.to_owned()];
    for (heading, metrics) in GROUPS {
        blocks.push(format!("## {heading}"));
        blocks.push(table(&["metric", "type", "labels", "meaning"], metrics.iter().map(row)));
    }
    blocks.push(PROCESS.to_owned());
    check("metrics.md", "src/runtime/telemetry/metric_list.rs", &blocks);
}
