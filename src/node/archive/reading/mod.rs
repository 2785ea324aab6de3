//! Reads a continuous backup: the state at a point, the removals in it, and a check of everything.
//!
//! Nothing here writes to the store. One state is in memory at a time, beside the objects that are fetched ahead.

mod error;
mod point;
mod removals;
mod replay;
mod succession;
#[cfg(test)]
mod tests;
mod verify;
mod withdrawals;

pub(crate) use error::ReadError;
pub(crate) use point::Point;
pub(crate) use removals::{Removal, Removals};
pub(crate) use replay::Reader;
pub(crate) use succession::choose;
pub(crate) use verify::Verified;
