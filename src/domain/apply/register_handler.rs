//! Register a handler of the caller's session.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::session::handlers::{Handler, HandlerKind};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;

/// Register a handler of the caller's session, until that ends.
#[derive(Debug, Clone, PartialEq)]
pub struct RegisterHandler {
    /// What it is for.
    pub kind: HandlerKind,
    /// At and below which path.
    pub path: TopicPath,
    /// Keys of the properties that it receives of the session that asks or selects.
    pub properties: Vec<String>,
}

#[derive(Archive, Serialize)]
struct RegisterHandlerV1 {
    kind: u8,
    path: String,
    properties: Vec<String>,
}

impl StoredCommand for RegisterHandler {
    fn write(&self) -> Packed {
        let (path, properties) = (self.path.to_string(), self.properties.clone());
        pack(1, &RegisterHandlerV1 { kind: self.kind.code(), path, properties })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRegisterHandlerV1 = access(bytes)?;
        Ok(Self {
            kind: HandlerKind::from_code(archive.kind).ok_or(CommandError::Malformed)?,
            path: TopicPath::parse(&archive.path)?,
            properties: archive.properties.iter().map(ToString::to_string).collect(),
        })
    }

    fn sample() -> Self {
        let properties = vec!["team".to_owned()];
        Self { kind: HandlerKind::MissingTopics, path: samples::path(), properties }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let kind = kind(choices);
        let properties = if choices.one_in(2) { vec!["$Principal".to_owned()] } else { Vec::new() };
        Self { kind, path: choices.path(), properties }
    }
}

/// A kind of handler for a fuzz input.
pub(super) fn kind(choices: &mut Choices<'_>) -> HandlerKind {
    if choices.one_in(2) { HandlerKind::MissingTopics } else { HandlerKind::Requests }
}

impl CommandRules for RegisterHandler {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::RegisterHandler)?;
        if !self.properties.is_empty() {
            session.may_globally(GlobalPermission::ViewSession)?;
        }
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("register a handler at {}", self.path)
    }
}

impl RegisterHandler {
    pub(crate) fn apply(self, sessions: &mut SessionTable, context: &Context) -> Decision {
        let handler = Handler { since: context.index, properties: self.properties };
        sessions.register_handler(
            context.origin.session,
            self.kind,
            self.path.as_str(),
            handler,
        )?;
        Ok(Outcome::Done)
    }
}
