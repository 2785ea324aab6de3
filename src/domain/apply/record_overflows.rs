//! Record that the queue has had no room for messages of some sessions.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::context::Decision;
use crate::id::SessionId;
use crate::limits::PAGE_ITEMS_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Record up to which entries the queue may lack messages of sessions. The entries only rise, so the command may be applied late
/// or twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordOverflows {
    /// Each session with its entry; at most [`PAGE_ITEMS_MAX`].
    pub overflows: Vec<(SessionId, u64)>,
}

#[derive(Archive, Serialize)]
struct RecordOverflowsV1 {
    overflows: Vec<[u64; 2]>,
}

impl StoredCommand for RecordOverflows {
    fn write(&self) -> Packed {
        let overflows = self.overflows.iter().map(|(session, entry)| [session.0, *entry]);
        pack(1, &RecordOverflowsV1 { overflows: overflows.collect() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRecordOverflowsV1 = access(bytes)?;
        let overflows = (archive.overflows.iter())
            .map(|[session, entry]| (SessionId(session.to_native()), entry.to_native()));
        Ok(Self { overflows: overflows.collect() })
    }

    fn sample() -> Self {
        Self { overflows: vec![(samples::SESSION, 9)] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { overflows: vec![(choices.session(), choices.byte().into())] }
    }
}

impl InternalRules for RecordOverflows {
    fn describe(&self, _: &TopicTree) -> String {
        format!("record that the queues of {} sessions are full", self.overflows.len())
    }
}

impl RecordOverflows {
    pub(crate) fn apply(&self, sessions: &mut SessionTable) -> Decision {
        if self.overflows.len() > PAGE_ITEMS_MAX {
            return Err(Rejection::TooMany);
        }
        for (session, entry) in &self.overflows {
            sessions.record_overflow(*session, *entry);
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE};
    use crate::command::{Command, RecordReceipts};
    use crate::machine::Machine;

    #[test]
    fn an_overflow_only_rises_and_is_part_of_the_hash_and_the_snapshot() {
        let mut fixture = Fixture::new();
        fixture.send_all(ONE, [Command::RecordReceipts(RecordReceipts::sample())]);
        let before = fixture.machine.sessions().hash();
        let record = |overflows| Command::RecordOverflows(RecordOverflows { overflows });
        let outcome = fixture.cluster(record(vec![(ONE, 9), (ONE, 4), (SessionId(99), 5)])).0;
        assert_eq!(outcome, Outcome::Done);
        assert_ne!(fixture.machine.sessions().hash(), before);
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert_eq!(restored.hash(), fixture.machine.hash());
        assert_eq!(restored.sessions().messaging(ONE).unwrap().overflows_until(), Some(9));
        let outcome = fixture.cluster(record(vec![(ONE, 10); PAGE_ITEMS_MAX + 1])).0;
        assert_eq!(outcome, Outcome::Rejected(Rejection::TooMany));
    }
}
