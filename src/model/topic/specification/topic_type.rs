//! What values a topic takes.

use std::fmt;
use std::str::FromStr;

/// The type of a topic's values. The numeric codes are stored and sent over the network, and are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum TopicType {
    /// A UTF-8 string, or null.
    String = 1,
    /// A JSON document, preserved byte for byte. JSON `null` is a value like any other.
    Json = 2,
    /// Arbitrary bytes.
    Binary = 3,
    /// A signed 64-bit integer in 8 little-endian bytes, or null.
    Int64 = 4,
    /// An IEEE 754 number in 8 little-endian bytes, or null.
    Double = 5,
}

impl TopicType {
    /// All topic types, in the order of their numeric codes.
    pub const ALL: [Self; 5] = [Self::String, Self::Json, Self::Binary, Self::Int64, Self::Double];

    /// Returns the stable numeric code of this type.
    #[must_use]
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Returns the type with this numeric code, or `None` if there is no such type.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|candidate| candidate.code() == code)
    }

    /// Returns the type's name: `string`, `json`, `binary`, `int64` or `double`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Json => "json",
            Self::Binary => "binary",
            Self::Int64 => "int64",
            Self::Double => "double",
        }
    }

    /// Returns `true` if a topic of this type can be set to null, which clears its value.
    #[must_use]
    pub fn allows_null(self) -> bool {
        matches!(self, Self::String | Self::Int64 | Self::Double)
    }

    /// Whether its values are numbers.
    #[doc(hidden)]
    pub fn is_number(self) -> bool {
        matches!(self, Self::Int64 | Self::Double)
    }
}

impl fmt::Display for TopicType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

impl FromStr for TopicType {
    type Err = TopicTypeError;

    fn from_str(text: &str) -> Result<Self, TopicTypeError> {
        Self::ALL
            .into_iter()
            .find(|candidate| candidate.name() == text)
            .ok_or_else(|| TopicTypeError { text: text.to_owned() })
    }
}

/// A text that is not a topic type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a topic type; the types are string, json, binary, int64 and double")]
pub struct TopicTypeError {
    /// What was given.
    pub text: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_have_names_and_numbers() {
        for topic_type in TopicType::ALL {
            assert_eq!(topic_type.name().parse(), Ok(topic_type));
            assert_eq!(TopicType::from_code(topic_type.code()), Some(topic_type));
        }
        assert_eq!(TopicType::ALL.map(TopicType::code), [1, 2, 3, 4, 5]);
        assert_eq!(TopicType::from_code(0), None);
        assert!("JSON".parse::<TopicType>().is_err());
    }
}
