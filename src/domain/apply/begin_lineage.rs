//! Begin a new lineage: positions of the previous one are no longer valid.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::{ClusterIdentity, Configuration};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{Lineage, SessionId};
use crate::node::renumbering::entry_beyond;
use crate::outcome::Outcome;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Begin a new lineage: committed entries were lost, so positions may name others than before.
#[derive(Debug, Clone, PartialEq)]
pub struct BeginLineage {
    /// Drawn at random.
    pub lineage: Lineage,
}

#[derive(Archive, Serialize)]
struct BeginLineageV1 {
    lineage: u64,
}

impl StoredCommand for BeginLineage {
    fn write(&self) -> Packed {
        pack(1, &BeginLineageV1 { lineage: self.lineage.0 })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedBeginLineageV1 = access(bytes)?;
        Ok(Self { lineage: Lineage(archive.lineage.to_native()) })
    }

    fn sample() -> Self {
        Self { lineage: Lineage(0x23) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { lineage: Lineage(u64::from(choices.below(3))) }
    }
}

impl InternalRules for BeginLineage {
    fn describe(&self, _: &TopicTree) -> String {
        "change the configuration".to_owned()
    }
}

impl BeginLineage {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if !self.change_identity(configuration) {
            return Ok(Outcome::Unchanged);
        }
        if context.rules.new_lineage_raises_fencing_tokens {
            let (entry, now_ms) = (context.index.entry(), context.wall_time_ms);
            let reached = entry.saturating_add(sessions.locks().lead());
            sessions.set_lock_lead(entry_beyond(reached, now_ms, now_ms).saturating_sub(entry));
        }
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }

    /// Returns false if there is no cluster yet, or if it has this lineage already.
    pub(crate) fn change_identity(&self, configuration: &mut Configuration) -> bool {
        let lineage = self.lineage;
        let Some(identity) = configuration.identity().filter(|it| it.lineage != lineage) else {
            return false;
        };
        configuration.set_identity(ClusterIdentity { lineage, ..identity });
        // A lineage has its own folder in the store.
        configuration.set_backup(None);
        true
    }
}
