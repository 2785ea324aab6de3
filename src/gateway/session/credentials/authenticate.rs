//! Authenticates clients: asks the handlers of the security store in order, until one decides.
//!
//! The rules are those that this node has applied. Credentials that they accept cost no message to another node. Others
//! may be newer than the rules, so the node catches up with the leader before it calls them wrong.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::session::credentials::denial::{Denial, NotAuthenticated, Shown, loggable_reason};
use crate::session::credentials::password::Verdict;
use crate::session::credentials::password_gate::Login;
use crate::session::credentials::secret::{Secret, hexadecimal};
use crate::session::credentials::{barrier, control_handler};
use crate::session::open::ClientAddress;
use crate::session::refusal::{self, OpenRefused};
use quorate_domain::security::script::AnonymousPolicy;
use quorate_domain::security::store::{SYSTEM_HANDLER, SecurityStore};
use quorate_domain::session::filter::{Filtered, roles_property};
use quorate_domain::session::profile::{EXPIRY_TIME, normalized};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Credentials;
use quorate_protocol::read::authentication::{Allowance, CredentialsVerdict, ShownCredentials};
use quorate_replication::ReadError;
use quorate_runtime::telemetry::{event, metrics};

/// How long a handler that is a client may take. One that has not answered then abstains.
const HANDLER_TIME: Duration = Duration::from_secs(2);
/// How long all of them may take, in equal parts: clients expect an answer within 3 s.
const HANDLERS_TIME: Duration = Duration::from_millis(2_400);

/// Who a client is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authenticated {
    /// Empty is anonymous.
    pub principal: String,
    /// The roles of its session, sorted.
    pub roles: Vec<String>,
    /// Properties of its session, in place of those that the client has chosen.
    pub properties: BTreeMap<String, String>,
    /// The newest entry of the log that the rules included by which it was accepted. The check may take seconds.
    pub seen: u64,
}

/// As a session that it would open now, without properties of its choice.
impl Filtered for Authenticated {
    fn property(&self, key: &str) -> Option<Cow<'_, str>> {
        match key {
            "$Principal" => Some(self.principal.as_str().into()),
            "$Roles" => Some(roles_property(&self.roles).into()),
            _ => self.properties.get(key).map(|value| value.as_str().into()),
        }
    }

    fn roles(&self) -> &[String] {
        &self.roles
    }
}

/// The security rules at one entry of the log, without the rest of the state, which would keep all that changes during a
/// check in memory.
struct Rules {
    store: SecurityStore,
    seen: u64,
    /// The handlers that can be asked, in order.
    served: Vec<String>,
}

/// A client that shows a password, or nothing.
struct Attempt<'a> {
    context: &'a Arc<GatewayContext>,
    client: &'a ClientAddress,
    rules: &'a Rules,
    /// Empty is anonymous.
    principal: &'a str,
    password: Option<&'a str>,
}

/// Who a client with these credentials is, as the security rules and the handlers know it.
///
/// # Errors
/// [`OpenRefused`]. It is transient if this node is far behind, or cannot confirm that the credentials are wrong.
pub async fn authenticate(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    credentials: &Credentials,
) -> Result<Authenticated, OpenRefused> {
    check_rules(context)?;
    authenticate_even_if_behind(context, client, credentials).await
}

/// Whether this node's rules are recent enough to accept credentials.
///
/// # Errors
/// [`OpenRefused`], which sends the client to another node.
pub fn check_rules(context: &GatewayContext) -> Result<(), OpenRefused> {
    if context.replication.is_far_behind() {
        let text = "the node is far behind the cluster, and its security rules may be outdated";
        return Err(OpenRefused::new(ErrorCode::NotReady, text));
    }
    Ok(())
}

/// As [`authenticate`], for questions that an operator needs answered by a node that is far behind.
pub(crate) async fn authenticate_even_if_behind(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    credentials: &Credentials,
) -> Result<Authenticated, OpenRefused> {
    let rules = Rules::of(context);
    match rules.decide(context, client, credentials).await {
        Ok(authenticated) => Ok(authenticated),
        Err(NotAuthenticated::Undecided(refusal)) => Err(refusal),
        Err(NotAuthenticated::Denied(denial)) => {
            Box::pin(reconsider(context, client, credentials, rules, denial)).await
        }
    }
}

/// Waits until this node has every change of the rules that was acknowledged before the call. Concurrent calls share one
/// request to the leader.
///
/// # Errors
/// [`OpenRefused`], which is transient.
pub async fn catch_up(context: &GatewayContext) -> Result<(), OpenRefused> {
    let barrier = context.replication.read_index(barrier::PATIENCE);
    // Without a quorum the barrier fails at once, and attempts need not wait for their turn.
    let is_quorate = context.replication.quorum().borrow().is_quorate();
    let passed = match is_quorate {
        true => context.credentials.barrier.pass(barrier).await,
        false => Err(ReadError::Inquorate),
    };
    passed.map_err(|error| {
        let (code, retry_ms) = refusal::read_error(error);
        let text =
            format!("the credentials are wrong, or newer than the rules of this node: {error}");
        OpenRefused::passing(code, text, retry_ms)
    })
}

/// Catches up after a denial by the `former` rules, and decides again if the newest ones may decide otherwise.
async fn reconsider(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    credentials: &Credentials,
    former: Rules,
    mut denial: Box<Denial>,
) -> Result<Authenticated, OpenRefused> {
    let answer_at = context.clock.now() + denial.delay();
    let caught_up = catch_up(context).await;
    let rules = Rules::of(context);
    if rules.may_decide_otherwise(&former, credentials) {
        denial = match rules.decide(context, client, credentials).await {
            Ok(authenticated) => return Ok(authenticated),
            Err(NotAuthenticated::Undecided(refusal)) => return Err(refusal),
            Err(NotAuthenticated::Denied(denial)) => denial,
        };
    }
    // Also if it is not confirmed: guesses are recorded, delayed and limited during an outage too.
    denial.record(context, client);
    tokio::time::sleep_until(answer_at).await;
    Err(match caught_up {
        Ok(()) => denial.refusal,
        Err(unconfirmed) => unconfirmed,
    })
}

impl Rules {
    fn of(context: &GatewayContext) -> Self {
        let view = context.replication.view();
        let store = view.configuration().security().store().clone();
        let is_served = |handler: &&str| {
            *handler == SYSTEM_HANDLER || control_handler::is_served(context, handler)
        };
        let served = store.handlers().into_iter().filter(is_served).map(str::to_owned).collect();
        Self { store, seen: view.applied(), served }
    }

    /// Whether credentials that the `former` rules have denied are worth a second check. For a password that takes
    /// another hash and counts as another guess, so changes that concern others must not cause it.
    fn may_decide_otherwise(&self, former: &Self, credentials: &Credentials) -> bool {
        let have_handlers_changed = self.served != former.served;
        match credentials {
            Credentials::Anonymous => {
                have_handlers_changed || self.store.anonymous() != former.store.anonymous()
            }
            Credentials::Password { principal, .. } => {
                have_handlers_changed || self.hash_of(principal) != former.hash_of(principal)
            }
            Credentials::Token(_) | Credentials::Certificate => true,
        }
    }

    fn hash_of(&self, principal: &str) -> Option<&str> {
        self.store.principal(principal).map(|principal| &*principal.password)
    }

    async fn decide(
        &self,
        context: &Arc<GatewayContext>,
        client: &ClientAddress,
        credentials: &Credentials,
    ) -> Result<Authenticated, NotAuthenticated> {
        let (principal, password) = match credentials {
            Credentials::Anonymous => ("", None),
            Credentials::Password { principal, password } => (&**principal, Some(&**password)),
            Credentials::Token(token) => return self.by_token(context, token),
            Credentials::Certificate => return self.by_certificate(client),
        };
        let attempt = Attempt { context, client, rules: self, principal, password };
        if principal.is_empty() && password.is_some() {
            // A directory may accept a password of nobody.
            return Err(attempt.refuse(None).await);
        }
        attempt.decide().await
    }

    fn by_certificate(&self, client: &ClientAddress) -> Result<Authenticated, NotAuthenticated> {
        let text = match &client.certificate {
            Some(principal) if self.store.principal(principal).is_some() => {
                return Ok(self.known(principal));
            }
            // So that a certificate ends with its principal.
            Some(principal) => {
                format!("there is no principal {principal:?}, whose certificate came")
            }
            None => {
                "no client certificate came, or the node's client.certificates is false".to_owned()
            }
        };
        let principal = client.certificate.clone().unwrap_or_default();
        let refusal = OpenRefused::new(ErrorCode::BadCredentials, text);
        Err(Denial { principal, ..Denial::new(Shown::Certificate, refusal) }.into())
    }

    fn by_token(
        &self,
        context: &GatewayContext,
        token: &str,
    ) -> Result<Authenticated, NotAuthenticated> {
        let hash = Secret::read(token).map(|secret| hexadecimal(&secret.hash()));
        let found = hash.and_then(|hash| self.store.token(&hash));
        // Log time does not advance while the whole cluster is down, and a token is valid by the calendar.
        let now_ms = context.replication.view().wall_time_ms().max(context.clock.wall_ms());
        let Some(token) = found.filter(|token| token.until_ms > now_ms) else {
            let text = "the token is not known, or no longer valid";
            let refusal = OpenRefused::new(ErrorCode::BadCredentials, text);
            return Err(Denial::new(Shown::Token, refusal).into());
        };
        let expiry = (EXPIRY_TIME.to_owned(), token.until_ms.to_string());
        Ok(Authenticated { properties: [expiry].into(), ..self.known(&token.principal) })
    }

    /// Whom the store knows.
    fn known(&self, principal: &str) -> Authenticated {
        let (principal, roles) = (principal.to_owned(), self.store.roles_of(principal));
        Authenticated { principal, roles, properties: BTreeMap::new(), seen: self.seen }
    }
}

impl Attempt<'_> {
    /// The first handler that does not abstain decides.
    async fn decide(&self) -> Result<Authenticated, NotAuthenticated> {
        let handlers = self.rules.store.handlers();
        let clients = handlers.iter().filter(|handler| **handler != SYSTEM_HANDLER).count();
        let time = HANDLER_TIME.min(HANDLERS_TIME / u32::try_from(clients.max(1)).unwrap_or(1));
        let mut silent = None;
        for handler in handlers {
            if handler == SYSTEM_HANDLER {
                match self.ask_store().await? {
                    Some(authenticated) => return Ok(authenticated),
                    None => continue,
                }
            }
            if !control_handler::is_served(self.context, handler) {
                continue;
            }
            let deadline = self.context.clock.now() + time;
            match control_handler::ask(self.context, handler, &self.shown()?, deadline).await {
                Some(CredentialsVerdict::Abstain) => {}
                Some(CredentialsVerdict::Allow(allowance)) => {
                    if let Some(password) = self.password {
                        self.context.credentials.gate.logged_in(self.login(password));
                    }
                    return Ok(self.allowed(allowance));
                }
                Some(CredentialsVerdict::Deny(reason)) => {
                    return Err(self.refuse(Some((handler, &reason))).await);
                }
                None => {
                    metrics::authentication_handler_silent();
                    tracing::warn!(
                        event = event::AUTHENTICATION_HANDLER_SILENT,
                        handler,
                        "an authentication handler has not answered in time"
                    );
                    silent = Some(handler);
                }
            }
        }
        match silent {
            // It may have allowed the client, which can try again.
            Some(handler) => {
                let text = format!("the authentication handler {handler} has not answered");
                Err(OpenRefused::new(ErrorCode::Deadline, text).into())
            }
            // Whether one has denied it or none knows it must not be seen.
            None => Err(self.refuse(None).await),
        }
    }

    /// Asks the system handler; none: it abstains.
    async fn ask_store(&self) -> Result<Option<Authenticated>, NotAuthenticated> {
        let Some(password) = self.password else {
            return match self.rules.store.anonymous() {
                AnonymousPolicy::Allow => Ok(Some(self.rules.known(""))),
                AnonymousPolicy::Deny => Err(self.refuse(None).await),
                AnonymousPolicy::Abstain => Ok(None),
            };
        };
        let Some(hash) = self.rules.hash_of(self.principal) else { return Ok(None) };
        match self.check(Some(hash), password).await? {
            Verdict::Right => {
                super::rehash::after_login(self.context, self.principal, hash, password);
                Ok(Some(self.rules.known(self.principal)))
            }
            verdict => Err(self.refusal_of(verdict, None)),
        }
    }

    /// The credentials as a client that is a handler receives them.
    fn shown(&self) -> Result<ShownCredentials, OpenRefused> {
        let gate = &self.context.credentials.gate;
        if let Some(wait) = self.password.and_then(|password| gate.waits(self.login(password))) {
            return Err(too_often(wait));
        }
        Ok(ShownCredentials {
            id: quorate_runtime::entropy::number()
                .map_err(|error| OpenRefused::new(ErrorCode::Internal, error))?,
            principal: self.principal.to_owned(),
            password: self.password.map(str::to_owned),
            address: self.client.remote.to_string(),
        })
    }

    fn allowed(&self, allowance: Allowance) -> Authenticated {
        let Allowance { roles, properties, valid_ms } = allowance;
        let properties = properties.into_iter().map(|(key, value)| {
            let value = normalized(&key, &value);
            (key, value)
        });
        let until_ms = valid_ms.map(|ms| self.context.clock.wall_ms().saturating_add(ms));
        let expiry = until_ms.map(|until_ms| (EXPIRY_TIME.to_owned(), until_ms.to_string()));
        Authenticated {
            principal: self.principal.to_owned(),
            roles: self.rules.store.roles_with(self.principal, &roles),
            properties: properties.chain(expiry).collect(),
            seen: self.rules.seen,
        }
    }

    /// Refuses the client, on behalf of the handler that has decided. That takes as long as to find that a password is
    /// wrong, and counts as much.
    async fn refuse(&self, by: Option<(&str, &str)>) -> NotAuthenticated {
        let Some(password) = self.password else {
            let text = "give a principal and its password";
            let refusal = OpenRefused::new(ErrorCode::AnonymousRefused, text);
            return self.denial(Shown::Nothing, refusal, by).into();
        };
        match self.check(None, password).await {
            Ok(verdict) => self.refusal_of(verdict, by),
            Err(refusal) => {
                if self.rules.served.iter().any(|handler| handler != SYSTEM_HANDLER) {
                    // They have tried it, however many came at once.
                    self.context.credentials.gate.count(self.login(password));
                }
                refusal.into()
            }
        }
    }

    /// Checks the password against a stored one; none: it is wrong. Fails after too many guesses.
    async fn check(&self, stored: Option<&str>, password: &str) -> Result<Verdict, OpenRefused> {
        let (gate, supervisor) = (&self.context.credentials.gate, &self.context.supervisor);
        gate.check(supervisor, self.login(password), stored).await.map_err(too_often)
    }

    fn login<'a>(&'a self, password: &'a str) -> Login<'a> {
        Login { network: self.client.network, principal: self.principal, password }
    }

    /// The answer to a password that was not found right.
    fn refusal_of(&self, verdict: Verdict, by: Option<(&str, &str)>) -> NotAuthenticated {
        match verdict {
            Verdict::Busy => {
                OpenRefused::new(ErrorCode::Overloaded, "too many passwords to check").into()
            }
            Verdict::Wrong | Verdict::Right => {
                let principal: String = self.principal.chars().take(64).collect();
                self.denial(Shown::Password, OpenRefused::wrong_password(&principal), by).into()
            }
        }
    }

    /// A denial by a handler with its reason, or else by the store.
    fn denial(&self, shown: Shown, refusal: OpenRefused, by: Option<(&str, &str)>) -> Denial {
        let (verified, unverified) = match self.rules.store.principal(self.principal) {
            Some(_) => (self.principal, ""),
            None => ("", self.principal),
        };
        let (handler, reason) = by.unzip();
        let unverified = [unverified, self.password.unwrap_or_default()];
        Denial {
            shown,
            principal: verified.chars().take(64).collect(),
            handler: handler.unwrap_or(SYSTEM_HANDLER).to_owned(),
            reason: reason.and_then(|reason| loggable_reason(reason, unverified)),
            refusal,
        }
    }
}

fn too_often(wait: Duration) -> OpenRefused {
    metrics::authentication_failed("unchecked");
    let text = "too many wrong passwords for this principal came from this address";
    OpenRefused::later(ErrorCode::TooManyRequests, text, wait)
}
