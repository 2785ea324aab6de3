//! Chooses the queue in which a login waits for its permit, so that slow password checks delay as few clients as possible.

use std::sync::Arc;

use futures::FutureExt as _;

use crate::context::GatewayContext;
use crate::context::set_aside::SetAside;
use crate::session::credentials::password_gate::Login;
use crate::session::network_permits::{NetworkPermits, login_key};
use crate::session::open::ClientAddress;
use crate::session::refusal::OpenRefused;
use quorate_protocol::handshake::Credentials;

/// A connection whose login waits behind password checks.
const WAITING_BYTES: u64 = 32 * 1024;

impl GatewayContext {
    /// Takes a permit for a login from the permits of its kind, with `take`. `credentials` is `None` if the node will check none.
    ///
    /// # Errors
    /// [`OpenRefused`] if `take` finds no permit, or the node has no memory for a further login that waits for password checks.
    pub async fn take_login<'a, T, F: Future<Output = Option<T>>>(
        &'a self,
        client: &ClientAddress,
        credentials: Option<&Credentials>,
        take: impl Fn(&'a Arc<NetworkPermits>) -> F,
    ) -> Result<T, OpenRefused> {
        let (permits, gate) = (&self.permits, &self.credentials.gate);
        let logins = match credentials.map(login_key) {
            None | Some(("", _)) => &permits.handshakes,
            Some((name, _)) if gate.has_logged_in(client.network, name) => {
                &permits.repeated_handshakes
            }
            Some((principal, password)) => {
                let login = Login { network: client.network, principal, password };
                let turn = Box::pin(take(&permits.password_handshakes));
                match Box::pin(self.await_password_turn(login, turn)).await? {
                    Some(taken) => return Ok(taken),
                    None => &permits.repeated_handshakes,
                }
            }
        };
        take(logins).await.ok_or_else(|| logins.refusal())
    }

    /// Awaits the `turn` of a principal's first password at its address; `None` if an early check has found it right.
    async fn await_password_turn<T>(
        &self,
        login: Login<'_>,
        mut turn: impl Future<Output = Option<T>> + Unpin,
    ) -> Result<Option<T>, OpenRefused> {
        let gate = &self.credentials.gate;
        let stored = || self.stored_password(login.principal);
        let waiting = async {
            if let Some(taken) = (&mut turn).now_or_never() {
                return taken.map(Some);
            }
            // The connection gives its login slot up for so long a wait, so something else has to bound their number.
            let _memory = match login.network.filter(|it| gate.has_backlog(*it)) {
                Some(network) => Some(SetAside::take(self, network, WAITING_BYTES)?),
                None => None,
            };
            let stored = stored();
            tokio::select! {
                biased;
                taken = turn => taken.map(Some),
                () = gate.await_early_check(login, stored.as_deref()) => Some(None),
            }
        };
        waiting.await.ok_or_else(|| {
            gate.prepare_retry(&self.supervisor, login, stored());
            self.permits.password_handshakes.refusal()
        })
    }

    /// The hash of a stored principal's password.
    pub(crate) fn stored_password(&self, principal: &str) -> Option<String> {
        let view = self.replication.shared_view();
        let stored = view.configuration().security().store().principal(principal);
        stored.map(|it| it.password.to_string())
    }
}
