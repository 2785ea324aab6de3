//! Serves one live connection to a peer: incoming streams, and hellos in both directions.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

use super::connection_table::{CONTROL, Shared};
use super::error::Refusal;
use super::handshake::{Failure, Greeting, REASON_TIMEOUT, next_hello};
use super::mesh::{IncomingStream, Lane};
use quorate_protocol::peer_message::{HELLO, Hello};
use quorate_transport::{Connection, FrameReceiver, FrameSender, SendError};

/// What the last hello to a peer may take, without the way there and back.
pub(super) const LAST_HELLO_TIMEOUT: Duration = Duration::from_millis(250);

/// A connection that is in the table.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) connection: Connection,
    pub(super) number: u64,
    pub(super) greeting: Greeting,
    /// This node's hello; marked as seen up to what was sent on this connection.
    pub(super) ours: watch::Receiver<Hello>,
}

/// Serves the connection until it ends, then removes it from the table.
pub(super) async fn run(shared: Arc<Shared>, link: Link) {
    let peer = link.greeting.theirs.name.clone();
    let number = link.number;
    let connection = link.connection.clone();
    let ended = serve(&shared, link).await;
    // A peer that ends its control stream says why by closing the connection.
    let is_explained = matches!(ended, Err(Failure::GivenUp))
        && tokio::time::timeout(REASON_TIMEOUT, connection.closed()).await.is_ok();
    if let Err(failure) = ended
        && let Some((refusal, true)) = failure.refusal()
        && !is_explained
    {
        shared.refused(connection.remote(), Some(&peer), refusal, None);
        refusal.close(&connection);
    }
    let closed = connection.closed().await;
    shared.leave_place(&peer, number, &closed);
}

/// Returns only with an error: a connection ends no other way.
async fn serve(shared: &Arc<Shared>, link: Link) -> Result<(), Failure> {
    let Link { connection, number, greeting, mut ours } = link;
    let Greeting { theirs, mut sender, mut receiver } = greeting;
    let mut stop = shared.supervisor.stop_signal();
    let mut arriving = FuturesUnordered::new();
    loop {
        tokio::select! {
            // A peer that stops closes the connection once its last hello has arrived: what has arrived is
            // read before the end is noticed.
            biased;
            () = stop.stopped() => {
                let hello = ours.borrow_and_update().encode();
                let limit = LAST_HELLO_TIMEOUT + connection.rtt() * 2;
                let _late = tokio::time::timeout(limit, deliver(sender, &hello)).await;
                return Err(Failure::RefusedHere(Refusal::Stopping));
            }
            hello = next_hello(&mut receiver) => {
                let hello = hello?;
                let same = hello.name == theirs.name
                    && hello.directory_nonce == theirs.directory_nonce
                    && hello.incarnation == theirs.incarnation;
                if !same {
                    return Err(Failure::RefusedHere(Refusal::BadHello));
                }
                shared.hello_changed(number, &hello);
            }
            // The sender lives in `shared`.
            Ok(()) = ours.changed() => {
                let hello = ours.borrow_and_update().encode();
                sender.send(HELLO, &hello).await?;
            }
            Some(()) = arriving.next() => {}
            stream = connection.accept_bi() => {
                let (sender, receiver) = stream?;
                arriving.push(announce(shared, &theirs, number, sender, receiver));
            }
        }
    }
}

/// Sends the last hello and waits until the peer has it: how far this node's log reaches may be known to no
/// other member, and a connection that is closed drops what has not arrived.
async fn deliver(mut sender: FrameSender, hello: &[u8]) -> Result<(), SendError> {
    sender.send(HELLO, hello).await?;
    sender.finish().await?;
    sender.acknowledged().await;
    Ok(())
}

/// Reads the lane byte of a stream and passes the stream on; waits while the receiver is full,
/// which blocks the peer once it has as many streams open as it may.
async fn announce(
    shared: &Shared,
    theirs: &Hello,
    connection: u64,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) {
    match receiver.next_byte().await {
        Ok(Some(lane)) if Lane(lane) != CONTROL => {
            let peer = theirs.name.clone();
            let stream = IncomingStream { peer, connection, lane: Lane(lane), sender, receiver };
            // Fails only when the receiver is gone, and with it the purpose of the stream.
            let _ = shared.incoming.send(stream).await;
        }
        // A stream without a lane, or a second control lane, has no use.
        Ok(_) => {
            sender.reset(Refusal::BadHello.code());
            receiver.stop(Refusal::BadHello.code());
        }
        Err(_) => {}
    }
}
