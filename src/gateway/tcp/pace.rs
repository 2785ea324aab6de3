//! Starts new connections no faster than the workers identify their clients, while large requests could fill the memory.
//!
//! The node would otherwise have to close some of them unread, and could hit anybody at their address. The pace follows only the
//! node's own work, so clients that stall cannot lower it.

use std::net::IpAddr;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::socket_memory::LARGE_LOGIN_BYTES;
use crate::context::GatewayContext;

/// The connections that are accepted during one round of the workers.
const ACCEPTED_MAX: usize = 16;
/// More leave the queues of their addresses in that time, so that the queues shrink.
const DEQUEUED_MAX: usize = 2 * ACCEPTED_MAX;
/// While the backlog is long, an address with so many connections in a round gets no further large ones.
const ADDRESS_ACCEPTED_MAX: usize = ACCEPTED_MAX / 4;

/// The pace of one listener.
pub(super) struct Pace<'a> {
    context: &'a GatewayContext,
    /// A TLS client sends little before its handshake, so it can wait in the queue of its address, where it delays no other address.
    /// Other clients wait in the kernel's backlog, which a memory limit does not count.
    is_encrypted: bool,
    accepted: Vec<IpAddr>,
    accepted_max: usize,
    dequeued: usize,
    /// The input that has left the backlog since the listener last asked for a measurement.
    unmeasured_bytes: u64,
    round: Option<BoxFuture<'a, ()>>,
}

impl<'a> Pace<'a> {
    pub(super) fn new(context: &'a GatewayContext, is_encrypted: bool) -> Self {
        Self {
            context,
            is_encrypted,
            accepted: Vec::new(),
            accepted_max: ACCEPTED_MAX,
            dequeued: 0,
            unmeasured_bytes: 0,
            round: None,
        }
    }

    /// A full backlog would drop the connections of all addresses, so a long one is shortened without a pause.
    pub(super) fn may_accept(&self) -> bool {
        self.has_room() || self.context.sockets.logins.has_long_backlog()
    }

    pub(super) fn may_dequeue(&self) -> bool {
        self.dequeued < DEQUEUED_MAX
    }

    fn has_room(&self) -> bool {
        self.accepted.len() < self.accepted_max
    }

    /// Counts an accepted connection. Returns false if it must be closed, which happens only while the backlog is long.
    pub(super) fn admits(&mut self, address: IpAddr, unread_bytes: impl FnOnce() -> u64) -> bool {
        let logins = &self.context.sockets.logins;
        if !logins.is_tight() {
            return true;
        }
        let bytes = unread_bytes();
        self.unmeasured_bytes += bytes;
        let is_paced = if bytes >= LARGE_LOGIN_BYTES {
            let own = self.accepted.iter().filter(|it| **it == address).count();
            let is_modest = own < ADDRESS_ACCEPTED_MAX && self.accepted.len() < 2 * ACCEPTED_MAX;
            if !self.has_room() && !is_modest {
                return false;
            }
            true
        } else {
            self.has_room() && !self.is_encrypted && logins.is_high()
        };
        self.accepted.extend(is_paced.then_some(address));
        true
    }

    pub(super) fn count_dequeued(&mut self) {
        if self.context.sockets.logins.is_high() {
            self.dequeued += 1;
        }
    }

    /// Waits for the workers if either count is at its limit, and otherwise never completes. Cancel-safe.
    pub(super) async fn renew(&mut self) {
        if self.has_room() && self.may_dequeue() {
            return std::future::pending().await;
        }
        let GatewayContext { supervisor, sockets, .. } = self.context;
        let begin = || {
            let is_due = self.unmeasured_bytes >= sockets.logins.unmeasured_bytes_max();
            let measurement = is_due.then(|| {
                self.unmeasured_bytes = 0;
                sockets.next_measurement()
            });
            let workers = supervisor.round_of_workers();
            async {
                workers.await;
                futures::future::OptionFuture::from(measurement).await;
            }
            .boxed()
        };
        self.round.get_or_insert_with(begin).await;
        // Queued connections hold memory already, so they come before new ones.
        let is_draining = !self.may_dequeue() && !self.is_encrypted;
        self.accepted_max = if is_draining { 1 } else { ACCEPTED_MAX };
        (self.dequeued, self.round) = (0, None);
        self.accepted.clear();
    }
}
