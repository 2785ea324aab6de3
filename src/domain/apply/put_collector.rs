//! Put a metric collector: a new one, or another definition for the one of the same name.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::collectors::{Collector, CollectorDefinition, Counted, TopicGrouping};
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Put a metric collector.
#[derive(Debug, Clone, PartialEq)]
pub struct PutCollector {
    /// Its name. A collector that has it is replaced.
    pub name: String,
    /// What it counts; its host has checked it.
    pub definition: CollectorDefinition,
}

#[derive(Archive, Serialize)]
struct PutCollectorV1 {
    name: String,
    definition: Vec<u8>,
}

impl StoredCommand for PutCollector {
    fn write(&self) -> Packed {
        let (name, definition) = (self.name.clone(), self.definition.encode());
        pack(1, &PutCollectorV1 { name, definition })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedPutCollectorV1 = access(bytes)?;
        let definition = CollectorDefinition::decode(&archive.definition);
        let definition = definition.ok_or(CommandError::Malformed)?;
        Ok(Self { name: archive.name.to_string(), definition })
    }

    fn sample() -> Self {
        let by = vec!["$Principal".to_owned(), "team".to_owned()];
        let counted = Counted::Sessions { filter: "has team".to_owned(), by, drops_empty: true };
        let definition = CollectorDefinition { counted, groups_max: 100, is_exported: true };
        Self { name: "teams".to_owned(), definition }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let counted = if choices.one_in(2) {
            let filter = choices.text(&["all", "has team", "$Principal is 'ann'", "team"]);
            let by = vec![choices.text(&["$Principal", "team", ""])];
            Counted::Sessions { filter, by, drops_empty: choices.one_in(2) }
        } else {
            let by = match choices.below(4) {
                0 => TopicGrouping::All,
                1 => TopicGrouping::Type,
                2 => TopicGrouping::View,
                _ => TopicGrouping::Path(choices.below(3)),
            };
            Counted::Topics { selector: choices.selector(), by }
        };
        let (groups_max, is_exported) = (choices.below(3).into(), choices.one_in(2));
        let definition = CollectorDefinition { counted, groups_max, is_exported };
        Self { name: choices.text(&["c", "d", ""]), definition }
    }
}

impl CommandRules for PutCollector {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ControlServer)?;
        // The figures show properties of sessions, and paths of topics.
        match &self.definition.counted {
            Counted::Sessions { .. } => session.may_globally(GlobalPermission::ViewSession),
            Counted::Topics { selector, .. } => session.selects(selector),
        }
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        let text = format!("put collector {}", self.name);
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Members, text))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("put the collector {}", self.name)
    }
}

impl PutCollector {
    pub(crate) fn apply(
        self,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let collector = Collector::new(self.name, self.definition, context.index)
            .map_err(|_| Rejection::InvalidCollector)?;
        if !configuration.collectors_mut().put(collector)? {
            return Ok(Outcome::Unchanged);
        }
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
