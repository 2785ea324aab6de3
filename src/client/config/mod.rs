//! Configuration of a client.

#[cfg(feature = "profile")]
pub(crate) mod profile;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;

use crate::connection::search_progress::{Board, Search};
use quorate_model::id::CLIENT_ID;
use quorate_protocol::handshake::{Credentials, StartFrom};
use quorate_transport::tls::{Authority, Identity};

/// The configuration of a client. `new` creates a configuration with the default settings.
///
/// ```no_run
/// # mod quorate { pub(crate) use quorate_client as client; }
/// # use quorate::client::{Authority, ClientConfig};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = Authority::load("ca.pem".as_ref())?;
/// let config = ClientConfig::new(["127.0.0.1:7400", "127.0.0.1:7410"], authority)
///     .password("admin", "secret");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent option")]
pub struct ClientConfig {
    /// The nodes to try, in order, as `host:port`. The client learns the addresses of the other nodes when it connects.
    /// If UDP is blocked, specify the nodes' web ports, as in `wss://host:7403`.
    pub addresses: Vec<String>,
    /// The certificate authorities (CAs) that the client trusts.
    pub authority: Authority,
    /// A client certificate, for nodes with the setting `client.certificates`. The client logs in with it if
    /// `credentials` are [`Credentials::Certificate`], as [`identity`](Self::identity) sets them.
    pub identity: Option<Identity>,
    /// The credentials with which the client logs in. By default, the client is anonymous.
    pub credentials: Credentials,
    /// The name and version of the application, which operators can see.
    pub name: String,
    /// The user properties that the client proposes for its session. The client may also set two of the fixed
    /// properties, whose keys begin with `$`: `$Conflation` and `$EventsPerSecond`.
    pub properties: BTreeMap<String, String>,
    /// The past position at which the session's events start. With `None`, a subscription starts with
    /// the current values.
    pub from: Option<StartFrom>,
    /// Set this together with `from` if the application still has the state that an earlier session received up to that
    /// position. If branch mappings have changed since that position, the events start with
    /// [`Event::Reset`](crate::Event::Reset) and the current values. Otherwise they continue exactly after the position,
    /// even if it is inside a transaction.
    pub continues: bool,
    /// Whether the client keeps the latest value of each subscribed topic, so that a later subscription to the same
    /// topic starts with that value. This stores one copy of each value, and is enabled by default.
    pub retain_values: bool,
    /// Whether event streams also contain [`Event::Progress`](crate::Event::Progress). This is disabled by default.
    pub progress: bool,
    /// The size of the *window*, which limits the number of unanswered commands. The default is 1,024, and the node may
    /// enforce a lower limit. A command takes one slot in the window, plus one for every 64 KiB of its size.
    pub window: u32,
    /// The limit of the unread events of all streams together, in units of 256 KiB. The default is 16, which is 4 MiB. Above
    /// half of it, stalled streams skip replaced values. Above all of it, the client stops taking events from its node.
    /// Retained initial values do not count.
    pub event_batches: usize,
    /// The timeouts for connecting, reconnecting and waiting for replies.
    pub patience: Patience,
    /// A channel that receives the progress of each search for a node, so that the application can show what it is
    /// waiting for.
    pub search: Option<watch::Sender<Search>>,
    /// How long the client's thread polls the network after a send, before it sleeps. The default is zero, which turns
    /// polling off. See the method [`poll`](Self::poll()).
    pub poll: Duration,
    /// Whether the client replaces a session that was lost. This is enabled by default. See the method
    /// [`renew_session`](Self::renew_session()).
    pub renew_session: bool,
    /// The timeout of a whole call. See the method [`timeout`](Self::timeout()).
    pub timeout: Option<Duration>,
}

/// The timeouts of a client. Write `..Patience::default()` after the fields that you set, because a later version may
/// add more fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// How long the client tries to open its session. The default is 10 s. Attempts that are in progress are allowed to
    /// finish, so connecting may take up to [`attempt`](Self::attempt) longer. While the name servers have not answered
    /// for a host name, the client keeps trying for up to 30 s.
    pub connect: Duration,
    /// How long the client tries to resume its session after losing the connection, and how long the cluster keeps the
    /// session without a connection. The default is 60 s.
    pub reconnect: Duration,
    /// How long the client tries to resume its session, if [renewal](ClientConfig::renew_session()) is off and this is
    /// longer than `reconnect`. The default is 0 s.
    /// Sessions do not expire while the cluster is stopped or has no quorum, so a client that keeps trying can resume
    /// after the outage.
    pub outage: Duration,
    /// How long a call waits for the outcome of a command or the result of a read. The default is 30 s.
    pub request: Duration,
    /// How long the node may be silent while a request is unanswered, before the client tries another node in parallel.
    /// The default is 250 ms, and the client always waits for at least four round trips.
    pub unanswered: Duration,
    /// The heartbeat interval that the client requests from its node while it has subscriptions. The default is zero,
    /// which leaves the choice to the node: 2 s, and 10 s while the session is idle or the node is overloaded. Any
    /// other value applies at all times.
    pub heartbeat: Duration,
    /// How long the node may be silent while a message is due, before the client closes the connection even if no other
    /// node is reachable. The default is 5 s.
    pub dead: Duration,
    /// The timeout of one connection attempt to one address. The default is 3 s. While 64 other clients of the same
    /// runtime are dialling that address over QUIC, the attempt first waits up to this long for its turn.
    pub attempt: Duration,
    /// How long the client may be silent before its node considers the connection lost. The node then releases the
    /// session's locks that have the scope [`LockScope::Connection`](crate::LockScope::Connection), and starts the
    /// session's reconnect timeout. The range is 1 s to 60 s, and the default is 60 s. An idle client sends a packet
    /// after a third of this time.
    pub silence: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            reconnect: Duration::from_secs(60),
            outage: Duration::ZERO,
            request: Duration::from_secs(30),
            unanswered: Duration::from_millis(250),
            heartbeat: Duration::ZERO,
            dead: Duration::from_secs(5),
            attempt: Duration::from_secs(3),
            silence: Duration::from_secs(60),
        }
    }
}

impl ClientConfig {
    /// Creates the configuration of an anonymous client for these nodes, with default values for all other settings.
    pub fn new<A: Into<String>>(
        addresses: impl IntoIterator<Item = A>,
        authority: Authority,
    ) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            authority,
            identity: None,
            credentials: Credentials::Anonymous,
            name: concat!("quorate/", env!("CARGO_PKG_VERSION")).to_owned(),
            properties: BTreeMap::new(),
            from: None,
            continues: false,
            retain_values: true,
            progress: false,
            window: 1_024,
            event_batches: 16,
            patience: Patience::default(),
            search: None,
            poll: Duration::ZERO,
            renew_session: true,
            timeout: None,
        }
    }

    /// Sets a principal and its password.
    #[must_use]
    pub fn password(self, principal: impl Into<String>, password: impl Into<String>) -> Self {
        let (principal, password) = (principal.into(), password.into());
        Self { credentials: Credentials::Password { principal, password }, ..self }
    }

    /// Authenticates with a bearer token from [`Client::add_token`](super::Client::add_token).
    #[must_use]
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { credentials: Credentials::Token(token.into()), ..self }
    }

    /// Sets the client identifier. Only one session in the cluster can have a given identifier at a time. A newer
    /// session with the same identifier and principal closes the older session with the error code `Replaced` (224).
    #[must_use]
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.properties.insert(CLIENT_ID.to_owned(), id.into());
        self
    }

    /// Sets a client certificate. The client logs in with the certificate unless a password or a token is set.
    #[must_use]
    pub fn identity(self, identity: Identity) -> Self {
        let credentials = match self.credentials {
            Credentials::Anonymous => Credentials::Certificate,
            others => others,
        };
        Self { identity: Some(identity), credentials, ..self }
    }

    /// Starts the events at a past position instead of with current values.
    #[must_use]
    pub fn from(self, from: StartFrom) -> Self {
        Self { from: Some(from), ..self }
    }

    /// Reports the progress of each search for a node to this channel.
    #[must_use]
    pub fn search(self, search: watch::Sender<Search>) -> Self {
        Self { search: Some(search), ..self }
    }

    /// Lets the client's thread poll the network for up to `limit` after it has sent a packet, before it sleeps. This
    /// uses more CPU time, and lowers the latency of requests to a nearby node. 200 µs is a good limit, and a limit above
    /// 1 ms counts as 1 ms. Polling is off by default.
    ///
    /// The thread polls only while most of its recent packets were answered within the limit, and it backs off when other
    /// threads need the core. An idle client does not poll.
    ///
    /// This has an effect only on tokio's current-thread runtime, as in `#[tokio::main(flavor = "current_thread")]`, and
    /// only for QUIC. It has none on the multi-thread runtime, or in a process with a CPU quota or only one core. Clients
    /// on the same thread poll together, with the limit of the oldest one that has set a limit.
    #[must_use]
    pub fn poll(self, limit: Duration) -> Self {
        Self { poll: limit, ..self }
    }

    /// Sets whether the client outlives its session, as it does by default. Without renewal, the client ends with its session,
    /// or when it has reached no node for [`Patience::reconnect`].
    ///
    /// With renewal, the client keeps trying to reconnect, and opens a new session if the old one
    /// has expired or the cluster was restored. It then repeats its subscriptions, handlers and will. Each event stream
    /// receives [`Event::Reset`](crate::Event::Reset) and the current values, and locks are
    /// [lost](crate::SessionLock::lost).
    ///
    /// Commands that were unanswered in the old session fail, because their outcome is unknown. Calls that are made
    /// while the client is reconnecting wait until their [timeout](Self::timeout()).
    ///
    /// The client still ends if an operator closes its session, if a newer session takes its client identifier, or if its
    /// credentials are refused.
    #[must_use]
    pub fn renew_session(self, renew_session: bool) -> Self {
        Self { renew_session, ..self }
    }

    /// Sets the timeout of commands, reads and requests to other clients, in place of [`Patience::request`] (30 s). It does
    /// not limit the wait for a lock, an event or a [`Pending`](crate::Pending).
    ///
    /// The timeout includes the wait for room in the window, after which a call fails with
    /// [`RequestError::NotSent`](crate::RequestError::NotSent). Only if you turn renewal off and set no timeout does that
    /// wait last as long as the session.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    pub(crate) fn board(&self) -> Board<'_> {
        Board(self.search.as_ref())
    }

    /// Sets the timeouts.
    #[must_use]
    pub fn patience(self, patience: Patience) -> Self {
        Self { patience, ..self }
    }
}
