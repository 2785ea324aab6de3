//! Lets logins wait for password checks, for their clients or after a refusal without the login slots of their address, on
//! every protocol.
//!
//! A few hundred such logins would otherwise keep out all other clients of that address, whose credentials the node would
//! not even read. The slots remain in force for all other waits, because they pace the handshakes of a fleet. A login
//! therefore takes its slot back when its client has sent the credentials.

use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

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

impl GatewayContext {
    /// Awaits a step of a login that depends on the client alone. A slow client stays without a slot for its further steps.
    pub async fn await_client<T>(
        &self,
        permit: Option<&ConnectionPermit>,
        step: impl Future<Output = T> + Unpin,
    ) -> T {
        let Some(permit) = permit.filter(|it| it.has_login_slot()) else { return step.await };
        beside(step, self.make_way_for_client(permit)).await
    }

    /// Runs beside a step that depends on the client alone.
    pub(crate) async fn make_way_for_client(&self, permit: &ConnectionPermit) -> Infallible {
        tokio::time::sleep(CLIENT_TIME).await;
        let mut with_slot = None;
        let attempt = || {
            permit.give_up_login_slot(|network| self.stalled_cover(permit, network));
            if !permit.has_login_slot() {
                with_slot = None;
            } else if !permit.is_tcp() && permit.has_last_login_slot() {
                // Without memory for a cover, a QUIC login can make way only by leaving.
                if with_slot.is_none() {
                    with_slot = permit.network().map(|network| self.stall(permit, network));
                }
                self.displace(Room::Memory);
            }
        };
        keep_making_way(permit, attempt).await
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
        let making_way = keep_making_way(permit, || permit.give_up_login_slot(take_cover));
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
            permit.give_up_login_slot(|network| self.stalled_cover(permit, network));
        }
    }

    /// Closes a stalled login, so that a new one can have its room. Returns false if none has stalled for long enough.
    pub(super) fn displace(&self, room: Room) -> bool {
        let Some(victim) = self.stalled_logins.take_victim(room, self.clock.now()) else {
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
    ) -> Option<(Option<SetAside>, Stall)> {
        Some((self.cover(permit, network)?, self.stall(permit, network)))
    }

    fn stall(&self, permit: &ConnectionPermit, network: IpAddr) -> Stall {
        let room = if permit.is_tcp() { Room::File } else { Room::Memory };
        self.stalled_logins.add(room, network, permit.socket(), self.clock.now())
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

/// Repeats an `attempt` to give the login slot up.
async fn keep_making_way(permit: &ConnectionPermit, mut attempt: impl FnMut()) -> Infallible {
    while permit.has_login_slot() {
        attempt();
        tokio::time::sleep(REVIEW_INTERVAL).await;
    }
    std::future::pending().await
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
