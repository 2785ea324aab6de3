//! Bulk streams: initial values and fetched rows, each on a separate stream.

use std::sync::Arc;

use bytes::BytesMut;

use crate::context::GatewayContext;
use crate::delivery::bulk_permit::BulkPermit;
use crate::delivery::item::Encoding;
use crate::delivery::subscriber::BulkOrder;
use crate::delivery::subscriber::initial_pages::InitialPages;
use crate::delivery::write_buffer::BATCH_BYTES_SOFT;
use crate::session::request::reads::RowsOrder;
use quorate_domain::id::Position;
use quorate_protocol::ErrorCode;
use quorate_protocol::delivery::{BulkBegin, BulkMessage, BulkPurpose};
use quorate_runtime::memory::BufferAccount;
use quorate_transport::{CloseCode, Connection, FrameSender, Priority, SendError};

/// Sends initial values to their end.
///
/// # Errors
/// [`SendError`] if the connection is over or the client stopped the stream.
pub(crate) async fn send_initial_values(
    context: &Arc<GatewayContext>,
    connection: &Connection,
    order: BulkOrder,
    encoding: Encoding,
    buffers: &BufferAccount,
) -> Result<(), SendError> {
    let purpose = BulkPurpose::Initial(order.request);
    let begin = BulkBegin { bulk: order.bulk, purpose, position: order.position };
    let mut stream = open(context, connection, begin).await?;
    stream.report_to(buffers);
    let mut pages = InitialPages::new(context, order, encoding, buffers);
    while let Ok(page) = pages.next().await {
        let Some(chunks) = page else { return stream.finish().await };
        for chunk in chunks {
            stream.queue_frames(chunk)?;
        }
        flush(connection, &mut stream, &mut pages.permit).await?;
    }
    give_up(connection, "initial values were read too slowly for the node's memory");
    stream.flush().await
}

/// Sends fetched rows to their end.
///
/// # Errors
/// As [`send_initial_values`].
pub(crate) async fn send_rows(
    context: &Arc<GatewayContext>,
    connection: &Connection,
    order: RowsOrder,
    buffers: &BufferAccount,
) -> Result<(), SendError> {
    let RowsOrder { correlation, bulk, entry, rows, more, .. } = order;
    let purpose = BulkPurpose::Fetch(correlation);
    let begin = BulkBegin { bulk, purpose, position: Position::end_of_entry(entry) };
    let mut stream = open(context, connection, begin).await?;
    stream.report_to(buffers);
    let mut permit = BulkPermit::of(context, buffers);
    let count = rows.len() as u64;
    let mut buffer = BytesMut::new();
    for row in rows {
        BulkMessage::Row(row).put(&mut buffer);
        if buffer.len() >= BATCH_BYTES_SOFT {
            permit.renew().await;
            stream.queue_frames(buffer.split().freeze())?;
            flush(connection, &mut stream, &mut permit).await?;
        }
    }
    BulkMessage::End { count, more }.put(&mut buffer);
    permit.renew().await;
    stream.queue_frames(buffer.freeze())?;
    flush(connection, &mut stream, &mut permit).await?;
    stream.finish().await
}

/// Opens a stream. Comes before the permit: a client that grants no stream holds up only itself.
async fn open(
    context: &GatewayContext,
    connection: &Connection,
    begin: BulkBegin,
) -> Result<FrameSender, SendError> {
    let mut stream =
        match tokio::time::timeout(context.limits.bulk_timeout, connection.open_uni()).await {
            Ok(opened) => opened?,
            Err(_) => {
                give_up(connection, "no bulk stream was granted");
                connection.open_uni().await?
            }
        };
    stream.set_priority(Priority::Low);
    let mut head = BytesMut::new();
    BulkMessage::Begin(begin).put(&mut head);
    stream.queue_frames(head.freeze())?;
    Ok(stream)
}

/// Flushes, unless the client does not read.
async fn flush(
    connection: &Connection,
    stream: &mut FrameSender,
    permit: &mut BulkPermit<'_>,
) -> Result<(), SendError> {
    if let Some(flushed) = permit.await_client(stream.flush()).await {
        return flushed;
    }
    give_up(connection, "a bulk stream was not read");
    stream.flush().await
}

/// Ends the connection of a client that does not take what it has asked for.
fn give_up(connection: &Connection, text: &str) {
    connection.close(CloseCode(u32::from(ErrorCode::TooManyRequests.number())), text);
}
