//! Writes one session's events as text, as fast as its client takes them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::{Mutex, mpsc};

use crate::events::lists::StreamLists;
use crate::events::record::{RECORDS, Record};
use crate::events::text::EventText;
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::delivery::event_source::{Delivery, EventSource};
use quorate_gateway::delivery::subscriber::BulkOrder;
use quorate_gateway::delivery::subscriber::initial_pages::InitialPages;
use quorate_runtime::memory::{BufferAccount, LARGE_BYTES};

/// Nobody reads the stream, or its initial values are read too slowly.
struct Gone;

/// Writes events to one client.
pub(super) struct EventWriter {
    pub(super) context: Arc<GatewayContext>,
    pub(super) text: EventText,
    pub(super) lists: StreamLists,
    /// Where the connection takes them.
    pub(super) parts: mpsc::Sender<Bytes>,
    /// Whether the last part has ended inside an event. Nothing else may be sent then, or while this is locked.
    pub(super) is_inside_event: Arc<Mutex<bool>>,
    pub(super) buffers: BufferAccount,
}

impl EventWriter {
    /// Runs until the client is gone.
    pub(super) async fn run(mut self, mut source: Box<EventSource>) {
        loop {
            let written = match source.next().await {
                Delivery::Events(chunks) => {
                    let texts = self.text_of(chunks, source.renames().then_some(&source));
                    self.send(texts).await
                }
                Delivery::InitialValues(order, permit) => {
                    let context = Arc::clone(&self.context);
                    // Boxed: a session needs the memory for moments only.
                    let writing = Box::pin(self.write_initial(*order));
                    let written = tokio::select! {
                        written = writing => written,
                        // The session is about to be ended, and this with it. Its page must not continue from
                        // wrong values.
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

    /// Writes initial values to their end, page by page.
    async fn write_initial(&mut self, order: BulkOrder) -> Result<(), Gone> {
        let context = Arc::clone(&self.context);
        let mut pages = InitialPages::new(&context, order, RECORDS, &self.buffers);
        while let Some(chunks) = pages.next().await.map_err(|_| Gone)? {
            let out = self.text_of(chunks, None);
            // Others write while the client reads.
            pages.permit.release();
            pages.permit.await_client(self.send(out)).await.ok_or(Gone)??;
        }
        Ok(())
    }

    /// The events of whole records.
    fn text_of(&mut self, chunks: Vec<Bytes>, renaming: Option<&EventSource>) -> Vec<Bytes> {
        let mut texts = Vec::new();
        for chunk in chunks {
            let mut out = BytesMut::new();
            let mut records = &chunk[..];
            while let Some(mut record) = Record::take(&mut records) {
                if let Record::Initial { request, .. } = record {
                    self.text.lists =
                        self.lists.mark_after(request, &self.context.replication.shared_view());
                }
                let seen;
                if let (Some(source), Some(path)) = (renaming, record.own_path()) {
                    seen = TopicPath::parse(path).ok().and_then(|own| source.known_path(&own));
                    let Some(seen) = &seen else { continue };
                    *path = seen.as_str();
                }
                self.text.put(&mut out, record);
            }
            if !out.is_empty() {
                texts.push(self.buffers.share(out.freeze()));
            }
        }
        texts
    }

    /// The connection can outlast the session, so it gets small copies of a large text, and the memory is freed with this task.
    async fn send(&self, texts: Vec<Bytes>) -> Result<(), Gone> {
        for text in texts {
            if text.len() < LARGE_BYTES {
                self.parts.send(text).await.map_err(|_| Gone)?;
                continue;
            }
            let mut is_inside_event = self.is_inside_event.lock().await;
            let mut rest = &text[..];
            while !rest.is_empty() {
                let most = rest.get(..LARGE_BYTES).unwrap_or(rest);
                let end = most.windows(2).rposition(|pair| pair == b"\n\n").map(|at| at + 2);
                let (part, later) = rest.split_at(end.unwrap_or(most.len()));
                self.parts.reserve().await.map_err(|_| Gone)?.send(Bytes::copy_from_slice(part));
                *is_inside_event = end.is_none() && !later.is_empty();
                self.buffers.transferred(part.len());
                rest = later;
            }
        }
        Ok(())
    }
}
