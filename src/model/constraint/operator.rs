//! The comparison operator, which clients, messages and the state machine share.

#[cfg(feature = "machine")]
use std::cmp::Ordering;

use minicbor::{Decode, Encode};

/// The comparison operator of an update constraint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
#[cbor(index_only)]
pub enum Operator {
    /// The values have the same bytes. For a part of a JSON value, they have the same tokens.
    #[n(1)]
    Is,
    /// The values are equal when compared leniently, by value instead of byte for byte.
    #[n(2)]
    Equal,
    /// The values differ when compared leniently: there is a value, and [`Self::Equal`] is not satisfied.
    #[n(3)]
    NotEqual,
    /// The value is numerically greater than the operand.
    #[n(4)]
    Greater,
    /// The value is numerically greater than or equal to the operand.
    #[n(5)]
    GreaterOrEqual,
    /// The value is numerically less than the operand.
    #[n(6)]
    Less,
    /// The value is numerically less than or equal to the operand.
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
