//! Accepts connections that peers dial.

use std::sync::Arc;

use super::connection_table::Shared;
use super::error::Refusal;
use super::handshake::{Failure, certified_name, receive_hello};
use super::link::{self, Link};
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::HELLO;
use quorate_transport::{AcceptError, Accepting, Closed, Connection};

/// Accepts until the mesh stops; each handshake runs in a separate task.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut stop = shared.supervisor.stop_signal();
    loop {
        let accepting = tokio::select! {
            () = stop.stopped() => return,
            accepting = shared.endpoint.accept() => accepting,
        };
        // `None` once the endpoint is closed.
        let Some(accepting) = accepting else { return };
        shared.supervisor.spawn("peer link", receive(Arc::clone(&shared), accepting));
    }
}

async fn receive(shared: Arc<Shared>, accepting: Accepting) {
    let remote = accepting.remote();
    let connection = match accepting.complete().await {
        Ok(connection) => connection,
        Err(AcceptError::Handshake { source: Closed::Tls { alert, reason }, .. }) => {
            return shared.tls_refused(remote, alert, &reason);
        }
        Err(error) => {
            // Counted by the transport.
            tracing::debug!(%remote, %error, "peer handshake failed");
            return;
        }
    };
    let certified = certified_name(&connection);
    // Before the hello is read: later changes are sent on the control lane.
    let mut ours = shared.hello.subscribe();
    let result = async {
        let mut greeting = receive_hello(&shared, &connection, certified.as_ref()).await?;
        shared.check_current(&greeting.theirs).await;
        let number = shared
            .take_place(&connection, &greeting.theirs, false)
            .map_err(Failure::RefusedHere)?;
        connection.authenticated();
        let hello = ours.borrow_and_update().encode();
        // A failure appears as the end of the connection, which the link handles.
        let _ = greeting.sender.send(HELLO, &hello).await;
        Ok(Link { connection: connection.clone(), number, greeting, ours })
    }
    .await;
    match result {
        Ok(link) => link::run(shared, link).await,
        Err(failure) => refuse(&shared, &connection, certified.as_ref(), &failure),
    }
}

/// Closes a connection that was refused, and counts the reason.
pub(super) fn refuse(
    shared: &Shared,
    connection: &Connection,
    peer: Option<&NodeName>,
    failure: &Failure,
) {
    let Some((refusal, by_us)) = failure.refusal() else {
        return Refusal::BadHello.close(connection);
    };
    if by_us && is_fault(refusal) {
        connection.penalize();
    }
    refusal.close_with(connection, &shared.reason_for(peer, refusal));
    let message = if by_us { None } else { Some(failure.message().unwrap_or_default()) };
    shared.refused(connection.remote(), peer, refusal, message);
}

/// Whether only a faulty node is refused for this reason.
fn is_fault(refusal: Refusal) -> bool {
    matches!(refusal, Refusal::BadHello | Refusal::Silent | Refusal::CertificateName)
}
