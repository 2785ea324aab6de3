//! A map of the packet identifiers in flight. Pure.

use std::collections::VecDeque;

/// Sorted by identifier. Identifiers mostly ascend and are acknowledged in order, which needs no search and moves no entry; a
/// B-tree does both for each message. An empty map holds no memory.
#[derive(Debug)]
pub(super) struct InFlight<T>(VecDeque<(u16, T)>);

impl<T> InFlight<T> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(super) fn contains(&self, packet_id: u16) -> bool {
        self.search(packet_id).is_ok()
    }

    pub(super) fn get(&self, packet_id: u16) -> Option<&T> {
        self.0.get(self.search(packet_id).ok()?).map(|(_, value)| value)
    }

    /// Adds or replaces.
    pub(super) fn insert(&mut self, packet_id: u16, value: T) {
        match self.search(packet_id) {
            Ok(place) => self.0.get_mut(place).expect("the search has found it").1 = value,
            Err(place) if place == self.0.len() => self.0.push_back((packet_id, value)),
            Err(place) => self.0.insert(place, (packet_id, value)),
        }
    }

    pub(super) fn remove(&mut self, packet_id: u16) -> Option<T> {
        let (_, value) = match self.search(packet_id).ok()? {
            0 => self.0.pop_front(),
            place => self.0.remove(place),
        }?;
        if self.0.is_empty() {
            self.0 = VecDeque::new();
        }
        Some(value)
    }

    /// The place of an identifier, or where it belongs.
    fn search(&self, packet_id: u16) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (Some((first, _)), _) if *first == packet_id => Ok(0),
            (_, Some((last, _))) if *last < packet_id => Err(self.0.len()),
            _ => self.0.binary_search_by_key(&packet_id, |(id, _)| *id),
        }
    }
}

impl<T> FromIterator<(u16, T)> for InFlight<T> {
    fn from_iter<I: IntoIterator<Item = (u16, T)>>(entries: I) -> Self {
        let mut map = Self(VecDeque::new());
        for (packet_id, value) in entries {
            map.insert(packet_id, value);
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_agrees_with_a_b_tree_and_holds_no_memory_when_empty(
            steps in prop::collection::vec((0..12_u16, any::<Option<u8>>()), 0..200),
        ) {
            let (mut map, mut model) = (InFlight::from_iter([]), BTreeMap::new());
            for (id, value) in steps {
                prop_assert_eq!(map.get(id), model.get(&id));
                prop_assert_eq!(map.contains(id), model.contains_key(&id));
                if let Some(value) = value {
                    map.insert(id, value);
                    model.insert(id, value);
                } else {
                    prop_assert_eq!(map.remove(id), model.remove(&id));
                }
                prop_assert!(map.values().eq(model.values()));
                prop_assert_eq!(map.0.capacity() == 0, model.is_empty());
            }
        }
    }
}
