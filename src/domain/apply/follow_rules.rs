//! Bring sessions up to date with the changes of the rules that have not reached them yet.
//!
//! The command that makes a change does the first page itself, which is all that a small cluster needs. The leader proposes the others.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::close_session::end;
use super::withdraw::{has_will_or_lock, withdraw_by};
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::{CloseReason, Effect, SessionChange};
use crate::id::SessionId;
use crate::limits::COMMAND_WORK_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::security::rights::KnownRights;
use crate::session::state::SessionInput;
use crate::session::table::backlog::DECISION_WORK;
use crate::session::table::backlog::consequences::{Consequences, Fate};
use crate::session::table::{PENDING_CHANGES_MAX, PageWork, SessionTable};
use crate::topic::tree::TopicTree;

/// Work of finding a session and reading its profile.
const VISIT_WORK: usize = 1_000;
/// Work of giving a session other roles, with its event.
const ROLES_WORK: usize = 10_000;
/// Bytes of a profile that are hashed for one unit of work.
const PROFILE_BYTES_PER_WORK: usize = 2;

/// Bring sessions up to date with the pending changes of the rules.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FollowRules {
    /// The session that is needed now. `None` continues with the next page of all sessions.
    pub session: Option<SessionId>,
}

#[derive(Archive, Serialize)]
struct FollowRulesV1 {
    session: Option<u64>,
}

impl StoredCommand for FollowRules {
    fn write(&self) -> Packed {
        pack(1, &FollowRulesV1 { session: self.session.map(|it| it.0) })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedFollowRulesV1 = access(bytes)?;
        Ok(Self { session: archive.session.as_ref().map(|it| SessionId(it.to_native())) })
    }

    fn sample() -> Self {
        Self { session: Some(samples::SESSION) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { session: choices.one_in(2).then(|| choices.session()) }
    }
}

impl InternalRules for FollowRules {
    fn describe(&self, _: &TopicTree) -> String {
        "apply changes of the rules to sessions".to_owned()
    }
}

impl FollowRules {
    pub(crate) fn apply(
        &self,
        topics: &TopicTree,
        sessions: &mut SessionTable,
        rights: &mut KnownRights,
        configuration: &Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let mut page =
            Page { sessions, effects, reviewed: BTreeSet::new(), given: Arc::default(), count: 0 };
        match self.session {
            None => page.continue_passes(context),
            Some(id) if page.sessions.is_behind(id) => {
                let fate = page.fate_of(id);
                page.sessions.mark_followed(id);
                page.carry_out(id, fate);
            }
            Some(_) => {}
        }
        let Page { sessions, effects, reviewed, count, .. } = page;
        withdraw_by(rights, &reviewed, topics, sessions, configuration, effects);
        Ok(Outcome::Sessions { count, more: sessions.pending_changes() > 0 })
    }
}

/// Checks that the backlog has room for these consequences, and `reserve` places beside them.
pub(super) fn check_backlog(
    consequences: &Consequences,
    reserve: usize,
    sessions: &SessionTable,
) -> Result<(), Rejection> {
    let has_room = sessions.pending_changes() + reserve < PENDING_CHANGES_MAX;
    if has_room || consequences.is_empty() { Ok(()) } else { Err(Rejection::Overloaded) }
}

/// Adds the consequences of the present command to the backlog, and does a first page. See [`SessionTable::defer`] for `candidates`.
pub(super) fn begin_following(
    consequences: Consequences,
    candidates: &[SessionId],
    topics: &TopicTree,
    sessions: &mut SessionTable,
    configuration: &Configuration,
    context: &Context,
    effects: &mut Effects<'_>,
) -> Decision {
    if !consequences.is_empty() {
        sessions.defer(context.index, consequences, candidates);
        let rights = &mut KnownRights::default();
        FollowRules::default().apply(topics, sessions, rights, configuration, context, effects)?;
    }
    Ok(Outcome::Done)
}

/// The sessions that one command brings up to date.
struct Page<'a, 'b> {
    sessions: &'a mut SessionTable,
    effects: &'a mut Effects<'b>,
    /// Those whose wills and locks are checked at the end, all together, so that none gets a lock only to lose it.
    reviewed: BTreeSet<SessionId>,
    /// The roles that were given last. The sessions of a fleet share their memory.
    given: Arc<[String]>,
    /// How many have ended or got other roles.
    count: u32,
}

impl Page<'_, '_> {
    /// Each of the two passes has half of the work, so that frequent changes cannot keep the cursor from moving.
    fn continue_passes(&mut self, context: &Context) {
        let mut half = context.work();
        let _granted = half.spend(|| COMMAND_WORK_MAX / 2);
        let mut work = PageWork::new(half);
        while let Some(id) = self.sessions.next_connected() {
            let fate = self.fate_of(id);
            if !work.admits(|| self.work_of(id, &fate)) {
                break;
            }
            self.sessions.pass_connected(id);
            if fate.roles.is_some() || fate.ending.is_some() || fate.needs_review {
                self.sessions.mark_followed(id);
                self.carry_out(id, fate);
            }
        }
        let mut work = PageWork::new(half);
        while let Some(id) = self.sessions.next_behind() {
            let fate = self.fate_of(id);
            if !work.admits(|| self.work_of(id, &fate)) {
                break;
            }
            self.sessions.pass_behind(id);
            self.carry_out(id, fate);
        }
    }

    fn fate_of(&self, id: SessionId) -> Fate {
        let fate = self.sessions.get(id).map(|it| self.sessions.fate_of(it)).unwrap_or_default();
        Fate { needs_review: fate.needs_review && has_will_or_lock(self.sessions, id), ..fate }
    }

    fn work_of(&self, id: SessionId, fate: &Fate) -> usize {
        let sessions = &*self.sessions;
        let changed = fate.roles.as_ref().and_then(|_| sessions.get(id));
        let of_roles = changed.map(|it| ROLES_WORK + it.profile().bytes() / PROFILE_BYTES_PER_WORK);
        let of_losses = match fate {
            Fate { ending: Some(_), .. } => sessions.ending_work(id),
            Fate { needs_review: true, .. } => sessions.detaching_work(id),
            _ => 0,
        };
        VISIT_WORK + sessions.pending_changes() * DECISION_WORK + of_roles.unwrap_or(0) + of_losses
    }

    fn carry_out(&mut self, id: SessionId, Fate { roles, ending, needs_review }: Fate) {
        let Self { sessions, effects, reviewed, given, count } = self;
        *count += u32::from(roles.is_some() || ending.is_some());
        if let Some(roles) = roles
            && let Some(before) = sessions.get(id).map(|it| Arc::clone(it.profile()))
        {
            if given[..] != roles[..] {
                *given = roles.into();
            }
            sessions
                .change(id, |session| session.set_profile(before.with_roles(Arc::clone(given))));
            if let Some(session) = sessions.get(id) {
                effects.push(Effect::of_session(session, SessionChange::Changed { before }));
            }
        }
        if let Some(ending) = ending {
            if sessions.wills().get(id).is_some_and(|it| ending.deletes(&it.will)) {
                sessions.delete_will(id);
            }
            end(sessions, effects, id, SessionInput::Close, CloseReason::ByController);
        } else if needs_review {
            reviewed.insert(id);
        }
    }
}
