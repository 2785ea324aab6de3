//! Selectors, and the selections that a session makes with them.

mod scope;
mod scope_change;
mod segment_index;
mod segment_trie;
mod selections;
mod selections_error;

pub use quorate_model::selector::*;

pub use self::scope::Selection;
pub use self::scope_change::ScopeChange;
pub use self::segment_index::SegmentIndex;
pub use self::segment_trie::{SegmentTrie, TRIE_SEGMENTS, TrieKey};
pub use self::selections::Selections;
pub use self::selections_error::SelectionsError;
