//! Remove a topic view, and with it its reference topics.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;

/// Remove a topic view, and with it its reference topics.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoveView {
    pub name: String,
}

#[derive(Archive, Serialize)]
struct RemoveViewV1 {
    name: String,
}

impl StoredCommand for RemoveView {
    fn write(&self) -> Packed {
        pack(1, &RemoveViewV1 { name: self.name.clone() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRemoveViewV1 = access(bytes)?;
        Ok(Self { name: archive.name.to_string() })
    }

    fn sample() -> Self {
        Self { name: "delays".to_owned() }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { name: choices.text(&["v", "w", "x"]) }
    }
}

impl CommandRules for RemoveView {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ModifyTopicViews)
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Views, format!("remove {}", self.name)))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("remove the view {}", self.name)
    }
}

impl RemoveView {
    pub(crate) fn apply(&self, views: &mut ViewTable, effects: &mut Effects<'_>) -> Decision {
        if !views.remove(&self.name) {
            return Ok(Outcome::Unchanged);
        }
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
