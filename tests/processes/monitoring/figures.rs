//! Which figures a node keeps, and which it forgets.

use std::time::Duration;

use quorate::telemetry::history::{self, INTERVAL};

use super::printed;
use crate::harness::{Cluster, wait};

#[test]
fn the_metrics_of_a_removed_member_vanish() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let has_series = |member: &str, series: usize| {
        let found = || printed(&cluster, "metrics --node n1").matches(member).count();
        wait(Duration::from_secs(20), || (found() == series).then_some(())).is_some()
    };
    assert!(has_series("\"n3\"", 3));
    printed(&cluster, "cluster remove n3");
    assert!(has_series("\"n3\"", 0) && has_series("\"n2\"", 3));
}

#[test]
fn the_history_has_an_hour_and_the_oldest_is_left_out() {
    let name = "quorate_requests_refused_total";
    let mut now = tokio::time::Instant::now();
    for count in 0..1_000 {
        now += INTERVAL;
        let refused = format!("{name}{{code=\"1\"}} {count}\n{name}{{code=\"2\"}} 1\n");
        history::keep(now, &format!("# TYPE a gauge\na 1\n# TYPE {name} counter\n{refused}"));
    }
    let (all, is_cut) = history::table(now, usize::MAX);
    assert!(all.starts_with(&format!("age_ms,{name}\n3600000,640\n")) && !is_cut, "{all}");
    let newest = format!("age_ms,{name}\n10000,999\n0,1000\n");
    assert_eq!(history::table(now, newest.len()), (newest, true));
}
