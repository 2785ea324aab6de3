//! The part of update constraints that clients name.

mod operator;

pub use self::operator::Operator;
