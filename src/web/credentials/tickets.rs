//! Tickets: credentials for browsers, which cannot set headers on a WebSocket or an event stream.
//!
//! A ticket opens one session or stream, within 30 s, on the node that has drawn it. It stays valid if the session is
//! refused for a reason that passes.
//!
//! An event stream is an exception: a browser repeats its request, ticket included, whenever the connection breaks. So
//! the ticket of a stream remains valid for the same selection, while that stream is open and a minute longer. The
//! newest stream counts, and ends the one before.
//!
//! The node keeps the credentials encrypted. The key is the ticket, of which it keeps the hash only.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{self, Digest, SHA256};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::pool::Account;
use crate::problem::Problem;
use quorate_gateway::session::credentials::secret::{Secret, hexadecimal};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Credentials;
use quorate_runtime::clock::Clock;
use quorate_runtime::entropy::HashMap;

/// How long a ticket is valid until it is used.
pub(crate) const TICKET_TIME: Duration = Duration::from_secs(30);
/// How long the ticket of an event stream remains valid after the stream was last known to be open.
const STREAM_TICKET_TIME: Duration = Duration::from_secs(60);
/// Tickets that are valid at the same time. One principal has few of them.
const TICKETS_MAX: usize = 16_384;

/// The hash of a ticket.
type Name = [u8; 32];

/// The tickets that this node has drawn.
#[derive(Debug)]
pub(crate) struct Tickets {
    clock: Clock,
    held: Mutex<HashMap<Name, Held>>,
    /// When those that are no longer valid were looked for last.
    swept_at: Mutex<Instant>,
}

/// What the node keeps of a ticket.
#[derive(Debug)]
struct Held {
    /// The credentials, encrypted.
    sealed: Vec<u8>,
    until: Instant,
    /// The event stream that uses it.
    stream: Option<Stream>,
    /// Among the tickets of its principal.
    _place: OwnedSemaphorePermit,
}

/// A ticket that has been used.
#[derive(Debug)]
pub(crate) struct UsedTicket {
    name: Name,
    held: Held,
}

#[derive(Debug)]
struct Stream {
    /// Of its selector.
    digest: Digest,
    /// How many streams have used the ticket.
    uses: u64,
}

/// The right of one event stream to its ticket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StreamTicket {
    name: Name,
    number: u64,
}

impl Tickets {
    /// None are drawn yet.
    #[must_use]
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, held: Mutex::default(), swept_at: Mutex::new(clock.now()) }
    }

    /// A new ticket for these credentials, which are not checked here, of the principal that has this account.
    ///
    /// # Errors
    /// [`Problem`]: too many are valid, or there is no randomness.
    pub(crate) fn draw(
        &self,
        credentials: Credentials,
        account: &Account,
    ) -> Result<String, Problem> {
        let failed = |_| Problem::of(ErrorCode::Internal);
        let ticket = Secret::draw().map_err(failed)?;
        let sealed = seal(&ticket, &credentials).ok_or_else(|| Problem::of(ErrorCode::Internal))?;
        let now = self.clock.now();
        let mut held = self.lock();
        let mut place = account.hold_ticket();
        if place.is_none() || held.len() >= TICKETS_MAX || self.is_sweep_due(now) {
            held.retain(|_, held| held.until > now);
            place = place.or_else(|| account.hold_ticket());
        }
        let place = place.ok_or_else(|| {
            let text = "this principal has too many unused tickets";
            Problem::new(ErrorCode::TooManyRequests, text)
        })?;
        if held.len() >= TICKETS_MAX {
            return Err(Problem::new(
                ErrorCode::Overloaded,
                "the node has too many unused tickets",
            ));
        }
        let until = now + TICKET_TIME;
        held.insert(ticket.hash(), Held { sealed, until, stream: None, _place: place });
        Ok(hexadecimal(&ticket.reveal()))
    }

    /// The credentials of a ticket, which is used up unless it is [restored](Self::restore); none if it is not valid.
    #[must_use]
    pub(crate) fn redeem(&self, ticket: &str) -> Option<(Credentials, UsedTicket)> {
        let ticket = Secret::read(ticket)?;
        let mut all = self.lock();
        let held = all.get(&ticket.hash())?;
        if held.stream.is_some() {
            return None;
        }
        let held = all.remove(&ticket.hash()).filter(|held| held.until > self.clock.now())?;
        drop(all);
        let credentials = open(&ticket, held.sealed.clone())?;
        Some((credentials, UsedTicket { name: ticket.hash(), held }))
    }

    /// Makes a used ticket valid again for the rest of its time.
    pub(crate) fn restore(&self, used: UsedTicket) {
        self.lock().insert(used.name, used.held);
    }

    /// The credentials of a ticket for an event stream of this selection, new or continued.
    #[must_use]
    pub(crate) fn redeem_for_stream(
        &self,
        ticket: &str,
        selector: &str,
    ) -> Option<(Credentials, StreamTicket)> {
        let ticket = Secret::read(ticket)?;
        let (name, now) = (ticket.hash(), self.clock.now());
        let mut all = self.lock();
        let held = all.get_mut(&name).filter(|held| held.until > now)?;
        let digest = digest::digest(&SHA256, selector.as_bytes());
        let stream = held.stream.get_or_insert(Stream { digest, uses: 0 });
        if stream.digest.as_ref() != digest.as_ref() {
            return None;
        }
        stream.uses += 1;
        let number = stream.uses;
        held.until = now + STREAM_TICKET_TIME;
        let sealed = held.sealed.clone();
        drop(all);
        Some((open(&ticket, sealed)?, StreamTicket { name, number }))
    }

    /// The stream of this ticket is open: it remains valid. False: a newer stream uses it, and this one ends.
    #[must_use]
    pub(crate) fn prolong(&self, ticket: &StreamTicket) -> bool {
        let mut all = self.lock();
        let Some(held) = all.get_mut(&ticket.name) else { return false };
        let is_newest = held.stream.as_ref().is_some_and(|stream| stream.uses == ticket.number);
        if is_newest {
            held.until = self.clock.now() + STREAM_TICKET_TIME;
        }
        is_newest
    }

    /// Whether tickets that are no longer valid are to be dropped though there is room: the node keeps the accounts of
    /// their principals for as long, and has few.
    fn is_sweep_due(&self, now: Instant) -> bool {
        let mut swept_at = self.swept_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = now >= *swept_at + TICKET_TIME;
        if is_due {
            *swept_at = now;
        }
        is_due
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Name, Held>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(ticket: &Secret) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, &ticket.reveal()).ok().map(LessSafeKey::new)
}

/// Every key encrypts one text.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn seal(ticket: &Secret, credentials: &Credentials) -> Option<Vec<u8>> {
    let mut bytes = minicbor::to_vec(credentials).ok()?;
    key(ticket)?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes).ok()?;
    Some(bytes)
}

fn open(ticket: &Secret, mut sealed: Vec<u8>) -> Option<Credentials> {
    let opened = key(ticket)?.open_in_place(nonce(), Aad::empty(), &mut sealed).ok()?;
    minicbor::decode(opened).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::SessionPool;
    use quorate_gateway::session::open::ClientAddress;

    const SECOND: Duration = Duration::from_secs(1);

    fn credentials() -> Credentials {
        Credentials::Password { principal: "ann".to_owned(), password: "secret".to_owned() }
    }

    /// Draws a ticket of a principal; without a name, of somebody who shares an address with many.
    fn draw(tickets: &Tickets, pool: &SessionPool, principal: &str) -> Result<String, Problem> {
        let remote = "10.0.0.1:1".parse().unwrap();
        let client = ClientAddress { remote, network: None, certificate: None };
        tickets.draw(credentials(), &pool.account(principal, &client, tickets.clock.now()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_ticket_is_valid_once_and_for_a_while() {
        let (tickets, pool) = (Tickets::new(Clock::system()), SessionPool::new());
        let ticket = draw(&tickets, &pool, "ann").unwrap();
        assert!(!format!("{tickets:?}").contains("secret"));
        let (shown, used) = tickets.redeem(&ticket).unwrap();
        assert_eq!(shown, credentials());
        assert!(tickets.redeem(&ticket).is_none());
        tickets.restore(used);
        assert!(tickets.redeem(&ticket).is_some());

        let (early, late) = (draw(&tickets, &pool, "ann"), draw(&tickets, &pool, "ann"));
        tokio::time::advance(TICKET_TIME - SECOND).await;
        let early = early.unwrap();
        let (_, used) = tickets.redeem(&early).unwrap();
        tickets.restore(used);
        tokio::time::advance(SECOND).await;
        let late = late.unwrap();
        assert_eq!(tickets.redeem_for_stream(&late, "a"), None);
        assert!(tickets.redeem(&late).is_none() && tickets.redeem(&early).is_none());
        for wrong in ["", "0a", &"0".repeat(64), &"ä".repeat(32)] {
            assert!(tickets.redeem(wrong).is_none(), "{wrong}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_continues_with_its_ticket() {
        let (tickets, pool) = (Tickets::new(Clock::system()), SessionPool::new());
        let ticket = draw(&tickets, &pool, "ann").unwrap();
        let (given, first) = tickets.redeem_for_stream(&ticket, "?a//").unwrap();
        assert_eq!(given, credentials());
        for _ in 0..10 {
            tokio::time::advance(15 * SECOND).await;
            assert!(tickets.prolong(&first));
        }
        // For nothing else, and for one stream at a time.
        assert!(tickets.redeem(&ticket).is_none());
        assert_eq!(tickets.redeem_for_stream(&ticket, "?b//"), None);
        let (_, second) = tickets.redeem_for_stream(&ticket, "?a//").unwrap();
        assert!(!tickets.prolong(&first) && tickets.prolong(&second));
        tokio::time::advance(STREAM_TICKET_TIME).await;
        assert_eq!(tickets.redeem_for_stream(&ticket, "?a//"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn their_number_is_limited() {
        let (tickets, pool) = (Tickets::new(Clock::system()), SessionPool::new());
        for _ in 0..TICKETS_MAX {
            assert!(draw(&tickets, &pool, "").is_ok());
        }
        let refused = draw(&tickets, &pool, "").unwrap_err();
        assert_eq!((refused.code, refused.retry_ms.is_some()), (ErrorCode::Overloaded, true));
        tokio::time::advance(TICKET_TIME).await;
        assert!(draw(&tickets, &pool, "").is_ok());
        assert_eq!(tickets.lock().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn tickets_that_are_over_do_not_keep_the_accounts_of_their_principals() {
        let (tickets, pool) = (Tickets::new(Clock::system()), SessionPool::new());
        assert!(draw(&tickets, &pool, "ann").is_ok());
        tokio::time::advance(TICKET_TIME).await;
        assert!(draw(&tickets, &pool, "bob").is_ok());
        assert_eq!(tickets.lock().len(), 1, "that of bob");
    }

    #[tokio::test(start_paused = true)]
    async fn one_principal_leaves_tickets_for_others() {
        let (tickets, pool) = (Tickets::new(Clock::system()), SessionPool::new());
        let mut drawn = Vec::new();
        let refused = loop {
            match draw(&tickets, &pool, "ann") {
                Ok(ticket) => drawn.push(ticket),
                Err(refused) => break refused,
            }
        };
        assert!(drawn.len() <= TICKETS_MAX / 32, "{}", drawn.len());
        assert_eq!((refused.status.as_u16(), refused.retry_ms.is_some()), (429, true));
        assert!(draw(&tickets, &pool, "bob").is_ok());
        // One that is used up makes room, and so do those that are no longer valid.
        assert!(tickets.redeem(&drawn[0]).is_some());
        assert!(draw(&tickets, &pool, "ann").is_ok());
        assert!(draw(&tickets, &pool, "ann").is_err());
        // Requests for a stream prolong a ticket, whether one opens or not.
        assert!(tickets.redeem_for_stream(&drawn[1], "a").is_some());
        tokio::time::advance(TICKET_TIME).await;
        for _ in 1..drawn.len() {
            assert!(draw(&tickets, &pool, "ann").is_ok());
        }
        assert!(draw(&tickets, &pool, "ann").is_err());
    }
}
