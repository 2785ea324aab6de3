//! Lets logins wait for password checks, for slow clients or after a refusal without the login slots of their address, on
//! every protocol.
//!
//! A few hundred such logins would otherwise keep out all other clients of that address, whose credentials the node would
//! not even read. The slots remain in force for all other waits, because they pace the handshakes of a fleet.

use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::context::set_aside::SetAside;
use crate::session::refusal::OpenRefused;
use quorate_transport::ConnectionPermit;

/// A QUIC connection with its unread input, and the session that is being opened for it.
const WAITING_BYTES: u64 = 64 * 1024;
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// A client that takes longer for a step of its login is slow.
const CLIENT_TIME: Duration = Duration::from_millis(500);

impl GatewayContext {
    /// Awaits a step of a login that depends on the client alone. A slow client stays without a slot for its further steps.
    pub async fn await_client<T>(
        &self,
        permit: Option<&ConnectionPermit>,
        step: impl Future<Output = T> + Unpin,
    ) -> T {
        let Some(permit) = permit.filter(|it| it.has_login_slot()) else { return step.await };
        let making_way = async {
            tokio::time::sleep(CLIENT_TIME).await;
            self.keep_making_way(permit, |_| true).await
        };
        beside(step, making_way).await
    }

    /// Awaits the answer to a message that may log its connection in.
    pub async fn await_login<T>(
        &self,
        permit: Option<&ConnectionPermit>,
        login: impl Future<Output = T> + Unpin,
    ) -> T {
        let Some(permit) = permit.filter(|it| it.has_login_slot()) else { return login.await };
        let is_slow = |network| self.credentials.gate.has_backlog(network);
        beside(login, self.keep_making_way(permit, is_slow)).await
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
            self.make_way(permit, |_| true);
        }
    }

    /// Gives a scarce login slot up if the network's logins are slow, and the memory of this one is counted.
    fn make_way(&self, permit: &ConnectionPermit, is_slow: impl Fn(IpAddr) -> bool) {
        permit.give_up_login_slot(|network| match permit.is_tcp() {
            _ if !is_slow(network) => None,
            // The limit on socket buffers counts the memory of this login.
            true => Some(None),
            false => SetAside::take(self, network, WAITING_BYTES).map(Some),
        });
    }

    async fn keep_making_way(
        &self,
        permit: &ConnectionPermit,
        is_slow: impl Fn(IpAddr) -> bool,
    ) -> Infallible {
        while permit.has_login_slot() {
            self.make_way(permit, &is_slow);
            tokio::time::sleep(REVIEW_INTERVAL).await;
        }
        std::future::pending().await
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
