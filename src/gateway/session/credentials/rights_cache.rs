//! What sessions may do, shared by those that have the same roles.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::session::credentials::authenticate::Authenticated;
use quorate_domain::machine::Machine;
use quorate_domain::security::identity::Identity;
use quorate_domain::security::rights::{KnownRights, Rights};
use quorate_domain::session::record::Session;

/// The rights of the sets of roles that sessions have, by one version of the rules.
#[derive(Debug, Default)]
pub struct RightsCache(Mutex<KnownRights>);

impl RightsCache {
    /// What a session may do in this state. A disconnected one is judged as if it had followed the pending changes of the rules.
    pub fn of(&self, view: &Machine, session: &Session) -> Arc<Rights> {
        match view.sessions().receiving_profile(session) {
            Some(profile) => self.of_identity(view, Identity::of(&profile)),
            None => self.of_identity(view, Identity::named("", &[])),
        }
    }

    /// What a client that has just been authenticated may do in this state.
    pub fn of_client(&self, view: &Machine, client: &Authenticated) -> Arc<Rights> {
        let Authenticated { principal, roles, properties, .. } = client;
        self.of_identity(view, Identity::granted(principal, roles, properties))
    }

    /// What an identity may do in this state.
    pub fn of_identity(&self, view: &Machine, identity: Identity<'_>) -> Arc<Rights> {
        let security = view.configuration().security();
        let mut known = self.0.lock();
        let of_roles = known.of_roles(security, identity.roles());
        // Other sessions need not wait while templates are filled.
        drop(known);
        of_roles.bound_to(security.store(), identity)
    }
}
