//! The immutable part of a topic.

use std::sync::Arc;

use super::path::TopicPath;
use super::specification::Specification;
use crate::id::{Index, TopicId};

/// What never changes while a topic lives; shared by the machine, its events and its readers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// Cluster-wide, from addition to removal.
    pub id: TopicId,
    /// Its path.
    pub path: TopicPath,
    /// Its type and properties; shared by all topics that have the same.
    pub specification: Arc<Specification>,
    /// The command that added it.
    pub added: Index,
    /// How many topic views are between it and a topic that clients write: zero for the latter, which is no reference
    /// topic.
    pub derivation: u8,
    /// An end user has named its owner, who therefore needs `MODIFY_TOPIC` at the path.
    pub owner_needs_permission: bool,
}

impl TopicInfo {
    /// Whether a topic view has made it: clients cannot change it.
    #[must_use]
    pub fn is_reference(&self) -> bool {
        self.derivation > 0
    }

    /// Estimated memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let texts = self.path.as_str().len() + self.specification.property_bytes();
        size_of::<Self>() + size_of::<Specification>() + texts
    }
}
