//! Metric collectors, and the metrics, settings and log lines of all nodes.

use super::pick;
use crate::Client;
use crate::completion::Detail;
use crate::error::RequestError;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::read::metrics::{
    ListedCollector, MetricCollector, MetricsQuestion, NodeDetail, NodeMetrics,
};
use quorate_protocol::read::{Answer, Level, Query, ReadReply};

impl Client {
    /// Adds a metric collector, or replaces the collector that has the same name. Returns `false` if the collector
    /// already exists with this definition. Its results appear in [`metrics`](Self::metrics).
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Client, MetricCollector, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let by_principal = MetricCollector::sessions("all", &["$Principal"]);
    /// client.put_collector("principals", by_principal).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. If the definition is invalid, the
    /// [`ErrorCode`](quorate_protocol::ErrorCode) is `InvalidCollector`, `InvalidFilter` or `InvalidSelector`, and the
    /// message describes the problem.
    pub async fn put_collector(
        &self,
        name: &str,
        collector: MetricCollector,
    ) -> Result<bool, RequestError> {
        let put = ClientCommand::PutCollector { name: name.to_owned(), collector };
        Ok(self.answer(&put).await?.detail != Detail::Unchanged)
    }

    /// Removes a metric collector. Returns `false` if no collector has this name.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn remove_collector(&self, name: &str) -> Result<bool, RequestError> {
        let remove = ClientCommand::RemoveCollector { name: name.to_owned() };
        Ok(self.answer(&remove).await?.detail != Detail::Unchanged)
    }

    /// Returns all metric collectors, sorted by name.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn collectors(&self) -> Result<Vec<ListedCollector>, RequestError> {
        let query = Query::Collectors;
        self.ask(query, Level::Local, pick!(Answer::Collectors { collectors } => collectors)).await
    }

    /// Returns the metrics of all members of the cluster, or of the member that `question` specifies. The result has
    /// one entry per member, sorted by name. If a member does not respond in time, its entry has `missing` set. This
    /// call also works without a quorum.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn metrics(
        &self,
        question: MetricsQuestion,
    ) -> Result<Vec<NodeMetrics>, RequestError> {
        nodes(self.read(Query::Metrics(question), Level::Stale.into()).await?)
    }

    /// Returns the settings or the most recent log lines of all members, as one string per member. This call also works
    /// without a quorum.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn node_details(&self, detail: NodeDetail) -> Result<Vec<NodeMetrics>, RequestError> {
        nodes(self.read(Query::NodeDetails(detail), Level::Stale.into()).await?)
    }
}

/// The metrics of a reply.
pub(crate) fn nodes(reply: ReadReply) -> Result<Vec<NodeMetrics>, RequestError> {
    match reply.answer {
        Answer::Metrics { nodes } => Ok(nodes),
        _ => Err(RequestError::Mismatched),
    }
}
