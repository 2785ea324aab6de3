//! The task that answers one read of a session, and the rows that are too many for its reply.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::reply::counted_bytes;
use super::reply::{HeldPermits, ReadDone, send_reply};
use super::{Found, Reader, answer};
use crate::context::GatewayContext;
use crate::delivery::subscriber::Subscriber;
use crate::permits::ReadPermit;
use crate::session::request::fetch::{INLINE_ROWS_BYTES_MAX, rows_bytes};
use quorate_domain::topic::specification::TopicType;
use quorate_protocol::read::{Answer, INLINE_ROWS_MAX, Limit, Query, Read, Row};
use quorate_runtime::memory::Share;
use quorate_runtime::memory::{BufferAccount, LARGE_BYTES};

/// A read of a session that is to be answered in a separate task.
#[derive(Debug)]
pub struct ReadJob {
    pub(crate) context: Arc<GatewayContext>,
    pub(crate) subscriber: Arc<Subscriber>,
    pub(crate) buffers: BufferAccount,
    pub(crate) reader: Reader,
    pub(crate) correlation: u64,
    pub(crate) read: Read,
    pub(crate) permit: Arc<ReadPermit>,
    pub(crate) done: mpsc::Sender<Box<ReadDone>>,
}

impl ReadJob {
    /// Answers the read: the reply comes to the session as an event. Gives the rows that are still to be
    /// sent.
    pub fn answer(self) -> impl Future<Output = Option<RowsOrder>> + Send {
        self.answer_with(INLINE_ROWS_BYTES_MAX)
    }

    /// The same for a front that has one stream only: all rows are in the reply, as many as fit.
    pub async fn answer_in_reply(mut self) {
        self.read = in_one_reply(&self.read);
        let _none_are_left = Box::pin(self.answer_with(usize::MAX)).await;
    }

    async fn answer_with(self, inline_bytes_max: usize) -> Option<RowsOrder> {
        let Self { context, subscriber, buffers, reader, correlation, read, permit, done } = self;
        let mut stop = context.supervisor.stop_signal();
        let abandoned = async {
            done.closed().await;
            stop.stopped().await;
        };
        let mut abandoned = std::pin::pin!(abandoned);
        let mut memory = None;
        let mut reserved_bytes = 0;
        let Found { mut reply, fetch_permit, node_permit } = loop {
            let found = tokio::select! {
                found = answer(&context, &reader, &read) => found,
                // A node that stops does not wait for what no session awaits.
                () = &mut abandoned => return None,
            };
            let bytes = match &found.reply.answer {
                Answer::Rows { rows, .. } if inline_bytes_max == usize::MAX => json_bytes(rows),
                other => counted_bytes(other),
            };
            if bytes < LARGE_BYTES || bytes <= reserved_bytes {
                break found;
            }
            // A result that keeps growing would otherwise be read for ever.
            reserved_bytes = bytes.max(reserved_bytes / 2 * 3);
            drop(memory.take());
            let mut reservation = buffers.request(reserved_bytes);
            // A result that waits would take the memory that it waits for, so it is read again afterwards.
            let is_repeatable = !matches!(found.reply.answer, Answer::BackupPart { .. });
            let kept = (reservation.is_granted() || !is_repeatable).then_some(found);
            memory = tokio::select! {
                granted = reservation.granted() => Some(granted),
                () = done.closed() => return None,
            };
            if let Some(found) = kept {
                break found;
            }
        };
        let (order, permits) = match &mut reply.answer {
            Answer::Rows { rows, more } if rows_bytes(rows) > inline_bytes_max => {
                let order = RowsOrder {
                    correlation,
                    bulk: subscriber.next_bulk(),
                    entry: reply.index.entry(),
                    rows: std::mem::take(rows),
                    more: *more,
                    permits: HeldPermits::new(Arc::clone(&permit), fetch_permit, node_permit)
                        .with(memory),
                };
                reply.answer = Answer::Bulk { bulk: order.bulk };
                (Some(order), HeldPermits::new(permit, None, None))
            }
            _ => (None, HeldPermits::new(permit, fetch_permit, node_permit).with(memory)),
        };
        send_reply(&done, correlation, reply, permits);
        order
    }
}

/// About the size of rows as JSON, in which a control character takes six bytes, and base64 a third more.
fn json_bytes(rows: &[Row]) -> usize {
    let texts = rows.iter().filter(|row| row.specification.topic_type != TopicType::Binary.code());
    let texts = texts.filter_map(|row| row.value.as_ref());
    // Sums of single bytes compile to vector instructions.
    let in_chunk =
        |chunk: &[u8]| chunk.iter().fold(0u8, |sum, byte| sum.wrapping_add(u8::from(*byte < b' ')));
    let escaped: usize =
        texts.flat_map(|text| text.chunks(128)).map(in_chunk).map(usize::from).sum();
    rows_bytes(rows) / 3 * 4 + 5 * escaped
}

/// Rows of a fetch that are too many for a reply: they are sent on a stream of their own. Holds the
/// permits of the fetch.
#[derive(Debug)]
pub struct RowsOrder {
    /// Of the read.
    pub correlation: u64,
    /// Number of the stream, as the reply says it.
    pub bulk: u64,
    /// The newest entry of the state that was read.
    pub entry: u64,
    pub rows: Vec<Row>,
    /// The result was cut by a limit.
    pub more: bool,
    permits: HeldPermits,
}

impl RowsOrder {
    /// The node's permit alone, for a front whose session reads for many clients: one that takes its rows slowly must
    /// not keep the permits of the session from the others.
    pub fn into_node_permit(self) -> Option<Share> {
        self.permits.node
    }
}

/// Bytes of rows that are sent in one reply, where there is no other way; more are fetched page by page.
const REPLY_ROWS_BYTES_MAX: u32 = 512 * 1024;

/// The same read, its rows few enough for one reply.
#[must_use]
pub(crate) fn in_one_reply(read: &Read) -> Read {
    let mut read = read.clone();
    if let Query::Fetch(fetch) = &mut read.query {
        let rows_max = INLINE_ROWS_MAX as u32;
        fetch.bytes_max = Some(fetch.bytes_max.unwrap_or(u32::MAX).min(REPLY_ROWS_BYTES_MAX));
        fetch.limit = Some(match fetch.limit {
            None => Limit::First(rows_max),
            Some(Limit::First(count)) => Limit::First(count.min(rows_max)),
            Some(Limit::Last(count)) => Limit::Last(count.min(rows_max)),
        });
    }
    read
}
