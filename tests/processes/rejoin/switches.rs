//! `[replication]` is changed on a cluster of three, with the commands that its nodes print.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{BINARY, Cluster, Owned, wait};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const PATIENCE: Duration = Duration::from_secs(60);
const ALL: &str = "{ enabled = true }";

/// A cluster whose nodes are always stopped with SIGKILL.
struct Site {
    running: Vec<(&'static str, Owned)>,
    cluster: Cluster,
    dir: TempDir,
}

impl Site {
    fn new(topics: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        symlink(BINARY, dir.path().join("quorate")).unwrap();
        let cluster = Cluster::start(dir.path(), &["--no-restart"]);
        for node in NODES {
            cluster.stop(node);
        }
        let mut site = Self { running: Vec::new(), cluster, dir };
        site.restart(&NODES, topics);
        site.await_serving(&NODES);
        site
    }

    fn log_file(&self, node: &str) -> PathBuf {
        self.cluster.dir.join(node).join("node.log")
    }

    fn log(&self, node: &str) -> String {
        fs::read_to_string(self.log_file(node)).unwrap()
    }

    fn kill(&mut self, nodes: &[&str]) {
        self.running.retain(|(node, _)| !nodes.contains(node));
    }

    fn restart(&mut self, nodes: &[&'static str], topics: &str) {
        self.kill(nodes);
        for node in nodes {
            let mut command = Command::new(BINARY);
            command.args(["run", "--config"]).arg(self.cluster.dir.join(node).join("node.toml"));
            command.env("QUORATE_REPLICATION_TOPICS", topics);
            command.stdout(Stdio::null()).stderr(File::create(self.log_file(node)).unwrap());
            self.running.push((node, Owned(command.spawn().unwrap())));
        }
    }

    fn await_log(&self, node: &str, text: &str) {
        let found = wait(PATIENCE, || self.log(node).contains(text).then_some(()));
        assert!(found.is_some(), "{node} does not log {text:?}\n{}", self.cluster.logs());
    }

    fn await_serving(&self, nodes: &[&str]) {
        for node in nodes {
            self.await_log(node, "the node is serving clients");
            self.await_log(node, "to=\"ready\"");
        }
    }

    /// Waits for a node to exit. Returns its message, and the commands in it for before and for after the change.
    fn refusal(&mut self) -> (String, [String; 2]) {
        let exited = wait(PATIENCE, || {
            let mut running = self.running.iter_mut();
            running.find_map(|(node, child)| Some((*node, child.0.try_wait().unwrap()?)))
        });
        let (node, status) = exited.unwrap_or_else(|| panic!("{}", self.cluster.logs()));
        let log = self.log(node);
        assert_eq!(status.code(), Some(2), "{log}");
        let (_, text) = log.split_once("\nquorate: ").unwrap();
        let parts: [&str; 2] = text.split_once("\nThen start").unwrap().into();
        let commands =
            |part: &str| part.split_inclusive('\n').filter(|line| line.starts_with("  ")).collect();
        (text.to_owned(), parts.map(commands))
    }

    fn try_run(&self, script: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.arg("-ec").arg(format!("PATH=$PWD:$PATH\n{script}")).current_dir(self.dir.path());
        shell.env("QUORATE_PROFILE", self.cluster.dir.join("client.toml")).output().unwrap()
    }

    fn run(&self, script: &str) -> String {
        let output = self.try_run(script);
        assert!(output.status.success(), "{script}\n{output:?}\n{}", self.cluster.logs());
        String::from_utf8(output.stdout).unwrap()
    }

    fn load(&self, node: &str, lines: &[&str]) {
        fs::write(self.dir.path().join("input.ndjson"), lines.join("\n")).unwrap();
        self.run(&format!("quorate topics load input.ndjson --typed --node {node}"));
    }

    /// The topics that a node serves, with all that a move has to keep.
    fn topics(&self, node: &str) -> Vec<[Value; 5]> {
        let list = format!("quorate topics list --values --json --read linearizable --node {node}");
        let kept = |line| {
            let topic: Value = serde_json::from_str(line).unwrap();
            ["topic", "type", "properties", "value", "headers"].map(|field| topic[field].clone())
        };
        let listed = self.run(&list);
        listed.lines().map(kept).collect()
    }

    /// The command for an MQTT client of n1 with a persistent session.
    fn mqtt(&self, arguments: &str) -> String {
        let settings = fs::read_to_string(self.cluster.dir.join("n1/node.toml")).unwrap();
        let (_, port) = settings.split_once("[mqtt]\nlisten = \"127.0.0.1:").unwrap();
        let (port, _) = port.split_once('"').unwrap();
        let login = "-u admin -P \"$(cat cluster/admin.password)\"";
        format!("mosquitto_sub -h 127.0.0.1 -p {port} {login} -V 5 -c -q 1 -W 30 {arguments}")
    }
}

const TOPICS: [&str; 4] = [
    r#"{"topic":"it's (a)/bytes","type":"binary","properties":{},"value":"AP8=","headers":{"unit":"oz"}}"#,
    r#"{"topic":"it's (a)/unset","type":"int64","properties":{"CONFLATION":"off"}}"#,
    r#"{"topic":"b","value":{"bid":1.50}}"#,
    r#"{"topic":"kept","value":1}"#,
];
const WITHOUT_TWO: &str = r#"{ exclude = ["it's (a)", "b"] }"#;

#[test]
fn replicated_topics_become_local_by_the_printed_commands() {
    let mut site = Site::new(ALL);
    // Only n3 is edited. The others serve, so it misses the topics.
    site.restart(&["n3"], WITHOUT_TWO);
    site.await_log("n3", "n1, n2 to accept the change");
    site.load("n1", &TOPICS);
    let before = site.topics("n1");
    assert_eq!(before.len(), TOPICS.len());
    site.run("quorate views put copy 'map >kept to b/view'");
    // Without files for its credentials, the link never connects.
    site.run("quorate remotes put far --address 127.0.0.1:1 --select x --branch b/far");
    site.run(&site.mqtt("-i device -t other -E"));
    let will =
        "-i lost -t other --will-topic b/will --will-payload 1 -D will will-delay-interval 600";
    let lose = "until grep -q SUBACK will.txt; do kill -0 $!; sleep 0.1; done; kill -9 $!";
    site.run(&format!("stdbuf -oL {} -d > will.txt & {lose}", site.mqtt(will)));
    site.restart(&["n1", "n2"], WITHOUT_TWO);
    let (text, [export, load]) = site.refusal();
    for named in ["it's (a)/bytes, it's (a)/unset", "view copy", "server far", "topics: b/will"] {
        assert!(text.contains(named), "{named} in {text}");
    }
    site.restart(&NODES, ALL);
    site.await_serving(&NODES);
    let after = site.topics("n3");
    assert!(before.iter().all(|topic| after.contains(topic)), "{after:?}");
    // The export must include a topic that the administrator's session does not see.
    site.run("quorate session-trees put b --row 'all => kept'");
    site.run(&export);
    site.run("quorate session-trees remove b");
    let (_, again) = export.split_once("  set ").unwrap();
    assert!(!site.try_run(&format!("set {again}")).status.success(), "the file is kept");
    site.run("quorate topics set other 5 --add json && quorate topics remove other");
    site.restart(&NODES, WITHOUT_TWO);
    site.await_serving(&NODES);
    assert_eq!(site.run(&site.mqtt("-i device -t unused -C 1")), "5\n", "the session continues");
    site.run(&load);
    for node in NODES {
        assert_eq!(site.topics(node), before, "{node}");
    }
    site.load("n2", &[r#"{"topic":"b","value":2}"#]);
    assert!(site.topics("n1") == before && site.topics("n2") != before, "the topic is local");
}

#[test]
fn local_topics_of_one_node_hold_up_the_change_until_the_printed_commands_have_moved_them() {
    let (previous, new) = ("{ enabled = false }", r#"{ exclude = ["kept"] }"#);
    let mut site = Site::new(previous);
    site.load("n3", &TOPICS);
    let before = site.topics("n3");
    site.kill(&["n3"]);
    assert!(!site.try_run("quorate topics load input.ndjson --typed --node n3").status.success());
    // A quorum does not change without the member that is down, nor after its refusal.
    site.restart(&["n1", "n2"], new);
    site.await_log("n1", "\"n3 to accept the change");
    site.restart(&["n3"], new);
    let (text, [export, load]) = site.refusal();
    assert!(text.contains("replicated: b, it's (a)/bytes, it's (a)/unset\n"), "{text}");
    assert!(NODES.iter().all(|node| !site.log(node).contains("serving clients")));
    // Going back needs only a quorum.
    site.kill(&NODES);
    site.restart(&["n1", "n3"], previous);
    site.await_serving(&["n1", "n3"]);
    assert_eq!((site.topics("n1"), &site.topics("n3")), (Vec::new(), &before));
    site.restart(&NODES, new);
    assert_eq!(site.refusal().0, text);
    site.run(&export);
    site.restart(&["n3"], new);
    site.await_serving(&NODES);
    site.run(&load);
    assert_eq!(site.topics("n3"), before);
    assert_eq!(site.topics("n1"), before[..3], "the last topic is still local");
}

#[test]
fn a_member_that_was_removed_for_the_change_brings_its_local_topics_back() {
    let mut site = Site::new(WITHOUT_TWO);
    site.load("n3", &TOPICS);
    let before = site.topics("n3");
    site.kill(&["n3"]);
    let inspected = site.run("quorate log inspect cluster/n3/local 2>&1");
    assert!(!inspected.contains("refuse"), "{inspected}");
    site.run("quorate cluster remove n3");
    site.restart(&["n1", "n2"], ALL);
    site.await_serving(&["n1", "n2"]);
    site.restart(&["n3"], ALL);
    let (_, [export, load]) = site.refusal();
    site.run(&export);
    site.restart(&["n3"], ALL);
    site.await_serving(&["n3"]);
    site.run(&load);
    assert_eq!(site.topics("n1"), before);
}
