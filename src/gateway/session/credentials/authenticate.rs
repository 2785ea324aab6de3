//! Authenticates clients: asks the handlers of the security store in order, until one decides.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::session::credentials::control_handler;
use crate::session::credentials::password::Verdict;
use crate::session::credentials::secret::{Secret, hexadecimal};
use crate::session::open::ClientAddress;
use crate::session::refusal::OpenRefused;
use quorate_domain::security::script::AnonymousPolicy;
use quorate_domain::security::store::{SYSTEM_HANDLER, SecurityStore};
use quorate_domain::session::filter::{Filtered, roles_property};
use quorate_domain::session::profile::{EXPIRY_TIME, normalized};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Credentials;
use quorate_protocol::read::authentication::{Allowance, CredentialsVerdict, ShownCredentials};
use quorate_runtime::telemetry::{event, metrics};

/// Shortest delay of the answer to a wrong password.
const WRONG_CREDENTIALS_DELAY: Duration = Duration::from_millis(200);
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

/// A client that shows a password, or nothing.
struct Attempt<'a> {
    context: &'a Arc<GatewayContext>,
    client: &'a ClientAddress,
    store: SecurityStore,
    /// Empty is anonymous.
    principal: &'a str,
    password: Option<&'a str>,
}

/// Who a client with these credentials is, as this node's own state and the handlers know it.
pub async fn authenticate(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    credentials: &Credentials,
) -> Result<Authenticated, OpenRefused> {
    // The state would keep all that changes meanwhile in memory.
    let store = context.replication.view().configuration().security().store().clone();
    let (principal, password) = match credentials {
        Credentials::Anonymous => ("", None),
        Credentials::Password { principal, password } => (&**principal, Some(&**password)),
        Credentials::Token(token) => return by_token(context, client, &store, token).await,
        Credentials::Certificate => return by_certificate(context, client, &store),
    };
    let attempt = Attempt { context, client, store, principal, password };
    if principal.is_empty() && password.is_some() {
        // A directory may accept a password of nobody.
        return attempt.refuse(None).await;
    }
    attempt.decide().await
}

fn by_certificate(
    context: &GatewayContext,
    client: &ClientAddress,
    store: &SecurityStore,
) -> Result<Authenticated, OpenRefused> {
    let text = match &client.certificate {
        Some(principal) if store.principal(principal).is_some() => {
            return Ok(known(store, principal));
        }
        // So that a certificate ends with its principal.
        Some(principal) => format!("there is no principal {principal:?}, whose certificate came"),
        None => "no client certificate came, or the node's client.certificates is false".to_owned(),
    };
    let principal = client.certificate.as_deref().unwrap_or_default();
    log_refusal(context, "certificate", client, principal, SYSTEM_HANDLER, None);
    Err(OpenRefused::new(ErrorCode::BadCredentials, text))
}

async fn by_token(
    context: &GatewayContext,
    client: &ClientAddress,
    store: &SecurityStore,
    token: &str,
) -> Result<Authenticated, OpenRefused> {
    let hash = Secret::read(token).map(|secret| hexadecimal(&secret.hash()));
    let found = hash.and_then(|hash| store.token(&hash));
    // Log time does not advance while the whole cluster is down, and a token is valid by the calendar.
    let now_ms = context.replication.view().wall_time_ms().max(context.clock.wall_ms());
    match found.filter(|token| token.until_ms > now_ms) {
        Some(token) => {
            let expiry = (EXPIRY_TIME.to_owned(), token.until_ms.to_string());
            Ok(Authenticated { properties: [expiry].into(), ..known(store, &token.principal) })
        }
        None => {
            log_refusal(context, "token", client, "", SYSTEM_HANDLER, None);
            tokio::time::sleep(WRONG_CREDENTIALS_DELAY).await;
            let text = "the token is not known, or no longer valid";
            Err(OpenRefused::new(ErrorCode::BadCredentials, text))
        }
    }
}

/// Whom the store knows.
fn known(store: &SecurityStore, principal: &str) -> Authenticated {
    let (principal, roles) = (principal.to_owned(), store.roles_of(principal));
    Authenticated { principal, roles, properties: BTreeMap::new() }
}

impl Attempt<'_> {
    /// The first handler that does not abstain decides.
    async fn decide(&self) -> Result<Authenticated, OpenRefused> {
        let handlers = self.store.handlers();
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
                Some(CredentialsVerdict::Allow(allowance)) => return Ok(self.allowed(allowance)),
                Some(CredentialsVerdict::Deny(reason)) => {
                    return self.refuse(Some((handler, &reason))).await;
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
                Err(OpenRefused::new(ErrorCode::Deadline, text))
            }
            // Whether one has denied it or none knows it must not be seen.
            None => self.refuse(None).await,
        }
    }

    /// Asks the system handler; none: it abstains.
    async fn ask_store(&self) -> Result<Option<Authenticated>, OpenRefused> {
        let Some(password) = self.password else {
            return match self.store.anonymous() {
                AnonymousPolicy::Allow => Ok(Some(known(&self.store, ""))),
                AnonymousPolicy::Deny => self.refuse(None).await.map(Some),
                AnonymousPolicy::Abstain => Ok(None),
            };
        };
        let Some(principal) = self.store.principal(self.principal) else { return Ok(None) };
        match self.check(Some(&principal.password), password).await {
            Verdict::Right => Ok(Some(known(&self.store, self.principal))),
            verdict => Err(self.refusal_of(verdict, SYSTEM_HANDLER, None).await),
        }
    }

    /// The credentials as a client that is a handler receives them.
    fn shown(&self) -> Result<ShownCredentials, OpenRefused> {
        let passwords = &self.context.credentials.passwords;
        if self.password.is_some()
            && let Some(wait) = self.client.network.and_then(|from| passwords.throttle.waits(from))
        {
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
            roles: self.store.roles_with(self.principal, &roles),
            properties: properties.chain(expiry).collect(),
        }
    }

    /// Refuses the client, on behalf of the handler that has decided. That takes as long as to find that a password is
    /// wrong, and counts as much.
    async fn refuse(&self, by: Option<(&str, &str)>) -> Result<Authenticated, OpenRefused> {
        let (handler, reason) = by.unzip();
        let handler = handler.unwrap_or(SYSTEM_HANDLER);
        let Some(password) = self.password else {
            log_refusal(self.context, "anonymous", self.client, "", handler, reason);
            let text = "give a principal and its password";
            return Err(OpenRefused::new(ErrorCode::AnonymousRefused, text));
        };
        let verdict = self.check(None, password).await;
        let has_handlers = self.store.handlers().iter().any(|handler| *handler != SYSTEM_HANDLER);
        if verdict != Verdict::Wrong && has_handlers {
            // They have tried it, however many came at once.
            self.context.credentials.passwords.throttle.count_wrong(self.client.network);
        }
        Err(self.refusal_of(verdict, handler, reason).await)
    }

    /// Checks the password against a stored one; none: it is wrong.
    async fn check(&self, stored: Option<&str>, password: &str) -> Verdict {
        let Self { context, client, .. } = self;
        context
            .credentials
            .passwords
            .check(&context.supervisor, client.network, stored, password)
            .await
    }

    /// The answer to a password that was not found right.
    async fn refusal_of(
        &self,
        verdict: Verdict,
        handler: &str,
        reason: Option<&str>,
    ) -> OpenRefused {
        match verdict {
            Verdict::Busy => OpenRefused::new(ErrorCode::Overloaded, "too many passwords to check"),
            Verdict::TooOften(wait) => too_often(wait),
            Verdict::Wrong | Verdict::Right => {
                let principal: String = self.principal.chars().take(64).collect();
                log_refusal(self.context, "password", self.client, &principal, handler, reason);
                tokio::time::sleep(WRONG_CREDENTIALS_DELAY).await;
                OpenRefused::wrong_password(&principal)
            }
        }
    }
}

fn too_often(wait: Duration) -> OpenRefused {
    metrics::authentication_failed("unchecked");
    let text = "too many wrong passwords came from this address";
    OpenRefused::later(ErrorCode::TooManyRequests, text, wait)
}

fn log_refusal(
    context: &GatewayContext,
    kind: &'static str,
    client: &ClientAddress,
    principal: &str,
    handler: &str,
    reason: Option<&str>,
) {
    context.credentials.refusals.count(kind, principal, &client.remote.ip().to_string());
    metrics::authentication_failed(kind);
    let reason: Option<String> = reason.map(|reason| reason.chars().take(256).collect());
    tracing::warn!(
        event = event::AUTHENTICATION_FAILED,
        principal,
        remote = %client.remote,
        handler,
        reason,
        "credentials were refused"
    );
}
