//! Record for many sessions at once how far their clients have acknowledged every message.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::context::Decision;
use crate::id::{Index, Position, SessionId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::session::messaging::receipts::Receipts;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Advance the receipts of sessions. The command has no order with the sessions' own commands. So it only raises positions,
/// and leaves receipts alone that say more than their positions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdvanceReceipts {
    /// At most [`PAGE_ITEMS_MAX`].
    pub advances: Vec<ReceiptsAdvance>,
}

/// The positions of one session's [`Receipts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceiptsAdvance {
    pub session: SessionId,
    /// The epoch of the connection that has sent the messages. A later connection has begun without this advance.
    pub epoch: u32,
    pub position: Position,
    pub sent: Position,
    pub retained: Index,
}

#[derive(Archive, Serialize)]
struct AdvanceReceiptsV1 {
    advances: Vec<AdvanceV1>,
}

#[derive(Archive, Serialize)]
struct AdvanceV1 {
    session: u64,
    epoch: u32,
    position_index: u64,
    position_ordinal: u32,
    sent_index: u64,
    sent_ordinal: u32,
    retained: u64,
}

impl StoredCommand for AdvanceReceipts {
    fn write(&self) -> Packed {
        let advances = self.advances.iter().map(|advance| AdvanceV1 {
            session: advance.session.0,
            epoch: advance.epoch,
            position_index: advance.position.index.0,
            position_ordinal: advance.position.ordinal,
            sent_index: advance.sent.index.0,
            sent_ordinal: advance.sent.ordinal,
            retained: advance.retained.0,
        });
        pack(1, &AdvanceReceiptsV1 { advances: advances.collect() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedAdvanceReceiptsV1 = access(bytes)?;
        let at = |index: u64, ordinal: u32| Position { index: Index(index), ordinal };
        let advances = archive.advances.iter().map(|advance| ReceiptsAdvance {
            session: SessionId(advance.session.to_native()),
            epoch: advance.epoch.to_native(),
            position: at(advance.position_index.to_native(), advance.position_ordinal.to_native()),
            sent: at(advance.sent_index.to_native(), advance.sent_ordinal.to_native()),
            retained: Index(advance.retained.to_native()),
        });
        Ok(Self { advances: advances.collect() })
    }

    fn sample() -> Self {
        let advance = ReceiptsAdvance {
            session: samples::SESSION,
            epoch: 3,
            position: Position { index: Index::new(4, 1), ordinal: 2 },
            sent: Position::end_of_entry(6),
            retained: Index(7),
        };
        Self { advances: vec![advance] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let position = Position::end_of_entry(choices.byte().into());
        let advance = ReceiptsAdvance {
            session: choices.session(),
            epoch: 1 + u32::from(choices.below(3)),
            position,
            sent: position,
            retained: position.index,
        };
        Self { advances: vec![advance] }
    }
}

impl InternalRules for AdvanceReceipts {
    fn describe(&self, _: &TopicTree) -> String {
        format!("advance the receipts of {} sessions", self.advances.len())
    }
}

impl AdvanceReceipts {
    pub(crate) fn apply(&self, sessions: &mut SessionTable) -> Decision {
        if self.advances.len() > PAGE_ITEMS_MAX {
            return Err(Rejection::TooMany);
        }
        for advance in &self.advances {
            let Some(receipts) = advance.receipts(sessions) else { continue };
            // Receipts without details take no further memory.
            if let Ok(after) = sessions.messaging_after(advance.session, |it| it.record(receipts)) {
                sessions.set_messaging(advance.session, after, None);
            }
        }
        Ok(Outcome::Done)
    }
}

impl ReceiptsAdvance {
    /// The receipts of its session afterwards; `None` if it does not apply.
    fn receipts(&self, sessions: &SessionTable) -> Option<Receipts> {
        sessions.get(self.session).filter(|session| session.epoch() == self.epoch)?;
        let former = sessions.messaging(self.session)?.receipts();
        former.are_plain().then(|| Receipts {
            position: former.position.max(self.position),
            sent: former.sent.max(self.sent),
            retained: former.retained.max(self.retained),
            ..former.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, open};
    use crate::command::{Command, RecordReceipts};

    #[test]
    fn only_plain_receipts_of_the_same_connection_advance_and_none_fall() {
        let mut fixture = Fixture::new();
        let at = Position::end_of_entry;
        let plain =
            |entry| Receipts { position: at(entry), sent: at(entry), ..Receipts::default() };
        let former = [plain(4), plain(4), plain(12), RecordReceipts::sample().0];
        for (session, receipts) in (11..).map(SessionId).zip(&former) {
            fixture.cluster(open(session));
            fixture.send_all(session, [Command::RecordReceipts(RecordReceipts(receipts.clone()))]);
        }
        let advance = |(session, epoch)| ReceiptsAdvance {
            session: SessionId(session),
            epoch,
            position: at(9),
            sent: at(9),
            retained: Index(0),
        };
        let advances = [(11, 1), (12, 0), (13, 1), (14, 1), (15, 1)].map(advance).to_vec();
        let outcome = fixture.cluster(Command::AdvanceReceipts(AdvanceReceipts { advances })).0;
        assert_eq!(outcome, Outcome::Done);
        let now =
            |id| fixture.machine.sessions().messaging(SessionId(id)).unwrap().receipts().clone();
        assert_eq!(now(11), plain(9));
        assert_eq!([12, 13, 14].map(now), former[1..]);
        let advances = vec![advance((2, 1)); PAGE_ITEMS_MAX + 1];
        let outcome = fixture.cluster(Command::AdvanceReceipts(AdvanceReceipts { advances })).0;
        assert_eq!(outcome, Outcome::Rejected(Rejection::TooMany));
    }
}
