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
    /// Adds a metric collector, or replaces the one of the same name. Returns `false` if it exists with
    /// this definition already. Its figures appear in the [`metrics`](Self::metrics).
    ///
    /// ```no_run
    /// # mod quorate { pub use quorate_client as client; }
    /// # use quorate::client::{Client, MetricCollector, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let by_principal = MetricCollector::sessions("all", &["$Principal"]);
    /// client.put_collector("principals", by_principal).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`RequestError`]; refused with [`ErrorCode`](quorate_protocol::ErrorCode) `InvalidCollector`,
    /// `InvalidFilter` or `InvalidSelector`, and a text that describes the mistake.
    pub async fn put_collector(
        &self,
        name: &str,
        collector: MetricCollector,
    ) -> Result<bool, RequestError> {
        let put = ClientCommand::PutCollector { name: name.to_owned(), collector };
        Ok(self.answer(&put).await?.detail != Detail::Unchanged)
    }

    /// Removes a metric collector. Returns `false` if there is none of this name.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn remove_collector(&self, name: &str) -> Result<bool, RequestError> {
        let remove = ClientCommand::RemoveCollector { name: name.to_owned() };
        Ok(self.answer(&remove).await?.detail != Detail::Unchanged)
    }

    /// All metric collectors, by name.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn collectors(&self) -> Result<Vec<ListedCollector>, RequestError> {
        let query = Query::Collectors;
        self.ask(query, Level::Local, pick!(Answer::Collectors { collectors } => collectors)).await
    }

    /// The metrics of all members of the cluster, or of the one that the question names: one entry for
    /// each member, sorted by name. The entry of a member that does not answer in time has `missing`
    /// set. Answered without a quorum too.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn metrics(
        &self,
        question: MetricsQuestion,
    ) -> Result<Vec<NodeMetrics>, RequestError> {
        nodes(self.read(Query::Metrics(question), Level::Stale.into()).await?)
    }

    /// The settings or the newest log lines of all members, each as one text. Answered without a quorum too.
    ///
    /// # Errors
    /// [`RequestError`].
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
