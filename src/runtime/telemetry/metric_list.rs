//! The list of all metrics: name, kind, unit, labels and meaning.
//!
//! `docs/reference/metrics.md` is generated from this list. Only the figures of the
//! process itself (`process_*`) are missing here: their library describes them.

use metrics::{
    Label, Unit, counter, describe_counter, describe_gauge, describe_histogram, histogram,
};

use quorate_model::limits::Limit;

/// What kind of figure a metric is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A total that only rises until the process ends.
    Counter,
    /// A value that rises and falls.
    Gauge,
    /// A distribution of measured values.
    Histogram,
}

/// A label and its values. No values: they are known at run time only, such as names of nodes.
pub type Values = (&'static str, &'static [&'static str]);

/// One metric.
#[derive(Debug)]
pub struct Metric {
    /// Its name, as Prometheus shows it.
    pub name: &'static str,
    /// What kind of figure it is.
    pub kind: Kind,
    /// What it is measured in.
    pub unit: Unit,
    /// Its labels.
    pub labels: &'static [Values],
    /// Its meaning, for the `# HELP` line.
    pub help: &'static str,
}

const fn counter(name: &'static str, labels: &'static [Values], help: &'static str) -> Metric {
    Metric { name, kind: Kind::Counter, unit: Unit::Count, labels, help }
}

const fn gauge(name: &'static str, unit: Unit, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Gauge, unit, labels: &[], help }
}

const fn seconds(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Histogram, unit: Unit::Seconds, labels: &[], help }
}

/// The side of the node: clients or the other nodes.
const EDGE: Values = ("edge", &["client", "peer"]);
/// The error codes of `docs/reference/errors.md`.
pub const CODE: Values = (
    "code",
    &[
        "0", "101", "102", "103", "104", "105", "106", "110", "201", "202", "203", "204", "205",
        "206", "207", "208", "209", "210", "211", "212", "213", "214", "215", "216", "220", "221",
        "222", "223", "224", "225", "301", "302", "303", "304", "305", "306", "307", "308", "309",
        "310", "311", "312", "313", "314", "315", "316", "317", "318", "319", "320", "321", "322",
        "323", "324", "325", "326", "327", "328", "329", "330", "401", "402", "403", "404", "405",
        "406", "407", "408", "409", "501", "502", "503", "504", "505", "506", "507", "508", "509",
        "511", "512", "513", "514", "515", "599", "601", "602", "603", "604", "605", "606", "607",
        "608", "609", "701", "702", "703", "711", "721", "722", "723", "724", "731", "732", "733",
        "734", "735", "736", "737", "738", "739",
    ],
);
/// The HTTP statuses of errors.
const STATUS: Values = (
    "status",
    &[
        "400", "401", "403", "404", "405", "409", "412", "413", "415", "429", "431", "500", "503",
        "504", "507",
    ],
);
/// Why a connection to a client was lost.
const CAUSE: Values = (
    "how",
    &[
        "stream_ended",
        "closed_here",
        "closed_there",
        "timed_out",
        "restarted",
        "refused",
        "tls",
        "protocol",
        "web_socket",
    ],
);
/// Why a connection between nodes was refused.
pub const REFUSAL: Values = (
    "reason",
    &[
        "certificate",
        "stopping",
        "superseded",
        "duplicate",
        "itself",
        "name_in_use",
        "certificate_name",
        "version",
        "bad_hello",
        "silent",
        "too_many_peers",
        "wrong_cluster",
        "wrong_identity",
        "copied",
        "outdated",
        "unconfirmed",
        "removed",
        "other_switches",
    ],
);

/// All metrics, under their headings in the manual.
pub const GROUPS: &[(&str, &[Metric])] = &[
    ("Throughput and latency", WORK),
    ("Node", NODE),
    ("Consensus", CONSENSUS),
    ("Storage", STORAGE),
    ("Continuous backup", BACKUP),
    ("Sessions", SESSIONS),
    ("MQTT", MQTT),
    ("Work queues", QUEUES),
    ("Connections", CONNECTIONS),
    ("Other nodes", PEERS),
];

const QUEUE: &[Values] = &[("queue", &[])];

/// These metrics are read from the replicated state for each page, and are not recorded.
pub const QUEUES: &[Metric] = &[
    Metric {
        labels: &[("queue", &[]), ("state", &["waiting", "leased", "retrying", "delayed", "dead"])],
        ..gauge(
            "quorate_queue_jobs",
            Unit::Count,
            "The jobs in a work queue. All nodes report the same figures for queues.",
        )
    },
    Metric {
        labels: QUEUE,
        ..gauge("quorate_queue_bytes", Unit::Bytes, "The estimated memory of the jobs.")
    },
    Metric {
        labels: QUEUE,
        ..gauge(
            "quorate_queue_oldest_job_seconds",
            Unit::Seconds,
            "For how long the oldest job that is not dead has been due.",
        )
    },
    Metric {
        labels: QUEUE,
        ..gauge("quorate_queue_paused", Unit::Count, "1 if the queue is paused.")
    },
    counter(
        "quorate_queue_accepted_total",
        QUEUE,
        "Jobs that were published since the queue was created.",
    ),
    counter("quorate_queue_done_total", QUEUE, "Jobs that workers have finished."),
    counter(
        "quorate_queue_dropped_total",
        QUEUE,
        "Jobs that were lost because the queue was full.",
    ),
    Metric {
        labels: QUEUE,
        ..gauge(
            "quorate_webhook_configured",
            Unit::Count,
            "1 if this node has a valid file for the webhook of the queue.",
        )
    },
];

/// All metrics.
pub fn all() -> impl Iterator<Item = &'static Metric> {
    GROUPS.iter().flat_map(|(_, metrics)| *metrics)
}

const WORK: &[Metric] = &[
    counter(
        "quorate_commands_answered_total",
        &[("result", &["done", "rejected"])],
        "Commands from this node's clients that have completed, by result.",
    ),
    seconds(
        "quorate_command_seconds",
        "Time from accepting a command until it is answered. If several commands are answered together, only the oldest is measured.",
    ),
    counter(
        "quorate_commands_applied_total",
        &[],
        "Commands that this node has applied, whichever node received them. Commands replayed at startup count too.",
    ),
    counter(
        "quorate_updates_applied_total",
        &[],
        "Changes to topic values that this node has applied.",
    ),
    counter(
        "quorate_events_delivered_total",
        &[],
        "Events that this node has written to the event streams of its sessions.",
    ),
    counter(
        "quorate_events_skipped_total",
        &[],
        "Values that slow sessions skipped in favour of newer ones.",
    ),
    Metric {
        unit: Unit::Bytes,
        ..counter(
            "quorate_network_received_bytes_total",
            &[EDGE],
            "Payload bytes of the UDP datagrams received.",
        )
    },
    Metric {
        unit: Unit::Bytes,
        ..counter(
            "quorate_network_sent_bytes_total",
            &[EDGE],
            "Payload bytes of the UDP datagrams sent.",
        )
    },
    gauge("quorate_topics_present", Unit::Count, "Number of topics."),
    gauge(
        "quorate_state_bytes",
        Unit::Bytes,
        "Estimated memory of the replicated state: topics, time series, views and sessions.",
    ),
    gauge(
        "quorate_state_limit_bytes",
        Unit::Bytes,
        "The cluster's limit for the replicated state; 0 while it has none.",
    ),
    counter(
        "quorate_requests_refused_total",
        &[CODE],
        "Requests refused before they reached the log, by error code.",
    ),
    counter(
        "quorate_limit_refusals_total",
        &[("limit", Limit::NAMES)],
        "Commands and clients that a limit has refused, by the name of the limit.",
    ),
    gauge(
        "quorate_buffer_bytes",
        Unit::Bytes,
        "Memory of the large messages that are on their way from and to clients.",
    ),
    gauge(
        "quorate_buffer_limit_bytes",
        Unit::Bytes,
        "Memory that is available for large messages, with the reserve.",
    ),
    gauge("quorate_transfers_waiting", Unit::Count, "Large messages that wait for memory."),
    gauge(
        "quorate_socket_bytes",
        Unit::Bytes,
        "Memory of the kernel for TCP clients that have more than 8 KiB in transit. A total below 8 MiB can show as 0.",
    ),
    gauge(
        "quorate_socket_limit_bytes",
        Unit::Bytes,
        "Memory that the node's process leaves for the sockets of TCP clients.",
    ),
    counter(
        "quorate_quota_refusals_total",
        &[],
        "Commands from this node's clients that were refused because they would exceed a branch's quota.",
    ),
    counter(
        "quorate_web_requests_failed_total",
        &[STATUS],
        "Requests on the web port that were answered with an error, by HTTP status.",
    ),
    gauge(
        "quorate_web_tickets",
        Unit::Count,
        "Login tickets that this node has issued and still holds in memory.",
    ),
    counter(
        "quorate_web_tickets_evicted_total",
        &[],
        "Tickets that were dropped early because the memory for tickets was full.",
    ),
    counter("quorate_console_logins_total", &[], "Successful logins to the console on this node."),
    counter(
        "quorate_publish_rate_limited_total",
        &[],
        "Times that a connection was throttled because it exceeded limits.publish_rate_max.",
    ),
];

const NODE: &[Metric] = &[
    Metric {
        labels: &[("version", &[]), ("commit", &[])],
        ..gauge(
            "quorate_build_info",
            Unit::Count,
            "Always 1. The labels are the binary's version and the commit that it was built from.",
        )
    },
    Metric {
        labels: &[("state", &[])],
        ..gauge(
            "quorate_node_state",
            Unit::Count,
            "1 for the node's current state, and 0 for the other states.",
        )
    },
    gauge(
        "quorate_certificate_remaining_seconds",
        Unit::Seconds,
        "Time until the node's certificate expires. The value is negative once it has expired.",
    ),
    gauge(
        "quorate_web_certificate_remaining_seconds",
        Unit::Seconds,
        "Time until the certificate for browsers expires, if the node has a separate one.",
    ),
];

const CONSENSUS: &[Metric] = &[
    Metric {
        labels: &[("role", &[])],
        ..gauge(
            "quorate_node_role",
            Unit::Count,
            "1 for the node's current Raft role, and 0 for the other roles.",
        )
    },
    gauge(
        "quorate_term_number",
        Unit::Count,
        "The latest Raft election term that this node has seen.",
    ),
    counter(
        "quorate_leader_changes_total",
        &[],
        "Leader changes and leader losses that this node has observed.",
    ),
    Metric {
        labels: &[("follower", &[])],
        ..gauge(
            "quorate_follower_lag_entries",
            Unit::Count,
            "Log entries that a follower has not confirmed yet. The value is 0 if this node is not the leader.",
        )
    },
    gauge("quorate_log_last_index", Unit::Count, "The newest entry in this node's log."),
    gauge("quorate_log_durable_index", Unit::Count, "The newest entry that this node has flushed."),
    gauge("quorate_log_committed_index", Unit::Count, "The newest entry known to be committed."),
    gauge("quorate_log_applied_index", Unit::Count, "The newest entry that this node has applied."),
    gauge(
        "quorate_proposals_unanswered",
        Unit::Count,
        "Commands that have been admitted and are not answered yet.",
    ),
    gauge(
        "quorate_proposals_unanswered_bytes",
        Unit::Bytes,
        "Size of the commands that have been admitted and are not answered yet.",
    ),
    gauge(
        "quorate_proposals_permits",
        Unit::Count,
        "Maximum number of commands in flight on the node.",
    ),
    counter(
        "quorate_log_committed_lost_total",
        &[],
        "Committed log entries that this node found to be missing from the cluster's log.",
    ),
];

const STORAGE: &[Metric] = &[
    gauge(
        "quorate_log_retained_seconds",
        Unit::Seconds,
        "The age of the oldest entry in the node's log. A client that stays away longer may miss events.",
    ),
    gauge("quorate_log_bytes", Unit::Bytes, "Size of this node's log segments."),
    gauge("quorate_log_queue_bytes", Unit::Bytes, "Bytes waiting to be written to the log."),
    seconds(
        "quorate_log_flush_seconds",
        "Time from passing entries to the log until they are flushed.",
    ),
    seconds("quorate_disk_flush_seconds", "Time that the disk took to flush one file of the log."),
    gauge(
        "quorate_disk_flush_pending_seconds",
        Unit::Seconds,
        "Time that the current flush of the log has taken so far; 0 when there is none.",
    ),
    gauge(
        "quorate_disk_free_bytes",
        Unit::Bytes,
        "Disk space available to the node in its data directory.",
    ),
    counter("quorate_snapshots_written_total", &[], "Snapshots that this node has written."),
    seconds("quorate_snapshot_write_seconds", "Time taken to write a snapshot."),
    gauge("quorate_snapshot_bytes", Unit::Bytes, "Size of the latest snapshot written."),
    counter(
        "quorate_snapshots_installed_total",
        &[],
        "Times that this node caught up by installing a snapshot from another node.",
    ),
    gauge("quorate_quarantine_bytes", Unit::Bytes, "Size of the quarantined files."),
    gauge(
        "quorate_last_full_scrub_timestamp_seconds",
        Unit::Seconds,
        "Unix time at which the node last finished checking its log and snapshots for corruption; 0 before the first check.",
    ),
];

const BACKUP: &[Metric] = &[
    gauge(
        "quorate_backup_lag_seconds",
        Unit::Seconds,
        "How long committed entries have been waiting to be uploaded. The value is 0 if no entry is waiting or this node is not the leader.",
    ),
    gauge(
        "quorate_backup_entry",
        Unit::Count,
        "The newest log entry that can be restored from the backup store; 0 on a node that is not the leader.",
    ),
    Metric {
        unit: Unit::Bytes,
        ..counter(
            "quorate_backup_uploaded_bytes_total",
            &[],
            "Bytes that this node has uploaded to the backup store.",
        )
    },
    counter(
        "quorate_backup_failures_total",
        &[],
        "Failed attempts to upload to the backup store, or to delete expired objects.",
    ),
    counter(
        "quorate_backup_gaps_total",
        &[],
        "Times that log entries were purged before they were uploaded, so the backup continued from a new snapshot.",
    ),
];

const SESSIONS: &[Metric] = &[
    gauge("quorate_sessions_hosted", Unit::Count, "Sessions that are connected to this node now."),
    gauge(
        "quorate_sessions_open",
        Unit::Count,
        "Open sessions that belong to this node, including disconnected sessions.",
    ),
    counter(
        "quorate_sessions_refused_total",
        &[CODE],
        "Clients that were refused a session, by error code.",
    ),
    counter(
        "quorate_sessions_lagged_total",
        &[],
        "Times that a session fell behind because its queue was full or its client read too slowly.",
    ),
    gauge(
        "quorate_sessions_behind",
        Unit::Count,
        "Sessions that are catching up on missed events, after a resume or because their clients read slowly.",
    ),
    gauge(
        "quorate_sessions_behind_oldest_seconds",
        Unit::Seconds,
        "The longest time that one of these sessions has been catching up.",
    ),
    gauge(
        "quorate_logins_waiting",
        Unit::Count,
        "Clients that wait for a session to be opened or resumed.",
    ),
    gauge(
        "quorate_logins_waiting_oldest_seconds",
        Unit::Seconds,
        "The longest time that one of these clients has been waiting.",
    ),
    counter(
        "quorate_authentications_failed_total",
        &[("kind", &["anonymous", "password", "token", "certificate", "unchecked"])],
        "Failed logins, by kind of credentials. The kind `unchecked` counts logins that were refused without checking the credentials, because too many logins from the same address had failed.",
    ),
    counter(
        "quorate_authentication_handlers_silent_total",
        &[],
        "Times that an authentication handler did not answer in time.",
    ),
    gauge(
        "quorate_issuers_failing",
        Unit::Count,
        "Token issuers whose keys could not be read at the last attempt. Only the leader reads the keys.",
    ),
    gauge(
        "quorate_revocations",
        Unit::Count,
        "Users and devices whose logins have been revoked or blocked.",
    ),
    gauge(
        "quorate_journal_bytes",
        Unit::Bytes,
        "Estimated memory of the recent events that are kept for sessions.",
    ),
    gauge(
        "quorate_states_held",
        Unit::Count,
        "Older versions of the topic tree in memory. The node keeps a version while a new subscriber reads its initial values.",
    ),
    gauge(
        "quorate_reader_bytes",
        Unit::Bytes,
        "Estimated memory used for clients that read slowly or replay past events.",
    ),
    gauge(
        "quorate_reader_limit_bytes",
        Unit::Bytes,
        "The node's memory limit for clients that read slowly or replay past events.",
    ),
    counter(
        "quorate_readers_displaced_total",
        &[],
        "Times that the node ran out of memory for clients that read slowly or replay past events. If this counter keeps rising, increase limits.reader_bytes.",
    ),
    counter(
        "quorate_wills_published_total",
        &[],
        "Times that this node triggered the publication of a will message.",
    ),
];

const MQTT: &[Metric] = &[
    counter(
        "quorate_mqtt_packets_received_total",
        &[(
            "type",
            &[
                "publish",
                "puback",
                "pubrec",
                "pubrel",
                "pubcomp",
                "subscribe",
                "unsubscribe",
                "pingreq",
                "disconnect",
            ],
        )],
        "Packets received from MQTT clients after CONNECT.",
    ),
    counter("quorate_mqtt_messages_sent_total", &[], "Messages that were sent to MQTT clients."),
    gauge(
        "quorate_mqtt_messages_unacknowledged",
        Unit::Count,
        "QoS 1 and QoS 2 messages in flight to MQTT clients.",
    ),
    gauge(
        "quorate_mqtt_queued_bytes",
        Unit::Bytes,
        "Estimated memory of the messages that are queued for MQTT sessions.",
    ),
    counter(
        "quorate_mqtt_messages_not_queued_total",
        &[],
        "Unacknowledged messages that did not fit into a session's queue. They are lost if the log is purged before they are delivered.",
    ),
    counter(
        "quorate_mqtt_refusals_total",
        &[(
            "reason",
            &[
                "0x80", "0x81", "0x82", "0x83", "0x84", "0x85", "0x86", "0x87", "0x88", "0x89",
                "0x8c", "0x8f", "0x90", "0x93", "0x94", "0x95", "0x97", "0x99",
            ],
        )],
        "Refused connections, messages and filters, and protocol violations, by MQTT 5 reason code.",
    ),
    counter(
        "quorate_mqtt_takeovers_total",
        &[],
        "Connections that were closed because another connection used the same client identifier.",
    ),
    counter(
        "quorate_mqtt_rate_limited_total",
        &[],
        "Times that an MQTT connection was throttled because it exceeded mqtt.publish_rate_max.",
    ),
    counter(
        "quorate_mqtt_hidden_topics_total",
        &[],
        "Updates that were not sent to an MQTT subscriber because their path contains + or #.",
    ),
];

const CONNECTIONS: &[Metric] = &[
    counter("quorate_connections_accepted_total", &[EDGE], "Handshakes that succeeded."),
    counter("quorate_handshakes_failed_total", &[EDGE], "Handshakes that failed or took too long."),
    counter(
        "quorate_connections_refused_total",
        &[EDGE],
        "Connections refused because the endpoint is full or closed.",
    ),
    counter(
        "quorate_connections_closed_total",
        &[CODE],
        "Client connections that the node ended, by error code.",
    ),
    counter(
        "quorate_connections_lost_total",
        &[CAUSE],
        "Client connections that were lost without a closing message.",
    ),
    counter(
        "quorate_address_validations_total",
        &[EDGE],
        "Clients and peers that had to prove their address before a handshake.",
    ),
    counter(
        "quorate_first_packets_dropped_total",
        &[EDGE],
        "Initial connection packets that were dropped because too many were waiting.",
    ),
    counter(
        "quorate_datagrams_unknown_total",
        &[EDGE, ("why", &["version", "connection_id", "length"])],
        "Datagrams that belong to no connection.",
    ),
    counter(
        "quorate_receives_failed_total",
        &[EDGE],
        "Operating system errors while receiving from a UDP socket.",
    ),
];

const PEERS: &[Metric] = &[
    gauge("quorate_peers_connected", Unit::Count, "Peers that are connected now."),
    gauge("quorate_voters_recorded", Unit::Count, "Voters of the cluster, connected or not."),
    gauge("quorate_voters_connected", Unit::Count, "Other voters that are connected now."),
    gauge(
        "quorate_clock_offset_seconds",
        Unit::Seconds,
        "How far this machine's clock is ahead of the voters' common time; negative if it is behind.",
    ),
    gauge(
        "quorate_peer_links_missing",
        Unit::Count,
        "Pairs of reachable members that are not connected to each other.",
    ),
    Metric {
        labels: &[("peer", &[])],
        ..gauge(
            "quorate_peer_round_trip_seconds",
            Unit::Seconds,
            "Round-trip time to another member; 0 while there is no connection.",
        )
    },
    Metric {
        labels: &[("peer", &[])],
        ..gauge(
            "quorate_peer_connected_timestamp_seconds",
            Unit::Seconds,
            "When this node was last connected to another member, as Unix time.",
        )
    },
    counter(
        "quorate_peer_refusals_total",
        &[REFUSAL, ("by", &["us", "them"])],
        "Refused peer connections. The label `by` is `us` if this node refused, and `them` if the peer refused.",
    ),
    counter(
        "quorate_peer_dials_failed_total",
        &[],
        "Connection attempts that failed to reach a peer.",
    ),
    counter("quorate_peer_calls_failed_total", &[], "Unanswered calls to peers."),
    counter(
        "quorate_peer_requests_total",
        &[("path", &["link", "mesh"])],
        "Requests forwarded to clients on other nodes. The label `path` is `link` for a fast, direct connection, or `mesh` for the slower connection that is shared with replication.",
    ),
];

/// Describes every metric for its `# HELP` line, and creates the counters, so that each is on the page
/// before its first event: Prometheus misses the first increase of a counter that appears with it.
/// Call it after the recorder was installed.
pub fn register() {
    for metric in all() {
        let Metric { name, kind, unit, labels, help } = metric;
        match kind {
            Kind::Counter => {
                describe_counter!(*name, *unit, *help);
                for labels in combinations(labels) {
                    counter!(*name, labels).increment(0);
                }
            }
            Kind::Gauge => describe_gauge!(*name, *unit, *help),
            Kind::Histogram => {
                describe_histogram!(*name, *unit, *help);
                let _exists_from_now_on = histogram!(*name);
            }
        }
    }
}

/// Every combination of the labels' values; one without labels if there are none.
fn combinations(labels: &[Values]) -> Vec<Vec<Label>> {
    labels.iter().fold(vec![Vec::new()], |before, (name, values)| {
        let with = |labels: &Vec<Label>, value: &'static str| {
            let label = Label::from_static_parts(name, value);
            labels.iter().cloned().chain([label]).collect()
        };
        before
            .iter()
            .flat_map(|labels| values.iter().map(move |value| with(labels, value)))
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_is_in_the_name() {
        for metric in all() {
            let name = metric.name.trim_end_matches("_total");
            let expected = match metric.unit {
                Unit::Bytes => name.ends_with("_bytes"),
                Unit::Seconds => name.ends_with("_seconds"),
                _ => !name.ends_with("_bytes") && !name.ends_with("_seconds"),
            };
            assert!(expected, "{} in {:?}", metric.name, metric.unit);
        }
    }
}
