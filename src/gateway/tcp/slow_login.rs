//! Lets logins wait for password checks, for their clients or after a refusal without the login slots of their address, on
//! every protocol.
//!
//! A few hundred such logins would otherwise keep out all other clients of that address, whose credentials the node would
//! not even read. The slots remain in force for all other waits, because they pace the handshakes of a fleet. A login
//! therefore takes its slot back when its client has sent the credentials.

use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::stalled_logins::{Room, Stall};
use crate::context::GatewayContext;
use crate::context::set_aside::SetAside;
use crate::session::refusal::OpenRefused;
use quorate_domain::limits::Limit;
use quorate_runtime::telemetry::metrics;
use quorate_transport::ConnectionPermit;

/// A connection with its unread input, and the session that is being opened for it.
pub(crate) const WAITING_LOGIN_BYTES: u64 = 48 * 1024;
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// How long a step of a login keeps its slot. Stalling clients can slow their address down to 256 connections in this time.
const CLIENT_TIME: Duration = Duration::from_millis(20);
/// The same while the node is behind.
const CLIENT_TIME_MAX: Duration = Duration::from_millis(500);
const LATENESS_FACTOR: u32 = 8;

impl GatewayContext {
    /// Awaits a step of a login that depends on the client alone. A slow client stays without a slot for its further steps.
    pub async fn await_client<T>(
        &self,
        permit: Option<&ConnectionPermit>,
        step: impl Future<Output = T> + Unpin,
    ) -> T {
        let Some(permit) = permit.filter(|it| it.has_login_slot()) else { return step.await };
        beside(step, self.make_way_for_client(permit, || true)).await
    }

    /// Runs beside a connection, and gives its login slot up whenever it `awaits_client`.
    pub async fn make_way_for_client(
        &self,
        permit: &ConnectionPermit,
        awaits_client: impl Fn() -> bool,
    ) -> Infallible {
        loop {
            permit.await_login_slot().await;
            let mut since = self.clock.now();
            self.give_client_time(permit).await;
            let mut with_slot = None;
            let attempt = || {
                if awaits_client() {
                    permit.give_up_login_slot(|network| self.stalled_cover(permit, network, since));
                } else {
                    since = self.clock.now();
                }
                // Without memory for a cover, a QUIC login can make way only by leaving.
                if !permit.is_tcp()
                    && let Some(network) = permit.network().filter(|_| permit.has_last_login_slot())
                {
                    with_slot.get_or_insert_with(|| self.stall(permit, network, self.clock.now()));
                    self.displace(Room::Memory, network, 0);
                }
            };
            give_up_slot(permit, attempt).await;
        }
    }

    /// A new connection in this slot would only add to the work of a node that is behind, so the time grows with its delay.
    async fn give_client_time(&self, permit: &ConnectionPermit) {
        let (start, gate) = (self.clock.now(), &self.credentials.gate);
        tokio::time::sleep(CLIENT_TIME).await;
        let lateness = self.clock.since(start).saturating_sub(CLIENT_TIME);
        let time = match permit.network() {
            Some(network) if gate.has_backlog(network) && !gate.is_flooded(network) => {
                CLIENT_TIME_MAX
            }
            _ => CLIENT_TIME_MAX.min(CLIENT_TIME + LATENESS_FACTOR * lateness),
        };
        tokio::time::sleep_until(start + time).await;
    }

    /// Awaits the answer to a message that may log its connection in.
    pub async fn await_login<T>(
        &self,
        permit: Option<&ConnectionPermit>,
        login: impl Future<Output = T> + Unpin,
    ) -> T {
        permit.inspect(|it| it.take_login_slot_back());
        let Some(permit) = permit.filter(|it| it.has_login_slot()) else { return login.await };
        let gate = &self.credentials.gate;
        let take_cover = |network| match gate.has_backlog(network) {
            false => None,
            // The logins of a flood take their memory when they join their queue, and are refused without it.
            true if gate.is_flooded(network) => self.cover(permit, network),
            true => SetAside::take(self, network, WAITING_LOGIN_BYTES).map(Some),
        };
        let making_way = async {
            loop {
                permit.await_login_slot().await;
                give_up_slot(permit, || permit.give_up_login_slot(take_cover)).await;
            }
        };
        beside(login, making_way).await
    }

    /// Waits before an answer that refuses a client, unless other clients of its address may need its login slot. The caller
    /// must hold no permit for a handshake.
    pub async fn delay_refusal(&self, permit: Option<&ConnectionPermit>) {
        if !permit.is_some_and(ConnectionPermit::is_in_the_way) {
            self.shutdown.pause(self.limits.refusal_delay).await;
        }
    }

    /// As [`Self::delay_refusal`], if the refusal is for wrong credentials.
    pub async fn delay_login_refusal(
        &self,
        permit: Option<&ConnectionPermit>,
        refusal: &OpenRefused,
    ) {
        if OpenRefused::is_for_credentials(refusal.code) {
            self.delay_refusal(permit).await;
        }
    }

    /// Prepares a connection without a session for its end, which its client may delay.
    pub fn dismiss(&self, permit: Option<&ConnectionPermit>) {
        if let Some(permit) = permit {
            permit.socket().set_refused(true);
            permit.take_login_slot_back();
            permit.give_up_login_slot(|network| {
                self.stalled_cover(permit, network, self.clock.now())
            });
        }
    }

    /// Closes a stalled login, so that a new one can have its room. Returns false if none has stalled for long enough.
    pub(super) fn displace(&self, room: Room, network: IpAddr, waiting: usize) -> bool {
        let Some(victim) =
            self.stalled_logins.take_victim(room, network, waiting, self.clock.now())
        else {
            return false;
        };
        metrics::limit_exceeded(Limit::Logins);
        victim.reset_now();
        true
    }

    /// As [`Self::cover`], for a login that can be [displaced](Self::displace).
    fn stalled_cover(
        &self,
        permit: &ConnectionPermit,
        network: IpAddr,
        since: Instant,
    ) -> Option<(Option<SetAside>, Stall)> {
        Some((self.cover(permit, network)?, self.stall(permit, network, since)))
    }

    fn stall(&self, permit: &ConnectionPermit, network: IpAddr, since: Instant) -> Stall {
        let room = if permit.is_tcp() { Room::File } else { Room::Memory };
        self.stalled_logins.add(room, network, permit.socket(), since)
    }

    /// What counts the memory of a login without a slot; `None` if there is no room.
    fn cover(&self, permit: &ConnectionPermit, network: IpAddr) -> Option<Option<SetAside>> {
        match permit.is_tcp() {
            // The limit on socket buffers counts it.
            true => Some(None),
            false => SetAside::take(self, network, WAITING_LOGIN_BYTES).map(Some),
        }
    }
}

/// Repeats an `attempt` until the connection has no login slot.
async fn give_up_slot(permit: &ConnectionPermit, mut attempt: impl FnMut()) {
    attempt();
    while permit.has_login_slot() {
        tokio::time::sleep(REVIEW_INTERVAL).await;
        attempt();
    }
}

async fn beside<T>(
    awaited: impl Future<Output = T>,
    endless: impl Future<Output = Infallible>,
) -> T {
    tokio::select! {
        biased;
        result = awaited => result,
        never = endless => match never {},
    }
}
