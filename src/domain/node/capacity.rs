//! How large a state each member can hold, and the cluster's limit that follows from it.

use imbl::OrdMap;

use super::members::{MemberRole, Members};
use crate::hash::{ItemKind, ItemSum, item};
use crate::id::NodeId;

/// One part in so many of the limit is closed to new and large topics. A full cluster uses it to admit sessions and to update
/// small values.
const RESERVE_SHARE: u64 = 16;

/// The limit of [`Machine::state_bytes`](crate::machine::Machine::state_bytes).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateLimit {
    /// The whole limit.
    pub bytes: u64,
}

impl StateLimit {
    /// The part that is closed to new and large topics.
    #[must_use]
    pub fn reserve_bytes(self) -> u64 {
        self.bytes / RESERVE_SHARE
    }

    /// The size of the state up to which topics can be added and enlarged.
    #[must_use]
    pub fn topics_bytes(self) -> u64 {
        self.bytes - self.reserve_bytes()
    }
}

/// The largest state that each member has reported it can hold, in bytes.
#[derive(Debug, Clone, Default)]
pub struct Capacities {
    by_node: OrdMap<NodeId, u64>,
    sum: ItemSum,
}

impl Capacities {
    /// What a member has reported.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<u64> {
        self.by_node.get(&node).copied()
    }

    /// All reports, in the order of the members' identifiers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.by_node.iter().map(|(node, bytes)| (*node, *bytes))
    }

    /// The smallest capacity of a voter. A replica does not count: a small machine at the edge must not stop the writes of all.
    pub(crate) fn limit(&self, members: &Members) -> Option<StateLimit> {
        if self.by_node.is_empty() {
            return None;
        }
        let votes = |node| members.get(node).is_some_and(|it| it.role == MemberRole::Voter);
        let of_voters = self.iter().filter(|(node, _)| votes(*node));
        of_voters.map(|(_, bytes)| bytes).min().map(|bytes| StateLimit { bytes })
    }

    /// Records a member's report, or forgets it.
    pub(crate) fn set(&mut self, node: NodeId, bytes: Option<u64>) {
        let former = match bytes {
            Some(bytes) => {
                self.sum.add(item_of((node, bytes)));
                self.by_node.insert(node, bytes)
            }
            None => self.by_node.remove(&node),
        };
        if let Some(former) = former {
            self.sum.remove(item_of((node, former)));
        }
    }

    /// Their share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// Computes their share of the state hash from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        self.iter().map(item_of).collect::<ItemSum>().value()
    }
}

fn item_of((node, bytes): (NodeId, u64)) -> u64 {
    item(ItemKind::Capacity, [node.0, bytes])
}
