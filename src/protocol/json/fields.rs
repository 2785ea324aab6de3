//! How single fields are written: secrets and topic types.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use quorate_model::encoding::json::NumberOrText;
pub(crate) use quorate_model::encoding::json::digits;

/// Names of the topic types, by their numbers from 1 on.
const TYPE_NAMES: [&str; 5] = ["string", "json", "binary", "int64", "double"];

/// The secret of a session as hexadecimal digits.
pub(crate) mod secret {
    use super::{Deserialize, Deserializer, Serializer};
    use crate::handshake::SECRET_BYTES;

    pub(crate) fn serialize<S: Serializer>(
        secret: &[u8; SECRET_BYTES],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(secret))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<[u8; SECRET_BYTES], D::Error> {
        let text = String::deserialize(deserializer)?;
        let illegal = |_| serde::de::Error::custom("a secret must have 64 hexadecimal digits");
        let mut secret = [0; SECRET_BYTES];
        hex::decode_to_slice(text, &mut secret).map_err(illegal)?;
        Ok(secret)
    }
}

/// A type of topics: its name, or its number if this version does not know it.
#[derive(Debug, Clone, Copy)]
pub(super) struct TypeName(pub(super) u8);

impl TypeName {
    /// The name, if there is one.
    pub(super) fn known(self) -> Option<&'static str> {
        match self.0 {
            super::values::JSON_TEXT => Some("json_text"),
            super::values::RAW_BINARY => Some("binary"),
            number => usize::from(number).checked_sub(1).and_then(|at| TYPE_NAMES.get(at)).copied(),
        }
    }
}

impl Serialize for TypeName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.known() {
            Some(name) => serializer.serialize_str(name),
            None => serializer.serialize_u8(self.0),
        }
    }
}

impl<'de> Deserialize<'de> for TypeName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = match NumberOrText::deserialize(deserializer)? {
            NumberOrText::Number(number) => {
                return u8::try_from(number).map(Self).map_err(D::Error::custom);
            }
            NumberOrText::Text(text) => text,
        };
        let found = (1..).zip(TYPE_NAMES).find(|(_, name)| *name == text);
        found.map(|(number, _)| Self(number)).ok_or_else(|| {
            let names = TYPE_NAMES.join(", ");
            D::Error::custom(format_args!("there is no topic type {text:?}, only {names}"))
        })
    }
}

/// Reads a type by its name.
pub(crate) fn topic_type<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    TypeName::deserialize(deserializer).map(|name| name.0)
}

/// Reads a type by its name, or none.
pub(crate) fn optional_topic_type<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u8>, D::Error> {
    Ok(Option::<TypeName>::deserialize(deserializer)?.map(|name| name.0))
}

/// Reads types by their names.
pub(crate) fn topic_types<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let names = Vec::<TypeName>::deserialize(deserializer)?;
    Ok(names.into_iter().map(|name| name.0).collect())
}

/// Whether a field has the value that it has when it is left out.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
