//! The initial values of one selection as pages of bytes, which each front writes to its own kind of stream.

use bytes::Bytes;

use crate::context::GatewayContext;
use crate::delivery::bulk_permit::BulkPermit;
use crate::delivery::held_state::GaveWay;
use crate::delivery::item::Encoding;
use crate::delivery::subscriber::BulkOrder;
use crate::delivery::write_buffer::WriteBuffer;
use quorate_runtime::memory::BufferAccount;

/// Encodes initial values in turns with the node's other bulk transfers.
#[derive(Debug)]
pub struct InitialPages<'a> {
    /// `None` after the last page, so that a slow client does not keep the state in memory.
    order: Option<BulkOrder>,
    write_buffer: WriteBuffer,
    /// The front sends each page through [`BulkPermit::await_client`].
    pub permit: BulkPermit<'a>,
}

impl<'a> InitialPages<'a> {
    pub fn new(
        context: &'a GatewayContext,
        order: BulkOrder,
        encoding: Encoding,
        buffers: &BufferAccount,
    ) -> Self {
        let permit = BulkPermit::of(context, buffers);
        Self {
            order: Some(order),
            write_buffer: WriteBuffer::new(encoding).charged_to(buffers),
            permit,
        }
    }

    /// The chunks of the next page, or `None` after the last page.
    ///
    /// # Errors
    /// [`GaveWay`]. The values cannot be completed, so the connection has to end. The client asks for them again when it
    /// resumes.
    pub async fn next(&mut self) -> Result<Option<Vec<Bytes>>, GaveWay> {
        while let Some(order) = &mut self.order {
            if self.write_buffer.needs_memory() {
                self.permit.release();
                self.write_buffer.await_memory().await;
            }
            self.permit.renew().await;
            if order.write(&mut self.write_buffer)? {
                self.order = None;
            }
            let mut page = None;
            if self.order.is_none() || self.write_buffer.is_full() {
                // It is counted before other sessions encode their pages.
                page = Some(self.write_buffer.take());
            }
            if self.order.is_some() {
                // The walk over the topics never waits by itself.
                tokio::task::yield_now().await;
            }
            if page.is_some() {
                return Ok(page);
            }
        }
        self.permit.release();
        Ok(None)
    }
}
