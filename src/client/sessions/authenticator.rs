//! Authentication handlers: clients that decide whether others may connect.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::error::RequestError;
use crate::reading::pick;
use crate::sessions::locks::SessionLock;
use crate::{Client, ReadLevel as Level};
use quorate_protocol::command::LockScope;
use quorate_protocol::handshake::Credentials;
use quorate_protocol::read::authentication::{
    Allowance, CredentialsDecision, CredentialsVerdict, CredentialsWait, ShownCredentials,
};
use quorate_protocol::read::{Answer, Query};

/// How long a node waits for credentials before it answers that there are none.
const WAIT: Duration = Duration::from_secs(4);
/// The pause before an instance takes its lock again.
const INSTANCE_PAUSE: Duration = Duration::from_millis(100);

/// The lock under which this session serves, and the credentials that it has received.
type Received = (SessionLock, Result<ShownCredentials, RequestError>);

/// Represents this session's role as an authentication handler. Dropping it gives up the role. If the connection is
/// lost, the next session that is waiting for the same handler name takes over, and this session moves to the back of
/// the queue.
pub struct Authenticator {
    client: Client,
    handler: Arc<str>,
    is_instance: bool,
    /// `None` while `receiving` holds the lock.
    lock: Option<SessionLock>,
    /// The read in progress. It is kept when a caller stops waiting, because the node sends each
    /// client's credentials only once.
    receiving: Option<BoxFuture<'static, Result<Received, RequestError>>>,
}

/// A login attempt by a client. The cluster waits 2 s for a verdict, and then lets the next handler decide.
#[derive(Debug)]
#[must_use = "the client waits for a verdict"]
pub struct AuthenticationRequest {
    client: Client,
    handler: Arc<str>,
    shown: ShownCredentials,
}

impl Client {
    /// Waits until this session is the authentication handler with the given name. The name must be listed in the
    /// `set authentication handlers` statement of the security store. Only one session has the role at a time, and the
    /// others queue to take over. Requires the permissions `AUTHENTICATE` and `REGISTER_HANDLER`.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Allowance, Client, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let mut authenticator = client.authenticator("staff").await?;
    /// loop {
    ///     let request = authenticator.next().await?;
    ///     match (request.principal(), request.password()) {
    ///         ("ann", Some("open sesame")) => {
    ///             let roles = vec!["OPERATOR".to_owned()];
    ///             request.allow(Allowance { roles, ..Allowance::default() }).await?;
    ///         }
    ///         ("ann", _) => {
    ///             request.deny("wrong password").await?;
    ///         }
    ///         _ => {
    ///             request.abstain().await?;
    ///         }
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails for the same reasons as [`lock`](Self::lock).
    pub async fn authenticator(&self, handler: &str) -> Result<Authenticator, RequestError> {
        Authenticator::start(self, handler, false).await
    }

    /// Makes this session one of any number of instances of an authentication handler, which all serve at the same
    /// time. A node prefers the instances that are connected to it. Unlike [`authenticator`](Self::authenticator), an
    /// instance also receives the [tokens](AuthenticationRequest::token) that no security rule has claimed. Requires
    /// the permissions `AUTHENTICATE` and `REGISTER_HANDLER`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`lock`](Self::lock).
    pub async fn authenticator_instance(
        &self,
        handler: &str,
    ) -> Result<Authenticator, RequestError> {
        Authenticator::start(self, handler, true).await
    }
}

impl Client {
    /// Logs in again with different credentials. The session takes on their principal, roles and expiry time. It keeps
    /// everything else, except a will for which it no longer has permission. If the credentials are rejected, the
    /// session is unchanged. A [renewed](crate::ClientConfig::renew_session()) session uses the last accepted credentials.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `BadCredentials` (402) if the credentials are
    /// wrong, or `ClientIdTaken` (215) if the session has a client identifier and the credentials belong to another
    /// principal.
    pub async fn reauthenticate(&self, credentials: Credentials) -> Result<(), RequestError> {
        let query = Query::Reauthenticate(credentials.clone());
        self.ask(query, Level::Local, pick!(Answer::Configured => ())).await?;
        if self.shared().config.renew_session {
            self.shared().renewal().credentials = Some(Box::new(credentials));
        }
        Ok(())
    }
}

/// Waits until the session serves as the handler.
async fn serve(
    client: &Client,
    handler: &str,
    is_instance: bool,
) -> Result<SessionLock, RequestError> {
    loop {
        let session = client.session();
        let name = match is_instance {
            true => format!("authenticator:{handler}@{session}"),
            false => format!("authenticator:{handler}"),
        };
        let lock = client.lock(name.as_str(), LockScope::Connection).await;
        // An instance's lock names its session, which may have been renewed during the wait.
        if !is_instance || client.session() == session {
            return lock;
        }
    }
}

impl Authenticator {
    async fn start(
        client: &Client,
        handler: &str,
        is_instance: bool,
    ) -> Result<Self, RequestError> {
        let lock = Some(serve(client, handler, is_instance).await?);
        let (client, handler) = (client.clone(), handler.into());
        Ok(Self { client, handler, is_instance, lock, receiving: None })
    }

    /// Waits for the next client that wants to connect. This method is cancel-safe.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the session has ended or no longer has the required permission.
    pub async fn next(&mut self) -> Result<AuthenticationRequest, RequestError> {
        let (client, handler, is_instance) = (&self.client, &self.handler, self.is_instance);
        let lock = &mut self.lock;
        let receiving = self.receiving.get_or_insert_with(|| {
            Box::pin(receive(client.clone(), Arc::clone(handler), is_instance, lock.take()))
        });
        let received = receiving.await;
        self.receiving = None;
        let (lock, shown) = received?;
        self.lock = Some(lock);
        let (client, handler) = (self.client.clone(), Arc::clone(&self.handler));
        Ok(AuthenticationRequest { client, handler, shown: shown? })
    }
}

async fn receive(
    client: Client,
    handler: Arc<str>,
    is_instance: bool,
    mut lock: Option<SessionLock>,
) -> Result<Received, RequestError> {
    loop {
        let held = match lock.take() {
            Some(held) => held,
            None => serve(&client, &handler, is_instance).await?,
        };
        let wait_ms = u32::try_from(WAIT.as_millis()).unwrap_or(u32::MAX);
        let query =
            Query::NextCredentials(CredentialsWait { handler: handler.to_string(), wait_ms });
        match client.read(query, Level::Local.into()).await.map(|reply| reply.answer) {
            Ok(Answer::Credentials { shown: Some(shown), .. }) => return Ok((held, Ok(*shown))),
            // The lock was lost with the connection.
            Ok(Answer::Credentials { serves: false, .. }) => {
                drop(held);
                if is_instance {
                    tokio::time::sleep(INSTANCE_PAUSE).await;
                }
            }
            Ok(Answer::Credentials { .. }) | Err(RequestError::ReadTimedOut) => lock = Some(held),
            Err(error) if error.code().is_some_and(|code| code.is_transient()) => {
                lock = Some(held);
            }
            Ok(_) => return Ok((held, Err(RequestError::Mismatched))),
            Err(error) => return Ok((held, Err(error))),
        }
    }
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Authenticator").field("handler", &self.handler).finish_non_exhaustive()
    }
}

impl AuthenticationRequest {
    /// Returns the principal that the client claims to be. It is empty for an anonymous client, and with a
    /// token.
    #[must_use]
    pub fn principal(&self) -> &str {
        &self.shown.principal
    }

    /// Returns the password in plain text, or `None` for an anonymous client, and with a token.
    #[must_use]
    pub fn password(&self) -> Option<&str> {
        self.shown.password.as_deref()
    }

    /// Returns the client's bearer token, if it has presented one. To accept it, call [`allow_as`](Self::allow_as).
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.shown.token.as_deref()
    }

    /// Returns the session properties that the client proposes. They are not verified.
    #[must_use]
    pub fn properties(&self) -> &BTreeMap<String, String> {
        &self.shown.properties
    }

    /// Returns the address from which the client is connecting.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.shown.address
    }

    /// Lets the client connect. Returns `false` if the verdict came too late.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `InvalidSessionChange` (213) if the
    /// properties or roles are invalid.
    pub async fn allow(self, allowance: Allowance) -> Result<bool, RequestError> {
        self.decide(CredentialsVerdict::Allow(allowance)).await
    }

    /// Lets a client with a token connect as `principal`. The client is refused if that is the name of a principal in
    /// the security rules. Returns `false` if the verdict came too late.
    ///
    /// # Errors
    /// Fails for the same reasons as [`allow`](Self::allow).
    pub async fn allow_as(
        self,
        principal: &str,
        allowance: Allowance,
    ) -> Result<bool, RequestError> {
        let principal = principal.to_owned();
        self.decide(CredentialsVerdict::AllowAs { principal, allowance }).await
    }

    /// Rejects the client without consulting later handlers. The node logs the reason. Returns `false` if the verdict
    /// came too late.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn deny(self, reason: &str) -> Result<bool, RequestError> {
        self.decide(CredentialsVerdict::Deny(reason.to_owned())).await
    }

    /// Lets the next handler decide. Returns `false` if the verdict came too late.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn abstain(self) -> Result<bool, RequestError> {
        self.decide(CredentialsVerdict::Abstain).await
    }

    async fn decide(self, verdict: CredentialsVerdict) -> Result<bool, RequestError> {
        let handler = self.handler.to_string();
        let decision = CredentialsDecision { handler, id: self.shown.id, verdict };
        let query = Query::DecideCredentials(decision);
        let pick = pick!(Answer::CredentialsDecided(waited) => waited);
        self.client.ask(query, Level::Local, pick).await
    }
}
