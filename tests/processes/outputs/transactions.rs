//! `topics transact` reads files as editors save them, and reports its result in JSON and in its exit code.

use std::fs::{self, File};

use serde_json::{Value, json};

use crate::harness::Cluster;

#[test]
fn transact_reads_any_encoding_and_reports_the_failing_step() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let file = dir.path().join("steps.json");
    let transact = |bytes: &[u8], code: i32| {
        fs::write(&file, bytes).unwrap();
        let mut command = cluster.command(&["topics", "transact", "-", "--json"]);
        let output = command.stdin(File::open(&file).unwrap()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (printed, String::from_utf8(output.stderr).unwrap())
    };
    let topic = || -> Value {
        let output = cluster.command(&["topics", "get", "café", "--json"]).output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap()
    };
    transact(r#"{"steps":[{"set":"café","value":0,"type":"int64"}]}"#.as_bytes(), 0);
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for (value, encode) in (1..).zip(encodings) {
        let set = json!({"set": "café", "value": value, "ifVersion": topic()["version"]});
        let document = json!({"steps": [{"remove": "cart"}, set]});
        let bytes = encode(&format!("\u{feff}{document:#}\n").replace('\n', "\r\n"));
        let (applied, _) = transact(&bytes, 0);
        let (refused, error) = transact(&bytes, 1);
        let facts = ["applied", "code", "step", "topic"].map(|field| &refused[field]);
        assert_eq!(json!(facts), json!([false, 306, 2, "café"]));
        assert!(
            error.contains("nothing was changed") && error.contains("step 2 (café)"),
            "{error}"
        );
        let topic = topic();
        assert_eq!((&topic["value"], &topic["version"]), (&json!(value), &applied["position"]));
    }
    for (text, expected) in [
        (r#"{"steps":[{"remove":"café","ifversion":"1.0"}]}"#, "step 1: unknown field `ifversion`"),
        (r#"{"steps":[{"set":"café","value":"x"}]}"#, "does not match the type int64"),
        ("{\"steps\":[\n{\"remove\":\"café\"},]}", "line 2"),
    ] {
        let (_, error) = transact(text.as_bytes(), 2);
        assert!(error.contains(expected), "{error}");
    }
}
