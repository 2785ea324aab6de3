//! Core request and reply over TLS: one client of a cluster's first server sends a window of requests, and a client
//! of the same server or of another one answers.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use tokio::time::Instant;

use crate::figures::{Figures, latencies};
use crate::meter::Reading;
use crate::scenario::REQUEST_BYTES;

use super::WARM_UP;
use super::connection::Connection;
use super::protocol::put_publish;
use super::server::{Program, Servers};

const SERVERS: usize = 3;
/// How long the servers of a new cluster may take to connect to each other.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const SUBJECT: &str = "bench";
/// Subject for the answers.
const INBOX: &str = "_INBOX.bench";

/// Starts a cluster, measures, ends it.
///
/// # Errors
/// When a server ends, or a request is not answered.
pub(crate) async fn run(
    program: &Program,
    dir: &Path,
    is_remote: bool,
    window: usize,
    time: Duration,
) -> anyhow::Result<Figures> {
    let (mut servers, tls) = Servers::with_tls(program, dir, SERVERS)?;
    let mut responder = servers.connect(if is_remote { 2 } else { 1 }, Some(&tls)).await?;
    responder.subscribe(SUBJECT).await?;
    let responding = tokio::spawn(respond(responder));
    let mut connection = servers.connect(1, Some(&tls)).await?;
    connection.subscribe(INBOX).await?;
    let payload = vec![b'v'; REQUEST_BYTES as usize];
    let mut sender =
        Sender { connection, payload, sent: VecDeque::new(), latencies_us: latencies() };
    let found = tokio::time::timeout(CLUSTER_TIMEOUT, sender.find_responder()).await;
    found.context("the servers do not connect to each other")??;
    sender.send_for(WARM_UP, window).await?;
    let pids = servers.pids();
    let before = Reading::take(&pids)?;
    sender.latencies_us.reset();
    let started = Instant::now();
    sender.send_for(time, window).await?;
    let seconds = started.elapsed().as_secs_f64();
    let after = Reading::take(&pids)?;
    responding.abort();
    servers.stop().await?;
    let latencies_us = &sender.latencies_us;
    let (server_s, client_s) = (after.servers_s - before.servers_s, after.own_s - before.own_s);
    Figures::of(latencies_us.len(), seconds, latencies_us, server_s, client_s)
        .context("nothing was answered")
}

/// Answers each request with its own value. If the connection ends, the sender has no responder any more and fails.
async fn respond(mut connection: Connection) {
    let _ended: anyhow::Result<()> = async {
        loop {
            connection.fill().await?;
            connection.messages(|_, request, answers| {
                // There is one sender, so its inbox is known.
                put_publish(answers, format_args!("{INBOX}"), None, request);
                Ok(())
            })?;
            connection.flush().await?;
        }
    }
    .await;
}

/// The client that sends requests.
struct Sender {
    connection: Connection,
    payload: Vec<u8>,
    /// When the unanswered requests were sent. One responder answers them in order.
    sent: VecDeque<Instant>,
    latencies_us: Histogram<u64>,
}

impl Sender {
    /// Sends requests until one is answered: the first server learns of the responder on another one only when both
    /// are connected.
    async fn find_responder(&mut self) -> anyhow::Result<()> {
        while !self.exchange(1).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn send_for(&mut self, time: Duration, window: usize) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            ensure!(self.exchange(window).await?, "the responder has gone");
        }
        Ok(())
    }

    /// Fills the window and waits for at least one answer; false: the server has answered, as there is no responder.
    async fn exchange(&mut self, window: usize) -> anyhow::Result<bool> {
        while self.sent.len() < window {
            self.sent.push_back(Instant::now());
            put_publish(
                self.connection.outgoing(),
                format_args!("{SUBJECT}"),
                Some(format_args!("{INBOX}")),
                &self.payload,
            );
        }
        self.connection.flush().await?;
        let mut has_responder = true;
        while self.sent.len() == window {
            self.connection.fill().await?;
            self.connection.messages(|_, answer, _| {
                let sent = self.sent.pop_front().context("an answer without a request")?;
                self.latencies_us
                    .saturating_record(u64::try_from(sent.elapsed().as_micros())?.max(1));
                has_responder &= answer.len() == self.payload.len();
                Ok(())
            })?;
        }
        Ok(has_responder)
    }
}
