//! Remove a topic notification listener. Removing one that does not exist succeeds.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Remove a topic notification listener. Removing one that does not exist succeeds.
#[derive(Debug, Clone, PartialEq)]
pub struct Unlisten {
    pub listener: u32,
}

#[derive(Archive, Serialize)]
struct UnlistenV1 {
    listener: u32,
}

impl StoredCommand for Unlisten {
    fn write(&self) -> Packed {
        pack(1, &UnlistenV1 { listener: self.listener })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedUnlistenV1 = access(bytes)?;
        Ok(Self { listener: archive.listener.to_native() })
    }

    fn sample() -> Self {
        Self { listener: 7 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { listener: u32::from(choices.below(3)) }
    }
}

impl CommandRules for Unlisten {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        // Giving something up needs no permission.
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("remove listener {}", self.listener)
    }
}

impl Unlisten {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let session = context.origin.session;
        if let Some(change) = sessions.unlisten(session, self.listener) {
            effects.push(Effect::selections(session, change));
        }
        Ok(Outcome::Done)
    }
}
