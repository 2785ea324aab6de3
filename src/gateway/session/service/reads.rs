//! The reads of a client: each is answered by a task, and their number is limited.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use super::{INVALID_OR_EXPENSIVE, Response, Session};
use crate::context::{READS_MAX, REQUEST_TIMEOUT_MAX};
use crate::permits::ReadPermit;
use crate::permits::counted;
use crate::session::refusal::RETRY_MS;
use crate::session::request::reads::freshness::Freshness;
use crate::session::request::reads::rules::QueryRules;
use crate::session::request::reads::{ReadDone, ReadJob, Reader, refused};
use quorate_domain::limits::Limit;
use quorate_protocol::read::{Answer as ReadAnswer, Query, Read, ReadReply};
use quorate_protocol::{DecodeError, ErrorCode};
use quorate_runtime::memory::LARGE_BYTES;
use quorate_runtime::telemetry::metrics;

/// The small reads, and the small requests, that a session can have pending whatever other clients do.
const FREE_READS: usize = 2;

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
    /// A request to another client arrives as a read, and leaves the path of the reads here.
    pub(super) fn take_read(
        &mut self,
        correlation: u64,
        read: Result<Read, DecodeError>,
        now: Instant,
        out: &mut Vec<Response>,
    ) {
        let read = match read {
            Ok(read) => read,
            Err(error) => {
                self.rate_limiter.record(INVALID_OR_EXPENSIVE, now);
                return self.refuse(correlation, error.code(), &error.to_string(), None, out);
            }
        };
        let for_request = Freshness::of(&read, self.answered, REQUEST_TIMEOUT_MAX);
        let permit = match self.permit_for(&read.query) {
            Ok(permit) => permit,
            Err(text) => {
                return self.refuse(
                    correlation,
                    ErrorCode::TooManyRequests,
                    &text,
                    Some(RETRY_MS),
                    out,
                );
            }
        };
        self.count_query(&read.query, now);
        match read.query {
            Query::Request(asked) => {
                self.send_request(correlation, asked, for_request, permit, out)
            }
            _ => self.start_read(correlation, read, permit, out),
        }
    }

    /// The error is the text of the refusal.
    fn permit_for(&self, query: &Query) -> Result<ReadPermit, String> {
        let own =
            if matches!(query, Query::Request(_)) { &self.reads.requests } else { &self.reads.all };
        let of_session = Arc::clone(own)
            .try_acquire_owned()
            .map_err(|_| counted(Limit::SessionReads.exceeded()).to_string())?;
        let (permits, pool_bytes) = (&self.context.permits, || self.context.buffers.capacity() / 2);
        let of_node = match query.bytes() {
            bytes if bytes > LARGE_BYTES => {
                Some(permits.take_request(&self.buffers.holder(), bytes, pool_bytes()))
            }
            _ if own.available_permits() + FREE_READS >= READS_MAX => None,
            _ => Some(permits.take_read(&self.buffers.holder(), pool_bytes())),
        };
        Ok(ReadPermit {
            _of_session: of_session,
            _of_node: of_node.transpose().map_err(|it| it.to_string())?,
        })
    }

    fn start_read(
        &self,
        correlation: u64,
        read: Read,
        permit: ReadPermit,
        out: &mut Vec<Response>,
    ) {
        if QueryRules::of(&read.query).pins_session {
            self.context.registry.pin(self.session);
        }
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
            buffers: self.buffers.clone(),
            context: Arc::clone(&self.context),
            subscriber: Arc::clone(&self.events.subscriber),
            reader,
            correlation,
            read,
            permit: Arc::new(permit),
            done: self.reads.done.clone(),
        })));
    }

    fn refuse(
        &self,
        correlation: u64,
        code: ErrorCode,
        text: &str,
        retry_ms: Option<u32>,
        out: &mut Vec<Response>,
    ) {
        metrics::request_refused(code.number());
        let answer = refused(code, text, retry_ms);
        let reply = ReadReply { index: self.answered, age_ms: 0, stale: false, answer };
        out.push(Response::ReadReply { correlation, reply: Box::new(reply) });
    }

    /// Passes on the reply to a read or to a request to another client.
    pub(super) fn take_read_reply(
        &mut self,
        correlation: u64,
        reply: ReadReply,
        now: Instant,
        out: &mut Vec<Response>,
    ) {
        if let ReadAnswer::Refused { code, .. } = &reply.answer
            && !ErrorCode::from(*code).is_transient()
            && !ErrorCode::from(*code).is_of_request()
        {
            self.rate_limiter.record(INVALID_OR_EXPENSIVE, now);
        }
        out.push(Response::ReadReply { correlation, reply: Box::new(reply) });
    }
}
