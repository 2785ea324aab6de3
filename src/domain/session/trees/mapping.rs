//! One branch mapping: which topics sessions see at a branch and below.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::hash::{ItemKind, digest, item};
use crate::limits;
use crate::outcome::Rejection;
use crate::session::filter::{Filtered, SessionFilter, SessionFilterError};
use crate::topic::path::TopicPath;
use crate::work::Work;

/// Estimated memory of a row without its texts and compiled expressions, in bytes.
const ROW_BYTES: usize = 256;
/// The property that depends on the node which serves a session.
const OF_NODE: &str = "$ServerName";

/// Which topics sessions see at a branch and below. The first row whose filter matches a session counts for it; of a
/// session that no row matches, the mapping says nothing.
#[derive(Debug, Clone)]
pub struct BranchMapping {
    branch: TopicPath,
    rows: Vec<MappingRow>,
    /// The properties that its filters name.
    keys: BTreeSet<Arc<str>>,
    /// Estimated memory.
    bytes: usize,
}

/// One row of a branch mapping.
#[derive(Debug, Clone)]
pub struct MappingRow {
    text: String,
    filter: SessionFilter,
    target: TopicPath,
}

/// Why rows are no branch mapping.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MappingError {
    /// More than [`limits::MAPPING_ROWS_MAX`].
    #[error("a branch mapping has at most {} rows", limits::MAPPING_ROWS_MAX)]
    TooManyRows,
    /// More than [`limits::MAPPING_BYTES_MAX`].
    #[error("the rows of a branch mapping have at most {} bytes", limits::MAPPING_BYTES_MAX)]
    TooLong,
    /// Not a session filter.
    #[error("row {row}: {error}")]
    Filter {
        /// Which row, counted from 1.
        row: usize,
        /// What is wrong with it.
        error: SessionFilterError,
    },
    /// A filter that depends on the node of a session.
    #[error(
        "row {row}: a filter cannot name $ServerName here: a session has the same tree on every node"
    )]
    OfNode {
        /// Which row, counted from 1.
        row: usize,
    },
    /// More than [`limits::SELECTOR_COMPILED_BYTES_MAX`].
    #[error("row {row}: the expressions up to here are too large when compiled")]
    Expressions {
        /// Which row, counted from 1.
        row: usize,
    },
    /// More than [`limits::MAPPING_PROPERTIES_MAX`].
    #[error(
        "the filters of a branch mapping name at most {} properties",
        limits::MAPPING_PROPERTIES_MAX
    )]
    TooManyProperties,
}

impl BranchMapping {
    /// The mapping of a branch with these rows: a session filter and a branch of the topic tree each.
    ///
    /// # Errors
    /// [`MappingError`] names the first thing that is wrong.
    pub fn new(branch: TopicPath, rows: &[(String, TopicPath)]) -> Result<Self, MappingError> {
        if rows.len() > limits::MAPPING_ROWS_MAX {
            return Err(MappingError::TooManyRows);
        }
        let texts = rows.iter().map(|(filter, target)| filter.len() + target.as_str().len());
        let texts = branch.as_str().len() + texts.sum::<usize>();
        if texts > limits::MAPPING_BYTES_MAX {
            return Err(MappingError::TooLong);
        }
        let mut parsed = Vec::with_capacity(rows.len());
        let (mut keys, mut compiled) = (BTreeSet::<Arc<str>>::new(), 0);
        for (row, (text, target)) in (1..).zip(rows) {
            let filter =
                SessionFilter::parse(text).map_err(|error| MappingError::Filter { row, error })?;
            compiled += filter.compiled_bytes();
            if compiled > limits::SELECTOR_COMPILED_BYTES_MAX {
                return Err(MappingError::Expressions { row });
            }
            let named = filter.keys();
            if named.contains(OF_NODE) {
                return Err(MappingError::OfNode { row });
            }
            keys.extend(named.into_iter().map(Arc::<str>::from));
            if keys.len() > limits::MAPPING_PROPERTIES_MAX {
                return Err(MappingError::TooManyProperties);
            }
            parsed.push(MappingRow { text: text.clone(), filter, target: target.clone() });
        }
        let bytes = ROW_BYTES * (1 + parsed.len()) + texts + compiled;
        Ok(Self { branch, rows: parsed, keys, bytes })
    }

    /// The branch of the session tree.
    #[must_use]
    pub fn branch(&self) -> &TopicPath {
        &self.branch
    }

    /// Its rows, in order.
    #[must_use]
    pub fn rows(&self) -> &[MappingRow] {
        &self.rows
    }

    /// The branch of the topic tree that a session sees there; none: no row is for it.
    #[must_use]
    pub fn target_for(&self, session: &impl Filtered) -> Option<&TopicPath> {
        let mut work = Work::UNLIMITED;
        self.target_within(session, &mut work).ok()?
    }

    /// As [`Self::target_for`], unless that takes more than `work`.
    pub(crate) fn target_within(
        &self,
        session: &impl Filtered,
        work: &mut Work,
    ) -> Result<Option<&TopicPath>, Rejection> {
        for row in &self.rows {
            if !work.spend(|| row.filter.work(session)) {
                return Err(Rejection::TooExpensive);
            }
            if row.filter.matches(session) {
                return Ok(Some(&row.target));
            }
        }
        Ok(None)
    }

    /// The properties that its filters name.
    pub(super) fn keys(&self) -> &BTreeSet<Arc<str>> {
        &self.keys
    }

    /// Estimated memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let texts = |row: &MappingRow| (row.text.clone(), row.target.clone());
        self.branch == other.branch
            && self.rows.len() == other.rows.len()
            && self.rows.iter().map(texts).eq(other.rows.iter().map(texts))
    }

    /// Its item of the state hash.
    pub(super) fn item(&self) -> u64 {
        let text = |text: &str| digest(text.as_bytes());
        self.rows.iter().fold(text(self.branch.as_str()), |before, row| {
            let words = [before, text(&row.text), text(row.target.as_str())];
            item(ItemKind::BranchMapping, words)
        })
    }
}

impl MappingRow {
    /// The text of its session filter.
    #[must_use]
    pub fn filter(&self) -> &str {
        &self.text
    }

    /// The branch of the topic tree.
    #[must_use]
    pub fn target(&self) -> &TopicPath {
        &self.target
    }
}
