//! Keeps a ticket in the memory of all voters, so that it outlives the node that issued it.
//!
//! Each copy is granted to one attempt, and an attempt needs a majority of the copies that were sent. Two majorities overlap,
//! so a ticket is used once. No copy is ever made again: a voter that has restarted or joined can only refuse. The log is not
//! used, because a ticket contains credentials and lasts only seconds.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::WebContext;
use crate::credentials::ticket_calls::{TicketCall, call};
use crate::credentials::tickets::{Content, Holders, Name, Use, Used};
use crate::pool::Account;
use crate::problem::Problem;
use quorate_domain::id::NodeId;
use quorate_domain::node::members::MemberRole;

/// Issues a ticket. This node holds it alone if the voters cannot.
///
/// # Errors
/// [`Problem`]: the principal has too many tickets, or there is no randomness.
pub(crate) async fn issue(
    web: &WebContext,
    content: &Content,
    principal: &str,
    account: &Account,
) -> Result<String, Problem> {
    let place = account.travelling_ticket().await;
    let replication = &web.gateway.replication;
    let voters = voters(web);
    let can_share = replication.quorum().borrow().is_quorate();
    if can_share && let Ok(count) = u8::try_from(voters.len()) {
        let (ticket, copy) =
            web.tickets.draw_for(Holders::Voters(count), content, principal, account)?;
        let name = ticket.name();
        if !voters.contains(&replication.member().id) {
            // The local entry only counts towards the principal's limit. It must not become a further copy by a promotion.
            web.tickets.apply(&name, Use::Session);
        }
        let answers = send(
            web,
            &voters,
            &TicketCall { name, asked: Use::Confirm, copy: Some(copy) },
            place.as_ref(),
        );
        if majority(answers, count).await == Some(Used::Done) {
            return Ok(ticket.text());
        }
        web.tickets.apply(&name, Use::Discard);
    }
    web.tickets.draw(content, principal, account)
}

/// Uses a ticket that was sent to `count` voters; `None` if too few of them answer.
pub(super) async fn ask(web: &WebContext, count: u8, name: Name, asked: Use) -> Option<Used> {
    let voters = voters(web);
    let used =
        majority(send(web, &voters, &TicketCall { name, asked, copy: None }, None), count).await;
    if let (Use::Claim(number), None) = (asked, &used) {
        // The client will retry, and then needs the copies that this attempt has claimed.
        drop(send(
            web,
            &voters,
            &TicketCall { name, asked: Use::Release(number), copy: None },
            None,
        ));
    }
    used
}

fn voters(web: &WebContext) -> Vec<NodeId> {
    let view = web.gateway.replication.shared_view();
    let members = view.configuration().members().iter();
    members.filter(|(_, member)| member.role == MemberRole::Voter).map(|(id, _)| id).collect()
}

/// The calls continue when nobody waits for them any more, so that slower voters stay up to date. They keep `place`
/// until they end.
fn send(
    web: &WebContext,
    voters: &[NodeId],
    question: &TicketCall,
    place: Option<&Arc<OwnedSemaphorePermit>>,
) -> mpsc::Receiver<Option<Used>> {
    let (sender, answers) = mpsc::channel(voters.len().max(1));
    for &voter in voters {
        if voter == web.gateway.replication.member().id {
            let _has_room =
                sender.try_send(Some(web.tickets.apply(&question.name, question.asked)));
            continue;
        }
        let gateway = Arc::clone(&web.gateway);
        let sender = sender.clone();
        let (question, place) = (question.clone(), place.cloned());
        web.gateway.supervisor.spawn("ticket call", async move {
            let _unwanted = sender.try_send(call(&gateway.replication, voter, question).await);
            drop(place);
        });
    }
    answers
}

/// The answer that a majority of `count` holders gives. If all have answered and there is none, the ticket is invalid.
async fn majority(mut answers: mpsc::Receiver<Option<Used>>, count: u8) -> Option<Used> {
    let mut received = Vec::new();
    while let Some(answer) = answers.recv().await {
        let equal = 1 + received.iter().filter(|earlier| **earlier == answer).count();
        if answer.is_some() && equal > usize::from(count / 2) {
            return answer;
        }
        received.push(answer);
    }
    received.iter().all(Option::is_some).then_some(Used::Invalid)
}
