//! The exchanges of a client with other clients: the requests that it sends, and the calls that it answers.

use std::sync::Arc;

use super::{RequestJob, Response, Session};
use crate::session::calls::deliver::is_permitted;
use crate::session::calls::requests;
use crate::session::request::reads::freshness::Freshness;
use quorate_protocol::read::requests::{CallAnswer, SendRequest};

impl Session {
    /// Has the front start the task for a request to another client.
    pub(super) fn send_request(
        &self,
        correlation: u64,
        asked: SendRequest,
        freshness: Freshness,
        out: &mut Vec<Response>,
    ) {
        // The exchange would not survive a move.
        self.context.registry.pin(self.session);
        let Ok(permit) = Arc::clone(&self.reads.requests).try_acquire_owned() else {
            return self.refuse_over_limit(correlation, out);
        };
        out.push(Response::Request(Box::new(RequestJob {
            context: Arc::clone(&self.context),
            sender: self.session,
            network: self.client.network,
            correlation,
            asked,
            freshness,
            permit,
            done: self.reads.done.clone(),
        })));
    }

    /// Passes on the next call. It may have waited, and is withheld if a right to it was revoked meanwhile: the sender's
    /// node decides again.
    pub(super) fn take_call(&self, out: &mut Vec<Response>) {
        let Some((call, asked)) = self.context.registry.next_call(self.session) else { return };
        let view = self.context.replication.view();
        match is_permitted(&self.context.credentials.rights, &view, self.session, &asked) {
            true => out.push(Response::Call { call, asked: Box::new(asked) }),
            false => self.context.registry.withhold(self.session, call),
        }
    }

    /// Passes the client's answer to the task that waits for it.
    pub(super) fn take_call_answer(&self, call: u64, answer: CallAnswer) {
        self.context.registry.answered(self.session, call, requests::checked(answer));
    }
}
