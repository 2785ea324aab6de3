//! Selectors, and the selections that a session makes with them.

mod segment_index;
mod selections;

pub use quorate_model::selector::*;

pub use self::segment_index::SegmentIndex;
pub use self::selections::{ScopeChange, Selection, Selections, SelectionsError};
