//! Counts the parallel requests of an HTTP/2 connection until their responses have been sent.
//!
//! A route that serves topics charges its principal before it acts. All other responses are small or static, and are charged to
//! the client's address. If somebody else at that address has used its share, a client that reads its responses gets them in turn.
//! Only a response without a body cannot be left unread, so that is the last resort.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::ClientConnection;
use crate::problem::Problem;
use quorate_domain::limits::ClientClass;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::context::memory_claim::MemoryClaim;
use quorate_protocol::ErrorCode;
use quorate_runtime::memory::Holder;

/// A request with its task, and the pieces of its response that wait in the connection.
const REQUEST_BYTES: usize = 64 * 1024;
const SMALL_RESPONSE_BYTES: usize = 8 * 1024;
/// The small responses that are part of the cost of a connection, so that a refused client learns the reason.
pub(super) const FREE_RESPONSES: usize = 4;
/// How long a further response waits for one of these places. It is not counted meanwhile, so the time has to be short.
const TURN_TIMEOUT: Duration = Duration::from_millis(250);

/// Handlers find it among the extensions of a request over HTTP/2.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    /// The most of the request's body that can arrive unread.
    window_bytes: usize,
    free: OnceLock<OwnedSemaphorePermit>,
    claim: OnceLock<MemoryClaim>,
}

struct Counted<T> {
    content: T,
    memory: Arc<RequestMemory>,
}

impl RequestMemory {
    pub(crate) fn new(connection: &ClientConnection, window_bytes: usize) -> Arc<Self> {
        let free = Arc::clone(&connection.free_request).try_acquire_owned();
        Arc::new(Self {
            window_bytes,
            free: free.map(OnceLock::from).unwrap_or_default(),
            claim: OnceLock::new(),
        })
    }

    /// Counts the request by an empty claim of its principal.
    pub(crate) fn charge(&self, claim: MemoryClaim) -> Result<(), Problem> {
        self.cover(claim, REQUEST_BYTES + self.window_bytes)
    }

    fn is_covered(&self) -> bool {
        self.free.get().is_some() || self.claim.get().is_some()
    }

    fn cover(&self, mut claim: MemoryClaim, bytes: usize) -> Result<(), Problem> {
        if !self.is_covered() {
            claim
                .resize(bytes)
                .map_err(|exceeded| Problem::new(ErrorCode::TooManyRequests, exceeded))?;
            self.claim.get_or_init(|| claim);
        }
        Ok(())
    }

    /// Keeps the request counted for as long as any part of its response exists.
    pub(crate) async fn attach(
        self: Arc<Self>,
        response: Response,
        connection: &ClientConnection,
        gateway: &Arc<GatewayContext>,
        client: IpAddr,
    ) -> Response {
        if response.body().is_end_stream() {
            return response;
        }
        if !self.is_covered() {
            // No principal has a name that begins with a zero byte.
            let holder =
                Holder { class: ClientClass::EndUser, principal: format!("\0{client}").into() };
            let free = || Arc::clone(&connection.free_responses);
            if let Ok(permit) = free().try_acquire_owned() {
                self.free.get_or_init(|| permit);
            } else if let Err(problem) =
                self.cover(MemoryClaim::new(gateway, holder), SMALL_RESPONSE_BYTES)
            {
                let Ok(Ok(permit)) = timeout(TURN_TIMEOUT, free().acquire_owned()).await else {
                    let mut refusal = if response.status().is_success() {
                        problem.into_response()
                    } else {
                        response
                    };
                    refusal.headers_mut().remove(header::CONTENT_LENGTH);
                    return refusal.map(|_| Body::empty());
                };
                self.free.get_or_init(|| permit);
            }
        }
        response.map(|content| Body::new(Counted { content, memory: self }))
    }
}

impl HttpBody for Counted<Body> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let polled = Pin::new(&mut self.content).poll_frame(context);
        let counted =
            |content| Bytes::from_owner(Counted { content, memory: Arc::clone(&self.memory) });
        polled.map_ok(|frame| frame.map_data(counted))
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}

impl AsRef<[u8]> for Counted<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}
