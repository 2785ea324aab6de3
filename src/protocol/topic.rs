//! Topics as messages name them: specifications, typed values, update constraints.
//!
//! Texts are checked by the node, not here: an illegal path or property is a refused request, not a
//! protocol violation.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use minicbor::{Decode, Encode};

use super::DecodeError;
use super::codec::cbor;
use super::codec::cbor::{blob, blob_option};
use super::codec::fixed::{FixedReader, put_text};
pub use quorate_model::constraint::Operator;
use quorate_model::id::Index;
use quorate_model::limits;
use quorate_model::topic::specification::TopicType;

/// Limit of properties of a specification in a message.
pub const SPECIFICATION_PROPERTIES_MAX: usize = 32;

/// A topic's type and properties in a message. The type is a number, so that a client can receive types
/// that are newer than itself.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct WireSpecification {
    /// A [`TopicType`]'s number.
    #[n(0)]
    #[cfg_attr(
        feature = "server",
        serde(rename = "type", deserialize_with = "crate::json::fields::topic_type")
    )]
    pub topic_type: u8,
    /// Properties by name, at most [`SPECIFICATION_PROPERTIES_MAX`].
    #[cbor(n(1), default, decode_with = "cbor::texts::<_, SPECIFICATION_PROPERTIES_MAX>")]
    #[cfg_attr(feature = "server", serde(default))]
    pub properties: BTreeMap<String, String>,
}

/// Asks a write to add its topic if that is missing, with the type of the value. An existing topic keeps its type and its
/// properties.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct WireAddition {
    /// The properties of a new topic by name, at most [`SPECIFICATION_PROPERTIES_MAX`].
    #[cbor(n(0), default, decode_with = "cbor::texts::<_, SPECIFICATION_PROPERTIES_MAX>")]
    #[cfg_attr(feature = "server", serde(default))]
    pub properties: BTreeMap<String, String>,
}

/// A value and its type.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct WireValue {
    /// The numeric code of a [`TopicType`].
    #[n(0)]
    pub value_type: u8,
    /// The bytes, or `None` for the null value of `string`, `int64` and `double`.
    #[cbor(n(1), with = "blob_option", has_nil)]
    pub bytes: Option<Bytes>,
}

/// One node of an update constraint, the condition of a compare-and-set. A constraint is a list in prefix notation, in
/// which `And` and `Or` are followed by `count` complete constraints. An empty list is always satisfied.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum ConstraintNode {
    /// This constraint is always satisfied.
    #[n(0)]
    Unconstrained,
    /// There is no topic at the path.
    #[n(1)]
    NoTopic,
    /// The topic exists and has no value.
    #[n(2)]
    NoValue,
    /// The topic has a value, and the comparison is true.
    #[n(3)]
    #[cbor(map)]
    Value {
        /// The comparison operator.
        #[n(0)]
        operator: Operator,
        /// The value to compare with.
        #[n(1)]
        value: WireValue,
    },
    /// The topic is a JSON topic with a value, and every condition is true.
    #[n(4)]
    #[cbor(map)]
    Json {
        /// The conditions, at most [`limits::CONSTRAINT_NODES_MAX`].
        #[cbor(n(0), decode_with = "cbor::list::<_, _, { limits::CONSTRAINT_NODES_MAX }>")]
        conditions: Vec<JsonCondition>,
    },
    /// All of the next `count` constraints are satisfied.
    #[n(5)]
    #[cbor(map)]
    And {
        /// The number of operands, each a complete constraint.
        #[n(0)]
        count: u8,
    },
    /// At least one of the next `count` constraints is satisfied.
    #[n(6)]
    #[cbor(map)]
    Or {
        /// The number of operands, each a complete constraint.
        #[n(0)]
        count: u8,
    },
    /// A lock has been held without interruption since the command at index `sequence` granted it.
    #[n(7)]
    #[cbor(map)]
    Locked {
        /// The lock's name.
        #[n(0)]
        name: String,
        /// The index of the command that granted the lock to its holder.
        #[n(1)]
        sequence: Index,
    },
    /// The topic's latest value was set by the command at index `version`.
    #[n(8)]
    #[cbor(map)]
    Version {
        /// The index of that command, as a fetch returns it.
        #[n(0)]
        version: Index,
    },
}

impl ConstraintNode {
    /// Requires that the topic has this value. White space between the tokens of a JSON value is ignored.
    #[must_use]
    pub fn has_value(value: WireValue) -> Self {
        match value.bytes {
            None => Self::NoValue,
            Some(text) if value.value_type == TopicType::Json.code() => {
                let (pointer, operator) = (String::new(), Some(Operator::Is));
                Self::Json { conditions: vec![JsonCondition { pointer, operator, value: text }] }
            }
            Some(_) => Self::Value { operator: Operator::Is, value },
        }
    }
}

/// One condition on a part of a JSON value.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct JsonCondition {
    /// A JSON pointer (RFC 6901).
    #[n(0)]
    pub pointer: String,
    /// The comparison operator. `None` requires that nothing exists at the pointer.
    #[n(1)]
    pub operator: Option<Operator>,
    /// The value to compare with, as JSON. It is empty if there is no operator.
    #[cbor(n(2), with = "blob", default)]
    #[cfg_attr(feature = "server", serde(default, with = "crate::json::values::inline"))]
    pub value: Bytes,
}

/// Fixed layout: `type u8 · count u16 · { key, value }*`, texts behind 16-bit lengths.
pub(super) fn put_specification(buffer: &mut BytesMut, specification: &WireSpecification) {
    buffer.put_u8(specification.topic_type);
    buffer.put_u16_le(specification.properties.len() as u16);
    for (key, value) in &specification.properties {
        put_text(buffer, key);
        put_text(buffer, value);
    }
}

/// Reads what [`put_specification`] wrote.
pub(super) fn take_specification(
    reader: &mut FixedReader,
) -> Result<WireSpecification, DecodeError> {
    let topic_type = reader.u8()?;
    let count = usize::from(reader.u16()?);
    if count > SPECIFICATION_PROPERTIES_MAX {
        return Err(DecodeError::Field { field: "properties" });
    }
    let mut properties = BTreeMap::new();
    for _ in 0..count {
        properties.insert(reader.text("property key")?, reader.text("property value")?);
    }
    Ok(WireSpecification { topic_type, properties })
}
