//! Counts the parallel requests of an HTTP/2 connection, each of which can hold a receive window and a small response.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{Method, header};
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use crate::client_stream::ClientConnection;
use crate::listener::UNREAD_BYTES_MAX;
use crate::problem::Problem;
use quorate_gateway::context::memory_claim::MemoryClaim;
use quorate_protocol::ErrorCode;
use quorate_runtime::memory::LARGE_BYTES;

/// The task and the head of a request.
const BASE_BYTES: usize = 8 * 1024;

#[derive(Debug)]
pub(super) struct RequestMemory {
    _free: Option<OwnedSemaphorePermit>,
    _claim: MemoryClaim,
}

struct Response {
    body: Bytes,
    _memory: Arc<RequestMemory>,
}

impl RequestMemory {
    pub(super) fn take(
        connection: &ClientConnection,
        head: &Parts,
        mut claim: MemoryClaim,
    ) -> Result<Self, Problem> {
        let free = Arc::clone(&connection.free_request).try_acquire_owned().ok();
        if free.is_none() {
            let length = head
                .headers
                .get(header::CONTENT_LENGTH)
                .and_then(|it| it.to_str().ok()?.parse().ok());
            let length = length.unwrap_or(if head.method == Method::GET { 0 } else { usize::MAX });
            let bytes = BASE_BYTES + LARGE_BYTES + length.min(UNREAD_BYTES_MAX as usize);
            claim
                .resize(bytes)
                .map_err(|exceeded| Problem::new(ErrorCode::TooManyRequests, exceeded))?;
        }
        Ok(Self { _free: free, _claim: claim })
    }

    /// Keeps the request counted until the connection has sent this body.
    pub(super) fn attach(self: &Arc<Self>, body: Bytes) -> Bytes {
        Bytes::from_owner(Response { body, _memory: Arc::clone(self) })
    }
}

impl AsRef<[u8]> for Response {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
