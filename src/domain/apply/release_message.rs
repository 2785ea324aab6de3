//! Release the number of a message: the client will not send that message again.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Release the number of a message that the caller has published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseMessage {
    pub number: u16,
}

#[derive(Archive, Serialize)]
struct ReleaseMessageV1 {
    number: u16,
}

impl StoredCommand for ReleaseMessage {
    fn write(&self) -> Packed {
        pack(1, &ReleaseMessageV1 { number: self.number })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let ArchivedReleaseMessageV1 { number } = access(bytes)?;
        Ok(Self { number: number.to_native() })
    }

    fn sample() -> Self {
        Self { number: 8 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { number: choices.below(3).into() }
    }
}

impl CommandRules for ReleaseMessage {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("release message {}", self.number)
    }
}

impl ReleaseMessage {
    pub(crate) fn apply(&self, sessions: &mut SessionTable, context: &Context) -> Decision {
        let (session, number) = (context.origin.session, self.number);
        if !sessions.messaging(session).is_some_and(|it| it.is_unreleased(number)) {
            return Ok(Outcome::Unchanged);
        }
        let after = sessions.messaging_after(session, |it| it.set_unreleased(number, false))?;
        sessions.set_messaging(session, after, None);
        Ok(Outcome::Done)
    }
}
