//! A map from filters, which finds the filters for a topic name without visiting all.

use std::collections::BTreeMap;

use crate::names;
use quorate_domain::selector::SegmentIndex;

/// Filters that are compared with a name one by one.
const UNINDEXED_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct FilterMap<V> {
    values: BTreeMap<String, V>,
    /// Has all filters, once there have been many.
    index: Option<Box<SegmentIndex>>,
}

impl<V> Default for FilterMap<V> {
    fn default() -> Self {
        Self { values: BTreeMap::new(), index: None }
    }
}

impl<V> FilterMap<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(super) fn get(&self, filter: &str) -> Option<&V> {
        self.values.get(filter)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &V)> {
        self.values.iter()
    }

    pub(super) fn insert(&mut self, filter: String, value: V) {
        if self.index.is_none() && self.values.len() == UNINDEXED_MAX {
            let index = self.index.insert(Box::default());
            for filter in self.values.keys() {
                index.insert(filter, levels_of(filter));
            }
        }
        if let Some(index) = &mut self.index {
            index.insert(&filter, levels_of(&filter));
        }
        self.values.insert(filter, value);
    }

    pub(super) fn remove(&mut self, filter: &str) -> Option<V> {
        let value = self.values.remove(filter)?;
        if let Some(index) = &mut self.index {
            index.remove(filter, levels_of(filter));
        }
        Some(value)
    }

    /// All filters that match a name, and perhaps others.
    pub(super) fn candidates(&self, name: &str) -> impl Iterator<Item = (&String, &V)> {
        let all = self.values.iter().take_while(move |_| self.index.is_none());
        // Boxed, so that the iterator of the usual client stays small.
        let found = self.index.as_ref().map(|index| Box::new(index.candidates(name)));
        all.chain(found.into_iter().flatten().filter_map(move |it| self.values.get_key_value(it)))
    }
}

/// `None` is a wildcard.
fn levels_of(filter: &str) -> impl Iterator<Item = Option<&str>> {
    let levels = names::without_share(filter).unwrap_or(filter).split('/');
    levels.map(|level| Some(level).filter(|level| !matches!(*level, "+" | "#")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_compared_only_with_filters_whose_literal_levels_it_has() {
        let mut map = FilterMap::default();
        for n in 0..100 {
            for filter in
                [format!("+/{n}/state"), format!("$queue/site/+/{n}/#"), format!("site/{n}/#")]
            {
                map.insert(filter, ());
            }
        }
        map.insert("#".to_owned(), ());
        assert_eq!(map.remove("+/8/state"), Some(()));
        for (name, expected) in [
            ("site/7/state", &["#", "+/7/state", "site/7/#"][..]),
            ("site/x/99", &["#", "$queue/site/+/99/#"]),
            ("x/8/state", &["#"]),
        ] {
            let mut found: Vec<&str> = map.candidates(name).map(|it| it.0.as_str()).collect();
            found.sort_unstable();
            assert_eq!(found, expected, "{name}");
        }
    }
}
