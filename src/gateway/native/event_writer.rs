//! Writes one session's events to its event stream, and starts the streams of initial values.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;

use crate::context::GatewayContext;
use crate::delivery::event_source::{Delivery, EventSource};
use crate::delivery::subscriber::BulkOrder;
use crate::native::bulk_stream::send_initial_values;
use quorate_domain::id::SessionId;
use quorate_transport::{Connection, SendError};

/// Runs until the connection is over or the client takes no more events. A block and no async function,
/// whose future would keep each of its arguments twice.
#[expect(clippy::manual_async_fn, reason = "the future of one would keep each argument twice")]
pub(crate) fn run(
    context: Arc<GatewayContext>,
    connection: Connection,
    mut source: Box<EventSource>,
    session: SessionId,
) -> impl Future<Output = ()> + Send {
    async move {
        if let Err(error) = write(&context, &connection, &mut source).await {
            tracing::debug!(%session, %error, "the event stream has ended");
        }
    }
}

async fn write(
    context: &Arc<GatewayContext>,
    connection: &Connection,
    source: &mut EventSource,
) -> Result<(), SendError> {
    let mut stream = connection.open_uni().await?;
    stream.report_to(source.buffers());
    loop {
        match source.next().await {
            Delivery::Events(chunks) => {
                for chunk in chunks {
                    stream.queue_frames(chunk)?;
                }
                stream.flush().await?;
            }
            Delivery::InitialValues(order, permit) => {
                spawn_bulk(context, connection, order, source, permit);
            }
        }
    }
}

/// Sends initial values in a separate task.
fn spawn_bulk(
    context: &Arc<GatewayContext>,
    connection: &Connection,
    order: Box<BulkOrder>,
    source: &EventSource,
    permit: Option<OwnedSemaphorePermit>,
) {
    let (shared, connection) = (Arc::clone(context), connection.clone());
    let encoding = source.encoding();
    let buffers = source.buffers().clone();
    context.supervisor.spawn("bulk stream", async move {
        let sending =
            Box::pin(send_initial_values(&shared, &connection, *order, encoding, &buffers));
        // A failure means that the connection ends, which its own task notices.
        tokio::select! {
            _ = shared.turns(&buffers).run(sending) => {}
            () = shared.replication.quarantined() => {}
        }
        drop(permit);
    });
}
