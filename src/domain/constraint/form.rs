//! The parts of a constraint, and which combinations can never hold.

use std::cmp::{Ordering, Reverse};

use bytes::Bytes;

use super::evaluate::{Subject, compare_numbers, holds_lenient};
use super::{ConstraintError, Operator, TopicView};
use crate::id::Index;
use crate::limits;
use crate::topic::json::{self, Pointer};
use crate::topic::path::TopicPath;
use crate::topic::specification::TopicType;

/// What a value is leniently compared with; its kind decides how.
#[derive(Debug, Clone, PartialEq)]
pub enum Scalar {
    /// Compared with the text form of the value; equal or not equal only.
    Text(String),
    /// Compared with a number, or a text that is one.
    Integer(i64),
    /// Likewise; always finite.
    Double(f64),
    /// Compared with a JSON boolean; equal only.
    Boolean(bool),
    /// Compared with the JSON null; equal or not equal only.
    Null,
}

impl Scalar {
    fn kind(&self) -> &'static str {
        match self {
            Self::Text(_) => "a string",
            Self::Integer(_) | Self::Double(_) => "a number",
            Self::Boolean(_) => "a boolean",
            Self::Null => "null",
        }
    }
}

/// A lenient comparison whose operator is defined for its operand.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Lenient {
    pub(super) operator: Operator,
    pub(super) scalar: Scalar,
}

impl Lenient {
    pub(super) fn new(operator: Operator, scalar: Scalar) -> Result<Self, ConstraintError> {
        let legal = match &scalar {
            Scalar::Text(_) | Scalar::Null => !operator.orders(),
            Scalar::Boolean(_) => operator == Operator::Equal,
            Scalar::Integer(_) => true,
            Scalar::Double(number) => number.is_finite(),
        };
        if !legal || operator == Operator::Is {
            return Err(ConstraintError::Operator { sign: operator.sign(), kind: scalar.kind() });
        }
        // There is only one zero, so that equal constraints have equal bytes.
        let scalar = match scalar {
            Scalar::Double(number) => Scalar::Double(number + 0.0),
            other => other,
        };
        Ok(Self { operator, scalar })
    }

    /// No value satisfies both.
    fn excludes(&self, other: &Self) -> bool {
        match (&self.scalar, &other.scalar) {
            (Scalar::Text(one), Scalar::Text(two)) => {
                excludes_ordered(self.operator, other.operator, one.cmp(two))
            }
            (Scalar::Boolean(one), Scalar::Boolean(two)) => one != two,
            (Scalar::Null, Scalar::Null) => self.operator != other.operator,
            (Scalar::Null, Scalar::Boolean(_) | Scalar::Integer(_) | Scalar::Double(_)) => {
                self.operator == Operator::Equal && other.operator != Operator::NotEqual
            }
            (Scalar::Boolean(_), Scalar::Integer(_) | Scalar::Double(_)) => {
                other.operator != Operator::NotEqual
            }
            (Scalar::Integer(_) | Scalar::Double(_), Scalar::Null | Scalar::Boolean(_))
            | (Scalar::Boolean(_), Scalar::Null) => other.excludes(self),
            (one, two) => match compare_numbers(one, two) {
                Some(ordering) => excludes_ordered(self.operator, other.operator, ordering),
                None => false,
            },
        }
    }
}

/// No x satisfies `x one a` and `x two b`, where `a` to `b` is as `ordering` says.
fn excludes_ordered(one: Operator, two: Operator, ordering: Ordering) -> bool {
    use Operator::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
    match (one, two) {
        (Equal, two) => !two.accepts(ordering),
        (one, Equal) => !one.accepts(ordering.reverse()),
        (GreaterOrEqual, LessOrEqual) => ordering.is_gt(),
        (LessOrEqual, GreaterOrEqual) => ordering.is_lt(),
        (Greater | GreaterOrEqual, Less | LessOrEqual) => ordering.is_ge(),
        (Less | LessOrEqual, Greater | GreaterOrEqual) => ordering.is_le(),
        _ => false,
    }
}

/// A condition on the topic's value.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ValueTest {
    Is { topic_type: TopicType, bytes: Bytes },
    Lenient(Lenient),
}

impl ValueTest {
    /// The value that it requires exactly.
    fn subject(&self) -> Option<Subject<'_>> {
        let Self::Is { topic_type, bytes } = self else { return None };
        Subject::of(TopicView { topic_type: *topic_type, value: Some(bytes) })
    }

    /// `subject` is [`Self::subject`].
    fn excludes(&self, subject: Option<&Subject<'_>>, other: &Self) -> bool {
        match (self, other) {
            (Self::Is { .. }, Self::Is { .. }) => self != other,
            (Self::Lenient(one), Self::Lenient(two)) => one.excludes(two),
            (Self::Is { .. }, Self::Lenient(lenient)) => {
                !subject.is_some_and(|subject| holds_lenient(lenient, subject))
            }
            (Self::Lenient(_), Self::Is { .. }) => other.excludes(other.subject().as_ref(), self),
        }
    }
}

/// A condition on one place in a JSON value.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum PlaceTest {
    Absent,
    /// The text of one JSON value.
    Is(Box<str>),
    Lenient(Lenient),
}

impl PlaceTest {
    /// The value that it requires exactly.
    fn subject(&self) -> Option<Subject<'_>> {
        let Self::Is(text) = self else { return None };
        Some(Subject::of_json(text))
    }

    /// `subject` is [`Self::subject`].
    fn excludes(&self, subject: Option<&Subject<'_>>, other: &Self) -> bool {
        match (self, other) {
            (Self::Absent, Self::Absent) => false,
            (Self::Absent, _) | (_, Self::Absent) => true,
            (Self::Is(one), Self::Is(two)) => one != two && !json::same_tokens(one, two),
            (Self::Lenient(one), Self::Lenient(two)) => one.excludes(two),
            (Self::Is(_), Self::Lenient(lenient)) => {
                !subject.is_some_and(|subject| holds_lenient(lenient, subject))
            }
            (Self::Lenient(_), Self::Is(_)) => other.excludes(other.subject().as_ref(), self),
        }
    }
}

/// A condition on one place in a JSON value.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonCondition {
    pub(super) pointer: Pointer,
    pub(super) test: PlaceTest,
}

impl JsonCondition {
    /// There is no value at this place.
    #[must_use]
    pub fn absent(pointer: Pointer) -> Self {
        Self { pointer, test: PlaceTest::Absent }
    }

    /// The value at this place is the one that `text` writes: white space and the way a string is
    /// escaped make no difference, the order of members and the spelling of numbers do.
    ///
    /// # Errors
    /// [`ConstraintError::Json`] when the text is not a JSON value.
    pub fn is(pointer: Pointer, text: &str) -> Result<Self, ConstraintError> {
        json::check(text.as_bytes()).map_err(|error| ConstraintError::Json { at: 0, error })?;
        Ok(Self { pointer, test: PlaceTest::Is(text.trim_matches([' ', '\n', '\r', '\t']).into()) })
    }

    /// There is a value at this place that compares so.
    ///
    /// # Errors
    /// [`ConstraintError::Operator`] when the operator is not defined for the scalar.
    pub fn compare(
        pointer: Pointer,
        operator: Operator,
        scalar: Scalar,
    ) -> Result<Self, ConstraintError> {
        Ok(Self { pointer, test: PlaceTest::Lenient(Lenient::new(operator, scalar)?) })
    }
}

/// A node of a constraint.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) enum Form {
    #[default]
    Unconstrained,
    Value(ValueTest),
    NoValue,
    NoTopic,
    Json(Vec<JsonCondition>),
    Locked {
        name: TopicPath,
        sequence: Index,
    },
    Version(Index),
    /// At least two.
    And(Vec<Self>),
    /// At least two.
    Or(Vec<Self>),
}

impl Form {
    /// Whether it or a part of it is like this.
    pub(super) fn any(&self, is: &impl Fn(&Self) -> bool) -> bool {
        match self {
            Self::And(parts) | Self::Or(parts) => parts.iter().any(|part| part.any(is)),
            other => is(other),
        }
    }

    /// Checks the limits and that every `and` can hold.
    pub(super) fn checked(self) -> Result<Self, ConstraintError> {
        let (nodes, depth) = self.size();
        if nodes > limits::CONSTRAINT_NODES_MAX || depth > limits::CONSTRAINT_NODES_MAX {
            return Err(ConstraintError::TooManyParts);
        }
        if !self.is_possible() {
            return Err(ConstraintError::Impossible);
        }
        Ok(self)
    }

    /// No two conditions that must hold together exclude each other, here or in a part.
    fn is_possible(&self) -> bool {
        let mut parts = Vec::new();
        self.collect(&mut parts);
        are_compatible(parts) && self.alternatives_are_possible()
    }

    /// The conditions of a nested `and` are among those of the outer one, so only alternatives remain to be checked.
    fn alternatives_are_possible(&self) -> bool {
        match self {
            Self::And(parts) => parts.iter().all(Self::alternatives_are_possible),
            Self::Or(parts) => parts.iter().all(Self::is_possible),
            _ => true,
        }
    }

    fn size(&self) -> (usize, usize) {
        match self {
            Self::Json(conditions) => (1 + conditions.len(), 1),
            Self::And(parts) | Self::Or(parts) => parts
                .iter()
                .map(Self::size)
                .fold((1, 1), |(nodes, depth), (more, below)| (nodes + more, depth.max(below + 1))),
            _ => (1, 1),
        }
    }

    /// All conditions that must hold together, without those of alternatives.
    fn collect<'a>(&'a self, parts: &mut Vec<Part<'a>>) {
        match self {
            Self::Unconstrained | Self::Locked { .. } | Self::Version(_) | Self::Or(_) => {}
            Self::Value(test) => parts.push(Part::Value(test)),
            Self::NoValue => parts.push(Part::NoValue),
            Self::NoTopic => parts.push(Part::NoTopic),
            Self::Json(conditions) => {
                parts.push(Part::Json);
                parts.extend(conditions.iter().map(Part::Place));
            }
            Self::And(forms) => forms.iter().for_each(|form| form.collect(parts)),
        }
    }
}

pub(super) fn combined(
    mut parts: Vec<Form>,
    combine: impl FnOnce(Vec<Form>) -> Form,
) -> Result<Form, ConstraintError> {
    match parts.pop() {
        Some(only) if parts.is_empty() => Ok(only),
        Some(last) => {
            parts.push(last);
            combine(parts).checked()
        }
        None => Err(ConstraintError::TooFewParts),
    }
}

/// One of the conditions that must hold together.
enum Part<'a> {
    Value(&'a ValueTest),
    NoValue,
    NoTopic,
    Json,
    Place(&'a JsonCondition),
}

/// Whether no two of these conditions exclude each other. Each exact value is parsed once, although there are up to two
/// thousand pairs: the shortest of a place is compared with all other conditions, and then represents the equal ones.
fn are_compatible(mut parts: Vec<Part<'_>>) -> bool {
    parts.sort_by_key(|part| Reverse(part.exact().map_or(usize::MAX, |(_, bytes)| bytes)));
    while let Some(one) = parts.pop()
        && !parts.is_empty()
    {
        let subject = one.subject();
        if parts.iter().any(|two| one.excludes(subject.as_ref(), two)) {
            return false;
        }
        if let Some((place, _)) = one.exact() {
            parts.retain(|two| two.exact().is_none_or(|(other, _)| other != place));
        }
    }
    true
}

impl<'a> Part<'a> {
    /// If it requires an exact value: the place, where none is the whole value, and the value's length.
    fn exact(&self) -> Option<(Option<&'a Pointer>, usize)> {
        match *self {
            Self::Value(ValueTest::Is { bytes, .. }) => Some((None, bytes.len())),
            Self::Place(JsonCondition { pointer, test: PlaceTest::Is(text) }) => {
                Some((Some(pointer), text.len()))
            }
            _ => None,
        }
    }

    fn subject(&self) -> Option<Subject<'a>> {
        match *self {
            Self::Value(test) => test.subject(),
            Self::Place(condition) => condition.test.subject(),
            Self::NoValue | Self::NoTopic | Self::Json => None,
        }
    }

    /// `subject` is [`Self::subject`].
    fn excludes(&self, subject: Option<&Subject<'_>>, other: &Self) -> bool {
        match (self, other) {
            (Self::Value(one), Self::Value(two)) => one.excludes(subject, two),
            (Self::Place(one), Self::Place(two)) => {
                one.pointer == two.pointer && one.test.excludes(subject, &two.test)
            }
            (Self::Value(ValueTest::Is { topic_type, .. }), Self::Json)
            | (Self::Json, Self::Value(ValueTest::Is { topic_type, .. })) => {
                *topic_type != TopicType::Json
            }
            (Self::NoValue, Self::NoValue) | (Self::NoTopic, Self::NoTopic) => false,
            (Self::NoValue | Self::NoTopic, _) | (_, Self::NoValue | Self::NoTopic) => true,
            _ => false,
        }
    }
}
