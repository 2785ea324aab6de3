//! Takes from sessions what they could not ask for any more, after their rights have changed: wills, places among those
//! that wait for a lock, and the locks of exclusive writers and authentication handlers. They keep other locks, whose
//! purpose the cluster does not know, until they release them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::acquire_lock::give_up_lock;
use crate::command::authorize::authorize;
use crate::command::{Command, SetWill};
use crate::configuration::Configuration;
use crate::context::Effects;
use crate::effect::{Effect, Event, SessionChange};
use crate::id::SessionId;
use crate::security::authorizer::authorize_lock;
use crate::security::identity::Identity;
use crate::security::rights::KnownRights;
use crate::session::locks::{AUTHENTICATOR, WRITER};
use crate::session::profile::Profile;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::session::wills::Will;
use crate::topic::tree::TopicTree;

/// Whether a session has anything that can be taken.
pub(super) fn has_will_or_lock(sessions: &SessionTable, id: SessionId) -> bool {
    sessions.wills().get(id).is_some() || sessions.locks().of_session(id).next().is_some()
}

/// Treats a change of a property that a template names as a change of roles: commands that were checked before it are checked
/// again. The session itself does that if its roles or its principal have changed.
pub(super) fn follow_binding(
    id: SessionId,
    before: &Profile,
    sessions: &mut SessionTable,
    configuration: &Configuration,
) {
    let has_changed = sessions.get(id).map(Session::profile).is_some_and(|now| {
        (&now.roles, &now.principal) == (&before.roles, &before.principal)
            && configuration.security().store().binds_otherwise(before, now)
    });
    if has_changed {
        sessions.change(id, Session::void_checks);
    }
}

/// Takes what these sessions may not have any more.
pub(crate) fn withdraw(
    concerned: &BTreeSet<SessionId>,
    topics: &TopicTree,
    sessions: &mut SessionTable,
    configuration: &Configuration,
    effects: &mut Effects<'_>,
) {
    withdraw_by(&mut KnownRights::default(), concerned, topics, sessions, configuration, effects);
}

/// The same with the rights that are known already.
pub(super) fn withdraw_by(
    known: &mut KnownRights,
    concerned: &BTreeSet<SessionId>,
    topics: &TopicTree,
    sessions: &mut SessionTable,
    configuration: &Configuration,
    effects: &mut Effects<'_>,
) {
    if !configuration.rules().lost_rights_are_withdrawn {
        return;
    }
    let safeguards = configuration.security().store().safeguards();
    let mut lost = Vec::new();
    for id in concerned {
        let Some(session) = sessions.get(*id) else { continue };
        if !has_will_or_lock(sessions, *id) {
            continue;
        }
        let rights = known.of(configuration.security(), Identity::of(session.profile()));
        let locks = sessions.locks();
        for name in locks.of_session(*id) {
            let is_held = locks.get(name).is_some_and(|lock| lock.holder.session == *id);
            let is_known = [WRITER, AUTHENTICATOR].iter().any(|kind| name.starts_with(kind));
            if (is_known || !is_held) && authorize_lock(name, &rights, safeguards).is_err() {
                lost.push((is_held, Arc::clone(name), *id));
            }
        }
        let may_keep_will = sessions.wills().get(*id).is_none_or(|pending| {
            may_set_will(&pending.will, session.profile(), topics, configuration, known)
        });
        if !may_keep_will {
            // Deleting frees memory, so there is always room for it.
            let _deleted = sessions.set_will(*id, None);
        }
    }
    // Those that wait first: none of them gets a lock only to lose it.
    lost.sort_unstable();
    for (_, name, session) in lost {
        give_up_lock(sessions, effects, &name, session);
    }
}

/// Takes the wills of sessions that these events have ended, if the sessions could not set them any more: nobody knows
/// their rights when the wills are published. One that could only set the removed topic has no will for the next one at the
/// path, so a removal takes wills of ended sessions too.
pub(crate) fn withdraw_wills_of_ended(
    events: &[Event],
    topics: &TopicTree,
    sessions: &mut SessionTable,
    configuration: &Configuration,
    known: &mut KnownRights,
) {
    if !configuration.rules().wills_of_ended_sessions_are_withdrawn {
        return;
    }
    for event in events {
        match &event.effect {
            // It was there for one message.
            Effect::TopicRemoved(topic)
                if topic.added == event.position.index
                    && configuration.rules().passing_topics_keep_wills => {}
            Effect::TopicRemoved(topic) => sessions.withdraw_wills_for(topic),
            Effect::Session(ended) if matches!(ended.change, SessionChange::Closed(_)) => {
                let will = sessions.wills().get(ended.session).map(|it| Arc::clone(&it.will));
                if let Some(will) = will {
                    // The session may have ended before a change of the rules has reached it.
                    let fate = sessions.fate_of_ended(ended.session, &ended.profile);
                    let changed = fate.roles.map(|roles| ended.profile.with_roles(roles.into()));
                    let profile = changed.as_ref().unwrap_or(&ended.profile);
                    if fate.ending.is_some_and(|it| it.deletes(&will))
                        || !may_set_will(&will, profile, topics, configuration, known)
                    {
                        sessions.take_due_will(ended.session, &will, u64::MAX);
                    }
                }
                if configuration.rules().ended_wills_keep_principal {
                    sessions.record_will_principal(ended.session, &ended.profile.principal);
                }
            }
            _ => {}
        }
    }
}

/// Whether a session of this profile could set a will now. One that owned the topic may find another one there.
pub(super) fn may_set_will(
    will: &Will,
    profile: &Profile,
    topics: &TopicTree,
    configuration: &Configuration,
    known: &mut KnownRights,
) -> bool {
    // The permission to remove its topic is needed only to leave it: without that, subscribers would keep a stale value.
    let will =
        Command::SetWill(SetWill { will: Some(Will { removes_topic: false, ..will.clone() }) });
    let rights = known.of(configuration.security(), Identity::of(profile));
    !configuration.rules().wills_need_permission
        || authorize(&will, &rights, &profile.principal, topics).is_ok()
}
