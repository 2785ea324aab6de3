//! The reads of a client: each is answered by a task, and their number is limited.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use super::{INVALID_OR_EXPENSIVE, Response, Session};
use crate::context::READS_MAX;
use crate::session::refusal::RETRY_MS;
use crate::session::request::reads::{ReadDone, ReadJob, Reader, refused};
use quorate_protocol::read::{Answer as ReadAnswer, Query, Read, ReadReply};
use quorate_protocol::{DecodeError, ErrorCode};
use quorate_runtime::telemetry::metrics;

/// Permits for the reads of one session, and the way of their answers.
#[derive(Debug)]
pub(super) struct ReadPermits {
    /// For reads that are unanswered, or whose rows have not been sent.
    pub(super) all: Arc<Semaphore>,
    /// For requests to other clients, which may take long.
    pub(super) requests: Arc<Semaphore>,
    /// For fetches among them: each may hold rows.
    pub(super) fetches: Arc<Semaphore>,
    pub(super) done: mpsc::Sender<Box<ReadDone>>,
}

impl Session {
    pub(super) fn take_read(
        &mut self,
        correlation: u64,
        read: Result<Read, DecodeError>,
        now: Instant,
        out: &mut Vec<Response>,
    ) {
        if let Ok(Read { query: Query::Request(_) | Query::NextCredentials(_), .. }) = &read {
            // Unlike other reads, these exchanges do not survive a move.
            self.context.registry.pin(self.session);
        }
        let places = match &read {
            Ok(Read { query: Query::Request(_), .. }) => &self.reads.requests,
            _ => &self.reads.all,
        };
        let permit = Arc::clone(places).try_acquire_owned().ok();
        let refusal = match (read, permit) {
            (Ok(read), Some(permit)) => {
                let reader = Reader {
                    session: self.session,
                    rights: Arc::clone(&self.rights),
                    principal: Arc::clone(&self.principal),
                    address: Arc::clone(&self.address),
                    client: Arc::clone(&self.client),
                    answered: self.answered,
                    fetches: Arc::clone(&self.reads.fetches),
                    sessionless: None,
                    seen: None,
                };
                out.push(Response::Read(Box::new(ReadJob {
                    context: Arc::clone(&self.context),
                    subscriber: Arc::clone(&self.events.subscriber),
                    reader,
                    correlation,
                    read,
                    permit: Arc::new(permit),
                    done: self.reads.done.clone(),
                })));
                return;
            }
            (Ok(_), None) => {
                let text = format!("{READS_MAX} reads wait already");
                refused(ErrorCode::TooManyRequests, &text, Some(RETRY_MS))
            }
            (Err(error), _) => {
                self.rate_limiter.record(INVALID_OR_EXPENSIVE, now);
                refused(error.code(), &error.to_string(), None)
            }
        };
        if let ReadAnswer::Refused { code, .. } = &refusal {
            metrics::request_refused(*code);
        }
        let reply = ReadReply { index: self.answered, age_ms: 0, stale: false, answer: refusal };
        out.push(Response::ReadReply { correlation, reply: Box::new(reply) });
    }

    pub(super) fn take_read_reply(
        &mut self,
        done: ReadDone,
        now: Instant,
        out: &mut Vec<Response>,
    ) {
        let ReadDone { correlation, reply, .. } = done;
        if let ReadAnswer::Refused { code, .. } = &reply.answer
            && !ErrorCode::from(*code).is_transient()
            && !ErrorCode::from(*code).is_of_request()
        {
            self.rate_limiter.record(INVALID_OR_EXPENSIVE, now);
        }
        out.push(Response::ReadReply { correlation, reply: Box::new(reply) });
    }
}
