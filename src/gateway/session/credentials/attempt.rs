//! One login that the authentication handlers decide: they are asked in order, until one does not abstain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::permits::counted;
use crate::session::credentials::authenticate::{Authenticated, Rules};
use crate::session::credentials::control_handler;
use crate::session::credentials::denial::{Denial, NotAuthenticated, Shown, loggable_reason};
use crate::session::credentials::external::is_token;
use crate::session::credentials::external::token::{Fault, TOKEN_BYTES_MAX};
use crate::session::credentials::password::Verdict;
use crate::session::credentials::password_gate::Login;
use crate::session::open::ClientAddress;
use crate::session::refusal::OpenRefused;
use quorate_domain::limits::Limit;
use quorate_domain::security::script::AnonymousPolicy;
use quorate_domain::security::store::SYSTEM_HANDLER;
use quorate_domain::session::profile::{EXPIRY_TIME, normalized};
use quorate_protocol::ErrorCode;
use quorate_protocol::read::authentication::{Allowance, CredentialsVerdict, ShownCredentials};
use quorate_runtime::telemetry::{event, metrics};

/// How long a handler that is a client may take. If it has not answered by then, the next one is asked.
const HANDLER_TIME: Duration = Duration::from_secs(2);
/// How long all of them may take, in equal parts: clients expect an answer within 3 s.
const HANDLERS_TIME: Duration = Duration::from_millis(2_400);
/// The answer to a password that has the form of a JSON Web Token. It is the same whether or not the principal exists.
const TOKEN_AS_PASSWORD: &str = "the token in the password was not accepted; check that the security rules trust \
    its issuer (iss), and that the user name is not a stored principal";

/// The least time for refusing a password while a handler is away. Only a stored principal's password is hashed then, and a
/// quicker answer would tell that a name is not stored.
const UNHEARD_TIME: Duration = Duration::from_millis(500);

/// A client that shows a password, a token, or nothing.
struct Attempt<'a> {
    context: &'a Arc<GatewayContext>,
    client: &'a ClientAddress,
    rules: &'a Rules,
    /// Empty for an anonymous client, and with a token.
    principal: &'a str,
    password: Option<&'a str>,
    token: Option<&'a str>,
    /// The session properties that the client proposes.
    proposed: &'a BTreeMap<String, String>,
}

/// A handler that might have allowed the client, but is absent or silent. The client can try again.
struct Unheard<'a> {
    handler: &'a str,
    is_connected: bool,
    /// Another handler has seen the credentials, and has abstained.
    has_abstention: bool,
}

impl Unheard<'_> {
    fn refusal(self) -> OpenRefused {
        let state = if self.is_connected { "has not answered" } else { "is not connected" };
        let text = format!(
            "the authentication handler {} {state}, and no other handler accepts these credentials; \
             check them, or try again when it is back",
            self.handler
        );
        OpenRefused::new(ErrorCode::Deadline, text)
    }
}

/// Decides on a password, or on an anonymous client, which has an empty principal and no password.
pub(super) async fn by_password(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    rules: &Rules,
    principal: &str,
    password: Option<&str>,
    proposed: &BTreeMap<String, String>,
) -> Result<Authenticated, NotAuthenticated> {
    let attempt = Attempt { context, client, rules, principal, password, token: None, proposed };
    if principal.is_empty() && password.is_some() {
        // A directory may accept a password of nobody.
        return Err(attempt.refuse(None).await);
    }
    let mut unheard = None;
    let began = context.clock.now();
    let decided = attempt.decide(&mut unheard).await;
    if unheard.is_some() && password.is_some() && !matches!(decided, Ok(Some(_))) {
        tokio::time::sleep_until(began + UNHEARD_TIME).await;
    }
    let refused = match decided {
        Ok(Some(authenticated)) => return Ok(authenticated),
        Ok(None) => match unheard.take_if(|it| password.is_none() || !it.has_abstention) {
            // Nobody has judged a password, so there was no guess.
            Some(unheard) => return Err(unheard.refusal().into()),
            // Whether one has denied it or none knows it must not be seen.
            None => attempt.refuse(None).await,
        },
        Err(refused) => refused,
    };
    // A stored principal's wrong password gets the same answer as an unknown name, or the answer would tell which exist.
    Err(match (refused, unheard.filter(|_| password.is_some()).map(Unheard::refusal)) {
        (NotAuthenticated::Denied(denial), Some(refusal)) => Denial { refusal, ..*denial }.into(),
        (NotAuthenticated::Undecided(_), Some(refusal)) => refusal.into(),
        (refused, None) => refused,
    })
}

/// Decides on a token that no rule has claimed; `None` if every handler abstains. A refusal never counts as a guess.
pub(super) async fn by_token(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    rules: &Rules,
    token: &str,
    proposed: &BTreeMap<String, String>,
) -> Result<Option<Authenticated>, NotAuthenticated> {
    if !(1..=TOKEN_BYTES_MAX).contains(&token.len()) {
        return Ok(None);
    }
    let token = Some(token);
    let attempt =
        Attempt { context, client, rules, principal: "", password: None, token, proposed };
    let mut unheard = None;
    match (attempt.decide(&mut unheard).await?, unheard) {
        (None, Some(unheard)) => Err(unheard.refusal().into()),
        (allowed, _) => Ok(allowed),
    }
}

impl<'r> Attempt<'r> {
    /// The first handler that does not abstain decides; `None` if none does. Whatever the result, `unheard` gets a handler
    /// that is absent or was silent.
    async fn decide(
        &self,
        unheard: &mut Option<Unheard<'r>>,
    ) -> Result<Option<Authenticated>, NotAuthenticated> {
        let handlers = self.rules.store.handlers();
        let clients = handlers.iter().filter(|handler| **handler != SYSTEM_HANDLER).count();
        let time = HANDLER_TIME.min(HANDLERS_TIME / u32::try_from(clients.max(1)).unwrap_or(1));
        let is_absent = |handler: &str| !self.rules.served.iter().any(|it| it == handler);
        let mut has_abstention = false;
        let absent = handlers.iter().copied().find(|handler| is_absent(handler));
        *unheard = absent.map(|handler| Unheard { handler, is_connected: false, has_abstention });
        for handler in handlers {
            if handler == SYSTEM_HANDLER {
                match self.ask_store().await? {
                    Some(authenticated) => return Ok(Some(authenticated)),
                    None => continue,
                }
            }
            if is_absent(handler) {
                continue;
            }
            let deadline = self.context.clock.now() + time;
            match control_handler::ask(self.context, handler, &self.shown()?, deadline).await {
                Some(CredentialsVerdict::Abstain) => has_abstention = true,
                Some(CredentialsVerdict::Allow(allowance)) => {
                    return self.allow(handler, self.principal, allowance).await.map(Some);
                }
                Some(CredentialsVerdict::AllowAs { principal, allowance }) => {
                    return self.allow(handler, &principal, allowance).await.map(Some);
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
                    *unheard = Some(Unheard { handler, is_connected: true, has_abstention });
                }
            }
        }
        if let Some(unheard) = unheard {
            unheard.has_abstention = has_abstention;
        }
        Ok(None)
    }

    /// Asks the system handler; none: it abstains.
    async fn ask_store(&self) -> Result<Option<Authenticated>, NotAuthenticated> {
        if self.token.is_some() {
            return Ok(None);
        }
        let Some(password) = self.password else {
            return match self.rules.store.anonymous() {
                AnonymousPolicy::Allow if self.context.limits.refuses_anonymous => {
                    let text = "this node has the setting security.anonymous = false; give a principal and its password";
                    let refusal = OpenRefused::new(ErrorCode::AnonymousRefused, text);
                    Err(self.denial(Shown::Nothing, refusal, None).into())
                }
                AnonymousPolicy::Allow => Ok(Some(self.rules.known(""))),
                AnonymousPolicy::Deny => Err(self.refuse(None).await),
                AnonymousPolicy::Abstain => Ok(None),
            };
        };
        let Some(hash) = self.rules.hash_of(self.principal) else { return Ok(None) };
        match self.check(Some(hash), password).await? {
            Verdict::Right => {
                self.context.credentials.gate.logged_in(self.login(password));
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
            return Err(self.too_often(wait));
        }
        Ok(ShownCredentials {
            id: quorate_runtime::entropy::number()
                .map_err(|error| OpenRefused::new(ErrorCode::Internal, error))?,
            principal: self.principal.to_owned(),
            password: self.password.map(str::to_owned),
            address: self.client.remote.to_string(),
            token: self.token.map(str::to_owned),
            properties: self.proposed.clone(),
        })
    }

    /// Accepts the client as `principal`, unless the handler may not give it that name.
    async fn allow(
        &self,
        handler: &str,
        principal: &str,
        allowance: Allowance,
    ) -> Result<Authenticated, NotAuthenticated> {
        if let Some(fault) = self.fault_of_name(principal) {
            return Err(self.refuse(Some((handler, fault))).await);
        }
        if let Some(password) = self.password {
            self.context.credentials.gate.logged_in(self.login(password));
        }
        Ok(self.allowed(principal, allowance))
    }

    /// Why a handler cannot give this name. A handler that follows `system` decides only on names that the store does
    /// not have, and a token must not be a way around that order.
    fn fault_of_name(&self, principal: &str) -> Option<&'static str> {
        let store = &self.rules.store;
        if store.split_external(principal).is_some() {
            return Some(
                "the handler allowed a name that belongs to a trusted issuer or authority",
            );
        }
        if store.is_ticket_user(principal) {
            return Some("the handler allowed a name that belongs to the tickets of a backend");
        }
        if self.token.is_none() {
            return (principal != self.principal)
                .then_some("the handler named another principal than the client did");
        }
        if principal.is_empty() {
            return Some("the handler allowed a token without naming a principal");
        }
        store
            .principal(principal)
            .map(|_| "the handler gave a token the name of a stored principal")
    }

    fn allowed(&self, principal: &str, allowance: Allowance) -> Authenticated {
        let Allowance { roles, properties, valid_ms } = allowance;
        let properties = properties.into_iter().map(|(key, value)| {
            let value = normalized(&key, &value);
            (key, value)
        });
        let until_ms = valid_ms.map(|ms| self.context.clock.wall_ms().saturating_add(ms));
        let expiry = until_ms.map(|until_ms| (EXPIRY_TIME.to_owned(), until_ms.to_string()));
        Authenticated {
            principal: principal.to_owned(),
            roles: self.rules.store.roles_with(principal, &roles),
            properties: properties.chain(expiry).collect(),
            seen: self.rules.seen,
        }
    }

    /// Refuses the client, on behalf of the handler that has decided. That takes as long as to find that a password is
    /// wrong, and counts as much.
    async fn refuse(&self, by: Option<(&str, &str)>) -> NotAuthenticated {
        if self.token.is_some() {
            let refusal = OpenRefused::bad_credentials(&Fault::Form.explained());
            return self.denial(Shown::Token, refusal, by).into();
        }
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
        gate.check(supervisor, self.login(password), stored)
            .await
            .map_err(|wait| self.too_often(wait))
    }

    fn login<'a>(&'a self, password: &'a str) -> Login<'a> {
        Login { network: self.client.network, principal: self.principal, password }
    }

    /// The answer to a password that was not found right.
    fn refusal_of(&self, verdict: Verdict, by: Option<(&str, &str)>) -> NotAuthenticated {
        match verdict {
            Verdict::Busy => {
                let exceeded = counted(Limit::PasswordChecks.exceeded());
                let text = format!("too many passwords to check: {exceeded}");
                OpenRefused::new(ErrorCode::Overloaded, text).into()
            }
            Verdict::Wrong | Verdict::Right => {
                let principal: String = self.principal.chars().take(64).collect();
                let refusal = match self.password.is_some_and(is_token) {
                    true => OpenRefused::bad_credentials(TOKEN_AS_PASSWORD),
                    false => OpenRefused::wrong_password(&principal),
                };
                self.denial(Shown::Password, refusal, by).into()
            }
        }
    }

    fn too_often(&self, wait: Duration) -> OpenRefused {
        metrics::authentication_failed("unchecked");
        let principal = self.rules.store.principal(self.principal).map_or("", |_| self.principal);
        tracing::warn!(
            event = event::GUESSES_LIMITED,
            principal,
            remote = %self.client.remote,
            "a password was not checked, because too many wrong ones came from its address"
        );
        let text = format!(
            "too many wrong passwords for this principal came from this address; try again in {} s",
            wait.as_secs() + 1
        );
        OpenRefused::later(ErrorCode::TooManyRequests, text, wait)
    }

    /// A denial by a handler with its reason, or else by the store.
    fn denial(&self, shown: Shown, refusal: OpenRefused, by: Option<(&str, &str)>) -> Denial {
        let (verified, unverified) = match self.rules.store.principal(self.principal) {
            Some(_) => (self.principal, ""),
            None => ("", self.principal),
        };
        let (handler, reason) = by.unzip();
        let unverified = [unverified, self.password.or(self.token).unwrap_or_default()];
        Denial {
            shown,
            principal: verified.chars().take(64).collect(),
            handler: handler.unwrap_or(SYSTEM_HANDLER).to_owned(),
            reason: reason.and_then(|reason| loggable_reason(reason, unverified)),
            refusal,
        }
    }
}
