//! The state of one cluster as the first state of another, and of a log that continues after a loss.

use std::collections::BTreeSet;

use super::Machine;
use crate::apply::authors::Authors;
use crate::command::entry::{Payload, Proposal};
use crate::command::{BeginLineage, CloseSession, Command, NodeLost};
use crate::configuration::{ClusterIdentity, Configuration};
use crate::effect::CloseReason;
use crate::hash::digest;
use crate::id::{Index, Lineage, NodeId, Origin, Position};
use crate::node::members::Member;
use crate::outcome::Outcome;
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::revisions::VersionedStore;
use crate::session::messaging::queue::QueuedMessage;
use crate::session::record::Session;

impl Machine {
    /// This state for another cluster with one member. Persistent MQTT sessions stay, without their connections. Other sessions
    /// end, so the new leader publishes their wills and carries out their removal policies.
    #[must_use]
    pub fn into_new_cluster(
        mut self,
        identity: ClusterIdentity,
        node: NodeId,
        member: Member,
    ) -> Self {
        let hosts: BTreeSet<_> =
            self.sessions.iter().map(|it| (it.host(), it.incarnation())).collect();
        for (node, incarnation) in hosts {
            let lost = Command::NodeLost(NodeLost { node, incarnation });
            while matches!(self.apply_unlogged(&lost), Some(Outcome::Sessions { more: true, .. })) {
            }
        }
        let has_queue = self.has_queue();
        self.end_sessions(|session| !(has_queue && session.outlasts_credentials()));
        let Self { clock, topics, sessions, configuration: former, views, keys, queues, .. } = self;
        let mut configuration = Configuration::default();
        configuration.set_identity(identity);
        configuration.members_mut().set(node, member);
        configuration.members_mut().set_changed(clock.applied);
        configuration.restore_security(former.security().clone());
        *configuration.audit_mut() = former.audit().clone();
        *configuration.collectors_mut() = former.collectors().clone();
        *configuration.trees_mut() = former.trees().clone();
        // The topics may have what older versions cannot read.
        configuration.restore_feature_level(former.feature_level());
        Self { clock, topics, sessions, configuration, views, keys, queues, ..Self::default() }
    }

    /// Begins a lineage without an entry in the log, after [`skip_to`](Self::skip_to) has raised the fencing tokens.
    pub fn begin_lineage(&mut self, lineage: Lineage) {
        BeginLineage { lineage }.change_identity(&mut self.configuration);
    }

    /// Continues after `entry`, without the log up to there. The audit trail records the reason.
    pub fn skip_to(&mut self, entry: u64, wall_time_ms: u64, reason: String) {
        // A lead on top of the new entry would put the fencing tokens ahead of those of a later restore.
        if entry > self.applied().saturating_add(self.sessions.locks().lead()) {
            self.sessions.set_lock_lead(0);
        }
        self.pass(entry);
        self.sessions.forget_unreleased();
        if self.has_queue() {
            self.sessions.queue_mut().advance(Position::START, Position::end_of_entry(entry));
        }
        if self.configuration.rules().keeps_audit_trail {
            let act = if self.has_queue() { AuditAct::Backup } else { AuditAct::Members };
            let note = AuditNote {
                act,
                principal: "(offline)".to_owned(),
                address: String::new(),
                text: reason,
                count: 1,
            };
            self.configuration.audit_mut().push(Index::new(entry, 0), wall_time_ms, note);
        }
    }

    /// The position after which only the log has the messages that a restored session would wait for.
    #[must_use]
    pub fn unqueued_after(&self) -> Option<Position> {
        self.sessions.unqueued_after().filter(|_| self.has_queue())
    }

    /// Selects the recent messages that sessions may wait for. The choice is rough, and the next leader removes what nobody wants.
    /// It visits all sessions.
    pub fn recent_filter(&self) -> impl Fn(&QueuedMessage) -> bool + use<> {
        let until = Position::end_of_entry(self.applied());
        let after = self.unqueued_after().unwrap_or(until);
        let waiting = self.sessions.waiting().filter_map(|(id, _)| self.sessions.messaging(id));
        let subscriptions =
            waiting.flat_map(|it| it.subscriptions()).filter(|(_, it)| it.options.is_queued);
        // Digests, because a fleet has millions of branches.
        let branches = subscriptions.flat_map(|(_, it)| it.selector.prefixes());
        let branches: BTreeSet<u64> = branches.map(|it| digest(it.as_bytes())).collect();
        let wants_all = !self.configuration.trees().is_empty();
        move |message| {
            let is_wanted = wants_all
                || !message.dealt.is_empty()
                || message.path.prefixes().any(|it| branches.contains(&digest(it.as_bytes())));
            is_wanted && after < message.position && message.position <= until
        }
    }

    /// Queues the recent messages that sessions may wait for, because the queue follows the log at a distance of some seconds.
    pub fn queue_recent(&mut self, messages: impl IntoIterator<Item = QueuedMessage>) {
        let until = Position::end_of_entry(self.applied());
        for message in messages.into_iter().filter(self.recent_filter()) {
            let queue = self.sessions.queue_mut();
            queue.advance(Position::START, until);
            queue.add(message);
        }
    }

    /// Repeats the withdrawals of credentials that lie between two later states, and describes each one.
    pub fn keep_withdrawals(
        &mut self,
        before: &VersionedStore,
        after: &Configuration,
    ) -> Vec<String> {
        let former = self.configuration.security().clone();
        let at = Index::new(self.applied(), 0);
        let (security, kept) =
            former.with_withdrawals(before, after.security(), at, self.wall_time_ms());
        if security != former {
            let level = self.configuration.feature_level().max(security.feature_level());
            self.configuration.restore_feature_level(level);
            self.sessions.recount(self.session_estimates());
            self.end_sessions(|session| security.has_dismissed(&former, session.principal()));
            self.configuration.restore_security(security);
            if self.configuration.rules().authors_have_present_roles {
                let Self { topics, views, configuration, .. } = self;
                Authors { topics, views, configuration }.follow(former.store(), &BTreeSet::new());
            }
        }
        kept
    }

    fn has_queue(&self) -> bool {
        self.configuration.rules().has_message_queue
    }

    fn end_sessions(&mut self, ends: impl Fn(&Session) -> bool) {
        let ending: Vec<_> = self.sessions.iter().filter(|it| ends(it)).map(Session::id).collect();
        for session in ending {
            self.apply_unlogged(&Command::CloseSession(CloseSession {
                session,
                reason: CloseReason::Expired,
            }));
        }
    }

    fn apply_unlogged(&mut self, command: &Command) -> Option<Outcome> {
        let proposals = vec![Proposal { origin: Origin::default(), command: command.encode() }];
        let payload = Payload {
            log_time_ms: self.log_time_ms(),
            wall_time_ms: self.wall_time_ms(),
            proposals,
        };
        self.apply(self.applied(), &payload).outcomes.pop().map(|it| it.outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, TWO, path};
    use crate::command::{AcquireLock, BootstrapCluster, ReleaseLock};
    use crate::id::ClusterId;
    use crate::node::feature_level::FeatureLevel;
    use crate::node::renumbering::entry_beyond;
    use crate::session::locks::LockScope;

    /// A day in the year 2027.
    const NOW_MS: u64 = 1_800_000_000_000;

    fn cluster_at(log_time_ms: u64) -> Fixture {
        let mut fixture = Fixture { log_time_ms, ..Fixture::empty() };
        fixture.cluster(Command::BootstrapCluster(BootstrapCluster {
            cluster: ClusterId(4),
            lineage: Lineage(5),
            members: [].into(),
            admin_password: String::new(),
            anonymous: false,
            feature_level: FeatureLevel::NEWEST,
        }));
        fixture.with_sessions()
    }

    fn begin(fixture: &mut Fixture, lineage: u64) {
        let begin = Command::BeginLineage(BeginLineage { lineage: Lineage(lineage) });
        assert_eq!(fixture.cluster(begin).0, Outcome::Done);
    }

    /// The entries in the tokens of a free lock and of the same lock when it passes to a waiting session.
    fn tokens(fixture: &mut Fixture) -> [u64; 2] {
        let acquire = AcquireLock { name: path("l"), scope: LockScope::Session, wait: true };
        for session in [ONE, TWO] {
            fixture.send(session, Command::AcquireLock(acquire.clone()));
        }
        [ONE, TWO].map(|session| {
            let lock = fixture.machine.sessions.locks().get("l").unwrap().clone();
            assert_eq!(lock.holder.session, session);
            let release = ReleaseLock { name: path("l"), request: None };
            fixture.send(session, Command::ReleaseLock(release));
            lock.sequence.entry()
        })
    }

    fn skip(fixture: &mut Fixture, now_ms: u64) {
        let machine = &mut fixture.machine;
        fixture.entry = entry_beyond(machine.applied(), machine.wall_time_ms(), now_ms);
        machine.skip_to(fixture.entry, now_ms, String::new());
        machine.begin_lineage(Lineage(99));
    }

    #[test]
    fn fencing_tokens_rise_through_lost_entries_snapshots_and_restores() {
        // The lost history has itself begun a lineage, a second before the surviving one does.
        let (mut lost, mut fixture) = (cluster_at(NOW_MS), cluster_at(NOW_MS + 1_000));
        let mut seen = tokens(&mut lost).to_vec();
        begin(&mut lost, 6);
        seen.extend(tokens(&mut lost));
        begin(&mut fixture, 7);
        seen.extend(tokens(&mut fixture));
        fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
        seen.extend(tokens(&mut fixture));
        let later_ms = fixture.machine.wall_time_ms() + 60_000;
        skip(&mut fixture, later_ms);
        seen.extend(tokens(&mut fixture));
        // The second restore is of a backup from before the loss.
        let mut earlier = cluster_at(NOW_MS);
        skip(&mut earlier, later_ms + 60_000);
        seen.extend(tokens(&mut earlier));
        assert!(seen.is_sorted_by(|a, b| a < b), "{seen:?}");
    }

    #[test]
    fn a_loss_that_is_accepted_without_a_usable_clock_keeps_the_lead() {
        let mut fixture = cluster_at(NOW_MS);
        begin(&mut fixture, 6);
        let [_, before] = tokens(&mut fixture);
        skip(&mut fixture, 0);
        assert!(tokens(&mut fixture)[0] > before + 1_000_000_000);
    }
}
