//! Lets logins wait for slow password checks or slow clients without the login slots of their address, on every protocol.
//!
//! A few hundred such logins would otherwise keep out all other clients of that address, whose credentials the node would
//! not even read. The slots remain in force for all other waits, because they pace the handshakes of a fleet.

use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::context::set_aside::SetAside;
use quorate_transport::ConnectionPermit;

/// A connection with its unread input, and the session that is being opened for it.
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
            make_way(permit, |network| match permit.is_tcp() {
                // The limit on socket buffers counts the memory of this login.
                true => Some(None),
                false => SetAside::take(self, network, WAITING_BYTES).map(Some),
            })
            .await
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
        let making_way = make_way(permit, |network| {
            let is_slow = self.credentials.gate.has_backlog(network);
            is_slow.then(|| SetAside::take(self, network, WAITING_BYTES)).flatten()
        });
        beside(login, making_way).await
    }
}

/// Gives the login slot up as soon as it is scarce and `take_cover` allows it.
async fn make_way<T: Send + 'static>(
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
