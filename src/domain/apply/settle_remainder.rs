//! Settle a remainder: the caller's client has acknowledged the messages that another member of its group has left.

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
use crate::session::messaging::remainders::Remainder;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Settle a remainder of one of the caller's groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettleRemainder {
    pub name: String,
    pub since: Index,
    /// Only the messages up to here. If these are none, the next member takes its turn.
    pub until: Option<Position>,
}

#[derive(Archive, Serialize)]
struct SettleRemainderV1 {
    name: String,
    since: u64,
    until: Option<(u64, u32)>,
}

impl StoredCommand for SettleRemainder {
    fn write(&self) -> Packed {
        let until = self.until.map(|until| (until.index.0, until.ordinal));
        pack(1, &SettleRemainderV1 { name: self.name.clone(), since: self.since.0, until })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let ArchivedSettleRemainderV1 { name, since, until } = access(bytes)?;
        let until = until
            .as_ref()
            .map(|it| Position { index: Index(it.0.to_native()), ordinal: it.1.to_native() });
        Ok(Self { name: name.to_string(), since: Index(since.to_native()), until })
    }

    fn sample() -> Self {
        Self { name: "s".to_owned(), since: Index(8), until: Some(Position::end_of_entry(9)) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            name: choices.text(&["s", "t"]),
            since: Index::new(choices.below(32).into(), 0),
            until: choices.one_in(2).then_some(Position::START),
        }
    }
}

impl CommandRules for SettleRemainder {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("the remainder {} of {} is acknowledged", self.since, self.name.escape_debug())
    }
}

impl SettleRemainder {
    pub(crate) fn apply(&self, sessions: &mut SessionTable, context: &Context) -> Decision {
        let own = sessions.messaging(context.origin.session);
        let is_member = own.is_some_and(|own| own.subscription(&self.name).is_some());
        let remainders = sessions.remainders_mut();
        let Some(former) = is_member.then(|| remainders.remove(&self.name, self.since)).flatten()
        else {
            return Ok(Outcome::Unchanged);
        };
        if let Some(after) = self.until {
            remainders.restore(match after > former.after {
                true => Remainder { after, passes: 0, ..former },
                false => Remainder { passes: former.passes.saturating_add(1), ..former },
            });
        }
        Ok(Outcome::Done)
    }
}
