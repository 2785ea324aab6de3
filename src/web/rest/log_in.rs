//! Credentials for browsers: tickets, and the cookie of the console, which has a token.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::WebContext;
use crate::client_stream::ClientConnection;
use crate::credentials::ticket_users::TicketUser;
use crate::credentials::tickets::{Content, TICKET_TIME};
use crate::credentials::{credentials_of, ticket_quorum};
use crate::pool::Taken;
use crate::pool::Upload;
use crate::problem::Problem;
use crate::rest::{json, whole};
use quorate_domain::id::{Index, SessionId};
use quorate_domain::security::rights::Rights;
use quorate_domain::security::script::Statement;
use quorate_domain::security::store::SecurityStore;
use quorate_domain::session::profile::EXPIRY_TIME;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::session::credentials::authenticate::{Authenticated, authenticate, catch_up};
use quorate_gateway::session::credentials::secret::{Secret, hexadecimal};
use quorate_gateway::session::network_permits::login_key;
use quorate_gateway::session::open::ClientAddress;
use quorate_gateway::session::request::reads::{self, Reader};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Credentials;
use quorate_protocol::read::security::SecurityChange;
use quorate_protocol::read::{Answer, Level, Query, Read};
use quorate_runtime::clock::milliseconds;
use quorate_runtime::telemetry::metrics;

/// How long the console stays logged in.
const LOG_IN_TIME: Duration = Duration::from_secs(12 * 3_600);
/// Browsers drop a cookie of more than 4,096 bytes, including its name.
const COOKIE_TOKEN_BYTES_MAX: usize = 4_000;
/// Bytes of a log-in, and of a request for a ticket.
const LOG_IN_BYTES_MAX: usize = 24 * 1024;

/// A principal and its password.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LogIn {
    principal: String,
    password: String,
}

/// The answer to a log-in.
#[derive(Serialize)]
struct LoggedIn<'a> {
    principal: &'a str,
    expires_in_ms: u64,
}

/// A new ticket.
#[derive(Serialize)]
struct Ticket {
    ticket: String,
    expires_in_ms: u64,
    /// Of the session, if the ticket is for a user.
    #[serde(skip_serializing_if = "Option::is_none")]
    principal: Option<String>,
}

/// Draws a ticket for the user that the body names, or else for the credentials of the request.
pub(super) async fn ticket(
    State(context): State<Arc<WebContext>>,
    ConnectInfo(remote): ConnectInfo<SocketAddr>,
    Extension(connection): Extension<Arc<ClientConnection>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let gateway = &context.gateway;
    let body = login_body(gateway, &connection, body).await?;
    // Some HTTP clients send `null` for a request without a body.
    let is_null = body.trim_ascii() == b"null";
    let mut user =
        if is_null { None } else { TicketUser::read(&body, remote, gateway.clock.wall_ms())? };
    let shown = credentials_of(&headers, context.log_in_cookie())?;
    let credentials = shown.unwrap_or(Credentials::Anonymous);
    let client = context.client(remote);
    // A backend requests a ticket for every visitor, so these tickets have no rate.
    let taken = user.is_none().then_some(Taken::Ticket);
    let shown = check(&context, &client, &credentials, taken).await?;
    if user.is_none() {
        let view = gateway.replication.view();
        check_own_ticket(view.configuration().security().store(), &shown.roles)?;
    }
    let principal = match &user {
        Some(user) => Some(user.identify(&context, &shown).await?.principal),
        None => None,
    };
    let seen = gateway.replication.view().applied();
    if let Some(user) = &mut user {
        user.seen = seen;
    }
    let account = context.pool.account(&shown.principal, &client, gateway.clock.now());
    let content = Content { credentials, user, origin: Some((shown.principal.clone(), seen)) };
    let ticket =
        Box::pin(ticket_quorum::issue(&context, &content, &shown.principal, &account)).await?;
    let ticket = json(&Ticket { ticket, expires_in_ms: milliseconds(TICKET_TIME), principal });
    Ok(([(header::CACHE_CONTROL, "no-store")], ticket).into_response())
}

/// Checks a request for a ticket with the caller's own permissions. From a backend, such a request may stand for a user that it
/// failed to find, whose browser must not receive the backend's permissions.
fn check_own_ticket(store: &SecurityStore, roles: &[String]) -> Result<(), Problem> {
    let has_ticket_roles = |role: &str| !store.ticket_roles(role).is_empty();
    // An included role passes on its permissions, although it does not pass on its ticket roles.
    if store.closure(roles).into_iter().any(has_ticket_roles) {
        let text = "a backend with ticket roles gets no ticket with its own permissions; name a user and roles";
        return Err(Problem::new(ErrorCode::PermissionDenied, text));
    }
    Ok(())
}

/// Such a body is as short as a head, and its client is as unknown.
async fn login_body(
    gateway: &GatewayContext,
    connection: &ClientConnection,
    body: Body,
) -> Result<Bytes, Problem> {
    let reading =
        pin!(whole(Upload::default(), gateway.limits.head_timeout, body, LOG_IN_BYTES_MAX));
    let permit = connection.permit();
    let body = gateway.await_client(Some(&permit), reading).await?;
    permit.take_login_slot_back();
    body.ok_or_else(|| Problem::of(ErrorCode::FrameTooLong))
}

/// Sets the cookie of the console: a new token of the principal.
pub(super) async fn log_in(
    State(context): State<Arc<WebContext>>,
    Extension(connection): Extension<Arc<ClientConnection>>,
    ConnectInfo(remote): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let malformed = |_| {
        let text = "the login body must be {\"principal\":\"NAME\",\"password\":\"…\"}";
        Problem::new(ErrorCode::Malformed, text)
    };
    let gateway = &context.gateway;
    let body = login_body(gateway, &connection, body).await?;
    let LogIn { principal, password } = serde_json::from_slice(&body).map_err(malformed)?;
    let client = context.client(remote);
    let credentials = Credentials::Password { principal, password };
    let shown = check(&context, &client, &credentials, Some(Taken::LogIn)).await?;
    // No logout could reach the token of a cookie that has been replaced.
    if let Some(secret) = context.log_in_cookie().token(&headers).and_then(Secret::read) {
        reads::console_login::log_out(gateway, &hexadecimal(&secret.hash())).await?;
    }
    let is_external = gateway
        .replication
        .view()
        .configuration()
        .security()
        .store()
        .split_external(&shown.principal)
        .is_some();
    if is_external && let Credentials::Password { password: token, .. } = &credentials {
        return keep_web_token(&context, &shown, token);
    }
    if !is_known(gateway.replication.view().configuration().security().store(), &shown) {
        let text = "this client was authenticated by an authentication handler, but cookies are issued only to the \
             cluster's own principals";
        return Err(Problem::new(ErrorCode::PermissionDenied, text));
    }
    let principal = shown.principal;
    let valid_ms = milliseconds(LOG_IN_TIME);
    let made = reads::console_login::log_in(gateway, &client, &principal, shown.seen, valid_ms);
    let token = made.await?;
    Ok(logged_in(&context, &principal, &token, valid_ms))
}

/// Puts a JSON Web Token itself into the cookie, so that each request is checked against its expiry and revocation.
fn keep_web_token(
    context: &WebContext,
    shown: &Authenticated,
    token: &str,
) -> Result<Response, Problem> {
    if token.len() > COOKIE_TOKEN_BYTES_MAX {
        let text = format!(
            "a cookie holds a token of at most {COOKIE_TOKEN_BYTES_MAX} bytes; request a token with fewer claims"
        );
        return Err(Problem::new(ErrorCode::PermissionDenied, text));
    }
    let until_ms: u64 =
        shown.properties.get(EXPIRY_TIME).and_then(|it| it.parse().ok()).unwrap_or(0);
    let valid_ms = until_ms.saturating_sub(context.gateway.clock.wall_ms());
    Ok(logged_in(context, &shown.principal, token, valid_ms.min(milliseconds(LOG_IN_TIME))))
}

fn logged_in(context: &WebContext, principal: &str, token: &str, valid_ms: u64) -> Response {
    metrics::console_login();
    let set = [
        (header::SET_COOKIE, context.log_in_cookie().set(token, valid_ms / 1_000)),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (set, json(&LoggedIn { principal, expires_in_ms: valid_ms })).into_response()
}

/// Whether a token of the principal gives no more than what its client was given. A handler may allow somebody who
/// only has the name of a principal of the cluster, or for a while.
fn is_known(store: &SecurityStore, shown: &Authenticated) -> bool {
    shown.properties.is_empty() && shown.roles == store.roles_of(&shown.principal)
}

/// Deletes the cookie of the console, and the token in it.
pub(super) async fn log_out(
    State(context): State<Arc<WebContext>>,
    ConnectInfo(remote): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let cookie = context.log_in_cookie();
    if let Some(secret) = cookie.token(&headers).and_then(Secret::read) {
        remove_token(&context, remote, hexadecimal(&secret.hash())).await?;
    }
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie.delete())]).into_response())
}

async fn remove_token(
    context: &Arc<WebContext>,
    remote: SocketAddr,
    hash: String,
) -> Result<(), Problem> {
    let owner = || {
        let view = context.gateway.replication.view();
        view.configuration().security().store().token(&hash).map(|it| it.principal.clone())
    };
    if owner().is_none() {
        // Another node may have made it a moment ago. The browser deletes the cookie in any case.
        let _unconfirmed = Box::pin(catch_up(&context.gateway)).await;
    }
    let Some(principal) = owner() else { return Ok(()) };
    if reads::console_login::log_out(&context.gateway, &hash).await? {
        return Ok(());
    }
    let script = Statement::RemoveToken(hash).to_string();
    let (replaces, expected, check) = (false, None, false);
    let query = Query::ChangeSecurity(SecurityChange {
        id: 0,
        script,
        replaces,
        expected,
        check,
        warns: None,
    });
    change(context, context.client(remote), &principal, None, query).await.map(drop)
}

/// Checks credentials, and whether their principal may take one more of these. The request is dropped when its client
/// closes the connection or resets the stream; wrong credentials count all the same.
async fn check(
    context: &Arc<WebContext>,
    client: &ClientAddress,
    credentials: &Credentials,
    what: Option<Taken>,
) -> Result<Authenticated, Problem> {
    let gateway = &context.gateway;
    let patience = gateway.limits.handshake_timeout;
    let turn = gateway.take_login(client, Some(credentials), |logins| {
        logins.take_in_turn(client, login_key(credentials), patience)
    });
    let permit = turn.await?;
    let (web, from, credentials) = (Arc::clone(context), client.clone(), credentials.clone());
    let checking = async move {
        let shown = Box::pin(authenticate(&web.gateway, &from, &credentials)).await;
        drop(permit);
        shown
    };
    let checked = gateway.supervisor.complete("web log-in", checking).await;
    let shown = checked.map_err(|_| Problem::of(ErrorCode::Draining))??;
    if let Some(what) = what {
        let now = gateway.clock.now();
        context.pool.account(&shown.principal, client, now).take(what, now)?;
    }
    Ok(shown)
}

/// Adds or removes a token of a principal that has shown its own credentials. It needs no permission for
/// that, which those who make tokens for others do. `seen`: see [`Reader`].
async fn change(
    context: &Arc<WebContext>,
    client: ClientAddress,
    principal: &str,
    seen: Option<u64>,
    query: Query,
) -> Result<Answer, Problem> {
    let gateway = &context.gateway;
    let reader = Reader {
        session: SessionId::CLUSTER,
        rights: Arc::new(Rights::all()),
        principal: principal.into(),
        address: client.remote.ip().to_string().into(),
        client: Arc::new(client),
        answered: Index::default(),
        fetches: Arc::new(Semaphore::new(1)),
        sessionless: None,
        seen,
    };
    let read = Read { level: Level::Local, at_least: None, deadline_ms: None, query };
    match Box::pin(reads::answer(gateway, &reader, &read)).await.reply.answer {
        Answer::Refused { code, text, retry_ms } => {
            Err(Problem { retry_ms, ..Problem::new(code.into(), text) })
        }
        answer => Ok(answer),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_token_gives_nobody_more_than_an_authentication_handler_did() {
        let store = SecurityStore::defaults();
        let shown = |roles: Vec<String>, properties: &[(&str, &str)]| {
            let text = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
            let properties: BTreeMap<_, _> = properties.iter().map(text).collect();
            Authenticated { principal: "ann".to_owned(), roles, properties, seen: 0 }
        };
        let own = store.roles_of("ann");
        assert!(is_known(&store, &shown(own.clone(), &[])));
        assert!(!is_known(&store, &shown(vec!["other".to_owned()], &[])));
        assert!(!is_known(&store, &shown(own, &[(EXPIRY_TIME, "5")])));
    }
}
