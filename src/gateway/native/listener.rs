//! Accepts clients: a task for each. The transport limits connections that are not authenticated, and
//! permits limit handshakes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::context::GatewayContext;
use crate::native::connection;
use crate::native::handshake;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::NodeAddress;
use quorate_runtime::memory::InputGate;
use quorate_runtime::supervisor::{Placement, StopSignal};
use quorate_runtime::telemetry::metrics;
use quorate_transport::{
    Accepting, ClientCertificate, CloseCode, Connection, ConnectionPermit, Endpoint,
};

/// Accepts at the socket of one worker until `stop`.
pub(crate) async fn run(
    context: Arc<GatewayContext>,
    endpoint: Endpoint,
    worker: usize,
    mut stop: StopSignal,
) {
    loop {
        let accepting = tokio::select! {
            () = stop.stopped() => return,
            accepting = endpoint.accept() => match accepting {
                Some(accepting) => accepting,
                None => return,
            },
        };
        let shared = Arc::clone(&context);
        context
            .supervisor
            .spawn_placed("client", worker, |placement| serve(shared, accepting, placement));
    }
}

/// One client, from its first packet to the end of its connection. The QUIC library spawns the connection's own task in
/// the handshake, and so on the same worker.
async fn serve(context: Arc<GatewayContext>, accepting: Accepting, _placement: Placement) {
    let mut stop = context.supervisor.stop_signal();
    let gateway = Arc::clone(&context);
    let completing = accepting.complete_unless(|permit| {
        Box::pin(async move {
            tokio::select! {
                never = gateway.make_way_for_client(permit, || true) => match never {},
                () = permit.socket().reset() => {}
            }
        })
    });
    let completed = tokio::select! {
        completed = completing => completed,
        () = stop.stopped() => return,
    };
    // A handshake that fails is counted by the transport.
    let Ok(connection) = completed else { return };
    if let Some(permit) = connection.mqtt_permit() {
        let serving = Box::pin(serve_stream(&context, &connection, permit));
        return unless_displaced(&connection, serving).await;
    }
    let nodes = context.node_addresses();
    serve_connection(context, connection, nodes).await;
}

/// Runs `serving`, and closes a QUIC connection meanwhile if its stalled login has to give way.
async fn unless_displaced<T>(
    connection: &Connection,
    mut serving: impl Future<Output = T> + Unpin,
) -> T {
    if let Some(permit) = connection.permit().filter(|it| !it.is_tcp()) {
        tokio::select! {
            biased;
            served = &mut serving => return served,
            () = permit.socket().reset() => {}
        }
        let code = CloseCode(ErrorCode::Overloaded.number().into());
        connection
            .close(code, "the login has stalled, and other clients need its memory; retry later");
    }
    serving.await
}

/// One client that has chosen the stream front's protocol. Its first stream carries all packets.
async fn serve_stream(
    context: &GatewayContext,
    connection: &Connection,
    permit: &ConnectionPermit,
) {
    let mut stop = context.supervisor.stop_signal();
    let accepting =
        tokio::time::timeout(context.limits.handshake_timeout, connection.accept_bytes());
    tokio::select! {
        accepted = context.await_client(Some(permit), Box::pin(accepting)) => {
            if let (Ok(Some(stream)), Some(front)) = (accepted, context.stream_front.get()) {
                let device = connection.client_certificate().and_then(ClientCertificate::into_device);
                let mut gate = InputGate::default();
                gate.control(connection.clone());
                Arc::clone(front).serve(Box::new(stream), gate, connection.remote(), device, permit).await;
            }
        }
        () = stop.stopped() => {}
    }
    connection.close(CloseCode(0), "ended");
}

/// One client, whatever carries its connection. `nodes` are the addresses that it may try in the same way.
pub async fn serve_connection(
    context: Arc<GatewayContext>,
    connection: Connection,
    nodes: Vec<NodeAddress>,
) {
    let remote = connection.remote();
    let number = context.connections.fetch_add(1, Ordering::Relaxed);
    // Each in a separate box: a long session does not keep the memory of its handshake.
    let opened =
        unless_displaced(&connection, Box::pin(handshake::open(&context, &connection, nodes)))
            .await;
    if opened.is_ok() {
        connection.authenticated();
    }
    match opened {
        Ok(Some(opened)) => {
            tracing::debug!(number, %remote, session = %opened.session.id(), "a session is connected");
            metrics::sessions_hosted(context.registry.len());
            let turns = context.turns(opened.session.buffers());
            turns.run(Box::pin(connection::run(Arc::clone(&context), connection, opened))).await;
            metrics::sessions_hosted(context.registry.len());
        }
        Ok(None) => {
            tracing::debug!(number, %remote, "a sessionless read was answered");
            client_closes(&context, &connection).await;
            connection.close(CloseCode(0), "answered");
        }
        Err(refusal) => {
            tracing::debug!(number, %remote, code = %refusal.code, "no session was opened");
            metrics::session_refused(refusal.code.number());
            // The client has the refusal, and closes; one that does not is closed.
            client_closes(&context, &connection).await;
            connection.close(CloseCode(u32::from(refusal.code.number())), "refused");
        }
    }
}

/// Waits until a client that has its answer closes, or has had the time to.
async fn client_closes(context: &GatewayContext, connection: &Connection) {
    tokio::select! {
        _ = unless_displaced(connection, Box::pin(connection.closed())) => {}
        () = context.shutdown.close_timeout() => {}
    }
}
