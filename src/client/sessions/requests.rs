//! Requests to other clients: to the handler of a path, to a session, to all that a filter selects.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;

use crate::error::RequestError;
use crate::outbox::read_refusal;
use crate::reading::pick;
use crate::value::{Value, arguments};
use crate::{Client, ReadLevel as Level};
use quorate_model::id::SessionId;
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::specification::TopicType;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::requests::{RecipientsQuery, SendRequest};
use quorate_protocol::read::{Answer, Query, Read};
use quorate_protocol::topic::WireValue;
use quorate_runtime::clock::milliseconds;

/// The longest deadline that a node accepts.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// The node's deadline is this much earlier than the client's, so that the node's reason arrives in
/// time. At most a tenth of the time limit is spent on that.
const REASON_TIME: Duration = Duration::from_millis(100);
/// Limit of unanswered requests when one request is sent to many sessions.
const SENT_TOGETHER: usize = 32;

/// Options for sending a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestOptions {
    /// The timeout of the request, at most 5 minutes. `None` means the client's
    /// [timeout](crate::ClientConfig::timeout()).
    pub timeout: Option<Duration>,
    /// Whether requests are distributed round-robin among all sessions that handle the path. Otherwise, all requests
    /// from this session go to the same handler for as long as that handler is connected.
    pub spread: bool,
    /// The type that the reply must have. A reply of another type fails with `IncompatibleType` (608). `None` accepts
    /// all types.
    pub response_type: Option<TopicType>,
}

/// The reply to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub(crate) path: TopicPath,
    value_type: Option<TopicType>,
    bytes: Option<Bytes>,
}

/// The replies from several sessions, in the order in which they arrive.
pub struct Responses {
    selected: usize,
    answers: BoxStream<'static, (SessionId, Result<Response, RequestError>)>,
}

impl Response {
    /// Returns the value of the reply, or `None` if this version of the library does not know its type.
    #[must_use]
    pub fn as_value(&self) -> Option<Value<'_>> {
        Value::of_type(self.value_type?, self.bytes.as_deref())
    }
}

impl Responses {
    /// Returns the number of sessions in the whole cluster that matched the filter. Each session yields one reply or
    /// one error.
    #[must_use]
    pub fn selected(&self) -> usize {
        self.selected
    }

    /// Waits for the next session's reply or error. Returns `None` after the last one.
    pub async fn next(&mut self) -> Option<(SessionId, Result<Response, RequestError>)> {
        self.answers.next().await
    }
}

impl fmt::Debug for Responses {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Responses").field("selected", &self.selected).finish_non_exhaustive()
    }
}

impl Client {
    /// Sends a request to the client that handles a path, on any node, and waits for the reply. A request is
    /// delivered at most once.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let answer = client.request("echo", "hello").await?;
    /// println!("{:?}", answer.as_value());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `NoHandler` (602) if there is no handler,
    /// `RequestLost` (603) if a connection was lost on the way, `RequestTimeout` (604) if no reply arrived in time, or
    /// `RequestRejected` (605) if the handler rejected the request.
    pub async fn request(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
    ) -> Result<Response, RequestError> {
        self.request_with(path, value, RequestOptions::default()).await
    }

    /// Sends a request like [`request`](Self::request), with options.
    ///
    /// # Errors
    /// Fails for the same reasons as [`request`](Self::request).
    pub async fn request_with(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
        options: RequestOptions,
    ) -> Result<Response, RequestError> {
        let path = arguments::path(path)?;
        self.send_request(path, None, value.into(), options).await
    }

    /// Sends a request to one session and waits for the reply. That session's client receives the request through
    /// [`session_requests`](Self::session_requests). Requires the permission `SEND_TO_SESSION`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`request`](Self::request). In addition, the error code is `NoSuchSession` (201)
    /// if the session does not exist, `NoRequestStream` (606) if it does not accept requests at this path, or
    /// `NotConnected` (609) if its client is not connected.
    pub async fn request_session(
        &self,
        session: SessionId,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
        options: RequestOptions,
    ) -> Result<Response, RequestError> {
        let path = arguments::path(path)?;
        self.send_request(path, Some(session), value.into(), options).await
    }

    /// Sends a request to all connected sessions that match a session filter, 32 at a time. The timeout applies to each
    /// session separately. Requires the permission `SEND_TO_SESSION`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `InvalidFilter` (214) if the filter is
    /// invalid.
    pub async fn request_sessions(
        &self,
        filter: &str,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
        options: RequestOptions,
    ) -> Result<Responses, RequestError> {
        let (path, value) = (arguments::path(path)?, value.into().to_wire());
        let query = RecipientsQuery { path: path.to_string(), filter: filter.to_owned() };
        let pick = pick!(Answer::Recipients(found) => found);
        let found = self.ask(Query::Recipients(query), Level::Local, pick).await?;
        let (selected, client) = (found.sessions.len(), self.clone());
        let answers = futures::stream::iter(found.sessions).map(move |session| {
            let (client, path, value) = (client.clone(), path.clone(), value.clone());
            let options = RequestOptions { spread: false, ..options };
            async move { (session, client.exchange(path, Some(session), value, options).await) }
        });
        Ok(Responses { selected, answers: answers.buffer_unordered(SENT_TOGETHER).boxed() })
    }

    async fn send_request(
        &self,
        path: TopicPath,
        session: Option<SessionId>,
        value: Value<'_>,
        options: RequestOptions,
    ) -> Result<Response, RequestError> {
        self.admit_value(&value)?;
        self.exchange(path, session, value.to_wire(), options).await
    }

    /// Sends a request, and repeats it only if a node reports that no handler has received it.
    async fn exchange(
        &self,
        path: TopicPath,
        session: Option<SessionId>,
        value: WireValue,
        options: RequestOptions,
    ) -> Result<Response, RequestError> {
        let default = self.shared().config.patience.request.min(TIMEOUT_MAX);
        let mut now = self.shared().clock.now();
        let deadline = now + options.timeout.unwrap_or(default);
        // The node's last transient refusal, which proves that no handler has received the request.
        let mut refused = None;
        let sending = async {
            loop {
                refused = None;
                let shared = self.shared();
                let place = match shared.requests.try_acquire() {
                    Ok(place) => place,
                    Err(_) => {
                        let place = shared.requests.acquire().await.map_err(|_| shared.over())?;
                        now = shared.clock.now();
                        place
                    }
                };
                let left = deadline.saturating_duration_since(now);
                let for_node = left - REASON_TIME.min(left / 10);
                let read = Read {
                    level: Level::Local,
                    at_least: Some(self.seen()),
                    deadline_ms: u32::try_from(milliseconds(for_node)).ok(),
                    query: Query::Request(SendRequest {
                        path: path.as_str().to_owned(),
                        value: value.clone(),
                        session,
                        spread: options.spread,
                    }),
                };
                let reply = self.read_in_place(read, now).await?;
                drop(place);
                let Some((error, retry)) = read_refusal(&reply.answer) else { return Ok(reply) };
                let Some(retry) = retry else { return Err(error) };
                refused = Some(error);
                tokio::time::sleep(retry).await;
                now = shared.clock.now();
            }
        };
        let reply = match tokio::time::timeout_at(deadline, sending).await {
            Ok(reply) => reply?,
            Err(_) => {
                let late = || RequestError::refused(ErrorCode::RequestTimeout);
                return Err(refused.unwrap_or_else(late));
            }
        };
        let Answer::Response(value) = reply.answer else { return Err(RequestError::Mismatched) };
        let value_type = TopicType::from_code(value.value_type);
        match options.response_type {
            Some(wanted) if value_type != Some(wanted) => {
                let given = value_type.map_or("unknown", TopicType::name);
                let text = format!("the answer is of type {given}, not {wanted}").into();
                Err(RequestError::Refused { code: ErrorCode::IncompatibleType, text })
            }
            _ => Ok(Response { path, value_type, bytes: value.bytes }),
        }
    }
}
