//! Metric collectors, and the reports of nodes: metrics, settings and log lines.

use minicbor::{Decode, Encode};

use crate::codec::cbor;
use quorate_model::id::Index;
use quorate_model::limits::COLLECTOR_PROPERTIES_MAX;

/// The definition of a metric collector.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cbor(map)]
pub struct MetricCollector {
    /// Sessions or topics, and how they are grouped.
    #[n(0)]
    pub counted: Counted,
    /// Limit of groups; sessions or topics of further groups are not counted. `None` means
    /// [`COLLECTOR_GROUPS`](quorate_model::limits::COLLECTOR_GROUPS).
    #[n(1)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub groups_max: Option<u32>,
    /// Whether the figures also appear on each node's page `/metrics`, which needs no credentials.
    #[cbor(n(2), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub exported: bool,
}

/// Sessions or topics, and how they are grouped.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "server", serde(rename_all = "snake_case"))]
pub enum Counted {
    /// The sessions that are connected to the node: the sum over all nodes is the cluster's.
    #[n(0)]
    #[cbor(map)]
    Sessions {
        /// The session filter that selects the sessions to count.
        #[n(0)]
        filter: String,
        /// Keys of properties: each combination of their values is a group. An empty list makes one
        /// group.
        #[cbor(n(1), default, decode_with = "cbor::list::<_, _, COLLECTOR_PROPERTIES_MAX>")]
        #[cfg_attr(feature = "server", serde(default))]
        by: Vec<String>,
        /// Whether a group without sessions is left out. Otherwise it stays, with the figure 0.
        #[cbor(n(2), default)]
        #[cfg_attr(feature = "server", serde(default))]
        drops_empty: bool,
    },
    /// The replicated topics, which are the same on each node.
    #[n(1)]
    #[cbor(map)]
    Topics {
        /// The selector of the topics to count.
        #[n(0)]
        selector: String,
        /// How they are grouped.
        #[n(1)]
        by: TopicGrouping,
    },
}

/// How topics are grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "server", serde(rename_all = "snake_case"))]
pub enum TopicGrouping {
    /// One group.
    #[n(0)]
    All,
    /// By their types.
    #[n(1)]
    Type,
    /// By the topic views that have made them.
    #[n(2)]
    View,
    /// By this number of leading path segments, at least one.
    #[n(3)]
    Path(#[n(0)] u8),
}

impl MetricCollector {
    /// A collector of sessions with the default limit of groups. It is not exported: only
    /// [`NodeMetrics`] show it.
    #[must_use]
    pub fn sessions(filter: &str, by: &[&str]) -> Self {
        let (filter, by) = (filter.to_owned(), by.iter().map(|key| (*key).to_owned()).collect());
        let counted = Counted::Sessions { filter, by, drops_empty: false };
        Self { counted, groups_max: None, exported: false }
    }

    /// Counts topics, with the same defaults.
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
    /// Its name.
    #[n(0)]
    pub name: String,
    /// Its definition; `groups_max` is always set.
    #[n(1)]
    pub collector: MetricCollector,
    /// The index of the command that defined it.
    #[n(2)]
    pub put: Index,
}

/// Which metrics to read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct MetricsQuestion {
    /// The name of one member; `None` asks all members.
    #[n(0)]
    pub node: Option<String>,
    /// A regular expression, in the notation of selectors, that must match a metric's whole name;
    /// `None` matches all.
    #[n(1)]
    pub filter: Option<String>,
}

/// A report of the members other than their metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum NodeDetail {
    /// Their settings: a JSON object with the values by key, such as `client.listen`. Settings without
    /// a value are left out.
    #[n(0)]
    Settings,
    /// Their log lines of this many past milliseconds, as far as they are still in memory.
    #[n(1)]
    LogLines(#[n(0)] u32),
}

/// The metrics of one member, or the detail that was asked for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct NodeMetrics {
    /// The member's name.
    #[n(0)]
    pub node: String,
    /// Metrics in the text format of Prometheus, as on its page `/metrics`, with the figures of all collectors.
    #[cbor(n(1), default)]
    pub text: String,
    /// Whether the text was cut to fit the answer. If so, ask for this member alone, or for fewer
    /// metrics.
    #[cbor(n(2), default)]
    pub is_cut: bool,
    /// The reason why the member gave no metrics, if it gave none.
    #[n(3)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub missing: Option<MissingMetrics>,
}

/// Why there are no metrics of a member.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct MissingMetrics {
    /// An [`ErrorCode`](crate::ErrorCode)'s number.
    #[n(0)]
    pub code: u16,
    /// Explanation for people.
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_between_nodes_keep_their_bytes_and_no_cut_is_read() {
        let filter = Some("a.*".to_owned());
        let call = MetricsCall { filter, bytes_max: 9, wait_ms: 5, detail: None, history: None };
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
