//! The members of the cluster, as the log has them.

use imbl::OrdMap;

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::NodeId;

/// What a member does in the cluster. The numbers are stored: never reused, never changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum MemberRole {
    /// It votes and counts for the quorum.
    Voter = 1,
    /// It receives the log, and becomes a voter once it has caught up.
    Joining = 2,
    /// It receives the log and serves clients, and never votes.
    Replica = 3,
    /// It is being removed: it still receives the log until consensus continues without it.
    Leaving = 4,
}

impl MemberRole {
    /// Every role.
    pub const ALL: [Self; 4] = [Self::Voter, Self::Joining, Self::Replica, Self::Leaving];

    /// The role of a number.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|role| *role as u8 == code)
    }

    /// The word for people and for `--json`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Joining => "joining",
            Self::Replica => "replica",
            Self::Leaving => "leaving",
        }
    }
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its name, as in its certificate.
    pub name: String,
    /// Identifies its data directory; zero if its cluster was formed by a version that did not
    /// record it.
    pub nonce: u64,
    /// What it does.
    pub role: MemberRole,
}

/// All members.
#[derive(Debug, Clone, Default)]
pub struct Members {
    by_id: OrdMap<NodeId, Member>,
    changed: u64,
    sum: ItemSum,
}

impl Members {
    /// These members, last changed by the entry `changed`.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn of(changed: u64, members: impl IntoIterator<Item = (NodeId, Member)>) -> Self {
        let mut all = Self::default();
        members.into_iter().for_each(|(node, member)| all.set(node, member));
        all.set_changed(changed);
        all
    }

    /// All of them, in the order of their identifiers.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.by_id.iter().map(|(node, member)| (*node, member))
    }

    /// The member of an identifier.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<&Member> {
        self.by_id.get(&node)
    }

    /// The member of a name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<(NodeId, &Member)> {
        self.iter().find(|(_, member)| member.name == name)
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are none: before the cluster is bootstrapped.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The log entry that changed them last; zero before the first, and for a cluster that was
    /// formed by a version that did not record it.
    #[must_use]
    pub fn changed(&self) -> u64 {
        self.changed
    }

    /// Whether a voter other than `node` would be left without it.
    pub(crate) fn has_other_voter(&self, node: NodeId) -> bool {
        self.iter().any(|(other, member)| other != node && member.role == MemberRole::Voter)
    }

    /// Adds or replaces a member.
    pub(crate) fn set(&mut self, node: NodeId, member: Member) {
        self.sum.add(member_item(node, &member));
        if let Some(before) = self.by_id.insert(node, member) {
            self.sum.remove(member_item(node, &before));
        }
    }

    /// Removes a member.
    pub(crate) fn remove(&mut self, node: NodeId) {
        if let Some(before) = self.by_id.remove(&node) {
            self.sum.remove(member_item(node, &before));
        }
    }

    /// Records the log entry that changed them.
    pub(crate) fn set_changed(&mut self, entry: u64) {
        self.changed = entry;
    }

    /// Their share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.sum.value().wrapping_add(changed_item(self.changed))
    }

    /// Computes their share of the state hash from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let sum: ItemSum = self.iter().map(|(node, member)| member_item(node, member)).collect();
        sum.value().wrapping_add(changed_item(self.changed))
    }
}

/// What earlier versions did not record adds nothing: their states keep their hashes.
fn member_item(node: NodeId, member: &Member) -> u64 {
    let name = item(ItemKind::Name, [node.0, digest(member.name.as_bytes())]);
    if member.nonce == 0 && member.role == MemberRole::Voter {
        return name;
    }
    name.wrapping_add(item(ItemKind::Member, [node.0, member.nonce, member.role as u64]))
}

fn changed_item(entry: u64) -> u64 {
    if entry == 0 { 0 } else { item(ItemKind::MembersChanged, [entry]) }
}
