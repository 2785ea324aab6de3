//! Acquire a lock for the caller's session, or wait for it.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied, authorize_lock};
use crate::session::locks::{Holder, LockScope, WRITER};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;

/// Acquire a lock for the caller's session. If another session holds it, this one may wait: it gets the lock
/// after those that wait already, and a [`Effect::LockPassed`] says so.
#[derive(Debug, Clone, PartialEq)]
pub struct AcquireLock {
    pub name: TopicPath,
    /// How long the session holds it.
    pub scope: LockScope,
    /// Wait if another session holds it.
    pub wait: bool,
}

#[derive(Archive, Serialize)]
struct AcquireLockV1 {
    name: String,
    scope: u8,
    wait: bool,
}

impl StoredCommand for AcquireLock {
    fn write(&self) -> Packed {
        let name = self.name.as_str().to_owned();
        pack(1, &AcquireLockV1 { name, scope: self.scope.code(), wait: self.wait })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedAcquireLockV1 = access(bytes)?;
        Ok(Self {
            name: TopicPath::parse(&archive.name)?,
            scope: LockScope::from_code(archive.scope).ok_or(CommandError::Malformed)?,
            wait: archive.wait,
        })
    }

    fn sample() -> Self {
        Self { name: samples::path(), scope: LockScope::Session, wait: true }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let scope = if choices.one_in(2) { LockScope::Connection } else { LockScope::Session };
        let path = choices.path();
        let writer = || TopicPath::parse(&[WRITER, path.as_str()].concat()).ok();
        let name = if choices.one_in(2) { writer() } else { None };
        Self { name: name.unwrap_or(path), scope, wait: !choices.one_in(4) }
    }
}

impl CommandRules for AcquireLock {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        authorize_lock(self.name.as_str(), session.rights, session.safeguards)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("acquire the lock {}", self.name)
    }
}

impl AcquireLock {
    pub(crate) fn apply(&self, sessions: &mut SessionTable, context: &Context) -> Decision {
        let session = context.origin.session;
        if let Some(branch) = self.name.as_str().strip_prefix(WRITER)
            && TopicPath::parse(branch).map_or(true, |path| path.as_str() != branch)
        {
            return Err(Rejection::InvalidPath);
        }
        let holder = Holder { session, scope: self.scope, request: context.origin.request };
        sessions.acquire_lock(self.name.as_str(), holder, self.wait, context.index)?;
        let lock = sessions.locks().get(self.name.as_str());
        let held = lock.filter(|lock| lock.holder.session == session);
        Ok(Outcome::Lock { sequence: held.map(|lock| lock.sequence) })
    }
}

/// A session gives up its locks, and its places among those that wait: all whose scope is this or a shorter
/// one.
pub(super) fn give_up_locks(
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
    session: SessionId,
    scope: LockScope,
) {
    for name in sessions.locks().held_within(session, scope) {
        give_up_lock(sessions, effects, &name, session);
    }
}

/// A session gives up one lock or its place; false if it had none.
pub(super) fn give_up_lock(
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
    name: &str,
    session: SessionId,
) -> bool {
    let passes_over = effects.rules.locks_pass_over_detached_sessions;
    let Some(next) = sessions.release_lock(name, session, effects.index, passes_over) else {
        return false;
    };
    if let Some(session) = next {
        effects.push(Effect::LockPassed { name: name.into(), session });
    }
    true
}
