//! Put a topic view: a new one, or another specification for the one of the same name.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::limits;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::views::{ViewDefinition, ViewSpecification, ViewTable};

/// Put a topic view, with the principal and the roles of the session.
#[derive(Debug, Clone, PartialEq)]
pub struct PutView {
    /// Its name. A view that has it is replaced, and its successor keeps its precedence.
    pub name: String,
    /// What it does; its host has checked the text.
    pub specification: String,
}

#[derive(Archive, Serialize)]
struct PutViewV1 {
    name: String,
    specification: String,
}

impl StoredCommand for PutView {
    fn write(&self) -> Packed {
        let Self { name, specification } = self.clone();
        pack(1, &PutViewV1 { name, specification })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedPutViewV1 = access(bytes)?;
        let (name, specification) = (archive.name.to_string(), archive.specification.to_string());
        Ok(Self { name, specification })
    }

    fn sample() -> Self {
        let specification = "map ?a// to b/<path(1)> type string".to_owned();
        Self { name: "delays".to_owned(), specification }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let specification = choices.text(&[
            "map ?a// to z/<path(0)>",
            "map ?.*// to b/<path(0,1)>",
            "map ?b// to a/b",
            "map ?z/ to <path(1)>/b type int64",
            "map ?a// to c/<path(0)> type json",
            "map ?c// to b/<scalar()>",
            "map a to z",
            "map ?a",
        ]);
        Self { name: choices.text(&["v", "w", "x"]), specification }
    }
}

impl CommandRules for PutView {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ModifyTopicViews)?;
        // `apply` refuses a specification that cannot be parsed.
        let Ok(view) = ViewSpecification::parse(&self.specification) else { return Ok(()) };
        session.selects(view.selector().as_str())
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Views, format!("put {}", self.name)))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("put the view {}", self.name)
    }
}

impl PutView {
    pub(crate) fn apply(
        self,
        views: &mut ViewTable,
        configuration: &Configuration,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { name, specification } = self;
        if name.is_empty() || name.len() > limits::VIEW_NAME_BYTES_MAX {
            return Err(Rejection::InvalidView);
        }
        let specification =
            ViewSpecification::parse(&specification).map_err(|_| Rejection::InvalidView)?;
        let session = sessions.get(context.origin.session).ok_or(Rejection::NoSuchSession)?;
        let definition = ViewDefinition {
            number: 0,
            name,
            specification,
            principal: session.principal().to_owned(),
            roles: session.roles().to_vec(),
            put: context.index,
        };
        if !views.put(definition, configuration.security())? {
            return Ok(Outcome::Unchanged);
        }
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
