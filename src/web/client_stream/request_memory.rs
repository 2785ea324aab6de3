//! Counts the parallel requests of an HTTP/2 connection until their responses have been sent.
//!
//! A request counts for the client's address from its arrival. A route that serves topics charges its principal instead, before it
//! acts. If somebody else at that address has used its share, the requests of a connection take turns at a few places. Only a
//! response without a body cannot be left unread, so that is the last resort.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::ClientConnection;
use crate::problem::Problem;
use quorate_domain::limits::{ClientClass, Exceeded};
use quorate_gateway::context::GatewayContext;
use quorate_gateway::context::memory_claim::MemoryClaim;
use quorate_protocol::ErrorCode;
use quorate_runtime::memory::Holder;

/// A request with its task, and the pieces of its response that wait in the connection.
const REQUEST_BYTES: usize = 64 * 1024;
/// A request that waits for its login, without its head and its body.
const UNCHARGED_BYTES: usize = 24 * 1024;
/// A request whose handler has not begun, without its head.
const UNSTARTED_BYTES: usize = 2 * 1024;
const SMALL_RESPONSE_BYTES: usize = 8 * 1024;
/// The requests without a principal that are part of the cost of a connection, so that a refused client learns the reason.
pub(super) const PLACES: usize = 4;
/// The memory of the requests that wait for one of these places. It is enough for all files of the console.
pub(super) const LINE_BYTES: usize = 96 * 1024;
/// The same limit for all connections together.
pub(crate) const ALL_LINES_BYTES: usize = 2 * 1024 * 1024;
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// Handlers find it among the extensions of a request over HTTP/2.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    /// The most of the request's body that can arrive unread.
    window_bytes: usize,
    cover: Mutex<Cover>,
}

/// What a request counts for.
#[derive(Debug)]
enum Cover {
    Connection { _only_request: OwnedSemaphorePermit },
    Principal { _claim: MemoryClaim },
    Address(MemoryClaim),
    Place { _place: OwnedSemaphorePermit },
    Line { _bytes: (OwnedSemaphorePermit, OwnedSemaphorePermit), exceeded: Exceeded },
}

struct Counted<T> {
    content: T,
    memory: Arc<RequestMemory>,
}

impl RequestMemory {
    /// Counts a request that has just arrived.
    pub(crate) fn admit(
        connection: &ClientConnection,
        all_lines: &Arc<Semaphore>,
        gateway: &Arc<GatewayContext>,
        client: IpAddr,
        head_bytes: usize,
        window_bytes: usize,
    ) -> Result<Arc<Self>, Exceeded> {
        let take = |semaphore, count: usize| {
            Semaphore::try_acquire_many_owned(Arc::clone(semaphore), count as u32).ok()
        };
        let of_address = || {
            let mut claim = MemoryClaim::new(gateway, address_holder(client));
            claim.resize(UNCHARGED_BYTES + head_bytes + window_bytes).map(|()| claim)
        };
        let cover = if let Some(permit) = take(&connection.free_request, 1) {
            Cover::Connection { _only_request: permit }
        } else if let Some(permit) = take(&connection.request_places, 1) {
            Cover::Place { _place: permit }
        } else {
            of_address().map(Cover::Address).or_else(|exceeded| {
                let [own, common] = [&connection.request_line, all_lines]
                    .map(|line| take(line, UNSTARTED_BYTES + head_bytes));
                own.zip(common).map(|bytes| Cover::Line { _bytes: bytes, exceeded }).ok_or(exceeded)
            })?
        };
        Ok(Arc::new(Self { window_bytes, cover: Mutex::new(cover) }))
    }

    /// Waits until the request may begin.
    pub(crate) async fn await_turn(&self, connection: &ClientConnection) -> Result<(), Exceeded> {
        let Cover::Line { exceeded, .. } = *self.cover() else { return Ok(()) };
        let place = timeout(TURN_TIMEOUT, Arc::clone(&connection.request_places).acquire_owned());
        let place = place.await.ok().and_then(Result::ok).ok_or(exceeded)?;
        *self.cover() = Cover::Place { _place: place };
        Ok(())
    }

    /// Counts the request by an empty claim of its principal. The requests of a principal with little room take turns.
    pub(crate) async fn charge(&self, mut claim: MemoryClaim) -> Result<(), Problem> {
        if !matches!(*self.cover(), Cover::Connection { .. } | Cover::Principal { .. }) {
            claim
                .resize_soon(REQUEST_BYTES + self.window_bytes)
                .await
                .map_err(|exceeded| Problem::new(ErrorCode::TooManyRequests, exceeded))?;
            *self.cover() = Cover::Principal { _claim: claim };
        }
        Ok(())
    }

    /// Keeps the request counted for as long as any part of its response exists.
    pub(crate) fn attach(self: Arc<Self>, response: Response) -> Response {
        if response.body().is_end_stream() {
            return response;
        }
        if let Cover::Address(claim) = &mut *self.cover() {
            let _cannot_fail = claim.resize(SMALL_RESPONSE_BYTES);
        }
        response.map(|content| Body::new(Counted { content, memory: self }))
    }

    fn cover(&self) -> MutexGuard<'_, Cover> {
        self.cover.lock()
    }
}

/// No principal has a name that begins with a zero byte.
fn address_holder(client: IpAddr) -> Holder {
    Holder { class: ClientClass::EndUser, principal: format!("\0{client}").into() }
}

/// The response to a request for which there is no room.
pub(crate) fn refusal(exceeded: Exceeded) -> Response {
    let mut refusal = Problem::new(ErrorCode::TooManyRequests, exceeded).into_response();
    refusal.headers_mut().remove(header::CONTENT_LENGTH);
    refusal.map(|_| Body::empty())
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
