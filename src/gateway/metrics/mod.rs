//! The metrics of all members for one client, and the collectors whose figures are among them.

pub(crate) mod definitions;
mod figures;
mod lags;
pub(crate) mod members;

pub use figures::NodeFigures;
