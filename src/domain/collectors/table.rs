//! All collectors, by name.

use std::sync::Arc;

use imbl::OrdMap;

use super::definition::Collector;
use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::limits::Limit;
use crate::outcome::Rejection;

/// The collectors of a cluster.
#[derive(Debug, Clone, Default)]
pub struct CollectorTable {
    by_name: OrdMap<String, Arc<Collector>>,
    sum: ItemSum,
}

impl CollectorTable {
    /// All of them, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Collector>> {
        self.by_name.values()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Adds a collector, or replaces the one of its name; false if that has the same definition already.
    ///
    /// # Errors
    /// [`Rejection::TooMany`] at [`Limit::Collectors`].
    pub(crate) fn put(&mut self, collector: Collector) -> Result<bool, Rejection> {
        let former = self.by_name.get(collector.name());
        if former.is_some_and(|former| former.definition() == collector.definition()) {
            return Ok(false);
        }
        if former.is_none() {
            Limit::Collectors.check(self.by_name.len() + 1)?;
        }
        self.sum.add(item_of(&collector));
        let former = self.by_name.insert(collector.name().to_owned(), Arc::new(collector));
        if let Some(former) = former {
            self.sum.remove(item_of(&former));
        }
        Ok(true)
    }

    /// Removes the collector of a name; false if there is none.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        let former = self.by_name.remove(name);
        if let Some(former) = &former {
            self.sum.remove(item_of(former));
        }
        former.is_some()
    }

    /// The table's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// The same, computed from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        self.iter().map(|collector| item_of(collector)).collect::<ItemSum>().value()
    }
}

fn item_of(collector: &Collector) -> u64 {
    let (name, definition) = (collector.name().as_bytes(), collector.definition().encode());
    item(ItemKind::Collector, [digest(name), collector.put().0, digest(&definition)])
}
