//! From a new WebSocket to an open session: the first line, and the answer to it.

use std::sync::Arc;

use crate::WebContext;
use crate::credentials::tickets::UsedTicket;
use crate::encode::JSON;
use crate::socket::line_socket::{LineSocket, Lines, MESSAGE_BYTES_MAX, SocketEvent};
use quorate_gateway::session::open::{self, ClientAddress, Front, Opened};
use quorate_gateway::session::refusal::OpenRefused;
use quorate_protocol::handshake::{CALLS, Credentials, HEADERS, Hello, LATER_VALUES};
use quorate_protocol::json::{self, ClientLine, HelloLine};
use quorate_protocol::{ErrorCode, VERSION};

/// Opens or resumes a session; gives the lines that came with the hello. `shown` are the credentials of the
/// request that became the socket.
///
/// # Errors
/// [`OpenRefused`], which is still to be sent.
pub(super) async fn open(
    web: &Arc<WebContext>,
    socket: &mut LineSocket,
    client: &ClientAddress,
    shown: Option<Credentials>,
) -> Result<(Opened, Lines), OpenRefused> {
    let context = &web.gateway;
    let deadline = context.clock.now() + context.limits.handshake_timeout;
    let stopping = || OpenRefused::new(ErrorCode::Draining, "the node is stopping");
    let mut stop = context.supervisor.stop_signal();
    let (hello, lines) = tokio::select! {
        first = tokio::time::timeout_at(deadline, first_line(socket)) => first.unwrap_or_else(|_| {
            Err(OpenRefused::new(ErrorCode::HelloTimeout, "the client did not send a hello in time"))
        })?,
        () = stop.stopped() => return Err(stopping()),
    };
    // Taken only now, so that a client which sends nothing has none.
    let Some(_permit) = context.permits.handshakes.take(client.network) else {
        let text = "too many handshakes are in progress";
        return Err(OpenRefused::new(ErrorCode::Overloaded, text));
    };
    let (hello, ticket) = hello_of(web, *hello, shown)?;
    let front = Front { encoding: JSON, message_bytes_max: MESSAGE_BYTES_MAX };
    let opened = tokio::select! {
        opened = open::open_movable(context, client.clone(), &hello, front, deadline) => opened,
        // Without a quorum the log gives no session; another node may.
        () = stop.stopped() => Err(stopping()),
    };
    let mut opened = opened.inspect_err(|refusal| {
        if let Some(ticket) = ticket.filter(|_| refusal.code.is_transient()) {
            web.tickets.restore(ticket);
        }
    })?;
    opened.welcome.nodes = web.node_addresses();
    Ok((opened, lines))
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

/// The hello with the credentials that count, and with what this front can do. The ticket by which they came is used.
fn hello_of(
    web: &WebContext,
    line: HelloLine,
    shown: Option<Credentials>,
) -> Result<(Hello, Option<UsedTicket>), OpenRefused> {
    let HelloLine { mut hello, ticket, has_credentials } = line;
    if hello.version != VERSION {
        let text = format!("this node speaks version {VERSION}, not {}", hello.version);
        return Err(OpenRefused::new(ErrorCode::Version, text));
    }
    let refused = || {
        let text = "the ticket is not valid: a ticket works only once, for a short time, on the node that issued it";
        OpenRefused::new(ErrorCode::BadCredentials, text)
    };
    let mut used = None;
    match (ticket, shown) {
        // It shows its secret.
        _ if hello.resume.is_some() => {}
        (Some(ticket), _) => {
            let (credentials, ticket) = web.tickets.redeem(&ticket).ok_or_else(refused)?;
            (hello.credentials, used) = (credentials, Some(ticket));
        }
        (None, Some(shown)) if !has_credentials => hello.credentials = shown,
        (None, _) => {}
    }
    // Lines have headers always, and neither deltas nor events of a second log.
    let asked = hello.features.unwrap_or_default();
    hello.features = Some((asked & (CALLS | LATER_VALUES)) | HEADERS);
    Ok((hello, used))
}
