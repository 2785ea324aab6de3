//! The exchange of hellos, both sides.

use std::time::Duration;

use bytes::Bytes;

use super::connection_rules::check_hello;
use super::connection_table::{CONTROL, Shared, refusal_of};
use super::error::Refusal;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::{HELLO, HELLO_BYTES_MAX, Hello};
use quorate_transport::tls::node_name_in;
use quorate_transport::{
    Closed, Connection, FrameReceiver, FrameSender, Priority, ReceiveError, SendError,
};

/// Time limit of an exchange of hellos.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a connected node has to respond to a check. Shorter than the other side's wait for its
/// hello; long enough for a node on a busy machine.
const SIGN_OF_LIFE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long to wait for the reason after the other side has reset a stream.
pub(super) const REASON_TIMEOUT: Duration = Duration::from_millis(500);

/// The control lane of a connection, and the first hello of the other side.
#[derive(Debug)]
pub(super) struct Greeting {
    pub(super) theirs: Hello,
    pub(super) sender: FrameSender,
    pub(super) receiver: FrameReceiver,
}

/// Why no hellos were exchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// This side refuses the other.
    RefusedHere(Refusal),
    /// The connection has ended; the other side may have given a reason.
    Closed(Closed),
    /// The other side has reset the stream; it gives the reason when it closes the connection.
    GivenUp,
}

impl Failure {
    /// The refusal, and whether it was this node's.
    pub(super) fn refusal(&self) -> Option<(Refusal, bool)> {
        match self {
            Self::RefusedHere(refusal) => Some((*refusal, true)),
            Self::Closed(closed) => refusal_of(closed).map(|refusal| (refusal, false)),
            Self::GivenUp => Some((Refusal::BadHello, true)),
        }
    }

    /// The other side's message, if it closed the connection.
    pub(super) fn message(&self) -> Option<&str> {
        match self {
            Self::Closed(Closed::There { reason, .. }) => Some(reason),
            _ => None,
        }
    }
}

impl From<Closed> for Failure {
    fn from(closed: Closed) -> Self {
        Self::Closed(closed)
    }
}

impl From<ReceiveError> for Failure {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::Closed(closed) => Self::Closed(closed),
            ReceiveError::Reset { .. } => Self::GivenUp,
            _ => Self::RefusedHere(Refusal::BadHello),
        }
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Closed(closed) => Self::Closed(closed),
            SendError::Stopped { .. } => Self::GivenUp,
            _ => Self::RefusedHere(Refusal::BadHello),
        }
    }
}

/// The node that the certificate at the other end is for.
pub(super) fn certified_name(connection: &Connection) -> Option<NodeName> {
    node_name_in(&connection.certificate_names())
}

/// The dialler's side: sends the hello, and checks the answer.
pub(super) async fn greet(
    shared: &Shared,
    connection: &Connection,
    certified: &NodeName,
) -> Result<Greeting, Failure> {
    in_time(connection, async {
        let ours = shared.hello.borrow().clone();
        let (mut sender, mut receiver) = connection.open_bi().await?;
        sender.set_priority(Priority::High);
        sender.queue_raw(Bytes::copy_from_slice(&[CONTROL.0]));
        sender.send(HELLO, &ours.encode()).await?;
        receiver.limit_frames(HELLO_BYTES_MAX);
        let theirs = next_hello(&mut receiver).await?;
        check_hello(&ours, &theirs, Some(certified)).map_err(Failure::RefusedHere)?;
        Ok(Greeting { theirs, sender, receiver })
    })
    .await
}

/// The accepting side: receives the hello and checks it. The caller answers, once it has accepted
/// the connection.
pub(super) async fn receive_hello(
    shared: &Shared,
    connection: &Connection,
    certified: Option<&NodeName>,
) -> Result<Greeting, Failure> {
    in_time(connection, async {
        let (sender, mut receiver) = connection.accept_bi().await?;
        sender.set_priority(Priority::High);
        receiver.limit_frames(HELLO_BYTES_MAX);
        if receiver.next_byte().await? != Some(CONTROL.0) {
            return Err(Failure::RefusedHere(Refusal::BadHello));
        }
        let theirs = next_hello(&mut receiver).await?;
        let ours = shared.hello.borrow().clone();
        check_hello(&ours, &theirs, certified).map_err(Failure::RefusedHere)?;
        Ok(Greeting { theirs, sender, receiver })
    })
    .await
}

/// The next hello on a control lane.
pub(super) async fn next_hello(receiver: &mut FrameReceiver) -> Result<Hello, Failure> {
    let bad = Failure::RefusedHere(Refusal::BadHello);
    match receiver.next().await? {
        Some(frame) if frame.kind == HELLO => Hello::decode(&frame.body).map_err(|_| bad),
        Some(_) => Err(bad),
        None => Err(Failure::GivenUp),
    }
}

async fn in_time<T>(
    connection: &Connection,
    exchange: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let exchanged = tokio::time::timeout(HELLO_TIMEOUT, exchange)
        .await
        .unwrap_or(Err(Failure::RefusedHere(Refusal::Silent)));
    match exchanged {
        Err(Failure::GivenUp) => {
            let closed = tokio::time::timeout(REASON_TIMEOUT, connection.closed()).await;
            Err(closed.map_or(Failure::GivenUp, Failure::Closed))
        }
        exchanged => exchanged,
    }
}

/// Whether the node at the other end of a live connection still runs: every version rejects a
/// second control lane.
pub(super) async fn responds(connection: &Connection) -> bool {
    let asked = async {
        let (mut sender, mut receiver) = connection.open_bi().await.ok()?;
        sender.queue_raw(Bytes::copy_from_slice(&[CONTROL.0]));
        let _given_up = sender.flush().await;
        match receiver.next().await {
            Err(ReceiveError::Closed(_)) => None,
            _ => Some(()),
        }
    };
    matches!(tokio::time::timeout(SIGN_OF_LIFE_TIMEOUT, asked).await, Ok(Some(())))
}
