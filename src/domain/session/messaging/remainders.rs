//! The messages that members of shared subscriptions had not acknowledged when their sessions ended.
//!
//! They are not copied: the host of another member reads them from the log, and settles the remainder when its client has
//! acknowledged all. If that member leaves before, the next one begins again.

use std::sync::Arc;

use imbl::OrdMap;

use crate::domain::hash::{ItemKind, ItemSum, digest, item};
use crate::domain::id::{Index, Position};
use crate::domain::limits::{GROUP_REMAINDERS_MAX, REMAINDERS_MAX};

/// The values that were dealt to one subscription after a position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remainder {
    /// Of the subscription, and so of its group.
    pub name: Arc<str>,
    /// The identifier of the subscription.
    pub since: Index,
    pub after: Position,
    /// The options that the front gave the subscription.
    pub of_front: u64,
}

#[derive(Debug, Clone, Default)]
pub(in crate::domain) struct Remainders {
    by_group: OrdMap<(Arc<str>, Index), Remainder>,
    sum: ItemSum,
}

impl Remainder {
    fn item(&self) -> u64 {
        let Self { name, since, after, of_front } = self;
        let name = digest(name.as_bytes());
        item(ItemKind::Remainder, [name, since.0, after.index.0, after.ordinal.into(), *of_front])
    }
}

impl Remainders {
    pub(in crate::domain) fn iter(&self) -> impl Iterator<Item = &Remainder> {
        self.by_group.values()
    }

    /// Oldest subscription first.
    pub(in crate::domain) fn of_group(
        &self,
        name: &str,
    ) -> impl Iterator<Item = &Remainder> + use<'_> {
        let range = (Arc::<str>::from(name), Index(0))..=(name.into(), Index(u64::MAX));
        self.by_group.range(range).map(|(_, remainder)| remainder)
    }

    /// False if it is there already, or there is no room for it.
    pub(in crate::domain) fn add(&mut self, remainder: Remainder) -> bool {
        let key = (Arc::clone(&remainder.name), remainder.since);
        let is_taken = self.by_group.len() < REMAINDERS_MAX
            && self.of_group(&remainder.name).count() < GROUP_REMAINDERS_MAX
            && !self.by_group.contains_key(&key);
        if is_taken {
            self.sum.add(remainder.item());
            self.by_group.insert(key, remainder);
        }
        is_taken
    }

    /// False if there is none.
    pub(in crate::domain) fn remove(&mut self, name: &str, since: Index) -> bool {
        let removed = self.by_group.remove(&(name.into(), since));
        removed.inspect(|remainder| self.sum.remove(remainder.item())).is_some()
    }

    pub(in crate::domain) fn remove_group(&mut self, name: &str) {
        for remainder in self.clone().of_group(name) {
            self.remove(name, remainder.since);
        }
    }

    /// The part's share of the state hash.
    pub(in crate::domain) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// The same, computed from nothing.
    pub(in crate::domain) fn recomputed_hash(&self) -> u64 {
        self.iter().map(Remainder::item).collect::<ItemSum>().value()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remainders_are_bounded_in_each_group_and_together() {
        let mut remainders = Remainders::default();
        for group in 0..=REMAINDERS_MAX / GROUP_REMAINDERS_MAX {
            for since in (0..=GROUP_REMAINDERS_MAX as u64).map(Index) {
                let name = group.to_string().into();
                remainders.add(Remainder { name, since, after: Position::START, of_front: 0 });
            }
        }
        assert_eq!(remainders.of_group("1").count(), GROUP_REMAINDERS_MAX);
        remainders.remove_group("1");
        assert_eq!(remainders.iter().count(), REMAINDERS_MAX - GROUP_REMAINDERS_MAX);
        assert_eq!(remainders.hash(), remainders.recomputed_hash());
    }
}
