//! Record which messages the client of a session has acknowledged.

use std::sync::Arc;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::{Index, Position, SessionId};
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::messaging::copies::{RetainedCopies, RetainedCopy};
use crate::session::messaging::progress::{Progress, RetainedMessage};
use crate::session::messaging::receipts::{Exchange, Receipts, Stage};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Replace the receipts of the caller's session. Their copies are left out if they would grow while sessions have used half of
/// their memory, so that they keep no client out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordReceipts(pub Receipts);

/// Version 2 is the same, and its receipts have progress or copies.
#[derive(Archive, Serialize)]
struct RecordReceiptsV1 {
    /// As in a snapshot.
    receipts: Vec<u8>,
}

impl StoredCommand for RecordReceipts {
    const VERSION: u16 = 2;

    fn write(&self) -> Packed {
        pack(
            1 + u16::from(self.0.are_extended()),
            &RecordReceiptsV1 { receipts: self.0.to_bytes() },
        )
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let ArchivedRecordReceiptsV1 { receipts } = access(bytes)?;
        let mut rest = receipts.as_slice();
        let receipts = Receipts::take(&mut rest)
            .filter(|it| rest.is_empty() && it.are_extended() == (version == 2));
        receipts.map(Self).ok_or(CommandError::Malformed)
    }

    fn sample() -> Self {
        let at = |entry| Position { index: Index::new(entry, 1), ordinal: 2 };
        let exchanges =
            vec![Exchange { position: at(5), copy: 1, number: 9, stage: Stage::Received }];
        Self(Receipts {
            position: at(4),
            sent: at(6),
            last_epoch: 3,
            retained: Index(7),
            exchanges,
            progress: None,
            copies: None,
        })
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let position = Position::end_of_entry(choices.byte().into());
        let last_epoch = choices.byte().into();
        let progress = choices.one_in(4).then(|| {
            let message = RetainedMessage { renewed: position.index, path: choices.path() };
            let (open, open_retained) = (vec![position], vec![message.key()]);
            Box::new(Progress { finished: position, open, cursor: Some(message), open_retained })
        });
        let copies = progress.as_ref().and_then(|it| it.cursor.clone()).map(|message| {
            let content = Bytes::from_static(b"content");
            let messages = vec![RetainedCopy { message, after: position, number: 9, content }];
            Arc::new(RetainedCopies { complete: position.index, messages })
        });
        Self(Receipts { position, last_epoch, progress, copies, ..Receipts::default() })
    }
}

impl CommandRules for RecordReceipts {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("messages up to {} are acknowledged", self.0.position)
    }
}

impl RecordReceipts {
    pub(crate) fn apply(self, sessions: &mut SessionTable, context: &Context) -> Decision {
        let (session, mut receipts) = (context.origin.session, self.0);
        receipts.copies.take_if(|copies| !has_room_for(copies, sessions, session));
        let after = sessions.messaging_after(session, |it| it.record(receipts))?;
        sessions.set_messaging(session, after, None);
        Ok(Outcome::Done)
    }
}

fn has_room_for(copies: &RetainedCopies, sessions: &SessionTable, session: SessionId) -> bool {
    let former = sessions.messaging(session).and_then(|it| it.receipts().copies.as_deref());
    let growth = copies.bytes().saturating_sub(former.map_or(0, RetainedCopies::bytes));
    growth == 0 || sessions.get(session).is_some_and(|it| sessions.has_room_for_copies(it, growth))
}
