//! A walk over topics in path order, in pages. It keeps no state in memory: each page is given the state to read.

use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};

use super::{Content, GaveWay, HeldState};
use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::record::Topic;

/// Topics that one page visits; short enough not to delay the other tasks of a thread.
pub const PAGE_VISITS: usize = 512;

/// A walk over ranges of paths, and its position.
#[derive(Debug)]
pub struct TopicWalk {
    ranges: VecDeque<PathRange>,
}

impl TopicWalk {
    /// A walk over these ranges, disjoint and in order.
    #[must_use]
    pub fn new(ranges: Vec<PathRange>) -> Self {
        Self { ranges: ranges.into() }
    }

    /// Visits the next page of topics of a held state; ends early when `visit` returns false. True: there may be more.
    ///
    /// # Errors
    /// [`GaveWay`]; nothing was visited.
    pub fn page(
        &mut self,
        state: &HeldState,
        mut visit: impl FnMut(&Topic) -> bool,
    ) -> Result<bool, GaveWay> {
        let mut bytes = 0;
        let counting = |topic: &Topic| {
            bytes += topic.bytes();
            visit(topic)
        };
        let more = match &*state.0.content() {
            Content::Whole(whole) => self.page_of(&whole.view, counting),
            Content::Part(topics) => self.visit(|range| within(topics, range), counting),
            Content::Released => return Err(GaveWay),
        };
        state.add_progress(bytes);
        Ok(more)
    }

    /// The same for any state. The pages of one walk may read different states.
    pub fn page_of(&mut self, view: &Machine, visit: impl FnMut(&Topic) -> bool) -> bool {
        self.visit(|range| view.topics().range(range), visit)
    }

    /// Makes the next page begin with the topic at which `visit` has ended the last one.
    pub fn revisit(&mut self, path: TopicPath) {
        self.ranges
            .push_front(PathRange::new(Bound::Included(path.clone()), Bound::Included(path)));
    }

    fn visit<'a, Topics: Iterator<Item = &'a Topic>>(
        &mut self,
        topics_in: impl Fn(PathRange) -> Topics,
        mut visit: impl FnMut(&Topic) -> bool,
    ) -> bool {
        let mut left = PAGE_VISITS;
        while let Some(range) = self.ranges.front_mut() {
            let mut last: Option<TopicPath> = None;
            for topic in topics_in(range.clone()) {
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

/// The topics of a range, among topics in path order.
fn within(topics: &[Topic], range: PathRange) -> impl Iterator<Item = &Topic> {
    let first = topics.partition_point(|topic| match range.start_bound() {
        Bound::Included(start) => topic.info().path < *start,
        Bound::Excluded(start) => topic.info().path <= *start,
        Bound::Unbounded => false,
    });
    topics.iter().skip(first).take_while(move |topic| range.contains(&topic.info().path))
}
