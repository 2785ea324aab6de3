//! Brings the sessions that a command uses up to date with the rules first, so that none acts with a role that it has lost.
//! Also finds the changes of the rules during which a connected session that is behind would miss messages.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::entry::{Payload, Proposal};
use crate::command::{ChangeSecurity, Command, FollowRules, SessionControl};
use crate::effect::Event;
use crate::id::{Index, Origin, SessionId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::machine::{LogClock, Machine};
use crate::node::capacity::StateLimit;
use crate::outcome::Outcome;
use crate::security::identity::Identity;
use crate::security::rights::KnownRights;
use crate::session::profile::CLIENT_ID;
use crate::session::record::Session;
use crate::session::table::backlog::consequences::Fate;

impl Machine {
    /// A role that this change would give to a connected session too late. Until its page, that session could not read a path
    /// that it may read both before and afterwards.
    ///
    /// It applies the change to a copy of the state and visits all connected sessions, so it is no part of any command.
    #[must_use]
    pub fn role_given_too_late(&self, change: ChangeSecurity) -> Option<String> {
        let LogClock { applied, log_time_ms, wall_time_ms } = self.clock;
        let command = Command::ChangeSecurity(ChangeSecurity { asked_by: None, ..change }).encode();
        let proposals = vec![Proposal { origin: Origin::default(), command }];
        let mut trial = self.clone();
        trial.apply(applied + 1, &Payload { log_time_ms, wall_time_ms, proposals });
        let (before, now) = (self.configuration.security(), trial.configuration.security());
        let (mut known_before, mut known_now) = (KnownRights::default(), KnownRights::default());
        let (mut concerned, mut compared) = (BTreeMap::new(), BTreeSet::new());
        let mut connected = trial.sessions.connected();
        connected.find_map(|session| {
            let Fate { roles: Some(roles), ending: None, .. } = trial.sessions.fate_of(session)
            else {
                return None;
            };
            // A role that an earlier change is about to give is no reason to refuse this one.
            let unchanged = self.sessions.upcoming_profile(self.sessions.get(session.id())?)?;
            let gained = roles.iter().find(|role| !unchanged.roles.contains(role))?.clone();
            let is_concerned = concerned
                .entry(session.roles())
                .or_insert_with(|| now.store().changes_reading_of(before.store(), session.roles()));
            if !*is_concerned {
                return None;
            }
            // Sessions with the same roles differ only in the paths of their templates.
            let is_first = compared.insert((session.roles(), roles.clone()));
            let upcoming = session.profile().with_roles(roles.into());
            let earlier = known_before.of(before, Identity::of(session.profile()));
            let meanwhile = known_now.of(now, Identity::of(session.profile()));
            let later = known_now.of(now, Identity::of(&upcoming));
            meanwhile.reads_less_than_both([&*earlier, &*later], is_first).then_some(gained)
        })
    }

    /// As [`Self::apply_one`], while changes of the rules are pending. The events of the sessions stay even if the command is rejected.
    #[cold]
    pub(in crate::machine) fn apply_after_following(
        &mut self,
        index: Index,
        proposal: &Proposal,
        state_limit: Option<StateLimit>,
        events: &mut Vec<Event>,
    ) -> (Index, Outcome) {
        let first = events.len();
        for session in self.named_by(proposal).into_iter().chain([proposal.origin.session]) {
            if self.sessions.is_behind(session) {
                let command = Command::FollowRules(FollowRules { session: Some(session) }).encode();
                let follow = Proposal { origin: Origin::default(), command };
                self.apply_one(index, &follow, state_limit, events);
            }
        }
        let answer = self.apply_one(index, proposal, state_limit, events);
        let own = events.get_mut(first..).unwrap_or_default();
        let count = own.len();
        for (ordinal, event) in own.iter_mut().enumerate() {
            (event.position.ordinal, event.last) = (ordinal as u32, ordinal + 1 == count);
        }
        answer
    }

    /// The sessions, other than its sender, for which a command acts or whose roles it may change.
    fn named_by(&self, proposal: &Proposal) -> Vec<SessionId> {
        if Command::is_quick(&proposal.command) {
            return Vec::new();
        }
        let Ok(command) = Command::decode(proposal.command.clone()) else { return Vec::new() };
        match command {
            Command::MoveSession(it) => vec![it.session],
            Command::ResumeSession(it) => vec![it.shown.session],
            Command::Reauthenticate(it) => vec![it.session],
            Command::PublishWill(it) => vec![it.session],
            Command::OpenSession(it) => {
                let client = it.properties.get(CLIENT_ID);
                let former = client.and_then(|id| self.sessions.of_client(id, &it.principal));
                Vec::from_iter(former.map(Session::id))
            }
            Command::ControlSessions(it) if matches!(it.control, SessionControl::Change(_)) => {
                it.sessions.into_iter().take(PAGE_ITEMS_MAX).collect()
            }
            other => Vec::from_iter(other.asked_by()),
        }
    }
}
