//! Sessions through which HTTP requests are carried out.
//!
//! A request has no connection that a session could last as long as. So this node keeps a pool of sessions,
//! one for each credentials and address that have sent requests lately. Each is driven by a task, which
//! numbers the commands and finds the request that waits for an answer.
//!
//! The pool knows credentials by a keyed hash. Whoever shows them again within a few minutes gets the same
//! session, unless the rules about its principal have changed meanwhile, or the node is too far behind to know.

mod accounts;
mod commands;
mod download;
mod driver;
mod requester;
mod upload;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use ring::hmac;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::WebContext;
use crate::pool::accounts::Accounts;
use crate::pool::driver::{Asked, Start};
use crate::problem::Problem;
use quorate_domain::id::SessionId;
use quorate_domain::limits::{ClientClass, Limit};
use quorate_domain::security::revisions::VersionedStore;
use quorate_gateway::session::credentials::authenticate::check_rules;
use quorate_gateway::session::credentials::external::is_token;
use quorate_gateway::session::credentials::secret::{Secret, hexadecimal};
use quorate_gateway::session::open::ClientAddress;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Credentials;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::memory::BufferAccount;

pub(crate) use accounts::{Account, Taken, ValueRoom};
pub(crate) use driver::{CommandAnswer, Order, Page};
pub(crate) use requester::{Requester, Submitted, in_turn};
pub(crate) use upload::Upload;

/// Sessions of the pool.
const CALLERS_MAX: usize = Limit::HttpSessions.fixed();
/// Sessions of one network. While the pool is full, the ones that it has above that make room first, used or not.
const NETWORK_CALLERS_MAX: usize = CALLERS_MAX / 8;
/// Requests that wait for one session before it takes them.
const WAITING_MAX: usize = Limit::WaitingHttpRequests.fixed();
/// While the pool is full, a session that no request has used for so long makes room.
const UNUSED_TIME: Duration = Duration::from_secs(1);
/// For so long credentials are not checked again, if the rules have not changed. Other authentication
/// handlers than the security store do not say when their answer has changed.
const CREDENTIALS_TIME: Duration = Duration::from_secs(300);

/// The pool.
#[derive(Debug)]
pub(crate) struct SessionPool {
    /// None: the operating system gave no random bytes, and requests are refused.
    key: Option<hmac::Key>,
    pool: Mutex<HashMap<[u8; 32], Pooled>>,
    accounts: Arc<Accounts>,
}

/// One session of the pool, for those who send it requests.
#[derive(Debug, Clone)]
struct PooledSession {
    requests: mpsc::Sender<Asked>,
    /// Set when the credentials have been accepted.
    admitted: Arc<OnceLock<Admitted>>,
    /// A login stops waiting for its turn when the pool and all requests have dropped this. The pool's size and the connections
    /// therefore bound the waiting logins.
    _interest: watch::Sender<()>,
}

/// Whose credentials were accepted.
#[derive(Debug)]
struct Admitted {
    session: SessionId,
    account: Arc<Account>,
    buffers: BufferAccount,
    /// Its sender is dropped when the session has ended.
    ends: watch::Receiver<()>,
}

/// A session in the pool. It ends when it is unused and nobody can send it requests.
#[derive(Debug)]
struct Pooled {
    caller: PooledSession,
    /// None: an address that many clients share.
    network: Option<IpAddr>,
    principal: String,
    by_token: bool,
    /// Version of the rules by which the credentials are valid.
    version: u64,
    /// The newest entry of the log that these rules know.
    entry: u64,
    opened_at: Instant,
    used_at: Instant,
}

impl SessionPool {
    /// An empty pool.
    #[must_use]
    pub(crate) fn new() -> Self {
        let mut key = [0; 32];
        let key = quorate_runtime::entropy::fill(&mut key)
            .ok()
            .map(|()| hmac::Key::new(hmac::HMAC_SHA256, &key));
        Self { key, pool: Mutex::default(), accounts: Arc::default() }
    }

    /// The account of a principal, or of the client's network if it is empty.
    #[must_use]
    pub(crate) fn account(
        &self,
        principal: &str,
        client: &ClientAddress,
        now: Instant,
    ) -> Arc<Account> {
        self.accounts.of(principal, client.network, now)
    }

    /// The session for these credentials, which have this [tag](Self::tag). A new one opens while requests wait for it already.
    fn find(
        &self,
        web: &WebContext,
        client: &ClientAddress,
        credentials: &Credentials,
        tag: [u8; 32],
    ) -> Result<PooledSession, Problem> {
        check_rules(&web.gateway)?;
        let context = &web.gateway;
        let (view, now) = (context.replication.shared_view(), context.clock.now());
        let security = view.configuration().security();
        let mut pool = self.lock();
        if let Some(pooled) = pool.get_mut(&tag)
            && pooled.is_usable(security, view.applied(), now)
        {
            pooled.used_at = now;
            return Ok(pooled.caller.clone());
        }
        pool.remove(&tag);
        make_room(&mut pool, now)?;
        let (requests, received) = mpsc::channel(WAITING_MAX);
        let (_interest, wanted) = watch::channel(());
        let caller = PooledSession { requests, admitted: Arc::default(), _interest };
        let pooled = Pooled {
            caller: caller.clone(),
            network: client.network,
            principal: principal_of(security, credentials),
            by_token: matches!(credentials, Credentials::Token(_)) || has_web_token(credentials),
            version: security.version(),
            entry: view.applied(),
            opened_at: now,
            used_at: now,
        };
        pool.insert(tag, pooled);
        drop(pool);
        let start = Start {
            context: Arc::clone(context),
            client: client.clone(),
            credentials: credentials.clone(),
            accounts: Arc::clone(&self.accounts),
            admitted: Arc::clone(&caller.admitted),
            wanted,
        };
        context.supervisor.spawn("web caller", driver::run(start, received));
        Ok(caller)
    }

    /// Tells credentials at an address apart from all others.
    fn tag(&self, client: &ClientAddress, credentials: &Credentials) -> Result<[u8; 32], Problem> {
        let failed = || Problem::of(ErrorCode::Internal);
        let mut text = minicbor::to_vec(credentials).map_err(|_| failed())?;
        // A session has the address of its client as a property.
        text.extend_from_slice(client.remote.ip().to_string().as_bytes());
        let signed = hmac::sign(self.key.as_ref().ok_or_else(failed)?, &text);
        signed.as_ref().try_into().map_err(|_| failed())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<[u8; 32], Pooled>> {
        self.pool.lock()
    }
}

impl PooledSession {
    /// Waits until the session has ended. One that takes no more requests still carries out those that it has.
    async fn ended(&self) {
        if let Some(admitted) = self.admitted.get() {
            let _ended = admitted.ends.clone().changed().await;
        }
    }
}

impl Pooled {
    /// The session is open or opens, and its credentials are valid by the newest rules.
    fn is_usable(&mut self, security: &VersionedStore, applied: u64, now: Instant) -> bool {
        if self.caller.requests.is_closed() || now >= self.opened_at + CREDENTIALS_TIME {
            return false;
        }
        if security.version() == self.version && security.logins().last_logout() <= self.entry {
            return true;
        }
        // Of many changes only the newest are known.
        let changes = security.version().checked_sub(self.version);
        let are_known = changes.is_some_and(|count| count <= security.revisions().count() as u64);
        let has_changed = match self.by_token {
            // The token was newer than the rules, so it is not known whose changes concern it.
            true if self.principal.is_empty() => true,
            true => security.has_changed_since(self.entry, &self.principal),
            false => security.has_changed_beyond_tokens_since(self.entry, &self.principal),
        };
        if !are_known || has_changed {
            return false;
        }
        (self.version, self.entry) = (security.version(), applied);
        true
    }
}

/// Makes room for one more session.
fn make_room(pool: &mut HashMap<[u8; 32], Pooled>, now: Instant) -> Result<(), Problem> {
    if pool.len() < CALLERS_MAX {
        return Ok(());
    }
    pool.retain(|_, pooled| !pooled.caller.requests.is_closed());
    if pool.len() < CALLERS_MAX {
        return Ok(());
    }
    let mut counts: HashMap<IpAddr, usize> = HashMap::default();
    for network in pool.values().filter_map(|pooled| pooled.network) {
        *counts.entry(network).or_default() += 1;
    }
    let is_over = |pooled: &Pooled| {
        let count = pooled.network.and_then(|network| counts.get(&network));
        count.is_some_and(|count| *count > NETWORK_CALLERS_MAX)
    };
    // The class of the new client is unknown yet. A displaced session finishes its requests, and the next one opens another.
    let is_trusted = |pooled: &Pooled| {
        let admitted = pooled.caller.admitted.get();
        admitted.is_some_and(|it| it.buffers.holder().class != ClientClass::EndUser)
    };
    let may_end = |pooled: &Pooled| {
        is_over(pooled) || now >= pooled.used_at + UNUSED_TIME || !is_trusted(pooled)
    };
    let unused = pool.iter().filter(|(_, pooled)| may_end(pooled));
    let longest = unused.min_by_key(|(_, pooled)| (!is_over(pooled), pooled.used_at));
    let longest = longest.map(|(tag, _)| *tag);
    match longest.and_then(|tag| pool.remove(&tag)) {
        Some(_ends) => Ok(()),
        None => Err(Problem::by_limit(ErrorCode::TooManySessions, Limit::HttpSessions)),
    }
}

/// Whether a JSON Web Token takes the place of the password. The user name then says nothing about the principal.
fn has_web_token(credentials: &Credentials) -> bool {
    matches!(credentials, Credentials::Password { password, .. } if is_token(password))
}

/// Whose credentials these are, if they are valid; empty: nobody's.
fn principal_of(security: &VersionedStore, credentials: &Credentials) -> String {
    match credentials {
        Credentials::Password { .. } if has_web_token(credentials) => String::new(),
        Credentials::Password { principal, .. } => principal.clone(),
        Credentials::Token(token) => {
            let hash = Secret::read(token).map(|secret| hexadecimal(&secret.hash()));
            let token = hash.and_then(|hash| security.store().token(&hash).cloned());
            token.map(|token| token.principal).unwrap_or_default()
        }
        Credentials::Anonymous | Credentials::Certificate => String::new(),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    pub(crate) fn client(address: &str) -> ClientAddress {
        ClientAddress { remote: address.parse().unwrap(), network: None, certificate: None }
    }

    /// That of a principal.
    pub(crate) fn account(pool: &SessionPool) -> Arc<Account> {
        pool.account("ann", &client("10.0.0.1:1"), Clock::system().now())
    }

    fn session_of_ann(now: Instant) -> (Pooled, mpsc::Receiver<Asked>) {
        let (requests, received) = mpsc::channel(1);
        let _interest = watch::Sender::new(());
        let caller = PooledSession { requests, admitted: Arc::default(), _interest };
        let principal = "ann".to_owned();
        let (opened_at, used_at) = (now, now);
        let (network, by_token, version, entry) = (None, false, 0, 1);
        let pooled =
            Pooled { caller, network, principal, by_token, version, entry, opened_at, used_at };
        (pooled, received)
    }

    #[test]
    fn credentials_are_distinguished_and_not_kept() {
        let pool = SessionPool::new();
        let password = |password: &str| Credentials::Password {
            principal: "ann".to_owned(),
            password: password.to_owned(),
        };
        let (here, port) = (client("10.0.0.1:1"), client("10.0.0.1:2"));
        let tag = |client: &ClientAddress, credentials: &Credentials| {
            pool.tag(client, credentials).unwrap()
        };
        assert_eq!(tag(&here, &password("a")), tag(&port, &password("a")));
        assert_ne!(tag(&here, &password("a")), tag(&here, &password("b")));
        assert_ne!(tag(&here, &password("a")), tag(&client("10.0.0.2:1"), &password("a")));
        assert_ne!(
            tag(&here, &password("a")),
            SessionPool::new().tag(&here, &password("a")).unwrap()
        );
    }

    #[test]
    fn credentials_are_checked_again_after_a_while() {
        let (security, now) = (VersionedStore::default(), Clock::system().now());
        let (mut open, received) = session_of_ann(now);
        assert!(open.is_usable(&security, 5, now));
        assert!(!open.is_usable(&security, 5, now + CREDENTIALS_TIME));
        open.version = 7;
        assert!(!open.is_usable(&security, 5, now), "the cluster was restored");
        open.version = 0;
        drop(received);
        assert!(!open.is_usable(&security, 5, now), "the session has ended");
    }

    /// Otherwise what is submitted to the next session could be carried out first.
    #[tokio::test(start_paused = true)]
    async fn a_session_that_takes_no_more_requests_has_not_ended() {
        let now = Clock::system().now();
        let (Pooled { caller, .. }, mut received) = session_of_ann(now);
        let account = SessionPool::new().account("ann", &client("10.0.0.1:1"), now);
        let (open, ends) = watch::channel(());
        let pool = quorate_runtime::memory::Buffers::new(Clock::system(), || 0);
        let buffers = pool.account("".into(), ClientClass::EndUser, || ());
        caller.admitted.set(Admitted { session: SessionId(1), account, buffers, ends }).unwrap();
        received.close();
        let early = tokio::time::timeout(Duration::from_secs(1), caller.ended()).await;
        assert!(early.is_err());
        drop(open);
        caller.ended().await;
    }

    fn admit(pooled: &Pooled, class: ClientClass) {
        let memory = quorate_runtime::memory::Buffers::new(Clock::system(), || 0);
        let admitted = Admitted {
            session: SessionId(1),
            account: account(&SessionPool::new()),
            buffers: memory.account("".into(), class, || ()),
            ends: watch::channel(()).1,
        };
        pooled.caller.admitted.set(admitted).unwrap();
    }

    #[test]
    fn a_full_pool_ends_what_is_unused() {
        let now = Clock::system().now();
        let mut receivers = Vec::new();
        let mut pool = HashMap::default();
        for number in 0..CALLERS_MAX {
            make_room(&mut pool, now).unwrap();
            let (pooled, received) = session_of_ann(now + Duration::from_millis(number as u64));
            admit(&pooled, ClientClass::Backend);
            receivers.push(received);
            let mut tag = [0; 32];
            tag[..8].copy_from_slice(&number.to_le_bytes());
            pool.insert(tag, pooled);
        }
        let refused = make_room(&mut pool, now).unwrap_err();
        assert_eq!(refused.status.as_u16(), 503);
        make_room(&mut pool, now + 2 * UNUSED_TIME).unwrap();
        assert!(pool.len() < CALLERS_MAX && !pool.contains_key(&[0; 32]));

        // A network that uses most of them all the time keeps nobody out.
        let (newest, received) = session_of_ann(now);
        admit(&newest, ClientClass::Backend);
        receivers.push(received);
        pool.insert([9; 32], newest);
        for pooled in pool.values_mut().take(NETWORK_CALLERS_MAX + 1) {
            pooled.network = Some(IpAddr::from([10, 0, 0, 1]));
        }
        make_room(&mut pool, now).unwrap();
        let left = pool.values().filter(|pooled| pooled.network.is_some()).count();
        assert_eq!(left, NETWORK_CALLERS_MAX);
    }

    #[test]
    fn busy_end_users_keep_nobody_out_of_the_pool() {
        let now = Clock::system().now();
        let mut receivers = Vec::new();
        let mut pool = HashMap::default();
        for number in 0..CALLERS_MAX + 100 {
            make_room(&mut pool, now).unwrap();
            let (pooled, received) = session_of_ann(now + Duration::from_millis(number as u64));
            match number {
                0 => admit(&pooled, ClientClass::Backend),
                _ if number % 2 == 0 => admit(&pooled, ClientClass::EndUser),
                _ => {}
            }
            receivers.push(received);
            let mut tag = [0; 32];
            tag[..8].copy_from_slice(&number.to_le_bytes());
            pool.insert(tag, pooled);
        }
        assert!(pool.len() == CALLERS_MAX && pool.contains_key(&[0; 32]));
        assert!(
            !pool.keys().any(|tag| tag[..2] == [1, 0]),
            "an unfinished login has kept its place"
        );
    }
}
