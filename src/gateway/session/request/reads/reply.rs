//! The reply to a read or to a request to another client, and the way of a read's reply back to the session.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::Reader;
use crate::context::GatewayContext;
use crate::permits::ReadPermit;
use crate::session::refusal::RETRY_MS;
use crate::session::request::fetch::{INLINE_ROWS_BYTES_MAX, rows_bytes};
use crate::session::request::{history, series};
use quorate_domain::id::Index;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Answer, ReadReply};
use quorate_runtime::memory::Holder;
use quorate_runtime::memory::Reservation;
use quorate_runtime::memory::Share;
use quorate_runtime::telemetry::metrics;

/// A reply, and the permits that it holds until the connection takes it, which it does while little else
/// waits to be sent.
#[derive(Debug)]
pub struct ReadDone {
    pub(crate) correlation: u64,
    pub(crate) reply: ReadReply,
    _permits: HeldPermits,
}

/// The permits that an answer holds until it is sent.
#[derive(Debug)]
pub(crate) struct HeldPermits {
    _memory: Option<Reservation>,
    _unanswered: Arc<ReadPermit>,
    _fetch: Option<OwnedSemaphorePermit>,
    /// The node's permit for a large answer.
    pub(super) node: Option<Share>,
}

impl HeldPermits {
    /// `unanswered` counts the session's reads, and `fetch` its large results.
    pub(crate) fn new(
        unanswered: Arc<ReadPermit>,
        fetch: Option<OwnedSemaphorePermit>,
        node: Option<Share>,
    ) -> Self {
        Self { _unanswered: unanswered, _fetch: fetch, node, _memory: None }
    }

    pub(super) fn with(self, memory: Option<Reservation>) -> Self {
        Self { _memory: memory, ..self }
    }
}

/// Hands a reply to the inbox of its session.
pub(crate) fn send_reply(
    done: &mpsc::Sender<Box<ReadDone>>,
    correlation: u64,
    reply: ReadReply,
    permits: HeldPermits,
) {
    if let Answer::Refused { code, .. } = &reply.answer {
        metrics::request_refused(*code);
    }
    // The channel has room for as many replies as have permits; when it is closed the session is over.
    let _ = done.try_send(Box::new(ReadDone { correlation, reply, _permits: permits }));
}

/// The reply with an answer from the state whose newest entry is `entry`.
pub(crate) fn reply_at(context: &GatewayContext, entry: u64, answer: Answer) -> ReadReply {
    let stale = !context.replication.is_quorate();
    ReadReply { index: Index::new(entry, u16::MAX), age_ms: context.uptime.age_ms(), stale, answer }
}

/// The reply with a refusal, which names the newest entry of the node.
pub(crate) fn reply_refusing(context: &GatewayContext, refusal: Answer) -> ReadReply {
    reply_at(context, context.replication.journal().applied_now(), refusal)
}

/// Takes a permit of the node for a large answer. If there is none, a refusal replaces the answer.
pub(super) fn hold_if_large(
    context: &GatewayContext,
    reader: &Reader,
    answer: &mut Answer,
) -> Option<Share> {
    if counted_bytes(answer) <= INLINE_ROWS_BYTES_MAX {
        return None;
    }
    let view = context.replication.shared_view();
    let class =
        reader.rights.entitlement(view.configuration().security().store(), &reader.principal).class;
    let share =
        context.permits.take_result(&Holder { class, principal: Arc::clone(&reader.principal) });
    share
        .map_err(|it| {
            *answer = refused(ErrorCode::TooManyRequests, &it.to_string(), Some(RETRY_MS))
        })
        .ok()
}

/// The size of an answer, roughly, if it is of a kind that counts against the node's limit of unsent rows.
pub(super) fn counted_bytes(answer: &Answer) -> usize {
    match answer {
        Answer::Rows { rows, .. } => rows_bytes(rows),
        Answer::Jobs(jobs) => jobs.iter().map(crate::queues::reads::job_bytes).sum(),
        Answer::ListedJobs(jobs) => {
            jobs.iter().map(|it| crate::queues::reads::job_bytes(&it.job)).sum()
        }
        Answer::History(page) => history::page_bytes(page),
        Answer::TimeSeries(page) => series::page_bytes(page),
        Answer::Response(value) => value.bytes.as_ref().map_or(0, Bytes::len),
        Answer::BackupPart { bytes } => bytes.len(),
        Answer::Metrics { nodes } => nodes.iter().map(|node| node.text.len()).sum(),
        _ => 0,
    }
}

/// The refusal for a session that has ended.
pub(crate) fn has_ended() -> Answer {
    refused(ErrorCode::NoSuchSession, "the session has ended", None)
}

/// A refusal as an answer.
#[must_use]
pub(crate) fn refused(code: ErrorCode, text: &str, retry_ms: Option<u32>) -> Answer {
    Answer::Refused { code: code.number(), text: text.to_owned(), retry_ms }
}
