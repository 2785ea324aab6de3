//! The comparison operator, which clients, messages and the state machine share.

#[cfg(feature = "machine")]
use std::cmp::Ordering;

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

#[cfg(feature = "machine")]
impl Operator {
    /// Operators that compare leniently, with their signs in texts.
    #[doc(hidden)]
    pub const LENIENT: [(Self, &str); 6] = [
        (Self::NotEqual, "!="),
        (Self::GreaterOrEqual, ">="),
        (Self::LessOrEqual, "<="),
        (Self::Equal, "="),
        (Self::Greater, ">"),
        (Self::Less, "<"),
    ];

    /// Its sign in texts.
    #[doc(hidden)]
    pub fn sign(self) -> &'static str {
        Self::LENIENT.iter().find(|(operator, _)| *operator == self).map_or("is", |(_, sign)| sign)
    }

    /// Its number in the log. Never reused.
    #[doc(hidden)]
    pub fn code(self) -> u8 {
        match self {
            Self::Is => 1,
            Self::Equal => 2,
            Self::NotEqual => 3,
            Self::Greater => 4,
            Self::GreaterOrEqual => 5,
            Self::Less => 6,
            Self::LessOrEqual => 7,
        }
    }

    /// The operator with this number in the log.
    #[doc(hidden)]
    pub fn from_code(code: u8) -> Option<Self> {
        std::iter::once(Self::Is)
            .chain(Self::LENIENT.map(|(operator, _)| operator))
            .find(|operator| operator.code() == code)
    }

    /// An ordering that it accepts.
    #[doc(hidden)]
    pub fn accepts(self, ordering: Ordering) -> bool {
        match self {
            Self::Is | Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Greater => ordering.is_gt(),
            Self::GreaterOrEqual => ordering.is_ge(),
            Self::Less => ordering.is_lt(),
            Self::LessOrEqual => ordering.is_le(),
        }
    }

    /// Whether it compares by order, which only numbers have.
    #[doc(hidden)]
    pub fn orders(self) -> bool {
        !matches!(self, Self::Is | Self::Equal | Self::NotEqual)
    }
}
