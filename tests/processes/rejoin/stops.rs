//! All nodes are stopped one after another under load, and started again.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::harness::{Cluster, Owned, Workload, say, wait};
use crate::lone_node::page_at;

/// A stop takes less than a second of the node's own time; two busy cores may take longer for it.
const STOPPED_WITHIN: Duration = Duration::from_secs(8);

#[test]
fn every_node_stops_quickly_with_and_without_a_quorum_and_nothing_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let workload = Workload::flights(dir.path(), 6_000);
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let nodes = ["n1", "n2", "n3"];
    let watchers = nodes.map(|node| cluster.watch(node, "?.*//"));
    let loader = cluster.load(&workload, &["--rate", "1000"]);
    let flows = wait(Duration::from_secs(60), || (watchers[0].events().len() > 500).then_some(()));
    assert!(flows.is_some(), "the stream makes no progress\n{}", cluster.logs());
    // The last has the clients of all, and no quorum.
    let took = nodes.map(|node| cluster.stop(node));
    say(&format!("the nodes stopped within {took:?}"));
    assert!(took.iter().all(|took| *took < STOPPED_WITHIN), "{took:?}\n{}", cluster.logs());
    for node in nodes {
        let folder = cluster.dir.join(node);
        let verified = cluster.command(&["log", "verify"]).arg(folder).output().unwrap();
        let text = String::from_utf8_lossy(&verified.stdout);
        assert!(verified.status.success() && text.contains("nothing is wrong"), "{node}: {text}");
    }
    nodes.iter().for_each(|node| cluster.run_node(node));
    let report = loader.finish(&cluster);
    assert_eq!(report["acknowledged"], workload.updates);
    for watcher in watchers {
        watcher.verify(&workload, &cluster);
    }
    cluster.converge();
}

/// A client that only answers requests has nothing to wait for, and must notice all the same that its node is gone.
#[test]
fn an_idle_handler_leaves_a_node_that_died() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let mut serving = cluster.command(&["request", "serve", "greetings", "--", "tr", "a-z", "A-Z"]);
    let mut handler = Owned(serving.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut said = BufReader::new(handler.0.stderr.take().unwrap()).lines();
    let host =
        said.find_map(|line| Some(line.ok()?.strip_prefix("serving greetings on ")?.to_owned()));
    let host = host.expect("it says where it is");
    let asks = || {
        let asked = cluster.command(&["request", "send", "greetings", "hello"]).output().unwrap();
        (asked.stdout == b"HELLO\n").then_some(())
    };
    assert!(wait(Duration::from_secs(30), asks).is_some(), "{}", cluster.logs());
    cluster.kill(&host);
    let killed = Instant::now();
    assert!(wait(Duration::from_secs(12), asks).is_some(), "{}", cluster.logs());
    say(&format!("the handler answered {:?} after its node had died", killed.elapsed()));
}

#[test]
fn a_drained_node_serves_no_clients_and_still_votes() {
    let dir = tempfile::tempdir().unwrap();
    let workload = Workload::flights(dir.path(), 3_000);
    let cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let nodes = ["n1", "n2", "n3"];
    let watchers = nodes.map(|node| cluster.watch(node, "?.*//"));
    let loader = cluster.load(&workload, &["--rate", "500"]);
    let leader = cluster.leader();
    let node_command = |action: &str| {
        let folder = cluster.dir.join(&leader);
        let output = cluster.command(&["node", action]).arg(folder).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{text}\n{}", cluster.logs());
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    assert!(node_command("reload").contains("reads its certificates"));
    assert!(node_command("drain").contains("is drained: it serves no clients"));
    // Another node leads a moment later.
    let next = wait(Duration::from_secs(30), || Some(cluster.leader()).filter(|it| *it != leader));
    let next = next.unwrap_or_else(|| panic!("{leader} still leads:\n{}", cluster.logs()));
    let other = nodes.into_iter().find(|node| *node != next && *node != leader);
    // Without the drained node's vote the rest would be no quorum.
    cluster.kill(other.unwrap());
    let report = loader.finish(&cluster);
    assert_eq!(report["acknowledged"], workload.updates);
    for watcher in watchers {
        watcher.verify(&workload, &cluster);
    }
    let status = cluster.status().unwrap();
    let drained = status["nodes"].as_array().unwrap().iter().find(|node| node["name"] == leader);
    let drained = drained.unwrap();
    assert_eq!(
        (&drained["sessions"], &drained["state"]),
        (&0.into(), &"drained".into()),
        "{status}"
    );
    let nothing = dir.path().join("nothing");
    let refused = cluster.command(&["node", "drain"]).arg(&nothing).output().unwrap();
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(text.contains("is not the directory of a running node"), "{text}");
}

#[test]
fn the_first_request_after_the_crash_of_a_voter_says_that_a_stop_is_not_safe() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let ports = std::fs::read(cluster.dir.join("n1/ports.json")).unwrap();
    let ports: serde_json::Value = serde_json::from_slice(&ports).unwrap();
    let http = ports["http"].as_str().unwrap();
    let is_safe = || page_at(http, "/safe-to-stop").starts_with("HTTP/1.1 200").then_some(());
    assert!(wait(Duration::from_secs(60), is_safe).is_some(), "{}", cluster.logs());
    cluster.kill("n2");
    let page = page_at(http, "/safe-to-stop");
    assert!(page.starts_with("HTTP/1.1 503"), "{page}\n{}", cluster.logs());
}

/// As the stop hook of the last pod of a cluster does.
#[test]
fn a_node_without_a_quorum_is_drained_without_waiting_for_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    cluster.kill("n2");
    cluster.kill("n3");
    let ports = std::fs::read(cluster.dir.join("n1/ports.json")).unwrap();
    let ports: serde_json::Value = serde_json::from_slice(&ports).unwrap();
    let http = ports["http"].as_str().unwrap();
    let has_noticed = || page_at(http, "/ready").contains("inquorate").then_some(());
    assert!(wait(Duration::from_secs(60), has_noticed).is_some(), "{}", cluster.logs());
    let mut drain = cluster.command(&["node", "drain", "--force", "--wait-safe", "60s"]);
    let output = drain.arg(cluster.dir.join("n1")).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{}", cluster.logs());
    assert!(text.contains("the node has no quorum"), "{text}");
    cluster.run_node("n2");
    let is_drained = || {
        let status = cluster.status()?;
        let node = status["nodes"].as_array()?.iter().find(|node| node["name"] == "n1")?;
        (node["state"] == "drained").then_some(())
    };
    assert!(wait(Duration::from_secs(60), is_drained).is_some(), "{}", cluster.logs());
}
