//! Replicated configuration: cluster and lineage, the members and their incarnations, who may
//! connect.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

use super::collectors::CollectorTable;
use super::id::{ClusterId, Index, Lineage, NodeId};
use super::node::capacity::{Capacities, StateLimit};
use super::node::feature_level::FeatureLevel;
use super::node::members::Members;
use super::outcome::Rejection;
use super::security::audit::AuditTrail;
use super::security::logins::Logins;
use super::security::revisions::{Revision, VersionedStore};
use super::security::script::{AnonymousPolicy, Script};
pub use super::security::store::ADMINISTRATOR;
use super::security::store::{ConsoleTokens, SecurityStore};
use super::session::filter::FilteredSession;
use super::session::record::Session;
use super::trees::{SessionTree, SessionTrees};
use crate::effect::Effect;
use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::legacy::Rules;
use crate::node::backup::BackupRecord;
use crate::removal::pass::Facts;
use crate::session::table::SessionTable;

/// Starts of former members that are kept. Identifiers rise with each node that joins.
const FORMER_RUNS_MAX: usize = 16;

/// Replicated configuration.
#[derive(Debug, Clone)]
pub struct Configuration {
    identity: Option<ClusterIdentity>,
    members: Members,
    runs: OrdMap<NodeId, NodeRun>,
    capacities: Capacities,
    feature_level: FeatureLevel,
    security: VersionedStore,
    /// The security store's share of the state hash.
    security_hash: u64,
    audit: AuditTrail,
    collectors: CollectorTable,
    trees: SessionTrees,
    backup: Option<BackupRecord>,
    sum: ItemSum,
}

/// The newest start that a node has reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeRun {
    /// Rises with each start; zero before the first.
    pub incarnation: u64,
    /// The newest feature level that the node can read.
    pub feature_level: FeatureLevel,
}

/// Which cluster this is, and which history of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterIdentity {
    pub cluster: ClusterId,
    pub lineage: Lineage,
}

impl Default for Configuration {
    fn default() -> Self {
        let mut security = VersionedStore::default();
        security.follow_level(Rules::of(FeatureLevel::default()).leniency());
        Self {
            identity: None,
            members: Members::default(),
            runs: OrdMap::new(),
            capacities: Capacities::default(),
            feature_level: FeatureLevel::default(),
            security_hash: hash_of(&security),
            security,
            audit: AuditTrail::default(),
            collectors: CollectorTable::default(),
            trees: SessionTrees::default(),
            backup: None,
            sum: ItemSum::default(),
        }
    }
}

impl Configuration {
    /// Cluster and lineage; none before the cluster is bootstrapped.
    #[must_use]
    pub fn identity(&self) -> Option<ClusterIdentity> {
        self.identity
    }

    /// The members of the cluster.
    #[must_use]
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The newest start of each node that has reported one.
    pub fn runs(&self) -> impl Iterator<Item = (NodeId, NodeRun)> {
        self.runs.iter().map(|(node, run)| (*node, *run))
    }

    /// The newest start that a node has reported.
    #[must_use]
    pub fn run(&self, node: NodeId) -> NodeRun {
        self.runs.get(&node).copied().unwrap_or_default()
    }

    /// `None` if the cluster has no continuous backup.
    #[must_use]
    pub fn backup(&self) -> Option<BackupRecord> {
        self.backup
    }

    pub(crate) fn set_backup(&mut self, record: Option<BackupRecord>) {
        if let Some(former) = std::mem::replace(&mut self.backup, record) {
            self.sum.remove(former.item());
        }
        if let Some(record) = record {
            self.sum.add(record.item());
        }
    }

    /// The largest state that each member can hold.
    #[must_use]
    pub fn capacities(&self) -> &Capacities {
        &self.capacities
    }

    /// The capacities, to be changed.
    pub(crate) fn capacities_mut(&mut self) -> &mut Capacities {
        &mut self.capacities
    }

    /// The limit of the state; none before a voter has reported its capacity.
    #[must_use]
    pub fn state_limit(&self) -> Option<StateLimit> {
        self.capacities.limit(&self.members)
    }

    /// The newest feature level that the log may contain.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevel {
        self.feature_level
    }

    /// The rules by which the next command is applied.
    #[must_use]
    #[inline]
    pub fn rules(&self) -> &'static Rules {
        Rules::of(self.feature_level)
    }

    /// Who may connect and who may do what, and how that has changed.
    #[must_use]
    pub fn security(&self) -> &VersionedStore {
        &self.security
    }

    /// The keys that were fetched from issuers of tokens, and revocations.
    #[must_use]
    pub fn logins(&self) -> &Logins {
        self.security.logins()
    }

    /// The same, to be changed.
    pub(crate) fn logins_mut(&mut self) -> &mut Logins {
        self.security.logins_mut()
    }

    /// Takes the quotas of another configuration. The state hash does not follow, so this is only for a trial.
    pub(crate) fn adopt_quotas(&mut self, other: &Self) {
        self.security.adopt_quotas(other.security.store());
    }

    /// The tokens of console logins, to be changed.
    pub(crate) fn console_tokens_mut(&mut self) -> &mut ConsoleTokens {
        self.security.console_tokens_mut()
    }

    /// The JSON Web Key Set of an issuer: from its rule, or else the fetched one.
    #[must_use]
    pub fn keys_of(&self, issuer: &str) -> Option<&str> {
        let of_rule = self.security.store().issuer(issuer)?.keys.as_deref();
        of_rule.or_else(|| self.logins().key_set(issuer).map(|set| &*set.keys))
    }

    /// Who did what that concerns security.
    #[must_use]
    pub fn audit(&self) -> &AuditTrail {
        &self.audit
    }

    /// The audit trail, to be added to.
    pub(crate) fn audit_mut(&mut self) -> &mut AuditTrail {
        &mut self.audit
    }

    /// What nodes count for their metrics.
    #[must_use]
    pub fn collectors(&self) -> &CollectorTable {
        &self.collectors
    }

    /// The collectors, to be changed.
    pub(crate) fn collectors_mut(&mut self) -> &mut CollectorTable {
        &mut self.collectors
    }
    /// The branch mappings, which say at which paths sessions see topics.
    #[must_use]
    pub fn trees(&self) -> &SessionTrees {
        &self.trees
    }

    /// The branch mappings, to be changed.
    pub(crate) fn trees_mut(&mut self) -> &mut SessionTrees {
        &mut self.trees
    }

    /// Suspends the branch mappings whose authors may not expose their targets, and resumes the others.
    pub(crate) fn review_mappings(&mut self) -> Option<Effect> {
        self.trees.review(&self.security)
    }

    /// The tree in which one of these sessions sees topics, by the roles with which it receives messages; none: the topic tree.
    #[must_use]
    pub fn tree_of(&self, session: &Session, sessions: &SessionTable) -> Option<Arc<SessionTree>> {
        if self.trees.is_empty() {
            return None;
        }
        let profile = sessions.anticipated_profile(session);
        let seen =
            FilteredSession { profile: &profile, ..FilteredSession::of(session, &self.members) };
        self.trees.of(&seen, self.security().store())
    }

    /// How often changes for all sessions may have changed what one of them sees: of the permissions of roles, and of
    /// branch mappings.
    #[must_use]
    pub fn sight_version(&self) -> u32 {
        self.security.rights_version().wrapping_add(self.trees.version())
    }

    /// The hash of a principal's password.
    #[must_use]
    pub fn password(&self, principal: &str) -> Option<&str> {
        self.security.store().principal(principal).map(|one| one.password.as_str())
    }

    /// Whether clients may connect without credentials.
    #[must_use]
    pub fn anonymous(&self) -> bool {
        self.security.store().anonymous() == AnonymousPolicy::Allow
    }

    /// The part's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.sum
            .value()
            .wrapping_add(self.members.hash())
            .wrapping_add(self.capacities.hash())
            .wrapping_add(self.security_hash)
            .wrapping_add(self.security.logins_hash())
            .wrapping_add(self.audit.hash())
            .wrapping_add(self.collectors.hash())
            .wrapping_add(self.trees.hash())
            .wrapping_add(level_item(self.feature_level))
    }

    /// Fixes cluster and lineage.
    pub(crate) fn set_identity(&mut self, identity: ClusterIdentity) {
        if let Some(before) = self.identity.replace(identity) {
            self.sum.remove(identity_item(before));
        }
        self.sum.add(identity_item(identity));
    }

    /// The members, to be changed.
    pub(crate) fn members_mut(&mut self) -> &mut Members {
        &mut self.members
    }

    /// Records a start of a node.
    pub(crate) fn set_run(&mut self, node: NodeId, run: NodeRun) {
        self.sum.add(run_item(node, run));
        if let Some(before) = self.runs.insert(node, run) {
            self.sum.remove(run_item(node, before));
        }
    }

    /// Forgets the starts of former members, except those of `last`, which was removed just now, and of the newest
    /// [`FORMER_RUNS_MAX`]: commands that they had sent before are refused by them.
    pub(crate) fn forget_former_runs(&mut self, last: NodeId) {
        let is_former = |node: &NodeId| *node != last && self.members.get(*node).is_none();
        let former: Vec<NodeId> = self.runs.keys().copied().filter(is_former).collect();
        let surplus = former.len().saturating_sub(FORMER_RUNS_MAX);
        for node in former.into_iter().take(surplus) {
            if let Some(run) = self.runs.remove(&node) {
                self.sum.remove(run_item(node, run));
            }
        }
    }

    /// Raises the cluster's feature level to the one that all members can read, if that is higher.
    pub(crate) fn raise_feature_level(&mut self) {
        let common = self.members.iter().map(|(node, _)| self.run(node).feature_level).min();
        self.feature_level = self.feature_level.max(common.unwrap_or_default());
    }

    /// Sets the level of a restored state or a new cluster.
    pub(crate) fn restore_feature_level(&mut self, level: FeatureLevel) {
        self.feature_level = level;
        self.security.follow_level(Rules::of(level).leniency());
    }

    /// Makes the rules follow a rise to the level of safe defaults.
    pub(crate) fn adopt_safe_defaults(&mut self, at: Index, wall_time_ms: u64) {
        self.security.adopt_safe_defaults(at, wall_time_ms);
        self.security_hash = hash_of(&self.security);
    }

    /// Changes the security store of a cluster whose members cannot all read its revisions.
    pub(crate) fn change_unversioned(&mut self, change: impl FnOnce(&mut SecurityStore)) {
        self.security.change_unversioned(change);
        self.security_hash = hash_of(&self.security);
    }

    /// Changes the security store by a script.
    ///
    /// # Errors
    /// [`Rejection::InvalidScript`]: the host has checked it against another state.
    pub(crate) fn change_security(&mut self, revision: Revision) -> Result<(), Rejection> {
        let script = Script::parse(&revision.script).map_err(|_| Rejection::InvalidScript)?;
        // Members below that level cannot parse such a script.
        let is_too_new = script
            .statements
            .iter()
            .any(|line| line.statement.feature_level() > self.feature_level);
        if is_too_new || !script.is_storable() || self.security.change(revision).is_err() {
            return Err(Rejection::InvalidScript);
        }
        self.security_hash = hash_of(&self.security);
        Ok(())
    }

    /// What the conditions of removal policies are compared with.
    pub(crate) fn removal_facts<'a>(
        &'a self,
        sessions: &'a SessionTable,
        wall_time_ms: u64,
    ) -> Facts<'a> {
        let readers = self.rules().policies_count_only_readers.then(|| self.security());
        Facts { sessions, members: self.members(), wall_time_ms, readers }
    }

    /// Replaces password hashes, by principal and former hash, without a new version of the store.
    pub(crate) fn replace_hashes(&mut self, hashes: &BTreeMap<(&str, &str), &str>) {
        self.security.replace_hashes(hashes);
        self.security_hash = hash_of(&self.security);
    }

    /// Sets the security store of a restored state.
    pub(crate) fn restore_security(&mut self, security: VersionedStore) {
        self.security = security;
        self.security.follow_level(self.rules().leniency());
        self.security_hash = hash_of(&self.security);
    }

    /// Computes the part's share of the state hash from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let sum: ItemSum = (self.identity.into_iter().map(identity_item))
            .chain(self.backup.map(BackupRecord::item))
            .chain(self.runs().map(|(node, run)| run_item(node, run)))
            .collect();
        sum.value()
            .wrapping_add(self.members.recomputed_hash())
            .wrapping_add(self.capacities.recomputed_hash())
            .wrapping_add(hash_of(&self.security))
            .wrapping_add(self.security.recomputed_logins_hash())
            .wrapping_add(self.audit.recomputed_hash())
            .wrapping_add(self.collectors.recomputed_hash())
            .wrapping_add(self.trees.recomputed_hash())
            .wrapping_add(level_item(self.feature_level))
    }
}

fn identity_item(identity: ClusterIdentity) -> u64 {
    item(ItemKind::Identity, [identity.cluster.0, identity.lineage.0])
}

/// What earlier versions did not record adds nothing: their states keep their hashes.
fn run_item(node: NodeId, run: NodeRun) -> u64 {
    let NodeRun { incarnation, feature_level } = run;
    match feature_level {
        FeatureLevel::OLDEST => item(ItemKind::Incarnation, [node.0, incarnation]),
        FeatureLevel(level) => item(ItemKind::Incarnation, [node.0, incarnation, u64::from(level)]),
    }
}

fn level_item(level: FeatureLevel) -> u64 {
    match level {
        FeatureLevel::OLDEST => 0,
        FeatureLevel(level) => item(ItemKind::FeatureLevel, [u64::from(level)]),
    }
}

/// Before the first revision it is what earlier versions know: passwords, and whether anonymous clients may connect.
fn hash_of(security: &VersionedStore) -> u64 {
    let store = security.store();
    if security.version() == 0 {
        let principals = store.principals();
        let sum: ItemSum =
            principals.map(|(name, principal)| principal_item(name, &principal.password)).collect();
        let anonymous = store.anonymous() == AnonymousPolicy::Allow;
        return sum.value().wrapping_add(item(ItemKind::Anonymous, [u64::from(anonymous)]));
    }
    let text = |store: &SecurityStore| digest(store.to_script().to_string().as_bytes());
    let revisions = security.revisions().fold(0, |before, one| {
        let texts = [digest(one.principal.as_bytes()), digest(one.script.as_bytes())];
        let [principal, script] = texts;
        let Revision { id, version, at, wall_time_ms, replaces, .. } = one;
        let numbers = [before, *id, *version, at.0, *wall_time_ms, u64::from(*replaces)];
        let [before, id, version, at, wall, replaces] = numbers;
        item(ItemKind::Revision, [before, id, version, at, wall, replaces, principal, script])
    });
    let versions = [security.version(), u64::from(security.rights_version())];
    let [version, rights] = versions;
    item(ItemKind::Security, [version, rights, text(store), text(security.base()), revisions])
}

fn principal_item(principal: &str, password: &str) -> u64 {
    item(ItemKind::Principal, [digest(principal.as_bytes()), digest(password.as_bytes())])
}
