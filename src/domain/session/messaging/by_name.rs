//! The subscriptions of one session by their names.

use std::sync::Arc;

use imbl::OrdMap;

use super::Subscription;

/// Subscriptions that are kept in a list, which each change copies.
const LISTED_MAX: usize = 256;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct ByName {
    /// Sorted. Most sessions have few, and the smallest map would take a kilobyte.
    listed: Arc<Vec<(Arc<str>, Subscription)>>,
    /// All of them, in place of the list, once that has been full.
    mapped: Option<Arc<OrdMap<Arc<str>, Subscription>>>,
    /// How many let their messages wait.
    queued: usize,
}

impl ByName {
    /// In the order of their names.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Subscription)> {
        let listed = self.listed.iter().map(|(name, one)| (name, one));
        listed.chain(self.mapped.iter().flat_map(|mapped| mapped.iter()))
    }

    /// The first whose name is not before this one.
    pub(super) fn first_from(&self, name: &str) -> Option<(&Arc<str>, &Subscription)> {
        match &self.mapped {
            Some(mapped) => mapped.get_next(name),
            None => self.listed.get(self.place_of(name)).map(|(name, one)| (name, one)),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Subscription> {
        self.first_from(name).filter(|it| &**it.0 == name).map(|it| it.1)
    }

    pub(super) fn has_queued(&self) -> bool {
        self.queued > 0
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Subscription> {
        self.get(name)?;
        let place = self.place_of(name);
        let former = match &mut self.mapped {
            Some(mapped) => Arc::make_mut(mapped).remove(name)?,
            None => Arc::make_mut(&mut self.listed).remove(place).1,
        };
        self.queued -= usize::from(former.options.is_queued);
        Some(former)
    }

    /// Adds a subscription; there is none of its name.
    pub(super) fn insert(&mut self, name: &str, subscription: Subscription) {
        self.queued += usize::from(subscription.options.is_queued);
        if self.listed.len() == LISTED_MAX {
            let listed = std::mem::take(&mut self.listed);
            self.mapped = Some(Arc::new(listed.iter().cloned().collect()));
        }
        if let Some(mapped) = &mut self.mapped {
            Arc::make_mut(mapped).insert(name.into(), subscription);
            return;
        }
        let place = self.place_of(name);
        let listed = Arc::make_mut(&mut self.listed);
        listed.reserve_exact(1);
        listed.insert(place, (name.into(), subscription));
    }

    fn place_of(&self, name: &str) -> usize {
        self.listed.partition_point(|(other, _)| &**other < name)
    }
}
