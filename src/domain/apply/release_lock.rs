//! Give up a lock of the caller's session, or its place among those that wait for it.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::acquire_lock::give_up_lock;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;

/// Give up a lock, or the place among those that wait for it. Unchanged if the session has neither.
#[derive(Debug, Clone, PartialEq)]
pub struct ReleaseLock {
    pub name: TopicPath,
    /// Only if this request was the session's last that asked for the lock; none: in any case. A client that
    /// gives up a former request does not lose what it has asked for since.
    pub request: Option<u64>,
}

#[derive(Archive, Serialize)]
struct ReleaseLockV1 {
    name: String,
    request: Option<u64>,
}

impl StoredCommand for ReleaseLock {
    fn write(&self) -> Packed {
        pack(1, &ReleaseLockV1 { name: self.name.as_str().to_owned(), request: self.request })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedReleaseLockV1 = access(bytes)?;
        let request = archive.request.as_ref().map(|request| request.to_native());
        Ok(Self { name: TopicPath::parse(&archive.name)?, request })
    }

    fn sample() -> Self {
        Self { name: samples::path(), request: Some(6) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let request = choices.one_in(2).then(|| u64::from(choices.below(9)));
        Self { name: choices.path(), request }
    }
}

impl CommandRules for ReleaseLock {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        // Giving something up needs no permission.
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("release the lock {}", self.name)
    }
}

impl ReleaseLock {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let (name, session) = (self.name.as_str(), context.origin.session);
        let holder = sessions.locks().place_of(session, name);
        let is_meant = holder
            .is_some_and(|holder| self.request.is_none_or(|request| request == holder.request));
        let is_given_up = is_meant && give_up_lock(sessions, effects, name, session);
        Ok(if is_given_up { Outcome::Done } else { Outcome::Unchanged })
    }
}
