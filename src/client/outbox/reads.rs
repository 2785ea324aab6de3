//! The unanswered reads of a session.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Outbox;
use crate::error::RequestError;
use quorate_protocol::delivery::BulkMessage;
use quorate_protocol::read::{Answer, Level, Query, Read, ReadReply, Row};
use quorate_protocol::{ClientMessage, ErrorCode};

/// Correlation id of the library's own pings; callers' reads count from 1.
const PING_CORRELATION: u64 = 0;

/// Limit of rows of one fetch that are collected from a bulk stream; the rest is cut off and reported as
/// `more`.
const ROWS_MAX: usize = 1 << 20;

/// The unanswered reads.
#[derive(Debug, Default)]
pub(super) struct Reads {
    pub(super) next: u64,
    /// The reads are boxed, because each answer shifts the later entries of the map.
    pub(super) open: BTreeMap<u64, Box<OpenRead>>,
    /// Frames of reads and other unnumbered messages to send.
    pub(super) fresh: BytesMut,
    /// Reads below this correlation have been sent.
    pub(super) sent_below: u64,
}

#[derive(Debug)]
pub(super) struct OpenRead {
    pub(super) read: Read,
    pub(super) waiter: oneshot::Sender<Result<ReadReply, RequestError>>,
    pub(super) reply: Option<ReadReply>,
    pub(super) rows: Vec<Row>,
    pub(super) rows_end: Option<bool>,
    pub(super) sent_at: Instant,
}

impl OpenRead {
    /// A node delays its answer to an idle worker, who would otherwise ping it all the time.
    pub(super) fn due_since(&self) -> Instant {
        let Query::AwaitJobs(wait) = &self.read.query else { return self.sent_at };
        let delay_ms = wait.wait_ms.min(self.read.deadline_ms.unwrap_or_default() / 2);
        self.sent_at + Duration::from_millis(delay_ms.into())
    }
}

impl Outbox {
    /// Stores a read and writes its frame.
    pub(crate) fn read(
        &mut self,
        read: Read,
        waiter: oneshot::Sender<Result<ReadReply, RequestError>>,
        now: Instant,
    ) -> Result<u64, RequestError> {
        self.refuse_if_over()?;
        let correlation = self.reads.next;
        self.reads.next += 1;
        ClientMessage::put_read(&mut self.reads.fresh, correlation, &read);
        let open =
            OpenRead { read, waiter, reply: None, rows: Vec::new(), rows_end: None, sent_at: now };
        self.reads.open.insert(correlation, Box::new(open));
        Ok(correlation)
    }

    /// Writes a message that is not sent again.
    pub(crate) fn send_once(&mut self, message: &ClientMessage) {
        message.put(&mut self.reads.fresh);
    }

    /// Fails the requests to other clients that were sent over the lost connection. Their handlers may
    /// have received them, so they are not sent again.
    pub(super) fn lose_requests(&mut self) {
        let Reads { open, sent_below, .. } = &mut self.reads;
        let lost =
            open.extract_if(..*sent_below, |_, open| matches!(open.read.query, Query::Request(_)));
        for (_, open) in lost {
            // The caller may have stopped waiting.
            let _ = open.waiter.send(Err(RequestError::refused(ErrorCode::RequestLost)));
        }
    }

    /// The caller no longer waits for this read.
    pub(crate) fn forget_read(&mut self, correlation: u64) {
        self.reads.open.remove(&correlation);
    }

    /// Writes a ping, whose answer only proves that the node is alive; it is not stored.
    pub(crate) fn ping(&mut self) {
        let ping =
            Read { level: Level::Stale, at_least: None, deadline_ms: None, query: Query::Ping };
        let message = ClientMessage::Read { correlation: PING_CORRELATION, read: Ok(ping) };
        message.put(&mut self.reads.fresh);
    }

    /// Processes the answer to a read.
    pub(crate) fn read_replied(&mut self, correlation: u64, reply: ReadReply) {
        self.saw(reply.index);
        if let Some(open) = self.reads.open.get_mut(&correlation) {
            open.reply = Some(reply);
            self.finish_read(correlation);
        }
    }

    /// Processes a frame of the bulk stream with a read's rows.
    pub(crate) fn read_bulk(&mut self, correlation: u64, message: BulkMessage) {
        let Some(open) = self.reads.open.get_mut(&correlation) else { return };
        match message {
            BulkMessage::Row(row) if open.rows.len() < ROWS_MAX => open.rows.push(row),
            BulkMessage::End { more, .. } => {
                open.rows_end = Some(more || open.rows.len() == ROWS_MAX);
                self.finish_read(correlation);
            }
            BulkMessage::Row(_) | BulkMessage::Begin(_) | BulkMessage::Item { .. } => {}
        }
    }

    fn finish_read(&mut self, correlation: u64) {
        let complete = self.reads.open.get(&correlation).is_some_and(|open| {
            open.reply.as_ref().is_some_and(|reply| {
                !matches!(reply.answer, Answer::Bulk { .. }) || open.rows_end.is_some()
            })
        });
        if !complete {
            return;
        }
        let Some(open) = self.reads.open.remove(&correlation) else { return };
        let Some(mut reply) = open.reply else { return };
        if let (Answer::Bulk { .. }, Some(more)) = (&reply.answer, open.rows_end) {
            reply.answer = Answer::Rows { rows: open.rows, more };
        }
        // The caller may have stopped waiting.
        let _ = open.waiter.send(Ok(reply));
    }
}

/// The error of a refused read, and the pause before a retry if that may help.
pub(crate) fn read_refusal(answer: &Answer) -> Option<(RequestError, Option<Duration>)> {
    let Answer::Refused { code, text, retry_ms } = answer else { return None };
    let code = ErrorCode::from(*code);
    let retry = retry_ms.filter(|_| code.is_transient());
    let error = RequestError::Refused { code, text: text.as_str().into() };
    Some((error, retry.map(|ms| Duration::from_millis(ms.into()))))
}
