//! Counts a waiting login for its principal instead of its address.
//!
//! An address may have only a few hundred unauthenticated connections. Logins that wait for each other would take them all, and
//! keep the other users of that address out. Once any login with the same credentials has been accepted, the principal is known.

use std::convert::Infallible;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::SetOnce;

use crate::context::GatewayContext;
use crate::context::admission::{ConnectionKind, ConnectionSlot};
use crate::session::network_permits::login_key;
use crate::session::open::ClientAddress;
use crate::session::open::precondition::Candidate;
use quorate_domain::security::entitlement::Entitlement;
use quorate_protocol::handshake::Credentials;
use quorate_runtime::entropy::HashMap;
use quorate_transport::ConnectionPermit;

type User = Arc<SetOnce<(String, Entitlement)>>;

/// The users of the logins in progress, by a digest of their credentials.
#[derive(Debug, Default)]
pub(crate) struct LoginUsers(Mutex<HashMap<u64, (User, usize)>>);

impl LoginUsers {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, (User, usize)>> {
        self.0.lock()
    }
}

/// One login in progress.
pub struct WaitingLogin<'a> {
    context: &'a GatewayContext,
    permit: &'a ConnectionPermit,
    key: u64,
    user: User,
}

/// Counts a connection for its principal, and as an unauthenticated connection of its address again when it is dropped.
pub struct Aside<'a> {
    permit: &'a ConnectionPermit,
    _slot: ConnectionSlot,
}

impl<'a> WaitingLogin<'a> {
    #[must_use]
    pub fn new(
        context: &'a GatewayContext,
        permit: &'a ConnectionPermit,
        client: &ClientAddress,
        credentials: &Credentials,
    ) -> Self {
        let key = context.permits.handshakes.digest(client, login_key(credentials));
        let mut users = context.permits.login_users.lock();
        let (user, logins) = users.entry(key).or_default();
        *logins += 1;
        Self { context, permit, key, user: Arc::clone(user) }
    }

    /// Records who has these credentials.
    pub fn identify(&self, Candidate { principal, rights, view, .. }: Candidate<'_>) {
        if !self.user.initialized() {
            let entitlement =
                rights.entitlement(view.configuration().security().store(), principal);
            let _is_known_already = self.user.set((principal.to_owned(), entitlement));
        }
    }

    /// `None` if the principal is unknown or has no room for another connection.
    #[must_use]
    pub fn step_aside(&self) -> Option<Aside<'a>> {
        let (principal, entitlement) = self.user.get()?;
        let slot = self.context.try_slot(principal, *entitlement, ConnectionKind::Requests, false);
        let _slot = slot.ok()?;
        self.permit.authenticated();
        Some(Aside { permit: self.permit, _slot })
    }

    /// Awaits a turn, and steps aside meanwhile as soon as it can.
    pub async fn await_turn<T>(&self, turn: impl Future<Output = T> + Unpin) -> T {
        let aside = async {
            self.user.wait().await;
            let _aside = self.step_aside();
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            biased;
            turn = self.context.await_login(Some(self.permit), turn) => turn,
            never = aside => match never {},
        }
    }
}

impl Drop for WaitingLogin<'_> {
    fn drop(&mut self) {
        let mut users = self.context.permits.login_users.lock();
        match users.get_mut(&self.key) {
            Some((_, logins @ 2..)) => *logins -= 1,
            _ => drop(users.remove(&self.key)),
        }
    }
}

impl Drop for Aside<'_> {
    fn drop(&mut self) {
        self.permit.refused();
    }
}
