//! Lets an administrator pass an end user who has taken the lock of an exclusive writer without `ACQUIRE_LOCK`, and has
//! disconnected. The user's session ends, so that its client cannot return in the belief that it still has the lock.

use super::close_session::end;
use crate::command::Command;
use crate::command::target::Target;
use crate::context::{Context, Effects};
use crate::effect::CloseReason;
use crate::limits::ClientClass;
use crate::security::identity::Identity;
use crate::security::permission::PathPermission;
use crate::security::revisions::VersionedStore;
use crate::security::rights::KnownRights;
use crate::session::locks::{Lock, LockTable, WRITER};
use crate::session::state::SessionInput;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// The limit on the sessions that one command ends.
const ENDED_MAX: usize = 16;

/// Ends the sessions whose abandoned locks are in the way of a command. Returns whether there were any.
pub(crate) fn end_holders(
    command: &Command,
    topics: &TopicTree,
    sessions: &mut SessionTable,
    security: &VersionedStore,
    known: &mut KnownRights,
    context: &Context,
    effects: &mut Effects<'_>,
) -> bool {
    let mut end_next = || {
        let (name, lock) = obstacle(command, topics, sessions.locks())?;
        let holder =
            sessions.get(lock.holder.session).filter(|it| it.detached_at_ms().is_some())?;
        let sender = sessions.get(context.origin.session)?;
        let of_sender = known.of_roles(security, sender.roles());
        // A pending change of the rules may entitle the holder to its lock.
        let of_holder = known.of(security, Identity::of(&sessions.anticipated_profile(holder)));
        let store = security.store();
        let yields = of_sender.entitlement(store, sender.principal()).class
            == ClientClass::Administrator
            && of_holder.entitlement(store, holder.principal()).class == ClientClass::EndUser
            && !of_holder.may(PathPermission::AcquireLock, name.strip_prefix(WRITER)?);
        let id = holder.id();
        (yields && end(sessions, effects, id, SessionInput::Close, CloseReason::ByController))
            .then_some(())
    };
    (0..ENDED_MAX).map_while(|_| end_next()).count() > 0
}

fn obstacle<'a>(
    command: &Command,
    topics: &TopicTree,
    locks: &'a LockTable,
) -> Option<(&'a str, &'a Lock)> {
    match (command, command.target()) {
        (Command::AcquireLock(asked), _) => locks.overlapping_writer(asked.name.as_str()),
        (_, Target::Id(topic, _)) => locks.writer_of(topics.get(topic)?.info().path.as_str()),
        (_, Target::Path(path, _)) => locks.writer_of(path.as_str()),
        (_, Target::Steps(steps)) => steps
            .iter()
            .filter(|step| step.value().is_some() || step.is_message())
            .find_map(|step| locks.writer_of(step.path.as_str())),
        _ => None,
    }
}
