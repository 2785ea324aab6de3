//! A transaction as people write it, for `POST /v1/transactions` and `quorate topics transact`.
//!
//! ```text
//! {"steps":[{"set":"stock/lamps","value":11,"ifVersion":"78.3"},{"remove":"carts/ann"}]}
//! ```
//!
//! Every field that would have no effect is refused, because an ignored condition would allow a wrong change.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::cause_of;
use crate::ErrorCode;
use crate::topic::{ConstraintNode, WireSpecification, WireValue};
use crate::transaction::{WireAction, WireStep};
use quorate_model::id::{Index, Position};
use quorate_model::limits::{TRANSACTION_STEPS_MAX, VALUE_BYTES_MAX};
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::specification::TopicType;

/// Limit of characters of an error text, which may repeat a part of the document.
const REASON_LETTERS_MAX: usize = 512;
const EXAMPLE: &str = r#"{"steps":[{"set":"a/b","value":1}]}"#;

/// A transaction whose values have not been given the types of their topics yet.
#[derive(Debug)]
pub struct TransactionDocument<'a> {
    steps: Vec<(TopicPath, Fields<'a>)>,
}

/// Why a text is not a transaction.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{reason}", step.map(|step| format!("step {step}: ")).unwrap_or_default())]
pub struct DocumentError {
    /// The code under which a node refuses the text.
    pub code: ErrorCode,
    /// The invalid step, counted from 1.
    pub step: Option<u16>,
    reason: String,
}

impl<'a> TransactionDocument<'a> {
    /// The limit of a document's size. It leaves room for the largest command in base64, with indentation.
    pub const BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

    /// Parses a document.
    ///
    /// # Errors
    /// Returns a [`DocumentError`] for invalid JSON, an invalid path, or a missing, unknown or misplaced field.
    pub fn parse(text: &'a str) -> Result<Self, DocumentError> {
        // Serde would also accept an array with the fields in order.
        if !text.trim_start().starts_with('{') {
            return Err(invalid(format!("expected a JSON object such as {EXAMPLE}")));
        }
        let Outline { steps } = serde_json::from_str(text).map_err(invalid)?;
        if steps.is_empty() {
            return Err(invalid(format!("expected at least one step, as in {EXAMPLE}")));
        }
        let parse = |(step, number)| Fields::parse(step).map_err(|error| error.in_step(number));
        Ok(Self { steps: steps.into_iter().zip(1..).map(parse).collect::<Result<_, _>>()? })
    }

    /// Returns the paths of the steps that have a value but no `type`.
    pub fn untyped_paths(&self) -> impl Iterator<Item = &TopicPath> {
        self.steps.iter().filter(|(_, fields)| fields.is_untyped()).map(|(path, _)| path)
    }

    /// Returns the steps of the command. `type_at` gives the type of an existing topic. The default type is `json`.
    ///
    /// # Errors
    /// Returns a [`DocumentError`] if a type or version is invalid, or a value does not match its type.
    pub fn into_steps(
        self,
        type_at: impl Fn(&TopicPath) -> Option<TopicType>,
    ) -> Result<Vec<WireStep>, DocumentError> {
        let steps = self.steps.into_iter().zip(1..).map(|((path, fields), number)| {
            let existing = if fields.is_untyped() { type_at(&path) } else { None };
            fields.into_step(&path, existing).map_err(|error| error.in_step(number))
        });
        steps.collect()
    }
}

impl DocumentError {
    fn new(code: ErrorCode, reason: impl ToString) -> Self {
        let reason = reason.to_string().chars().take(REASON_LETTERS_MAX).collect();
        Self { code, step: None, reason }
    }

    fn in_step(self, step: u16) -> Self {
        Self { step: Some(step), ..self }
    }
}

fn invalid(reason: impl ToString) -> DocumentError {
    DocumentError::new(ErrorCode::InvalidTransaction, reason)
}

/// The steps are parsed separately, so that an error can name its step.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Outline<'a> {
    #[serde(borrow, deserialize_with = "limited_steps")]
    steps: Vec<&'a RawValue>,
}

fn limited_steps<'de, D: Deserializer<'de>>(steps: D) -> Result<Vec<&'de RawValue>, D::Error> {
    struct Steps;

    impl<'de> Visitor<'de> for Steps {
        type Value = Vec<&'de RawValue>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("an array of steps")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
            let mut steps = Vec::new();
            while let Some(step) = array.next_element()? {
                if steps.len() == TRANSACTION_STEPS_MAX {
                    let text = format!("the limit of {TRANSACTION_STEPS_MAX} steps is exceeded");
                    return Err(A::Error::custom(text));
                }
                steps.push(step);
            }
            Ok(steps)
        }
    }

    steps.deserialize_seq(Steps)
}

/// One step as it is written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Fields<'a> {
    check: Option<String>,
    set: Option<String>,
    remove: Option<String>,
    publish: Option<String>,
    done: Option<String>,
    headers: Option<BTreeMap<String, String>>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(rename = "type")]
    topic_type: Option<String>,
    properties: Option<BTreeMap<String, String>>,
    create: Option<bool>,
    #[serde(borrow, default, deserialize_with = "present")]
    if_version: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "only_true")]
    if_missing: bool,
    #[serde(borrow, default, deserialize_with = "present")]
    if_value: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    lock: Option<Lock<'a>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a lock with a name and a sequence")]
struct Lock<'a> {
    name: String,
    #[serde(borrow)]
    sequence: &'a RawValue,
}

/// Reads a field for which `null` does not mean that the field is absent.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

/// Reads `ifMissing`, for which `false` looks like the opposite condition.
fn only_true<'de, D: Deserializer<'de>>(field: D) -> Result<bool, D::Error> {
    let text = "`ifMissing` can only be true; to require an existing topic, use `ifVersion` or `\"create\": false`";
    bool::deserialize(field)?.then_some(true).ok_or_else(|| D::Error::custom(text))
}

impl<'a> Fields<'a> {
    fn parse(step: &'a RawValue) -> Result<(TopicPath, Self), DocumentError> {
        if !step.get().starts_with('{') {
            return Err(invalid(format!("a step must be a JSON object, as in {EXAMPLE}")));
        }
        let fields: Self =
            serde_json::from_str(step.get()).map_err(|error| invalid(cause_of(&error)))?;
        let actions = [&fields.check, &fields.set, &fields.remove, &fields.publish, &fields.done];
        let mut paths = actions.iter().copied().flatten();
        let (Some(path), None) = (paths.next(), paths.next()) else {
            return Err(invalid(
                "a step needs exactly one of `check`, `set`, `remove`, `publish` and `done`",
            ));
        };
        let path = TopicPath::parse(path)
            .map_err(|error| DocumentError::new(ErrorCode::InvalidPath, error))?;
        match fields.mistake() {
            Some(mistake) => Err(invalid(mistake)),
            None => Ok((path, fields)),
        }
    }

    /// Explains a field that is missing or would have no effect.
    fn mistake(&self) -> Option<&'static str> {
        let is_set = self.set.is_some();
        let compares = self.if_version.is_some() || self.if_value.is_some();
        if is_set && self.value.is_none() {
            Some("`set` needs a `value`")
        } else if self.publish.is_some() && self.value.is_none() {
            Some("`publish` needs a `value`")
        } else if self.publish.is_none() && self.headers.is_some() {
            Some("only `publish` has `headers`")
        } else if !is_set && self.publish.is_none() && self.value.is_some() {
            Some("only `set` and `publish` have a `value`; to compare a value, use `ifValue`")
        } else if !is_set && (self.properties.is_some() || self.create.is_some()) {
            Some("only `set` has `properties` and `create`")
        } else if self.value.is_none() && self.topic_type.is_some() && self.if_value.is_none() {
            Some("`type` needs a `value` or an `ifValue`")
        } else if self.create == Some(false) && (self.properties.is_some() || self.if_missing) {
            Some("`properties` and `ifMissing` are for adding a topic, but `create` is false")
        } else if self.check.is_some() && !(compares || self.if_missing || self.lock.is_some()) {
            Some("`check` needs a condition: `ifVersion`, `ifMissing`, `ifValue` or `lock`")
        } else {
            None
        }
    }

    fn is_untyped(&self) -> bool {
        let has_value = self.value.is_some() || self.if_value.is_some();
        has_value && self.topic_type.is_none() && !self.if_missing
    }

    fn into_step(
        self,
        path: &TopicPath,
        existing: Option<TopicType>,
    ) -> Result<WireStep, DocumentError> {
        let named = self.topic_type.as_deref().map(str::parse::<TopicType>).transpose();
        let named =
            named.map_err(|error| DocumentError::new(ErrorCode::InvalidSpecification, error))?;
        let topic_type = named.or(existing).unwrap_or(TopicType::Json);
        let constraint = self.constraint(topic_type)?;
        let action = match self.value {
            Some(value) if self.publish.is_some() => WireAction::Publish {
                value: typed("value", value, topic_type)?,
                headers: self.headers.unwrap_or_default(),
            },
            Some(value) => {
                let properties = self.properties.unwrap_or_default();
                let specification = WireSpecification { topic_type: topic_type.code(), properties };
                let specification = self.create.unwrap_or(true).then_some(specification);
                let value = typed("value", value, topic_type)?;
                WireAction::Set { specification, value, add: None }
            }
            None if self.remove.is_some() => WireAction::Remove,
            None if self.done.is_some() => WireAction::Done,
            None => WireAction::Check,
        };
        Ok(WireStep { path: path.to_string(), constraint, action })
    }

    fn constraint(&self, topic_type: TopicType) -> Result<Vec<ConstraintNode>, DocumentError> {
        let mut nodes = Vec::new();
        if let Some(version) = self.if_version {
            nodes.push(match version.get() {
                // This is what reads report as the version of a topic without a value.
                "null" => ConstraintNode::NoValue,
                _ => ConstraintNode::Version { version: index("ifVersion", version)? },
            });
        }
        if self.if_missing {
            nodes.push(ConstraintNode::NoTopic);
        }
        if let Some(value) = self.if_value {
            nodes.push(ConstraintNode::has_value(typed("ifValue", value, topic_type)?));
        }
        if let Some(Lock { name, sequence }) = &self.lock {
            let (name, sequence) = (name.clone(), index("sequence", sequence)?);
            nodes.push(ConstraintNode::Locked { name, sequence });
        }
        if nodes.len() > 1 {
            nodes.insert(0, ConstraintNode::And { count: nodes.len() as u8 });
        }
        Ok(nodes)
    }
}

/// Reads an index, also with the quotes of an `ETag`. A number is refused, because 78.1 and 78.10 are different.
fn index(field: &str, written: &RawValue) -> Result<Index, DocumentError> {
    let text = serde_json::from_str::<String>(written.get()).ok();
    let position = text.and_then(|text| text.trim_matches('"').parse::<Position>().ok());
    position.map(|position| position.index).ok_or_else(|| {
        let text = format!("`{field}` must be a string such as \"78.3\", not {written}");
        DocumentError::new(ErrorCode::InvalidConstraint, text)
    })
}

/// Reads a bare value as a value of this type.
fn typed(field: &str, bare: &RawValue, topic_type: TopicType) -> Result<WireValue, DocumentError> {
    let name = topic_type.name();
    serde_json::from_str(&format!("{{\"{name}\":{bare}}}")).map_err(|error| {
        let reason = match topic_type {
            TopicType::Binary => "expected a string in base64".to_owned(),
            _ => cause_of(&error),
        };
        let text = format!("`{field}` does not match the type {name}: {reason}");
        DocumentError::new(ErrorCode::IncompatibleValue, text)
    })
}
