//! Which views select a topic.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::ViewLimits;
use crate::id::TopicId;
use crate::limits::VIEW_COMPARISON_WORK_MAX;
use crate::selector::Selector;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;
use crate::work::Work;

/// Estimated memory of compiled expressions whose comparison takes as long as that of a plain selector, in bytes.
const COMPILED_PER_COMPARISON: usize = 256;
/// Estimated memory of selectors that take at most one unit of [`Work`] for each byte that they are compared with, in bytes.
const SELECTOR_BYTES_PER_WORK: usize = 32;
/// Estimated memory of what is remembered of one topic, in bytes.
const TOPIC_BYTES: usize = 48;
/// Estimated memory of a list of views without their numbers, in bytes.
const LIST_BYTES: usize = 64;

/// The selectors of all views that are not being removed, and which of them select a topic.
///
/// That follows from the topic's path and the selectors alone. Where it takes more than a few comparisons, the result is
/// remembered until the topic is removed, and completed when views have been put since. A node that has loaded a snapshot
/// remembers nothing at first, and has the same results. So the replicated state may depend on results, but never on
/// whether one was remembered: the work of a command is counted by [`Self::comparisons`]. What is compared at the first
/// update of a topic after that, or after views were put, is counted in small shares by all updates.
///
/// A topic takes 48 bytes. Topics with the same views share their list, of 8 bytes for each view. One that few selectors
/// can select takes nothing, so a view of a million topics costs nothing here.
#[derive(Debug, Clone, Default)]
pub(in crate::views) struct ViewSelectors {
    /// By the number of the view, with the selector's place in `order`.
    selectors: OrdMap<u64, (u64, Selector)>,
    /// Estimated memory of these selectors, which bounds the work of comparing them.
    bytes: usize,
    /// The views in the order in which they got their selectors.
    order: OrdMap<u64, u64>,
    /// The last place that was given in it. None is given twice.
    newest: u64,
    /// The views that select topics at or below a path; the empty one is the root.
    prefixes: OrdMap<String, Prefixed>,
    remembered: OrdMap<TopicId, Remembered>,
    /// Their lists, and how many topics share each.
    lists: OrdMap<Arc<[u64]>, usize>,
    /// Estimated memory of these lists.
    list_bytes: usize,
}

/// The views with the same literal prefix. Of many, such as one for each customer, most are ruled out by how the segments
/// after it end.
#[derive(Debug, Clone, Default)]
struct Prefixed {
    /// Those that select whatever endings there are.
    others: Candidates,
    endings: OrdMap<Endings, Candidates>,
}

/// Views that may select a topic: its path is compared with their selectors.
#[derive(Debug, Clone, Default)]
struct Candidates {
    views: OrdSet<u64>,
    /// Comparisons with all of their selectors.
    comparisons: usize,
}

/// The last two bytes of the first three segments after a prefix. Of a selector: where all paths that it selects have the
/// same. Two bytes tell a hundred numbers apart, and of three segments there are only seven combinations to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Endings([Option<[u8; 2]>; 3]);

/// The views that select a topic.
#[derive(Debug, Clone)]
struct Remembered {
    /// The last place in the order of selectors that was compared with the topic's path.
    until: u64,
    /// In the order of precedence. Some may have been removed since.
    views: Arc<[u64]>,
}

/// With how many plain selectors a path could be compared instead of this one.
pub(in crate::views) fn comparisons(selector: &Selector) -> usize {
    1 + selector.compiled_bytes() / COMPILED_PER_COMPARISON
}

impl ViewSelectors {
    /// Adds the selector of a view that has none.
    pub(super) fn insert(&mut self, view: u64, selector: &Selector) {
        self.newest += 1;
        self.bytes += selector.bytes();
        self.order.insert(self.newest, view);
        self.selectors.insert(view, (self.newest, selector.clone()));
        let endings = Endings::of(selector.endings());
        for prefix in selector.prefixes() {
            let candidates = self.prefixes.entry(prefix).or_default().with_endings(endings);
            if candidates.views.insert(view).is_none() {
                candidates.comparisons += comparisons(selector);
            }
        }
    }

    /// Removes the selector of a view.
    pub(super) fn remove(&mut self, view: u64) {
        let Some((place, selector)) = self.selectors.remove(&view) else { return };
        self.order.remove(&place);
        self.bytes -= selector.bytes();
        let endings = Endings::of(selector.endings());
        for prefix in selector.prefixes() {
            let Some(prefixed) = self.prefixes.get_mut(&prefix) else { continue };
            let candidates = prefixed.with_endings(endings);
            if candidates.views.remove(&view).is_some() {
                candidates.comparisons -= comparisons(&selector);
            }
            if candidates.views.is_empty() {
                prefixed.endings.remove(&endings);
            }
            if prefixed.others.views.is_empty() && prefixed.endings.is_empty() {
                self.prefixes.remove(&prefix);
            }
        }
    }

    /// How many comparisons it takes to find the views that select the topic at a path. Zero: there is none.
    pub(in crate::views) fn comparisons(&self, path: &TopicPath) -> usize {
        self.candidates(path.as_str()).map(|candidates| candidates.comparisons).sum()
    }

    /// If it takes too much work to compare a path with all selectors in one step: the views that may select it, from a number
    /// on, in the order of precedence. They are compared one by one then, and nothing is remembered.
    pub(in crate::views) fn slow_candidates(
        &self,
        path: &TopicPath,
        from: u64,
        work: Work,
    ) -> Option<Vec<u64>> {
        // A selector may be compared with each path above this one too.
        let compared: usize = beginnings(path.as_str()).map(|above| 1 + above.len()).sum();
        let most = (self.bytes / SELECTOR_BYTES_PER_WORK).saturating_mul(compared);
        if most <= VIEW_COMPARISON_WORK_MAX || !work.is_limited() {
            return None;
        }
        let views = || self.candidates(path.as_str()).flat_map(|candidates| &candidates.views);
        let mut works = views().filter_map(|view| self.selectors.get(view));
        let left = works.try_fold(VIEW_COMPARISON_WORK_MAX, |left, (_, selector)| {
            left.checked_sub(selector.work(path))
        });
        left.is_none().then(|| {
            let mut views: Vec<u64> = views().copied().filter(|view| *view >= from).collect();
            views.sort_unstable();
            views.dedup();
            views
        })
    }

    /// All views that may select the topic at a path.
    fn candidates<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a Candidates> {
        let found = move |prefix: &'a str| Some((prefix, self.prefixes.get(prefix)?));
        beginnings(path).filter_map(found).flat_map(move |(prefix, prefixed)| {
            let rest = path.get(prefix.len()..).unwrap_or_default();
            prefixed.candidates(rest.strip_prefix('/').unwrap_or(rest))
        })
    }

    /// The views that select the topic at a path, from a number on and at most `limit`, in the order of precedence. None:
    /// there is no topic, and nothing is remembered.
    pub(in crate::views) fn selecting(
        &mut self,
        path: &TopicPath,
        topic: Option<TopicId>,
        from: u64,
        limit: usize,
        limits: &ViewLimits,
    ) -> Vec<u64> {
        let Some(topic) = topic.filter(|_| self.comparisons(path) > limits.few_comparisons) else {
            let views = self.compare(path).into_iter();
            return views.filter(|view| *view >= from).take(limit).collect();
        };
        let views = self.recall(path, topic, limits.remembered_bytes);
        let later = views.get(views.partition_point(|view| *view < from)..).unwrap_or_default();
        let present = later.iter().filter(|view| self.selectors.contains_key(*view));
        present.take(limit).copied().collect()
    }

    /// All views that select the topic at a path, in the order of precedence.
    pub(in crate::views) fn compare(&self, path: &TopicPath) -> Vec<u64> {
        let mut found: Vec<u64> = Vec::new();
        for candidates in self.candidates(path.as_str()) {
            found.extend(candidates.views.iter().filter(|view| self.selects(**view, path)));
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    fn selects(&self, view: u64, path: &TopicPath) -> bool {
        self.selectors.get(&view).is_some_and(|(_, selector)| selector.matches(path))
    }

    /// The same as remembered, which may include some that have been removed. What is missing is found now.
    fn recall(&mut self, path: &TopicPath, topic: TopicId, bytes_max: usize) -> Arc<[u64]> {
        let views = match self.remembered.get(&topic) {
            Some(known) if known.until == self.newest => return Arc::clone(&known.views),
            Some(known) => {
                let is_compared = |view: &&u64| {
                    self.selectors.get(*view).is_some_and(|(place, _)| *place <= known.until)
                };
                let candidates: Vec<&Candidates> = self.candidates(path.as_str()).collect();
                let may_select =
                    |view: &&u64| candidates.iter().any(|one| one.views.contains(*view));
                let later = self.order.range(known.until + 1..).map(|(_, view)| view);
                let later = later.filter(may_select).filter(|view| self.selects(**view, path));
                let views = known.views.iter().filter(is_compared).chain(later);
                let mut views: Vec<u64> = views.copied().collect();
                views.sort_unstable();
                views
            }
            None => self.compare(path),
        };
        self.remember(topic, &views, bytes_max)
    }

    fn remember(&mut self, topic: TopicId, views: &[u64], bytes_max: usize) -> Arc<[u64]> {
        self.forget(topic);
        let bytes = self.remembered.len() * TOPIC_BYTES + self.list_bytes;
        if bytes + TOPIC_BYTES + list_bytes(views) > bytes_max {
            // What is needed is found again.
            (self.remembered, self.lists, self.list_bytes) = (OrdMap::new(), OrdMap::new(), 0);
        }
        let (views, topics): (Arc<[u64]>, usize) = match self.lists.get_key_value(views) {
            Some((shared, topics)) => (Arc::clone(shared), *topics),
            None => (Arc::from(views), 0),
        };
        if topics == 0 {
            self.list_bytes += list_bytes(&views);
        }
        self.lists.insert(Arc::clone(&views), topics + 1);
        let known = Remembered { until: self.newest, views: Arc::clone(&views) };
        self.remembered.insert(topic, known);
        views
    }

    /// Forgets a topic that has been removed.
    pub(in crate::views) fn forget(&mut self, topic: TopicId) {
        let Some(Remembered { views, .. }) = self.remembered.remove(&topic) else { return };
        match self.lists.get(&views).copied() {
            Some(topics) if topics > 1 => {
                self.lists.insert(views, topics - 1);
            }
            _ => {
                self.list_bytes -= list_bytes(&views);
                self.lists.remove(&views);
            }
        }
    }

    /// Checks that what is remembered is right, and is of topics that are there.
    pub(super) fn check(&self, topics: &TopicTree) -> Result<(), &'static str> {
        for (topic, known) in &self.remembered {
            let Some(topic) = topics.get(*topic) else {
                return Err("the views that select a removed topic are remembered");
            };
            let path = &topic.info().path;
            let mut compared =
                self.selectors.iter().filter(|(_, (place, _))| *place <= known.until);
            if !compared.all(|(view, (_, one))| one.matches(path) == known.views.contains(view)) {
                return Err("the views that select a topic are remembered wrongly");
            }
        }
        let bytes: usize = self.lists.keys().map(|views| list_bytes(views)).sum();
        match bytes == self.list_bytes
            && self.lists.values().sum::<usize>() == self.remembered.len()
        {
            true => Ok(()),
            false => Err("the lists of views that select topics are miscounted"),
        }
    }
}

impl Prefixed {
    /// Those whose selectors have these endings.
    fn with_endings(&mut self, endings: Endings) -> &mut Candidates {
        match endings == Endings::default() {
            true => &mut self.others,
            false => self.endings.entry(endings).or_default(),
        }
    }

    /// All that may select a topic, by its path after the prefix.
    fn candidates(&self, rest: &str) -> impl Iterator<Item = &Candidates> {
        let endings = (!self.endings.is_empty())
            .then(|| Endings::of(rest.split('/').map(str::as_bytes)).parts());
        let parts = endings.into_iter().flatten();
        std::iter::once(&self.others).chain(parts.filter_map(move |part| self.endings.get(&part)))
    }
}

impl Endings {
    /// Those of segments, or of what is known of their ends.
    fn of<'a>(segments: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut endings = Self::default();
        for (ending, segment) in endings.0.iter_mut().zip(segments) {
            *ending = segment.last_chunk().copied();
        }
        endings
    }

    /// All combinations of them but the empty one: a selector of such a path has one of these, or none is known.
    fn parts(self) -> impl Iterator<Item = Self> {
        (1_u8..1 << self.0.len()).filter_map(move |chosen| {
            let mut part = Self::default();
            for (place, (kept, ending)) in part.0.iter_mut().zip(self.0).enumerate() {
                if chosen >> place & 1 == 1 {
                    *kept = Some(ending?);
                }
            }
            Some(part)
        })
    }
}

fn list_bytes(views: &[u64]) -> usize {
    LIST_BYTES + size_of_val(views)
}

/// A path and those above it, the root first.
fn beginnings(path: &str) -> impl Iterator<Item = &str> {
    let slashes = path.bytes().enumerate().filter_map(|(at, byte)| (byte == b'/').then_some(at));
    let ends = std::iter::once(0).chain(slashes).chain(std::iter::once(path.len()));
    ends.filter_map(|end| path.get(..end))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::apply::fixture::path;
    use crate::command::samples::Choices;

    proptest! {
        /// Whatever is put, removed and remembered before.
        #[test]
        fn the_views_of_a_topic_are_those_whose_selectors_match(
            input in prop::collection::vec(any::<u8>(), 0..600),
        ) {
            let mut choices = Choices::of(&input);
            let (mut selectors, mut views) = (ViewSelectors::default(), BTreeMap::new());
            // Each path has one topic at a time.
            let (mut topics, mut newest) = (BTreeMap::<TopicPath, TopicId>::new(), 0);
            while !choices.have_run_out() {
                let view = 1 + u64::from(choices.below(12));
                match choices.below(8) {
                    0..=2 => {
                        let Ok(selector) = Selector::parse(&choices.selector()) else { continue };
                        selectors.remove(view);
                        selectors.insert(view, &selector);
                        views.insert(view, selector);
                    }
                    3 => {
                        selectors.remove(view);
                        views.remove(&view);
                    }
                    4 => {
                        if let Some(topic) = topics.remove(&choices.path()) {
                            selectors.forget(topic);
                        }
                    }
                    _ => {
                        let (at, is_there) = (choices.path(), !choices.one_in(4));
                        let topic = is_there.then(|| {
                            *topics.entry(at.clone()).or_insert_with(|| {
                                newest += 1;
                                TopicId(newest)
                            })
                        });
                        let matching = views.iter().filter(|(_, selector)| selector.matches(&at));
                        let expected: Vec<u64> = matching.map(|(view, _)| *view).collect();
                        let found = selectors.selecting(&at, topic, 0, usize::MAX, &ViewLimits::LOW);
                        prop_assert_eq!(&found, &expected);
                        let expected = expected.into_iter().filter(|one| *one >= view).take(2);
                        let found = selectors.selecting(&at, topic, view, 2, &ViewLimits::LOW);
                        prop_assert_eq!(found, expected.collect::<Vec<_>>());
                    }
                }
            }
            prop_assert!(selectors.remembered.len() <= topics.len());
            topics.into_values().for_each(|topic| selectors.forget(topic));
            prop_assert!(selectors.lists.is_empty() && selectors.list_bytes == 0);
        }
    }

    const SEGMENTS: [&str; 7] = ["a", "ab", "xab", "b-12", "é12", "12", "1é"];
    const PATTERNS: [&str; 14] = [
        "a",
        "ab",
        "12",
        ".*",
        ".*ab",
        ".*2",
        ".*12",
        "[a-z]+ab",
        "(x|)ab",
        "[ab]-?12",
        "(?i)AB",
        ".*é12",
        "[0-9](é|ĩ)",
        "b.*",
    ];

    /// Up to four segments that are some of these.
    fn segments(among: &'static [&'static str]) -> impl Strategy<Value = String> {
        let segment = prop::sample::select(among.to_vec());
        prop::collection::vec(segment, 1..5).prop_map(|segments: Vec<&str>| segments.join("/"))
    }

    proptest! {
        /// The views that are ruled out without a comparison do not select the topic.
        #[test]
        fn all_views_that_select_a_topic_are_candidates(
            texts in prop::collection::vec(
                (
                    prop::sample::select(vec!["?", "?", "?", "*"]),
                    segments(&PATTERNS),
                    prop::sample::select(vec!["", "/", "//"]),
                ),
                1..20,
            ),
            paths in prop::collection::vec(segments(&SEGMENTS), 1..20),
        ) {
            let texts = texts.iter().map(|(kind, text, end)| format!("{kind}{text}{end}"));
            let texts: Vec<String> = texts.collect();
            let sets = texts.chunks(2).step_by(3);
            let sets = sets.map(|members| format!("#{}", members.join("////")));
            let parsed = texts.iter().cloned().chain(sets).map(|text| text.parse().unwrap());
            let mut views: BTreeMap<u64, Selector> = (1..).zip(parsed).collect();
            let mut selectors = ViewSelectors::default();
            views.iter().for_each(|(view, selector)| selectors.insert(*view, selector));
            while !views.is_empty() {
                for at in &paths {
                    let at = path(at);
                    let matching = views.iter().filter(|(_, selector)| selector.matches(&at));
                    let expected: Vec<u64> = matching.map(|(view, _)| *view).collect();
                    prop_assert_eq!(selectors.compare(&at), expected, "{} of {:?}", at, views);
                }
                // Half of them are removed.
                for view in views.keys().copied().step_by(2).collect::<Vec<_>>() {
                    selectors.remove(view);
                    views.remove(&view);
                }
            }
            prop_assert!(selectors.prefixes.is_empty());
        }
    }

    #[test]
    fn a_topic_is_compared_with_few_of_many_similar_views() {
        for (one, at) in [
            ("?flights/.*/.*NNN/.*", "flights/JFK/EV4950/2013-01-27"),
            ("?flights/.*/[0-9]*NNN", "flights/JFK/4950"),
            ("?customers/.*/cNNN/orders//", "customers/eu/c950/orders/7"),
            ("?.*/NNN/", "eu/950/x"),
        ] {
            let mut selectors = ViewSelectors::default();
            for view in 0..1_000 {
                let text = one.replace("NNN", &format!("{view:03}"));
                selectors.insert(view + 1, &Selector::parse(&text).unwrap());
            }
            let at = path(at);
            assert_eq!(selectors.compare(&at), [951], "{one}");
            assert!((10..=20).contains(&selectors.comparisons(&at)), "{one}");
            assert_eq!(selectors.comparisons(&path("flights/x")), 0, "{one}");
        }
    }

    #[test]
    fn topics_share_their_lists() {
        let mut selectors = ViewSelectors::default();
        let (all, some) = (Selector::everything(), Selector::parse("?a/.*7").unwrap());
        selectors.insert(1, &all);
        selectors.selecting(&path("a/7"), Some(TopicId(7)), 0, 1, &ViewLimits::LOW);
        assert!(selectors.remembered.is_empty(), "one comparison is made again");
        selectors.insert(2, &some);
        for number in 0..100 {
            let at = path(&format!("a/{number}"));
            selectors.selecting(&at, Some(TopicId(number)), 0, usize::MAX, &ViewLimits::LOW);
        }
        assert_eq!((selectors.remembered.len(), selectors.lists.len()), (100, 2));
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut selectors = ViewSelectors::default();
        for view in 1..=10 {
            selectors.insert(view, &Selector::parse(&format!("?a/.*{}.*", view - 1)).unwrap());
        }
        let mut most = 0;
        for number in 0..5_000 {
            let at = path(&format!("a/{number}"));
            let found =
                selectors.selecting(&at, Some(TopicId(number)), 0, usize::MAX, &ViewLimits::LOW);
            assert_eq!(found, selectors.compare(&at));
            let bytes = selectors.remembered.len() * TOPIC_BYTES + selectors.list_bytes;
            assert!(bytes <= ViewLimits::LOW.remembered_bytes);
            most = most.max(selectors.remembered.len());
        }
        assert!((100..5_000).contains(&most), "{most}");
    }
}
