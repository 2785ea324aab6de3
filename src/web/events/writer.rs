//! Writes one session's events as text, as fast as its client takes them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::{Mutex, mpsc};

use crate::events::record::{RECORDS, Record};
use crate::events::text::{EventText, TooManyTopics};
use crate::events::{FULL_RETRY_MS, LONG_RETRY_MS, last_event};
use crate::problem::Problem;
use quorate_domain::id::{Position, SessionId, TopicId};
use quorate_domain::limits::{Exceeded, Limit};
use quorate_domain::topic::info::TopicInfo;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::context::memory_claim::MemoryClaim;
use quorate_gateway::delivery::event_source::{Delivery, EventSource};
use quorate_gateway::delivery::subscriber::BulkOrder;
use quorate_gateway::delivery::subscriber::initial_pages::InitialPages;
use quorate_protocol::ErrorCode;
use quorate_replication::log_state::{Block, Read};
use quorate_runtime::memory::{BufferAccount, LARGE_BYTES};

/// What ends a stream.
enum Stopped {
    /// Nobody reads it, or its initial values are read too slowly.
    Gone,
    /// It has more topics than the node remembers.
    TooManyTopics,
    /// The node has no memory for its topics.
    NoMemory(Exceeded),
}

impl From<TooManyTopics> for Stopped {
    fn from(_: TooManyTopics) -> Self {
        Self::TooManyTopics
    }
}

/// Writes events to one client.
pub(super) struct EventWriter {
    pub(super) context: Arc<GatewayContext>,
    pub(super) session: SessionId,
    pub(super) text: EventText,
    /// Covers the topics that `text` knows.
    pub(super) claim: MemoryClaim,
    /// Where the connection takes them.
    pub(super) parts: mpsc::Sender<Bytes>,
    /// Whether the last part has ended inside an event. Nothing else may be sent then, or while this is locked.
    pub(super) is_inside_event: Arc<Mutex<bool>>,
    pub(super) buffers: BufferAccount,
    /// The events of the entry in which a topic was looked for last.
    pub(super) searched: Option<Arc<Block>>,
}

impl EventWriter {
    /// Runs until the client is gone, or has selected too much.
    pub(super) async fn run(mut self, mut source: Box<EventSource>) {
        loop {
            let written = match source.next().await {
                Delivery::Events(chunks) => self.write_events(chunks).await,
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
            let refused = match written {
                Ok(()) => continue,
                Err(Stopped::Gone) => return,
                Err(Stopped::TooManyTopics) => {
                    let problem = Problem::by_limit(ErrorCode::TooMany, Limit::StreamTopics);
                    last_event("refused", problem.code, &problem.detail, LONG_RETRY_MS)
                }
                Err(Stopped::NoMemory(exceeded)) => last_event(
                    "parked",
                    ErrorCode::TooManyRequests,
                    &exceeded.to_string(),
                    FULL_RETRY_MS,
                ),
            };
            drop((self.text, self.claim));
            // A client that is gone needs no reason.
            let _ = self.parts.send(refused).await;
            return;
        }
    }

    async fn write_events(&mut self, chunks: Vec<Bytes>) -> Result<(), Stopped> {
        let out = self.text_of(chunks, || ()).await?;
        self.send(out).await
    }

    /// Writes initial values to their end, page by page.
    async fn write_initial(&mut self, order: BulkOrder) -> Result<(), Stopped> {
        let context = Arc::clone(&self.context);
        let mut pages = InitialPages::new(&context, order, RECORDS, &self.buffers);
        while let Some(chunks) = pages.next().await.map_err(|_| Stopped::Gone)? {
            let out = self.text_of(chunks, || pages.permit.release()).await?;
            // Others write while the client reads.
            pages.permit.release();
            pages.permit.await_client(self.send(out)).await.ok_or(Stopped::Gone)??;
        }
        Ok(())
    }

    /// The events of whole records. The removal of an unknown topic waits for the journal, and new topics can wait for memory.
    async fn text_of(
        &mut self,
        chunks: Vec<Bytes>,
        mut on_wait: impl FnMut(),
    ) -> Result<Vec<Bytes>, Stopped> {
        let mut texts = Vec::new();
        for chunk in chunks {
            let mut out = BytesMut::new();
            let mut records = &chunk[..];
            while let Some(record) = Record::take(&mut records) {
                if let Some((position, topic)) = self.text.unknown(&record)
                    && let Some(info) = self.find(position, topic).await
                {
                    self.text.introduce(topic, info.path.as_str())?;
                }
                self.text.put(&mut out, record)?;
            }
            if !out.is_empty() {
                texts.push(self.buffers.share(out.freeze()));
            }
            self.claim
                .cover_topics(self.text.bytes(), &mut on_wait)
                .await
                .map_err(Stopped::NoMemory)?;
        }
        Ok(texts)
    }

    /// The connection can outlast the session, so it gets small copies of a large text, and the memory is freed with this task.
    async fn send(&self, texts: Vec<Bytes>) -> Result<(), Stopped> {
        for text in texts {
            if text.len() < LARGE_BYTES {
                self.parts.send(text).await.map_err(|_| Stopped::Gone)?;
                continue;
            }
            let mut is_inside_event = self.is_inside_event.lock().await;
            let mut rest = &text[..];
            while !rest.is_empty() {
                let most = rest.get(..LARGE_BYTES).unwrap_or(rest);
                let end = most.windows(2).rposition(|pair| pair == b"\n\n").map(|at| at + 2);
                let (part, later) = rest.split_at(end.unwrap_or(most.len()));
                self.parts
                    .reserve()
                    .await
                    .map_err(|_| Stopped::Gone)?
                    .send(Bytes::copy_from_slice(part));
                *is_inside_event = end.is_none() && !later.is_empty();
                self.buffers.transferred(part.len());
                rest = later;
            }
        }
        Ok(())
    }

    /// A topic that was removed at this position, as the session knew it.
    async fn find(&mut self, position: Position, topic: TopicId) -> Option<TopicInfo> {
        let entry = position.index.entry();
        if self.searched.as_ref().is_none_or(|block| block.entry != entry) {
            let before = Position::end_of_entry(entry.saturating_sub(1));
            let mut journal = self.context.replication.cluster_journal_reader();
            let Read::Blocks(blocks) = Box::pin(journal.after(before, 1)).await else {
                return None;
            };
            self.searched = blocks.into_iter().next();
        }
        let events = &self.searched.as_ref()?.events;
        let info =
            events.iter().filter_map(|event| event.effect.topic()).find(|info| info.id == topic)?;
        let view = self.context.replication.view();
        let interest = self.context.interest_of(&view, view.session(self.session)?);
        Some(interest.renamed(info).unwrap_or_else(|| info.clone()))
    }
}
