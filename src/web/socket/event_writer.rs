//! Takes one session's events for its socket, and writes initial values in their place among them.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use quorate_gateway::context::GatewayContext;
use quorate_gateway::delivery::event_source::{Delivery, EventSource};
use quorate_gateway::delivery::subscriber::initial_pages::InitialPages;

/// Lines for the socket.
#[derive(Debug)]
pub(super) enum Piece {
    Events(Bytes),
    Values(Bytes),
}

/// The socket takes no more.
struct Ended;

/// Runs until the socket takes no more. It ends by itself if a client does not read its initial values.
pub(super) async fn run(
    context: Arc<GatewayContext>,
    mut source: Box<EventSource>,
    pieces: mpsc::Sender<Piece>,
) {
    // The next events are asked for when the last ones are on the socket: that is how the source knows a slow
    // client.
    while pieces.reserve().await.is_ok() {
        let written = match source.next().await {
            Delivery::Events(chunks) => send_events(&pieces, chunks).await,
            Delivery::InitialValues(order, permit) => {
                // Boxed: a session needs the memory for moments only.
                let sending = Box::pin(send_values(
                    InitialPages::new(&context, *order, source.encoding(), source.buffers()),
                    &pieces,
                ));
                let written = tokio::select! {
                    written = sending => written,
                    // The session is about to be ended, and this with it.
                    () = context.replication.quarantined() => std::future::pending().await,
                };
                drop(permit);
                written
            }
        };
        if written.is_err() {
            return;
        }
    }
}

async fn send_events(pieces: &mpsc::Sender<Piece>, chunks: Vec<Bytes>) -> Result<(), Ended> {
    for chunk in chunks {
        pieces.send(Piece::Events(chunk)).await.map_err(|_| Ended)?;
    }
    Ok(())
}

async fn send_values(
    mut pages: InitialPages<'_>,
    pieces: &mpsc::Sender<Piece>,
) -> Result<(), Ended> {
    while let Some(chunks) = pages.next().await.map_err(|_| Ended)? {
        for chunk in chunks {
            let sent = pages.permit.await_client(pieces.send(Piece::Values(chunk))).await;
            sent.and_then(Result::ok).ok_or(Ended)?;
        }
    }
    Ok(())
}
