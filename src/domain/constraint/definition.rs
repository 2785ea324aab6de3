//! A constraint, its builders and its errors.

use bytes::Bytes;

use super::evaluate::{self, Facts};
use super::form::{self, Form, JsonCondition, Lenient, Scalar, ValueTest};
use super::{Operator, encoding};
use crate::id::Index;
use crate::limits;
use crate::topic::json::{JsonError, PointerError};
use crate::topic::path::{PathError, TopicPath};
use crate::topic::specification::TopicType;
use crate::topic::value::{self, ValueError};

/// A condition on the topic at the moment of an update. It can only be made by decoding or by its
/// builders, which reject an `and` that nothing can satisfy and a constraint with too many parts.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Constraint(pub(super) Form);

/// What a constraint is evaluated against: a topic that exists.
#[derive(Debug, Clone, Copy)]
pub struct TopicView<'a> {
    pub topic_type: TopicType,
    /// Its value; none when it has none.
    pub value: Option<&'a [u8]>,
}

/// Why a constraint is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    /// The text is not in the notation of the tests.
    #[cfg(any(test, feature = "fuzzing"))]
    #[error("the constraint needs {expected} at byte {at}")]
    Text { at: usize, expected: &'static str },
    /// It contains an invalid JSON value.
    #[error("the constraint needs a JSON value at byte {at}: {error} of it")]
    Json {
        /// Where the value starts.
        at: usize,
        /// What is wrong with it.
        error: JsonError,
    },
    /// It contains an invalid typed value.
    #[error("the constraint's value is invalid: {0}")]
    Value(#[from] ValueError),
    /// It contains an invalid pointer.
    #[error("the constraint's pointer is invalid: {0}")]
    Pointer(#[from] PointerError),
    /// It names a lock whose name is not a topic path.
    #[error("the name of a lock is a topic path: {0}")]
    LockName(#[from] PathError),
    /// The operator is not defined for the operand.
    #[error(
        "{sign} does not compare with {kind}: strings and null have = and !=, booleans =, \
         finite numbers =, !=, >, >=, < and <="
    )]
    Operator {
        /// Of the operator.
        sign: &'static str,
        /// Of what it compares with.
        kind: &'static str,
    },
    /// Two parts of an `and`, or of a JSON constraint, that are never true together.
    #[error("the constraint can never hold: two of its parts exclude each other")]
    Impossible,
    /// Over [`limits::CONSTRAINT_NODES_MAX`] parts or levels.
    #[error("a constraint has at most {} parts and levels", limits::CONSTRAINT_NODES_MAX)]
    TooManyParts,
    /// An `and` or `or` of nothing.
    #[error("a combination of constraints has at least one part")]
    TooFewParts,
    /// Over [`limits::CONSTRAINT_BYTES_MAX`].
    #[error("a constraint of {bytes} bytes is over the limit of {}", limits::CONSTRAINT_BYTES_MAX)]
    TooLong { bytes: usize },
    /// A version of the stored form that this node cannot read.
    #[error("constraint version {version} is not known; this node reads version 1")]
    Version { version: u8 },
    /// The bytes are not a constraint.
    #[error("the bytes are not a constraint at byte {at}")]
    Malformed { at: usize },
}

impl Constraint {
    /// Whether it depends on a lock.
    #[must_use]
    pub fn asks_for_lock(&self) -> bool {
        self.0.any(&|form| matches!(form, Form::Locked { .. }))
    }

    /// Whether it depends on the topic's value, and so tells something about it.
    #[must_use]
    pub fn asks_for_value(&self) -> bool {
        let asks = |form: &Form| matches!(form, Form::Value(_) | Form::Json(_) | Form::NoValue);
        self.0.any(&asks)
    }

    /// Always holds.
    #[must_use]
    pub fn unconstrained() -> Self {
        Self(Form::Unconstrained)
    }

    /// The topic has this type, and exactly these bytes as its value.
    ///
    /// # Errors
    /// [`ConstraintError::Value`] when the bytes are not a value of this type.
    pub fn value_is(topic_type: TopicType, bytes: Bytes) -> Result<Self, ConstraintError> {
        value::check(topic_type, Some(&bytes))?;
        Ok(Self(Form::Value(ValueTest::Is { topic_type, bytes })))
    }

    /// The topic has a value that compares so, leniently.
    ///
    /// # Errors
    /// [`ConstraintError::Operator`] when the operator is not defined for the scalar.
    pub fn value_compares(operator: Operator, scalar: Scalar) -> Result<Self, ConstraintError> {
        Ok(Self(Form::Value(ValueTest::Lenient(Lenient::new(operator, scalar)?))))
    }

    /// The topic exists and has no value, or null.
    #[must_use]
    pub fn no_value() -> Self {
        Self(Form::NoValue)
    }

    /// There is no topic at the path.
    #[must_use]
    pub fn no_topic() -> Self {
        Self(Form::NoTopic)
    }

    /// A lock is held, and has been since it was given to its holder by this command. An update with this
    /// constraint fails once another session holds the lock, or has held it.
    #[must_use]
    pub fn locked(name: TopicPath, sequence: Index) -> Self {
        Self(Form::Locked { name, sequence })
    }

    /// The topic's value was published last by this command: nobody has changed it since.
    #[must_use]
    pub fn version_is(version: Index) -> Self {
        Self(Form::Version(version))
    }

    /// Holds only while this lock is held in this sequence.
    #[must_use]
    pub fn requires_lock(&self, name: &str, sequence: Index) -> bool {
        fn requires(form: &Form, wanted: (&str, Index)) -> bool {
            match form {
                Form::Locked { name, sequence } => (name.as_str(), *sequence) == wanted,
                Form::And(parts) => parts.iter().any(|part| requires(part, wanted)),
                _ => false,
            }
        }
        requires(&self.0, (name, sequence))
    }

    /// It is a JSON topic with a value, and every condition holds.
    ///
    /// # Errors
    /// [`ConstraintError::Impossible`] or [`ConstraintError::TooManyParts`].
    pub fn json(conditions: Vec<JsonCondition>) -> Result<Self, ConstraintError> {
        Ok(Self(Form::Json(conditions).checked()?))
    }

    /// All of them hold.
    ///
    /// # Errors
    /// [`ConstraintError::TooFewParts`], [`ConstraintError::Impossible`] or
    /// [`ConstraintError::TooManyParts`].
    pub fn all(parts: impl IntoIterator<Item = Self>) -> Result<Self, ConstraintError> {
        Self::combined(parts, Form::And)
    }

    /// At least one of them holds.
    ///
    /// # Errors
    /// [`ConstraintError::TooFewParts`] or [`ConstraintError::TooManyParts`].
    pub fn any(parts: impl IntoIterator<Item = Self>) -> Result<Self, ConstraintError> {
        Self::combined(parts, Form::Or)
    }

    fn combined(
        parts: impl IntoIterator<Item = Self>,
        combine: impl FnOnce(Vec<Form>) -> Form,
    ) -> Result<Self, ConstraintError> {
        let forms = parts.into_iter().map(|part| part.0).collect();
        Ok(Self(form::combined(forms, combine)?))
    }

    /// Always holds, whatever the topic is.
    #[must_use]
    pub fn is_unconstrained(&self) -> bool {
        self.0 == Form::Unconstrained
    }

    /// Whether it holds for this topic while nobody holds a lock; none means that there is no topic at the
    /// path.
    #[must_use]
    pub fn holds(&self, topic: Option<TopicView<'_>>) -> bool {
        self.holds_with(topic, None, &|_, _| false)
    }

    /// As [`holds`](Self::holds), for a topic of this version; `is_held` says whether a lock of this name is held
    /// with this sequence.
    #[must_use]
    pub fn holds_with(
        &self,
        topic: Option<TopicView<'_>>,
        version: Option<Index>,
        is_held: &dyn Fn(&str, Index) -> bool,
    ) -> bool {
        self.holds_converting(false, topic, version, is_held)
    }

    /// As [`holds_with`](Self::holds_with). With `converts`, a value also equals one of another type that it fits.
    pub(crate) fn holds_converting(
        &self,
        converts: bool,
        topic: Option<TopicView<'_>>,
        version: Option<Index>,
        is_held: &dyn Fn(&str, Index) -> bool,
    ) -> bool {
        evaluate::holds(&self.0, topic, &Facts { version, is_held, converts })
    }

    /// Whether it fails for a missing topic, whichever locks are held. A write under it never adds a topic.
    #[must_use]
    pub fn needs_topic(&self) -> bool {
        !self.holds_with(None, None, &|_, _| true)
    }

    /// The most work that it takes to decide whether it holds for a value of this length.
    pub(crate) fn work(&self, value_bytes: usize) -> usize {
        evaluate::work(&self.0, value_bytes)
    }

    /// Its bytes, the same for equal constraints.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encoding::encode(&self.0)
    }

    /// Reads what [`Self::encode`] wrote, and checks everything. The result shares no memory with
    /// `bytes`.
    ///
    /// # Errors
    /// [`ConstraintError`]; never panics.
    pub fn decode(bytes: &Bytes) -> Result<Self, ConstraintError> {
        Ok(Self(encoding::decode(bytes)?))
    }
}

/// A fuzz target: bytes that may be a stored constraint or the text of one.
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub fn fuzz_constraint(bytes: &[u8]) {
    let stored = Bytes::copy_from_slice(bytes);
    let decoded = Constraint::decode(&stored).ok();
    if let Some(constraint) = &decoded {
        assert_eq!(constraint.encode(), stored, "there is one encoding only");
    }
    let parsed = std::str::from_utf8(bytes).ok().and_then(|text| Constraint::parse(text).ok());
    for constraint in decoded.into_iter().chain(parsed) {
        assert_eq!(Constraint::decode(&constraint.encode()).as_ref(), Ok(&constraint));
        for topic_type in TopicType::ALL {
            for value in [None, Some(bytes)] {
                let _ = constraint.holds(Some(TopicView { topic_type, value }));
            }
        }
        let missing = constraint.holds(None);
        assert!(missing || !constraint.is_unconstrained());
    }
}
