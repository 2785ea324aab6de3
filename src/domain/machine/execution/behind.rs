//! Brings the sessions that a command uses up to date with the rules first, so that none acts with a role that it has lost.

use crate::command::entry::Proposal;
use crate::command::{Command, FollowRules, SessionControl};
use crate::effect::Event;
use crate::id::{Index, Origin, SessionId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::machine::Machine;
use crate::node::capacity::StateLimit;
use crate::outcome::Outcome;
use crate::session::profile::CLIENT_ID;
use crate::session::record::Session;

impl Machine {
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
