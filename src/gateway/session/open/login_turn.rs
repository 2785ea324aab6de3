//! Chooses the queue in which a login waits for its permit, so that slow password checks delay as few clients as possible.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::timeout;

use crate::context::GatewayContext;
use crate::context::set_aside::SetAside;
use crate::session::credentials::authenticate::is_trusted_token;
use crate::session::credentials::password::early_checks::Stage;
use crate::session::credentials::password_gate::Login;
use crate::session::network_permits::NetworkPermits;
use crate::session::open::ClientAddress;
use crate::session::refusal::OpenRefused;
use crate::tcp::WAITING_LOGIN_BYTES;
use quorate_protocol::handshake::Credentials;

/// How long a login for which a flood has left no memory may wait for an early check.
const EARLY_CHECK_TIME: Duration = Duration::from_millis(250);

impl GatewayContext {
    /// Takes a permit for a login from the permits of its kind, with `take`. `credentials` is `None` if the node will check none.
    ///
    /// # Errors
    /// [`OpenRefused`] if `take` finds no permit, or the node has no memory for a further login that waits in a flood of wrong passwords.
    pub async fn take_login<'a, T, F: Future<Output = Option<T>>>(
        &'a self,
        client: &ClientAddress,
        credentials: Option<&Credentials>,
        take: impl Fn(&'a Arc<NetworkPermits>) -> F,
    ) -> Result<T, OpenRefused> {
        let (permits, gate) = (&self.permits, &self.credentials.gate);
        let logins = match credentials {
            Some(Credentials::Password { principal, password })
                if !is_trusted_token(self, principal, password) =>
            {
                let login = Login { network: client.network, principal, password };
                let logins = match gate.has_logged_in(client.network, principal) {
                    true => &permits.repeated_handshakes,
                    false => &permits.password_handshakes,
                };
                let turn = Box::pin(self.await_password_turn(login, Box::pin(take(logins))));
                match turn.await.ok_or_else(|| logins.refusal())? {
                    Some(taken) => return Ok(taken),
                    None => &permits.handshakes,
                }
            }
            _ => &permits.handshakes,
        };
        take(logins).await.ok_or_else(|| logins.refusal())
    }

    /// Awaits the `turn` of a password. `Some(None)`: an early check has found it right, so it needs no further hash.
    async fn await_password_turn<T>(
        &self,
        login: Login<'_>,
        mut turn: impl Future<Output = Option<T>> + Unpin,
    ) -> Option<Option<T>> {
        let gate = &self.credentials.gate;
        let stored = || self.stored_password(login.principal);
        let waiting = async {
            if let Some(taken) = (&mut turn).now_or_never() {
                return taken.map(Some);
            }
            // In a flood, the connection gives its login slot up in any case, so something else has to bound their number.
            let flooded = login.network.filter(|it| gate.is_flooded(*it));
            let memory = flooded.map(|it| SetAside::take(self, it, WAITING_LOGIN_BYTES));
            let stored = stored();
            let early = gate.await_early_check(Stage::Arrived, login, stored.as_deref());
            if let Some(None) = memory {
                return timeout(EARLY_CHECK_TIME, early).await.ok().map(|()| None);
            }
            tokio::select! {
                biased;
                taken = turn => taken.map(Some),
                () = early => Some(None),
            }
        };
        let result = waiting.await;
        if result.is_none() {
            gate.prepare_retry(&self.supervisor, login, stored());
        }
        result
    }

    /// The hash of a stored principal's password.
    pub(crate) fn stored_password(&self, principal: &str) -> Option<String> {
        let view = self.replication.shared_view();
        let stored = view.configuration().security().store().principal(principal);
        stored.map(|it| it.password.to_string())
    }
}
