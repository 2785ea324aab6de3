//! Authenticates clients: by a token, by a certificate, or by the handlers of the security store.
//!
//! The rules are those that this node has applied. Credentials that they accept cost no message to another node. Others
//! may be newer than the rules, so the node catches up with the leader before it calls them wrong.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::context::GatewayContext;
use crate::session::credentials::denial::{Denial, NotAuthenticated, Shown};
use crate::session::credentials::external::token::{Fault, Token};
use crate::session::credentials::external::{Identity, authority, key_updates};
use crate::session::credentials::secret::{Secret, hexadecimal};
use crate::session::credentials::{attempt, barrier, control_handler};
use crate::session::open::ClientAddress;
use crate::session::refusal::{self, OpenRefused};
use quorate_domain::limits::ROLES_MAX;
use quorate_domain::security::logins::Logins;
use quorate_domain::security::store::{
    Issuer, SYSTEM_HANDLER, SecurityStore, Token as StoredToken,
};
use quorate_domain::session::filter::{Filtered, roles_property};
use quorate_domain::session::profile::{EXPIRY_TIME, GRANTED, SIGNING_KEY, TOKEN_DIGEST, granted};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Credentials;
use quorate_replication::ReadError;
use quorate_runtime::telemetry::event;

/// When a client may show a token again whose key is not known yet, in milliseconds.
const UNKNOWN_KEY_RETRY_MS: u32 = 1_000;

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
            GRANTED => granted(self.properties.clone()).remove(GRANTED).map(Cow::Owned),
            _ => self.properties.get(key).map(|value| value.as_str().into()),
        }
    }

    fn roles(&self) -> &[String] {
        &self.roles
    }
}

/// The security rules at one entry of the log, without the rest of the state, which would keep all that changes during a
/// check in memory.
pub(super) struct Rules {
    pub(super) store: SecurityStore,
    logins: Logins,
    pub(super) seen: u64,
    /// The handlers that can be asked, in order.
    pub(super) served: Vec<String>,
    /// The time by which credentials expire, in milliseconds since 1970.
    now_ms: u64,
}

/// What a client has sent.
#[derive(Clone, Copy)]
struct Applicant<'a> {
    client: &'a ClientAddress,
    credentials: &'a Credentials,
    /// The session properties that it has chosen.
    proposed: &'a BTreeMap<String, String>,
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
    authenticate_proposing(context, client, credentials, &BTreeMap::new()).await
}

/// As [`authenticate`], for a client that has chosen session properties, which the handlers see.
///
/// # Errors
/// As [`authenticate`].
pub async fn authenticate_proposing(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    credentials: &Credentials,
    proposed: &BTreeMap<String, String>,
) -> Result<Authenticated, OpenRefused> {
    check_rules(context)?;
    consider(context, Applicant { client, credentials, proposed }).await
}

/// Whether a password is the token of a trusted issuer, whose check needs no hash.
pub(crate) fn is_trusted_token(context: &GatewayContext, principal: &str, password: &str) -> bool {
    let view = context.replication.shared_view();
    let store = view.configuration().security().store();
    store.principal(principal).is_none() && token_of_issuer(store, password).is_some()
}

fn token_of_issuer<'a>(store: &SecurityStore, text: &'a str) -> Option<Token<'a>> {
    Token::parse(text).ok().filter(|token| token.issuer(store).err() != Some(Fault::Issuer))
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
    let proposed = BTreeMap::new();
    consider(context, Applicant { client, credentials, proposed: &proposed }).await
}

async fn consider(
    context: &Arc<GatewayContext>,
    applicant: Applicant<'_>,
) -> Result<Authenticated, OpenRefused> {
    // Boxed, so that the tasks of connections do not reserve room for it.
    let rules = Box::new(Rules::of(context));
    match Box::pin(rules.decide(context, applicant)).await {
        Ok(authenticated) => Ok(authenticated),
        Err(NotAuthenticated::Undecided(refusal)) => Err(refusal),
        Err(NotAuthenticated::Denied(denial)) => {
            Box::pin(reconsider(context, applicant, &rules, denial)).await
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
    applicant: Applicant<'_>,
    former: &Rules,
    mut denial: Box<Denial>,
) -> Result<Authenticated, OpenRefused> {
    let Applicant { client, credentials, .. } = applicant;
    let are_keys_current = match former.issuer_lacking_key(credentials) {
        Some(issuer) => key_updates::request(context, issuer).await,
        None => false,
    };
    let caught_up = catch_up(context).await;
    let rules = Rules::of(context);
    if rules.may_decide_otherwise(former, credentials) {
        denial = match rules.decide(context, applicant).await {
            Ok(authenticated) => return Ok(authenticated),
            Err(NotAuthenticated::Undecided(refusal)) => return Err(refusal),
            Err(NotAuthenticated::Denied(denial)) => denial,
        };
    }
    if !are_keys_current && rules.may_learn_key(credentials) {
        let text = "the token's key (kid) is not known, and the issuer's keys have not been read again yet";
        denial.refusal = OpenRefused::passing(ErrorCode::Deadline, text, UNKNOWN_KEY_RETRY_MS);
    }
    // Also if it is not confirmed: guesses are recorded and limited during an outage too.
    denial.record(context, client);
    Err(match caught_up {
        Ok(()) => denial.refusal,
        Err(unconfirmed) => unconfirmed,
    })
}

impl Rules {
    pub(super) fn of(context: &GatewayContext) -> Self {
        let view = context.replication.shared_view();
        let store = view.configuration().security().store().clone();
        let is_served = |handler: &&str| {
            *handler == SYSTEM_HANDLER || control_handler::is_served(context, handler)
        };
        let served = store.handlers().into_iter().filter(is_served).map(str::to_owned).collect();
        // Log time does not advance while the whole cluster is down, and credentials are valid by the calendar.
        let now_ms = context.clock.wall_ms();
        let logins = view.configuration().logins().clone();
        Self { store, logins, seen: view.applied(), served, now_ms }
    }

    /// Whether credentials that the `former` rules have denied are worth a second check. For a password that takes
    /// another hash and counts as another guess, and a handler would be asked twice, so changes that concern others must
    /// not cause it.
    fn may_decide_otherwise(&self, former: &Self, credentials: &Credentials) -> bool {
        let have_handlers_changed = self.served != former.served;
        let is_for_issuer = |rules: &Self| rules.web_token(credentials).is_some();
        if is_for_issuer(self) || is_for_issuer(former) {
            return self.seen != former.seen;
        }
        match credentials {
            Credentials::Anonymous => {
                have_handlers_changed || self.store.anonymous() != former.store.anonymous()
            }
            Credentials::Password { principal, .. } => {
                have_handlers_changed || self.hash_of(principal) != former.hash_of(principal)
            }
            Credentials::Token(token) => {
                have_handlers_changed || self.by_stored_token(token).is_some()
            }
            Credentials::Certificate => true,
        }
    }

    pub(super) fn hash_of(&self, principal: &str) -> Option<&str> {
        self.store.principal(principal).map(|principal| &*principal.password)
    }

    async fn decide(
        &self,
        context: &Arc<GatewayContext>,
        Applicant { client, credentials, proposed }: Applicant<'_>,
    ) -> Result<Authenticated, NotAuthenticated> {
        if let Some(token) = self.web_token(credentials) {
            return self
                .by_web_token(&token)
                .inspect(|it| self.log_dropped_claims(context, &token, &it.principal));
        }
        let (shown, authenticated) = match credentials {
            Credentials::Certificate => return self.by_certificate(client),
            Credentials::Anonymous => {
                return attempt::by_password(context, client, self, "", None, proposed).await;
            }
            Credentials::Password { principal, password } => {
                let password = Some(password.as_str());
                let asking =
                    attempt::by_password(context, client, self, principal, password, proposed);
                (Shown::Password, asking.await?)
            }
            Credentials::Token(token) => {
                if let Some(authenticated) = self.by_stored_token(token) {
                    return Ok(authenticated);
                }
                if Secret::read(token).is_some()
                    && self.served.iter().any(|it| it != SYSTEM_HANDLER)
                {
                    // The token may be newer than the rules here, and a handler must not learn a valid one.
                    Box::pin(catch_up(context)).await.map_err(NotAuthenticated::Undecided)?;
                    if let Some(authenticated) = Self::of(context).by_stored_token(token) {
                        return Ok(authenticated);
                    }
                }
                let allowed = attempt::by_token(context, client, self, token, proposed).await?;
                let unclaimed = || token_denial(Token::parse(token).err().unwrap_or(Fault::Issuer));
                (Shown::Token, allowed.ok_or_else(unclaimed)?)
            }
        };
        // A handler may allow any name.
        if self.logins.revocation(&authenticated.principal).is_some_and(|it| it.is_blocked) {
            return Err(revoked(shown, authenticated.principal).into());
        }
        Ok(authenticated)
    }

    fn by_certificate(&self, client: &ClientAddress) -> Result<Authenticated, NotAuthenticated> {
        if let Some(identity) = authority::identify(&self.store, client, self.now_ms) {
            let denial = |cause: String| {
                Denial::explained(Shown::Certificate, ErrorCode::BadCredentials, &cause)
            };
            return self.vouched_for(Shown::Certificate, identity.map_err(denial)?);
        }
        let text = match client.certified_principal() {
            Some((principal, issued_ms)) if self.store.principal(principal).is_some() => {
                if self.logins.refuses(principal, Some(issued_ms)) {
                    return Err(revoked(Shown::Certificate, principal.to_owned()).into());
                }
                return Ok(self.known(principal));
            }
            // So that a certificate ends with its principal.
            Some((principal, _)) => {
                format!("there is no principal {principal:?}, whose certificate came")
            }
            None => {
                "no client certificate came, or the node's client.certificates is false".to_owned()
            }
        };
        let principal = client.certified_principal().unwrap_or_default().0.to_owned();
        let refusal = OpenRefused::new(ErrorCode::BadCredentials, text);
        Err(Denial { principal, ..Denial::new(Shown::Certificate, refusal) }.into())
    }

    fn by_stored_token(&self, token: &str) -> Option<Authenticated> {
        let hash = hexadecimal(&Secret::read(token)?.hash());
        let token = self.store.token(&hash).filter(|token| token.until_ms > self.now_ms)?;
        let expiry = (EXPIRY_TIME.to_owned(), token.until_ms.to_string());
        let digest = (TOKEN_DIGEST.to_owned(), StoredToken::digest(&hash).to_owned());
        Some(Authenticated { properties: [expiry, digest].into(), ..self.known(&token.principal) })
    }

    /// The JSON Web Token in the credentials, if it names a trusted issuer. It then decides alone, and is never a guess.
    fn web_token<'a>(&self, credentials: &'a Credentials) -> Option<Token<'a>> {
        let text = match credentials {
            Credentials::Token(token) => token,
            Credentials::Password { principal, password } if self.hash_of(principal).is_none() => {
                password
            }
            Credentials::Password { .. } | Credentials::Anonymous | Credentials::Certificate => {
                return None;
            }
        };
        token_of_issuer(&self.store, text)
    }

    pub(super) fn by_web_token(
        &self,
        token: &Token<'_>,
    ) -> Result<Authenticated, NotAuthenticated> {
        let (name, issuer) = token.issuer(&self.store).map_err(token_denial)?;
        let key =
            token.verify(self.keys_of(name, issuer), token.tenant(issuer)).map_err(token_denial)?;
        let denial = |fault: Fault| Denial {
            principal: token.principal(name, issuer).unwrap_or_default(),
            ..token_denial(fault)
        };
        let mut identity =
            token.identity(&self.store, (name, issuer), self.now_ms).map_err(denial)?;
        identity.properties.insert(SIGNING_KEY.to_owned(), key);
        if self.store.list_properties().iter().any(|list| identity.properties.contains_key(*list)) {
            identity.properties.insert(TOKEN_DIGEST.to_owned(), token.digest());
        }
        self.vouched_for(Shown::Token, identity)
    }

    /// Logs each finding once, because all tokens of an issuer usually have the same form.
    fn log_dropped_claims(&self, context: &GatewayContext, token: &Token<'_>, principal: &str) {
        let Some((issuer, _)) = principal.split_once(':') else { return };
        for reason in token.dropped_claims(&self.store, issuer) {
            let mut logged = context.credentials.dropped_claims.lock();
            if logged.is_new(&reason) {
                tracing::warn!(
                    event = event::CLAIM_DROPPED,
                    principal,
                    reason,
                    "a claim of a token cannot be used"
                );
            }
        }
    }

    fn keys_of<'a>(&'a self, name: &str, issuer: &'a Issuer) -> Option<&'a str> {
        issuer.keys.as_deref().or_else(|| self.logins.key_set(name).map(|set| &*set.keys))
    }

    /// The issuer of a token whose key is unknown, if its provider may have published that key since the last read.
    pub(super) fn issuer_lacking_key(&self, credentials: &Credentials) -> Option<&str> {
        let token = self.web_token(credentials)?;
        let (name, issuer) = token.issuer(&self.store).ok().filter(|(_, it)| it.keys.is_none())?;
        token.lacks_key(self.keys_of(name, issuer)).then_some(name)
    }

    /// Whether the token's key is unknown, and was not withdrawn, so that a retry may succeed.
    fn may_learn_key(&self, credentials: &Credentials) -> bool {
        self.issuer_lacking_key(credentials).is_some_and(|issuer| {
            let stored = self.logins.key_set(issuer).zip(self.web_token(credentials));
            !stored.is_some_and(|(set, token)| token.has_withdrawn_key(&set.keys))
        })
    }

    /// An identity of an issuer or an authority. It does not get the roles of named principals.
    fn vouched_for(
        &self,
        shown: Shown,
        Identity { principal, mut roles, mut properties, issued_ms, until_ms }: Identity,
    ) -> Result<Authenticated, NotAuthenticated> {
        if self.logins.refuses(&principal, Some(issued_ms)) {
            return Err(revoked(shown, principal).into());
        }
        roles.sort_unstable();
        roles.dedup();
        roles.truncate(ROLES_MAX);
        properties.insert(EXPIRY_TIME.to_owned(), until_ms.to_string());
        Ok(Authenticated { principal, roles, properties, seen: self.seen })
    }

    /// Whom the store knows.
    pub(super) fn known(&self, principal: &str) -> Authenticated {
        let (principal, roles) = (principal.to_owned(), self.store.roles_of(principal));
        Authenticated { principal, roles, properties: BTreeMap::new(), seen: self.seen }
    }
}

fn token_denial(fault: Fault) -> Denial {
    Denial::explained(Shown::Token, fault.code(), &fault.explained())
}

fn revoked(shown: Shown, principal: String) -> Denial {
    let cause = "the name is blocked, or the credentials were issued before its revocation; \
        request new credentials, or ask an administrator";
    Denial { principal, ..Denial::explained(shown, ErrorCode::CredentialsRevoked, cause) }
}
