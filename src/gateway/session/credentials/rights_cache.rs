//! What sessions may do, shared by those that have the same roles.

use std::sync::{Arc, Mutex, PoisonError};

use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::security::rights::{KnownRights, Rights};
use quorate_domain::security::store::ROLE_TOPIC_CONTROL;
use quorate_domain::session::record::Session;

/// The rights of the sets of roles that sessions have, by one version of the rules.
#[derive(Debug, Default)]
pub struct RightsCache(Mutex<KnownRights>);

impl RightsCache {
    /// What a session may do in this state.
    pub fn of(&self, view: &Machine, session: &Session) -> Arc<Rights> {
        let is_former = view.configuration().feature_level() < FeatureLevel::SECURITY
            && session.profile().has_former_rights();
        if is_former {
            // Nodes of older versions opened it, and the cluster will give it this role when all have been upgraded.
            let writes = ROLE_TOPIC_CONTROL.to_owned();
            return self.of_roles(view, &[session.roles(), &[writes]].concat());
        }
        self.of_roles(view, session.roles())
    }

    /// What a session with these roles may do in this state.
    pub(crate) fn of_roles(&self, view: &Machine, roles: &[String]) -> Arc<Rights> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.of(view.configuration().security(), roles)
    }
}
