//! End or change sessions on behalf of another one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::close_session::end;
use super::select::rejection;
use super::withdraw::{follow_binding, withdraw};
use crate::command::archive::{Packed, PairV1, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::{CloseReason, Effect, SessionChange};
use crate::id::SessionId;
use crate::legacy::prices_for;
use crate::limits::Limit;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::selector::compiling::selector_work;
use crate::selector::{Selection, Selector};
use crate::session::profile::{Profile, ProfileChange};
use crate::session::record::Session;
use crate::session::state::SessionInput;
use crate::session::table::{PageWork, SessionTable};
use crate::topic::path_range::PathRange;
use crate::topic::tree::TopicTree;

/// End or change sessions, whichever nodes serve them. Its outcome counts those that it ended or changed:
/// sessions that have ended before, or are as the change wants them, do not count.
#[derive(Debug, Clone, PartialEq)]
pub struct ControlSessions {
    /// At most `PAGE_ITEMS_MAX`.
    pub sessions: BTreeSet<SessionId>,
    /// What to do with them.
    pub control: SessionControl,
}

/// What is done with sessions on behalf of another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionControl {
    /// They end: all of them, or none if there are several and that takes too much work.
    Close,
    /// Their roles and properties change: all of them, or none if one would exceed a limit. A change of a membership list
    /// ends such a session instead.
    Change(ProfileChange),
    /// Their selections change: all of them, or none if one would exceed a limit.
    Select {
        /// In this scope. None: in every scope that a session has, which is for deselecting.
        scope: Option<String>,
        /// Text of the selector; the host has checked it.
        selector: String,
        /// False: deselect.
        select: bool,
    },
}

#[derive(Archive, Serialize)]
struct ControlSessionsV1 {
    sessions: Vec<u64>,
    /// None: they end.
    change: Option<ProfileChangeV1>,
}

#[derive(Archive, Serialize)]
struct ProfileChangeV1 {
    set: Vec<PairV1>,
    remove: Vec<String>,
    add_roles: Vec<String>,
    remove_roles: Vec<String>,
}

#[derive(Archive, Serialize)]
struct ControlSessionsV2 {
    sessions: Vec<u64>,
    /// None: every one.
    scope: Option<String>,
    selector: String,
    select: bool,
}

impl StoredCommand for ControlSessions {
    const VERSION: u16 = 2;

    fn write(&self) -> Packed {
        let sessions = self.sessions.iter().map(|session| session.0).collect();
        let texts = |texts: &BTreeSet<String>| texts.iter().cloned().collect();
        let change = match &self.control {
            SessionControl::Select { scope, selector, select } => {
                let (scope, selector, select) = (scope.clone(), selector.clone(), *select);
                return pack(2, &ControlSessionsV2 { sessions, scope, selector, select });
            }
            SessionControl::Close => None,
            SessionControl::Change(change) => Some(ProfileChangeV1 {
                set: PairV1::of(change.set.clone()),
                remove: texts(&change.remove),
                add_roles: texts(&change.add_roles),
                remove_roles: texts(&change.remove_roles),
            }),
        };
        pack(1, &ControlSessionsV1 { sessions, change })
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        if version == 2 {
            let archive: &ArchivedControlSessionsV2 = access(bytes)?;
            let control = SessionControl::Select {
                scope: archive.scope.as_ref().map(ToString::to_string),
                selector: archive.selector.to_string(),
                select: archive.select,
            };
            let sessions = archive.sessions.iter().map(|id| SessionId(id.to_native())).collect();
            return Ok(Self { sessions, control });
        }
        let archive: &ArchivedControlSessionsV1 = access(bytes)?;
        let control = match archive.change.as_ref() {
            None => SessionControl::Close,
            Some(change) => SessionControl::Change(ProfileChange {
                set: (change.set.iter())
                    .map(|pair| (pair.key.to_string(), pair.value.to_string()))
                    .collect(),
                remove: change.remove.iter().map(ToString::to_string).collect(),
                add_roles: change.add_roles.iter().map(ToString::to_string).collect(),
                remove_roles: change.remove_roles.iter().map(ToString::to_string).collect(),
            }),
        };
        let sessions = archive.sessions.iter().map(|id| SessionId(id.to_native())).collect();
        Ok(Self { sessions, control })
    }

    fn sample() -> Self {
        let text = |text: &str| BTreeSet::from([text.to_owned()]);
        Self {
            sessions: [samples::SESSION, SessionId(9)].into(),
            control: SessionControl::Change(ProfileChange {
                set: [("team".to_owned(), "x".to_owned())].into(),
                remove: text("floor"),
                add_roles: text("operator"),
                remove_roles: text("client"),
            }),
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let count = choices.below(4);
        let sessions = (0..count).map(|_| choices.session()).collect();
        let control = match choices.below(6) {
            0 => SessionControl::Close,
            1 | 2 => SessionControl::Select {
                scope: (!choices.one_in(4)).then(|| choices.text(&["", "s"])),
                selector: choices.selector(),
                select: !choices.one_in(3),
            },
            _ => SessionControl::Change(ProfileChange {
                set: [(choices.text(&["team", "floor", "$x"]), choices.text(&["", "a"]))].into(),
                remove: [choices.text(&["team", "floor"])].into(),
                add_roles: [choices.text(&["client", "operator"])].into(),
                remove_roles: [choices.text(&["client", "operator"])].into(),
            }),
        };
        Self { sessions, control }
    }
}

impl CommandRules for ControlSessions {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ModifySession)?;
        let SessionControl::Change(change) = &self.control else { return Ok(()) };
        let mut roles = change.add_roles.iter().chain(&change.remove_roles);
        if let Some(role) = roles.find(|role| !session.rights.may_assign(role)) {
            return Err(Denied::Role(role.clone()));
        }
        match change.set.keys().chain(&change.remove).any(|key| session.rights.is_bound(key)) {
            true => session.may_globally(GlobalPermission::ModifySecurity),
            false => Ok(()),
        }
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        let verb = match &self.control {
            SessionControl::Close => "close",
            SessionControl::Change(_) => "change",
            SessionControl::Select { .. } => "select topics for",
        };
        let text = match self.sessions.iter().next() {
            Some(only) if self.sessions.len() == 1 => format!("{verb} session {only}"),
            _ => format!("{verb} {} sessions", self.sessions.len()),
        };
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Sessions, text))
    }

    fn describe(&self, _: &TopicTree) -> String {
        let count = self.sessions.len();
        match &self.control {
            SessionControl::Close => format!("close {count} sessions"),
            SessionControl::Change(_) => format!("change {count} sessions"),
            SessionControl::Select { selector, select, .. } => {
                let verb = if *select { "select" } else { "deselect" };
                format!("{verb} {selector} for {count} sessions")
            }
        }
    }
}

impl ControlSessions {
    pub(crate) fn apply(
        &self,
        topics: &TopicTree,
        sessions: &mut SessionTable,
        configuration: &Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        Limit::RequestItems.check(self.sessions.len())?;
        let count = match &self.control {
            SessionControl::Close => self.close(sessions, context, effects)?,
            SessionControl::Change(change) => {
                let bound: BTreeSet<&str> =
                    configuration.security().store().bound_properties().collect();
                let may_revoke = changes_rights(change, |key| bound.contains(key));
                let mut work = PageWork::new(context.work().indivisible());
                let fits = |id: &SessionId| work.admits(|| sessions.detaching_work(*id));
                if may_revoke && !self.sessions.iter().all(fits) {
                    return Err(Rejection::TooExpensive);
                }
                // Before there were permissions, a session without a role was taken to lack the right to update.
                let ends_wills = !configuration.rules().role_loss_keeps_permitted_will;
                let concerned = self.sessions.iter().filter(|_| may_revoke);
                let before: Vec<_> = concerned
                    .filter_map(|id| Some((*id, Arc::clone(sessions.get(*id)?.profile()))))
                    .collect();
                let lists = configuration.security().store().list_properties();
                let count = match change.set.keys().any(|key| lists.contains(key.as_str())) {
                    true => self.change_or_end(change, &lists, context, sessions, effects)?,
                    false => self.change(change, &lists, ends_wills, sessions, effects)?,
                };
                for (id, before) in before {
                    follow_binding(id, &before, sessions, configuration);
                }
                if may_revoke {
                    withdraw(&self.sessions, topics, sessions, configuration, effects);
                }
                count
            }
            SessionControl::Select { scope, selector, select } => {
                self.select(scope.as_deref(), selector, *select, sessions, context, effects)?
            }
        };
        Ok(Outcome::Sessions { count: count as u32, more: false })
    }

    fn close(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Result<usize, Rejection> {
        // The work of a session is known only in its turn, since an earlier one may pass locks to it.
        let (mut rest, mut work) = (sessions.clone(), PageWork::new(context.work().indivisible()));
        let mut count = 0;
        for &id in &self.sessions {
            if !work.admits(|| rest.ending_work(id)) {
                effects.discard();
                return Err(Rejection::TooExpensive);
            }
            let reason = CloseReason::ByController;
            count += usize::from(end(&mut rest, effects, id, SessionInput::Close, reason));
        }
        *sessions = rest;
        Ok(count)
    }

    /// Sets membership lists. A session without room for them expires, because a user could otherwise keep a membership by
    /// filling one session.
    fn change_or_end(
        &self,
        change: &ProfileChange,
        lists: &BTreeSet<&str>,
        context: &Context,
        sessions: &mut SessionTable,
        effects: &mut Effects<'_>,
    ) -> Result<usize, Rejection> {
        change.check().map_err(|_| Rejection::InvalidSessionChange)?;
        let vouches = effects.rules.mappings_ignore_chosen_properties;
        let empty = Profile::new(String::new(), Vec::new(), BTreeMap::new(), 0, context.index);
        if let Some(alone) = empty.changed_granting(change, lists) {
            alone.check_limits(lists, |_| true)?;
        }
        let (mut rest, mut work) = (sessions.clone(), PageWork::new(context.work().indivisible()));
        let mut count = 0;
        for &id in &self.sessions {
            let Some(session) = rest.get(id) else { continue };
            let before = Arc::clone(session.profile());
            let Some(after) = before.controlled(change, lists, vouches) else { continue };
            let growth = after.bytes().saturating_sub(before.bytes());
            if after.check_limits(lists, |_| false).is_ok()
                && rest.check_growth(session, growth).is_ok()
            {
                rest.change(id, |session| session.set_profile(after));
                if let Some(session) = rest.get(id) {
                    effects.push(Effect::of_session(session, SessionChange::Changed { before }));
                }
            } else if work.admits(|| rest.ending_work(id)) {
                end(&mut rest, effects, id, SessionInput::Close, CloseReason::CredentialsExpired);
            } else {
                effects.discard();
                return Err(Rejection::TooExpensive);
            }
            count += 1;
        }
        *sessions = rest;
        Ok(count)
    }

    pub(crate) fn change(
        &self,
        change: &ProfileChange,
        lists: &BTreeSet<&str>,
        ends_wills: bool,
        sessions: &mut SessionTable,
        effects: &mut Effects<'_>,
    ) -> Result<usize, Rejection> {
        change.check().map_err(|_| Rejection::InvalidSessionChange)?;
        let vouches = effects.rules.mappings_ignore_chosen_properties;
        let (mut changed, mut growth) = (Vec::new(), 0);
        for session in self.sessions.iter().filter_map(|id| sessions.get(*id)) {
            let before = session.profile();
            let Some(after) = before.controlled(change, lists, vouches) else { continue };
            // All sessions get the same values, so only the first one is checked.
            after.check_limits(lists, |key| changed.is_empty() && change.set.contains_key(key))?;
            // All together, as if they had one principal.
            growth += after.bytes().saturating_sub(before.bytes());
            sessions.check_growth(session, growth)?;
            changed.push((session.id(), after));
        }
        let count = changed.len();
        for (id, profile) in changed {
            let Some(before) = sessions.get(id).map(|session| session.profile().clone()) else {
                continue;
            };
            if ends_wills && before.roles.iter().any(|role| !profile.roles.contains(role)) {
                // Deleting frees memory, so there is always room for it.
                let _deleted = sessions.set_will(id, None);
            }
            sessions.change(id, |session| session.set_profile(profile));
            if let Some(session) = sessions.get(id) {
                effects.push(Effect::of_session(session, SessionChange::Changed { before }));
            }
        }
        Ok(count)
    }
}

/// Whether a change can give or take permissions. An added role can permit anything. So can a removed one, which may have
/// closed a branch. A property that `is_bound` by a template chooses the branch of the session.
fn changes_rights(change: &ProfileChange, is_bound: impl Fn(&str) -> bool) -> bool {
    !(change.add_roles.is_empty() && change.remove_roles.is_empty())
        || change.set.keys().chain(&change.remove).any(|key| is_bound(key))
}

/// Work of changing a scope, without its entries.
const SCOPE_WORK: usize = 2_000;
/// The same in a session with so many scopes that they have an index.
const INDEXED_SCOPE_WORK: usize = 20_000;
/// Work of copying an entry of a scope.
const ENTRY_WORK: usize = 60;

/// The most work that [`scopes_with`] takes.
fn search_work(session: &Session, ranges: &[PathRange]) -> usize {
    let selections = session.selections();
    // The memory of a selector grows with the number and the length of its ranges. To make them costs as much as four comparisons.
    (selections.bytes() - selections.compiled_bytes()).saturating_mul(ranges.len() + 4) / 2
}

/// The scopes in which a session may have selected something in these ranges: in others a deselection would be an entry
/// without effect.
fn scopes_with<'a>(session: &'a Session, ranges: &[PathRange]) -> Vec<&'a str> {
    let is_there = |entry: &Selection| {
        let own = entry.selector.ranges();
        entry.select
            && own.iter().any(|own| ranges.iter().any(|range| !own.intersection(range).is_empty()))
    };
    let scopes = session.selections().scopes();
    scopes.filter(|(_, entries)| entries.iter().any(is_there)).map(|(scope, _)| scope).collect()
}

impl ControlSessions {
    fn select(
        &self,
        scope: Option<&str>,
        selector: &str,
        select: bool,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Result<usize, Rejection> {
        // Comparisons that run out of work keep a superfluous entry. Visits that run out of it refuse the command.
        let (mut work, mut visits) = (context.work(), context.work().indivisible());
        // The selector is compiled twice if the sender's rights have just changed, and both share that cost.
        let compiling = || selector_work(selector, prices_for(context.work()));
        let can_compare = work.spend_or_end(|| compiling() / 2 * 3);
        if !visits.spend(compiling) || !can_compare && work.refuses() {
            return Err(Rejection::TooExpensive);
        }
        let selector = Selector::parse(selector).map_err(|_| Rejection::InvalidSelector)?;
        // It shares all that is not changed.
        let mut selected = sessions.clone();
        let mut changes = Vec::new();
        let (ranges, mut count) = (selector.ranges(), 0);
        for session in self.sessions.iter().filter_map(|id| sessions.get(*id)) {
            let before = changes.len();
            let scopes: Vec<&str> = match scope {
                Some(scope) => vec![scope],
                None if visits.spend(|| search_work(session, &ranges)) => {
                    scopes_with(session, &ranges)
                }
                None => return Err(Rejection::TooExpensive),
            };
            let scope_work =
                if session.selections().are_many() { INDEXED_SCOPE_WORK } else { SCOPE_WORK };
            for scope in scopes {
                let entries = session.selections().entries(scope).len();
                if !visits.spend(|| scope_work + entries * ENTRY_WORK) {
                    return Err(Rejection::TooExpensive);
                }
                let change =
                    selected.select_for(session.id(), scope, select, selector.clone(), &mut work);
                changes.extend(change.map_err(rejection)?.map(|change| (session.id(), change)));
            }
            count += usize::from(changes.len() > before);
        }
        *sessions = selected;
        for (session, change) in changes {
            let change = Arc::new(change);
            effects.push(Effect::SelectionsChanged { session, change, by_other: true });
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, TWO, path, session_changes};
    use crate::command::{Command, ReleaseLock, Select};
    use crate::id::Origin;
    use crate::limits;
    use crate::limits::PAGE_ITEMS_MAX;
    use crate::node::feature_level::FeatureLevel;

    fn control(sessions: &[SessionId], control: SessionControl) -> Command {
        let sessions = sessions.iter().copied().collect();
        Command::ControlSessions(ControlSessions { sessions, control })
    }

    fn set(key: &str, value: &str) -> SessionControl {
        let set = [(key.to_owned(), value.to_owned())].into();
        SessionControl::Change(ProfileChange { set, ..ProfileChange::default() })
    }

    fn done(count: u32) -> Outcome {
        Outcome::Sessions { count, more: false }
    }

    #[test]
    fn it_ends_sessions_and_counts_them() {
        let mut fixture = Fixture::new();
        let close = control(&[TWO, SessionId(9)], SessionControl::Close);
        let (outcome, effects) = fixture.send(ONE, close.clone());
        assert_eq!(outcome, done(1));
        let change = SessionChange::Closed(CloseReason::ByController);
        assert_eq!(session_changes(&effects), [(TWO, change)]);
        assert_eq!(fixture.send(ONE, close), (done(0), vec![]));
        // Its own session as well, which then keeps no answer.
        assert_eq!(fixture.send(ONE, control(&[ONE], SessionControl::Close)).0, done(1));
        assert!(fixture.machine.sessions().is_empty());
    }

    #[test]
    fn it_changes_properties_and_counts_what_has_changed() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.send(ONE, control(&[TWO], set("team", "x"))).0, done(1));
        let before = fixture.machine.session(ONE).unwrap().profile().clone();
        let (outcome, effects) = fixture.send(ONE, control(&[ONE, TWO], set("team", "x")));
        assert_eq!(outcome, done(1));
        assert_eq!(session_changes(&effects), [(ONE, SessionChange::Changed { before })]);
        for session in [ONE, TWO] {
            let session = fixture.machine.session(session).unwrap();
            assert!(session.properties().get("team").is_some_and(|it| it == "x"));
            assert_eq!(session.role_version(), 1, "the roles are the same");
        }
    }

    #[test]
    fn commands_that_were_checked_against_former_roles_are_void() {
        let mut fixture = Fixture::new();
        let before = fixture.origin(TWO);
        let add_roles = ["operator".to_owned()].into();
        let change = ProfileChange { add_roles, ..ProfileChange::default() };
        let change = SessionControl::Change(change);
        assert_eq!(fixture.send(ONE, control(&[TWO], change)).0, done(1));
        assert_eq!(fixture.machine.session(TWO).unwrap().roles(), ["client", "operator"]);
        let command = control(&[ONE], SessionControl::Close).encode();
        let (answered, _) = fixture.propose(before, command);
        assert_eq!(answered.outcome, Outcome::Rejected(Rejection::StaleRoles));
        // Giving something up needs no rights.
        let name = path("l");
        let release = Command::ReleaseLock(ReleaseLock { name, request: None }).encode();
        let next = Origin { role_version: before.role_version, ..fixture.origin(TWO) };
        assert_eq!(fixture.propose(next, release).0.outcome, Outcome::Unchanged);
    }

    #[test]
    fn it_selects_topics_and_counts_the_sessions_that_had_not() {
        let select = |selector: &str, select| {
            let scope = Some(String::new());
            SessionControl::Select { scope, selector: selector.to_owned(), select }
        };
        let mut fixture = Fixture::new();
        assert_eq!(fixture.send(ONE, control(&[TWO], select("?a//", true))).0, done(1));
        let (outcome, effects) = fixture.send(ONE, control(&[ONE, TWO], select("?a//", true)));
        assert_eq!(outcome, done(1));
        let [Effect::SelectionsChanged { session: ONE, by_other: true, .. }] = &effects[..] else {
            panic!("{effects:?}")
        };
        for session in [ONE, TWO] {
            let session = fixture.machine.session(session).unwrap();
            assert!(session.selections().matches(&path("a/b")));
            assert_eq!(session.selected_by_others(), 1);
        }
        // In every scope that they have.
        for scope in ["", "x"] {
            let (scope, selector) = (scope.to_owned(), ">c".to_owned());
            fixture.send(ONE, Command::Select(Select { scope, selector, select: true }));
        }
        // A scope without such a topic gets no entry.
        let absent =
            SessionControl::Select { scope: None, selector: ">b".to_owned(), select: false };
        assert_eq!(fixture.send(ONE, control(&[ONE], absent)).0, done(0));
        let (scope, selector) = (None, "?.*//".to_owned());
        let nothing = SessionControl::Select { scope, selector, select: false };
        assert_eq!(fixture.send(ONE, control(&[ONE], nothing)).0, done(1));
        let cleared = fixture.machine.session(ONE).unwrap();
        assert_eq!((cleared.selections().len(), cleared.selected_by_others()), (0, 3));
        // All of them or none.
        let full = (1..limits::SELECTIONS_MAX).map(|number| {
            let selector = format!(">{number}");
            Command::Select(Select { scope: String::new(), selector, select: true })
        });
        fixture.send_all(TWO, full);
        let hash = fixture.machine.sessions().get(ONE).unwrap().selections().len();
        let refused = fixture.send(ONE, control(&[ONE, TWO], select(">b", true))).0;
        assert_eq!(refused, Outcome::Rejected(Rejection::TooMany));
        assert_eq!(fixture.machine.sessions().get(ONE).unwrap().selections().len(), hash);
        // Members of the first versions cannot read it.
        let refused =
            Fixture::of_level(FeatureLevel(2)).send(ONE, control(&[TWO], select("?a//", true))).0;
        assert_eq!(refused, Outcome::Rejected(Rejection::Undecodable));
    }

    #[test]
    fn refusals_change_no_session() {
        let mut fixture = Fixture::new();
        let long = "x".repeat(limits::PROPERTY_BYTES_MAX);
        let full: Vec<_> = (0..limits::PROPERTIES_MAX).map(|number| number.to_string()).collect();
        let full = full.into_iter().map(|key| (key, String::new())).collect();
        let full = SessionControl::Change(ProfileChange { set: full, ..ProfileChange::default() });
        let hash = fixture.machine.sessions().recomputed_hash();
        for (change, reason) in [
            (set("$Principal", "x"), Rejection::InvalidSessionChange),
            (set("key", &long), Rejection::TooMany),
            (full, Rejection::TooMany),
        ] {
            let rejected = fixture.clone().send(ONE, control(&[ONE, TWO], change)).0;
            assert_eq!(rejected, Outcome::Rejected(reason));
        }
        let many: Vec<_> = (0..=PAGE_ITEMS_MAX as u64).map(SessionId).collect();
        let rejected = fixture.clone().send(ONE, control(&many, SessionControl::Close)).0;
        assert_eq!(rejected, Outcome::Rejected(Rejection::TooMany));
        assert_eq!(fixture.machine.sessions().recomputed_hash(), hash);
        fixture.send(ONE, control(&[ONE, TWO], set("a", "b")));
    }
}
