//! Who sends an HTTP request, and the way to the session that carries it out.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use bytes::Bytes;
use tokio::sync::mpsc::error::{SendError, TrySendError};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::Upload;
use super::download::Download;
use crate::WebContext;
use crate::client_stream::ClientConnection;
use crate::client_stream::request_memory::RequestMemory;
use crate::client_stream::turns::UserTurns;
use crate::credentials::credentials_of;
use crate::pool::PooledSession;
use crate::pool::accounts::{Account, ValueRoom};
use crate::pool::driver::{Answer, Asked, CommandAnswer, Failure, Order, Page, outcome_unknown};
use crate::problem::Problem;
use quorate_domain::command::authorize::authorize;
use quorate_domain::command::{Command, OpenTopic, RequestKey};
use quorate_domain::id::{Index, SessionId};
use quorate_domain::limits::Limit;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_gateway::context::Turns;
use quorate_gateway::context::memory_claim::MemoryClaim;
use quorate_gateway::session::open::ClientAddress;
use quorate_gateway::session::{refusal, request_key};
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::handshake::Credentials;
use quorate_protocol::read::series::{TimeSeriesPage, TimeSeriesRead};
use quorate_protocol::read::{Fetch, Level, Query, Read};
use quorate_runtime::memory::SocketAccount;

/// How long a request waits for its answer; longer than the opening of a session may take.
const ANSWER_TIME: Duration = Duration::from_secs(15);
/// Sessions that are tried for one request, if each ends before it takes the request.
const ATTEMPTS_MAX: usize = 3;

/// Who sends a request. The credentials have been accepted.
pub(crate) struct Requester {
    context: Arc<WebContext>,
    client: ClientAddress,
    credentials: Credentials,
    /// The key of the credentials in the pool.
    tag: [u8; 32],
    /// The session that was open last.
    caller: PooledSession,
    /// Version of the rules by which the credentials were valid last.
    rules: u64,
    /// The level of its reads, and the command that they must include.
    pub(crate) freshness: (Level, Option<Index>),
    /// The idempotency key that [`Self::command`] sends.
    pub(crate) key: Option<RequestKey>,
    socket: Option<SocketAccount>,
    /// The whole connection runs in the turns of the requester, and not only the handler.
    has_connection_turns: bool,
}

/// A change that a session has been given.
#[derive(Debug)]
pub(crate) struct Submitted {
    answer: oneshot::Receiver<Result<CommandAnswer, Failure>>,
    /// The change that this one needs.
    first: Option<oneshot::Receiver<Result<CommandAnswer, Failure>>>,
}

impl FromRequestParts<Arc<WebContext>> for Requester {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        context: &Arc<WebContext>,
    ) -> Result<Self, Problem> {
        let connected = ConnectInfo::<SocketAddr>::from_request_parts(parts, context).await;
        let ConnectInfo(remote) = connected.map_err(|_| Problem::of(ErrorCode::Internal))?;
        let shown = credentials_of(&parts.headers, context.log_in_cookie())?;
        let credentials = shown.unwrap_or(Credentials::Anonymous);
        let client = context.client(remote);
        let rules = version_of_rules(context);
        let tag = context.pool.tag(&client, &credentials)?;
        let caller = context.pool.find(context, &client, &credentials, tag)?;
        let request_turns = parts.extensions.get::<Arc<UserTurns>>();
        let mut requester = Self {
            context: Arc::clone(context),
            client,
            credentials,
            tag,
            caller,
            rules,
            freshness: (Level::Local, None),
            key: None,
            socket: None,
            has_connection_turns: request_turns.is_none(),
        };
        // Before that nothing is read of the body, and the answer says nothing about topics.
        requester.open().await?;
        let connection = parts.extensions.get::<Arc<ClientConnection>>();
        if let Some(connection) = connection {
            if let Some(admitted) = requester.caller.admitted.get() {
                connection.count_for(&context.gateway, admitted.session)?;
            }
            connection.authenticated();
            requester.socket = connection.own_socket();
        }
        if let Some(memory) = parts.extensions.get::<Arc<RequestMemory>>() {
            memory.charge(requester.claim()?).await?;
        }
        let turns = request_turns.map(Arc::as_ref).or_else(|| connection.map(|it| &it.turns));
        if let Some((turns, admitted)) = turns.zip(requester.caller.admitted.get()) {
            turns.enter(&admitted.buffers).await;
        }
        Ok(requester)
    }
}

impl Requester {
    /// What the listener knows.
    #[must_use]
    pub(crate) fn context(&self) -> &Arc<WebContext> {
        &self.context
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        self.caller.admitted.get().map(|admitted| admitted.session)
    }

    /// What the requester's principal has taken.
    #[must_use]
    pub(crate) fn account(&self) -> Option<Arc<Account>> {
        self.caller.admitted.get().map(|admitted| Arc::clone(&admitted.account))
    }

    /// An empty claim of the requester's principal.
    pub(crate) fn claim(&self) -> Result<MemoryClaim, Problem> {
        let admitted =
            self.caller.admitted.get().ok_or_else(|| Problem::of(ErrorCode::Internal))?;
        Ok(MemoryClaim::new(&self.context.gateway, admitted.buffers.holder()))
    }

    /// A large answer to the requester, in parts.
    pub(crate) fn download(&self, body: Bytes) -> Download {
        Download::new(self.caller.admitted.get().map(|admitted| &admitted.buffers), body)
    }

    /// The requester's share of the worker, for a task that its handler spawns. The handler already runs in these turns.
    pub(crate) fn turns(&self) -> Turns {
        let admitted = self.caller.admitted.get();
        admitted.map(|it| self.context.gateway.turns(&it.buffers)).unwrap_or_default()
    }

    /// The turns for producing the body of a response after its handler has returned.
    pub(crate) fn body_turns(&self) -> Turns {
        if self.has_connection_turns { Turns::default() } else { self.turns() }
    }

    /// The memory for one body of the requester.
    pub(crate) fn upload(&self) -> Upload {
        let admitted = self.caller.admitted.get();
        admitted.map(|it| Upload::of(&it.buffers, self.socket.as_ref())).unwrap_or_default()
    }

    /// Waits until the principal may send another body. Returns its memory, and its place among the principal's bodies.
    ///
    /// # Errors
    /// [`Problem`]: too many bodies wait, or the node has no memory for the waiting bytes.
    pub(crate) async fn upload_in_turn(
        &self,
        is_large: bool,
    ) -> Result<(Upload, Option<OwnedSemaphorePermit>), Problem> {
        let account = self.account().ok_or_else(|| Problem::of(ErrorCode::Internal))?;
        let upload = self.upload();
        let turn = async {
            match is_large {
                true => in_turn(Limit::HttpUploads, account.large_body()).await,
                false => in_turn(Limit::HttpSmallUploads, account.small_body()).await,
            }
        };
        let place = upload.unless_overdue(turn).await?;
        Ok((upload, place))
    }

    /// Waits until a session is open for [`submit`](Self::submit): the same as before, unless it has ended. If the rules
    /// have changed, the credentials have to be valid by the new ones.
    ///
    /// # Errors
    /// [`Problem`]: the credentials were refused, or there is no session for now.
    pub(crate) async fn open(&mut self) -> Result<(), Problem> {
        let rules = version_of_rules(&self.context);
        let is_valid = self.is_open() && (rules == self.rules || self.is_admitted()?);
        if !is_valid {
            let ((), caller) = Box::pin(self.ask(Asked::Open)).await?;
            // Two sessions would not keep the order of what was submitted.
            if !self.is_open() {
                let ended = tokio::time::timeout(ANSWER_TIME, self.caller.ended()).await;
                ended.map_err(|_| not_sent())?;
                self.caller = caller;
            }
        }
        self.rules = rules;
        Ok(())
    }

    fn is_open(&self) -> bool {
        self.caller.admitted.get().is_some() && !self.caller.requests.is_closed()
    }

    /// Whether the pool has a session for the credentials, which are valid by the newest rules then.
    fn is_admitted(&self) -> Result<bool, Problem> {
        let caller =
            self.context.pool.find(&self.context, &self.client, &self.credentials, self.tag)?;
        Ok(caller.admitted.get().is_some())
    }

    /// The type of the topic at a path, as far as this node knows it, and the requester may.
    #[must_use]
    pub(crate) fn type_at(&self, path: &TopicPath) -> Option<TopicType> {
        self.type_if(path, |_| true)
    }

    /// As [`Self::type_at`], but only for a type that matters, which saves checking the permissions for the others.
    pub(crate) fn type_if(
        &self,
        path: &TopicPath,
        matters: impl FnOnce(TopicType) -> bool,
    ) -> Option<TopicType> {
        let gateway = &self.context.gateway;
        let view = gateway.replication.shared_view();
        let topic_type = Some(view.topic_at(path)?.topic_type()).filter(|it| matters(*it))?;
        let session = view.session(self.caller.admitted.get()?.session)?;
        let (rights, asked) =
            (gateway.credentials.rights.of(&view, session), OpenTopic { path: path.clone() });
        let asked = Command::OpenTopic(asked);
        authorize(&asked, &rights, session.principal(), view.topics()).ok()?;
        Some(topic_type)
    }

    /// The digests of an idempotency key of the requester's principal.
    pub(crate) fn key_for(&self, key: &[u8], request: &[&[u8]]) -> Result<RequestKey, Problem> {
        let view = self.context.gateway.replication.shared_view();
        let session =
            self.caller.admitted.get().and_then(|admitted| view.session(admitted.session));
        request_key(session.ok_or_else(not_sent)?.principal(), key, request)
            .map_err(|text| Problem::new(ErrorCode::InvalidKey, text))
    }

    /// Whether the session may fetch this path. Refused fetches count against it.
    pub(crate) fn may_fetch(&self, path: &TopicPath) -> bool {
        let gateway = &self.context.gateway;
        let view = gateway.replication.shared_view();
        let session =
            self.caller.admitted.get().and_then(|admitted| view.session(admitted.session));
        session.is_some_and(|session| {
            gateway
                .credentials
                .rights
                .of(&view, session)
                .may(PathPermission::SelectTopic, path.as_str())
        })
    }

    /// Waits until this node knows every topic that was added before, perhaps through another node.
    ///
    /// # Errors
    /// [`Problem`]: there is no quorum, or it takes too long.
    pub(crate) async fn catch_up(&self) -> Result<(), Problem> {
        let replication = &self.context.gateway.replication;
        Box::pin(replication.read_index(ANSWER_TIME)).await.map_err(|error| {
            let (code, retry_ms) = refusal::read_error(error);
            let text = format!("nothing was changed: {error}");
            Problem { retry_ms: Some(retry_ms), ..Problem::new(code, text) }
        })?;
        Ok(())
    }

    /// Has a command carried out. `room` is that of its value, if it has one.
    ///
    /// # Errors
    /// [`Problem`]: it was refused, or its outcome is not known.
    pub(crate) async fn command(
        &self,
        command: &ClientCommand,
        room: Option<ValueRoom>,
    ) -> Result<CommandAnswer, Problem> {
        let asked = |answer| {
            Asked::Change(Order::from(command.clone()).with_key(self.key), room.clone(), answer)
        };
        self.ask(asked).await.map(|(answer, _)| answer)
    }

    /// Reads topics.
    ///
    /// # Errors
    /// [`Problem`]: the read was refused, or not answered in time.
    pub(crate) async fn fetch(&self, fetch: &Fetch) -> Result<Page, Problem> {
        self.read(|| Query::Fetch(fetch.clone())).await
    }

    /// Reads events of a time series.
    ///
    /// # Errors
    /// As [`Self::fetch`].
    pub(crate) async fn time_series(
        &self,
        read: &TimeSeriesRead,
    ) -> Result<TimeSeriesPage, Problem> {
        let page = self.read(|| Query::TimeSeries(read.clone())).await?;
        page.series.ok_or_else(|| Problem::of(ErrorCode::Internal))
    }

    async fn read(&self, query: impl Fn() -> Query) -> Result<Page, Problem> {
        let (level, at_least) = self.freshness;
        let read = || Read { level, at_least, deadline_ms: None, query: query() };
        let asked = |answer| Asked::Fetch(Box::new(read()), answer);
        self.ask(asked).await.map(|(answer, _)| answer)
    }

    /// Has a change carried out after those that were submitted before. Waits while too many are.
    ///
    /// All go to one session until it ends, though a newer one may serve other requests by now: two would not keep the
    /// order.
    ///
    /// # Errors
    /// As [`open`](Self::open), if the session has ended since.
    pub(crate) async fn submit(&mut self, order: Order) -> Result<Submitted, Problem> {
        let (answer, received) = oneshot::channel();
        let room = self.room_of(&order).await;
        let mut asked = Asked::Change(order, room, answer);
        for _ in 0..ATTEMPTS_MAX {
            match self.caller.requests.send(asked).await {
                Ok(()) => return Ok(Submitted { answer: received, first: None }),
                Err(SendError(unsent)) => asked = unsent,
            }
            self.open().await?;
        }
        Err(not_sent())
    }

    /// Waits for room for the value of a change, if it has one.
    async fn room_of(&self, order: &Order) -> Option<ValueRoom> {
        let bytes = order.value_bytes()?;
        self.account()?.room(bytes).await
    }

    /// Gives the answer, and the session that it came from.
    async fn ask<T>(
        &self,
        asked: impl Fn(Answer<T>) -> Asked,
    ) -> Result<(T, PooledSession), Problem> {
        let Self { context, client, credentials, tag, .. } = self;
        for _ in 0..ATTEMPTS_MAX {
            let caller = context.pool.find(context, client, credentials, *tag)?;
            let (answer, received) = oneshot::channel();
            match caller.requests.try_send(asked(answer)) {
                Ok(()) => {}
                Err(TrySendError::Closed(_)) => continue,
                Err(TrySendError::Full(_)) => {
                    return Err(Problem::by_limit(
                        ErrorCode::TooManyRequests,
                        Limit::WaitingHttpRequests,
                    ));
                }
            }
            match outcome(received).await {
                Ok(answer) => return Ok((answer, caller)),
                Err(Failure::Refused(problem)) => return Err(problem),
                Err(Failure::NotSent) => {}
            }
        }
        Err(not_sent())
    }
}

impl Submitted {
    /// The same, but refused for the reason of a change before it, if that is refused.
    pub(crate) fn after(self, first: Option<Self>) -> Self {
        Self { first: first.map(|first| first.answer), ..self }
    }

    /// Waits for the outcome.
    ///
    /// # Errors
    /// As [`Requester::command`].
    pub(crate) async fn answer(self) -> Result<CommandAnswer, Problem> {
        let reason = |failure| match failure {
            Failure::Refused(problem) => problem,
            Failure::NotSent => not_sent(),
        };
        if let Some(first) = self.first {
            outcome(first).await.map_err(reason)?;
        }
        outcome(self.answer).await.map_err(reason)
    }
}

/// A number that rises with each version of the rules, and with each logout from the console.
fn version_of_rules(context: &WebContext) -> u64 {
    let view = context.gateway.replication.shared_view();
    view.configuration().security().version() + view.configuration().logins().last_logout()
}

/// Waits for a place or for room among what the principal has under way, as long as for an answer.
///
/// # Errors
/// [`Problem`]: too many of its values wait.
pub(crate) async fn in_turn<T>(
    limit: Limit,
    waiting: impl Future<Output = T>,
) -> Result<T, Problem> {
    tokio::time::timeout(ANSWER_TIME, waiting).await.map_err(|_| {
        quorate_runtime::telemetry::metrics::limit_exceeded(limit);
        let text = format!(
            "nothing was changed: too many values from this principal are waiting; {}",
            limit.exceeded()
        );
        Problem::new(ErrorCode::Overloaded, text)
    })
}

async fn outcome<T>(received: oneshot::Receiver<Result<T, Failure>>) -> Result<T, Failure> {
    match tokio::time::timeout(ANSWER_TIME, received).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) | Err(_) => Err(outcome_unknown()),
    }
}

fn not_sent() -> Problem {
    Problem::new(ErrorCode::NotReady, "nothing was changed: the session of the request has ended")
}
