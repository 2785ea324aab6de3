//! What one principal takes of the web listener: bodies, tickets, log-ins and event streams. Clients
//! without a principal are counted by their network.

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::problem::Problem;
use quorate_domain::limits::Limit;
use quorate_protocol::ErrorCode;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::rate_limit::{Quota, RateLimiter};

/// Tickets that one principal draws.
const TICKETS: Quota = Quota { count: 64, per_s: Limit::TicketRate.fixed() as u32 };
/// Valid tickets of one principal: more than it draws in the time for which an unused one is valid.
const PRINCIPAL_TICKETS_MAX: usize = Limit::UnusedTickets.fixed();
/// Tickets of one principal that are on their way to the voters. Further ones wait, because the calls to a stalled voter outlast
/// their requests.
const TRAVELLING_TICKETS_MAX: usize = 4_096;
/// Log-ins of one principal, each of which adds a token to the rules; the rate is per minute.
const LOG_INS: Quota = Quota { count: 16, per_s: Limit::ConsoleLoginRate.fixed() as u32 };
/// Open event streams of one principal: an office may be behind one, with several pages at each desk.
const STREAMS_MAX: usize = Limit::EventStreams.fixed();
/// Large bodies and long lines of one principal that are being received. Further ones wait, and nothing else does: a client
/// may take a minute to send one.
const LARGE_BODIES_MAX: usize = Limit::HttpUploads.fixed();
/// Smaller bodies and lines of one principal that are being received, or wait for room. It may have thousands of connections.
const SMALL_BODIES_MAX: usize = Limit::HttpSmallUploads.fixed();
/// Bytes of one principal's values whose commands have no answer. With more, its requests wait.
const VALUES_BYTES_MAX: usize = Limit::HttpValueBytes.fixed();
/// They are counted in units of so many bytes.
const VALUES_UNIT_BYTES: usize = 1024;
/// So many accounts are kept before idle ones are looked for.
const SWEEP_ACCOUNTS_MIN: usize = 4_096;
/// Accounts that a sweep keeps only for their rates. If there are more, it drops them, which gives each of their principals
/// one further burst. Accounts with a request, a stream or a ticket always stay: the limits on those bound their number.
const RATED_ACCOUNTS_MAX: usize = 16_384;

/// Something of which a principal may take so much.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Taken {
    Ticket,
    /// A token of the console.
    LogIn,
}

/// What one principal has taken.
#[derive(Debug)]
pub(crate) struct Account {
    created: Instant,
    used: Mutex<Used>,
    streams: Arc<Semaphore>,
    valid_tickets: Arc<Semaphore>,
    travelling_tickets: Arc<Semaphore>,
    bodies: Arc<Semaphore>,
    small_bodies: Arc<Semaphore>,
    values: Arc<Semaphore>,
    turn: Semaphore,
}

/// Room for a value among those of its principal, until its command has been answered.
pub(crate) type ValueRoom = Arc<OwnedSemaphorePermit>;

#[derive(Debug, Default)]
struct Used {
    tickets: RateLimiter,
    log_ins: RateLimiter,
}

/// All principals that use the listener.
#[derive(Debug, Default)]
pub(super) struct Accounts(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    by_name: HashMap<String, Arc<Account>>,
    /// How many accounts the last sweep has left. The next one waits for twice as many, so a new account costs constant time.
    kept: usize,
}

impl Accounts {
    /// The account of a principal, or of a network if it is empty. Clients without both share none: many
    /// are behind one address.
    pub(super) fn of(
        &self,
        principal: &str,
        network: Option<IpAddr>,
        now: Instant,
    ) -> Arc<Account> {
        let name = match (principal, network) {
            ("", None) => return Arc::new(Account::new(now)),
            // No principal has a name that begins so.
            ("", Some(network)) => format!("\0{network}"),
            (principal, _) => principal.to_owned(),
        };
        let mut table = self.0.lock();
        if let Some(account) = table.by_name.get(&name) {
            return Arc::clone(account);
        }
        if table.by_name.len() >= SWEEP_ACCOUNTS_MIN.max(2 * table.kept) {
            table.sweep(now);
        }
        let account = Arc::new(Account::new(now));
        table.by_name.insert(name, Arc::clone(&account));
        account
    }
}

impl Table {
    fn sweep(&mut self, now: Instant) {
        let is_held = |account: &Arc<Account>| Arc::strong_count(account) > 1 || account.is_held();
        self.by_name.retain(|_, account| is_held(account) || !account.has_whole_bursts(now));
        if self.by_name.values().filter(|account| !is_held(account)).count() > RATED_ACCOUNTS_MAX {
            self.by_name.retain(|_, account| is_held(account));
        }
        self.kept = self.by_name.len();
    }
}

impl Account {
    fn new(created: Instant) -> Self {
        let streams = Arc::new(Semaphore::new(STREAMS_MAX));
        let valid_tickets = Arc::new(Semaphore::new(PRINCIPAL_TICKETS_MAX));
        let bodies = Arc::new(Semaphore::new(LARGE_BODIES_MAX));
        let small_bodies = Arc::new(Semaphore::new(SMALL_BODIES_MAX));
        let values = Arc::new(Semaphore::new(VALUES_BYTES_MAX / VALUES_UNIT_BYTES));
        let used = Mutex::default();
        Self {
            turn: Semaphore::new(1),
            created,
            used,
            streams,
            valid_tickets,
            travelling_tickets: Arc::new(Semaphore::new(TRAVELLING_TICKETS_MAX)),
            bodies,
            small_bodies,
            values,
        }
    }

    /// Takes one more.
    ///
    /// # Errors
    /// [`Problem`]: it is too much for now.
    pub(crate) fn take(&self, what: Taken, now: Instant) -> Result<(), Problem> {
        let mut used = self.used.lock();
        let Used { tickets, log_ins } = &mut *used;
        let (limiter, quota, time, unit) = match what {
            Taken::Ticket => (tickets, TICKETS, now, 1),
            Taken::LogIn => (log_ins, LOG_INS, self.in_minutes(now), 60),
        };
        if limiter.admit(quota, time) {
            return Ok(());
        }
        let wait = limiter.next_at(quota).map(|at| at.saturating_duration_since(time) * unit);
        let limit = match what {
            Taken::Ticket => Limit::TicketRate,
            Taken::LogIn => Limit::ConsoleLoginRate,
        };
        let retry_ms = u32::try_from(wait.unwrap_or_default().as_millis()).ok();
        Err(Problem { retry_ms, ..Problem::by_limit(ErrorCode::TooManyRequests, limit) })
    }

    /// The right to one more event stream; none if there are too many.
    pub(crate) fn open_stream(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.streams).try_acquire_owned().ok()
    }

    /// The right to one more valid ticket; none if there are too many.
    pub(crate) fn hold_ticket(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.valid_tickets).try_acquire_owned().ok()
    }

    /// Waits until one more ticket may be sent to the voters.
    pub(crate) async fn travelling_ticket(&self) -> Option<Arc<OwnedSemaphorePermit>> {
        // It is never closed.
        Arc::clone(&self.travelling_tickets).acquire_owned().await.ok().map(Arc::new)
    }

    /// Waits until one more large body, or long line, may be received.
    pub(crate) async fn large_body(&self) -> Option<OwnedSemaphorePermit> {
        // It is never closed.
        Arc::clone(&self.bodies).acquire_owned().await.ok()
    }

    /// Waits until one more small body, or short line, may be received.
    pub(crate) async fn small_body(&self) -> Option<OwnedSemaphorePermit> {
        // It is never closed.
        Arc::clone(&self.small_bodies).acquire_owned().await.ok()
    }

    /// Waits for room for a value of so many bytes, which have been received.
    pub(crate) async fn room(&self, bytes: usize) -> Option<ValueRoom> {
        let units = u32::try_from(bytes.min(VALUES_BYTES_MAX).div_ceil(VALUES_UNIT_BYTES)).ok()?;
        // It is never closed.
        Arc::clone(&self.values).acquire_many_owned(units).await.ok().map(Arc::new)
    }

    /// Lets other tasks run. The requests of a principal continue one at a time, so that many get no more CPU time than one.
    pub(crate) async fn yield_turn(&self) {
        let _turn = self.turn.acquire().await;
        tokio::task::yield_now().await;
    }

    /// A clock that advances a second each minute.
    fn in_minutes(&self, now: Instant) -> Instant {
        self.created + now.saturating_duration_since(self.created) / 60
    }

    /// Whether it has open streams or tickets, which keep their permits and not the account.
    fn is_held(&self) -> bool {
        self.streams.available_permits() < STREAMS_MAX
            || self.valid_tickets.available_permits() < PRINCIPAL_TICKETS_MAX
            || self.travelling_tickets.available_permits() < TRAVELLING_TICKETS_MAX
    }

    /// Whether its rates allow as much as the rates of a new account.
    fn has_whole_bursts(&self, now: Instant) -> bool {
        let used = self.used.lock();
        used.tickets.is_idle(now) && used.log_ins.is_idle(self.in_minutes(now))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn each_principal_has_its_own_allowance() {
        let (accounts, now) = (Accounts::default(), Clock::system().now());
        let network = Some(IpAddr::from([10, 0, 0, 1]));
        let taken = |principal, what, now| {
            let account = accounts.of(principal, network, now);
            (0..10_000).take_while(|_| account.take(what, now).is_ok()).count()
        };
        assert_eq!(taken("ann", Taken::LogIn, now), LOG_INS.count as usize);
        assert_eq!(taken("", Taken::Ticket, now), TICKETS.count as usize);
        assert_eq!(taken("bob", Taken::Ticket, now), TICKETS.count as usize);
        let refused = accounts.of("ann", None, now).take(Taken::LogIn, now).unwrap_err();
        assert_eq!((refused.status.as_u16(), refused.retry_ms), (429, Some(60_000)));
        let later = now + Duration::from_secs(60);
        assert_eq!(taken("ann", Taken::LogIn, later), 1);
    }

    #[test]
    fn event_streams_are_limited_for_each_principal() {
        let (accounts, now) = (Accounts::default(), Clock::system().now());
        let ann = accounts.of("ann", None, now);
        let open: Vec<_> = (0..=STREAMS_MAX).filter_map(|_| ann.open_stream()).collect();
        assert_eq!(open.len(), STREAMS_MAX);
        assert!(accounts.of("bob", None, now).open_stream().is_some());
        drop(open);
        assert!(accounts.of("ann", None, now).open_stream().is_some());
        // Nobody knows how many clients these are.
        let shared: Vec<_> =
            (0..99).filter_map(|_| accounts.of("", None, now).open_stream()).collect();
        assert_eq!(shared.len(), 99);
    }

    #[tokio::test(start_paused = true)]
    async fn values_without_an_answer_are_bounded_in_bytes() {
        const VALUE_BYTES: usize = 1024 * 1024;
        let (accounts, now) = (Accounts::default(), Clock::system().now());
        let ann = accounts.of("ann", None, now);
        let mut unanswered = Vec::new();
        let is_over = async |bytes: usize| {
            tokio::time::timeout(Duration::from_secs(9), ann.room(bytes)).await.is_err()
        };
        for _ in 0..VALUES_BYTES_MAX / VALUE_BYTES {
            unanswered.push(ann.room(VALUE_BYTES).await.unwrap());
        }
        assert!(is_over(1).await);
        unanswered.pop();
        assert!(!is_over(VALUE_BYTES).await);
    }

    #[tokio::test(start_paused = true)]
    async fn small_bodies_in_memory_are_bounded() {
        let (accounts, now) = (Accounts::default(), Clock::system().now());
        let ann = accounts.of("ann", None, now);
        let next = || tokio::time::timeout(Duration::from_secs(9), ann.small_body());
        let mut received = Vec::new();
        while let Ok(place) = next().await {
            received.push(place);
        }
        assert_eq!(received.len(), SMALL_BODIES_MAX);
        assert!(ann.large_body().await.is_some());
        received.pop();
        assert!(next().await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn tickets_on_their_way_to_the_voters_are_bounded() {
        let (accounts, now) = (Accounts::default(), Clock::system().now());
        let ann = accounts.of("ann", None, now);
        let next = || tokio::time::timeout(Duration::from_secs(9), ann.travelling_ticket());
        let mut sent = Vec::new();
        while let Ok(place) = next().await {
            sent.push(place);
        }
        assert_eq!((sent.len(), ann.is_held()), (TRAVELLING_TICKETS_MAX, true));
        sent.pop();
        assert!(next().await.is_ok());
    }

    #[test]
    fn every_principal_is_limited_however_many_are_active() {
        let (accounts, now) = (Accounts::default(), Clock::system().now());
        let open =
            |number: usize| accounts.of(&format!("listens {number}"), None, now).open_stream();
        let _open: Vec<_> = (0..5_000).map(open).collect();
        let take = |name: &str| accounts.of(name, None, now).take(Taken::Ticket, now).is_ok();
        assert_eq!((0..1_000).take_while(|_| take("late")).count(), TICKETS.count as usize);

        for number in 0..4 * RATED_ACCOUNTS_MAX {
            assert!(take(&number.to_string()));
        }
        assert!(accounts.0.lock().by_name.len() <= 2 * (RATED_ACCOUNTS_MAX + 5_000));
        let last = accounts.of("listens 4999", None, now);
        assert_eq!(last.streams.available_permits(), STREAMS_MAX - 1);
    }

    #[test]
    fn accounts_that_took_nothing_make_room() {
        let (accounts, now) = (Accounts::default(), Clock::system().now());
        let kept = accounts.of("kept", None, now);
        let _open = accounts.of("listens", None, now).open_stream();
        for number in 0..2 * SWEEP_ACCOUNTS_MIN {
            let _idle = accounts.of(&number.to_string(), None, now);
        }
        assert!(accounts.0.lock().by_name.len() <= SWEEP_ACCOUNTS_MIN);
        assert!(Arc::ptr_eq(&kept, &accounts.of("kept", None, now)));
        assert_eq!(accounts.of("listens", None, now).streams.available_permits(), STREAMS_MAX - 1);
    }
}
