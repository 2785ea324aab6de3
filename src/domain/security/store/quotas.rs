//! The quotas in the rules. The state machine enforces them.

use imbl::OrdMap;

use super::SecurityStore;
use crate::limits;
use crate::topic::path::TopicPath;

/// Nested quotas that one refusal names.
const DESCRIBED_MAX: usize = 4;

/// The most that each branch below a path may hold. At least one limit is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// Without it, [`limits::BRANCH_TOPICS_MAX`] applies.
    pub topics: Option<u64>,
    /// The estimated memory of the topics, with their values and events.
    pub bytes: Option<u64>,
}

impl SecurityStore {
    /// The quotas, by the path whose branches they limit.
    #[must_use]
    pub fn quotas(&self) -> &OrdMap<String, Quota> {
        &self.quotas
    }

    /// Names each limited branch around a path with its quota, the outermost first. Empty if there is none.
    #[must_use]
    pub fn describe_quotas(&self, path: &TopicPath) -> String {
        let branches = path.prefixes().zip(path.prefixes().skip(1));
        let described = branches.filter_map(|(parent, branch)| {
            let quota = *self.quotas.get(parent)?;
            let topics = quota.topics.unwrap_or(limits::BRANCH_TOPICS_MAX as u64);
            let size = match quota.bytes {
                Some(_) => format!(" and {}", Quota { topics: None, ..quota }),
                None => String::new(),
            };
            Some(format!("the branch {branch:.256} is limited to {topics} topics{size}"))
        });
        described.take(DESCRIBED_MAX).collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn adopt_quotas(&mut self, other: &Self) {
        self.quotas = other.quotas.clone();
    }
}
