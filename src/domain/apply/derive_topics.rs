//! Continue what earlier commands have left to do for topic views.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;

/// Continue what earlier commands have left to do for topic views: to apply new ones to topics that are there, to remove
/// the topics of removed ones, and to follow changes that were too much for one command.
#[derive(Debug, Clone, PartialEq)]
pub struct DeriveTopics {
    /// How much, in the units of [`VIEW_WORK_MAX`](crate::limits::VIEW_WORK_MAX), which is the most.
    pub work: u32,
}

#[derive(Archive, Serialize)]
struct DeriveTopicsV1 {
    work: u32,
}

impl StoredCommand for DeriveTopics {
    fn write(&self) -> Packed {
        pack(1, &DeriveTopicsV1 { work: self.work })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedDeriveTopicsV1 = access(bytes)?;
        Ok(Self { work: archive.work.to_native() })
    }

    fn sample() -> Self {
        Self { work: 2_000 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { work: 1 + u32::from(choices.below(8)) }
    }
}

impl InternalRules for DeriveTopics {
    fn describe(&self, _: &TopicTree) -> String {
        "continue the work of topic views".to_owned()
    }
}

impl DeriveTopics {
    /// Says whether there is something to do. The work itself follows every command.
    pub(crate) fn apply(&self, views: &ViewTable, context: &Context) -> Decision {
        match views.has_work_at(context.log_time_ms) {
            true => Ok(Outcome::Done),
            false => Ok(Outcome::Unchanged),
        }
    }
}
