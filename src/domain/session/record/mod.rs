//! One session as the machine holds it.

pub(crate) mod estimates;

use std::sync::Arc;

use self::estimates::Estimates;
use super::answered::{ANSWERS_MAX, AnsweredRing};
use super::interests::Interests;
use super::profile::properties::Properties;
use super::profile::{CLIENT_ID, Profile};
use super::secrets::{Claim, Secrets};
use super::state::SessionState;
use crate::hash::{ItemKind, item};
use crate::id::{Index, NodeId, SessionId};
use crate::selector::Selections;
use crate::session::interests::Selected;

/// A session. Its secrets are known here as hashes only.
#[derive(Debug, Clone)]
pub struct Session {
    pub(super) id: SessionId,
    pub(super) epoch: u32,
    pub(super) role_version: u32,
    pub(super) profile: Arc<Profile>,
    pub(super) secrets: Secrets,
    pub(super) host: Host,
    pub(super) state: SessionState,
    pub(super) interests: Interests,
    /// How often others have changed its selections, or properties on which its tree may depend.
    pub(crate) selected_by_others: u32,
    /// How often the permissions of roles and the branch mappings had changed when it was opened.
    pub(super) rights_since: u32,
    pub(super) ring: AnsweredRing,
    /// Estimated memory of the locks that it holds or waits for, in bytes.
    pub(super) lock_bytes: usize,
    /// Estimated memory of its will, in bytes.
    pub(super) will_bytes: usize,
    /// Estimated memory of the handlers that it has registered, in bytes.
    pub(super) handler_bytes: usize,
    /// Estimated memory of its named subscriptions and receipts, in bytes.
    pub(super) messaging_bytes: usize,
    /// Its named subscriptions without a literal prefix.
    pub(super) unprefixed: u32,
    /// The figures of the cluster's feature level.
    pub(crate) estimates: Estimates,
}

/// Resources that one or several sessions use. The same on every node, since admission depends on
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Sessions, active and detached.
    pub sessions: usize,
    pub detached: usize,
    /// Estimated memory without the next field, in bytes.
    pub bytes: usize,
    /// Estimated memory of the answers of detached sessions, in bytes. Counted separately, since
    /// the loss of a node detaches thousands of sessions at once.
    pub answers_bytes: usize,
    /// Named subscriptions without a literal prefix, with which each new topic is compared.
    pub unprefixed: usize,
}

/// The node that serves a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host {
    pub node: NodeId,
    /// Which run of it.
    pub incarnation: u64,
}

/// The parts of a session in a snapshot that can change after it was opened.
#[derive(Debug)]
pub(crate) struct Restored {
    pub(crate) epoch: u32,
    pub(crate) role_version: u32,
    pub(crate) secrets: Secrets,
    pub(crate) state: SessionState,
    pub(crate) selected_by_others: u32,
    pub(crate) rights_since: u32,
    pub(crate) ring: AnsweredRing,
}

impl Session {
    /// A session that is opened now.
    pub(crate) fn opened(
        id: SessionId,
        profile: Profile,
        secret_hash: [u8; 32],
        host: Host,
    ) -> Self {
        Self {
            id,
            epoch: 1,
            role_version: 1,
            profile: Arc::new(profile),
            secrets: Secrets::new(secret_hash, None, Vec::new()),
            host,
            state: SessionState::Active,
            interests: Interests::default(),
            selected_by_others: 0,
            rights_since: 0,
            ring: AnsweredRing::default(),
            lock_bytes: 0,
            will_bytes: 0,
            handler_bytes: 0,
            messaging_bytes: 0,
            unprefixed: 0,
            estimates: Estimates::Compact,
        }
    }

    /// A session of a snapshot, to be filled and sealed.
    pub(crate) fn restored(
        id: SessionId,
        profile: Profile,
        host: Host,
        restored: Restored,
    ) -> Self {
        let Restored { epoch, role_version, secrets, state, .. } = restored;
        let Restored { selected_by_others, rights_since, ring, .. } = restored;
        let opened = Self::opened(id, profile, secrets.current, host);
        let opened = Self { epoch, role_version, secrets, state, ..opened };
        Self { selected_by_others, rights_since, ring, ..opened }
    }

    /// The ring of a session of a snapshot, to be filled.
    pub(crate) fn restored_ring(&mut self) -> &mut AnsweredRing {
        &mut self.ring
    }

    /// Restores its selections and listeners from a snapshot; false if they exceed the limits.
    pub(crate) fn restore_interests(
        &mut self,
        selections: Selections,
        listeners: Vec<(u32, Selections)>,
    ) -> bool {
        self.interests.restore(selections, listeners)
    }

    /// Its identifier, for its whole life.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.id
    }

    /// Raised by each move; commands of an earlier one are void.
    #[must_use]
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    /// Raised by each change of its roles; commands checked against an earlier one are void.
    #[must_use]
    pub fn role_version(&self) -> u32 {
        self.role_version
    }

    /// Its principal, roles and properties, shared.
    #[must_use]
    pub fn profile(&self) -> &Arc<Profile> {
        &self.profile
    }

    /// Its principal; empty is anonymous.
    #[must_use]
    pub fn principal(&self) -> &str {
        &self.profile.principal
    }

    /// Its roles, sorted, without doubles.
    #[must_use]
    pub fn roles(&self) -> &[String] {
        &self.profile.roles
    }

    /// Fixed (`$…`) and user properties.
    #[must_use]
    pub fn properties(&self) -> &Properties {
        &self.profile.properties
    }

    /// The identifier that its client has chosen: no other session has it.
    #[must_use]
    pub fn client(&self) -> Option<&str> {
        self.properties().get(CLIENT_ID)
    }

    /// How long it outlives its connection, in log time.
    #[must_use]
    pub fn reconnect_timeout_ms(&self) -> u64 {
        self.profile.reconnect_timeout_ms
    }

    /// Whether it waits for its client after its credentials have expired. That is safe for a client of MQTT, which
    /// logs in with each connection; others resume with a secret.
    #[must_use]
    pub fn outlasts_credentials(&self) -> bool {
        self.reconnect_timeout_ms() > 0
            && self.client().is_some()
            && self.properties().contains_key("$Protocol")
    }

    /// The command that opened it.
    #[must_use]
    pub fn opened_at(&self) -> Index {
        self.profile.opened
    }

    /// The node that serves it, or did last.
    #[must_use]
    pub fn host(&self) -> NodeId {
        self.host.node
    }

    /// The incarnation of that node.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.host.incarnation
    }

    #[must_use]
    pub fn state(&self) -> SessionState {
        self.state
    }

    /// Since when it is detached, in log time; none while it is active.
    #[must_use]
    pub fn detached_at_ms(&self) -> Option<u64> {
        match self.state {
            SessionState::Active => None,
            SessionState::Detached { at_ms } => Some(at_ms),
        }
    }

    /// When it ends unless it is claimed, in log time; none while it is active.
    #[must_use]
    pub fn expires_at_ms(&self) -> Option<u64> {
        Some(self.detached_at_ms()?.saturating_add(self.profile.reconnect_timeout_ms))
    }

    /// Whether a secret of this hash resumes it.
    #[must_use]
    pub fn admits(&self, secret_hash: &[u8; 32]) -> bool {
        self.secrets.hold(secret_hash)
    }

    /// The resources that it uses.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let detached = usize::from(self.detached_at_ms().is_some());
        let bytes = self.estimates.session()
            + self.profile.estimated_bytes(self.estimates)
            + self.interests.bytes()
            + self.lock_bytes
            + self.will_bytes
            + self.handler_bytes
            + self.messaging_bytes;
        let answers = self.answers_usage();
        Usage {
            sessions: 1,
            detached,
            bytes: bytes + answers.bytes,
            unprefixed: self.unprefixed as usize,
            ..answers
        }
    }

    /// The part that its answers take. Answers of an active session are bounded by the number of
    /// sessions that its host serves, so only their details count.
    pub(super) fn answers_usage(&self) -> Usage {
        let answers_bytes = match self.state {
            SessionState::Active => 0,
            SessionState::Detached { .. } => self.ring.word_bytes(),
        };
        Usage { bytes: self.ring.detail_bytes(), answers_bytes, ..Usage::default() }
    }

    /// What it has selected, over all scopes.
    #[must_use]
    pub fn selections(&self) -> &Arc<Selections> {
        self.interests.selections()
    }

    /// How often others have changed its selections, or properties on which its tree may depend: its client says how many
    /// of these changes it has received.
    #[must_use]
    pub fn selected_by_others(&self) -> u32 {
        self.selected_by_others
    }

    /// How often the permissions of roles and the branch mappings had changed when it was opened.
    #[must_use]
    pub fn rights_since(&self) -> u32 {
        self.rights_since
    }

    /// Its selections and listeners, shared.
    #[must_use]
    pub fn selected(&self) -> Selected {
        self.interests.selected()
    }

    /// Its topic notification listeners, in the order of their numbers.
    pub fn listeners(&self) -> impl Iterator<Item = (u32, &Arc<Selections>)> {
        self.interests.listeners()
    }

    /// The answers that its client may ask for again.
    #[must_use]
    pub fn answered(&self) -> &AnsweredRing {
        &self.ring
    }

    /// The secrets that resume it.
    pub(crate) fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// It was opened by the same command as `other`, which is new, and has not moved since.
    pub(crate) fn was_opened_as(&self, other: &Self) -> bool {
        (self.id, self.epoch, &self.secrets, self.host)
            == (other.id, other.epoch, &other.secrets, other.host)
            && self.principal() == other.principal()
            && self.reconnect_timeout_ms() == other.reconnect_timeout_ms()
    }

    /// This claim is the one that moved it last.
    pub(crate) fn was_moved_by(&self, claim: &Claim) -> bool {
        let Secrets { current, previous, .. } = &self.secrets;
        (self.host, *current, *previous) == (claim.host, claim.next, Some(claim.shown))
    }

    /// Takes on a changed profile. If its roles or its principal differ, commands that were checked against the
    /// former ones are void.
    pub(crate) fn set_profile(&mut self, profile: Profile) {
        let former = &self.profile;
        if (&profile.roles, &profile.principal) != (&former.roles, &former.principal) {
            self.role_version = self.role_version.wrapping_add(1);
        }
        self.profile = Arc::new(profile);
    }

    /// Makes void the checks of its commands so far, although its roles and its principal are the same.
    pub(crate) fn void_checks(&mut self) {
        self.role_version = self.role_version.wrapping_add(1);
    }

    /// Adds a role that it does not have. The checks of its commands so far stay valid.
    pub(crate) fn grant_role(&mut self, role: &str) {
        self.profile = Arc::new(self.profile.with_role(role));
    }

    /// Notes how often the permissions of roles and the branch mappings had changed when it was opened.
    pub(crate) fn set_rights_since(&mut self, sight_version: u32) {
        self.rights_since = sight_version;
    }

    /// Only for an active session: the table orders detached ones by it.
    pub(crate) fn set_reconnect_timeout(&mut self, timeout_ms: u64) {
        self.profile = Arc::new(self.profile.with_reconnect_timeout(timeout_ms));
    }

    /// Notes when it was opened.
    pub(crate) fn set_start_time(&mut self, wall_time_ms: u64) {
        let profile = Profile::clone(&self.profile).opened_at_ms(wall_time_ms);
        self.profile = Arc::new(profile);
    }

    /// Frees the memory of its roles if `other` has the same.
    pub(super) fn share_roles(&mut self, other: &Self) {
        if self.profile.roles == other.profile.roles {
            Arc::make_mut(&mut self.profile).roles = Arc::clone(&other.profile.roles);
        }
    }

    /// Takes over the claim's host and secrets.
    pub(crate) fn claimed(&mut self, claim: &Claim, epoch: u32) {
        self.epoch = epoch;
        self.host = claim.host;
        self.secrets = self.secrets.advanced(claim);
    }

    /// The items of the state hash.
    pub(super) fn items(&self) -> impl Iterator<Item = u64> {
        std::iter::once(self.record_item()).chain(self.ring.items(self.id))
    }

    /// Checks the invariants of a session; gives the first that is broken.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let roles_are_sorted = self.profile.roles.is_sorted_by(|one, next| one < next);
        for (holds, what) in [
            (self.id != SessionId::CLUSTER, "a session has the cluster's identifier"),
            (self.epoch > 0, "a session has no epoch"),
            (roles_are_sorted, "roles are out of order or double"),
            (self.ring.len() <= ANSWERS_MAX, "an answer ring is over its bound"),
            (self.ring.len() as u64 <= self.ring.last(), "more answers than requests are kept"),
            (self.profile.is_sealed(), "the digest of a profile is stale"),
        ] {
            if !holds {
                return Err(what);
            }
        }
        self.interests.check()
    }

    /// The item of everything but the answers.
    pub(super) fn record_item(&self) -> u64 {
        let record = self.item_with(self.interests.digests());
        match (self.selected_by_others, self.rights_since) {
            // As it was before others could.
            (0, 0) => record,
            (count, 0) => item(ItemKind::Session, [record, u64::from(count)]),
            (count, since) => item(ItemKind::Session, [record, count.into(), since.into()]),
        }
    }

    /// The same as it was before version 2 of snapshots.
    pub(super) fn former_record_item(&self) -> u64 {
        self.item_with(self.interests.former_digests())
    }

    fn item_with(&self, [selections, listeners]: [u64; 2]) -> u64 {
        let words = [
            self.id.0,
            u64::from(self.epoch),
            u64::from(self.role_version),
            self.profile.digest(),
            self.secrets.digest(),
            self.host.node.0,
            self.host.incarnation,
            self.detached_at_ms().map_or(0, |at_ms| at_ms.wrapping_add(1)),
            selections,
            listeners,
        ];
        item(ItemKind::Session, words)
    }
}
