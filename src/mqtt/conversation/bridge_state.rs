//! The state that a bridge of Mosquitto announces below `$SYS`, by a retained will and a retained message.
//!
//! It is an ordinary topic. But a bridge announces its state unless it is configured not to, and version 3.1.1 can refuse a
//! will or a message only by closing the connection. So the state of a bridge that may not write there is dropped.

use crate::names;
use quorate_domain::id::SessionId;
use quorate_domain::security::permission::PathPermission;
use quorate_gateway::context::GatewayContext;

/// Whether a message or will with this name is accepted without being published.
pub(crate) fn is_dropped(context: &GatewayContext, session: SessionId, name: &str) -> bool {
    if !names::is_bridge_state(name) {
        return false;
    }
    let view = context.replication.view();
    let Some((session, path)) = view.session(session).zip(names::path_of(name)) else {
        return false;
    };
    let rights = context.credentials.rights.of(&view, session);
    let may = |permission| rights.may(permission, path.as_str());
    !may(PathPermission::UpdateTopic)
        || !may(PathPermission::ModifyTopic) && view.topic_at(&path).is_none()
}
