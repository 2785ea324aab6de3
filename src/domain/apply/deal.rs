//! Deals the values that a command has published to the members of shared subscriptions. The choice is part of the event, so
//! that every node knows it, also one that reads the log again for a session that has moved.

use std::sync::Arc;

use crate::configuration::Configuration;
use crate::effect::{Effect, Event};
use crate::security::permission::PathPermission;
use crate::security::rights::KnownRights;
use crate::session::messaging::shares::{Member, Readiness};
use crate::session::table::SessionTable;

pub(crate) fn deal(
    events: &mut [Event],
    sessions: &SessionTable,
    configuration: &Configuration,
    rights: &mut KnownRights,
) {
    if sessions.shares().is_empty() {
        return;
    }
    for Event { position, effect, .. } in events {
        let Effect::Value { topic, dealt, .. } = effect else { continue };
        let readiness = |member: &Member| {
            let Some(session) = sessions.get(member.session) else { return Readiness::Never };
            let rights = rights.of(configuration.security(), session.roles());
            let tree = configuration.tree_of(session);
            let is_hidden =
                tree.is_some_and(|it| !it.session_paths(&topic.path).contains(&topic.path));
            match session.detached_at_ms() {
                _ if is_hidden || !rights.may(PathPermission::ReadTopic, topic.path.as_str()) => {
                    Readiness::Never
                }
                None => Readiness::Now,
                Some(_) if member.is_queued && session.reconnect_timeout_ms() > 0 => {
                    Readiness::Later
                }
                Some(_) => Readiness::Never,
            }
        };
        let chosen = sessions.shares().deal(&topic.path, *position, readiness);
        *dealt = (!chosen.is_empty()).then(|| Arc::new(chosen));
    }
}
