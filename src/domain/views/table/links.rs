//! Which reference topics follow the values of a source.

use std::sync::Arc;

use imbl::OrdMap;

use super::{Claim, ViewTable};
use crate::id::TopicId;
use crate::topic::tree::TopicTree;

/// Estimated memory of a source without its links, in bytes.
const SOURCE_BYTES: usize = 96;
/// Links take at most this fraction of the limit on what selectors remember, so that dropping all of them is quick.
const SHARE_DIVISOR: usize = 16;

/// The links of sources that were updated since the views or their rights last changed.
///
/// A link saves the searches by path, and is no part of the replicated state: an update has the same effects and counts the
/// same work without it. It holds as long as both of its topics exist, because identifiers are not reused, and a reference topic
/// is removed whenever its path passes to another claim.
#[derive(Debug, Clone, Default)]
pub(super) struct Links {
    of_sources: OrdMap<TopicId, Arc<[Link]>>,
    /// Estimated memory.
    bytes: usize,
}

/// A view that selects a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::views) struct Link {
    pub(in crate::views) view: u64,
    /// The only reference topic, if its path does not depend on the value, and it gets each value at once.
    pub(in crate::views) reference: Option<TopicId>,
}

impl ViewTable {
    /// All views that select a source, in the order of precedence, if they are remembered.
    pub(in crate::views) fn links_of(&self, source: TopicId) -> Option<Arc<[Link]>> {
        self.links.of_sources.get(&source).cloned()
    }

    /// Remembers the links of a source, if one of them has a reference topic.
    pub(in crate::views) fn link(&mut self, source: TopicId, links: &[Link]) {
        let (bytes, bytes_max) = (bytes_of(links), self.limits.remembered_bytes / SHARE_DIVISOR);
        if let Some(former) = self.links.of_sources.remove(&source) {
            self.links.bytes -= bytes_of(&former);
        }
        if bytes > bytes_max || links.iter().all(|link| link.reference.is_none()) {
            return;
        }
        if self.links.bytes + bytes > bytes_max {
            self.links = Links::default();
        }
        self.links.bytes += bytes;
        self.links.of_sources.insert(source, links.into());
    }

    /// Checks that the links between existing topics agree with the selectors and the claims.
    pub(super) fn check_links(&self, topics: &TopicTree) -> Result<(), &'static str> {
        for (source, links) in &self.links.of_sources {
            let Some(source) = topics.get(*source).map(|topic| topic.info()) else { continue };
            if !links.iter().map(|link| link.view).eq(self.selectors.compare(&source.path)) {
                return Err("the links of a source are not those of its views");
            }
            for link in links.iter() {
                let Some(reference) = link.reference.and_then(|id| topics.get(id)) else {
                    continue;
                };
                let depth = source.derivation + 1;
                let claim = Claim { depth, view: link.view, source: source.path.clone() };
                if self.holder(&reference.info().path) != Some(&claim) {
                    return Err("a link leads to the reference topic of another claim");
                }
            }
        }
        let bytes: usize = self.links.of_sources.values().map(|links| bytes_of(links)).sum();
        match bytes == self.links.bytes && bytes <= self.limits.remembered_bytes / SHARE_DIVISOR {
            true => Ok(()),
            false => Err("the links are miscounted"),
        }
    }
}

fn bytes_of(links: &[Link]) -> usize {
    SOURCE_BYTES + size_of_val(links)
}
