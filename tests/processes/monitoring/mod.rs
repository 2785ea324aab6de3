//! The alerts and the dashboard of `docs/deploy/`: every metric that they name is on the page of a node.
//! `promtool`, from the Debian package `prometheus`, checks their syntax and the rules.

mod bundle;
mod figures;
mod traces;

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::harness::{Cluster, wait};
use super::lone_node::page_at;

const ALERTS: &str = include_str!("../../../docs/deploy/prometheus/alerts.yaml");
const ALERTS_TEST: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/docs/deploy/prometheus/alerts_test.yaml");
const DASHBOARD: &str = include_str!("../../../docs/deploy/grafana/quorate-overview.json");
const GUIDE: &str = include_str!("../../../docs/monitoring.md");
const METRICS: &str = include_str!("../../../docs/reference/metrics.md");

/// The metrics that a text names.
fn metrics_of(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("quorate_") || word.starts_with("process_")).collect()
}

/// The expressions of the dashboard with its variables filled in.
fn queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let filled_in = |target: &Value| {
        let query = target["expr"].as_str().unwrap();
        query.replace("$__rate_interval", "1m").replace("$cluster", ".*").replace("$node", ".*")
    };
    targets.map(filled_in).collect()
}

/// Runs `promtool`, which must be satisfied.
fn promtool(arguments: &[&str], input: &str) {
    let mut command = Command::new("promtool");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = command.spawn().expect("this test needs promtool, from Prometheus");
    running.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = running.wait_with_output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{arguments:?}\n{}", String::from_utf8_lossy(&printed));
}

#[test]
fn alerts_and_dashboard_name_metrics_that_a_node_has() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    printed(&cluster, "queues put crm --select ?orders// --webhook --when-full refuse");
    let ports = fs::read_to_string(cluster.dir.join("n1/ports.json")).unwrap();
    let ports: Value = serde_json::from_str(&ports).unwrap();
    let http = ports["http"].as_str().unwrap();
    let mut expected = metrics_of(ALERTS);
    expected.extend(metrics_of(DASHBOARD));
    // The web port of this cluster is not encrypted, so only the table of all metrics has this one.
    let web_certificate = "quorate_web_certificate_remaining_seconds";
    assert!(expected.remove(web_certificate));
    assert!(METRICS.contains(&format!("\n| `{web_certificate}` |")));
    // Whole lines: what one of three voters sees.
    expected.extend(["quorate_voters_recorded 3", "quorate_voters_connected 2"]);
    let mut missing = Vec::new();
    // Some metrics are updated a little later.
    let page = wait(Duration::from_secs(20), || {
        let answer = page_at(http, "/metrics");
        let (_, page) = answer.split_once("\r\n\r\n").unwrap();
        let names = page.lines().filter_map(|line| line.split(['{', ' ']).next());
        let found: BTreeSet<&str> = page.lines().chain(names).collect();
        missing = expected.iter().copied().filter(|name| !found.contains(name)).collect();
        missing.is_empty().then(|| page.to_owned())
    });
    let page = page.unwrap_or_else(|| panic!("not on the page: {missing:?}\n{}", cluster.logs()));
    promtool(&["check", "metrics"], &page);
}

#[test]
fn the_guide_says_what_to_do_about_each_alert() {
    let names = ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    let names: Vec<&str> = names.collect();
    assert_eq!(names.len(), GUIDE.matches("\n### Quorate").count());
    for name in names {
        assert!(GUIDE.contains(&format!("\n### {name}\n")), "{name} is not explained");
        let link = format!("runbook_url: docs/monitoring.md#{}\n", name.to_lowercase());
        assert!(ALERTS.contains(&link), "no {link}");
    }
}

#[test]
fn alerts_fire_when_they_should_and_the_dashboard_can_be_queried() {
    promtool(&["test", "rules", ALERTS_TEST], "");
    let rule = |(number, query): (usize, String)| {
        assert!(!metrics_of(&query).is_empty(), "{query}");
        json!({ "record": format!("query_{number}"), "expr": query })
    };
    let rules: Vec<Value> = queries().into_iter().enumerate().map(rule).collect();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("rules.yaml");
    // JSON is YAML too.
    let group = json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    fs::write(&file, group.to_string()).unwrap();
    promtool(&["check", "rules", file.to_str().unwrap()], "");
}

/// What a command prints that succeeds.
fn printed(cluster: &Cluster, line: &str) -> String {
    let output = cluster.command(&[]).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}\n{}", cluster.logs());
    String::from_utf8(output.stdout).unwrap()
}

/// Restarts the nodes in turn, each with its section `telemetry`.
fn set_telemetry(cluster: &mut Cluster, sections: [&str; 3]) {
    for (node, section) in ["n1", "n2", "n3"].into_iter().zip(sections) {
        let file = cluster.dir.join(node).join("node.toml");
        let mut settings: toml::Table = fs::read_to_string(&file).unwrap().parse().unwrap();
        settings.insert("telemetry".to_owned(), section.parse::<toml::Table>().unwrap().into());
        fs::write(file, settings.to_string()).unwrap();
        cluster.stop(node);
        cluster.run_node(node);
        cluster.converge();
    }
}

#[test]
fn a_log_filter_selects_modules_by_their_paths() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let log = cluster.dir.join("n1/node.log");
    cluster.stop("n1");
    let unfiltered_bytes = fs::read(&log).unwrap().len();
    let file = cluster.dir.join("n1/node.toml");
    let mut settings: toml::Table = fs::read_to_string(&file).unwrap().parse().unwrap();
    let section = "log_filter = 'quorate_replication::peer=debug'\nlog_format = 'json'";
    settings.insert("telemetry".to_owned(), section.parse::<toml::Table>().unwrap().into());
    fs::write(file, settings.to_string()).unwrap();
    cluster.run_node("n1");
    cluster.converge();

    let targets = wait(Duration::from_secs(30), || {
        let text = fs::read_to_string(&log).unwrap();
        let lines =
            text[unfiltered_bytes..].lines().filter_map(|line| serde_json::from_str(line).ok());
        let targets: BTreeSet<String> =
            lines.filter_map(|line: Value| Some(line["target"].as_str()?.to_owned())).collect();
        targets.iter().any(|target| target.contains("::peer::")).then_some(targets)
    });
    let targets = targets.unwrap_or_else(|| panic!("no line of a peer:\n{}", cluster.logs()));
    let mut ours = targets.iter().filter(|target| target.starts_with("quorate"));
    assert!(ours.all(|target| target.contains("::peer::")), "{targets:?}");
}
