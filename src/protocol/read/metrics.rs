//! Metric collectors, sizes of branches, and the reports of nodes: metrics, settings and log lines.

use minicbor::{Decode, Encode};

use crate::codec::cbor;
use quorate_model::id::{Index, SessionId};
use quorate_model::limits::COLLECTOR_PROPERTIES_MAX;

/// Limit of branches in one answer.
pub const BRANCHES_LISTED_MAX: usize = 1_000;

/// The definition of a metric collector.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cbor(map)]
pub struct MetricCollector {
    /// Whether the collector counts sessions or topics, and how it groups them.
    #[n(0)]
    pub counted: Counted,
    /// The maximum number of groups. Sessions or topics in additional groups are not counted. `None` means
    /// [`COLLECTOR_GROUPS`](quorate_model::limits::COLLECTOR_GROUPS).
    #[n(1)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub groups_max: Option<u32>,
    /// Whether the results also appear on each node's `/metrics` page, which requires no credentials.
    #[cbor(n(2), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub exported: bool,
}

/// Specifies whether a collector counts sessions or topics, and how it groups them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "server", serde(rename_all = "snake_case"))]
pub enum Counted {
    /// Counts the sessions that are connected to the node. The sum over all nodes is the total for the cluster.
    #[n(0)]
    #[cbor(map)]
    Sessions {
        /// The session filter that selects the sessions to count.
        #[n(0)]
        filter: String,
        /// The keys of the properties to group by. Each combination of their values forms a group. An empty list
        /// creates a single group.
        #[cbor(n(1), default, decode_with = "cbor::list::<_, _, COLLECTOR_PROPERTIES_MAX>")]
        #[cfg_attr(feature = "server", serde(default))]
        by: Vec<String>,
        /// Whether a group without sessions is omitted. Otherwise, the group remains with a count of 0.
        #[cbor(n(2), default)]
        #[cfg_attr(feature = "server", serde(default))]
        drops_empty: bool,
    },
    /// Counts the replicated topics, which are the same on every node.
    #[n(1)]
    #[cbor(map)]
    Topics {
        /// The selector of the topics to count.
        #[n(0)]
        selector: String,
        /// How the topics are grouped.
        #[n(1)]
        by: TopicGrouping,
    },
}

/// How topics are grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "server", serde(rename_all = "snake_case"))]
pub enum TopicGrouping {
    /// Puts all topics in one group.
    #[n(0)]
    All,
    /// Groups topics by type.
    #[n(1)]
    Type,
    /// Groups topics by the topic view that created them.
    #[n(2)]
    View,
    /// Groups topics by this number of leading path segments, which must be at least one.
    #[n(3)]
    Path(#[n(0)] u8),
}

impl MetricCollector {
    /// Creates a collector that counts sessions, with the default limit on groups. It is not exported, so it appears
    /// only in [`NodeMetrics`].
    #[must_use]
    pub fn sessions(filter: &str, by: &[&str]) -> Self {
        let (filter, by) = (filter.to_owned(), by.iter().map(|key| (*key).to_owned()).collect());
        let counted = Counted::Sessions { filter, by, drops_empty: false };
        Self { counted, groups_max: None, exported: false }
    }

    /// Creates a collector that counts topics, with the default limit on groups. It is not exported.
    #[must_use]
    pub fn topics(selector: &str, by: TopicGrouping) -> Self {
        let counted = Counted::Topics { selector: selector.to_owned(), by };
        Self { counted, groups_max: None, exported: false }
    }
}

/// A metric collector in a list.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ListedCollector {
    /// The collector's name.
    #[n(0)]
    pub name: String,
    /// The collector's definition, in which `groups_max` is always set.
    #[n(1)]
    pub collector: MetricCollector,
    /// The index of the command that defined it.
    #[n(2)]
    pub put: Index,
}

/// The size of a branch of the topic tree.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct BranchSize {
    /// The branch's path.
    #[n(0)]
    pub path: String,
    /// The number of topics at the path and below it.
    #[n(1)]
    pub topics: u64,
    /// The estimated memory of these topics.
    #[n(2)]
    pub bytes: u64,
}

/// Which metrics to read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct MetricsQuestion {
    /// The name of one member, or `None` to query all members.
    #[n(0)]
    pub node: Option<String>,
    /// A regular expression that must match a metric's whole name. It uses the same syntax as in selectors. `None`
    /// matches all metrics.
    #[n(1)]
    pub filter: Option<String>,
}

/// Information other than metrics that members can report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum NodeDetail {
    /// The member's settings, as a JSON object with keys such as `client.listen`. Settings without a value are omitted.
    #[n(0)]
    Settings,
    /// The member's log lines from the last *n* milliseconds, if they are still in memory.
    #[n(1)]
    LogLines(#[n(0)] u32),
}

/// The metrics of one member, or the requested detail.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct NodeMetrics {
    /// The member's name.
    #[n(0)]
    pub node: String,
    /// The metrics in the Prometheus text format, as on the member's `/metrics` page, with the results of all
    /// collectors.
    #[cbor(n(1), default)]
    pub text: String,
    /// Whether the text was truncated to fit in the reply. If so, query this member alone, or request fewer metrics.
    #[cbor(n(2), default)]
    pub is_cut: bool,
    /// The reason why the member returned no metrics, if it returned none.
    #[n(3)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub missing: Option<MissingMetrics>,
}

/// The reason why a member's metrics are missing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct MissingMetrics {
    /// The number of an [`ErrorCode`](crate::ErrorCode).
    #[n(0)]
    pub code: u16,
    /// A human-readable explanation.
    #[n(1)]
    pub text: String,
}

/// A call for another node's metrics, on behalf of a client. Answered with [`NodeMetrics`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(map)]
pub struct MetricsCall {
    /// As in a [`MetricsQuestion`].
    #[n(0)]
    pub filter: Option<String>,
    /// Limit of the answer's text, in bytes.
    #[n(1)]
    pub bytes_max: u32,
    /// How long the caller waits, in milliseconds.
    #[n(2)]
    pub wait_ms: u32,
    /// The detail to send instead of metrics.
    #[n(3)]
    pub detail: Option<NodeDetail>,
    /// True: the history of the metrics is wanted instead.
    #[n(4)]
    pub history: Option<bool>,
    /// True: the lags of the sessions are wanted instead.
    #[n(5)]
    pub lags: Option<bool>,
    /// True: the member's newest feature level and its capacity are wanted instead.
    #[n(6)]
    pub abilities: Option<bool>,
    /// The session whose activity is wanted instead.
    #[n(7)]
    pub activity: Option<SessionId>,
    /// The search text of the disconnections that are wanted instead.
    #[n(8)]
    pub disconnections: Option<String>,
    /// True: the largest writers are wanted instead.
    #[n(9)]
    pub writers: Option<bool>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_between_nodes_keep_their_bytes_and_no_cut_is_read() {
        let filter = Some("a.*".to_owned());
        let call = MetricsCall { filter, bytes_max: 9, wait_ms: 5, ..MetricsCall::default() };
        let asked = call.encode();
        assert_eq!(&asked[..], b"\xa3\0\x63a.*\x01\x09\x02\x05");
        assert_eq!(MetricsCall::decode(&asked), Ok(call.clone()));
        let call = MetricsCall { detail: Some(NodeDetail::LogLines(7)), ..call };
        assert_eq!(MetricsCall::decode(&call.encode()), Ok(call));
        let missing = Some(MissingMetrics { code: 703, text: "no".to_owned() });
        let metrics = NodeMetrics { node: "n1".to_owned(), missing, ..NodeMetrics::default() };
        let answer = metrics.encode();
        assert_eq!(NodeMetrics::decode(&answer), Ok(metrics));
        for cut in 0..asked.len() {
            assert!(MetricsCall::decode(&asked[..cut]).is_err(), "cut at {cut}");
        }
        for cut in 0..answer.len() {
            assert!(NodeMetrics::decode(&answer[..cut]).is_err(), "cut at {cut}");
        }
    }
}
