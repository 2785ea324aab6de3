//! The client port of a node that a damaged log keeps from starting. It refuses every client, and names the remedy.
//!
//! Such a node has no current state with which it could check a login, so it does not look at what a client sends.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

use crate::native::handshake::refuse;
use crate::session::refusal::OpenRefused;
use quorate_protocol::ErrorCode;
use quorate_replication::Replication;
use quorate_transport::{Accepting, CloseCode, Endpoint};

/// How long a client may take to open its stream and to read the refusal.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(5);

/// Refuses all clients as not ready, with the current text of `damage`, until the future is dropped or the endpoint is
/// closed.
pub async fn refuse_clients(
    endpoint: &Endpoint,
    replication: &Replication,
    damage: &watch::Receiver<Option<String>>,
) {
    let mut sockets = Vec::new();
    for socket in endpoint.sockets() {
        sockets.push(refuse_at(socket, replication, damage));
    }
    join_all(sockets).await;
}

async fn refuse_at(
    socket: &Endpoint,
    replication: &Replication,
    damage: &watch::Receiver<Option<String>>,
) {
    // The endpoint limits their number.
    let mut clients = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepting = socket.accept() => {
                let Some(accepting) = accepting else { return };
                let text = damage.borrow().as_deref().unwrap_or("the node is starting").to_owned();
                clients.push(Box::pin(refuse_client(accepting, replication, text)));
            }
            Some(()) = clients.next() => {}
        }
    }
}

async fn refuse_client(accepting: Accepting, replication: &Replication, text: String) {
    let Ok(connection) = Box::pin(accepting.complete()).await else { return };
    let refusal = OpenRefused::new(ErrorCode::NotReady, text);
    let refusing = async {
        // A client of MQTT would not understand the frame.
        if connection.mqtt_permit().is_none()
            && let Ok((mut sender, _receiver)) = connection.accept_bi().await
        {
            refuse(replication, &mut sender, &refusal, Vec::new()).await;
            connection.closed().await;
        }
    };
    let _in_time = tokio::time::timeout(REFUSAL_PATIENCE, Box::pin(refusing)).await;
    connection.close(CloseCode(refusal.code.number().into()), "refused");
}
