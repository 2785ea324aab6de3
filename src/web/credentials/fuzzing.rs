//! The body of the fuzz target for tickets.

use std::net::SocketAddr;

use crate::credentials::ticket_calls::answer;
use crate::credentials::ticket_users::TicketUser;
use crate::credentials::tickets::{Content, Tickets, Used};
use quorate_domain::id::NodeId;
use quorate_protocol::handshake::Credentials;
use quorate_runtime::clock::Clock;

/// Reads the bytes as the body of a request for a ticket, as the call of a member, and as the answer to such a call.
///
/// # Panics
/// If a user changes on its way through a ticket, or a call finds a ticket that was never issued.
pub fn fuzz_ticket(bytes: &[u8]) {
    let backend = SocketAddr::from(([127, 0, 0, 1], 1));
    if let Ok(Some(user)) = TicketUser::read(bytes, backend, 1) {
        let content =
            Content { credentials: Credentials::Anonymous, user: Some(user), origin: None };
        let encoded = minicbor::to_vec(&content).unwrap_or_default();
        assert_eq!(minicbor::decode::<Content>(&encoded).ok(), Some(content));
    }
    if let Some(answered) = answer(&Tickets::new(NodeId(1), Clock::system()), bytes) {
        assert!(matches!(minicbor::decode(&answered), Ok(Used::Invalid | Used::Done)));
    }
    if let Ok(used) = minicbor::decode::<Used>(bytes) {
        let encoded = minicbor::to_vec(&used).unwrap_or_default();
        assert_eq!(minicbor::decode::<Used>(&encoded).ok(), Some(used));
    }
}
