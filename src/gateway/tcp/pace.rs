//! Starts new connections no faster than the node identifies their clients, while large requests could fill the memory.
//!
//! The node would otherwise have to close some of them unread, and could hit anybody at their address. The pace follows the
//! node's own work, and clients that stall cannot lower it below about a thousand connections per second.

use std::net::IpAddr;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture, join};
use tokio::time::Instant;

use super::senders::Senders;
use super::socket_memory::{LARGE_LOGIN_BYTES, Login, MeteredStream, NARROW_BYTES};
use crate::context::GatewayContext;

/// The connections that are accepted during one round of the workers.
const ACCEPTED_MAX: usize = 16;
/// More leave the queues of their addresses in that time, so that the queues shrink.
const DEQUEUED_MAX: usize = 2 * ACCEPTED_MAX;
/// A login also waits for other things than a worker. No further ones are accepted while so many are pending, of which each counts for
/// [`PENDING_TIME`] at most.
const PENDING_MAX: usize = 6 * ACCEPTED_MAX;
const PENDING_TIME: Duration = Duration::from_millis(100);
/// A connection that has sent no large request within this time does not count as pending.
const SENDING_TIME: Duration = Duration::from_millis(10);
const PENDING_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The pace of one listener.
pub(super) struct Pace<'a> {
    context: &'a GatewayContext,
    /// A TLS client sends little before its handshake, so it can wait in the queue of its address, where it delays no other address.
    /// Other clients wait in the kernel's backlog, which a memory limit does not count.
    is_encrypted: bool,
    senders: Senders,
    accepted: usize,
    accepted_max: usize,
    dequeued: usize,
    pending: Vec<(Instant, Login)>,
    /// The memory of the connections that were accepted since the listener last waited for a measurement.
    unmeasured_bytes: u64,
    needs_measurement: bool,
    measurement: Option<BoxFuture<'static, ()>>,
    round: Option<BoxFuture<'static, ()>>,
}

impl<'a> Pace<'a> {
    pub(super) fn new(context: &'a GatewayContext, is_encrypted: bool) -> Self {
        Self {
            context,
            is_encrypted,
            senders: Senders::new(context.clock.now()),
            accepted: 0,
            accepted_max: ACCEPTED_MAX,
            dequeued: 0,
            pending: Vec::new(),
            unmeasured_bytes: 0,
            needs_measurement: false,
            measurement: None,
            round: None,
        }
    }

    /// A full backlog would drop the connections of all addresses, so a long one is shortened without waiting for the workers.
    pub(super) fn may_accept(&self) -> bool {
        let is_long = || self.context.sockets.logins.has_long_backlog();
        !self.needs_measurement
            && (self.has_room() || self.accepted < 2 * ACCEPTED_MAX && is_long())
    }

    pub(super) fn may_dequeue(&self) -> bool {
        self.dequeued < DEQUEUED_MAX
    }

    fn has_room(&self) -> bool {
        self.accepted < self.accepted_max
    }

    /// Counts an accepted connection. Returns false if it must be closed, which happens only to a busy sender while the backlog is long.
    ///
    /// `address` is `None` for a proxy, whose clients are distinguished only by their credentials.
    pub(super) fn admits(&mut self, stream: &MeteredStream, address: Option<IpAddr>) -> bool {
        let logins = &self.context.sockets.logins;
        if !logins.is_tight() {
            return true;
        }
        let (bytes, now) = (stream.unread_bytes(), self.context.clock.now());
        let is_paced = if bytes >= LARGE_LOGIN_BYTES {
            let is_busy = self.senders.count(address, stream.credentials(), now);
            if is_busy && !self.has_room() {
                return false;
            }
            true
        } else {
            self.senders.count_small();
            self.has_room() && !self.is_encrypted && logins.is_high()
        };
        self.unmeasured_bytes += bytes.max(NARROW_BYTES);
        self.needs_measurement = self.unmeasured_bytes >= logins.unmeasured_bytes_max();
        self.accepted += usize::from(is_paced);
        if is_paced && !self.is_encrypted {
            self.pending.push((now, stream.login()));
        }
        true
    }

    pub(super) fn count_dequeued(&mut self) {
        if self.context.sockets.logins.is_high() {
            self.dequeued += 1;
        }
    }

    /// Waits for the node if a count is at its limit, and otherwise never completes. Cancel-safe.
    pub(super) async fn renew(&mut self) {
        let GatewayContext { supervisor, sockets, .. } = self.context;
        if self.needs_measurement {
            self.measurement.get_or_insert_with(|| Box::pin(sockets.next_measurement())).await;
            (self.unmeasured_bytes, self.needs_measurement, self.measurement) = (0, false, None);
            return;
        }
        if self.has_room() && self.may_dequeue() {
            return std::future::pending().await;
        }
        let begin = || -> BoxFuture<'static, ()> {
            let pause = (self.accepted_max == 0).then(|| tokio::time::sleep(PENDING_POLL_INTERVAL));
            Box::pin(join(supervisor.round_of_workers(), OptionFuture::from(pause)).map(drop))
        };
        self.round.get_or_insert_with(begin).await;
        self.accepted_max = if self.has_many_pending() {
            0
        } else if self.may_dequeue() || self.is_encrypted {
            ACCEPTED_MAX
        } else {
            // Queued connections hold memory already, so they come before new ones.
            1
        };
        (self.accepted, self.dequeued, self.round) = (0, 0, None);
    }

    fn has_many_pending(&mut self) -> bool {
        let now = self.context.clock.now();
        let mut large = 0;
        self.pending.retain(|(since, login)| {
            let Some(is_large) = login.is_large() else { return false };
            let stays = now < *since + if is_large { PENDING_TIME } else { SENDING_TIME };
            large += usize::from(stays && is_large);
            stays
        });
        large >= PENDING_MAX
    }
}
