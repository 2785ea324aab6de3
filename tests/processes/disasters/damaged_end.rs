//! One of three members is away, and the end of another's log is torn or damaged.

use std::fs;
use std::ops::Range;
use std::time::Duration;

use quorate_storage::disk::RealDisk;
use quorate_storage::inspect::quarantined_bytes;
use quorate_storage::record::decode;
use quorate_storage::segment::HEADER_BYTES;

use crate::harness::{Cluster, wait};
use crate::lone_node::page_at;

const PATIENCE: Duration = Duration::from_secs(120);
const REMEDY: &str = "stop n2 and run `quorate log repair --accept-loss DIR`";

/// Runs a command, and returns whether it has succeeded and both of its outputs.
fn run(cluster: &Cluster, arguments: &[&str]) -> (bool, String) {
    let output = cluster.command(arguments).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn eventually(cluster: &Cluster, what: &str, holds: impl Fn() -> bool) {
    assert!(wait(PATIENCE, || holds().then_some(())).is_some(), "{what}\n{}", cluster.logs());
}

fn write(cluster: &Cluster, value: &str) {
    eventually(cluster, "a write", || run(cluster, &["topics", "set", "kept", value]).0);
}

fn log_of(cluster: &Cluster, node: &str) -> String {
    fs::read_to_string(cluster.dir.join(node).join("node.log")).unwrap()
}

/// Stops n3, writes a value, and restarts the others. Meanwhile `change` gets the last segment of n2, and the place of its
/// last entry.
fn restart_two(cluster: &mut Cluster, change: impl FnOnce(&mut Vec<u8>, Range<usize>)) {
    assert!(run(cluster, &["topics", "add", "kept", "json"]).0);
    cluster.stop("n3");
    write(cluster, "1");
    cluster.stop("n2");
    cluster.stop("n1");
    let files = fs::read_dir(cluster.dir.join("n2/log")).unwrap().map(|file| file.unwrap().path());
    let path = files.filter(|path| path.extension().is_some_and(|end| end == "seg")).max().unwrap();
    let mut bytes = fs::read(&path).unwrap();
    let (mut at, mut last_entry) = (HEADER_BYTES, 0..0);
    while let Ok(Some(record)) = decode(&bytes[at..]) {
        if record.kind.is_entry() {
            last_entry = at..at + record.disk_bytes();
        }
        at += record.disk_bytes();
    }
    change(&mut bytes, last_entry);
    fs::write(path, bytes).unwrap();
    cluster.run_node("n1");
    cluster.run_node("n2");
}

fn assert_serves(cluster: &Cluster) {
    let read = || run(cluster, &["topics", "get", "kept"]).0;
    eventually(cluster, "a read", read);
    assert_eq!(cluster.values("n1")["kept"], 1);
    write(cluster, "2");
}

#[test]
fn a_torn_write_keeps_no_majority_from_serving_and_raises_no_alert() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    restart_two(&mut cluster, |bytes, last_entry| {
        let later_sector = last_entry.end.next_multiple_of(512) + 2_048;
        bytes[later_sector..later_sector + 512].fill(b'x');
    });
    assert_serves(&cluster);
    let log = log_of(&cluster, "n2");
    assert!(log.contains("Q-101") && !log.contains("Q-126"), "{log}");
    assert_eq!(quarantined_bytes(&RealDisk, &cluster.dir.join("n2")).unwrap(), 0);
}

/// Flips a bit in the last entry of n2, and follows the advice.
fn flip_and_follow_the_advice(is_marked: bool) {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    restart_two(&mut cluster, |bytes, last_entry| {
        bytes[last_entry.end - 1] ^= 1;
        if !is_marked {
            bytes[last_entry.end..].fill(0);
        }
    });
    for node in ["n1", "n2"] {
        eventually(&cluster, "the remedy in the log", || log_of(&cluster, node).contains(REMEDY));
        let log = log_of(&cluster, node);
        let listener = log.lines().rfind(|line| line.contains("HTTP listener open")).unwrap();
        let http = listener.rsplit_once("local=").unwrap().1;
        eventually(&cluster, "the remedy in /ready", || page_at(http, "/ready").contains(REMEDY));
    }
    eventually(&cluster, "the cause and the remedy in the status", || {
        let (is_quorate, status) = run(&cluster, &["cluster", "status"]);
        assert!(!is_quorate, "{status}");
        status.contains("the log of n2 is damaged") && status.contains(REMEDY)
    });
    let n3 = cluster.dir.join("n3");
    let (is_done, said) = run(&cluster, &["log", "repair", "--accept-loss", n3.to_str().unwrap()]);
    assert!(is_done && said.contains("the log is not damaged"), "{said}");
    cluster.kill("n2");
    let n2 = cluster.dir.join("n2");
    let repair = |option| run(&cluster, &["log", "repair", option, n2.to_str().unwrap()]);
    eventually(&cluster, "a dry run, once the node has ended", || repair("--dry-run").0);
    let (is_done, said) = repair("--accept-loss");
    assert!(is_done && said.contains("the log is damaged"), "{said}");
    assert!(quarantined_bytes(&RealDisk, &n2).unwrap() > 0);
    cluster.run_node("n2");
    assert_serves(&cluster);
    cluster.run_node("n3");
    cluster.converge();
}

#[test]
fn a_flipped_bit_in_the_last_write_waits_for_the_operator() {
    flip_and_follow_the_advice(false);
}

#[test]
fn a_hole_in_the_last_entry_waits_for_the_operator() {
    flip_and_follow_the_advice(true);
}
