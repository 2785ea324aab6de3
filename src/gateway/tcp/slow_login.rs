//! Lets logins wait for slow password checks without the login slots of their address, on every protocol.
//!
//! A few hundred waiting passwords would otherwise keep out all other clients of that address, whose credentials the node would
//! not even read. The slots remain in force while no password waits, because they pace the handshakes of a fleet.

use std::convert::Infallible;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::context::set_aside::SetAside;
use quorate_transport::ConnectionPermit;

/// A connection with its unread input, and the session that is being opened for it.
const WAITING_BYTES: u64 = 64 * 1024;
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

impl GatewayContext {
    /// Awaits the answer to a message that may log its connection in.
    pub async fn await_login<T>(
        &self,
        permit: Option<&ConnectionPermit>,
        login: impl Future<Output = T> + Unpin,
    ) -> T {
        let Some(permit) = permit.filter(|it| it.has_login_slot()) else { return login.await };
        let making_way = async {
            while permit.has_login_slot() {
                permit.give_up_login_slot(|network| {
                    let is_slow = self.credentials.gate.has_backlog(network);
                    is_slow.then(|| SetAside::take(self, network, WAITING_BYTES)).flatten()
                });
                tokio::time::sleep(REVIEW_INTERVAL).await;
            }
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            biased;
            answer = login => answer,
            never = making_way => match never {},
        }
    }
}
