//! Carries one request of a session to another client, and the answer back.

use std::sync::Arc;

use bytes::Bytes;

use super::requests;
use crate::context::GatewayContext;
use crate::permits::ReadPermit;
use crate::session::request::reads::freshness::{Freshness, begin_by};
use crate::session::request::reads::refused;
use crate::session::request::reads::reply::{reply_at, reply_refusing};
use quorate_domain::id::SessionId;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::requests::SendRequest;
use quorate_protocol::read::{Answer, ReadReply};
use quorate_runtime::memory::{BufferAccount, LARGE_BYTES, Share};
use quorate_runtime::telemetry::metrics;

/// A request to another client that the session's inbox is to send.
#[derive(Debug)]
pub struct RequestJob {
    pub(crate) context: Arc<GatewayContext>,
    pub(crate) sender: SessionId,
    pub(crate) buffers: BufferAccount,
    pub(crate) correlation: u64,
    pub(crate) asked: SendRequest,
    pub(crate) freshness: Freshness,
    /// One of the session's permits for unanswered requests.
    pub(crate) permit: ReadPermit,
}

/// The reply to a request, and the permits that it holds until the connection takes it.
#[derive(Debug)]
pub struct RequestDone {
    pub(crate) correlation: u64,
    pub(crate) reply: ReadReply,
    _unanswered: ReadPermit,
    /// The node's permit for a large answer.
    _large: Option<Share>,
}

impl RequestDone {
    /// The size of the reply, roughly.
    pub(crate) fn bytes(&self) -> usize {
        match &self.reply.answer {
            Answer::Response(value) => value.bytes.as_ref().map_or(0, Bytes::len),
            Answer::Refused { text, .. } => text.len(),
            _ => 0,
        }
    }
}

impl RequestJob {
    /// Sends the request, and waits for its reply.
    pub(crate) async fn run(self: Box<Self>) -> RequestDone {
        let reply = self.exchange().await;
        let mut reply = reply.unwrap_or_else(|refusal| reply_refusing(&self.context, refusal));
        let large = self.hold(&mut reply.answer).unwrap_or_else(|refusal| {
            reply.answer = refusal;
            None
        });
        if let Answer::Refused { code, .. } = &reply.answer {
            metrics::request_refused(*code);
        }
        RequestDone {
            correlation: self.correlation,
            reply,
            _unanswered: self.permit,
            _large: large,
        }
    }

    /// Counts a large answer. It may use twice the room of a new request, because its handler has already done the work. For the
    /// same reason, a refusal names no time for a retry.
    fn hold(&self, answer: &mut Answer) -> Result<Option<Share>, Answer> {
        let Answer::Response(value) = answer else { return Ok(None) };
        let Some(bytes) = value.bytes.as_mut().filter(|it| it.len() > LARGE_BYTES) else {
            return Ok(None);
        };
        let capacity = self.context.buffers.capacity();
        let share =
            self.context.permits.take_request(&self.buffers.holder(), bytes.len(), capacity);
        let share =
            share.map_err(|it| refused(ErrorCode::TooManyRequests, &it.to_string(), None))?;
        // A sender that does not read loses its connection, as with any other large output.
        *bytes = self.buffers.share(std::mem::take(bytes));
        Ok(Some(share))
    }

    async fn exchange(&self) -> Result<ReadReply, Answer> {
        let context = &self.context;
        let deadline = context.clock.now() + self.freshness.patience;
        if !self.freshness.is_reached(context) {
            // Boxed, so that the future of every other request stays small.
            Box::pin(begin_by(deadline, self.freshness.view(context))).await?;
        }
        // The state is released before the wait for the answer: it would keep all that changes meanwhile in memory.
        let entry = {
            let view = context.replication.shared_view();
            requests::check(&context.credentials.rights, &view, self.sender, &self.asked)?;
            view.applied()
        };
        let answer = requests::send(context, self.sender, &self.asked, deadline).await?;
        Ok(reply_at(context, entry, answer))
    }
}
