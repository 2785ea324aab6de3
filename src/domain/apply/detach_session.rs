//! Detach a session whose client is gone. A late command for an earlier epoch changes nothing.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::acquire_lock::give_up_locks;
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::context::{Context, Decision, Effects};
use crate::effect::{Effect, SessionChange};
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::session::locks::LockScope;
use crate::session::state::{SessionInput, Transition};
use crate::session::table::{PageWork, SessionTable};
use crate::topic::tree::TopicTree;

/// Detach a session whose client is gone.
#[derive(Debug, Clone, PartialEq)]
pub struct DetachSession {
    pub session: SessionId,
    /// Only this epoch: a late command for an older one changes nothing.
    pub epoch: u32,
}

#[derive(Archive, Serialize)]
struct DetachSessionV1 {
    session: u64,
    epoch: u32,
}

impl StoredCommand for DetachSession {
    fn write(&self) -> Packed {
        pack(1, &DetachSessionV1 { session: self.session.0, epoch: self.epoch })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedDetachSessionV1 = access(bytes)?;
        let session = SessionId(archive.session.to_native());
        Ok(Self { session, epoch: archive.epoch.to_native() })
    }

    fn sample() -> Self {
        Self { session: samples::SESSION, epoch: 4 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { session: choices.session(), epoch: u32::from(choices.below(4)) }
    }
}

impl InternalRules for DetachSession {
    fn describe(&self, _: &TopicTree) -> String {
        "the client is gone".to_owned()
    }
}

impl DetachSession {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let found = sessions.get(self.session).ok_or(Rejection::NoSuchSession)?;
        if found.epoch() != self.epoch {
            return Err(Rejection::StaleEpoch);
        }
        detach(sessions, context, effects, self.session);
        Ok(Outcome::Done)
    }
}

/// Detaches as many of these sessions as the work of one command allows, and returns their number. Their node has failed, and
/// their clients may have been back on another node for some time.
pub(super) fn detach_with_node(
    sessions: &mut SessionTable,
    context: &Context,
    effects: &mut Effects<'_>,
    page: &[SessionId],
) -> u32 {
    let (mut count, mut work) = (0, PageWork::new(context.work()));
    for &session in page {
        if !work.admits(|| sessions.detaching_work(session)) {
            break;
        }
        if context.rules.node_loss_strands_wills {
            sessions.strand_will(session);
        }
        detach(sessions, context, effects, session);
        count += 1;
    }
    count
}

/// Detaches one session; false when it was detached already.
pub(super) fn detach(
    sessions: &mut SessionTable,
    context: &Context,
    effects: &mut Effects<'_>,
    session: SessionId,
) -> bool {
    let input = SessionInput::Detach { at_ms: context.log_time_ms };
    let is_detached = sessions.transition(session, input) != Transition::Unchanged;
    if is_detached && let Some(detached) = sessions.get(session) {
        effects.push(Effect::of_session(detached, SessionChange::Detached));
        give_up_locks(sessions, effects, session, LockScope::Connection);
    }
    is_detached
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, NODE, ONE, session_changes};
    use crate::command::Command;

    #[test]
    fn it_detaches_in_log_time_once() {
        let mut fixture = Fixture::new();
        let detach = Command::DetachSession(DetachSession { session: ONE, epoch: 1 });
        let (outcome, effects) = fixture.cluster(detach.clone());
        assert_eq!(outcome, Outcome::Done);
        assert_eq!(session_changes(&effects), [(ONE, SessionChange::Detached)]);
        assert_eq!(fixture.machine.session(ONE).unwrap().detached_at_ms(), Some(1_000));
        assert_eq!(fixture.machine.sessions_hosted_by(NODE).count(), 1);
        fixture.log_time_ms += 10;
        assert_eq!(fixture.cluster(detach), (Outcome::Done, vec![]));
        assert_eq!(fixture.machine.session(ONE).unwrap().detached_at_ms(), Some(1_000));
    }

    #[test]
    fn refusals() {
        let mut fixture = Fixture::new();
        for (session, epoch, reason) in [
            (SessionId(9), 1, Rejection::NoSuchSession),
            (ONE, 2, Rejection::StaleEpoch),
            (ONE, 0, Rejection::StaleEpoch),
        ] {
            let (outcome, _) =
                fixture.cluster(Command::DetachSession(DetachSession { session, epoch }));
            assert_eq!(outcome, Outcome::Rejected(reason));
        }
    }
}
