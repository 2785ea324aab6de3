//! Keeps the metrics of the process until they are scraped: one recorder for each process. The console
//! serves them over HTTP.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use parking_lot::Mutex;

use crate::platform::ProcessMetrics;

/// Upper bounds of histograms of seconds: from a flush on a fast disk to an election that had to be repeated.
const SECONDS: [f64; 16] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// The commit that the program was built from. Only the build can name it.
const COMMIT: &str = match option_env!("QUORATE_COMMIT") {
    Some(commit) => commit,
    None => "unknown",
};

/// The recorder of this process, once it has one.
static INSTALLED: OnceLock<Recorder> = OnceLock::new();

/// The metrics of this process; cheap to clone.
#[derive(Debug, Clone)]
pub struct Recorder {
    handle: PrometheusHandle,
    /// Processor time, memory and files of this process, read when the metrics are.
    process: ProcessMetrics,
    /// The members of the cluster, once they are known. The library cannot remove the series of former ones.
    members: Arc<Mutex<Option<BTreeSet<String>>>>,
}

/// Why there is no recorder.
#[derive(Debug, thiserror::Error)]
pub enum RecorderError {
    /// This process has a recorder already.
    #[error("metrics are recorded already")]
    Installed,
    /// The library refused the histogram's bounds.
    #[error("the histogram bounds were refused")]
    Bounds,
}

impl Recorder {
    /// Records all metrics of the process from now on; works once per process.
    ///
    /// # Errors
    /// [`RecorderError`].
    pub fn install() -> Result<Self, RecorderError> {
        let recorder = builder()?.build_recorder();
        let handle = recorder.handle();
        metrics::set_global_recorder(recorder).map_err(|_| RecorderError::Installed)?;
        super::metric_list::register();
        super::metrics::build(env!("CARGO_PKG_VERSION"), COMMIT);
        // Reported again only when a connection begins or ends.
        super::metrics::sessions_hosted(0);
        super::metrics::peers_connected(0);
        let process = ProcessMetrics::default();
        process.describe();
        Ok(INSTALLED.get_or_init(|| Self { handle, process, members: Arc::default() }).clone())
    }

    /// The recorder that the process has installed, if it has.
    #[must_use]
    pub fn installed() -> Option<Self> {
        INSTALLED.get().cloned()
    }

    /// All metrics in the text form of Prometheus.
    #[must_use]
    pub fn render(&self) -> String {
        self.process.collect();
        let page = self.handle.render();
        let members = self.members.lock().clone();
        let Some(members) = members else { return page };
        let is_current =
            |line: &&str| super::metrics::member_of(line).is_none_or(|name| members.contains(name));
        page.split_inclusive('\n').filter(is_current).collect()
    }

    pub(super) fn set_members(&self, names: BTreeSet<String>) {
        *self.members.lock() = Some(names);
    }

    /// Merges the samples that histograms have gathered. Call it every few seconds: until then the
    /// samples are kept in memory.
    pub fn tidy(&self) {
        self.handle.run_upkeep();
    }
}

fn builder() -> Result<PrometheusBuilder, RecorderError> {
    PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS)
        .map_err(|_| RecorderError::Bounds)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;
    use crate::telemetry::metric_list::{self, Kind};
    use crate::telemetry::metrics as ours;

    /// The page after `report`.
    fn page_after(report: impl FnOnce()) -> String {
        let recorder = builder().unwrap().build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            metric_list::register();
            report();
            let recorder =
                Recorder { handle, process: ProcessMetrics::default(), members: Arc::default() };
            recorder.process.describe();
            recorder.tidy();
            recorder.render()
        })
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any moment will do")]
    fn reports_become_lines() {
        let text = page_after(|| {
            ours::connection_accepted("client");
            ours::connection_accepted("client");
            ours::peers_connected(2);
            ours::peer_link("n2", Some(Duration::from_millis(2)), 5_000);
            ours::peer_link("n2", None, 6_000);
            ours::log_flushed(Duration::from_millis(2));
            let now = Instant::now();
            let mut answered = ours::AnsweredCommands::default();
            answered.add(now + Duration::from_millis(5), false);
            answered.add(now, true);
            let applied = ours::AppliedMetrics::default();
            applied.answered(&answered, now + Duration::from_millis(20));
            ours::Traffic::on("peer").sent.increment(1_200);
            ours::connection_closed(101);
            let figures = ours::Figures {
                state: "ready",
                role: "leader",
                term: 3,
                last: 9,
                durable: 9,
                committed: 8,
                applied: 7,
                log_bytes: 1,
                queue_bytes: 2,
                unanswered: (5, 6),
                permits: 10,
                journal_bytes: 11,
                topics: 12,
                sessions: 13,
            };
            ours::node(&figures, &["ready", "inquorate"], &["leader", "follower"]);
        });
        for line in [
            "quorate_connections_accepted_total{edge=\"client\"} 2",
            "quorate_peers_connected 2",
            "quorate_peer_round_trip_seconds{peer=\"n2\"} 0\n",
            "quorate_peer_connected_timestamp_seconds{peer=\"n2\"} 5",
            "quorate_log_flush_seconds_bucket{le=\"0.0025\"} 1",
            "quorate_commands_answered_total{result=\"rejected\"} 1",
            "quorate_command_seconds_bucket{le=\"0.01\"} 0",
            "quorate_command_seconds_bucket{le=\"0.025\"} 1",
            "quorate_network_sent_bytes_total{edge=\"peer\"} 1200",
            "quorate_connections_closed_total{code=\"101\"} 1",
            "quorate_node_state{state=\"ready\"} 1",
            "quorate_node_state{state=\"inquorate\"} 0",
            "quorate_log_applied_index 7",
            "# HELP quorate_peers_connected Peers that",
        ] {
            assert!(text.contains(line), "no {line} in\n{text}");
        }
    }

    #[test]
    fn counters_are_on_the_page_before_their_first_event() {
        let text = page_after(|| ());
        for metric in metric_list::all().filter(|metric| metric.kind == Kind::Counter) {
            let lines = text.lines().filter(|line| {
                line.strip_prefix(metric.name).is_some_and(|rest| rest.starts_with(['{', ' ']))
            });
            let series: usize = metric.labels.iter().map(|(_, values)| values.len()).product();
            assert_eq!(lines.clone().count(), series, "{}", metric.name);
            assert!(lines.clone().all(|line| line.ends_with(" 0")), "{}", metric.name);
        }
        assert!(text.contains("\nprocess_cpu_seconds_total "), "{text}");
        assert!(text.contains("\nprocess_resident_memory_bytes "), "{text}");
    }
}
