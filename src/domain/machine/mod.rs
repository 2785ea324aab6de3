//! The replicated state, and the one way to change it.
//!
//! [`Machine`] does what all commands have in common: each command is implemented in its file under `apply/`, and each
//! part of the state checks its own invariants. A clone is O(1) and immutable, so readers never
//! block apply and apply never waits for a reader.

mod budget;
pub mod cost;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
#[cfg(test)]
mod hash_tests;
pub mod invariants;
mod new_cluster;
pub mod snapshot;
pub mod steps;

use crate::apply::deal::deal;
use crate::apply::remote_branch::{check_branch, is_unchecked, writes_topic};
use crate::apply::withdraw::withdraw_wills_of_ended;
use crate::collectors::{CollectorReading, Countable, count_all};
use crate::command::authorize::authorize;
use crate::command::disclosure::authorize_indirect;
use crate::command::entry::{Payload, Proposal};
use crate::command::{Command, DeriveTopics, Sender, SetWill};
use crate::configuration::Configuration;
use crate::context::{Context, Effects, work_at};
use crate::effect::Event;
use crate::hash::{ItemKind, item};
use crate::id::{Index, LOCAL, NodeId, Origin, SessionId, TopicId};
use crate::node::capacity::StateLimit;
use crate::node::feature_level::FeatureLevel;
use crate::outcome::{Outcome, Rejection};
use crate::removal::pass::{Facts, Inspected, RemovalPass};
use crate::security::disclosure::Asker;
use crate::security::rights::KnownRights;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::session::table::admission::{Admission, admit};
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;
use crate::views::{CatchUp, ViewTable, derive};
use crate::work::Work;

/// The replicated state at an exact index.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    clock: LogClock,
    topics: TopicTree,
    sessions: SessionTable,
    configuration: Configuration,
    /// Follows from the configuration.
    rights: KnownRights,
    views: ViewTable,
}

/// The machine's position in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct LogClock {
    /// The newest applied entry. Not part of the state hash, which is compared at equal entries.
    applied: u64,
    /// Of the newest entry that carried a time.
    log_time_ms: u64,
    /// Of the newest entry that carried a time.
    wall_time_ms: u64,
}

/// Commands whose topics are prefetched together.
const LOOKED_AHEAD: usize = 16;

/// The results of one entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Applied {
    /// One for each command, in order.
    pub outcomes: Vec<Answered>,
    /// In the order of their positions.
    pub events: Vec<Event>,
}

/// The answer to one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answered {
    /// Who sent the command.
    pub origin: Origin,
    /// The index at which the command was applied; for a repeat, that of its first application.
    pub index: Index,
    /// Its outcome there.
    pub outcome: Outcome,
}

impl Machine {
    /// The state before the first entry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The state of a node's local log before its first entry, which follows `entry`. The identifiers of its topics have
    /// the top bit set.
    #[must_use]
    pub fn of_local_log(entry: u64) -> Self {
        let mut machine = Self::default();
        machine.topics.restore_next_id(LOCAL | 1);
        machine.pass(entry);
        machine
    }

    /// Applies the entry of index `entry`. Total: a rejection is an outcome.
    pub fn apply(&mut self, entry: u64, payload: &Payload) -> Applied {
        let mut applied = self.begin_entry(entry, payload);
        // An index has 16 bits for the place in the entry, and so has the count of a payload.
        let mut offsets = 0..=u16::MAX;
        let state_limit = self.configuration.state_limit();
        for together in payload.proposals.chunks(LOOKED_AHEAD) {
            self.look_at_topics_of(together);
            for (proposal, offset) in together.iter().zip(&mut offsets) {
                self.apply_proposal(Index::new(entry, offset), proposal, state_limit, &mut applied);
            }
        }
        self.end_entry();
        applied
    }

    /// Advances the clock to an entry. Returns room for its results.
    fn begin_entry(&mut self, entry: u64, payload: &Payload) -> Applied {
        self.clock.applied = entry;
        // Leaders keep log time rising; the machine does not depend on it.
        self.clock.log_time_ms = self.clock.log_time_ms.max(payload.log_time_ms);
        self.clock.wall_time_ms = payload.wall_time_ms;
        Applied {
            outcomes: Vec::with_capacity(payload.proposals.len()),
            events: Vec::with_capacity(payload.proposals.len()),
        }
    }

    #[inline]
    fn apply_proposal(
        &mut self,
        at: Index,
        proposal: &Proposal,
        state_limit: Option<StateLimit>,
        applied: &mut Applied,
    ) {
        let (index, outcome) = self.apply_one(at, proposal, state_limit, &mut applied.events);
        applied.outcomes.push(Answered { origin: proposal.origin, index, outcome });
    }

    fn end_entry(&mut self) {
        if !self.views.is_empty() {
            self.note_room_for_views(self.configuration.state_limit());
        }
    }

    /// Prefetches the topics that these commands update. A processor overlaps many cache misses
    /// when the reads follow each other directly, but not when a whole command is applied between
    /// them.
    fn look_at_topics_of(&self, proposals: &[Proposal]) {
        let topics = proposals.iter().filter_map(|one| Command::updated_topic(&one.command));
        // The former value is about to be freed.
        let read = |topic: &Topic| {
            let first = topic.value().and_then(|value| value.first());
            topic.topic_type().code() ^ first.copied().unwrap_or(0)
        };
        let topics = topics.filter_map(|id| self.topics.get(id));
        std::hint::black_box(topics.fold(0, |seen, topic| seen ^ read(topic)));
    }

    /// Advances past an entry without commands: blank or membership.
    pub fn pass(&mut self, entry: u64) {
        self.clock.applied = entry;
    }

    /// The state hash: equal on all nodes that have applied the same entries.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let parts = [self.topics.hash(), self.sessions.hash(), self.configuration.hash()];
        parts.into_iter().chain([self.views.hash()]).fold(self.clock.hash(), u64::wrapping_add)
    }

    /// Whether a snapshot of any version would name this state by this hash.
    #[must_use]
    pub fn is_of(&self, state_hash: u64) -> bool {
        [self.hash(), self.former_hash()].contains(&state_hash)
    }

    /// The state hash as version 1 of snapshots had it.
    pub fn former_hash(&self) -> u64 {
        let sessions = self.sessions.former_hash().wrapping_sub(self.sessions.hash());
        self.hash().wrapping_add(sessions)
    }

    /// Estimated memory of the topics, time series, views and sessions, in bytes: equal on all nodes that have applied the
    /// same entries.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        self.topics_bytes() + self.sessions_bytes()
    }

    /// The work that the next command may do.
    #[must_use]
    pub fn command_work(&self) -> Work {
        work_at(self.configuration.feature_level(), self.configuration.state_limit())
    }

    /// The newest applied entry; zero before the first.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.clock.applied
    }

    /// Log time of the newest entry that carried one, in milliseconds.
    #[must_use]
    pub fn log_time_ms(&self) -> u64 {
        self.clock.log_time_ms
    }

    /// The leader's wall clock at the newest entry that carried one, in milliseconds since 1970.
    #[must_use]
    pub fn wall_time_ms(&self) -> u64 {
        self.clock.wall_time_ms
    }

    #[must_use]
    pub fn topics(&self) -> &TopicTree {
        &self.topics
    }

    #[must_use]
    pub fn views(&self) -> &ViewTable {
        &self.views
    }

    /// The topic of an identifier.
    #[must_use]
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(id)
    }

    /// The topic at a path.
    #[must_use]
    pub fn topic_at(&self, path: &TopicPath) -> Option<&Topic> {
        self.topics.at(path)
    }

    #[must_use]
    pub fn sessions(&self) -> &SessionTable {
        &self.sessions
    }

    /// The session of an identifier.
    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(id)
    }

    /// How often others have changed what a session receives, its permissions and its tree included: its client says how
    /// many of these changes it has received.
    #[must_use]
    pub fn changes_by_others(&self, session: &Session) -> u32 {
        let selected = session.selected_by_others();
        if self.configuration.feature_level() < FeatureLevel::SECURITY {
            return selected;
        }
        let sight = self.configuration.sight_version();
        selected
            .wrapping_add(session.role_version().wrapping_sub(1))
            .wrapping_add(sight.wrapping_sub(session.rights_since()))
    }

    /// Changes with a session's roles and with what roles may do. Commands that were checked against another one are
    /// checked again when they are applied.
    #[must_use]
    pub fn authority(&self, session: &Session) -> u32 {
        session.role_version().wrapping_add(self.configuration.security().rights_version())
    }

    /// The active sessions that a node serves.
    pub fn sessions_hosted_by(&self, node: NodeId) -> impl Iterator<Item = &Session> {
        self.sessions.hosted_by(node)
    }

    /// At most `limit` detached sessions whose reconnect timeout has run out at `log_time_ms`.
    #[must_use]
    pub fn expired_sessions(&self, log_time_ms: u64, limit: usize) -> Vec<SessionId> {
        self.sessions.expired(log_time_ms).take(limit).map(Session::id).collect()
    }

    /// Replicated configuration.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// Counts for all collectors, at the node `node`. `before` is what was counted there last: sessions that come and go do
    /// not change which groups are counted.
    ///
    /// `begin` is called for each collector. What it gives is asked every few sessions or topics whether to continue; if not,
    /// the collector keeps its former figures, and a new one has none.
    #[must_use]
    pub fn count_collectors<C: Fn() -> bool>(
        &self,
        node: NodeId,
        before: &[CollectorReading],
        begin: impl Fn() -> C,
    ) -> Vec<CollectorReading> {
        let Self { topics, views, sessions, configuration, .. } = self;
        let state = Countable { topics, views, sessions, members: configuration.members() };
        count_all(configuration.collectors(), state, node, before, begin)
    }

    /// Compares topics with their removal policies, from the one after `after` on, at these times of the log and of
    /// the wall clock.
    #[must_use]
    pub fn removal_pass(
        &self,
        after: Option<TopicId>,
        log_time_ms: u64,
        wall_time_ms: u64,
    ) -> RemovalPass {
        let Self { topics, sessions, configuration, .. } = self;
        let facts = Facts { sessions, members: configuration.members(), wall_time_ms };
        Inspected { topics, security: configuration.security(), facts }.pass(after, log_time_ms)
    }

    fn apply_one(
        &mut self,
        index: Index,
        proposal: &Proposal,
        state_limit: Option<StateLimit>,
        events: &mut Vec<Event>,
    ) -> (Index, Outcome) {
        let origin = proposal.origin;
        let LogClock { log_time_ms, wall_time_ms, .. } = self.clock;
        let feature_level = self.configuration.feature_level();
        let context =
            Context { index, origin, log_time_ms, wall_time_ms, feature_level, state_limit };
        if origin.session == SessionId::CLUSTER {
            return (index, self.execute(&context, proposal, events));
        }
        let outcome =
            match admit(&self.sessions, &origin, self.configuration.security().rights_version()) {
                Admission::Apply => self.execute(&context, proposal, events),
                Admission::Spend(Rejection::StaleRoles) if self.still_permits(proposal) => {
                    self.execute(&context, proposal, events)
                }
                Admission::Spend(reason) => Outcome::Rejected(reason),
                Admission::Repeat(first, outcome) => return (first, outcome),
                Admission::Void(reason) => return (index, Outcome::Rejected(reason)),
            };
        self.sessions.answer(origin.session, index, &outcome, origin.answered_below);
        (index, outcome)
    }

    /// The host has checked the command against other roles or permissions than there are now, and it is permitted
    /// with these too.
    fn still_permits(&mut self, proposal: &Proposal) -> bool {
        let Ok(command) = Command::decode(proposal.command.clone()) else { return false };
        if self.configuration.feature_level() < FeatureLevel::SECURITY {
            // Giving something up needs no rights.
            return matches!(
                command,
                Command::ReleaseLock(_)
                    | Command::Unlisten(_)
                    | Command::SetWill(SetWill { will: None })
            );
        }
        self.check_rights(proposal.origin.session, &command).is_ok()
    }

    /// Checks whether a session may send a command, or have the cluster send it, with the roles and permissions of now.
    fn check_rights(&mut self, session: SessionId, command: &Command) -> Result<(), Rejection> {
        // To authorize a selector compiles it.
        if self.command_work().is_limited() {
            cost::check_compiling(cost::compiling_work(command))?;
        }
        let session = self.sessions.get(session).ok_or(Rejection::NoSuchSession)?;
        let rights = self.rights.of(self.configuration.security(), session.roles());
        let principal = session.principal();
        let permitted = authorize(command, &rights, principal, &self.topics);
        let permitted = match self.configuration.feature_level() >= FeatureLevel::CORRECTIONS {
            true => permitted.and_then(|()| {
                authorize_indirect(command, Asker { rights: &rights, principal }, &self.sessions)
            }),
            false => permitted,
        };
        permitted.map_err(|_| Rejection::StaleRoles)
    }

    /// The command of a proposal, if the cluster can read it and its sender may send it.
    fn accept(&mut self, proposal: &Proposal) -> Result<Command, Rejection> {
        let command =
            Command::decode(proposal.command.clone()).map_err(|error| error.rejection())?;
        if command.feature_level() > self.configuration.feature_level()
            && !self.is_capacity_of_local_log(&command)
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

    /// A node's local log stays at feature level 3, at which it checks no permissions, but its state needs a limit too. No
    /// other node reads that log, so it may contain this one command of a higher level.
    fn is_capacity_of_local_log(&self, command: &Command) -> bool {
        let is_local_log = Index::new(self.clock.applied, 0).0 & LOCAL != 0;
        is_local_log && matches!(command, Command::SetCapacity(_))
    }

    fn execute(
        &mut self,
        context: &Context,
        proposal: &Proposal,
        events: &mut Vec<Event>,
    ) -> Outcome {
        let command = match self.accept(proposal) {
            Ok(command) => command,
            Err(reason) => return Outcome::Rejected(reason),
        };
        let mut effects = Effects::new(events, context);
        let former_level = self.configuration.feature_level();
        let note = match former_level >= FeatureLevel::SECURITY {
            true => command.audit_note(context.origin.session, &self.sessions),
            false => None,
        };
        let catch_up = match &command {
            Command::PutView(_) | Command::RemoveView(_) => CatchUp::WithinEntry,
            Command::DeriveTopics(DeriveTopics { work }) => CatchUp::With(*work as usize),
            _ => CatchUp::Nothing,
        };
        let must_not_write = cfg!(debug_assertions) && is_unchecked(&command);
        let decision =
            self.apply_within_budget(command, proposal.command.len(), context, &mut effects);
        debug_assert!(!(must_not_write && effects.own().iter().any(writes_topic)), "no target");
        if let Ok(outcome) = &decision
            && !self.views.is_empty()
        {
            // A client may send any number of commands that change no view.
            let is_idle = catch_up == CatchUp::WithinEntry && *outcome == Outcome::Unchanged;
            let catch_up = if is_idle { CatchUp::Nothing } else { catch_up };
            self.note_room_for_views(context.state_limit);
            let security = self.configuration.security();
            derive(&mut self.topics, &mut self.views, security, context, &mut effects, catch_up);
        }
        let Self { topics, sessions, configuration, rights, .. } = self;
        configuration.trees().follow(effects.own(), sessions);
        withdraw_wills_of_ended(effects.own(), topics, sessions, configuration, rights);
        deal(effects.own_mut(), sessions, configuration, rights, context);
        effects.finish();
        if former_level < FeatureLevel::SECURITY
            && self.configuration.feature_level() >= FeatureLevel::SECURITY
        {
            // Once in the life of a cluster.
            self.sessions.keep_former_rights();
        }
        if let (Some(note), Ok(outcome)) = (note, &decision)
            && *outcome != Outcome::Unchanged
        {
            self.configuration.audit_mut().push(context.index, context.wall_time_ms, note);
        }
        decision.unwrap_or_else(Outcome::Rejected)
    }
}

impl LogClock {
    fn hash(self) -> u64 {
        item(ItemKind::Clock, [self.log_time_ms, self.wall_time_ms])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::apply::fixture::{Fixture, ONE, open, opening, path, plain, string};
    use crate::command::archive::StoredCommand as _;
    use crate::command::{ChangeSecurity, CloseSession, OpenSession, SetAnonymous, SetMemberRole};
    use crate::effect::CloseReason;
    use crate::machine::fuzzing;
    use crate::topic::specification::TopicType;

    #[test]
    fn who_may_send_what() {
        let mut fixture = Fixture::new();
        let topic = fixture.add("a", plain(TopicType::String));
        for command in fuzzing::every_command() {
            if command.feature_level() > FeatureLevel::OLDEST {
                continue;
            }
            let denied = Outcome::Rejected(Rejection::PermissionDenied);
            let sender = command.sender();
            let (from_cluster, _) = fixture.clone().cluster(command.clone());
            assert_eq!(from_cluster == denied, sender == Sender::Session, "{command:?}");
            if sender == Sender::Cluster {
                assert_eq!(fixture.clone().send(ONE, command).0, denied);
            }
        }
        assert_eq!(fixture.text(topic), None);
    }

    #[test]
    fn what_the_cluster_changes_for_a_session_needs_the_rights_that_it_has_by_then() {
        let mut fixture = Fixture::newest();
        let change = |expected, script: &str, asked_by| {
            let (id, replaces, script) = (0, false, script.to_owned());
            let sample = ChangeSecurity::sample();
            let change = ChangeSecurity { id, expected, replaces, script, asked_by, ..sample };
            Command::ChangeSecurity(change)
        };
        let rules = "set \"R\" permissions [CONTROL_SERVER MODIFY_SECURITY]";
        assert_eq!(fixture.cluster(change(0, rules, None)).0, Outcome::Done);
        let (session, roles) = (SessionId(3), vec!["R".to_owned()]);
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(session) }));
        let asked = |fixture: &Fixture| {
            let version = fixture.machine.configuration().security().version();
            let asked_by = Some(session);
            let leave = SetMemberRole { asked_by, ..SetMemberRole::sample() };
            [change(version, "isolate path \"a\"", asked_by), Command::SetMemberRole(leave)]
                .map(|command| fixture.clone().cluster(command).0)
        };
        let permitted = [Outcome::Done, Outcome::Rejected(Rejection::NoSuchMember)];
        assert_eq!(asked(&fixture), permitted);
        let close = CloseSession { session, reason: CloseReason::ByController };
        for (revoke, reason) in [
            (change(1, "set \"R\" permissions []", None), Rejection::StaleRoles),
            (Command::CloseSession(close), Rejection::NoSuchSession),
        ] {
            let mut fixture = fixture.clone();
            assert_eq!(fixture.cluster(revoke).0, Outcome::Done);
            assert_eq!(asked(&fixture), [reason; 2].map(Outcome::Rejected));
        }
    }

    #[test]
    fn time_does_not_go_back_and_blank_entries_pass() {
        let mut fixture = Fixture::new();
        fixture.log_time_ms = 500;
        fixture.cluster(Command::SetAnonymous(SetAnonymous { allowed: true }));
        assert_eq!(fixture.machine.log_time_ms(), 1_000);
        let hash = fixture.machine.hash();
        fixture.machine.pass(fixture.entry + 1);
        assert_eq!(fixture.machine.applied(), fixture.entry + 1);
        assert_eq!(fixture.machine.hash(), hash, "hashes are compared at equal entries");
    }

    #[test]
    fn reads() {
        let mut fixture = Fixture::empty();
        fixture.cluster(open(ONE));
        for at in ["b", "a/b", "a"] {
            fixture.add(at, plain(TopicType::String));
        }
        let by_path = fixture.machine.topic_at(&path("a")).unwrap();
        assert_eq!(fixture.machine.topic(by_path.info().id), Some(by_path));
        assert!(fixture.machine.topic_at(&path("c")).is_none());
        assert_eq!(string("x").value_type, TopicType::String);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(192))]

        #[test]
        fn random_commands_keep_the_invariants(
            input in prop::collection::vec(any::<u8>(), 0..3_000),
        ) {
            fuzzing::machine_commands(&input);
        }
    }
}
