//! The comparison operator, which clients, messages and the state machine share.

use minicbor::{Decode, Encode};

/// Comparison operator of an update constraint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
#[cbor(index_only)]
pub enum Operator {
    /// The same bytes; of a part of a JSON value the same tokens.
    #[n(1)]
    Is,
    /// Equal, leniently.
    #[n(2)]
    Equal,
    /// Not equal, leniently: there is a value, and [`Self::Equal`] does not hold.
    #[n(3)]
    NotEqual,
    /// Greater, as numbers.
    #[n(4)]
    Greater,
    /// Greater or equal, as numbers.
    #[n(5)]
    GreaterOrEqual,
    /// Less, as numbers.
    #[n(6)]
    Less,
    /// Less or equal, as numbers.
    #[n(7)]
    LessOrEqual,
}
