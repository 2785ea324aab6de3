//! Selectors, and the selections that a session makes with them.

mod selections;

pub use quorate_model::selector::*;

pub use self::selections::{ScopeChange, Selection, Selections, SelectionsError};
