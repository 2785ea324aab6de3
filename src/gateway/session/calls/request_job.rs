//! The task that carries one request of a session to another client, and the answer back.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::requests;
use crate::context::GatewayContext;
use crate::session::request::reads::freshness::{Freshness, begin_by};
use crate::session::request::reads::reply::{
    HeldPermits, ReadDone, hold_if_large, reply_at, reply_refusing, send_reply,
};
use quorate_domain::id::SessionId;
use quorate_protocol::read::requests::SendRequest;
use quorate_protocol::read::{Answer, ReadReply};

/// A request to another client that is to be sent in a separate task.
#[derive(Debug)]
pub struct RequestJob {
    pub(crate) context: Arc<GatewayContext>,
    pub(crate) sender: SessionId,
    /// The sender's network, for the limits of large requests and answers.
    pub(crate) network: Option<IpAddr>,
    pub(crate) correlation: u64,
    pub(crate) asked: SendRequest,
    pub(crate) freshness: Freshness,
    /// One of the session's permits for unanswered requests.
    pub(crate) permit: OwnedSemaphorePermit,
    pub(crate) done: mpsc::Sender<Box<ReadDone>>,
}

impl RequestJob {
    /// Sends the request; the reply comes to the session as an event.
    pub async fn run(self: Box<Self>) {
        let mut reply = tokio::select! {
            reply = self.exchange() => {
                reply.unwrap_or_else(|refusal| reply_refusing(&self.context, refusal))
            }
            // A request is abandoned with its session: its handler would work in vain.
            () = self.done.closed() => return,
        };
        // A request that was answered must not be sent again, so a refusal names no time for a retry.
        let node_permit = hold_if_large(&self.context, self.network, &mut reply.answer, None);
        let permits = HeldPermits::new(Arc::new(self.permit), None, node_permit);
        send_reply(&self.done, self.correlation, reply, permits);
    }

    async fn exchange(&self) -> Result<ReadReply, Answer> {
        let context = &self.context;
        let deadline = context.clock.now() + self.freshness.patience;
        // The state is released before the wait for the answer: it would keep all that changes meanwhile in memory.
        let entry = {
            let view = begin_by(deadline, self.freshness.view(context)).await?;
            requests::check(&context.credentials.rights, &view, self.sender, &self.asked)?;
            view.applied()
        };
        let answer =
            requests::send(context, self.sender, self.network, &self.asked, deadline).await?;
        Ok(reply_at(context, entry, answer))
    }
}
