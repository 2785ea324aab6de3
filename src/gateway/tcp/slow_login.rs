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

/// A connection with its unread input, and the session that is being opened for it.
pub(crate) const WAITING_LOGIN_BYTES: u64 = 48 * 1024;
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
            keep_making_way(permit, |network| self.cover(permit, network)).await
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
        let gate = &self.credentials.gate;
        let making_way = keep_making_way(permit, |network| match gate.has_backlog(network) {
            false => None,
            // The logins of a flood take their memory when they join their queue, and are refused without it.
            true if gate.is_flooded(network) => self.cover(permit, network),
            true => SetAside::take(self, network, WAITING_LOGIN_BYTES).map(Some),
        });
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
            permit.give_up_login_slot(|network| self.cover(permit, network));
        }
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

/// Gives the login slot up as soon as it is scarce and `take_cover` allows it.
async fn keep_making_way<T: Send + 'static>(
    permit: &ConnectionPermit,
    take_cover: impl Fn(IpAddr) -> Option<T>,
) -> Infallible {
    while permit.has_login_slot() {
        permit.give_up_login_slot(&take_cover);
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
