//! `topics set` adds a topic with properties, `topics watch` reports the values that it skips, and ambiguous arguments are refused.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{BINARY, Cluster, Owned, wait};

const PATIENCE: Duration = Duration::from_secs(60);

/// Runs a command whose arguments contain no spaces, checks its exit code, and returns both outputs.
fn run(cluster: &Cluster, line: &str, code: i32) -> (String, String) {
    let arguments: Vec<&str> = line.split(' ').collect();
    let output = cluster.command(&arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn set_adds_a_topic_with_its_properties() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let add = "--add json --property CONFLATION=off --property PRIORITY=high";
    // With a header, the topic is added by a separate command.
    for (path, options) in [("a", ""), ("b", " --header unit=oz")] {
        for value in [1, 2] {
            run(&cluster, &format!("topics set {path} {value} {add}{options}"), 0);
        }
        let other = format!("topics set {path} 3 --add json --property PRIORITY=low{options}");
        let (_, error) = run(&cluster, &other, 1);
        assert!(error.contains("different specification"), "{error}");
        let (topic, _) = run(&cluster, &format!("topics get {path} --json"), 0);
        let topic: Value = serde_json::from_str(&topic).unwrap();
        assert_eq!(topic["properties"], json!({"CONFLATION": "off", "PRIORITY": "high"}));
        assert_eq!(topic["value"], 2);
    }
    let (_, error) = run(&cluster, "topics set a 3 --property CONFLATION=off", 2);
    assert!(error.contains("--add <TYPE>"), "{error}");
    let (_, error) = run(&cluster, "topics set c 3 --add json --property NOPE=1", 2);
    assert!(error.contains("is not a topic property"), "{error}");
}

#[test]
fn a_selector_with_foreign_wildcards_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    for command in [
        "topics list",
        "topics remove",
        "topics watch",
        "queues put billing --select",
        "sessions select --filter all",
        "collectors put orders --topics",
        "remotes put paris --address 127.0.0.1:1 --select",
    ] {
        let (_, error) = run(&cluster, &format!("{command} orders/#"), 2);
        assert!(error.contains("write '?orders//', or '>orders/#'"), "{error}");
    }
    run(&cluster, "collectors put orders --topics >orders/#", 0);
}

#[test]
fn a_word_that_is_valid_base64_does_not_replace_text() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    run(&cluster, "topics set lamp false --add binary --text", 0);
    let (_, error) = run(&cluster, "topics set lamp true", 2);
    assert!(error.contains("add --text"), "{error}");
    assert_eq!(run(&cluster, "topics get lamp --text", 0).0, "false\n");
    run(&cluster, "topics set lamp AP8= --base64", 0);
    run(&cluster, "topics set lamp AAE=", 0);
    assert_eq!(run(&cluster, "topics get lamp", 0).0, "AAE=\n");
}

#[test]
fn a_point_that_can_be_a_time_or_a_position_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut state = Command::new(BINARY);
    let output = state.args(["state", "--at", "18.30"]).arg(dir.path()).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.contains("write 18:30 for the time, or 18 for the log entry"), "{error}");
}

#[test]
fn a_watch_reports_skipped_values_on_standard_error() {
    const COUNT: usize = 200;
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    run(&cluster, "topics set a 0 --add json", 0);
    let [output, errors, input] = ["output", "errors", "input"].map(|name| dir.path().join(name));
    let mut watch = cluster.command(&["topics", "watch", "a", "--json"]);
    watch.stdout(File::create(&output).unwrap()).stderr(File::create(&errors).unwrap());
    let _watch = Owned(watch.spawn().unwrap());
    let printed = || fs::read_to_string(&output).unwrap().matches("\"kind\":\"value\"").count();
    let skipped = || -> usize {
        let text = fs::read_to_string(&errors).unwrap();
        let notices = text.lines().filter_map(|line| line.strip_prefix("warning: skipped "));
        notices.filter_map(|rest| rest.split_once(' ')?.0.parse::<usize>().ok()).sum()
    };
    wait(PATIENCE, || (printed() == 1).then_some(())).expect("the current value is printed");
    // A rate limit makes the session slow with far fewer values than a full pipe needs.
    run(&cluster, "sessions set --filter all --property $EventsPerSecond=1", 0);
    let lines: Vec<String> =
        (1..=COUNT).map(|value| json!({"topic": "a", "value": value}).to_string()).collect();
    fs::write(&input, lines.join("\n") + "\n").unwrap();
    let loaded = cluster.command(&["topics", "load"]).arg(&input).output().unwrap();
    assert!(loaded.status.success(), "{loaded:?}");
    let counted = wait(PATIENCE, || (printed() + skipped() == COUNT + 1).then_some(()));
    assert!(counted.is_some() && skipped() > 0, "{} printed, {} skipped", printed(), skipped());
    // The line of the subscription, and the values.
    assert_eq!(fs::read_to_string(&output).unwrap().lines().count(), 1 + printed());
}
