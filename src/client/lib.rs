//! The client library. A client has one session in a cluster, and uses any node that can serve that session.
//!
//! A [`Client`] connects to the first of several addresses that responds, and then keeps its session alive. When a node
//! crashes, stops or loses its quorum, the client resumes the session on another node. It resends unanswered commands
//! with the same request numbers, so no command is lost or applied twice. Its event streams continue from their
//! positions, so no event is missed or repeated. The application sees only a pause and an [`Event::Moved`].
//!
//! ```no_run
//! # mod quorate { pub(crate) use quorate_client as client; }
//! use quorate::client::{Authority, Client, ClientConfig, TopicType};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let authority = Authority::load("ca.pem".as_ref())?;
//! let config = ClientConfig::new(["127.0.0.1:7400", "127.0.0.1:7410"], authority)
//!     .password("admin", "secret");
//! let client = Client::connect(config).await?;
//!
//! client.add_topic("rooms/attic/temperature", TopicType::Double).await?;
//! let mut events = client.subscribe("?rooms/").await?;
//! client.set("rooms/attic/temperature", 21.5).await?;
//! while let Some(event) = events.next().await {
//!     if let (Some(topic), Some(value)) = (event.topic(), event.as_value()) {
//!         println!("{} {} {value:?}", event.position(), topic.path);
//!         break;
//!     }
//! }
//! client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! **Building without the server.** The library requires only the feature `client`:
//!
//! ```toml
//! quorate = { version = "0.2", default-features = false, features = ["client", "json", "profile"] }
//! ```
//!
//! | feature | adds |
//! |---|---|
//! | `json` | values as application types, using serde: [`Client::set_json`], [`EventStream::as_json`] |
//! | `profile` | [`ClientConfig::from_profile`], which reads `client.toml` |
//! | `websocket` | addresses such as `wss://n1.example:7403`, for networks that block UDP |
//!
//! **Throughput.** Calls append their frames to a single buffer that the connection sends, so a call needs neither a
//! task nor a system call. The *window* limits the number of unanswered commands. [`Client::update`] waits for room in
//! the window and returns a [`Pending`] that you can await. [`Client::publisher`] collects the acknowledgements
//! instead, so that the application does not have to hold thousands of futures.
//!
//! **Timeouts.** The library keeps resending a command until it is answered or the session ends. If a call times out
//! first, after 30 s by default, it returns [`RequestError::OutcomeUnknown`] with the command's request number, and the
//! command may still be applied. The client keeps trying to reconnect, and [opens a new session](ClientConfig::renew_session())
//! if it has lost the old one. When the client ends, every waiting call returns an error, every stream closes, and
//! [`Client::states`] reports the reason.

#![warn(missing_docs)]

mod completion;
mod config;
mod connection;
mod deliveries;
mod error;
mod outbox;
mod queues;
mod reading;
mod renewal;
mod sessions;
mod shared;
mod value;
#[doc(hidden)]
pub mod wildcards;
mod writing;

#[cfg(all(test, feature = "server"))]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

pub use completion::{Acknowledgement, Answered, Detail, Pending};
#[cfg(feature = "profile")]
pub use config::profile::ProfileError;
pub use config::{ClientConfig, Patience};
pub use connection::search_progress::Search;
pub use connection::sessionless_read::{SessionlessReadError, SessionlessReader};
pub use connection::socket::ClientEndpoint;
pub use connection::state::{ConnectionState, Statistics};
pub use deliveries::batches::Batches;
pub use deliveries::event::{Event, EventStream, Topic};
pub use error::{AttemptFailed, ConnectFailed, Failures, RequestError, SessionEnded};
pub use queues::{Job, Taken};
pub use reading::history::{HistoricValue, HistoryPage};
pub use reading::security::{BearerToken, ScriptOptions};
pub use reading::series::AppendedEvent;
pub use reading::{Fetched, FetchedTopic, Freshness, ReadOptions};
pub use sessions::SessionWatch;
pub use sessions::authenticator::{AuthenticationRequest, Authenticator};
pub use sessions::handlers::{
    HandlerOptions, IncomingRequest, MissingTopicsHandler, RequestHandler,
};
pub use sessions::locks::SessionLock;
pub use sessions::requests::{RequestOptions, Response, Responses};

pub use value::Value;
#[cfg(feature = "json")]
pub use value::json::{JsonError, JsonValue, JsonValues};
pub use writing::once::Once;
pub use writing::publisher::{Acknowledgements, Publisher};
pub use writing::transaction::{Step, Transaction};
pub use writing::update_stream::UpdateStream;
pub use writing::{AddedTopic, SetTopic};

pub use quorate_model::id::{ClusterId, Index, Lineage, Position, SessionId, StreamId, TopicId};
pub use quorate_model::selector::SelectorError;
pub use quorate_model::topic::headers::{Headers, HeadersError};
pub use quorate_model::topic::path::{PathError, TopicPath};
pub use quorate_model::topic::series::range::{SeriesAnchor, SeriesQuery, SeriesRange, SeriesSpan};
pub use quorate_model::topic::specification::{Specification, SpecificationError, TopicType};
pub use quorate_model::topic::update_options::UpdateOptions;
pub use quorate_model::work_queue::{JobOrder, JobResult, QueueAction, QueueOptions, Settlement};
pub use quorate_protocol::ErrorCode;
pub use quorate_protocol::command::{LockScope, SessionChange, SessionControl};
pub use quorate_protocol::delivery::UnsubscribeReason;
pub use quorate_protocol::handshake::{Credentials, NodeAddress, ResetReason, StartFrom};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use quorate_protocol::json::{SeriesExport, TransactionDocument};
pub use quorate_protocol::queues::{
    JobListing, JobState, ListedJob, ListedQueue, WireJob as JobFields,
};
pub use quorate_protocol::read::authentication::Allowance;
pub use quorate_protocol::read::metrics::{
    Counted, ListedCollector, MetricCollector, MetricsQuestion, MissingMetrics, NodeDetail,
    NodeMetrics, TopicGrouping,
};
pub use quorate_protocol::read::remotes::{
    Link as RemoteLink, LinkState as RemoteLinkState, ListedRemote, WireRemote as RemoteServer,
};
pub use quorate_protocol::read::requests::{
    HandlerKey, HandlerPurpose, ListedHandler, MissingTopics,
};
pub use quorate_protocol::read::security::{
    AuditEvent, ListedRevocation, PermissionDecision, PermissionQuestion, RevocationAction,
    SecurityRevision, SecurityRules,
};
pub use quorate_protocol::read::series::{TimeSeriesEvent, TimeSeriesPage, TimeSeriesRead};
pub use quorate_protocol::read::session_trees::{ListedMapping, MappingRow};
pub use quorate_protocol::read::snapshots::{
    BackupSummary, MemberSnapshot, SnapshotFailure, SnapshotSummary,
};
pub use quorate_protocol::read::views::{
    ListedView, PreviewedTopic, TopicExplanation, ViewClaim, ViewPreview, ViewResult, ViewState,
    ViewTopic,
};
pub use quorate_protocol::read::{
    Bound as PathBound, DeepBranches, Fetch, History, HistoryStart, Level as ReadLevel,
    Limit as FetchLimit, ListedLock, ListedSession, PastUpdate, SessionChanged, SessionEvent,
    SessionInfo, SessionPage, UpdatePage,
};
pub use quorate_protocol::record::Target;
pub use quorate_protocol::topic::{ConstraintNode, JsonCondition, Operator, WireValue};
pub use quorate_transport::tls::{Authority, Identity};
pub use quorate_transport::{BindError, TlsError};

use connection::attempts::{Accepted, Backoff, Purpose, RoundFailed, round};
use connection::dial::Dialer;
use connection::driver;
use deliveries::StreamKind;
use deliveries::event::Guard;
use shared::{Shared, scope_of};

use quorate_protocol::command::ClientCommand;
use quorate_runtime::polling;
use quorate_runtime::supervisor::Supervisor;

/// A client with one session in a cluster. Clones share the session. It ends when you call [`close`](Self::close) or
/// drop the last clone. Event streams alone do not keep the session open.
#[derive(Debug, Clone)]
pub struct Client {
    handle: Arc<Handle>,
}

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.stop.send_replace(true);
    }
}

impl Client {
    /// Opens a session. The client tries all addresses repeatedly until a node accepts it.
    ///
    /// # Errors
    /// Returns [`ConnectFailed`] immediately if retrying cannot help, for example because the credentials are wrong or
    /// a certificate is not trusted. Otherwise, the call fails after [`Patience::connect`].
    pub async fn connect(config: ClientConfig) -> Result<Self, ConnectFailed> {
        let endpoint = ClientEndpoint::bind(&config.addresses)?;
        Self::connect_from(&endpoint, config).await
    }

    /// Opens a session like [`connect`](Self::connect), but uses a socket that several clients can share.
    ///
    /// # Errors
    /// Fails for the same reasons as [`connect`](Self::connect).
    pub async fn connect_from(
        endpoint: &ClientEndpoint,
        config: ClientConfig,
    ) -> Result<Self, ConnectFailed> {
        // An async function is compiled in each crate that awaits it, and a boxed future only here.
        fn boxed(
            endpoint: &ClientEndpoint,
            config: ClientConfig,
        ) -> futures::future::BoxFuture<'_, Result<Client, ConnectFailed>> {
            Box::pin(Client::open_session(endpoint, config))
        }
        boxed(endpoint, config).await
    }

    async fn open_session(
        endpoint: &ClientEndpoint,
        mut config: ClientConfig,
    ) -> Result<Self, ConnectFailed> {
        config.patience.request = config.timeout.unwrap_or(config.patience.request);
        if config.addresses.is_empty() {
            return Err(ConnectFailed::NoAddress);
        }
        let dialer = Dialer::new(endpoint.clone(), &config)?;
        let welcomed = open(&dialer, &config).await?;
        let asked_ms = quorate_runtime::clock::milliseconds(config.patience.reconnect);
        let given_ms = welcomed.link.welcome.limits.reconnect_timeout_ms;
        if given_ms < asked_ms {
            tracing::warn!(asked_ms, given_ms, "the session outlives its connection for less long");
        }
        let shared = Arc::new(Shared::new(config, &welcomed.link.welcome));
        let supervisor = Supervisor::new("client");
        let limit = shared.config.poll;
        let poller = (!limit.is_zero())
            .then(|| supervisor.spawn("client polling", polling::run(limit)).abort_on_drop());
        let session = driver::drive(Arc::clone(&shared), dialer, welcomed.link);
        let session = futures::FutureExt::map(session, move |()| drop(poller));
        // The tasks end with the session; they are not joined.
        drop(supervisor.spawn("client session", session));
        Ok(Self { handle: Arc::new(Handle { shared }) })
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.handle.shared
    }

    /// Why the node accepts no commands, if it has said so; with `request`, none like this one.
    #[doc(hidden)]
    pub fn obstacle(&self, request: Option<u64>) -> Option<ErrorCode> {
        let state = self.shared().state.borrow().clone();
        match state {
            ConnectionState::Suspended { code, .. } => Some(code),
            _ => self.shared().outbox().throttled_by(request),
        }
    }

    /// Waits for a command's answer. After the time limit the error says why the node accepts no
    /// commands, if the node has said so.
    async fn answer_of(&self, pending: Pending) -> Result<Answered, RequestError> {
        let left = self.shared().config.patience.request.saturating_sub(pending.waited);
        match pending.within(left).await {
            Err(RequestError::OutcomeUnknown { request, .. }) => {
                Err(RequestError::OutcomeUnknown {
                    request,
                    suspended: self.obstacle(Some(request)),
                })
            }
            answer => answer,
        }
    }

    /// Returns the session's identifier, which changes when the session is [renewed](ClientConfig::renew_session()).
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.shared().facts().session
    }

    /// Returns how long the cluster keeps the session without a connection. The node may grant less time than
    /// [`Patience::reconnect`] requests.
    #[must_use]
    pub fn reconnect_timeout(&self) -> Duration {
        Duration::from_millis(self.shared().facts().limits.reconnect_timeout_ms)
    }

    /// Returns the cluster's identifier.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.shared().facts().cluster
    }

    /// Returns the lineage as of the most recent connection. The lineage identifies the history that positions refer
    /// to. It changes when the cluster is restored or accepts a loss of data.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        self.shared().facts().lineage
    }

    /// Returns the name of the node that is serving the session, or that served it most recently.
    #[must_use]
    pub fn node(&self) -> Arc<str> {
        Arc::clone(&self.shared().facts().node)
    }

    /// Returns the names and addresses of the cluster's nodes, as of the most recent connection.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeAddress> {
        self.shared().facts().nodes.clone()
    }

    /// Returns the highest log index that the session has received in a reply. Every later read reflects the commands
    /// up to this index.
    #[must_use]
    pub fn seen(&self) -> Index {
        self.shared().outbox().seen()
    }

    /// Returns a receiver that reports the current connection state and changes to it.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<ConnectionState> {
        self.shared().state.subscribe()
    }

    /// Returns the client's counters.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        self.shared().statistics()
    }

    /// Subscribes to all current and future topics that match `selector`. The stream begins with the existing topics
    /// and their values, followed by [`Event::Current`].
    ///
    /// If a client has several streams with overlapping selectors, each stream receives every event that it matches.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. After [`Patience::request`], the call returns
    /// [`RequestError::OutcomeUnknown`] and cancels the subscription.
    pub async fn subscribe(&self, selector: &str) -> Result<EventStream, RequestError> {
        let parsed = Arc::new(wildcards::parse(selector)?);
        let stream = self.local_stream(&StreamKind::Topics(parsed), true);
        let number = stream.guard.subscription;
        let command = ClientCommand::Select {
            scope: scope_of(number),
            selector: selector.to_owned(),
            select: true,
        };
        self.establish(&command, Some(number)).await?;
        Ok(stream)
    }

    /// Returns the events of all of the session's subscriptions in their one order, including those that other sessions
    /// make on its behalf. The stream begins with the topics that are already subscribed, and has no [`Event::Current`].
    ///
    /// To add topics to it without creating another stream, call [`select`](Self::select).
    #[must_use]
    pub fn events(&self) -> EventStream {
        self.local_stream(&StreamKind::Session, false)
    }

    /// Returns the same events as [`events`](Self::events) in batches. A transaction is one batch, even if it spans
    /// several subscriptions.
    #[must_use]
    pub fn batches(&self) -> Batches {
        self.events().batches()
    }

    /// Returns the events of topics that match `selector` and that another session selects on behalf of this session
    /// (see [`SessionControl::Select`]). This call does not select any topics itself. The stream begins with the topics
    /// that are already selected.
    ///
    /// # Errors
    /// Fails for the same reasons as [`subscribe`](Self::subscribe).
    pub async fn selected_by_others(&self, selector: &str) -> Result<EventStream, RequestError> {
        let parsed = Arc::new(wildcards::parse(selector)?);
        let stream = self.local_stream(&StreamKind::Topics(parsed), false);
        if self.shared().config.from.is_some() {
            // Events from the past begin with the client's own first change of selections.
            let scope = scope_of(stream.guard.subscription);
            let selector = selector.to_owned();
            let command = ClientCommand::Select { scope, selector, select: false };
            let pending = self.command(&command, Some(0)).await?;
            self.answer_of(pending).await?;
        }
        Ok(stream)
    }

    /// Listens for the addition and removal of topics that match `selector`. The stream begins with an
    /// [`Event::Selected`] for each existing topic.
    ///
    /// # Errors
    /// Fails for the same reasons as [`subscribe`](Self::subscribe).
    pub async fn listen(&self, selector: &str) -> Result<EventStream, RequestError> {
        wildcards::parse(selector)?;
        let stream = self.local_stream(&StreamKind::Listener, false);
        let command = ClientCommand::Listen {
            // Streams are counted from 1; a session does not create 2^32 of them.
            listener: stream.guard.subscription as u32,
            selector: selector.to_owned(),
            select: true,
        };
        self.establish(&command, Some(stream.guard.subscription)).await?;
        Ok(stream)
    }

    /// The position at which the replay of past events ends; the start of the log if the session began
    /// with current values. `None` until the topics have been introduced.
    #[cfg(feature = "server")]
    #[doc(hidden)]
    pub fn past_end(&self) -> Option<Position> {
        self.shared().deliveries().past_end()
    }

    /// `selects`: a selection of topics follows, whose initial values end with [`Event::Current`].
    fn local_stream(&self, kind: &StreamKind, selects: bool) -> EventStream {
        let shared = Arc::clone(self.shared());
        let mut deliveries = shared.deliveries();
        let (subscription, reader) = deliveries.subscribe(kind);
        if selects {
            deliveries.await_current(subscription);
        }
        drop(deliveries);
        shared.to_deliver.notify_one();
        // The node must send heartbeats from now on.
        shared.to_send.notify_one();
        let states = shared.state.subscribe();
        let received = shared.config.from.map(|from| from.position);
        let unsubscribe = Box::new(move || shared.unsubscribe(subscription));
        let guard = Guard { subscription, unsubscribe };
        EventStream { reader, states, guard, received }
    }

    /// Closes the session, after waiting up to 30 s for the running jobs of its [workers](Self::work). In the handler of a
    /// job, it only begins the close.
    ///
    /// The client still sends the commands that it has already accepted, and waits up to two
    /// seconds for their replies. To be sure of their outcome, await them before you close the session.
    pub async fn close(&self) {
        self.shared().closing.send_replace(true);
        if self.is_in_handler() {
            let client = self.clone();
            let closing = async move { client.end_after_workers().await };
            drop(Supervisor::new("client").spawn("client close", closing));
        } else {
            self.end_after_workers().await;
        }
    }

    async fn end_after_workers(&self) {
        if self.shared().closing.receiver_count() > 0 {
            Box::pin(self.await_workers()).await;
        }
        self.shared().stop.send_replace(true);
        let mut states = self.states();
        // The sender lives in `shared`.
        let _ = states.wait_for(|state| matches!(state, ConnectionState::Ended(_))).await;
    }
}

/// Tries all addresses repeatedly until one opens a session.
async fn open(dialer: &Dialer, config: &ClientConfig) -> Result<Accepted, ConnectFailed> {
    let clock = quorate_runtime::clock::Clock::system();
    let began = clock.now();
    let deadline = began + config.patience.connect;
    let mut backoff = Backoff::default();
    loop {
        let tried = round(dialer, config, &Purpose::Open, &config.addresses).await;
        let failures = match tried {
            Ok(welcomed) => {
                config.board().is_over();
                return Ok(welcomed);
            }
            Err(RoundFailed::All(failures)) => failures,
            // Only an existing session can be over.
            Err(RoundFailed::Over(_)) => Vec::new(),
        };
        let refused = failures.iter().find(|failure| failure.is_final_refusal());
        if let Some(AttemptFailed::Refused { address, code, text, .. }) = refused {
            let (address, text) = (address.clone(), text.clone());
            return Err(ConnectFailed::Refused { address, code: *code, text });
        }
        let hopeless = failures.iter().all(AttemptFailed::is_final);
        let failures: Failures = failures.into_iter().collect();
        if hopeless {
            return Err(ConnectFailed::Unreachable { failures });
        }
        let pause = backoff.next();
        if clock.now() + pause >= deadline && !failures.await_look_up(clock.since(began)) {
            return Err(ConnectFailed::TimedOut { failures });
        }
        tokio::time::sleep(pause).await;
    }
}
