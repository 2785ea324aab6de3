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

/// Configuration of a client; `new` gives the defaults.
///
/// ```no_run
/// # mod quorate { pub use quorate_client as client; }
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
pub struct ClientConfig {
    /// The nodes to try, in order, as `host:port`. The client learns the addresses of the other nodes
    /// when it connects. Where UDP is blocked, give the nodes' web ports, as in `wss://host:7403`.
    pub addresses: Vec<String>,
    /// The trusted certificate authorities.
    pub authority: Authority,
    /// A client certificate, for nodes with the setting `client.certificates`. The client logs in with it if
    /// `credentials` are [`Credentials::Certificate`], as [`identity`](Self::identity) sets them.
    pub identity: Option<Identity>,
    /// The credentials with which the client logs in; anonymous by default.
    pub credentials: Credentials,
    /// Name and version of the program, shown to operators.
    pub name: String,
    /// The user properties that the client proposes for its session. Of the fixed properties, whose
    /// keys begin with `$`, it may choose `$Conflation` and `$EventsPerSecond`.
    pub properties: BTreeMap<String, String>,
    /// The past position at which the session's events start. With `None`, a subscription starts with
    /// the current values.
    pub from: Option<StartFrom>,
    /// Set this with `from` if the program still has the state that an earlier session received up to
    /// that position. If branch mappings have changed since that position, the events start with
    /// [`Event::Reset`](crate::Event::Reset) and current values.
    pub continues: bool,
    /// Whether the client keeps the newest value of each subscribed topic, so that a later subscription
    /// to the same topics starts with it. Costs one copy of each value. On by default.
    pub retain_values: bool,
    /// Whether event streams also contain [`Event::Progress`](crate::Event::Progress). Off by
    /// default.
    pub progress: bool,
    /// The *window*: the limit of unanswered commands, 1,024 by default. The node's own limit may be
    /// lower. A command takes one place in the window, and one more for each 64 KiB.
    pub window: u32,
    /// The number of batches that an event stream buffers for the program, 16 by default. A batch has
    /// up to 256 events or 256 KiB.
    pub event_batches: usize,
    /// Time limits for connecting, reconnecting and waiting for answers.
    pub patience: Patience,
    /// Receives the progress of each search for a node, so that a program can show what it waits for.
    pub search: Option<watch::Sender<Search>>,
}

/// Time limits of a client. Write `..Patience::default()` after the fields that you set: a later
/// version may add more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// How long the client tries to open its session; 10 s by default. Attempts that have begun are
    /// finished, so connecting may take up to [`attempt`](Self::attempt) longer.
    pub connect: Duration,
    /// How long the client tries to resume its session after the connection is lost, and how long the
    /// cluster keeps the session without a connection; 60 s by default.
    pub reconnect: Duration,
    /// How long the client tries to resume its session, if this is longer than `reconnect`; 0 s by
    /// default. Sessions do not expire while the cluster is stopped or has no quorum, so a client that
    /// keeps trying can resume after the outage.
    pub outage: Duration,
    /// How long a call waits for the outcome of a command or the answer to a read; 10 s by default.
    pub request: Duration,
    /// How long the node may be silent while a request is unanswered, before the client tries another
    /// node in parallel; 250 ms by default, and never less than four round trips.
    pub unanswered: Duration,
    /// The interval between heartbeats that the client asks of its node while it has subscriptions; 2 s
    /// by default.
    pub heartbeat: Duration,
    /// How long the node may be silent while a message is due, before the client closes the connection
    /// even if no other node can be reached; 5 s by default.
    pub dead: Duration,
    /// The time limit of one attempt at one address; 3 s by default.
    pub attempt: Duration,
    /// How long the client may be silent before its node considers the connection lost. The node then
    /// releases the session's locks of [`LockScope::Connection`](crate::LockScope::Connection)
    /// and starts its reconnect timeout. From 1 s to 60 s, which is the default. An idle client sends a
    /// packet after a third of this time.
    pub silence: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            reconnect: Duration::from_secs(60),
            outage: Duration::ZERO,
            request: Duration::from_secs(10),
            unanswered: Duration::from_millis(250),
            heartbeat: Duration::from_secs(2),
            dead: Duration::from_secs(5),
            attempt: Duration::from_secs(3),
            silence: Duration::from_secs(60),
        }
    }
}

impl ClientConfig {
    /// An anonymous client of these nodes, with defaults for everything else.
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

    /// Sets the client identifier, which only one session of the cluster has at a time. A newer session
    /// with the same identifier and principal ends the older one, with error 224.
    #[must_use]
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.properties.insert(CLIENT_ID.to_owned(), id.into());
        self
    }

    /// Sets a client certificate, and logs in with it unless there is a password or a token.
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

    pub(crate) fn board(&self) -> Board<'_> {
        Board(self.search.as_ref())
    }

    /// Sets the time limits.
    #[must_use]
    pub fn patience(self, patience: Patience) -> Self {
        Self { patience, ..self }
    }
}
