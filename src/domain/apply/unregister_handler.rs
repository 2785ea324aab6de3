//! Remove a handler of the caller's session.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::register_handler::kind;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::handlers::HandlerKind;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;

/// Remove a handler of the caller's session. Unchanged if it has none there.
#[derive(Debug, Clone, PartialEq)]
pub struct UnregisterHandler {
    /// What it is for.
    pub kind: HandlerKind,
    /// Where it is registered.
    pub path: TopicPath,
}

#[derive(Archive, Serialize)]
struct UnregisterHandlerV1 {
    kind: u8,
    path: String,
}

impl StoredCommand for UnregisterHandler {
    fn write(&self) -> Packed {
        pack(1, &UnregisterHandlerV1 { kind: self.kind.code(), path: self.path.to_string() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedUnregisterHandlerV1 = access(bytes)?;
        let kind = HandlerKind::from_code(archive.kind).ok_or(CommandError::Malformed)?;
        Ok(Self { kind, path: TopicPath::parse(&archive.path)? })
    }

    fn sample() -> Self {
        Self { kind: HandlerKind::Requests, path: samples::path() }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { kind: kind(choices), path: choices.path() }
    }
}

impl CommandRules for UnregisterHandler {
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
        format!("remove the handler at {}", self.path)
    }
}

impl UnregisterHandler {
    pub(crate) fn apply(&self, sessions: &mut SessionTable, context: &Context) -> Decision {
        let session = context.origin.session;
        let was_there = sessions.unregister_handler(session, self.kind, self.path.as_str());
        Ok(if was_there { Outcome::Done } else { Outcome::Unchanged })
    }
}
