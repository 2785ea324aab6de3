//! An ordered map for the collections that each session has, most of which hold one or two entries.

use std::borrow::Borrow;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// The most entries in a list, which each change copies.
const LISTED_MAX: usize = 32;

/// An ordered map that is cheap to clone. A few entries take only their own size, whereas the smallest node of a tree has
/// room for sixteen.
#[derive(Debug, Clone)]
pub(crate) enum SmallMap<K: Ord, V> {
    /// Sorted by key.
    Listed(Arc<[(K, V)]>),
    /// More than half of [`LISTED_MAX`] entries.
    Mapped(Arc<OrdMap<K, V>>),
}

impl<K: Ord, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self::Listed(Arc::default())
    }
}

impl<K: Ord + Clone, V: Clone> SmallMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Listed(listed) => listed.len(),
            Self::Mapped(mapped) => mapped.len(),
        }
    }

    /// The entries in the order of their keys.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let (listed, mapped) = match self {
            Self::Listed(listed) => (&**listed, None),
            // The box keeps the iterator of a list small.
            Self::Mapped(mapped) => (&[][..], Some(Box::new(mapped.iter()))),
        };
        listed.iter().map(|(key, value)| (key, value)).chain(mapped.into_iter().flatten())
    }

    /// The first entry whose key is not before this one.
    pub(crate) fn first_from<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        match self {
            Self::Listed(listed) => split(listed, key).1.first().map(|(key, value)| (key, value)),
            Self::Mapped(mapped) => mapped.get_next(key),
        }
    }

    pub(crate) fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.first_from(key).filter(|(found, _)| (*found).borrow() == key)
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    /// Adds an entry, or replaces the one with an equal key.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self {
            Self::Listed(listed) => {
                let (before, rest) = split(listed, &key);
                let replaced = rest.split_first().filter(|((found, _), _)| *found == key);
                let after = replaced.map_or(rest, |(_, after)| after);
                let is_full = before.len() + after.len() == LISTED_MAX;
                let all = before.iter().cloned().chain([(key, value)]).chain(after.iter().cloned());
                *self = match is_full {
                    true => Self::Mapped(Arc::new(all.collect())),
                    false => Self::Listed(all.collect()),
                };
            }
            Self::Mapped(mapped) => drop(Arc::make_mut(mapped).insert(key, value)),
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let former = self.get(key)?.clone();
        match self {
            Self::Listed(listed) => {
                let (before, rest) = split(listed, key);
                *listed = before.iter().chain(rest.iter().skip(1)).cloned().collect();
            }
            Self::Mapped(mapped) => {
                Arc::make_mut(mapped).remove(key);
                if mapped.len() <= LISTED_MAX / 2 {
                    let all = mapped.iter().map(|(key, value)| (key.clone(), value.clone()));
                    *self = Self::Listed(all.collect());
                }
            }
        }
        Some(former)
    }

    /// The values that `other` does not have under the same key. The cost is proportional to the difference.
    pub(crate) fn values_unlike<'a>(&'a self, other: &Self) -> Vec<&'a V>
    where
        V: PartialEq,
    {
        let (Self::Mapped(own), Self::Mapped(others)) = (self, other) else {
            let unlike = self.iter().filter(|(key, value)| other.get(*key) != Some(*value));
            return unlike.map(|(_, value)| value).collect();
        };
        let unlike = own.diff(others).filter_map(|difference| match difference {
            DiffItem::Remove(_, value) | DiffItem::Update { old: (_, value), .. } => Some(value),
            DiffItem::Add(..) => None,
        });
        unlike.collect()
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for SmallMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            // Trees skip the nodes that they share.
            (Self::Mapped(own), Self::Mapped(others)) => own == others,
            _ => self.len() == other.len() && self.iter().eq(other.iter()),
        }
    }
}

impl<K: Ord + Clone, V: Clone + Eq> Eq for SmallMap<K, V> {}

type Halves<'a, T> = (&'a [T], &'a [T]);

/// The entries before a key, and the others.
fn split<'a, K: Borrow<Q>, V, Q: Ord + ?Sized>(
    listed: &'a [(K, V)],
    key: &Q,
) -> Halves<'a, (K, V)> {
    listed.split_at(listed.partition_point(|(other, _)| other.borrow() < key))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_map_while_it_grows_and_shrinks(
            steps in prop::collection::vec((0..60_u8, 0..3_u8), 0..300),
        ) {
            let (mut map, mut model) = (SmallMap::default(), BTreeMap::new());
            for (number, (key, value)) in steps.into_iter().enumerate() {
                let (before, model_before) = (map.clone(), model.clone());
                if number % 200 < 80 {
                    map.insert(key, value);
                    model.insert(key, value);
                } else {
                    prop_assert_eq!(map.remove(&key), model.remove(&key));
                }
                prop_assert!(map.iter().eq(&model) && before.iter().eq(&model_before));
                prop_assert_eq!(map.first_from(&key), model.range(key..).next());
                prop_assert_eq!(map == before, model == model_before);
                let unlike = model.iter().filter(|(key, value)| model_before.get(key) != Some(value));
                prop_assert!(unlike.map(|(_, value)| value).eq(map.values_unlike(&before)));
            }
        }
    }
}
