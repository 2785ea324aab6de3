//! Whether a constraint holds. The table of lenient comparisons is in the documentation of
//! [`super`].

use std::borrow::Cow;
use std::cell::OnceCell;
use std::cmp::Ordering;

use super::form::{Form, JsonCondition, Lenient, PlaceTest, Scalar, ValueTest};
use super::{Operator, TopicView};
use crate::id::Index;
use crate::topic::conversion::convert;
use crate::topic::json::{self, Outline, Pointer, Scan, Token};
use crate::topic::specification::TopicType;
use crate::topic::value;

/// What a constraint asks beside the topic's value.
pub(super) struct Facts<'a> {
    /// Of the topic; none: there is no topic.
    pub(super) version: Option<Index>,
    /// Whether a lock of this name is held with this sequence.
    pub(super) is_held: &'a dyn Fn(&str, Index) -> bool,
    /// Whether a value equals one of another type that it fits.
    pub(super) converts: bool,
}

pub(super) fn holds(form: &Form, topic: Option<TopicView<'_>>, facts: &Facts<'_>) -> bool {
    let outline = (places(form) > 1).then(OnceCell::new);
    holds_part(form, topic, facts, &mut Parsed { outline, whole: None, parts: Vec::new() })
}

/// What the conditions of one constraint have parsed so far. Each part of a large value is parsed only once.
struct Parsed<'a> {
    /// The outline of a JSON value, made when it is first needed. None: only one place is looked for, which needs no memory.
    outline: Option<OnceCell<Option<Outline<'a>>>>,
    whole: Option<Subject<'a>>,
    /// Parts of a JSON value, with the slice of the value that each was parsed from.
    parts: Vec<(&'a str, Subject<'a>)>,
}

impl<'a> Parsed<'a> {
    fn find(&self, text: &'a str, pointer: &Pointer) -> Option<&'a str> {
        match &self.outline {
            Some(outline) => outline.get_or_init(|| Outline::of(text)).as_ref()?.find(pointer),
            None => pointer.find(text),
        }
    }

    fn holds_for_whole(&mut self, lenient: &Lenient, topic: TopicView<'a>) -> bool {
        self.whole = self.whole.take().or_else(|| Subject::of(topic));
        self.whole.as_ref().is_some_and(|subject| holds_lenient(lenient, subject))
    }

    fn holds_for_part(&mut self, lenient: &Lenient, part: &'a str) -> bool {
        if let Some((_, subject)) = self.parts.iter().find(|(known, _)| std::ptr::eq(*known, part))
        {
            return holds_lenient(lenient, subject);
        }
        let subject = Subject::of_json(part);
        let holds = holds_lenient(lenient, &subject);
        if self.outline.is_some() {
            self.parts.push((part, subject));
        }
        holds
    }
}

/// The number of conditions on places in a JSON value.
fn places(form: &Form) -> usize {
    match form {
        Form::Json(conditions) => conditions.len(),
        Form::And(parts) | Form::Or(parts) => parts.iter().map(places).sum(),
        _ => 0,
    }
}

fn holds_part<'a>(
    form: &Form,
    topic: Option<TopicView<'a>>,
    facts: &Facts<'_>,
    parsed: &mut Parsed<'a>,
) -> bool {
    let other_than = |given| topic.filter(|it| facts.converts && it.topic_type != given);
    match form {
        Form::Value(ValueTest::Is { topic_type, bytes }) if other_than(*topic_type).is_some() => {
            topic.is_some_and(|topic| fits(*topic_type, bytes, topic))
        }
        Form::Json(conditions) if other_than(TopicType::Json).is_some() => {
            let holds = |condition: &JsonCondition| match (&condition.test, topic) {
                (PlaceTest::Is(text), Some(topic)) if condition.pointer.as_str().is_empty() => {
                    fits(TopicType::Json, text.as_bytes(), topic)
                }
                _ => false,
            };
            !conditions.is_empty() && conditions.iter().all(holds)
        }
        Form::Unconstrained => true,
        Form::NoTopic => topic.is_none(),
        Form::NoValue => topic.is_some_and(|topic| topic.value.is_none()),
        Form::Value(test) => topic.is_some_and(|topic| holds_value(test, topic, parsed)),
        Form::Json(conditions) => topic.is_some_and(|topic| holds_json(conditions, topic, parsed)),
        Form::Locked { name, sequence } => (facts.is_held)(name.as_str(), *sequence),
        Form::Version(version) => facts.version == Some(*version),
        Form::And(parts) => parts.iter().all(|part| holds_part(part, topic, facts, parsed)),
        Form::Or(parts) => parts.iter().any(|part| holds_part(part, topic, facts, parsed)),
    }
}

/// Whether a topic of another type has this value. JSON has many spellings, so that side is converted.
fn fits(value_type: TopicType, bytes: &[u8], topic: TopicView<'_>) -> bool {
    /// A character takes at most six bytes in JSON. The rest is for the digits of a number and for white space.
    const fn json_bytes_max(bytes: usize) -> usize {
        6 * bytes + 1_024
    }
    if topic.topic_type != TopicType::Json {
        let converted = convert(value_type, Some(bytes), topic.topic_type);
        return converted.is_some_and(|it| it.bytes.as_deref() == topic.value);
    }
    // This keeps the work in proportion to the length of the constraint.
    let value = topic.value.filter(|it| it.len() <= json_bytes_max(bytes.len()));
    convert(TopicType::Json, value, value_type).is_some_and(|it| it.bytes.as_deref() == Some(bytes))
}

/// The most work that [`holds`] takes for a topic with a value of this length.
pub(super) fn work(form: &Form, value_bytes: usize) -> usize {
    /// Work for each byte of a value that is parsed.
    const PARSE_WORK: usize = 6;
    match form {
        Form::Unconstrained
        | Form::NoTopic
        | Form::NoValue
        | Form::Locked { .. }
        | Form::Version(_) => 0,
        Form::Value(ValueTest::Is { bytes, .. }) => bytes.len() / 8,
        Form::Value(ValueTest::Lenient(_)) => PARSE_WORK * value_bytes,
        Form::Json(conditions) => conditions.len() * PARSE_WORK * value_bytes,
        Form::And(parts) | Form::Or(parts) => {
            parts.iter().map(|part| work(part, value_bytes)).sum()
        }
    }
}

fn holds_value<'a>(test: &ValueTest, topic: TopicView<'a>, parsed: &mut Parsed<'a>) -> bool {
    match test {
        ValueTest::Is { topic_type, bytes } => {
            *topic_type == topic.topic_type && topic.value.is_some_and(|value| **bytes == *value)
        }
        ValueTest::Lenient(lenient) => parsed.holds_for_whole(lenient, topic),
    }
}

fn holds_json<'a>(
    conditions: &[JsonCondition],
    topic: TopicView<'a>,
    parsed: &mut Parsed<'a>,
) -> bool {
    let TopicView { topic_type: TopicType::Json, value: Some(bytes) } = topic else {
        return false;
    };
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    conditions.iter().all(|condition| {
        let found = parsed.find(text, &condition.pointer);
        match (&condition.test, found) {
            (PlaceTest::Absent, found) => found.is_none(),
            (_, None) => false,
            (PlaceTest::Is(expected), Some(found)) => {
                **expected == *found || json::same_tokens(expected, found)
            }
            (PlaceTest::Lenient(lenient), Some(found)) => parsed.holds_for_part(lenient, found),
        }
    })
}

/// A value as the lenient comparisons see it.
#[derive(Debug)]
pub(super) enum Subject<'a> {
    /// With the number that it is, once a comparison has needed that.
    Text(Cow<'a, str>, OnceCell<Option<Scalar>>),
    Number {
        number: Scalar,
        text: Cow<'a, str>,
    },
    Boolean(bool),
    Null,
    /// Bytes, an object, an array.
    Other,
}

impl<'a> Subject<'a> {
    /// The topic's value; none when it has none.
    pub(super) fn of(topic: TopicView<'a>) -> Option<Self> {
        let bytes = topic.value?;
        let shown = || Cow::Owned(value::to_text(topic.topic_type, Some(bytes)));
        Some(match topic.topic_type {
            TopicType::Binary => Self::Other,
            TopicType::String => Self::Text(String::from_utf8_lossy(bytes), OnceCell::new()),
            TopicType::Json => std::str::from_utf8(bytes).map_or(Self::Other, Self::of_json),
            TopicType::Int64 => {
                Self::Number { number: Scalar::Integer(value::int64(bytes)?), text: shown() }
            }
            TopicType::Double => {
                Self::Number { number: Scalar::Double(value::double(bytes)?), text: shown() }
            }
        })
    }

    /// The JSON value that `text` writes.
    pub(super) fn of_json(text: &'a str) -> Self {
        match Scan::new(text).next_token() {
            Ok(Some(Token::String(escaped))) => {
                Self::Text(json::unescape(escaped), OnceCell::new())
            }
            Ok(Some(Token::Number(text))) => match number(text) {
                Some(number) => Self::Number { number, text: Cow::Borrowed(text) },
                None => Self::Other,
            },
            Ok(Some(Token::Boolean(boolean))) => Self::Boolean(boolean),
            Ok(Some(Token::Null)) => Self::Null,
            _ => Self::Other,
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text, _) | Self::Number { text, .. } => Some(text),
            Self::Boolean(boolean) => Some(if *boolean { "true" } else { "false" }),
            Self::Null => Some("null"),
            Self::Other => None,
        }
    }

    fn number(&self) -> Option<Scalar> {
        match self {
            Self::Text(text, read) => read.get_or_init(|| number(text)).clone(),
            Self::Number { number, .. } => Some(number.clone()),
            _ => None,
        }
    }
}

pub(super) fn holds_lenient(lenient: &Lenient, subject: &Subject<'_>) -> bool {
    let operator = lenient.operator;
    let equal = match &lenient.scalar {
        Scalar::Text(expected) => subject.text() == Some(expected),
        Scalar::Boolean(expected) => {
            matches!(subject, Subject::Boolean(found) if found == expected)
        }
        Scalar::Null => matches!(subject, Subject::Null),
        expected => {
            let found = subject.number();
            return match found.and_then(|found| compare_numbers(&found, expected)) {
                Some(ordering) => operator.accepts(ordering),
                None => operator == Operator::NotEqual,
            };
        }
    };
    equal == (operator == Operator::Equal)
}

/// The number that a text is in JSON's grammar. One outside the range of a double is infinite.
pub(super) fn number(text: &str) -> Option<Scalar> {
    match Scan::new(text).next_token() {
        Ok(Some(Token::Number(found))) if found.len() == text.len() => {}
        _ => return None,
    }
    let integer = text.parse().ok().map(Scalar::Integer);
    integer.or_else(|| text.parse().ok().map(Scalar::Double))
}

/// The exact order of two numbers. None when one is not a number.
pub(super) fn compare_numbers(left: &Scalar, right: &Scalar) -> Option<Ordering> {
    match (left, right) {
        (Scalar::Integer(left), Scalar::Integer(right)) => Some(left.cmp(right)),
        (Scalar::Double(left), Scalar::Double(right)) => left.partial_cmp(right),
        (Scalar::Integer(left), Scalar::Double(right)) => compare_mixed(*left, *right),
        (Scalar::Double(left), Scalar::Integer(right)) => {
            compare_mixed(*right, *left).map(Ordering::reverse)
        }
        _ => None,
    }
}

fn compare_mixed(integer: i64, double: f64) -> Option<Ordering> {
    // 2^63, the first double above all integers; its negative is an integer.
    const BEHIND: f64 = 9_223_372_036_854_775_808.0;
    if double.is_nan() {
        None
    } else if double >= BEHIND {
        Some(Ordering::Less)
    } else if double < -BEHIND {
        Some(Ordering::Greater)
    } else {
        let whole = double.trunc();
        let fraction = 0.0.partial_cmp(&(double - whole)).unwrap_or(Ordering::Equal);
        Some(integer.cmp(&(whole as i64)).then(fraction))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_compared_exactly() {
        let big = 9_007_199_254_740_993_i64;
        for (integer, double, expected) in [
            (5, 5.0, Ordering::Equal),
            (5, 5.5, Ordering::Less),
            (-5, -5.5, Ordering::Greater),
            (big, 9_007_199_254_740_992.0, Ordering::Greater),
            (i64::MAX, 9_223_372_036_854_775_807.0, Ordering::Less),
            (i64::MIN, -9_223_372_036_854_775_808.0, Ordering::Equal),
            (i64::MIN, f64::NEG_INFINITY, Ordering::Greater),
            (0, -0.0, Ordering::Equal),
        ] {
            assert_eq!(compare_mixed(integer, double), Some(expected), "{integer} {double}");
        }
        assert_eq!(compare_mixed(0, f64::NAN), None);
    }

    #[test]
    fn texts_are_numbers_by_jsons_grammar() {
        for text in ["", " 1", "1 ", "+1", "01", "1.", ".5", "0x1", "NaN", "1e", "١"] {
            assert_eq!(number(text), None, "{text}");
        }
        assert_eq!(number("-0"), Some(Scalar::Integer(0)));
        assert_eq!(number("1e2"), Some(Scalar::Double(100.0)));
        assert_eq!(number("1e999"), Some(Scalar::Double(f64::INFINITY)));
        assert_eq!(
            number("9223372036854775808"),
            Some(Scalar::Double(9_223_372_036_854_775_808.0))
        );
    }
}
