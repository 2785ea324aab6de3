//! Remove a metric collector.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::domain::command::archive::{Packed, StoredCommand, access, pack};
use crate::domain::command::rules::CommandRules;
use crate::domain::command::samples::Choices;
use crate::domain::command::target::Target;
use crate::domain::command::{CommandError, Sender};
use crate::domain::configuration::Configuration;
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

/// Remove a metric collector.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoveCollector {
    pub name: String,
}

#[derive(Archive, Serialize)]
struct RemoveCollectorV1 {
    name: String,
}

impl StoredCommand for RemoveCollector {
    fn write(&self) -> Packed {
        pack(1, &RemoveCollectorV1 { name: self.name.clone() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRemoveCollectorV1 = access(bytes)?;
        Ok(Self { name: archive.name.to_string() })
    }

    fn sample() -> Self {
        Self { name: "teams".to_owned() }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { name: choices.text(&["c", "d"]) }
    }
}

impl CommandRules for RemoveCollector {
    const SENDER: Sender = Sender::Session;
    const LEVEL: FeatureLevel = FeatureLevel::VIEWS;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ControlServer)
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        let text = format!("remove collector {}", self.name);
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Members, text))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("remove the collector {}", self.name)
    }
}

impl RemoveCollector {
    pub(in crate::domain) fn apply(
        &self,
        configuration: &mut Configuration,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if !configuration.collectors_mut().remove(&self.name) {
            return Ok(Outcome::Unchanged);
        }
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
