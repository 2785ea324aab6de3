//! Branch mappings, which say at which paths sessions see topics.

use minicbor::{Decode, Encode};

use crate::codec::cbor;
use quorate_model::limits;

/// Limit of mappings in one answer.
pub const MAPPINGS_LISTED_MAX: usize = limits::BRANCH_MAPPINGS_MAX;

/// A row of a branch mapping.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cbor(map)]
pub struct MappingRow {
    /// The session filter that selects the sessions to which the row applies.
    #[n(0)]
    pub filter: String,
    /// The branch of the topic tree that the matching sessions see.
    #[n(1)]
    pub target: String,
}

/// A branch mapping in a list.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ListedMapping {
    /// The branch of the session tree.
    #[n(0)]
    pub branch: String,
    /// The rows of the mapping. The first row that matches a session applies.
    #[cbor(n(1), default, decode_with = "cbor::list::<_, _, { limits::MAPPING_ROWS_MAX }>")]
    pub rows: Vec<MappingRow>,
}
