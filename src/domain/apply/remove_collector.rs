//! Remove a metric collector.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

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
    pub(crate) fn apply(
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
