//! The state that a bridge of Mosquitto announces below `$SYS`, by a retained will and a retained message.
//!
//! It is an ordinary topic. But a bridge announces its state unless it is configured not to, and version 3.1.1 can refuse a
//! will or a message only by closing the connection. So the state of a bridge that may not write there is dropped.

use crate::names;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::security::rights::Rights;
use quorate_gateway::context::GatewayContext;

/// Whether a message or will with this name is accepted without being published.
pub(crate) fn is_dropped(context: &GatewayContext, session: SessionId, name: &str) -> bool {
    if !names::is_bridge_state(name) {
        return false;
    }
    let view = context.replication.shared_view();
    let Some(session) = view.session(session) else { return false };
    is_dropped_for(&context.credentials.rights.of(&view, session), &view, name)
}

/// The same for a client with these rights.
pub(crate) fn is_dropped_for(rights: &Rights, view: &Machine, name: &str) -> bool {
    let Some(path) = names::is_bridge_state(name).then(|| names::path_of(name)).flatten() else {
        return false;
    };
    let may = |permission| rights.may(permission, path.as_str());
    !may(PathPermission::UpdateTopic)
        || !may(PathPermission::ModifyTopic) && view.topic_at(&path).is_none()
}
