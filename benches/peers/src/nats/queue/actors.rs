//! The producer and the workers of a JetStream work queue.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use serde_json::json;
use tokio::time::Instant;

use crate::figures::latencies;
use crate::nats::connection::Connection;
use crate::nats::protocol::put_publish;
use crate::nats::publish::{is_acknowledgement, number_of};
use crate::scenario::queue::{JOB_BYTES, PATHS, WINDOW};

use super::ledger::Ledger;
use super::{CONSUMER, STREAM};

/// Subject for the answers to jobs, followed by the time of sending in microseconds.
const ANSWERS: &str = "_INBOX.p";

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1)
}

/// Publishes numbered jobs to the subjects in turn.
pub(super) struct Producer<'a> {
    ledger: &'a Ledger,
    connection: Connection,
    origin: Instant,
    unanswered: u32,
    /// The times until the jobs were acknowledged.
    pub(super) latencies_us: Histogram<u64>,
}

impl<'a> Producer<'a> {
    pub(super) async fn open(address: SocketAddr, ledger: &'a Ledger) -> anyhow::Result<Self> {
        let mut connection = Connection::open(address, None).await?;
        connection.subscribe(&format!("{ANSWERS}.>")).await?;
        let origin = Instant::now();
        Ok(Self { ledger, connection, origin, unanswered: 0, latencies_us: latencies() })
    }

    /// Publishes so many jobs, and waits until all jobs are acknowledged.
    pub(super) async fn publish(&mut self, count: u64) -> anyhow::Result<()> {
        self.send(count).await?;
        while self.unanswered > 0 {
            self.take_answers().await?;
        }
        Ok(())
    }

    /// Sends so many jobs, each as soon as the window has room.
    pub(super) async fn send(&mut self, count: u64) -> anyhow::Result<()> {
        let mut payload = [b'v'; JOB_BYTES];
        for _ in 0..count {
            while self.unanswered >= WINDOW {
                self.take_answers().await?;
            }
            let number = self.ledger.publish();
            payload[..8].copy_from_slice(&number.to_be_bytes());
            put_publish(
                self.connection.outgoing(),
                format_args!("{STREAM}.{}", number % u64::from(PATHS)),
                Some(format_args!("{ANSWERS}.{}", microseconds(self.origin.elapsed()))),
                &payload,
            );
            self.unanswered += 1;
        }
        self.connection.flush().await
    }

    async fn take_answers(&mut self) -> anyhow::Result<()> {
        self.connection.flush().await?;
        self.connection.fill().await?;
        let now = microseconds(self.origin.elapsed());
        self.connection.messages(|subject, payload, _| {
            ensure!(is_acknowledgement(payload), "{}", String::from_utf8_lossy(payload));
            let sent = number_of(subject)? as u64;
            self.latencies_us.saturating_record(now.saturating_sub(sent).max(1));
            self.unanswered -= 1;
            Ok(())
        })
    }
}

/// The latencies that all workers record together.
pub(super) struct Times {
    /// The times that it took to acknowledge a batch and to receive the next one.
    pub(super) exchanges_us: Histogram<u64>,
    /// The times from the publication of a job to its arrival.
    pub(super) ages_us: Histogram<u64>,
}

impl Default for Times {
    fn default() -> Self {
        Self { exchanges_us: latencies(), ages_us: latencies() }
    }
}

/// A connection that fetches jobs in batches, and has one fetch in flight.
pub(super) struct Worker<'a> {
    ledger: &'a Ledger,
    times: &'a RefCell<Times>,
    connection: Connection,
    inbox: String,
    batch: usize,
    /// The body of a fetch.
    request: String,
    /// The subjects that acknowledge the jobs of the current batch.
    held: Vec<String>,
}

impl<'a> Worker<'a> {
    /// Connects a worker whose fetches wait up to `wait` for the first of `batch` jobs.
    pub(super) async fn open(
        address: SocketAddr,
        number: u32,
        batch: usize,
        wait: Duration,
        ledger: &'a Ledger,
        times: &'a RefCell<Times>,
    ) -> anyhow::Result<Self> {
        let inbox = format!("_INBOX.w{number}");
        let mut connection = Connection::open(address, None).await?;
        connection.subscribe(&format!("{inbox}.*")).await?;
        // With `no_wait`, a fetch ends with the jobs that are there, and does not wait until its batch is full.
        let expires = u64::try_from(wait.as_nanos())?;
        let request = json!({"batch": batch, "no_wait": batch > 1, "expires": expires}).to_string();
        Ok(Self { ledger, times, connection, inbox, batch, request, held: Vec::new() })
    }

    /// Acknowledges the batch that the worker holds and fetches the next one, in a single write. It returns when
    /// the fetch has ended and every acknowledgement is confirmed.
    pub(super) async fn exchange(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let acknowledged = self.held.len();
        let inbox = &self.inbox;
        for subject in self.held.drain(..) {
            put_publish(
                self.connection.outgoing(),
                format_args!("{subject}"),
                Some(format_args!("{inbox}.confirmed")),
                b"+ACK",
            );
        }
        put_publish(
            self.connection.outgoing(),
            format_args!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{CONSUMER}"),
            Some(format_args!("{inbox}.fetched")),
            self.request.as_bytes(),
        );
        let mut confirmed = 0;
        let mut has_ended = false;
        while confirmed < acknowledged || !(has_ended || self.held.len() == self.batch) {
            self.connection.flush().await?;
            self.connection.fill().await?;
            self.connection.messages_with_replies(|subject, reply, payload, _| {
                if let Some(reply) = reply {
                    let mark = payload.first_chunk().filter(|_| payload.len() == JOB_BYTES);
                    let number = u64::from_be_bytes(*mark.context("a job is damaged")?);
                    let age = self.ledger.receive(usize::try_from(number)?)?;
                    self.times.borrow_mut().ages_us.saturating_record(microseconds(age));
                    self.held.push(std::str::from_utf8(reply)?.to_owned());
                } else if subject.ends_with(b".confirmed") {
                    confirmed += 1;
                    self.ledger.finish();
                } else {
                    // The server ends a fetch that is not full with a status message.
                    has_ended = true;
                }
                Ok(())
            })?;
        }
        if acknowledged > 0 && !self.held.is_empty() {
            self.times.borrow_mut().exchanges_us.saturating_record(microseconds(began.elapsed()));
        }
        Ok(())
    }
}
