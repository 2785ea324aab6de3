//! Chooses the connections of end users that give way when the state needs the memory that they have borrowed. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_domain::limits::{ClientClass, Demand, FairShare};

/// The connections of each end user, by the order of their admission.
#[derive(Debug)]
pub(super) struct Borrowers<T>(BTreeMap<Arc<str>, BTreeMap<u64, T>>);

impl<T> Default for Borrowers<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Clone> Borrowers<T> {
    pub(super) fn insert(&mut self, principal: &Arc<str>, number: u64, connection: T) {
        self.0.entry(Arc::clone(principal)).or_default().insert(number, connection);
    }

    pub(super) fn remove(&mut self, principal: &str, number: u64) {
        if let Some(own) = self.0.get_mut(principal)
            && own.remove(&number).is_some()
            && own.is_empty()
        {
            self.0.remove(principal);
        }
    }

    /// The newest connections of the largest holders that exceed the pool. As at their admission, only small holders keep a place in
    /// its reserve. A connection that is slow to close is chosen again, so no other one ends in its place.
    pub(super) fn beyond(&self, pool: FairShare, bytes_of: impl Fn(&str) -> u64) -> Vec<T> {
        if self.0.keys().map(|principal| bytes_of(principal)).sum::<u64>()
            <= pool.end_user_capacity()
        {
            return Vec::new();
        }
        let mut ranked = BTreeMap::new();
        for (principal, own) in &self.0 {
            let bytes = bytes_of(principal) / own.len() as u64;
            for (count, (number, connection)) in (1..).zip(own) {
                ranked.insert((count * bytes, number), (bytes, connection));
            }
        }
        let mut total = 0;
        // The smallest holders may keep the whole reserve, so that a state that grows a little does not affect a full fleet.
        let beyond = ranked.into_iter().skip_while(|&((own, _), (bytes, _))| {
            total += bytes;
            pool.admits(ClientClass::EndUser, Demand { total, own })
                || total <= pool.capacity()
                    && pool.admits(
                        ClientClass::EndUser,
                        Demand { total: pool.end_user_capacity(), own },
                    )
        });
        beyond.map(|(_, (_, connection))| connection.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_holder_gives_way_first_and_then_the_newest() {
        let mut borrowers = Borrowers::default();
        for (number, name) in (0..).zip(["greedy", "greedy", "greedy", "ann", "bob", "gone"]) {
            borrowers.insert(&name.into(), number, number);
        }
        borrowers.remove("gone", 5);
        let beyond = |most| {
            borrowers.beyond(FairShare::new(most, 0), |name| if name == "greedy" { 30 } else { 10 })
        };
        assert_eq!([50, 49, 30, 20].map(beyond), [vec![], vec![2], vec![1, 2], vec![4, 1, 2]]);
    }
}
