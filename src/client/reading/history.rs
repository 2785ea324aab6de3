//! Histories: the values that a topic has had.

use bytes::Bytes;

use crate::Client;
use crate::error::RequestError;
use crate::reading::{ReadOptions, pick};
use quorate_model::id::{Index, TopicId};
use quorate_protocol::read::{Answer, History, PastUpdate, Query, UpdatePage};

/// Part of a topic's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryPage {
    /// The topic's identifier.
    pub topic: TopicId,
    /// The topic's type.
    pub topic_type: u8,
    /// At most 1,000. May be empty although `next` is set.
    pub values: Vec<HistoricValue>,
    /// The start of the next page; `None` if this is the last.
    pub next: Option<Index>,
    /// The index from which the history is complete, if this node has purged older values. `None` if it
    /// is complete since the topic was added.
    pub purged_before: Option<Index>,
}

/// A value that a topic has had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoricValue {
    /// The command that set it.
    pub index: Index,
    /// The leader's wall clock at that command, in milliseconds since 1970.
    pub wall_time_ms: u64,
    /// The value; `None` is the null value.
    pub value: Option<Bytes>,
}

impl Client {
    /// Reads a page of a topic's past values, each with its time and the command that set it. To
    /// continue, ask again from [`HistoryPage::next`] until that is `None`.
    ///
    /// # Errors
    /// [`RequestError`]; refused with [`ErrorCode::HistoryPurged`](quorate_protocol::ErrorCode) if
    /// values after the start have been purged from the node.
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

    /// As [`history`](Self::history), with the headers of each value.
    ///
    /// # Errors
    /// As [`history`](Self::history).
    pub async fn history_with_headers(
        &self,
        history: History,
        options: impl Into<ReadOptions>,
    ) -> Result<UpdatePage, RequestError> {
        self.ask(Query::History(history), options, pick!(Answer::History(page) => page)).await
    }
}
