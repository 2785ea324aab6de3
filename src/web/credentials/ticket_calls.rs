//! Uses a ticket at any node. The nodes that hold it decide, so that it is valid once in the whole cluster without
//! an entry in the log. A call carries the ticket's hash and its encrypted content, never the ticket itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use ring::digest::{self, SHA256};

use crate::WebContext;
use crate::credentials::ticket_quorum;
use crate::credentials::tickets::{Content, Holders, Name, Ticket, TicketCopy, Tickets, Use, Used};
use quorate_domain::id::NodeId;
use quorate_gateway::session::refusal::OpenRefused;
use quorate_protocol::ErrorCode;
use quorate_replication::{CallPurpose, Replication};

/// How long a node waits for a holder of a ticket.
const HOLDER_TIME: Duration = Duration::from_secs(2);
/// How often an open event stream prolongs its ticket.
const PROLONG_INTERVAL: Duration = Duration::from_secs(15);

/// A ticket that a session or an event stream has redeemed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Redeemed {
    holders: Holders,
    name: Name,
    /// Of the stream, among those that have used the ticket.
    number: u64,
}

/// A call to a holder, which answers with [`Used`].
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(super) struct TicketCall {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) name: Name,
    #[n(1)]
    pub(super) asked: Use,
    /// A new ticket, which is stored first.
    #[n(2)]
    pub(super) copy: Option<TicketCopy>,
}

/// Lets the other members use the tickets of this node.
pub(crate) fn serve_members(replication: &Replication, tickets: Arc<Tickets>) {
    replication.calls().handle(CallPurpose::Ticket, move |question: Bytes| {
        std::future::ready(answer(&tickets, &question))
    });
}

pub(super) fn answer(tickets: &Tickets, question: &[u8]) -> Option<Bytes> {
    let TicketCall { name, asked, copy } = minicbor::decode(question).ok()?;
    if let Some(copy) = copy {
        tickets.keep(name, copy, None);
    }
    minicbor::to_vec(tickets.apply(&name, asked)).ok().map(Bytes::from)
}

/// Redeems a ticket for a session, or for an event stream of this selector.
///
/// # Errors
/// [`OpenRefused`], which is transient if its holders do not answer.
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
    let hash = |selector: &str| digest::digest(&SHA256, selector.as_bytes()).as_ref().try_into();
    let selector: Option<[u8; 32]> = selector.map(hash).transpose().map_err(|_| invalid())?;
    let claim = quorate_runtime::entropy::number()
        .map_err(|error| OpenRefused::new(ErrorCode::Internal, error))?;
    let holders = ticket.holders();
    let name = ticket.name();
    let asked = match holders {
        Holders::Issuer(_) => selector.map_or(Use::Session, Use::Stream),
        Holders::Voters(_) => selector.map_or(Use::Claim(claim), |it| Use::ClaimStream(claim, it)),
    };
    let used = ask(web, holders, name, asked).await.ok_or_else(|| {
        let text = "a node that holds the ticket does not answer; retry, or request a new ticket";
        OpenRefused::new(ErrorCode::NotReady, text)
    })?;
    let Used::Redeemed { sealed, number } = used else { return Err(invalid()) };
    let content = ticket.open(sealed).ok_or_else(invalid)?;
    if let Some((principal, seen)) = &content.origin {
        check_revocation(web, principal, *seen)?;
    }
    Ok((content, Redeemed { holders, name, number }))
}

/// Refuses a ticket that was issued at the entry `seen`, if this principal was revoked or removed since.
pub(super) fn check_revocation(
    web: &WebContext,
    principal: &str,
    seen: u64,
) -> Result<(), OpenRefused> {
    let revocation = web.gateway.replication.view().configuration().logins().revocation(principal);
    if revocation.is_some_and(|record| record.entry > seen) {
        let text = "the ticket was revoked after it was issued; request a new one";
        return Err(OpenRefused::new(ErrorCode::CredentialsRevoked, text));
    }
    Ok(())
}

impl Redeemed {
    /// Ends the use for a session. The ticket is valid again if the session was refused for a reason that passes.
    pub(crate) async fn settle(self, web: &WebContext, refusal: Option<ErrorCode>) {
        if refusal.is_some_and(ErrorCode::is_transient) {
            let undo = match self.holders {
                Holders::Issuer(_) => Use::Restore,
                Holders::Voters(_) => Use::Release(self.number),
            };
            ask(web, self.holders, self.name, undo).await;
        } else {
            // Other holders forget it when its time is over, which saves calls.
            web.tickets.apply(&self.name, Use::Discard);
        }
    }

    /// Makes the ticket invalid, also for its event stream.
    pub(crate) async fn discard(self, web: &WebContext) {
        ask(web, self.holders, self.name, Use::Discard).await;
    }

    /// Keeps the ticket of an open event stream valid. Completes when a newer stream uses it. The stream outlives a holder
    /// that fails.
    pub(crate) async fn prolong(self, web: &WebContext) {
        loop {
            tokio::time::sleep(PROLONG_INTERVAL).await;
            let asked = ask(web, self.holders, self.name, Use::Prolong(self.number));
            if Box::pin(asked).await == Some(Used::Superseded) {
                return;
            }
        }
    }
}

/// `None` if the holders do not answer.
async fn ask(web: &WebContext, holders: Holders, name: Name, asked: Use) -> Option<Used> {
    let replication = &web.gateway.replication;
    let issuer = match holders {
        Holders::Issuer(issuer) => issuer,
        Holders::Voters(count) => return ticket_quorum::ask(web, count, name, asked).await,
    };
    if issuer == replication.member().id {
        return Some(web.tickets.apply(&name, asked));
    }
    if replication.view().configuration().members().get(issuer).is_none() {
        return Some(Used::Invalid);
    }
    call(replication, issuer, TicketCall { name, asked, copy: None }).await
}

/// Asks another node; `None` if it does not answer.
pub(super) async fn call(
    replication: &Replication,
    holder: NodeId,
    call: TicketCall,
) -> Option<Used> {
    let question = minicbor::to_vec(&call).ok()?;
    let (calls, [share, ..]) = (replication.calls(), call.name);
    let call = async {
        let _place = calls.place(holder, CallPurpose::Ticket, share.into()).await?;
        calls.call(holder, CallPurpose::Ticket, &question, HOLDER_TIME).await.ok()
    };
    let answer = tokio::time::timeout(HOLDER_TIME, Box::pin(call)).await.ok()??;
    minicbor::decode(&answer).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn a_call_keeps_its_bytes_and_no_cut_is_answered() {
        let tickets = Tickets::new(NodeId(1), Clock::system());
        let call =
            minicbor::to_vec(TicketCall { name: [7; 32], asked: Use::Prolong(5), copy: None })
                .unwrap();
        assert_eq!(call, [&b"\xa2\0\x58\x20"[..], &[7; 32], b"\x01\x82\x03\x81\x05"].concat());
        let used: Used = minicbor::decode(&answer(&tickets, &call).unwrap()).unwrap();
        assert_eq!(used, Used::Invalid);
        for cut in 0..call.len() {
            assert_eq!(answer(&tickets, &call[..cut]), None, "cut at {cut}");
        }
    }
}
