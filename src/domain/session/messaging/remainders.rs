//! The messages that members of shared subscriptions had not acknowledged when their sessions ended.
//!
//! They are not copied: the host of another member reads them from the log, and settles the remainder when its client has
//! acknowledged all. A member that leaves before, or may not read a message, passes the rest on.

use std::sync::Arc;

use imbl::OrdMap;

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::{Index, Position};
use crate::limits::{ClientClass, Demand, FairShare, PRINCIPAL_REMAINDERS_MAX, REMAINDERS_MAX};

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
    /// Of its session.
    pub principal: Arc<str>,
    /// How many members could not read its first message.
    pub passes: u32,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Remainders {
    by_group: OrdMap<(Arc<str>, Index), Remainder>,
    per_principal: OrdMap<Arc<str>, usize>,
    sum: ItemSum,
    /// Set before each command from feature level 8 on. It is no part of the state.
    pub(crate) has_reserve: bool,
}

impl Remainder {
    fn item(&self) -> u64 {
        let Self { name, since, after, of_front, principal, passes } = self;
        let [name, principal] = [name, principal].map(|text| digest(text.as_bytes()));
        item(
            ItemKind::Remainder,
            [
                name,
                since.0,
                after.index.0,
                after.ordinal.into(),
                *of_front,
                principal,
                (*passes).into(),
            ],
        )
    }
}

impl Remainders {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Remainder> {
        self.by_group.values()
    }

    /// Oldest subscription first.
    pub(crate) fn of_group(&self, name: &str) -> impl Iterator<Item = &Remainder> + use<'_> {
        let range = (Arc::<str>::from(name), Index(0))..=(name.into(), Index(u64::MAX));
        self.by_group.range(range).map(|(_, remainder)| remainder)
    }

    /// False if it is there already, or there is no room for it.
    pub(crate) fn add(&mut self, remainder: Remainder) -> bool {
        let own = self.per_principal.get(&remainder.principal).unwrap_or(&0) + 1;
        let demand = Demand { total: self.by_group.len() as u64 + 1, own: own as u64 };
        let most = REMAINDERS_MAX as u64;
        let pool =
            if self.has_reserve { FairShare::doubled(most) } else { FairShare::new(most, 0) };
        own <= PRINCIPAL_REMAINDERS_MAX
            && pool.admits(ClientClass::EndUser, demand)
            && self.restore(remainder)
    }

    /// Adds a remainder that was admitted earlier. False if it is there already.
    pub(crate) fn restore(&mut self, remainder: Remainder) -> bool {
        let key = (Arc::clone(&remainder.name), remainder.since);
        let is_taken = !self.by_group.contains_key(&key);
        if is_taken {
            self.sum.add(remainder.item());
            *self.per_principal.entry(Arc::clone(&remainder.principal)).or_default() += 1;
            self.by_group.insert(key, remainder);
        }
        is_taken
    }

    pub(crate) fn remove(&mut self, name: &str, since: Index) -> Option<Remainder> {
        let removed = self.by_group.remove(&(name.into(), since))?;
        self.sum.remove(removed.item());
        if let Some(count @ 2..) = self.per_principal.remove(&removed.principal) {
            self.per_principal.insert(Arc::clone(&removed.principal), count - 1);
        }
        Some(removed)
    }

    pub(crate) fn remove_group(&mut self, name: &str) {
        for remainder in self.clone().of_group(name) {
            self.remove(name, remainder.since);
        }
    }

    /// The part's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// The same, computed from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        self.iter().map(Remainder::item).collect::<ItemSum>().value()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remainders_are_bounded_for_each_principal_and_together() {
        let mut remainders = Remainders::default();
        for group in 0..=REMAINDERS_MAX / PRINCIPAL_REMAINDERS_MAX {
            for since in (0..=PRINCIPAL_REMAINDERS_MAX as u64).map(Index) {
                let [name, principal] = [group; 2].map(|it| it.to_string().into());
                remainders.add(Remainder {
                    name,
                    since,
                    after: Position::START,
                    of_front: 0,
                    principal,
                    passes: 0,
                });
            }
        }
        assert_eq!(remainders.of_group("1").count(), PRINCIPAL_REMAINDERS_MAX);
        let first = remainders.iter().next().unwrap().clone();
        let small = Remainder { name: "new".into(), principal: "new".into(), ..first };
        assert!(!remainders.add(small.clone()));
        assert!(Remainders { has_reserve: true, ..remainders.clone() }.add(small));
        remainders.remove_group("1");
        assert_eq!(remainders.iter().count(), REMAINDERS_MAX - PRINCIPAL_REMAINDERS_MAX);
        assert_eq!(remainders.hash(), remainders.recomputed_hash());
    }
}
