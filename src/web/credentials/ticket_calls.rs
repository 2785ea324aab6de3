//! Uses a ticket at any node. The node that has issued it decides, so that it is valid once in the whole cluster without
//! an entry in the log. A call carries the ticket's hash and its encrypted content, never the ticket itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use ring::digest::{self, SHA256};

use crate::WebContext;
use crate::credentials::tickets::{Content, Name, Ticket, Tickets, Use, Used};
use quorate_domain::id::NodeId;
use quorate_gateway::session::refusal::OpenRefused;
use quorate_protocol::ErrorCode;
use quorate_replication::{CallPurpose, Replication};

/// How long a node waits for the issuer of a ticket.
const ISSUER_TIME: Duration = Duration::from_secs(2);
/// How often an open event stream prolongs its ticket.
const PROLONG_INTERVAL: Duration = Duration::from_secs(15);

/// A ticket that a session or an event stream has redeemed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Redeemed {
    issuer: NodeId,
    name: Name,
    /// Of the stream, among those that have used the ticket.
    number: u64,
}

/// A call to the issuer, which answers with [`Used`].
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
struct TicketCall {
    #[cbor(n(0), with = "minicbor::bytes")]
    name: Name,
    #[n(1)]
    asked: Use,
}

/// Lets the other members use the tickets of this node.
pub(crate) fn serve_members(replication: &Replication, tickets: Arc<Tickets>) {
    replication.calls().handle(CallPurpose::Ticket, move |question: Bytes| {
        std::future::ready(answer(&tickets, &question))
    });
}

pub(super) fn answer(tickets: &Tickets, question: &[u8]) -> Option<Bytes> {
    let TicketCall { name, asked } = minicbor::decode(question).ok()?;
    minicbor::to_vec(tickets.apply(&name, asked)).ok().map(Bytes::from)
}

/// Redeems a ticket for a session, or for an event stream of this selector.
///
/// # Errors
/// [`OpenRefused`], which is transient if the issuer does not answer.
pub(crate) async fn redeem(
    web: &WebContext,
    text: &str,
    selector: Option<&str>,
) -> Result<(Content, Redeemed), OpenRefused> {
    let invalid = || {
        let text = "the ticket is not valid: a ticket works only once, and for a short time; request a new one";
        OpenRefused::bad_credentials(text)
    };
    let ticket = Ticket::read(text).ok_or_else(invalid)?;
    let asked = match selector {
        Some(selector) => {
            let hash = digest::digest(&SHA256, selector.as_bytes());
            Use::Stream(hash.as_ref().try_into().map_err(|_| invalid())?)
        }
        None => Use::Session,
    };
    let (issuer, name) = (ticket.issuer(), ticket.name());
    let used = ask(web, issuer, name, asked).await.ok_or_else(|| {
        let text =
            "the node that issued the ticket does not answer; retry, or request a new ticket";
        OpenRefused::new(ErrorCode::NotReady, text)
    })?;
    let Used::Redeemed { sealed, number } = used else { return Err(invalid()) };
    Ok((ticket.open(sealed).ok_or_else(invalid)?, Redeemed { issuer, name, number }))
}

impl Redeemed {
    /// Ends the use for a session. The ticket is valid again if the session was refused for a reason that passes.
    pub(crate) async fn settle(self, web: &WebContext, refusal: Option<ErrorCode>) {
        if refusal.is_some_and(ErrorCode::is_transient) {
            ask(web, self.issuer, self.name, Use::Restore).await;
        } else if self.issuer == web.gateway.replication.member().id {
            // Another issuer forgets it when its time is over, which saves a call.
            self.discard(web).await;
        }
    }

    /// Makes the ticket invalid, also for its event stream.
    pub(crate) async fn discard(self, web: &WebContext) {
        ask(web, self.issuer, self.name, Use::Discard).await;
    }

    /// Keeps the ticket of an open event stream valid. Completes when a newer stream uses it. The stream outlives an issuer
    /// that fails.
    pub(crate) async fn prolong(self, web: &WebContext) {
        loop {
            tokio::time::sleep(PROLONG_INTERVAL).await;
            let asked = ask(web, self.issuer, self.name, Use::Prolong(self.number));
            if Box::pin(asked).await == Some(Used::Superseded) {
                return;
            }
        }
    }
}

/// `None` if the issuer does not answer.
async fn ask(web: &WebContext, issuer: NodeId, name: Name, asked: Use) -> Option<Used> {
    let replication = &web.gateway.replication;
    if issuer == replication.member().id {
        return Some(web.tickets.apply(&name, asked));
    }
    if replication.view().configuration().members().get(issuer).is_none() {
        return Some(Used::Invalid);
    }
    let question = minicbor::to_vec(TicketCall { name, asked }).ok()?;
    let (calls, [share, ..]) = (replication.calls(), name);
    let call = async {
        let _place = calls.place(issuer, CallPurpose::Ticket, share.into()).await?;
        calls.call(issuer, CallPurpose::Ticket, &question, ISSUER_TIME).await.ok()
    };
    let answer = tokio::time::timeout(ISSUER_TIME, Box::pin(call)).await.ok()??;
    minicbor::decode(&answer).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn a_call_keeps_its_bytes_and_no_cut_is_answered() {
        let tickets = Tickets::new(NodeId(1), Clock::system());
        let call = minicbor::to_vec(TicketCall { name: [7; 32], asked: Use::Prolong(5) }).unwrap();
        assert_eq!(call, [&b"\xa2\0\x58\x20"[..], &[7; 32], b"\x01\x82\x03\x81\x05"].concat());
        let used: Used = minicbor::decode(&answer(&tickets, &call).unwrap()).unwrap();
        assert_eq!(used, Used::Invalid);
        for cut in 0..call.len() {
            assert_eq!(answer(&tickets, &call[..cut]), None, "cut at {cut}");
        }
    }
}
