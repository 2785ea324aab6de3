//! Change how long a session outlives its connection.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Change the reconnect timeout of the caller's session. The host has applied its limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetReconnectTimeout {
    /// In log time.
    pub timeout_ms: u64,
}

#[derive(Archive, Serialize)]
struct SetReconnectTimeoutV1 {
    timeout_ms: u64,
}

impl StoredCommand for SetReconnectTimeout {
    fn write(&self) -> Packed {
        pack(1, &SetReconnectTimeoutV1 { timeout_ms: self.timeout_ms })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let ArchivedSetReconnectTimeoutV1 { timeout_ms } = access(bytes)?;
        Ok(Self { timeout_ms: timeout_ms.to_native() })
    }

    fn sample() -> Self {
        Self { timeout_ms: 90_000 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { timeout_ms: u64::from(choices.below(4)) * 300 }
    }
}

impl CommandRules for SetReconnectTimeout {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("set the reconnect timeout to {} ms", self.timeout_ms)
    }
}

impl SetReconnectTimeout {
    pub(crate) fn apply(&self, sessions: &mut SessionTable, context: &Context) -> Decision {
        let id = context.origin.session;
        let session = sessions.get(id).ok_or(Rejection::NoSuchSession)?;
        if session.reconnect_timeout_ms() == 0 && self.timeout_ms > 0 {
            // It was opened without regard to the limits of detached sessions.
            return Err(Rejection::TooManySessions);
        }
        if session.detached_at_ms().is_some() {
            // Its timeout is running.
            return Ok(Outcome::Unchanged);
        }
        sessions.change(id, |session| session.set_reconnect_timeout(self.timeout_ms));
        Ok(Outcome::Done)
    }
}
