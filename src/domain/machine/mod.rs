//! The replicated state, and the one way to change it.
//!
//! [`Machine`] does what all commands have in common: each command is implemented in its file under `apply/`, and each
//! part of the state checks its own invariants. A clone is O(1) and immutable, so readers never
//! block apply and apply never waits for a reader.

mod budget;
pub mod cost;
mod execution;
pub mod forecast;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
#[cfg(test)]
mod hash_tests;
mod identities;
pub mod invariants;
pub mod keys;
mod local_level;
mod new_cluster;
mod quotas;
pub mod snapshot;
pub mod steps;

use crate::collectors::{CollectorReading, Countable, count_all};
use crate::command::Command;
use crate::command::entry::{Payload, Proposal};
use crate::configuration::Configuration;
use crate::effect::Event;
use crate::hash::{ItemKind, item};
use crate::id::{Index, LOCAL, NodeId, Origin, SessionId, TopicId};
use crate::node::capacity::StateLimit;
use crate::outcome::Outcome;
use crate::removal::pass::{Inspected, RemovalPass};
use crate::security::rights::KnownRights;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;
use crate::work::Work;
use crate::work_queue::QueueTable;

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
    keys: keys::KeyTable,
    queues: QueueTable,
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
        self.expire_keys();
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
        let (index, outcome) = match self.sessions.pending_changes() {
            0 => self.apply_one(at, proposal, state_limit, &mut applied.events),
            _ => self.apply_after_following(at, proposal, state_limit, &mut applied.events),
        };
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
        let kinds = topics.filter_map(|id| self.topics.get(id)).map(Topic::topic_type);
        std::hint::black_box(kinds.fold(0, |seen, kind| seen ^ kind.code()));
    }

    /// Advances past an entry without commands: blank or membership.
    pub fn pass(&mut self, entry: u64) {
        self.clock.applied = entry;
    }

    /// The state hash: equal on all nodes that have applied the same entries.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let parts = [self.topics.hash(), self.sessions.hash(), self.configuration.hash()];
        parts
            .into_iter()
            .chain([self.views.hash(), self.keys.hash(), self.queues.hash()])
            .fold(self.clock.hash(), u64::wrapping_add)
    }

    /// Whether a snapshot of any version would name this state by this hash.
    #[must_use]
    pub fn is_of(&self, state_hash: u64) -> bool {
        self.hash() == state_hash || self.former_hash() == state_hash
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
        self.work_within(self.configuration.state_limit())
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

    #[must_use]
    pub fn queues(&self) -> &QueueTable {
        &self.queues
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
        if !self.configuration.rules().rights_changes_are_counted {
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
        let facts = configuration.removal_facts(sessions, wall_time_ms);
        Inspected { topics, security: configuration.security(), facts }.pass(after, log_time_ms)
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
    use crate::apply::fixture::{Fixture, ONE, open, path, plain, string};
    use crate::command::SetAnonymous;
    use crate::machine::fuzzing;
    use crate::topic::specification::TopicType;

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
