//! Counts the shared subscriptions of each principal and of the cluster, and how many of their groups can select the same value.
//!
//! The work of dealing a value grows with the second number, so that has the lower limit. A large group counts several times:
//! its members are all looked at if none is connected.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::hash::digest;
use crate::limits::{Demand, Exceeded, Limit};
use crate::limits::{PRINCIPAL_SHARED_SUBSCRIPTIONS_MAX, SHARED_SUBSCRIPTIONS_MAX};
use crate::selector::Selector;

/// Selectors that differ only in later segments count as overlapping.
const DEPTH: usize = 8;
/// A group counts once for so many members, or fewer. With the default settings, one group can thus have all shared
/// subscriptions of a principal.
const MEMBERS_PER_COUNT: u32 = 40;
/// The same towards the limit of the cluster, which keeps the members that are looked at for one value to 32,768 by default.
const CLUSTER_MEMBERS_PER_COUNT: u32 = 16;
/// The limits of the cluster are so many times the limits of a principal.
const CLUSTER_FACTOR: u32 = (SHARED_SUBSCRIPTIONS_MAX / PRINCIPAL_SHARED_SUBSCRIPTIONS_MAX) as u32;

/// The first segments of a selector: [`WILDCARD`], or a digest of the text; then [`END`]. Equal digests only raise a count.
type Place = [u32; DEPTH];
const END: u32 = 0;
const WILDCARD: u32 = 1;

/// The counts. They follow from the subscriptions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sharing {
    all: Trie,
    by_principal: OrdMap<Arc<str>, Trie>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Trie {
    members: u32,
    /// The members of each group, by the digest of its name.
    groups: OrdMap<(u64, Place), u32>,
    nodes: OrdMap<Place, Node>,
    /// The children with a literal segment: their parent, their overlap and that segment.
    ranked: OrdSet<(Place, u32, u32)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Node {
    /// The groups whose selectors have no further literal segment.
    here: u32,
    /// At least as many as there are groups here and below that select any one path.
    overlap: u32,
}

impl Sharing {
    /// Counts a member that joins or leaves.
    pub(super) fn set(
        &mut self,
        principal: &str,
        name: &str,
        selector: &Selector,
        is_member: bool,
    ) {
        let group = (digest(name.as_bytes()), place_of(selector));
        self.all.set(group, is_member, CLUSTER_MEMBERS_PER_COUNT);
        let own = self.by_principal.entry(principal.into()).or_default();
        own.set(group, is_member, MEMBERS_PER_COUNT);
        if own.members == 0 {
            self.by_principal.remove(principal);
        }
    }

    /// The most nodes whose counts change when this member leaves.
    pub(super) fn nodes_left(&self, principal: &str, name: &str, selector: &Selector) -> usize {
        let group = (digest(name.as_bytes()), place_of(selector));
        let changes = |trie: &Trie, per_count: u32| {
            trie.groups.get(&group).is_some_and(|members| *members % per_count == 1)
        };
        let own = self.by_principal.get(principal).is_some_and(|it| changes(it, MEMBERS_PER_COUNT));
        let tries = usize::from(own) + usize::from(changes(&self.all, CLUSTER_MEMBERS_PER_COUNT));
        tries * (1 + group.1.iter().filter(|step| **step != END).count())
    }

    pub(super) fn of(&self, principal: &str) -> (u32, u32) {
        self.by_principal
            .get(principal)
            .map_or((0, 0), |own| (own.members, own.node([END; DEPTH]).overlap))
    }

    /// Checks one more member. The two numbers are the limits of its principal, and `check_pool` decides for the cluster.
    pub(super) fn check(
        &self,
        principal: &str,
        name: &str,
        selector: &Selector,
        [members_max, overlap_max]: [u32; 2],
        check_pool: impl Fn(Limit, u64, Demand) -> Result<(), Exceeded>,
    ) -> Result<(), Exceeded> {
        let group = (digest(name.as_bytes()), place_of(selector));
        let joined = |mut trie: Trie, per_count| {
            let before = trie.node([END; DEPTH]).overlap;
            trie.set(group, true, per_count);
            let overlap = trie.node([END; DEPTH]).overlap;
            (trie.members, overlap, overlap > before)
        };
        let own = self.by_principal.get(principal).cloned().unwrap_or_default();
        let (own_members, own_overlap, has_grown) = joined(own, MEMBERS_PER_COUNT);
        Limit::SharedSubscriptions.check_at(own_members as usize, members_max.into())?;
        // After the limit has been lowered, a member that adds nothing to the largest overlap is still accepted.
        if has_grown {
            Limit::SharedOverlap.check_at(own_overlap as usize, overlap_max.into())?;
        }
        let check = |limit, most: u32, total: u32, own: u32| {
            let demand = Demand { total: total.into(), own: own.into() };
            check_pool(limit, most.saturating_mul(CLUSTER_FACTOR).into(), demand)
        };
        let (members, overlap, has_grown) = joined(self.all.clone(), CLUSTER_MEMBERS_PER_COUNT);
        check(Limit::ClusterSharedSubscriptions, members_max, members, own_members)?;
        if has_grown {
            check(Limit::ClusterSharedOverlap, overlap_max, overlap, own_overlap)?;
        }
        Ok(())
    }
}

fn place_of(selector: &Selector) -> Place {
    let mut place = [END; DEPTH];
    for (step, segment) in place.iter_mut().zip(selector.literal_segments(DEPTH)) {
        *step = segment.map_or(WILDCARD, |text| (digest(text.as_bytes()) as u32).max(WILDCARD + 1));
    }
    place
}

impl Trie {
    fn node(&self, place: Place) -> Node {
        self.nodes.get(&place).copied().unwrap_or_default()
    }

    fn set(&mut self, group: (u64, Place), is_member: bool, per_count: u32) {
        let counted = |count: u32| if is_member { count + 1 } else { count.saturating_sub(1) };
        self.members = counted(self.members);
        let former = self.groups.remove(&group).unwrap_or(0);
        let next = counted(former);
        if next > 0 {
            self.groups.insert(group, next);
        }
        if former.div_ceil(per_count) == next.div_ceil(per_count) {
            return;
        }
        let mut place = group.1;
        let mut before = self.node(place);
        let mut here = counted(before.here);
        loop {
            let overlap = here + self.overlap_below(place);
            match overlap {
                0 => self.nodes.remove(&place),
                _ => self.nodes.insert(place, Node { here, overlap }),
            };
            let last = place.iter_mut().rfind(|step| **step != END);
            let Some(last) = last.filter(|_| overlap != before.overlap) else { return };
            let step = std::mem::replace(last, END);
            if step != WILDCARD {
                self.ranked.remove(&(place, before.overlap, step));
                if overlap > 0 {
                    self.ranked.insert((place, overlap, step));
                }
            }
            before = self.node(place);
            here = before.here;
        }
    }

    /// A path continues with one of the literal children, and with the wildcard.
    fn overlap_below(&self, place: Place) -> u32 {
        let mut wildcard = place;
        let Some(next) = wildcard.iter_mut().find(|step| **step == END) else { return 0 };
        *next = WILDCARD;
        let largest = self.ranked.get_prev(&(place, u32::MAX, u32::MAX)).filter(|it| it.0 == place);
        largest.map_or(0, |it| it.1) + self.node(wildcard).overlap
    }
}
