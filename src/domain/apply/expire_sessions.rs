//! End detached sessions whose reconnect timeout has run out in log time.
//!
//! The leader names candidates; each is checked again, since it may have been claimed meanwhile. It names those again for
//! which the work of one command has not sufficed. Without candidates, the command removes ended sessions from their groups.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::close_session::end;
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::context::{Context, Decision, Effects};
use crate::effect::CloseReason;
use crate::id::SessionId;
use crate::limits::PAGE_ITEMS_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::session::record::Session;
use crate::session::state::SessionInput;
use crate::session::table::{PageWork, SessionTable};
use crate::topic::tree::TopicTree;

/// End detached sessions whose reconnect timeout has run out in log time.
#[derive(Debug, Clone, PartialEq)]
pub struct ExpireSessions {
    /// Candidates, each checked again; at most [`PAGE_ITEMS_MAX`].
    pub sessions: Vec<SessionId>,
}

#[derive(Archive, Serialize)]
struct ExpireSessionsV1 {
    sessions: Vec<u64>,
}

impl StoredCommand for ExpireSessions {
    fn write(&self) -> Packed {
        let sessions = self.sessions.iter().map(|session| session.0).collect();
        pack(1, &ExpireSessionsV1 { sessions })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedExpireSessionsV1 = access(bytes)?;
        let sessions = archive.sessions.iter().map(|id| SessionId(id.to_native())).collect();
        Ok(Self { sessions })
    }

    fn sample() -> Self {
        Self { sessions: vec![samples::SESSION, SessionId(9)] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let count = choices.below(6);
        Self { sessions: (0..count).map(|_| choices.session()).collect() }
    }
}

impl InternalRules for ExpireSessions {
    fn describe(&self, _: &TopicTree) -> String {
        "expire sessions".to_owned()
    }
}

impl ExpireSessions {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if self.sessions.len() > PAGE_ITEMS_MAX {
            return Err(Rejection::TooMany);
        }
        let at_ms = context.log_time_ms;
        if self.sessions.is_empty() {
            sessions.remove_ended_members();
        }
        let (mut count, mut work) = (0, PageWork::new(context.work()));
        for &session in &self.sessions {
            let timeout = sessions.get(session).map(Session::reconnect_timeout_ms);
            let Some(reconnect_timeout_ms) = timeout else { continue };
            if !work.admits(|| sessions.ending_work(session)) {
                break;
            }
            let input = SessionInput::Expire { at_ms, reconnect_timeout_ms };
            let has_ended = end(sessions, effects, session, input, CloseReason::Expired);
            count += u32::from(has_ended);
        }
        let more = sessions.next_expiry_ms().is_some_and(|next_ms| next_ms <= at_ms);
        Ok(Outcome::Sessions { count, more })
    }
}
