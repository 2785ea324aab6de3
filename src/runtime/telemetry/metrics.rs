//! The metrics, each behind a function. Names are `quorate_<noun>_<unit>[_total]`.
//!
//! Callers report what happened; only this file and [`metric_list`](super::metric_list) know names and
//! labels. Without a recorder, as in an application that uses the client library alone, every call does
//! nothing. `edge` is `client` or `peer`.

use std::time::Duration;

use metrics::{Counter, Histogram, counter, gauge, histogram};
use tokio::time::Instant;

use super::prometheus::Recorder;
use quorate_model::limits::Limit;

/// The node's figures that are polled rather than counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Figures {
    /// Its state, such as `ready`.
    pub state: &'static str,
    /// Its role, such as `leader`.
    pub role: &'static str,
    /// Its newest term.
    pub term: u64,
    /// Newest entry in its log.
    pub last: u64,
    /// Newest entry that it has flushed.
    pub durable: u64,
    /// Newest entry known to be committed.
    pub committed: u64,
    /// Newest entry that it has applied.
    pub applied: u64,
    /// Bytes of its log.
    pub log_bytes: u64,
    /// Bytes that wait to be written to the log.
    pub queue_bytes: u64,
    /// Commands that have been admitted and are not answered yet, and their bytes.
    pub unanswered: (u64, u64),
    /// Commands that the node admits at once.
    pub permits: u64,
    /// Estimated bytes of the journal's events in memory.
    pub journal_bytes: u64,
    /// Topics.
    pub topics: u64,
    /// Its sessions in the replicated state.
    pub sessions: u64,
}

/// Sets the polled figures; `states` and `roles` are all possible ones.
pub fn node(figures: &Figures, states: &[&'static str], roles: &[&'static str]) {
    for state in states {
        let is_now = f64::from(u8::from(*state == figures.state));
        gauge!("quorate_node_state", "state" => *state).set(is_now);
    }
    for role in roles {
        let is_now = f64::from(u8::from(*role == figures.role));
        gauge!("quorate_node_role", "role" => *role).set(is_now);
    }
    gauge!("quorate_term_number").set(figures.term as f64);
    gauge!("quorate_log_last_index").set(figures.last as f64);
    gauge!("quorate_log_durable_index").set(figures.durable as f64);
    gauge!("quorate_log_committed_index").set(figures.committed as f64);
    gauge!("quorate_log_applied_index").set(figures.applied as f64);
    gauge!("quorate_log_bytes").set(figures.log_bytes as f64);
    gauge!("quorate_log_queue_bytes").set(figures.queue_bytes as f64);
    gauge!("quorate_proposals_unanswered").set(figures.unanswered.0 as f64);
    gauge!("quorate_proposals_unanswered_bytes").set(figures.unanswered.1 as f64);
    gauge!("quorate_proposals_permits").set(figures.permits as f64);
    gauge!("quorate_journal_bytes").set(figures.journal_bytes as f64);
    gauge!("quorate_topics_present").set(figures.topics as f64);
    gauge!("quorate_sessions_open").set(figures.sessions as f64);
}

/// The size of the replicated state, and the cluster's limit for it.
pub fn state_size(bytes: u64, limit_bytes: Option<u64>) {
    gauge!("quorate_state_bytes").set(bytes as f64);
    gauge!("quorate_state_limit_bytes").set(limit_bytes.unwrap_or(0) as f64);
}

/// The program's version and the commit that it was built from, for `quorate_build_info`.
pub fn build(version: &'static str, commit: &'static str) {
    gauge!("quorate_build_info", "version" => version, "commit" => commit).set(1.0);
}

/// Counts what is applied and answered. A replica takes one at its start, which saves the look-up of
/// each metric for every entry.
#[derive(Debug, Clone)]
pub struct AppliedMetrics {
    commands: Counter,
    updates: Counter,
    done: Counter,
    rejected: Counter,
    waited: Histogram,
}

impl Default for AppliedMetrics {
    fn default() -> Self {
        Self {
            commands: counter!("quorate_commands_applied_total"),
            updates: counter!("quorate_updates_applied_total"),
            done: counter!("quorate_commands_answered_total", "result" => "done"),
            rejected: counter!("quorate_commands_answered_total", "result" => "rejected"),
            waited: histogram!("quorate_command_seconds"),
        }
    }
}

impl AppliedMetrics {
    /// An entry was applied: its commands, and the values that they set.
    pub fn applied(&self, commands: u64, updates: u64) {
        self.commands.increment(commands);
        self.updates.increment(updates);
    }

    /// These commands are answered at this time.
    pub fn answered(&self, answered: &AnsweredCommands, now: Instant) {
        let Some(oldest) = answered.oldest else { return };
        self.done.increment(answered.done);
        self.rejected.increment(answered.rejected);
        self.waited.record(now.saturating_duration_since(oldest).as_secs_f64());
    }
}

/// Commands of sessions here that are answered together, by one entry.
#[derive(Debug, Default)]
pub struct AnsweredCommands {
    done: u64,
    rejected: u64,
    oldest: Option<Instant>,
}

impl AnsweredCommands {
    /// Adds one that was submitted at this time.
    pub fn add(&mut self, submitted_at: Instant, is_rejected: bool) {
        *if is_rejected { &mut self.rejected } else { &mut self.done } += 1;
        self.oldest = Some(self.oldest.map_or(submitted_at, |oldest| oldest.min(submitted_at)));
    }
}

/// Counts the events that are written to sessions. Take one for each writer: it saves the look-up of
/// the metric for each write.
pub fn events_delivered() -> Counter {
    counter!("quorate_events_delivered_total")
}

/// Counts the bytes of a UDP socket.
#[derive(Debug, Clone)]
pub struct Traffic {
    /// Bytes received.
    pub received: Counter,
    /// Bytes sent.
    pub sent: Counter,
}

impl Traffic {
    /// Of a socket on this edge.
    #[must_use]
    pub fn on(edge: &'static str) -> Self {
        Self {
            received: counter!("quorate_network_received_bytes_total", "edge" => edge),
            sent: counter!("quorate_network_sent_bytes_total", "edge" => edge),
        }
    }
}

/// The leader changed, or was lost.
pub fn leader_changed() {
    counter!("quorate_leader_changes_total").increment(1);
}

/// A follower has not confirmed this many entries of the leader's log.
pub fn follower_lag(follower: &str, entries: u64) {
    gauge!("quorate_follower_lag_entries", "follower" => follower.to_owned()).set(entries as f64);
}

/// The connection to another member has this round-trip time at this wall time; `None`: there is none.
pub fn peer_link(peer: &str, round_trip: Option<Duration>, wall_ms: u64) {
    let seconds = round_trip.map_or(0.0, |time| time.as_secs_f64());
    gauge!("quorate_peer_round_trip_seconds", "peer" => peer.to_owned()).set(seconds);
    if round_trip.is_some() {
        gauge!("quorate_peer_connected_timestamp_seconds", "peer" => peer.to_owned())
            .set(wall_ms as f64 / 1e3);
    }
}

/// This machine's clock is this far ahead of the voters' common time.
pub fn clock_offset(offset_ms: i64) {
    gauge!("quorate_clock_offset_seconds").set(offset_ms as f64 / 1e3);
}

/// These nodes are members: the series about others are left off the page.
pub fn members<'a>(names: impl Iterator<Item = &'a str>) {
    if let Some(recorder) = Recorder::installed() {
        recorder.set_members(names.map(str::to_owned).collect());
    }
}

/// The other member that a line of the page is about.
pub(super) fn member_of(line: &str) -> Option<&str> {
    let (_, labels) = line.split_once('{')?;
    let name = labels.strip_prefix("peer=\"").or_else(|| labels.strip_prefix("follower=\""))?;
    name.split('"').next()
}

/// The disk of the node's directory has this much space for the node.
pub fn disk_free(bytes: u64) {
    gauge!("quorate_disk_free_bytes").set(bytes as f64);
}

/// A snapshot of this size was written in this time.
pub fn snapshot_written(bytes: u64, time: Duration) {
    counter!("quorate_snapshots_written_total").increment(1);
    gauge!("quorate_snapshot_bytes").set(bytes as f64);
    histogram!("quorate_snapshot_write_seconds").record(time.as_secs_f64());
}

/// The newest entry in the backup store, and for how long later ones have waited.
pub fn backup_progress(entry: u64, lag: Duration) {
    gauge!("quorate_backup_entry").set(entry as f64);
    gauge!("quorate_backup_lag_seconds").set(lag.as_secs_f64());
}

/// The backup store has taken an object, or a part of one.
pub fn backup_uploaded(bytes: u64) {
    counter!("quorate_backup_uploaded_bytes_total").increment(bytes);
}

/// An upload to the backup store, or a deletion there, has failed.
pub fn backup_failed() {
    counter!("quorate_backup_failures_total").increment(1);
}

/// The continuous backup has skipped entries that were purged.
pub fn backup_gap() {
    counter!("quorate_backup_gaps_total").increment(1);
}

/// A peer's snapshot was installed.
pub fn snapshot_installed() {
    counter!("quorate_snapshots_installed_total").increment(1);
}

/// Entries were flushed this long after they had been passed to the log.
pub fn log_flushed(after: Duration) {
    histogram!("quorate_log_flush_seconds").record(after.as_secs_f64());
}

/// The disk took this long to flush a file.
pub fn disk_flushed(time: Duration) {
    histogram!("quorate_disk_flush_seconds").record(time.as_secs_f64());
}

/// The current flush of the log has taken this long so far.
pub fn disk_flush_pending(time: Duration) {
    gauge!("quorate_disk_flush_pending_seconds").set(time.as_secs_f64());
}

/// A session fell behind.
pub fn session_lagged() {
    counter!("quorate_sessions_lagged_total").increment(1);
}

/// So many sessions catch up, and the first of them has been doing so for this many milliseconds.
pub fn sessions_behind(count: u64, oldest_ms: u64) {
    gauge!("quorate_sessions_behind").set(count as f64);
    gauge!("quorate_sessions_behind_oldest_seconds").set(oldest_ms as f64 / 1e3);
}

/// So many clients wait for their sessions, and the first of them has been waiting for this many milliseconds.
pub fn logins_waiting(count: u64, oldest_ms: u64) {
    gauge!("quorate_logins_waiting").set(count as f64);
    gauge!("quorate_logins_waiting_oldest_seconds").set(oldest_ms as f64 / 1e3);
}

/// The oldest entry of the log is this many milliseconds old.
pub fn log_retained(age_ms: u64) {
    gauge!("quorate_log_retained_seconds").set(age_ms as f64 / 1e3);
}

/// A slow session skipped this many values.
pub fn events_skipped(count: u64) {
    counter!("quorate_events_skipped_total").increment(count);
}

/// A request was refused before it reached the log; `code` is the wire error.
pub fn request_refused(code: u16) {
    counter!("quorate_requests_refused_total", "code" => code.to_string()).increment(1);
}

/// A limit has refused a command or a client.
pub fn limit_exceeded(limit: Limit) {
    counter!("quorate_limit_refusals_total", "limit" => limit.row().name).increment(1);
}

/// The memory for large messages in transit, and the transfers that wait for it.
pub fn buffer_memory(used_bytes: u64, limit_bytes: u64, waiting: usize) {
    gauge!("quorate_buffer_bytes").set(used_bytes as f64);
    gauge!("quorate_buffer_limit_bytes").set(limit_bytes as f64);
    gauge!("quorate_transfers_waiting").set(waiting as f64);
}

/// The memory that the kernel keeps for the sockets of TCP clients.
pub fn socket_memory(used_bytes: u64, limit_bytes: u64) {
    gauge!("quorate_socket_bytes").set(used_bytes as f64);
    gauge!("quorate_socket_limit_bytes").set(limit_bytes as f64);
}

/// A command was refused because its branch is full.
pub fn quota_refused() {
    counter!("quorate_quota_refusals_total").increment(1);
    limit_exceeded(Limit::BranchQuota);
}

/// A request on the port for browsers was answered with an error; `status` is that of HTTP.
pub fn web_request_failed(status: u16) {
    counter!("quorate_web_requests_failed_total", "status" => status.to_string()).increment(1);
}

/// The node ended a client's connection; `code` is the wire error.
pub fn connection_closed(code: u16) {
    counter!("quorate_connections_closed_total", "code" => code.to_string()).increment(1);
}

/// A client's connection ended without a closing message; `how` is the transport's name of the cause.
pub fn connection_lost(how: &'static str) {
    counter!("quorate_connections_lost_total", "how" => how).increment(1);
}

/// A handshake on this edge succeeded.
pub fn connection_accepted(edge: &'static str) {
    counter!("quorate_connections_accepted_total", "edge" => edge).increment(1);
}

/// A connection was refused because the endpoint is full or its listener closed.
pub fn connection_refused(edge: &'static str) {
    counter!("quorate_connections_refused_total", "edge" => edge).increment(1);
}

/// Datagrams were received that belong to no connection. `why`: their version is not supported, their
/// connection id is unknown, or they are truncated.
pub fn datagrams_unknown(edge: &'static str, why: &'static str, count: usize) {
    counter!("quorate_datagrams_unknown_total", "edge" => edge, "why" => why)
        .increment(count as u64);
}

/// First packets of connections were dropped, since the queue for them was full.
pub fn first_packets_dropped(edge: &'static str, count: usize) {
    counter!("quorate_first_packets_dropped_total", "edge" => edge).increment(count as u64);
}

/// Receiving from a UDP socket failed.
pub fn receive_failed(edge: &'static str) {
    counter!("quorate_receives_failed_total", "edge" => edge).increment(1);
}

/// A handshake failed or took too long.
pub fn handshake_failed(edge: &'static str) {
    counter!("quorate_handshakes_failed_total", "edge" => edge).increment(1);
}

/// A client or peer had to prove its address first, since many handshakes are in progress.
pub fn address_validation_asked(edge: &'static str) {
    counter!("quorate_address_validations_total", "edge" => edge).increment(1);
}

/// This many peers are connected now.
pub fn peers_connected(count: usize) {
    gauge!("quorate_peers_connected").set(count as f64);
}

/// The cluster has this many voters, and so many of the others are connected to this node.
pub fn voters(recorded: usize, connected: usize) {
    gauge!("quorate_voters_recorded").set(recorded as f64);
    gauge!("quorate_voters_connected").set(connected as f64);
}

/// This many pairs of reachable members are not connected to each other.
pub fn peer_links_missing(count: usize) {
    gauge!("quorate_peer_links_missing").set(count as f64);
}

/// A peer was refused, or refused this node.
pub fn peer_refused(reason: &'static str, by_us: bool) {
    let by = if by_us { "us" } else { "them" };
    counter!("quorate_peer_refusals_total", "reason" => reason, "by" => by).increment(1);
}

/// A peer's address could not be reached.
pub fn peer_dial_failed() {
    counter!("quorate_peer_dials_failed_total").increment(1);
}

/// A call to a peer got no answer.
pub fn peer_call_failed() {
    counter!("quorate_peer_calls_failed_total").increment(1);
}

/// A request for a client of another member was sent on a call link.
pub fn request_forwarded_on_link() {
    counter!("quorate_peer_requests_total", "path" => "link").increment(1);
}

/// A request for a client of another member was passed to the mesh.
pub fn request_forwarded_on_mesh() {
    counter!("quorate_peer_requests_total", "path" => "mesh").increment(1);
}

/// The quarantined files have this size.
pub fn quarantine_bytes(bytes: u64) {
    gauge!("quorate_quarantine_bytes").set(bytes as f64);
}

/// The log and the snapshots were searched for damage completely, at this wall time.
pub fn scrubbed(wall_ms: u64) {
    gauge!("quorate_last_full_scrub_timestamp_seconds").set(wall_ms as f64 / 1e3);
}

/// The cluster has lost this many entries that this node knew to be committed.
pub fn committed_lost(entries: u64) {
    counter!("quorate_log_committed_lost_total").increment(entries);
}

/// The node's certificate expires in this many seconds.
pub fn certificate_remaining(seconds: f64) {
    gauge!("quorate_certificate_remaining_seconds").set(seconds);
}

/// The certificate for browsers expires in this many seconds.
pub fn web_certificate_remaining(seconds: f64) {
    gauge!("quorate_web_certificate_remaining_seconds").set(seconds);
}

/// This many sessions are connected to the node now.
pub fn sessions_hosted(count: usize) {
    gauge!("quorate_sessions_hosted").set(count as f64);
}

/// One more former state of the topics is kept for a client, or one less.
pub fn state_held(is_more: bool) {
    gauge!("quorate_states_held").increment(if is_more { 1.0 } else { -1.0 });
}

/// The memory that slow readers and readers of the past take, and its limit.
pub fn reader_memory(bytes: u64, limit_bytes: u64) {
    gauge!("quorate_reader_bytes").set(bytes as f64);
    gauge!("quorate_reader_limit_bytes").set(limit_bytes as f64);
}

/// A reader has lost its state, or was refused one, for lack of memory.
pub fn reader_gave_way() {
    counter!("quorate_readers_displaced_total").increment(1);
}

/// A client was refused a session; `code` is the wire error.
pub fn session_refused(code: u16) {
    counter!("quorate_sessions_refused_total", "code" => code.to_string()).increment(1);
}

/// The types of the packets that clients of MQTT send after CONNECT, by their numbers from 3 on.
const MQTT_PACKETS: [&str; 12] = [
    "publish",
    "puback",
    "pubrec",
    "pubrel",
    "pubcomp",
    "subscribe",
    "",
    "unsubscribe",
    "",
    "pingreq",
    "",
    "disconnect",
];

/// Packets of a client of MQTT. They are counted together when this is dropped.
#[derive(Debug, Default)]
pub struct PacketCounts([u32; MQTT_PACKETS.len()]);

impl PacketCounts {
    /// One more of the type with this number.
    pub fn add(&mut self, packet_type: u8) {
        if let Some(count) = self.0.get_mut(usize::from(packet_type).wrapping_sub(3)) {
            *count += 1;
        }
    }
}

impl Drop for PacketCounts {
    fn drop(&mut self) {
        for (name, count) in MQTT_PACKETS.into_iter().zip(self.0) {
            if count > 0 && !name.is_empty() {
                counter!("quorate_mqtt_packets_received_total", "type" => name)
                    .increment(count.into());
            }
        }
    }
}

/// Messages were sent to a client of MQTT, and so many more than before wait for its acknowledgement.
pub fn mqtt_delivery(sent: u64, in_flight: f64) {
    if sent > 0 {
        counter!("quorate_mqtt_messages_sent_total").increment(sent);
    }
    if in_flight != 0.0 {
        gauge!("quorate_mqtt_messages_unacknowledged").increment(in_flight);
    }
}

/// The estimated memory of the messages that are queued for sessions of MQTT.
pub fn mqtt_queued(bytes: u64) {
    gauge!("quorate_mqtt_queued_bytes").set(bytes as f64);
}

/// The queue had no room for messages that sessions of MQTT wait for.
pub fn mqtt_not_queued(messages: u64) {
    if messages > 0 {
        counter!("quorate_mqtt_messages_not_queued_total").increment(messages);
    }
}

/// A CONNECT, a message or a filter was refused with this reason code of MQTT 5.
pub fn mqtt_refused(reason: u8) {
    counter!("quorate_mqtt_refusals_total", "reason" => format!("{reason:#04x}")).increment(1);
}

/// A client of MQTT has ended another connection with its identifier.
pub fn mqtt_taken_over() {
    counter!("quorate_mqtt_takeovers_total").increment(1);
}

/// A connection waits, as its principal is over `limits.publish_rate_max`.
pub fn publish_rate_limited() {
    counter!("quorate_publish_rate_limited_total").increment(1);
}

/// A valid ticket has made room for a new one.
pub fn ticket_evicted() {
    counter!("quorate_web_tickets_evicted_total").increment(1);
}

/// A principal has logged in to the console.
pub fn console_login() {
    counter!("quorate_console_logins_total").increment(1);
}

/// The number of tickets that this node keeps.
pub fn tickets_held(count: usize) {
    gauge!("quorate_web_tickets").set(count as f64);
}

/// A connection of MQTT waits, as its principal is over its rate.
pub fn mqtt_rate_limited() {
    counter!("quorate_mqtt_rate_limited_total").increment(1);
}

/// A value was not sent to a client of MQTT, as its path is no topic name.
pub fn mqtt_topic_hidden() {
    counter!("quorate_mqtt_hidden_topics_total").increment(1);
}

/// This node has had a will published.
pub fn will_published() {
    counter!("quorate_wills_published_total").increment(1);
}

/// The token issuers whose keys this node, as leader, cannot read, and the records of revoked identities.
pub fn external_logins(failing_issuers: usize, revocations: usize) {
    gauge!("quorate_issuers_failing").set(failing_issuers as f64);
    gauge!("quorate_revocations").set(revocations as f64);
}

/// An authentication handler has not answered in time.
pub fn authentication_handler_silent() {
    counter!("quorate_authentication_handlers_silent_total").increment(1);
}

/// Credentials were refused; `kind` is `anonymous`, `password`, `token`, `certificate` or `unchecked`.
pub fn authentication_failed(kind: &'static str) {
    counter!("quorate_authentications_failed_total", "kind" => kind).increment(1);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::telemetry::metric_list::{Kind, QUEUES, all};

    #[test]
    fn the_list_has_exactly_the_metrics_that_are_recorded() {
        let source = include_str!("metrics.rs");
        let (source, _) = source.split_once("#[cfg(test)]").unwrap();
        let mut recorded = BTreeSet::new();
        for (word, kind) in
            [("counter!(\"", "Counter"), ("gauge!(\"", "Gauge"), ("histogram!(\"", "Histogram")]
        {
            let names = source.split(word).skip(1).filter_map(|rest| rest.split('"').next());
            recorded.extend(names.map(|name| (name, kind)));
        }
        let kind = |kind| match kind {
            Kind::Counter => "Counter",
            Kind::Gauge => "Gauge",
            Kind::Histogram => "Histogram",
        };
        let listed: BTreeSet<_> = all().map(|metric| (metric.name, kind(metric.kind))).collect();
        recorded.extend(QUEUES.iter().map(|metric| (metric.name, kind(metric.kind))));
        assert_eq!(recorded, listed);
        assert_eq!(listed.len(), all().count(), "a name is there twice");
    }
}
