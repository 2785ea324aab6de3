//! Typed values, and their conversion to and from the bytes on the wire.

pub(crate) mod arguments;
#[cfg(feature = "json")]
pub(crate) mod json;

use bytes::Bytes;

use quorate_model::topic::specification::TopicType;
use quorate_protocol::topic::WireValue;

/// The value of a topic or a request. The node checks each update against the topic's type.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'a> {
    /// A UTF-8 string.
    String(&'a str),
    /// A JSON document, preserved byte for byte.
    Json(&'a [u8]),
    /// Arbitrary bytes.
    Binary(&'a [u8]),
    /// A signed 64-bit integer.
    Int64(i64),
    /// An IEEE 754 double-precision number.
    Double(f64),
    /// The null value of the given topic type, which must be `string`, `int64` or `double`.
    Null(TopicType),
}

impl<'a> Value<'a> {
    /// Interprets a topic's bytes as a value of `value_type`. Pass `None` as `bytes` for the null value. Returns `None`
    /// if the bytes are not a valid value of the type.
    #[must_use]
    pub fn of_type(value_type: TopicType, bytes: Option<&'a [u8]>) -> Option<Self> {
        let Some(bytes) = bytes else {
            return value_type.allows_null().then_some(Self::Null(value_type));
        };
        Some(match value_type {
            TopicType::String => Self::String(std::str::from_utf8(bytes).ok()?),
            TopicType::Json => Self::Json(bytes),
            TopicType::Binary => Self::Binary(bytes),
            TopicType::Int64 => Self::Int64(i64::from_le_bytes(bytes.try_into().ok()?)),
            TopicType::Double => Self::Double(f64::from_le_bytes(bytes.try_into().ok()?)),
        })
    }
}

impl Value<'_> {
    /// Returns the topic type of this value.
    #[must_use]
    pub fn value_type(&self) -> TopicType {
        match self {
            Self::String(_) => TopicType::String,
            Self::Json(_) => TopicType::Json,
            Self::Binary(_) => TopicType::Binary,
            Self::Int64(_) => TopicType::Int64,
            Self::Double(_) => TopicType::Double,
            Self::Null(value_type) => *value_type,
        }
    }

    /// Passes the encoded bytes to `with`; `None` is the null value.
    pub(crate) fn with_bytes<R>(&self, with: impl FnOnce(Option<&[u8]>) -> R) -> R {
        match self {
            Self::String(text) => with(Some(text.as_bytes())),
            Self::Json(bytes) | Self::Binary(bytes) => with(Some(bytes)),
            Self::Int64(number) => with(Some(&number.to_le_bytes())),
            Self::Double(number) => with(Some(&number.to_le_bytes())),
            Self::Null(_) => with(None),
        }
    }

    /// Its length in bytes.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::String(text) => text.len(),
            Self::Json(bytes) | Self::Binary(bytes) => bytes.len(),
            Self::Int64(_) | Self::Double(_) => 8,
            Self::Null(_) => 0,
        }
    }

    pub(crate) fn to_wire(self) -> WireValue {
        let bytes = self.with_bytes(|bytes| bytes.map(Bytes::copy_from_slice));
        WireValue { value_type: self.value_type() as u8, bytes }
    }
}
