//! The way of one command through the machine: admission, rights, the command itself, and what follows from its events.

mod behind;
mod jobs;
mod view_queue;

use super::{LogClock, Machine, cost};
use crate::apply::abandoned_locks::end_holders;
use crate::apply::authors::Authors;
use crate::apply::deal::deal;
use crate::apply::late_wills::superseded_wills;
use crate::apply::remote_branch::{check_branch, is_unchecked, writes_topic};
use crate::apply::revoke_logins::RevocationChange;
use crate::apply::rise_of_level::adopt_safe_defaults;
use crate::apply::withdraw::withdraw_wills_of_ended;
use crate::command::authorize::authorize_as;
use crate::command::disclosure::authorize_indirect;
use crate::command::entry::Proposal;
use crate::command::{Command, DeriveTopics, RequestKey, Sender, SetWill};
use crate::context::{Context, Effects};
use crate::effect::Event;
use crate::id::{Index, SessionId};
use crate::legacy::{Rules, audit_note_of, keep_former_rights};
use crate::limits::VALUE_BYTES_MAX;
use crate::node::capacity::StateLimit;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::Authorizer;
use crate::security::disclosure::Asker;
use crate::security::identity::Identity;
use crate::session::table::admission::{Admission, admit};
use crate::views::{CatchUp, derive};

impl Machine {
    pub(super) fn apply_one(
        &mut self,
        index: Index,
        proposal: &Proposal,
        state_limit: Option<StateLimit>,
        events: &mut Vec<Event>,
    ) -> (Index, Outcome) {
        let origin = proposal.origin;
        let LogClock { log_time_ms, wall_time_ms, .. } = self.clock;
        let rules = self.configuration.rules();
        self.sessions.set_follows_memory(rules.sessions_follow_memory);
        self.sessions.remainders_mut().has_reserve = rules.resources_are_shared_fairly;
        let work = self.work_within(state_limit);
        let converts = Rules::of(self.level_of_cluster()).fitting_values_are_converted;
        let context = Context {
            index,
            origin,
            log_time_ms,
            wall_time_ms,
            rules,
            state_limit,
            work,
            converts,
        };
        if origin.session == SessionId::CLUSTER {
            return (index, self.execute(&context, proposal, None, events));
        }
        let admitted =
            match admit(&self.sessions, &origin, self.configuration.security().rights_version()) {
                Admission::Apply => Ok(None),
                Admission::Spend(Rejection::StaleRoles) => {
                    match Command::decode(proposal.command.clone()) {
                        Ok(command) if self.still_permits(origin.session, &command) => {
                            Ok(Some(Box::new(command)))
                        }
                        _ => Err(Rejection::StaleRoles),
                    }
                }
                Admission::Spend(reason) => Err(reason),
                Admission::Repeat(first, outcome) => return (first, outcome),
                Admission::Void(reason) => return (index, Outcome::Rejected(reason)),
            };
        let answer = admitted.and_then(|decoded| {
            let execute = |machine: &mut Self| {
                machine.execute(&context, proposal, decoded.map(|it| *it), events)
            };
            match RequestKey::split(&proposal.command) {
                Some((key, _)) => self.execute_once(key, &context, execute),
                None => Ok((index, execute(self))),
            }
        });
        let (index, outcome) = answer.unwrap_or_else(|reason| (index, Outcome::Rejected(reason)));
        self.sessions.answer(origin.session, index, &outcome, origin.answered_below);
        (index, outcome)
    }

    /// The host has checked the command against other roles or permissions than there are now, and it is permitted
    /// with these too.
    fn still_permits(&mut self, session: SessionId, command: &Command) -> bool {
        if !self.configuration.rules().stale_commands_are_checked_again {
            // Giving something up needs no rights.
            return matches!(
                command,
                Command::ReleaseLock(_)
                    | Command::Unlisten(_)
                    | Command::SetWill(SetWill { will: None })
            );
        }
        self.check_rights(session, command).is_ok()
    }

    /// Checks whether a session may send a command, or have the cluster send it, with the roles and permissions of now.
    fn check_rights(&mut self, session: SessionId, command: &Command) -> Result<(), Rejection> {
        // To authorize a selector compiles it.
        cost::check_compiling(command, self.command_work())?;
        let session = self.sessions.get(session).ok_or(Rejection::NoSuchSession)?;
        let rights = self.rights.of(self.configuration.security(), Identity::of(session.profile()));
        let principal = session.principal();
        let (topics, safeguards) =
            (&self.topics, self.configuration.security().store().safeguards());
        let permitted =
            authorize_as(command, &Authorizer { rights: &rights, principal, topics, safeguards });
        let permitted = match self.configuration.rules().disclosure_needs_permission {
            true => permitted.and_then(|()| {
                authorize_indirect(command, Asker { rights: &rights, principal }, &self.sessions)
            }),
            false => permitted,
        };
        permitted.map_err(|_| Rejection::StaleRoles)
    }

    /// The command of a proposal, if the cluster can read it and its sender may send it.
    fn accept(
        &mut self,
        proposal: &Proposal,
        decoded: Option<Command>,
    ) -> Result<Command, Rejection> {
        let command = match decoded {
            Some(command) => command,
            None => Command::decode(proposal.command.clone()).map_err(|error| error.rejection())?,
        };
        if command.feature_level() > self.configuration.feature_level()
            && !self.is_of_local_log(&command)
        {
            // As the members decide that cannot read it. Their hosts have refused it before.
            return Err(Rejection::Undecodable);
        }
        let is_cluster = proposal.origin.session == SessionId::CLUSTER;
        let allowed = match command.sender() {
            Sender::Session => !is_cluster,
            Sender::Cluster => is_cluster,
            Sender::Either => true,
        };
        if !allowed {
            return Err(Rejection::PermissionDenied);
        }
        check_branch(&command, &self.topics)?;
        if let Some(session) = command.asked_by() {
            self.check_rights(session, &command)?;
        }
        Ok(command)
    }

    /// A node's local log stays at feature level 3, at which it checks no permissions, but its state needs a limit too, and
    /// its topics are written like all others. No other node reads that log, so it may contain these commands of higher levels.
    fn is_of_local_log(&self, command: &Command) -> bool {
        self.is_local_log()
            && match command {
                Command::SetCapacity(_) => true,
                Command::SetOrAdd(_) | Command::PatchTopic(_) => {
                    command.feature_level() <= self.level_of_cluster()
                }
                _ => false,
            }
    }

    /// Applies a command again without the abandoned locks that have refused it. Nothing changes unless it succeeds.
    #[cold]
    fn pass_abandoned_locks(
        &mut self,
        proposal: &Proposal,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Option<Outcome> {
        if !context.rules.abandoned_locks_yield {
            return None;
        }
        let command = Command::decode(proposal.command.clone()).ok()?;
        let mut trial = self.clone();
        let Self { topics, sessions, configuration, rights, .. } = &mut trial;
        let security = configuration.security();
        if !end_holders(&command, topics, sessions, security, rights, context, effects) {
            return None;
        }
        let bytes = size_of_write(&command, proposal);
        let decision = trial.apply_for_views(command, bytes, context, effects);
        let outcome = decision.ok().filter(|outcome| !outcome.is_rejected());
        match outcome {
            Some(_) => *self = trial,
            None => effects.discard(),
        }
        outcome
    }

    /// `decoded` is the command of the proposal, if it has been decoded already.
    fn execute(
        &mut self,
        context: &Context,
        proposal: &Proposal,
        decoded: Option<Command>,
        events: &mut Vec<Event>,
    ) -> Outcome {
        let command = match self.accept(proposal, decoded) {
            Ok(command) => command,
            Err(reason) => return Outcome::Rejected(reason),
        };
        let mut effects = Effects::new(events, context);
        let note = audit_note_of(&command, context.origin.session, &self.sessions, context.rules);
        let catch_up = match &command {
            Command::PutView(_) | Command::RemoveView(_) => CatchUp::WithinEntry,
            Command::DeriveTopics(DeriveTopics { work }) => CatchUp::With(*work as usize),
            _ => CatchUp::Nothing,
        };
        let blocked = match &command {
            Command::RevokeLogins(it) if it.change == RevocationChange::Block => {
                Some(it.principal.clone())
            }
            _ => None,
        };
        let must_not_write = cfg!(debug_assertions) && is_unchecked(&command);
        let superseded = superseded_wills(&self.sessions, &command, &self.topics, context);
        let bytes = size_of_write(&command, proposal);
        let mut decision = self.apply_for_views(command, bytes, context, &mut effects);
        if matches!(
            decision,
            Err(Rejection::ExclusiveWriter | Rejection::OverlappingWriter)
                | Ok(Outcome::StepRejected { reason: Rejection::ExclusiveWriter, .. })
        ) && let Some(outcome) = self.pass_abandoned_locks(proposal, context, &mut effects)
        {
            decision = Ok(outcome);
        }
        debug_assert!(!(must_not_write && effects.own().iter().any(writes_topic)), "no target");
        if decision.as_ref().is_ok_and(|outcome| !outcome.is_rejected()) {
            superseded.into_iter().for_each(|former| self.sessions.delete_will(former));
        }
        if !context.rules.safeguards_always_apply
            && self.configuration.rules().safeguards_always_apply
        {
            self.sessions.recount(self.session_estimates());
            let Self { topics, sessions, views, configuration, .. } = self;
            adopt_safe_defaults(topics, sessions, views, configuration, context, &mut effects);
        }
        if let Some(blocked) =
            blocked.filter(|_| decision.is_ok() && context.rules.authors_have_present_roles)
        {
            let Self { topics, views, configuration, .. } = self;
            if let Some(effect) = (Authors { topics, views, configuration }).dismiss(&blocked) {
                effects.push(effect);
            }
        }
        if let Ok(outcome) = &decision
            && !self.views.is_empty()
            && !outcome.is_rejected()
        {
            // A client may send any number of commands that change no view.
            let is_idle = catch_up == CatchUp::WithinEntry && *outcome == Outcome::Unchanged;
            let catch_up = if is_idle { CatchUp::Nothing } else { catch_up };
            self.note_room_for_views(context.state_limit);
            let security = self.configuration.security();
            derive(&mut self.topics, &mut self.views, security, context, &mut effects, catch_up);
        }
        let Self { topics, sessions, configuration, rights, .. } = self;
        configuration.trees().follow(effects.own(), sessions, configuration.security().store());
        withdraw_wills_of_ended(effects.own(), topics, sessions, configuration, rights);
        deal(effects.own_mut(), sessions, configuration, rights, context);
        effects.finish();
        if !context.rules.client_role_only_reads
            && self.configuration.rules().client_role_only_reads
        {
            // Once in the life of a cluster.
            keep_former_rights(&mut self.sessions);
        }
        if let (Some(note), Ok(outcome)) = (note, &decision)
            && *outcome != Outcome::Unchanged
        {
            self.configuration.audit_mut().push(context.index, context.wall_time_ms, note);
        }
        decision.unwrap_or_else(Outcome::Rejected)
    }
}

/// The length from which the limits estimate what a command adds. A short patch can publish a value of any size.
fn size_of_write(command: &Command, proposal: &Proposal) -> usize {
    match command {
        Command::PatchTopic(_) => VALUE_BYTES_MAX,
        _ => proposal.command.len(),
    }
}
