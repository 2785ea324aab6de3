//! Record changes of the conditions of removal policies, as the leader has seen them.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::context::{Context, Decision};
use crate::id::{Index, SessionId, TopicId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::topic::tree::TopicTree;
use crate::topic::tree::removals::RemovalNote;

/// Record changes of the conditions of removal policies, as the leader has seen them.
#[derive(Debug, Clone, PartialEq)]
pub struct NoteRemovals {
    /// At most [`PAGE_ITEMS_MAX`].
    pub notes: Vec<RemovalNote>,
}

#[derive(Archive, Serialize)]
struct NoteRemovalsV1 {
    notes: Vec<NoteV1>,
}

#[derive(Archive, Serialize)]
struct NoteV1 {
    topic: u64,
    hold: Vec<bool>,
    version: u64,
}

impl StoredCommand for NoteRemovals {
    fn write(&self) -> Packed {
        let notes = self.notes.iter().map(|RemovalNote { topic, hold, version }| NoteV1 {
            topic: topic.0,
            hold: hold.clone(),
            version: version.0,
        });
        pack(1, &NoteRemovalsV1 { notes: notes.collect() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedNoteRemovalsV1 = access(bytes)?;
        let notes = archive.notes.iter().map(|note| RemovalNote {
            topic: TopicId(note.topic.to_native()),
            hold: note.hold.to_vec(),
            version: Index(note.version.to_native()),
        });
        Ok(Self { notes: notes.collect() })
    }

    fn sample() -> Self {
        let (topic, version) = (TopicId(7), Index::new(3, 1));
        Self { notes: vec![RemovalNote { topic, hold: vec![true, false], version }] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let notes = (0..choices.below(4)).map(|_| RemovalNote {
            topic: TopicId(u64::from(choices.below(8))),
            hold: (0..choices.below(3)).map(|_| choices.one_in(2)).collect(),
            version: Index::new(u64::from(choices.below(4)), 0),
        });
        Self { notes: notes.collect() }
    }
}

impl InternalRules for NoteRemovals {
    fn describe(&self, _: &TopicTree) -> String {
        "note the conditions of removal policies".to_owned()
    }
}

impl NoteRemovals {
    pub(crate) fn apply(&self, topics: &mut TopicTree, context: &Context) -> Decision {
        if self.notes.len() > PAGE_ITEMS_MAX {
            return Err(Rejection::TooMany);
        }
        for note in &self.notes {
            topics.removals_mut().note(note, context.log_time_ms);
        }
        Ok(Outcome::Done)
    }
}
