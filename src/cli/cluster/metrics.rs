//! `quorate metrics`: the metrics of all nodes beside each other.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::profile::{ProfileArguments, unseen};
use crate::{output, runtime};
use quorate_client::{ErrorCode, MetricsQuestion, NodeMetrics};
use quorate_runtime::supervisor::ExitCode;
use quorate_runtime::telemetry::exposition::{Family, Sample, parse};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate metrics --filter quorate_sessions_hosted --filter 'quorate_collector_.*'
  quorate metrics --node n2 --json

The exit code is 1 if a node did not respond. docs/reference/metrics.md explains the metrics.")]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    /// Show only the metrics of this node.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Show only metrics whose full name matches this regular expression. If repeated, a metric must match at least
    /// one.
    #[arg(long, value_name = "NAME or EXPRESSION")]
    filter: Vec<String>,
    /// Print one JSON object per node, including histogram buckets.
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, node, filter, json } = arguments;
    let filter = (!filter.is_empty()).then(|| filter.join("|"));
    let nodes = runtime::block_on(async {
        let onlooker = profile.onlooker()?;
        let waits_for = || "a node that shows the metrics".to_owned();
        let asked = onlooker.metrics(MetricsQuestion { node, filter });
        let nodes = runtime::with_waiting_notes(waits_for, asked).await.map_err(unseen);
        nodes.context("no node returned the metrics")
    })??;
    match json {
        true => nodes.iter().for_each(|node| output::json(&as_json(node))),
        false => output::lines(&table(&nodes)),
    }
    for node in &nodes {
        if let Some(missing) = &node.missing {
            let code = ErrorCode::from(missing.code);
            output::note(format!("{}: {code}: {}", node.node, missing.text));
        }
        if node.is_cut {
            output::note(format!("{} has more metrics: use --node or --filter", node.node));
        }
    }
    if !json && nodes.iter().all(|node| node.missing.is_none() && parse(&node.text).is_empty()) {
        output::note(
            "no metric matches; a filter must match the full name, as in 'quorate_backup_.*'",
        );
    }
    let is_complete = nodes.iter().all(|node| node.missing.is_none());
    Ok(if is_complete { ExitCode::DONE } else { ExitCode::FAILED })
}

fn as_json(node: &NodeMetrics) -> Value {
    let metric = |family: Family| {
        let sample = |sample: Sample| {
            let labels: BTreeMap<String, String> = sample.labels.into_iter().collect();
            json!({ "name": sample.name, "labels": labels, "value": sample.value })
        };
        let samples: Vec<Value> = family.samples.into_iter().map(sample).collect();
        json!({
            "name": family.name, "type": family.kind, "help": family.help, "samples": samples,
        })
    };
    let metrics: Vec<Value> = parse(&node.text).into_iter().map(metric).collect();
    let missing = node.missing.as_ref();
    json!({
        "node": node.node,
        "metrics": metrics,
        "is_cut": node.is_cut,
        "error": missing.map(|missing| json!({ "code": missing.code, "text": missing.text })),
    })
}

/// A row for each figure, with a column for each node. Buckets of histograms are left out.
fn table(nodes: &[NodeMetrics]) -> String {
    let mut rows: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (place, node) in nodes.iter().enumerate() {
        let samples = parse(&node.text).into_iter().flat_map(|family| family.samples);
        for sample in samples.filter(|sample| !sample.name.ends_with("_bucket")) {
            let row =
                rows.entry(named(&sample)).or_insert_with(|| vec!["-".to_owned(); nodes.len()]);
            if let Some(cell) = row.get_mut(place) {
                *cell = sample.value.to_string();
            }
        }
    }
    let rows = rows.into_iter().map(|(name, cells)| [vec![name], cells].concat());
    let names = nodes.iter().map(|node| node.node.as_str());
    let heads: Vec<&str> = std::iter::once("metric").chain(names).collect();
    output::table(&heads, &rows.collect::<Vec<_>>())
}

/// A figure's name and labels, made safe for a terminal.
fn named(sample: &Sample) -> String {
    let labels = sample.labels.iter().map(|(label, value)| format!("{label}={value:?}"));
    let labels = labels.collect::<Vec<_>>().join(",");
    let text = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
    output::visible(&format!("{}{text}", sample.name)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_beside_each_other() {
        let node = |name: &str, text: &str| {
            let (node, text) = (name.to_owned(), text.to_owned());
            NodeMetrics { node, text, ..NodeMetrics::default() }
        };
        let nodes = [
            node("n1", "# TYPE a gauge\na{x=\"1\"} 5\na 0.5\n"),
            node("n2", "# TYPE a gauge\na 2\n# TYPE h histogram\nh_bucket{le=\"1\"} 3\nh_sum 4\n"),
            node("n3", ""),
        ];
        assert_eq!(
            table(&nodes),
            "metric    n1   n2  n3\na         0.5  2   -\na{x=\"1\"}  5    -   -\nh_sum     -    4   -\n"
        );
        let json = as_json(&nodes[1]);
        assert_eq!(json["metrics"][1]["samples"][0]["labels"]["le"], "1");
        assert_eq!(json["error"], Value::Null);
    }
}
