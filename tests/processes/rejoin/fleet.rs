//! `quorate bench fleet --absent`: the disconnected sessions exist, and nothing is left of them afterwards.

use std::fs;
use std::process::{Command, Output};

use serde_json::Value;

use crate::harness::{BINARY, Cluster, take_turn};

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_fleet_fails_over_beside_absent_sessions_and_leaves_nothing() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Command::new(BINARY);
    bench.args(["bench", "fleet", "--devices", "6", "--absent", "40", "--json", "--dir"]);
    let report: Value =
        serde_json::from_str(&printed(bench.arg(dir.path()).output().unwrap())).unwrap();
    assert_eq!(report["settings"]["absent"], 40);
    assert_eq!(report["figures"]["lost"], 0, "{report}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn absent_devices_leave_their_sessions_or_report_the_refusal() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let run = |arguments: &[&str]| cluster.command(arguments).output().unwrap();
    let rules = dir.path().join("rules");
    fs::write(&rules, r#"add principal "fleet0" "pw-of-fleet" ["TOPIC_CONTROL"]"#).unwrap();
    printed(run(&["security", "apply", rules.to_str().unwrap()]));
    let plan: Value =
        serde_json::from_slice(&fs::read(cluster.dir.join("cluster.json")).unwrap()).unwrap();
    let mqtt = plan["base_port"].as_u64().unwrap() + 4;
    let add = |count: u32, password: &str| {
        let line = format!(
            "bench absent --mqtt 127.0.0.1:{mqtt} --first 0 --count {count} --prefix fleet --principals 1 \
             --password {password}"
        );
        run(&line.split(' ').collect::<Vec<_>>())
    };

    printed(add(40, "pw-of-fleet"));
    let listed = run(&["sessions", "list", "--json", "--filter", r#"$Principal is "fleet0""#]);
    assert_eq!(printed(listed).lines().count(), 40);

    let refused = add(1, "wrong");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1));
    assert!(error.contains("after 0 of 1 sessions") && error.contains("code 0x86"), "{error}");
}
