//! End a session, at its own request or the cluster's.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::acquire_lock::give_up_locks;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::{CloseReason, Effect, SessionChange};
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::locks::LockScope;
use crate::session::state::{SessionInput, Transition};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// End a session, at its own request or the cluster's.
#[derive(Debug, Clone, PartialEq)]
pub struct CloseSession {
    pub session: SessionId,
    pub reason: CloseReason,
}

#[derive(Archive, Serialize)]
struct CloseSessionV1 {
    session: u64,
    reason: u8,
}

impl StoredCommand for CloseSession {
    fn write(&self) -> Packed {
        pack(1, &CloseSessionV1 { session: self.session.0, reason: self.reason.code() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedCloseSessionV1 = access(bytes)?;
        let reason = CloseReason::from_code(archive.reason);
        Ok(Self {
            session: SessionId(archive.session.to_native()),
            reason: reason.ok_or(CommandError::CloseReason { code: archive.reason })?,
        })
    }

    fn sample() -> Self {
        Self { session: samples::SESSION, reason: CloseReason::ByController }
    }

    fn draw(choices: &mut Choices<'_>, sender: SessionId) -> Self {
        let session = if choices.one_in(4) { choices.session() } else { sender };
        Self { session, reason: CloseReason::ByClient }
    }
}

impl CommandRules for CloseSession {
    const SENDER: Sender = Sender::Either;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        // `apply` lets a session close only itself.
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        "close the session".to_owned()
    }
}

impl CloseSession {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let &Self { session, reason } = self;
        let sender = context.origin.session;
        if sender != session && sender != SessionId::CLUSTER {
            return Err(Rejection::PermissionDenied);
        }
        match end(sessions, effects, session, SessionInput::Close, reason) {
            true => Ok(Outcome::Done),
            false => Err(Rejection::NoSuchSession),
        }
    }
}

/// Applies an input that may end a session; true if it has ended.
pub(crate) fn end(
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
    session: SessionId,
    input: SessionInput,
    reason: CloseReason,
) -> bool {
    let Some(found) = sessions.get(session) else { return false };
    let ended = Effect::of_session(found, SessionChange::Closed(reason));
    let ends = found.state().next(input) == Transition::Ended;
    if reason == CloseReason::ByClient {
        // Deleting frees memory, so there is always room for it.
        let _deleted = sessions.set_will(session, None);
    } else if ends && effects.rules.unused_sessions_are_remembered {
        sessions.remember_if_unused(session);
    }
    let has_ended = sessions.transition(session, input) == Transition::Ended;
    if has_ended {
        effects.push(ended);
        give_up_locks(sessions, effects, session, LockScope::Session);
    }
    has_ended
}
