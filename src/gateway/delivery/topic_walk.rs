//! A walk over the topics of an immutable state, in pages.

use std::collections::VecDeque;
use std::ops::Bound;

use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::record::Topic;
use quorate_runtime::telemetry::metrics;

/// Topics that one page visits; short enough not to delay the other tasks of a thread.
pub const PAGE_VISITS: usize = 512;

/// Counts a state that is kept for a client while it lives.
#[derive(Debug)]
pub struct HeldState(());

impl HeldState {
    #[expect(clippy::new_without_default, reason = "it changes a metric")]
    pub fn new() -> Self {
        metrics::state_held(true);
        Self(())
    }
}

impl Drop for HeldState {
    fn drop(&mut self) {
        metrics::state_held(false);
    }
}

/// A walk over ranges of paths, and its position.
#[derive(Debug)]
pub struct TopicWalk {
    view: Machine,
    ranges: VecDeque<PathRange>,
}

impl TopicWalk {
    /// A walk over these ranges, disjoint and in order, of the state `view`.
    #[must_use]
    pub fn new(view: Machine, ranges: Vec<PathRange>) -> Self {
        Self { view, ranges: ranges.into() }
    }

    /// The state that is walked.
    #[must_use]
    pub fn view(&self) -> &Machine {
        &self.view
    }

    /// Visits the next page of topics; ends early when `visit` returns false. True: there
    /// may be more.
    pub fn page(&mut self, mut visit: impl FnMut(&Topic) -> bool) -> bool {
        let mut left = PAGE_VISITS;
        while let Some(range) = self.ranges.front_mut() {
            let mut last: Option<TopicPath> = None;
            for topic in self.view.topics().range(range.clone()) {
                left -= 1;
                if !visit(topic) || left == 0 {
                    last = Some(topic.info().path.clone());
                    break;
                }
            }
            let Some(last) = last else {
                self.ranges.pop_front();
                continue;
            };
            let rest = PathRange::new(Bound::Excluded(last), Bound::Unbounded);
            *range = range.intersection(&rest);
            return true;
        }
        false
    }
}
