//! Reads a continuous backup: the state at a point, the removals in it, and a check of everything.
//!
//! Nothing here writes to the store. One state and one object with entries are in memory at a time.

mod error;
mod point;
mod removals;
mod replay;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use error::ReadError;
pub(crate) use point::{Point, choose};
pub(crate) use removals::{Removal, Removals};
pub(crate) use replay::Reader;
pub(crate) use verify::Verified;
