//! Deals the values that a command has published to the members of shared subscriptions. The choice is part of the event, so
//! that every node knows it, also one that reads the log again for a session that has moved.

use std::cell::OnceCell;
use std::sync::Arc;

use crate::configuration::Configuration;
use crate::context::Context;
use crate::effect::{Effect, Event};
use crate::security::permission::PathPermission;
use crate::security::rights::KnownRights;
use crate::session::filter::FilteredSession;
use crate::session::messaging::shares::{Member, Readiness};
use crate::session::table::SessionTable;
use crate::session::trees::BranchMapping;
use crate::work::Work;

pub(crate) fn deal(
    events: &mut [Event],
    sessions: &SessionTable,
    configuration: &Configuration,
    rights: &mut KnownRights,
    context: &Context,
) {
    if sessions.shares().is_empty() {
        return;
    }
    let mut work = Some(context.work());
    for Event { position, effect, .. } in events {
        let Effect::Value { topic, dealt, .. } = effect else { continue };
        let above = OnceCell::new();
        let find_above = || {
            let mappings = configuration.trees().iter();
            mappings.filter(|it| topic.path.is_in_branch(it.branch())).collect::<Vec<_>>()
        };
        let readiness = |member: &Member| {
            let Some(session) = sessions.get(member.session) else { return Readiness::Never };
            let rights = rights.of(configuration.security(), session.roles());
            let above = above.get_or_init(find_above);
            let is_hidden = !above.is_empty()
                && hides(above, &FilteredSession::of(session, configuration.members()), &mut work);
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

/// Whether a session sees another topic at a path than the path's own. `above` are the mappings at the path and above it, in
/// path order.
///
/// Once the `work` is spent, it is none and nothing counts as hidden. The publisher is not refused for the filters of others,
/// and nothing is disclosed: a session is sent only what its tree shows, whatever was dealt to it.
fn hides(above: &[&BranchMapping], session: &FilteredSession<'_>, work: &mut Option<Work>) -> bool {
    for mapping in above.iter().rev() {
        match work.as_mut().map(|work| mapping.target_within(session, work)) {
            Some(Ok(Some(target))) => return target != mapping.branch(),
            Some(Ok(None)) => {}
            Some(Err(_)) | None => {
                *work = None;
                break;
            }
        }
    }
    false
}
