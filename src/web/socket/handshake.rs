//! From a new WebSocket to an open session: the first line, and the answer to it.

use std::sync::Arc;

use crate::WebContext;
use crate::credentials::ticket_calls;
use crate::encode::{JSON, JSON_WITH_DELTAS};
use crate::socket::line_socket::{LineSocket, Lines, MESSAGE_BYTES_MAX, SocketEvent};
use crate::socket::raw_events::{RAW, RAW_WITH_DELTAS};
use quorate_gateway::context::admission::ConnectionKind;
use quorate_gateway::session::network_permits::{HELLO_PATIENCE, checked_credentials, login_key};
use quorate_gateway::session::open::{self, ClientAddress, Front, Opened};
use quorate_gateway::session::refusal::OpenRefused;
use quorate_gateway::tcp::ABANDONED_AFTER;
use quorate_protocol::handshake::{
    CALLS, Credentials, HEADERS, Hello, IDLE_HEARTBEATS, JSON_TEXT, LATER_VALUES, RAW_VALUES,
    TEXT_DELTAS,
};
use quorate_protocol::json::{self, ClientLine, HelloLine};
use quorate_protocol::{ErrorCode, VERSION};

/// What a connection needs from its first message.
pub(super) struct Greeting {
    /// The lines that came with the hello.
    pub(super) lines: Lines,
    /// Whether the client has the feature [`JSON_TEXT`].
    pub(super) takes_json_text: bool,
    /// Whether the client has the feature [`RAW_VALUES`].
    pub(super) takes_raw_values: bool,
}

/// Opens or resumes a session. `shown` are the credentials of the request that became the socket.
///
/// # Errors
/// [`OpenRefused`], which is still to be sent.
pub(super) async fn open(
    web: &Arc<WebContext>,
    socket: &mut LineSocket,
    client: &ClientAddress,
    shown: Option<Credentials>,
) -> Result<(Opened, Greeting), OpenRefused> {
    let context = &web.gateway;
    let deadline = context.clock.now() + context.limits.handshake_timeout;
    let stopping = || OpenRefused::new(ErrorCode::Draining, "the node is stopping");
    let mut stop = context.supervisor.stop_signal();
    let connection = socket.connection().permit();
    let first = Box::pin(tokio::time::timeout_at(deadline, first_line(socket)));
    let (hello, lines) = tokio::select! {
        first = context.await_client(Some(&connection), first) => first.unwrap_or_else(|_| {
            Err(OpenRefused::new(ErrorCode::HelloTimeout, "the client did not send a hello in time"))
        })?,
        () = stop.stopped() => return Err(stopping()),
    };
    let features = hello.hello.features.unwrap_or_default();
    let takes_deltas = features & TEXT_DELTAS != 0 && hello.hello.from.is_none();
    let takes_raw_values = features & RAW_VALUES != 0;
    socket.adapt(features, hello.silence_ms);
    let (mut hello, ticket) = hello_of(*hello, shown)?;
    let key = (login_key(&hello.credentials), &ticket, hello.resume.as_ref().map(|it| it.secret));
    // Taken only now, so that a client which sends nothing has none.
    let turn = context.take_login(client, checked_credentials(&hello), |logins| {
        logins.take_in_turn(client, key, HELLO_PATIENCE)
    });
    let _permit = context.await_login(Some(&connection), Box::pin(turn)).await?;
    let (mut user, mut redeemed) = (None, None);
    if let Some(ticket) = ticket {
        let (content, ticket) = Box::pin(ticket_calls::redeem(web, &ticket, None)).await?;
        (hello.credentials, user, redeemed) = (content.credentials, content.user, Some(ticket));
    }
    let front = Front {
        kind: ConnectionKind::OtherSession,
        encoding: match (takes_raw_values, takes_deltas) {
            (false, false) => JSON,
            (false, true) => JSON_WITH_DELTAS,
            (true, false) => RAW,
            (true, true) => RAW_WITH_DELTAS,
        },
        message_bytes_max: MESSAGE_BYTES_MAX,
    };
    let left = Box::pin(async {
        // A script may send its hello and its commands, and close at once.
        if hello.resume.is_none() {
            tokio::time::sleep(ABANDONED_AFTER).await;
        }
        match lines.is_empty() {
            true => socket.left().await,
            false => std::future::pending().await,
        }
    });
    let opening = async {
        match &user {
            Some(user) => Box::pin(user.open(web, client, &hello, front, deadline)).await,
            None => {
                open::open_movable(context, client.clone(), &hello, front, deadline, left).await
            }
        }
    };
    let opened = tokio::select! {
        opened = opening => opened,
        // Without a quorum the log gives no session; another node may.
        () = stop.stopped() => Err(stopping()),
    };
    if let Some(ticket) = redeemed {
        let refusal = opened.as_ref().err().map(|refusal| refusal.code);
        Box::pin(ticket.settle(web, refusal)).await;
    }
    let mut opened = opened?;
    opened.welcome.nodes = web.node_addresses();
    Ok((opened, Greeting { lines, takes_json_text: features & JSON_TEXT != 0, takes_raw_values }))
}

async fn first_line(socket: &mut LineSocket) -> Result<(Box<HelloLine>, Lines), OpenRefused> {
    loop {
        let mut lines = match socket.next(true).await {
            SocketEvent::Message(lines) => lines,
            SocketEvent::Progress => continue,
            SocketEvent::Closed => {
                let text = "the connection ended before a hello";
                return Err(OpenRefused::new(ErrorCode::HelloTimeout, text));
            }
            SocketEvent::Violation(text) => {
                return Err(OpenRefused::new(ErrorCode::Malformed, text));
            }
        };
        let Some(line) = lines.next() else { continue };
        return match json::decode(&line) {
            Ok(ClientLine::Hello(hello)) => Ok((hello, lines)),
            Ok(_) => {
                let text = "the first message must be a hello";
                Err(OpenRefused::new(ErrorCode::UnexpectedMessage, text))
            }
            Err(error) => Err(OpenRefused::new(ErrorCode::Malformed, error)),
        };
    }
}

/// The hello with the credentials that count and with what this front can do, and the ticket that replaces them.
fn hello_of(
    line: HelloLine,
    shown: Option<Credentials>,
) -> Result<(Hello, Option<String>), OpenRefused> {
    let HelloLine { mut hello, ticket, has_credentials, .. } = line;
    if hello.version != VERSION {
        let text = format!("this node speaks version {VERSION}, not {}", hello.version);
        return Err(OpenRefused::new(ErrorCode::Version, text));
    }
    if let Some(shown) = shown.filter(|_| hello.resume.is_none() && !has_credentials) {
        hello.credentials = shown;
    }
    // A client that resumes shows its secret.
    let ticket = ticket.filter(|_| hello.resume.is_none());
    // Lines have headers always, and neither binary deltas nor events of a second log.
    let asked = hello.features.unwrap_or_default();
    hello.features = Some((asked & (CALLS | LATER_VALUES | IDLE_HEARTBEATS)) | HEADERS);
    Ok((hello, ticket))
}
