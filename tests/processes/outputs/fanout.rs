//! `quorate bench fanout` in a small version of its standard shape.

use std::process::Command;

use serde_json::Value;

use crate::harness::{BINARY, take_turn};

/// The rows over QUIC and over WebSocket.
fn rows(options: &str) -> [Value; 2] {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let line = format!(
        "bench fanout --standard --topics 500 --rate 200 --subscribers 5 --seconds 2 --web {options} --json --dir"
    );
    let output =
        Command::new(BINARY).args(line.split_whitespace()).arg(dir.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let rows: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for row in &rows {
        let (settings, figures) = (&row["settings"], &row["figures"]);
        assert_eq!(settings["placement"], "followers");
        assert_eq!((&settings["nodes"], &settings["value_bytes"]), (&3.into(), &200.into()));
        assert_eq!(figures["missing"], 0, "{row}");
        assert_eq!(figures["max_ms_by_second"].as_array().unwrap().len(), 2, "{row}");
        // Two subscribers alone, or the initial values, would give a count outside this range.
        assert!((1_300..2_700).contains(&figures["delivered"].as_u64().unwrap()), "{row}");
    }
    rows.try_into().unwrap()
}

#[test]
fn discarding_subscribers_on_followers_are_counted() {
    for row in rows("") {
        assert_eq!(row["settings"]["measuring"], 2);
        assert!(row["figures"]["discarding_lag_max_ms"].as_f64().unwrap() > 0.0, "{row}");
    }
}

#[test]
fn web_subscribers_can_use_tls() {
    let [_, web] = rows("--tls");
    assert_eq!(web["settings"]["transport"], "WebSocket");
    assert_eq!(web["settings"]["tls"], true);
    assert_eq!(web["settings"]["measuring"], 5);
}
