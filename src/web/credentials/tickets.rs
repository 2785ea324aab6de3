//! Tickets: credentials for browsers, which cannot set headers on a WebSocket or an event stream.
//!
//! A ticket opens one session or stream, within 30 s. It stays valid if the session is refused for a reason that passes.
//!
//! An event stream is an exception: a browser repeats its request, ticket included, whenever the connection breaks. So
//! the ticket of a stream remains valid for the same selection, while that stream is open and a minute longer. The
//! newest stream counts, and ends the one before.
//!
//! This is the table of one node. It keeps the content of a ticket encrypted. The key is the ticket, of which it keeps the
//! hash only. The first eight bytes of a ticket name its [`Holders`]; the other 24 are random.

use std::time::Duration;

use minicbor::{Decode, Encode};
use parking_lot::{Mutex, MutexGuard};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::credentials::ticket_room::{Place, Room};
use crate::credentials::ticket_users::TicketUser;
use crate::pool::Account;
use crate::problem::Problem;
use quorate_domain::id::NodeId;
use quorate_domain::limits::Limit;
use quorate_gateway::session::credentials::secret::{Secret, hexadecimal};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Credentials;
use quorate_runtime::clock::Clock;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::telemetry::metrics;

/// How long a ticket is valid until it is used.
pub(crate) const TICKET_TIME: Duration = Duration::from_secs(30);
/// How long the ticket of an event stream remains valid after the stream was last known to be open.
const STREAM_TICKET_TIME: Duration = Duration::from_secs(60);
/// Memory of the tickets for their callers' own credentials, in bytes.
const OWN_TICKETS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory of the tickets for the users of backends, in bytes.
const USER_TICKETS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Estimated memory of a ticket without its content, in bytes.
const TICKET_BYTES: usize = 256;
/// The shortest time between two searches for tickets that are no longer valid.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The start of a ticket that the voters hold. Their number is in the lowest byte.
const VOTERS_MARK: u64 = u64::MAX << 8;

/// The nodes that decide whether a ticket is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holders {
    Issuer(NodeId),
    /// A [majority](super::ticket_quorum) of so many voters.
    Voters(u8),
}

/// What the issuer of a ticket sends to the other holders.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(super) struct TicketCopy {
    #[cbor(n(0), with = "minicbor::bytes")]
    sealed: Vec<u8>,
    /// Whose share of the memory it takes.
    #[n(1)]
    principal: String,
    #[n(2)]
    is_for_user: bool,
}

/// A ticket as its client has it.
#[derive(Debug)]
pub(super) struct Ticket(Secret);

/// The hash of a ticket.
pub(super) type Name = [u8; 32];

/// What a ticket gives.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Content {
    /// Of the client that has requested the ticket. They are checked again whenever it is used.
    #[n(0)]
    pub(crate) credentials: Credentials,
    /// `None`: the session has the identity of these credentials.
    #[n(1)]
    pub(crate) user: Option<TicketUser>,
    /// The principal that has requested the ticket, and the newest entry of the log that the issuing node knew.
    #[n(2)]
    pub(crate) origin: Option<(String, u64)>,
}

/// What is done with a ticket. The numbers are sent between members, and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum Use {
    /// Opens a session, and uses the ticket up.
    #[n(0)]
    Session,
    /// The session was refused: the ticket is valid again for the rest of its time.
    #[n(1)]
    Restore,
    /// Opens or continues an event stream whose selector has this hash.
    #[n(2)]
    Stream(#[cbor(n(0), with = "minicbor::bytes")] [u8; 32]),
    /// The stream of this number is still open.
    #[n(3)]
    Prolong(#[n(0)] u64),
    /// The ticket is never valid again.
    #[n(4)]
    Discard,
    /// Confirms that the node has the ticket.
    #[n(5)]
    Confirm,
    /// As [`Self::Session`], with a random number by which several holders recognize the same attempt.
    #[n(6)]
    Claim(#[n(0)] u64),
    /// As [`Self::Restore`], if this attempt has claimed the ticket.
    #[n(7)]
    Release(#[n(0)] u64),
    /// As [`Self::Stream`], with such a number.
    #[n(8)]
    ClaimStream(#[n(0)] u64, #[cbor(n(1), with = "minicbor::bytes")] [u8; 32]),
}

/// The result of a [`Use`], which is sent between members too.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum Used {
    /// The ticket is unknown, too old, or not valid for this use.
    #[n(0)]
    Invalid,
    #[n(1)]
    Done,
    #[n(2)]
    Redeemed {
        /// The content, encrypted.
        #[cbor(n(0), with = "minicbor::bytes")]
        sealed: Vec<u8>,
        /// Identifies the newest use: a count, or the number of a claim.
        #[n(1)]
        number: u64,
    },
    /// A newer stream uses the ticket.
    #[n(3)]
    Superseded,
}

/// The tickets that this node holds.
#[derive(Debug)]
pub(crate) struct Tickets {
    node: NodeId,
    clock: Clock,
    table: Mutex<Table>,
}

#[derive(Debug)]
struct Table {
    held: HashMap<Name, Held>,
    rooms: Rooms,
    swept_at: Instant,
}

/// A backend has far more tickets than any other principal, and would always be the first to lose them in a shared room.
#[derive(Debug)]
struct Rooms {
    own: Room,
    users: Room,
}

/// What the node keeps of a ticket.
#[derive(Debug)]
struct Held {
    /// The content, encrypted.
    sealed: Vec<u8>,
    until: Instant,
    state: State,
    is_for_user: bool,
    place: Place,
    /// Among the tickets of its principal, unless it is for a user.
    _permit: Option<OwnedSemaphorePermit>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Unused,
    Session,
    Claimed(u64),
    Stream {
        /// The hash of its selector.
        selector: [u8; 32],
        /// Identifies the newest use: a count, or the number of a claim.
        uses: u64,
    },
}

impl Ticket {
    fn draw(holders: Holders) -> Option<Self> {
        let random = Secret::draw().ok()?.reveal();
        let first = match holders {
            Holders::Issuer(node) => node.0,
            Holders::Voters(count) => VOTERS_MARK | u64::from(count),
        };
        let bytes = [first.to_be_bytes().as_slice(), random.get(8..)?].concat();
        Self::read(&hexadecimal(&bytes))
    }

    /// `None` if the text has not the form of a ticket.
    pub(super) fn read(text: &str) -> Option<Self> {
        Secret::read(text).map(Self)
    }

    /// Who holds the ticket. A client cannot change that, because the ticket would get another name.
    pub(super) fn holders(&self) -> Holders {
        match self.0.reveal().first_chunk().copied().map_or(0, u64::from_be_bytes) {
            first @ VOTERS_MARK.. => Holders::Voters(first as u8),
            node => Holders::Issuer(NodeId(node)),
        }
    }

    pub(super) fn text(&self) -> String {
        hexadecimal(&self.0.reveal())
    }

    pub(super) fn name(&self) -> Name {
        self.0.hash()
    }

    fn seal(&self, content: &Content) -> Option<Vec<u8>> {
        let mut bytes = minicbor::to_vec(content).ok()?;
        self.key()?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes).ok()?;
        bytes.shrink_to_fit();
        Some(bytes)
    }

    pub(super) fn open(&self, mut sealed: Vec<u8>) -> Option<Content> {
        let opened = self.key()?.open_in_place(nonce(), Aad::empty(), &mut sealed).ok()?;
        minicbor::decode(opened).ok()
    }

    fn key(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&CHACHA20_POLY1305, &self.0.reveal()).ok().map(LessSafeKey::new)
    }
}

/// Every key encrypts one text.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

impl Tickets {
    /// None are issued yet.
    #[must_use]
    pub(crate) fn new(node: NodeId, clock: Clock) -> Self {
        let (own, users) = (Room::new(OWN_TICKETS_BYTES_MAX), Room::new(USER_TICKETS_BYTES_MAX));
        let rooms = Rooms { own, users };
        let table = Table { held: HashMap::default(), rooms, swept_at: clock.now() };
        Self { node, clock, table: Mutex::new(table) }
    }

    /// A new ticket, whose content is not checked here. `account` belongs to `principal`, which requests it. If the node has
    /// too many tickets, [others are evicted](super::ticket_room).
    ///
    /// # Errors
    /// [`Problem`]: the principal has too many, or there is no randomness.
    pub(crate) fn draw(
        &self,
        content: &Content,
        principal: &str,
        account: &Account,
    ) -> Result<String, Problem> {
        Ok(self.draw_for(Holders::Issuer(self.node), content, principal, account)?.0.text())
    }

    /// As [`Self::draw`], and returns the copy for the other holders too.
    pub(super) fn draw_for(
        &self,
        holders: Holders,
        content: &Content,
        principal: &str,
        account: &Account,
    ) -> Result<(Ticket, TicketCopy), Problem> {
        let failed = || Problem::of(ErrorCode::Internal);
        let ticket = Ticket::draw(holders).ok_or_else(failed)?;
        let sealed = ticket.seal(content).ok_or_else(failed)?;
        let is_for_user = content.user.is_some();
        // Expired tickets give their permits back first.
        drop(self.lock(self.clock.now()));
        let too_many = || Problem::by_limit(ErrorCode::TooManyRequests, Limit::UnusedTickets);
        let permit =
            if is_for_user { None } else { Some(account.hold_ticket().ok_or_else(too_many)?) };
        let copy = TicketCopy { sealed, principal: principal.to_owned(), is_for_user };
        self.keep(ticket.name(), copy.clone(), permit);
        Ok((ticket, copy))
    }

    /// Stores an unused ticket, unless it is known.
    pub(super) fn keep(&self, name: Name, copy: TicketCopy, permit: Option<OwnedSemaphorePermit>) {
        let TicketCopy { sealed, principal, is_for_user } = copy;
        let now = self.clock.now();
        let mut table = self.lock(now);
        if table.held.contains_key(&name) {
            return;
        }
        let place =
            table.rooms.of(is_for_user).enter(&principal, name, TICKET_BYTES + sealed.len());
        let (until, state) = (now + TICKET_TIME, State::Unused);
        table.held.insert(name, Held { sealed, until, state, is_for_user, place, _permit: permit });
        while let Some(evicted) = table.rooms.of(is_for_user).excess()
            && table.remove(&evicted)
        {
            metrics::ticket_evicted();
        }
        metrics::tickets_held(table.held.len());
    }

    /// Uses the ticket of this name.
    pub(super) fn apply(&self, name: &Name, asked: Use) -> Used {
        let now = self.clock.now();
        let mut table = self.lock(now);
        let Some(held) = table.held.get_mut(name).filter(|held| held.until > now) else {
            return Used::Invalid;
        };
        match (asked, held.state) {
            (Use::Session, State::Unused) => {
                held.state = State::Session;
                Used::Redeemed { sealed: held.sealed.clone(), number: 0 }
            }
            (Use::Restore, State::Session) => {
                held.state = State::Unused;
                Used::Done
            }
            (Use::Stream(selector), State::Unused) => held.open_stream(selector, 1, now),
            (Use::Stream(wanted), State::Stream { selector, uses }) if wanted == selector => {
                held.open_stream(selector, uses.wrapping_add(1), now)
            }
            (Use::Prolong(number), State::Stream { uses, .. }) if number == uses => {
                held.until = now + STREAM_TICKET_TIME;
                Used::Done
            }
            (Use::Prolong(_), State::Stream { .. }) => Used::Superseded,
            (Use::Confirm, _) => Used::Done,
            (Use::Claim(number), State::Unused) => {
                held.state = State::Claimed(number);
                Used::Redeemed { sealed: held.sealed.clone(), number }
            }
            (Use::Release(number), State::Claimed(own)) if number == own => {
                held.state = State::Unused;
                Used::Done
            }
            (Use::ClaimStream(number, selector), State::Unused) => {
                held.open_stream(selector, number, now)
            }
            (Use::ClaimStream(number, wanted), State::Stream { selector, .. })
                if wanted == selector =>
            {
                held.open_stream(selector, number, now)
            }
            (Use::Discard, _) => {
                table.remove(name);
                metrics::tickets_held(table.held.len());
                Used::Done
            }
            _ => Used::Invalid,
        }
    }

    /// The table, without most of the tickets that are no longer valid: they keep the accounts of their principals too.
    fn lock(&self, now: Instant) -> MutexGuard<'_, Table> {
        let mut table = self.table.lock();
        if now >= table.swept_at + SWEEP_INTERVAL {
            let Table { held, rooms, .. } = &mut *table;
            held.retain(|_, ticket| {
                let is_valid = ticket.until > now;
                if !is_valid {
                    rooms.of(ticket.is_for_user).leave(&ticket.place);
                }
                is_valid
            });
            table.swept_at = now;
            metrics::tickets_held(table.held.len());
        }
        table
    }
}

impl Table {
    /// False if there is no such ticket.
    fn remove(&mut self, name: &Name) -> bool {
        let Some(held) = self.held.remove(name) else { return false };
        self.rooms.of(held.is_for_user).leave(&held.place);
        true
    }
}

impl Rooms {
    fn of(&mut self, is_for_user: bool) -> &mut Room {
        if is_for_user { &mut self.users } else { &mut self.own }
    }
}

impl Held {
    fn open_stream(&mut self, selector: [u8; 32], number: u64, now: Instant) -> Used {
        self.state = State::Stream { selector, uses: number };
        self.until = now + STREAM_TICKET_TIME;
        Used::Redeemed { sealed: self.sealed.clone(), number }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::SessionPool;

    const SECOND: Duration = Duration::from_secs(1);
    const ISSUER: NodeId = NodeId(0x8000_0000_0000_0007);
    const PRICES: Use = Use::Stream([1; 32]);

    fn start() -> (Tickets, SessionPool) {
        (Tickets::new(ISSUER, Clock::system()), SessionPool::new())
    }

    fn content() -> Content {
        let (principal, password) = ("ann".to_owned(), "secret".to_owned());
        Content {
            credentials: Credentials::Password { principal, password },
            user: None,
            origin: None,
        }
    }

    fn draw_with(
        tickets: &Tickets,
        pool: &SessionPool,
        principal: &str,
        content: &Content,
    ) -> Result<Ticket, Problem> {
        let client = crate::pool::tests::client("10.0.0.1:1");
        let account = pool.account(principal, &client, tickets.clock.now());
        let text = tickets.draw(content, principal, &account)?;
        Ok(Ticket::read(&text).unwrap())
    }

    /// Draws a ticket of a principal; without a name, of somebody who shares an address with many.
    fn draw(tickets: &Tickets, pool: &SessionPool, principal: &str) -> Result<Ticket, Problem> {
        draw_with(tickets, pool, principal, &content())
    }

    /// The content of a ticket, and the number of its stream.
    fn redeem(tickets: &Tickets, ticket: &Ticket, asked: Use) -> Option<(Content, u64)> {
        let used = tickets.apply(&ticket.name(), asked);
        let Used::Redeemed { sealed, number } = used else { return None };
        Some((ticket.open(sealed).unwrap(), number))
    }

    fn count(tickets: &Tickets) -> usize {
        tickets.table.lock().held.len()
    }

    #[tokio::test(start_paused = true)]
    async fn a_ticket_is_valid_once_and_for_a_while() {
        let (tickets, pool) = start();
        let ticket = draw(&tickets, &pool, "ann").unwrap();
        assert_eq!(ticket.holders(), Holders::Issuer(ISSUER));
        assert!(!format!("{tickets:?}").contains("secret"));
        assert_eq!(redeem(&tickets, &ticket, Use::Session), Some((content(), 0)));
        assert_eq!(redeem(&tickets, &ticket, Use::Session), None);
        assert_eq!(redeem(&tickets, &ticket, PRICES), None);
        assert_eq!(tickets.apply(&ticket.name(), Use::Restore), Used::Done);
        assert!(redeem(&tickets, &ticket, Use::Session).is_some());

        let [early, late] = [(); 2].map(|()| draw(&tickets, &pool, "ann").unwrap());
        tokio::time::advance(TICKET_TIME - SECOND).await;
        assert!(redeem(&tickets, &early, Use::Session).is_some());
        assert_eq!(tickets.apply(&early.name(), Use::Restore), Used::Done);
        tokio::time::advance(SECOND).await;
        assert_eq!(redeem(&tickets, &late, PRICES), None);
        assert_eq!(redeem(&tickets, &early, Use::Session), None);
        for wrong in ["", "0a", &"ä".repeat(32)] {
            assert!(Ticket::read(wrong).is_none(), "{wrong}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_continues_with_its_ticket() {
        let (tickets, pool) = start();
        let ticket = draw(&tickets, &pool, "ann").unwrap();
        let apply = |asked| tickets.apply(&ticket.name(), asked);
        assert_eq!(redeem(&tickets, &ticket, PRICES), Some((content(), 1)));
        for _ in 0..10 {
            tokio::time::advance(15 * SECOND).await;
            assert_eq!(apply(Use::Prolong(1)), Used::Done);
        }
        // For nothing else, and for one stream at a time.
        for other in [Use::Session, Use::Restore, Use::Stream([2; 32])] {
            assert_eq!(apply(other), Used::Invalid, "{other:?}");
        }
        assert_eq!(redeem(&tickets, &ticket, PRICES), Some((content(), 2)));
        assert_eq!([1, 2].map(Use::Prolong).map(apply), [Used::Superseded, Used::Done]);
        tokio::time::advance(STREAM_TICKET_TIME).await;
        assert_eq!(apply(PRICES), Used::Invalid);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_table_evicts_the_tickets_of_its_largest_holders() {
        const ROOM_BYTES: usize = 256 * 1024;
        let (tickets, pool) = start();
        tickets.table.lock().rooms.own = Room::new(ROOM_BYTES);
        let early = draw(&tickets, &pool, "ann").unwrap();
        for number in 0..2_048 {
            assert!(draw(&tickets, &pool, &format!("greedy {}", number % 32)).is_ok());
        }
        assert!(count(&tickets) < ROOM_BYTES / TICKET_BYTES);
        assert!(redeem(&tickets, &early, Use::Session).is_some());

        // Against principals with one ticket each, a new ticket lasts until the table has been replaced.
        let flood = |numbers: std::ops::Range<u32>| {
            for number in numbers {
                assert!(draw(&tickets, &pool, &number.to_string()).is_ok());
            }
        };
        flood(0..1_000);
        let pages = [(); 2].map(|()| draw(&tickets, &pool, "bob").unwrap());
        flood(1_000..1_100);
        assert!(pages.iter().all(|page| redeem(&tickets, page, Use::Session).is_some()));

        tokio::time::advance(TICKET_TIME).await;
        flood(0..100);
        assert_eq!(count(&tickets), 100, "expired tickets have given their memory back");
    }

    #[tokio::test(start_paused = true)]
    async fn tickets_for_users_are_limited_by_their_size_and_leave_room_for_others() {
        const BYTES: usize = 32 * 1024;
        let (tickets, pool) = start();
        let credentials = Credentials::Token("t".repeat(BYTES));
        let content = Content { credentials, user: Some(TicketUser::default()), origin: None };
        let own = draw(&tickets, &pool, "shop").unwrap();
        let other = draw_with(&tickets, &pool, "bank", &content).unwrap();
        let most = USER_TICKETS_BYTES_MAX / BYTES;
        for _ in 0..most + 10 {
            assert!(draw_with(&tickets, &pool, "shop", &content).is_ok());
        }
        assert!((most * 9 / 10..most).contains(&count(&tickets)));
        assert!([own, other].iter().all(|kept| redeem(&tickets, kept, Use::Session).is_some()));
    }

    #[tokio::test(start_paused = true)]
    async fn tickets_that_are_over_do_not_keep_the_accounts_of_their_principals() {
        let (tickets, pool) = start();
        assert!(draw(&tickets, &pool, "ann").is_ok());
        tokio::time::advance(TICKET_TIME).await;
        assert!(draw(&tickets, &pool, "bob").is_ok());
        assert_eq!(count(&tickets), 1, "only bob's is left");
    }

    #[tokio::test(start_paused = true)]
    async fn one_principal_leaves_tickets_for_others() {
        let (tickets, pool) = start();
        let mut drawn = Vec::new();
        let refused = loop {
            match draw(&tickets, &pool, "ann") {
                Ok(ticket) => drawn.push(ticket),
                Err(refused) => break refused,
            }
        };
        assert_eq!(drawn.len(), 512);
        assert_eq!((refused.status.as_u16(), refused.retry_ms.is_some()), (429, true));
        assert!(draw(&tickets, &pool, "bob").is_ok());
        // One that is discarded makes room, and so do those that are no longer valid.
        assert_eq!(tickets.apply(&drawn[0].name(), Use::Discard), Used::Done);
        assert!(draw(&tickets, &pool, "ann").is_ok());
        assert!(draw(&tickets, &pool, "ann").is_err());
        // Requests for a stream prolong a ticket, whether one opens or not.
        assert!(redeem(&tickets, &drawn[1], PRICES).is_some());
        tokio::time::advance(TICKET_TIME).await;
        for _ in 1..drawn.len() {
            assert!(draw(&tickets, &pool, "ann").is_ok());
        }
        assert!(draw(&tickets, &pool, "ann").is_err());
    }
}
