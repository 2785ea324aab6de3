//! From a new connection to an open session: the first frame, and the answer to it.

use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;

use crate::context::GatewayContext;
use crate::context::admission::ConnectionKind;
use crate::native::encode::encoding_for;
use crate::native::sessionless_read;
use crate::session::inbox::Inbox;
use crate::session::network_permits::{HELLO_PATIENCE, checked_credentials, login_key};
use crate::session::open::{self, ClientAddress, Front, Opened};
use crate::session::refusal::OpenRefused;
use crate::session::service::Session;
use quorate_protocol::frame::PAYLOAD_BYTES_MAX;
use quorate_protocol::handshake::{Hello, NodeAddress, Refused, SessionlessRead, Welcome};
use quorate_protocol::kind::SMALL_BODY_BYTES_MAX;
use quorate_protocol::{ClientMessage, ErrorCode, ServerMessage, VERSION};
use quorate_replication::Replication;
use quorate_transport::{CloseCode, Connection, FrameReceiver, FrameSender, ReceiveError};

/// A session and its control stream.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    pub(crate) session: Session,
    pub(crate) inbox: Inbox,
    /// Node to client.
    pub(crate) sender: FrameSender,
    /// Client to node.
    pub(crate) receiver: FrameReceiver,
}

/// The control stream of a client that has not been authenticated.
struct ControlStream {
    sender: FrameSender,
    receiver: FrameReceiver,
}

/// What a client begins with.
enum FirstMessage {
    /// It wants a session.
    Hello(Hello),
    /// It wants one read, and no session.
    Read(SessionlessRead),
}

/// Opens or resumes a session on a new connection, or answers its one read; informs the client if it
/// cannot. `nodes` are the addresses that the client may try.
///
/// # Errors
/// [`OpenRefused`], after it has been sent if the client can be reached.
pub(crate) async fn open(
    context: &Arc<GatewayContext>,
    connection: &Connection,
    nodes: Vec<NodeAddress>,
) -> Result<Option<Box<OpenConnection>>, OpenRefused> {
    let deadline = context.clock.now() + context.limits.handshake_timeout;
    let late = |text: &str| OpenRefused::new(ErrorCode::HelloTimeout, text);
    let stopping = || OpenRefused::new(ErrorCode::Draining, "the node is stopping");
    let mut stop = context.supervisor.stop_signal();
    let first = Box::pin(tokio::time::timeout_at(deadline, first_message(connection)));
    let (mut stream, first) = tokio::select! {
        first = context.await_client(connection.permit(), first) => {
            first.unwrap_or_else(|_| Err(late("timed out waiting for the client's hello")))?
        }
        () = stop.stopped() => {
            // There is no stream yet on which a refusal could be sent.
            let refusal = stopping();
            connection.close(CloseCode(refusal.code.number().into()), &refusal.text);
            return Err(refusal);
        }
    };
    let client = ClientAddress {
        remote: connection.remote(),
        network: connection.network(),
        certificate: connection.client_certificate(),
    };
    let key = first.as_ref().ok().map(|first| match first {
        FirstMessage::Hello(hello) => {
            (login_key(&hello.credentials), hello.resume.as_ref().map(|it| it.secret))
        }
        FirstMessage::Read(read) => (login_key(&read.credentials), None),
    });
    // Taken only now, so that a client which sends nothing has none.
    let credentials = first.as_ref().ok().and_then(|first| match first {
        FirstMessage::Hello(hello) => checked_credentials(hello),
        FirstMessage::Read(read) => Some(&read.credentials),
    });
    let turn = context
        .take_login(&client, credentials, |it| it.take_in_turn(&client, key, HELLO_PATIENCE));
    let permit = context.await_login(connection.permit(), Box::pin(turn)).await;
    let refusal = match first.and_then(|first| Ok((first, permit?))) {
        Ok((FirstMessage::Hello(hello), _permit)) => {
            let encoding = encoding_for(hello.features.unwrap_or_default());
            let front = Front {
                kind: match connection.is_tcp() {
                    true => ConnectionKind::NativeTcpSession,
                    false => ConnectionKind::NativeSession,
                },
                encoding,
                message_bytes_max: PAYLOAD_BYTES_MAX,
            };
            let left = Box::pin(async { drop(connection.closed().await) });
            let opening = pin!(open::open_movable(context, client, &hello, front, deadline, left));
            let opened = tokio::select! {
                opened = context.await_login(connection.permit(), opening) => opened,
                // Without a quorum the log gives no session; another node may.
                () = stop.stopped() => Err(stopping()),
            };
            match opened.and_then(|opened| welcome(&mut stream, opened, &nodes)) {
                Ok((session, inbox)) => {
                    let ControlStream { sender, receiver } = stream;
                    return Ok(Some(Box::new(OpenConnection { session, inbox, sender, receiver })));
                }
                Err(refusal) => refusal,
            }
        }
        Ok((FirstMessage::Read(read), _permit)) => {
            let answer = sessionless_read::answer(context, &client, &mut stream.sender, &read);
            tokio::select! {
                answered = answer => match answered {
                    Ok(()) => return Ok(None),
                    Err(refusal) => refusal,
                },
                // A client that reads its answer slowly holds a permit that others want.
                () = tokio::time::sleep_until(deadline) => {
                    return Err(late("the client did not read the answer in time"));
                }
                () = stop.stopped() => stopping(),
            }
        }
        Err(refusal) => refusal,
    };
    context.delay_login_refusal(connection.permit(), &refusal).await;
    context.dismiss(connection.permit());
    // A client that reads nothing is not waited for.
    tokio::select! {
        () = refuse(&context.replication, &mut stream.sender, &refusal, nodes) => {}
        () = context.shutdown.close_timeout() => {}
    }
    Err(refusal)
}

/// Waits for the control stream and its first frame.
async fn first_message(
    connection: &Connection,
) -> Result<(ControlStream, Result<FirstMessage, OpenRefused>), OpenRefused> {
    let gone = |error: &dyn std::fmt::Display| OpenRefused::new(ErrorCode::HelloTimeout, error);
    let (sender, mut receiver) = connection.accept_bi().await.map_err(|error| gone(&error))?;
    // Small frames only, until the client has been authenticated.
    receiver.limit_frames(SMALL_BODY_BYTES_MAX + 1);
    let frame = match receiver.next().await {
        Ok(Some(frame)) => frame,
        Ok(None) => return Err(gone(&"the stream ended before a hello")),
        Err(ReceiveError::Frame(error)) => {
            let refusal = OpenRefused::new(ErrorCode::FrameTooLong, error);
            return Ok((ControlStream { sender, receiver }, Err(refusal)));
        }
        Err(error) => return Err(gone(&error)),
    };
    receiver.limit_frames(PAYLOAD_BYTES_MAX);
    let stream = ControlStream { sender, receiver };
    let other_version = |version: u16| {
        let text = format!("this node speaks version {VERSION}, not {version}");
        Err(OpenRefused::new(ErrorCode::Version, text))
    };
    let first = match ClientMessage::decode(frame.kind, frame.body) {
        Ok(ClientMessage::Hello(hello)) if hello.version == VERSION => {
            Ok(FirstMessage::Hello(hello))
        }
        Ok(ClientMessage::SessionlessRead(read)) if read.version == VERSION => {
            Ok(FirstMessage::Read(read))
        }
        Ok(ClientMessage::Hello(hello)) => other_version(hello.version),
        Ok(ClientMessage::SessionlessRead(read)) => other_version(read.version),
        Ok(_) => Err(OpenRefused::new(
            ErrorCode::UnexpectedMessage,
            "the first message of a connection must be a hello",
        )),
        Err(error) => Err(OpenRefused::new(error.code(), error)),
    };
    Ok((stream, first))
}

/// Sends the welcome of an open session.
fn welcome(
    stream: &mut ControlStream,
    opened: Opened,
    nodes: &[NodeAddress],
) -> Result<(Session, Inbox), OpenRefused> {
    let mut buffer = BytesMut::new();
    let welcome = Welcome { nodes: nodes.to_vec(), ..opened.welcome };
    ServerMessage::Welcome(welcome).put(&mut buffer);
    stream
        .sender
        .queue_frames(buffer.freeze())
        .map_err(|error| OpenRefused::new(ErrorCode::Internal, error))?;
    Ok((opened.session, opened.inbox))
}

pub(super) async fn refuse(
    replication: &Replication,
    sender: &mut FrameSender,
    refusal: &OpenRefused,
    nodes: Vec<NodeAddress>,
) {
    let message = ServerMessage::Refused(Refused {
        code: refusal.code.number(),
        text: refusal.text.clone(),
        retry_ms: refusal.retry_ms,
        nodes,
        cluster: Some(replication.member().cluster),
        lineage: Some(replication.lineage()),
    });
    let mut buffer = BytesMut::new();
    message.put(&mut buffer);
    // A client that is gone needs no refusal.
    let _ = sender.send_frames(buffer.freeze()).await;
    let _ = sender.finish().await;
}
