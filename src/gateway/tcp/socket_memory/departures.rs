//! Disconnects the sockets that give way, and reports them in the log.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::socket::Socket;
use super::{SocketMemory, lock};
use quorate_domain::limits::Limit;
use quorate_runtime::telemetry::event;

/// The time in which a connection can tell its client why it ends.
const FAREWELL_TIME: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Departures {
    leaving: Vec<(Instant, Weak<Socket>)>,
    /// The number of the first entries of `leaving` that were reset before their time.
    reset_count: usize,
    logged_at: Option<Instant>,
    unlogged: usize,
    /// The largest holder at the latest disconnection.
    largest: Option<(Arc<str>, u64)>,
}

impl Departures {
    /// If the memory `is_urgent`, the clients do not learn the reason.
    pub(super) fn begin(
        &mut self,
        memory: &SocketMemory,
        cookies: &[u64],
        limit_bytes: u64,
        is_urgent: bool,
        now: Instant,
    ) {
        let sockets: Vec<_> = cookies.iter().filter_map(|it| memory.socket(*it)).collect();
        self.leaving.extend(sockets.iter().map(|socket| (now, Arc::downgrade(socket))));
        if is_urgent {
            self.reset_all();
        }
        for socket in &sockets {
            socket.begin_leaving(Limit::SocketBytes.at(limit_bytes));
        }
        self.unlogged += sockets.len();
        let by_principal = lock(&memory.by_principal);
        let largest = by_principal.iter().max_by_key(|(_, bytes)| **bytes);
        self.largest = largest.map(|(name, bytes)| (Arc::clone(name), *bytes));
    }

    pub(super) fn reset_all(&mut self) {
        let first = std::mem::replace(&mut self.reset_count, self.leaving.len());
        self.sockets().skip(first).flatten().for_each(|socket| socket.reset());
    }

    /// The memory in the process that is about to be freed. A connection that outlasts its farewell no longer counts, because
    /// the node would otherwise give its memory to others.
    pub(super) fn process_bytes(&self) -> u64 {
        self.sockets().flatten().map(|socket| socket.process_bytes()).sum()
    }

    /// Returns the time until further sockets are due, if there are any.
    pub(super) fn tidy(&mut self, now: Instant) -> Option<Duration> {
        let due = self.leaving.partition_point(|(since, _)| now >= *since + FAREWELL_TIME);
        self.sockets().take(due).skip(self.reset_count).flatten().for_each(|socket| socket.reset());
        self.leaving.drain(..due);
        self.reset_count = self.reset_count.saturating_sub(due);
        if self.logged_at.is_none_or(|at| now >= at + LOG_INTERVAL)
            && let Some((largest, largest_bytes)) = self.largest.take()
        {
            self.logged_at = Some(now);
            tracing::warn!(
                event = event::SOCKETS_FULL,
                connections = std::mem::take(&mut self.unlogged),
                ?largest,
                largest_bytes,
                "clients were disconnected at the limit socket_bytes"
            );
        }
        self.leaving.first().map(|(since, _)| *since + FAREWELL_TIME - now)
    }

    fn sockets(&self) -> impl Iterator<Item = Option<Arc<Socket>>> {
        self.leaving.iter().map(|(_, socket)| socket.upgrade())
    }
}
