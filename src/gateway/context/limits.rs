//! The limits for the clients of one node.

use std::time::Duration;

use super::file_plan::FilePlan;
use quorate_domain::limits::Limit;
use quorate_runtime::config::settings::{LimitSettings, MqttSettings};

/// Limits for the clients of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayLimits {
    /// The section `[limits]` of the node's settings. The other limits have no setting.
    pub configured: LimitSettings,
    /// The section `[mqtt]`.
    pub mqtt: MqttSettings,
    /// The setting `client.rebalance`.
    pub rebalance: bool,
    /// Whether `security.anonymous` is explicitly false, which overrides the cluster's rules on this node.
    pub refuses_anonymous: bool,
    pub files: FilePlan,
    /// Handshakes under way, from the client's first message to the welcome; 1,024. No address has
    /// more than an eighth of those that are free.
    pub handshakes_max: usize,
    /// Time for a handshake, the opening or moving of the session included; 10 s.
    pub handshake_timeout: Duration,
    /// How long the answer to wrong credentials or to a foreign origin waits, so that a client without a back-off repeats
    /// its attempt slowly; 250 ms.
    pub refusal_delay: Duration,
    /// From the opening of a connection for browsers, or the end of an answer on it, until the head of the next
    /// request is complete. So it also ends connections without requests. The body of a log-in has as long; 20 s.
    pub head_timeout: Duration,
    /// Time for a browser or script to send a value, or a line of many values, and to read the next 16 KiB of a
    /// large answer over HTTP/2; 60 s.
    pub body_timeout: Duration,
    /// A client that grants no stream for what it has asked for, or reads nothing of it, for so long is
    /// disconnected, since what is to be sent is kept in memory; 30 s.
    pub bulk_timeout: Duration,
    /// Bulk streams that are written at once, over all sessions; 64. One that its client does not read
    /// does not count.
    pub bulk_streams: usize,
    /// Fetches of all sessions whose rows wait to be sent on bulk streams, each of 1 MiB at most; 1,024.
    pub fetches_unsent: usize,
    /// A backup ends if its client asks for no further part for so long; 5 min.
    pub backup_timeout: Duration,
}

impl From<LimitSettings> for GatewayLimits {
    fn from(configured: LimitSettings) -> Self {
        Self { configured, ..Self::default() }
    }
}

impl Default for GatewayLimits {
    fn default() -> Self {
        Self {
            configured: LimitSettings::default(),
            mqtt: MqttSettings::default(),
            rebalance: true,
            refuses_anonymous: false,
            files: FilePlan::UNLIMITED,
            handshakes_max: Limit::Logins.fixed(),
            handshake_timeout: Duration::from_secs(10),
            refusal_delay: Duration::from_millis(250),
            head_timeout: Duration::from_secs(20),
            body_timeout: Duration::from_secs(60),
            bulk_timeout: Duration::from_secs(30),
            bulk_streams: 64,
            fetches_unsent: quorate_domain::limits::UNREAD_RESULTS_MAX,
            backup_timeout: Duration::from_secs(300),
        }
    }
}

/// Reads of one session that may be unanswered.
pub const READS_MAX: usize = Limit::SessionReads.fixed();
/// Fetches of one session that are evaluated, or whose rows wait to be sent; further ones wait.
pub(crate) const FETCHES_UNSENT_MAX: usize = 4;
/// The longest that a request to another client may take.
pub(crate) const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// The longest that a read may take; its deadline may be shorter.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two heartbeats to a session with subscriptions.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(2);
/// The shortest interval that a client may ask for instead.
pub(crate) const HEARTBEAT_MIN: Duration = Duration::from_millis(250);
/// The longest interval that a client may ask for.
pub const HEARTBEAT_MAX: Duration = Duration::from_secs(60);
