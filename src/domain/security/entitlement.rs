//! What the rules let a client take of the shared resources.

use super::permission::{GlobalPermission, GlobalPermissions};
use super::store::SecurityStore;
use crate::limits::ClientClass;

/// The value of a limit that a rule has lifted.
pub const UNLIMITED: u64 = u64::MAX;

/// The limits for each identity with a role. `None` is a limit that the role does not mention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RoleLimits {
    /// Connections to one node.
    pub connections: Option<u64>,
    /// Sessions in the cluster, connected or not.
    pub sessions: Option<u64>,
    /// Estimated memory of these sessions.
    pub bytes: Option<u64>,
    /// Writes per second at one node. It replaces the publish rates in the settings.
    pub writes: Option<u64>,
}

/// The class and the limits of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entitlement {
    pub class: ClientClass,
    pub limits: RoleLimits,
}

impl RoleLimits {
    /// The limits of an identity with both roles: the highest value that either mentions.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            connections: self.connections.max(other.connections),
            sessions: self.sessions.max(other.sessions),
            bytes: self.bytes.max(other.bytes),
            writes: self.writes.max(other.writes),
        }
    }
}

impl Entitlement {
    pub(super) fn of(
        store: &SecurityStore,
        principal: &str,
        global: GlobalPermissions,
        limits: RoleLimits,
    ) -> Self {
        use GlobalPermission::{
            Authenticate, ControlServer, ModifySecurity, ModifySession, ModifyTopicViews,
            ViewServer,
        };
        if global.has(ModifySecurity) || global.has(ControlServer) {
            // A limit for a role that all principals have must not lock out the one who can correct it.
            let limits = RoleLimits { writes: limits.writes, ..RoleLimits::default() };
            return Self { class: ClientClass::Administrator, limits };
        }
        let is_backend = [Authenticate, ModifySession, ModifyTopicViews, ViewServer]
            .into_iter()
            .any(|it| global.has(it))
            || store.principal(principal).is_some();
        Self { class: if is_backend { ClientClass::Backend } else { ClientClass::EndUser }, limits }
    }
}
