//! Reads without a session: answered by any node that can be reached, with or without a quorum.

use bytes::{Bytes, BytesMut};

use super::attempts::Backoff;
use super::dial::Dialer;
use super::socket::ClientEndpoint;
use super::stagger::first_of;
use crate::config::ClientConfig;
use crate::error::{AttemptFailed, ConnectFailed, Failures, RequestError};
use crate::outbox::read_refusal;
use crate::reading::metrics::nodes;
use crate::reading::{Fetched, fetched};
use quorate_model::selector::Selector;
use quorate_protocol::handshake::SessionlessRead;
use quorate_protocol::read::metrics::{MetricsQuestion, NodeDetail, NodeMetrics};
use quorate_protocol::read::{Answer, Fetch, Level, Query, Read, ReadReply};
use quorate_protocol::{ClientMessage, VERSION};
use quorate_runtime::clock::Clock;

/// Reads from a cluster without opening a session. Each read uses a new connection to the first node that responds. The
/// result is only as current as that node, which may have lost its quorum (see [`Freshness`](crate::Freshness)).
#[derive(Debug, Clone)]
pub struct SessionlessReader {
    dialer: Dialer,
    config: ClientConfig,
}

/// The reason why a sessionless read failed.
#[derive(Debug, thiserror::Error)]
pub enum SessionlessReadError {
    /// No node answered.
    #[error(transparent)]
    Connect(#[from] ConnectFailed),
    /// A node refused the read, or its reply does not match the request.
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl SessionlessReader {
    /// Creates a reader from a client's configuration.
    ///
    /// # Errors
    /// Returns [`ConnectFailed`] if there is no address, if the socket cannot be opened, or if the certificates are not
    /// usable.
    pub fn new(config: ClientConfig) -> Result<Self, ConnectFailed> {
        if config.addresses.is_empty() {
            return Err(ConnectFailed::NoAddress);
        }
        let endpoint = ClientEndpoint::bind(&config.addresses)?;
        Ok(Self { dialer: Dialer::new(endpoint, &config)?, config })
    }

    /// Returns one node's view of the cluster as JSON.
    ///
    /// # Errors
    /// Returns a [`SessionlessReadError`] if the read fails.
    pub async fn cluster_status(&self) -> Result<Bytes, SessionlessReadError> {
        match self.read(Query::ClusterStatus).await?.answer {
            Answer::ClusterStatus { json } => Ok(json),
            _ => Err(RequestError::Mismatched.into()),
        }
    }

    /// Removes a member, like [`Client::remove_member`](crate::Client::remove_member). This also works in a cluster that opens
    /// no session until that member has been upgraded or removed.
    ///
    /// # Errors
    /// Returns a [`SessionlessReadError`] if no node answers, or if the request is refused.
    pub async fn remove_member(&self, name: &str) -> Result<(), SessionlessReadError> {
        match self.read(Query::RemoveMember(name.to_owned())).await?.answer {
            Answer::Configured => Ok(()),
            _ => Err(RequestError::Mismatched.into()),
        }
    }

    /// Returns the metrics of all members, like [`Client::metrics`](crate::Client::metrics).
    ///
    /// # Errors
    /// Returns a [`SessionlessReadError`] if the read fails.
    pub async fn metrics(
        &self,
        question: MetricsQuestion,
    ) -> Result<Vec<NodeMetrics>, SessionlessReadError> {
        Ok(nodes(self.read(Query::Metrics(question)).await?)?)
    }

    /// Returns the settings or log lines of all members, like [`Client::node_details`](crate::Client::node_details).
    ///
    /// # Errors
    /// Returns a [`SessionlessReadError`] if the read fails.
    pub async fn node_details(
        &self,
        detail: NodeDetail,
    ) -> Result<Vec<NodeMetrics>, SessionlessReadError> {
        Ok(nodes(self.read(Query::NodeDetails(detail)).await?)?)
    }

    /// The last hour of some metrics of all members, as CSV.
    #[cfg(feature = "server")]
    #[doc(hidden)]
    pub async fn metric_history(&self) -> Result<Vec<NodeMetrics>, SessionlessReadError> {
        Ok(nodes(self.read(Query::MetricHistory).await?)?)
    }

    /// Reads one page of topics at the level `Stale`. If `more` is set in the result, further topics
    /// match.
    ///
    /// # Errors
    /// Returns a [`SessionlessReadError`] if the read fails.
    pub async fn fetch(&self, fetch: Fetch) -> Result<Fetched, SessionlessReadError> {
        Selector::parse(&fetch.selector).map_err(RequestError::from)?;
        Ok(fetched(self.read(Query::Fetch(fetch)).await?)?)
    }

    /// Tries all addresses repeatedly until one answers.
    async fn read(&self, query: Query) -> Result<ReadReply, SessionlessReadError> {
        let clock = Clock::system();
        let patience = self.config.patience.connect;
        let began = clock.now();
        let deadline = began + patience;
        let deadline_ms = u32::try_from(self.config.patience.attempt.as_millis() / 2).ok();
        let read = Read { level: Level::Stale, at_least: None, deadline_ms, query };
        let mut backoff = Backoff::default();
        loop {
            let ask = |address| self.ask(address, &read);
            let failures =
                match first_of(self.config.addresses.iter().map(String::as_str), ask).await {
                    Ok(reply) => {
                        self.config.board().is_over();
                        return match read_refusal(&reply.answer) {
                            Some((error, _)) => Err(error.into()),
                            None => Ok(reply),
                        };
                    }
                    Err(failures) => failures,
                };
            let refused = failures.iter().find(|failure| failure.is_final_refusal());
            if let Some(AttemptFailed::Refused { address, code, text, .. }) = refused {
                let (address, code, text) = (address.clone(), *code, text.clone());
                return Err(ConnectFailed::Refused { address, code, text }.into());
            }
            let hopeless = failures.iter().all(AttemptFailed::is_final);
            let failures: Failures = failures.into_iter().collect();
            if hopeless {
                return Err(ConnectFailed::Unreachable { failures }.into());
            }
            let pause = backoff.next();
            if clock.now() + pause >= deadline && !failures.await_look_up(clock.since(began)) {
                return Err(ConnectFailed::TimedOut { failures }.into());
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn ask(&self, address: &str, read: &Read) -> Result<ReadReply, AttemptFailed> {
        self.config.board().asks(address);
        self.read_at(address, read).await.inspect_err(|failure| self.config.board().failed(failure))
    }

    async fn read_at(&self, address: &str, read: &Read) -> Result<ReadReply, AttemptFailed> {
        let reached = self.dialer.reach(address, &self.config).await?;
        let message = ClientMessage::SessionlessRead(SessionlessRead {
            version: VERSION,
            client: self.config.name.clone(),
            credentials: self.config.credentials.clone(),
            read: read.clone(),
        });
        let mut frame = BytesMut::new();
        message.put(&mut frame);
        reached.read_once(frame.freeze(), self.config.patience.attempt).await
    }
}
