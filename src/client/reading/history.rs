//! Histories: the values that a topic has had.

use bytes::Bytes;

use crate::Client;
use crate::error::RequestError;
use crate::reading::{ReadOptions, pick};
use quorate_model::id::{Index, TopicId};
use quorate_protocol::read::{Answer, History, PastUpdate, Query, UpdatePage};

/// One page of a topic's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryPage {
    /// The topic's identifier.
    pub topic: TopicId,
    /// The topic's type.
    pub topic_type: u8,
    /// The values, at most 1,000. The list may be empty even if `next` is set.
    pub values: Vec<HistoricValue>,
    /// The start of the next page, or `None` if this is the last page.
    pub next: Option<Index>,
    /// The index from which the history is complete, if this node has purged older values. It is `None` if the history
    /// goes back to when the topic was added.
    pub purged_before: Option<Index>,
}

/// A value from a topic's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoricValue {
    /// The index of the command that set the value.
    pub index: Index,
    /// The leader's wall-clock time for that command, in milliseconds since the Unix epoch.
    pub wall_time_ms: u64,
    /// The value, or `None` for the null value.
    pub value: Option<Bytes>,
}

impl Client {
    /// Reads one page of a topic's past values, each with its timestamp and the index of the command that set it. To
    /// read more, repeat the call from [`HistoryPage::next`] until that field is `None`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is
    /// [`ErrorCode::HistoryPurged`](quorate_protocol::ErrorCode) if the node has purged values after the requested
    /// start.
    pub async fn history(
        &self,
        history: History,
        options: impl Into<ReadOptions>,
    ) -> Result<HistoryPage, RequestError> {
        let UpdatePage { topic, topic_type, values, next, purged_before, .. } =
            self.history_with_headers(history, options).await?;
        let bare = |PastUpdate { index, wall_time_ms, value, .. }| HistoricValue {
            index,
            wall_time_ms,
            value,
        };
        let values = values.into_iter().map(bare).collect();
        Ok(HistoryPage { topic, topic_type, values, next, purged_before })
    }

    /// Reads past values like [`history`](Self::history), and includes the headers of each value.
    ///
    /// # Errors
    /// Fails for the same reasons as [`history`](Self::history).
    pub async fn history_with_headers(
        &self,
        history: History,
        options: impl Into<ReadOptions>,
    ) -> Result<UpdatePage, RequestError> {
        self.ask(Query::History(history), options, pick!(Answer::History(page) => page)).await
    }
}
