//! Remove a topic view, and with it its reference topics.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::domain::command::archive::{Packed, StoredCommand, access, pack};
use crate::domain::command::rules::CommandRules;
use crate::domain::command::samples::Choices;
use crate::domain::command::target::Target;
use crate::domain::command::{CommandError, Sender};
use crate::domain::context::{Decision, Effects};
use crate::domain::effect::Effect;
use crate::domain::id::SessionId;
use crate::domain::node::feature_level::FeatureLevel;
use crate::domain::outcome::Outcome;
use crate::domain::security::audit::{AuditAct, AuditNote};
use crate::domain::security::authorizer::{Authorizer, Denied};
use crate::domain::security::permission::GlobalPermission;
use crate::domain::session::table::SessionTable;
use crate::domain::topic::tree::TopicTree;
use crate::domain::views::ViewTable;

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
    const LEVEL: FeatureLevel = FeatureLevel::VIEWS;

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
    pub(in crate::domain) fn apply(
        &self,
        views: &mut ViewTable,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if !views.remove(&self.name) {
            return Ok(Outcome::Unchanged);
        }
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
