//! Copy the messages that sessions wait for from the log into the queue, and remove those that nobody waits for any more.
//! Idempotent by content.
//!
//! ```text
//! changes = after position · until position · count u16 · removed position* · added message*
//! ```

use bytes::{Buf, BufMut, Bytes};
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::context::{Context, Decision};
use crate::id::{Index, Position, SessionId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::outcome::Outcome;
use crate::session::messaging::queue::{Queue, QueuedMessage};
use crate::session::messaging::receipts::{put_position, take_position};
use crate::session::table::SessionTable;
use crate::topic::headers::Headers;
use crate::topic::specification::TopicType;
use crate::topic::tree::TopicTree;

/// Bytes of messages after which a command removes no further ones, since it hashes each.
const REMOVED_BYTES_MAX: u64 = 8 << 20;

/// Change the queue. Its sender has examined all events from the end of the queue, as it knew that, up to `until`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueMessages {
    /// The sender could not read the events up to here.
    pub after: Position,
    pub until: Position,
    /// At most [`PAGE_ITEMS_MAX`], like the added ones.
    pub removed: Vec<Position>,
    /// Those that the queue had examined before are left out: they may have been removed since.
    pub added: Vec<QueuedMessage>,
}

#[derive(Archive, Serialize)]
struct QueueMessagesV1 {
    changes: Vec<u8>,
}

impl StoredCommand for QueueMessages {
    fn write(&self) -> Packed {
        let mut changes = Vec::new();
        put_position(&mut changes, self.after);
        put_position(&mut changes, self.until);
        changes.put_u16_le(self.removed.len() as u16);
        self.removed.iter().for_each(|position| put_position(&mut changes, *position));
        self.added.iter().for_each(|message| changes.put_slice(&message.to_bytes()));
        pack(1, &QueueMessagesV1 { changes })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let ArchivedQueueMessagesV1 { changes } = access(bytes)?;
        Self::of(changes.as_slice()).ok_or(CommandError::Malformed)
    }

    fn sample() -> Self {
        let at = |entry| Position { index: Index::new(entry, 1), ordinal: 2 };
        let message = QueuedMessage {
            position: at(3),
            path: crate::command::samples::path(),
            topic_type: TopicType::String,
            value: Some(Bytes::from_static(b"v")),
            headers: Headers::none(),
            transient: true,
            dealt: vec![Index(7)],
        };
        Self { after: at(1), until: at(4), removed: vec![at(2)], added: vec![message] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let at = |entry: u8| Position { index: Index::new(entry.into(), 0), ordinal: 0 };
        let (position, value) = (at(choices.below(32)), choices.value());
        let message = QueuedMessage {
            position,
            path: choices.path(),
            topic_type: value.value_type,
            value: value.bytes,
            headers: choices.options().headers,
            transient: choices.one_in(2),
            dealt: Vec::new(),
        };
        let (after, removed) = (at(choices.below(2)), vec![at(choices.below(32))]);
        Self { after, until: position, removed, added: vec![message] }
    }
}

impl InternalRules for QueueMessages {
    fn describe(&self, _: &TopicTree) -> String {
        let (added, removed) = (self.added.len(), self.removed.len());
        format!("queue {added} messages up to {} for sessions, and remove {removed}", self.until)
    }
}

impl QueueMessages {
    fn of(mut bytes: &[u8]) -> Option<Self> {
        let (after, until) = (take_position(&mut bytes)?, take_position(&mut bytes)?);
        let count = bytes.try_get_u16_le().ok().filter(|it| usize::from(*it) <= PAGE_ITEMS_MAX)?;
        let removed = (0..count).map(|_| take_position(&mut bytes)).collect::<Option<_>>()?;
        let mut added = Vec::new();
        while !bytes.is_empty() && added.len() < PAGE_ITEMS_MAX {
            added.push(QueuedMessage::take(&mut bytes)?);
        }
        bytes.is_empty().then_some(Self { after, until, removed, added })
    }

    pub(crate) fn apply(self, sessions: &mut SessionTable, context: &Context) -> Decision {
        let (queue, mut removed_bytes) = (sessions.queue_mut(), 0);
        for position in self.removed {
            if removed_bytes < REMOVED_BYTES_MAX {
                removed_bytes += queue.remove(position).unwrap_or(0);
            }
        }
        let (examined, here) = (queue.until(), Position { index: context.index, ordinal: 0 });
        if !queue.advance(self.after, self.until.min(here)) && removed_bytes == 0 {
            return Ok(Outcome::Unchanged);
        }
        let bytes_max = Queue::bytes_max(context.state_limit);
        for message in self.added {
            if message.position > examined && queue.bytes() + message.bytes() <= bytes_max {
                queue.add(message);
            }
        }
        Ok(Outcome::Done)
    }
}
