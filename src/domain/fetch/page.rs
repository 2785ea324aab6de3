//! One page of a fetch: which topics of a walk are results, and where the next page starts.

use std::sync::Arc;

use bytes::Bytes;

use super::{Count, DeepBranches, FetchRequest};
use crate::topic::info::TopicInfo;
use crate::topic::path::{self, TopicPath};
use crate::topic::path_range::PathRange;

/// Bytes that each result adds to a page in addition to its texts and its value.
const RESULT_BYTES: usize = 32;

impl FetchRequest {
    /// One page of results. `walk` gives the topics of a range in path order; it is called again
    /// for a smaller range when a branch has given all that it may.
    pub fn evaluate<'a, I>(&self, walk: impl Fn(PathRange) -> I) -> FetchPage
    where
        I: DoubleEndedIterator<Item = Candidate<'a>>,
    {
        let backward = matches!(self.count, Count::Last(_));
        let mut ranges = self.ranges();
        if backward {
            ranges.reverse();
        }
        let mut page = Page::new(self);
        for mut range in ranges {
            loop {
                let mut topics = walk(range.clone());
                let advance = loop {
                    let next = if backward { topics.next_back() } else { topics.next() };
                    match next {
                        None => break Advance::EndOfRange,
                        Some(candidate) => match page.visit(candidate) {
                            Advance::Next => {}
                            other => break other,
                        },
                    }
                };
                match advance {
                    Advance::BranchIsFull(root) => {
                        range = if backward {
                            range.before_branch(&root)
                        } else {
                            range.after_branch(&root)
                        };
                    }
                    Advance::PageIsFull => return page.finished(true, backward),
                    Advance::Next | Advance::EndOfRange => break,
                }
            }
        }
        page.finished(false, backward)
    }
}

/// A topic that may be a result.
#[derive(Debug, Clone)]
pub struct Candidate<'a> {
    /// What never changes of it.
    pub info: &'a Arc<TopicInfo>,
    /// The path at which the reader sees it; none: its own.
    pub seen_at: Option<TopicPath>,
    /// Its value; none when it has none.
    pub value: Option<&'a Bytes>,
    /// Bytes of what is sent with the value.
    pub headers_bytes: usize,
}

impl Candidate<'_> {
    fn path(&self) -> &TopicPath {
        self.seen_at.as_ref().unwrap_or(&self.info.path)
    }
}

/// One result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The topic, with the path at which the reader sees it.
    pub info: Arc<TopicInfo>,
    /// Its value, where values are asked for and it has one.
    pub value: Option<Bytes>,
    /// The size of its value in bytes, where sizes are asked for; zero when it has none.
    pub value_bytes: Option<usize>,
}

/// One page of results.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FetchPage {
    /// In path order.
    pub topics: Vec<Fetched>,
    /// There is more, or may be: the page was cut by the number or the size of results, or by the
    /// number of topics visited.
    pub has_more: bool,
    /// The last path that was dealt with; the next page starts after it, or before it for
    /// [`FetchRequest::last`]. None when nothing was, or there is no more.
    pub resume: Option<TopicPath>,
    /// How many topics were visited.
    pub visits: usize,
}

/// What to do after a candidate.
enum Advance {
    Next,
    /// The branch of this root gives no more.
    BranchIsFull(TopicPath),
    PageIsFull,
    EndOfRange,
}

/// A page while it is filled.
struct Page<'r, 'a> {
    request: &'r FetchRequest,
    results: FetchPage,
    bytes: usize,
    /// The last deep branch visited, and how many results it gave.
    branch: Option<(String, usize)>,
    done: Option<Candidate<'a>>,
}

impl<'r, 'a> Page<'r, 'a> {
    fn new(request: &'r FetchRequest) -> Self {
        Self { request, results: FetchPage::default(), bytes: 0, branch: None, done: None }
    }

    fn visit(&mut self, candidate: Candidate<'a>) -> Advance {
        if self.results.visits == self.request.visits_max {
            return Advance::PageIsFull;
        }
        self.results.visits += 1;
        if let Some(DeepBranches { depth, results }) = self.request.deep_branches {
            let path = candidate.path().as_str();
            // Of a depth of zero, the one branch is the whole tree.
            let root = if depth == 0 { Some("") } else { path::first_segments(path, depth) };
            if let Some(root) = root {
                let given = match &self.branch {
                    Some((met, given)) if met == root => *given,
                    _ => {
                        self.branch = Some((root.to_owned(), 0));
                        0
                    }
                };
                if given >= results {
                    let root = candidate.path().ancestor(depth);
                    self.done = Some(candidate);
                    return root.map_or(Advance::EndOfRange, Advance::BranchIsFull);
                }
            } else {
                self.branch = None;
            }
        }
        if self.accepts(&candidate)
            && let Advance::PageIsFull = self.take(&candidate)
        {
            return Advance::PageIsFull;
        }
        self.done = Some(candidate);
        Advance::Next
    }

    fn accepts(&self, candidate: &Candidate<'_>) -> bool {
        let request = self.request;
        let topic_type = candidate.info.specification.topic_type();
        request.values.is_none_or(|read_as| read_as.reads(topic_type))
            && request.topic_types.as_ref().is_none_or(|types| types.contains(&topic_type))
            && request.selector.matches(candidate.path())
            && request.may_read(candidate.path())
    }

    fn take(&mut self, candidate: &Candidate<'a>) -> Advance {
        let request = self.request;
        let results = match request.count {
            Count::All => usize::MAX,
            Count::First(results) | Count::Last(results) => results,
        };
        let value = candidate.value.filter(|_| request.values.is_some());
        let mut bytes = RESULT_BYTES + candidate.path().as_str().len();
        bytes += value.map_or(0, |value| value.len() + candidate.headers_bytes);
        if request.properties {
            let properties = candidate.info.specification.properties();
            bytes += properties.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        }
        let taken = &mut self.results.topics;
        let too_large = !taken.is_empty() && self.bytes + bytes > request.result_bytes_max;
        if taken.len() >= results || too_large {
            return Advance::PageIsFull;
        }
        self.bytes += bytes;
        let value_bytes = request.sizes.then(|| candidate.value.map_or(0, Bytes::len));
        let value = value.cloned();
        let info = match &candidate.seen_at {
            None => Arc::clone(candidate.info),
            Some(path) => {
                Arc::new(TopicInfo { path: path.clone(), ..TopicInfo::clone(candidate.info) })
            }
        };
        taken.push(Fetched { info, value, value_bytes });
        if let Some((_, given)) = &mut self.branch {
            *given += 1;
        }
        Advance::Next
    }

    fn finished(mut self, has_more: bool, backward: bool) -> FetchPage {
        if backward {
            self.results.topics.reverse();
        }
        self.results.has_more = has_more;
        let done = self.done.filter(|_| has_more);
        self.results.resume = done.map(|candidate| candidate.path().clone());
        self.results
    }
}
