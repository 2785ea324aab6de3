//! Values of topics as bodies of requests and answers.

use axum::http::{HeaderMap, StatusCode, header};
use bytes::Bytes;

use crate::problem::Problem;
use crate::rest::conditions::Condition;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::value;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::topic::{WireAddition, WireValue};

/// What a request says of the type of its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// It is this one.
    Exactly(TopicType),
    /// It is a text, perhaps of a number.
    Text,
    /// It is a form. `curl` says that of everything unless it is given another type.
    Form,
    /// Nothing that helps.
    Nothing,
}

impl Claim {
    /// What the parameter `type` says, else the content type.
    #[must_use]
    pub(super) fn of(parameter: Option<TopicType>, headers: &HeaderMap) -> Self {
        if let Some(topic_type) = parameter {
            return Self::Exactly(topic_type);
        }
        let given = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let essence = given.unwrap_or_default().split(';').next().unwrap_or_default();
        match &*essence.trim().to_ascii_lowercase() {
            "application/x-www-form-urlencoded" => Self::Form,
            "application/octet-stream" => Self::Exactly(TopicType::Binary),
            "application/json" => Self::Exactly(TopicType::Json),
            other if other.ends_with("+json") => Self::Exactly(TopicType::Json),
            other if other.starts_with("text/") => Self::Text,
            _ => Self::Nothing,
        }
    }

    /// The type of a value for a topic that has a type, or for a new one. The node converts a value that fits another type.
    ///
    /// # Errors
    /// [`Problem`]: the topic has a type that no such value fits, or nobody knows which a new one should have.
    pub(super) fn resolve(self, existing: Option<TopicType>) -> Result<TopicType, Problem> {
        let is_text = |topic_type| {
            matches!(topic_type, TopicType::String | TopicType::Int64 | TopicType::Double)
        };
        match (self, existing) {
            (Self::Exactly(claimed), None) => Ok(claimed),
            (Self::Exactly(claimed), Some(existing)) if claimed == existing => Ok(existing),
            (Self::Exactly(claimed), Some(existing))
                if ![claimed, existing].contains(&TopicType::Binary) =>
            {
                Ok(claimed)
            }
            (Self::Text, None) => Ok(TopicType::String),
            (Self::Text, Some(existing)) if is_text(existing) => Ok(existing),
            // Text is no JSON string here: browsers send a JSON document as text/plain unless they are given another type.
            (Self::Exactly(_) | Self::Text, Some(existing)) => Err(other_type(existing)),
            (Self::Form, None) => {
                let text = "the type of the new topic is unknown: send a Content-Type such as application/json, or \
                     add ?type=json";
                let problem = Problem::new(ErrorCode::InvalidSpecification, text);
                Err(problem.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE))
            }
            (Self::Nothing, None) => Ok(TopicType::Binary),
            (Self::Form | Self::Nothing, Some(existing)) => Ok(existing),
        }
    }
}

/// The refusal of a value for a topic of this other type.
pub(super) fn other_type(existing: TopicType) -> Problem {
    Problem::new(ErrorCode::ExistsMismatch, format!("the topic has the type {existing}"))
}

/// The content type of a value as a body.
#[must_use]
pub(super) fn content_type(topic_type: Option<TopicType>) -> &'static str {
    match topic_type {
        Some(TopicType::Json) => "application/json",
        Some(TopicType::String | TopicType::Int64 | TopicType::Double) => {
            "text/plain; charset=utf-8"
        }
        Some(TopicType::Binary) | None => "application/octet-stream",
    }
}

/// The text of a binary value that is valid UTF-8.
#[must_use]
pub(super) fn text_of(topic_type: Option<TopicType>, value: &[u8]) -> Option<&str> {
    (topic_type == Some(TopicType::Binary)).then(|| std::str::from_utf8(value).ok()).flatten()
}

/// A value as the body of an answer.
#[must_use]
pub(super) fn to_body(topic_type: Option<TopicType>, value: Bytes) -> Bytes {
    match topic_type {
        Some(number @ (TopicType::Int64 | TopicType::Double)) => {
            value::to_text(number, Some(&value)).into()
        }
        _ => value,
    }
}

/// The value that the body of a request is.
///
/// # Errors
/// [`Problem`]: it is no number, where one is needed. All others are checked with the command.
pub(super) fn of_body(topic_type: TopicType, body: Bytes) -> Result<Bytes, Problem> {
    if !matches!(topic_type, TopicType::Int64 | TopicType::Double) {
        return Ok(body);
    }
    // A file ends with a line end.
    let text = String::from_utf8_lossy(&body);
    let number = value::from_text(topic_type, text.trim());
    number.map_err(|error| Problem::new(ErrorCode::IncompatibleValue, error))
}

/// The command that sets a topic, and with `adds` adds it if it is missing.
#[must_use]
pub(super) fn set(
    path: &TopicPath,
    adds: bool,
    condition: Condition,
    topic_type: TopicType,
    bytes: Option<Bytes>,
) -> ClientCommand {
    let value_type = topic_type.code();
    ClientCommand::SetTopic {
        path: path.to_string(),
        specification: None,
        add: adds.then(WireAddition::default),
        constraint: condition.constraint,
        value: WireValue { value_type, bytes },
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn claim(content_type: &'static str) -> Claim {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        Claim::of(None, &headers)
    }

    #[test]
    fn the_type_of_a_value_is_found() {
        let types = [None, Some(TopicType::Json), Some(TopicType::Double)];
        for (content_type, expected) in [
            ("application/json; charset=utf-8", [types[1]; 3]),
            ("Application/merge-patch+JSON", [types[1]; 3]),
            ("text/plain", [Some(TopicType::String), None, types[2]]),
            ("application/octet-stream", [Some(TopicType::Binary), None, None]),
            ("application/x-www-form-urlencoded", [None, types[1], types[2]]),
            ("image/png", [Some(TopicType::Binary), types[1], types[2]]),
        ] {
            let found = types.map(|existing| claim(content_type).resolve(existing).ok());
            assert_eq!(found, expected, "{content_type}");
        }
        assert_eq!(Claim::of(None, &HeaderMap::new()), Claim::Nothing);
        let named = Claim::of(Some(TopicType::Int64), &HeaderMap::new());
        assert_eq!(named.resolve(None), Ok(TopicType::Int64));
        let refused = named.resolve(Some(TopicType::Binary)).unwrap_err();
        assert_eq!(refused.status.as_u16(), 409);
        let refused = claim("application/x-www-form-urlencoded").resolve(None).unwrap_err();
        assert_eq!(refused.status.as_u16(), 415);
    }

    #[test]
    fn numbers_are_texts_outside() {
        let five = of_body(TopicType::Int64, Bytes::from_static(b" 5\n")).unwrap();
        assert_eq!(&five[..], 5_i64.to_le_bytes());
        assert_eq!(to_body(Some(TopicType::Int64), five), "5");
        assert!(of_body(TopicType::Double, Bytes::from_static(b"five")).is_err());
        let text = Bytes::from_static(b" 5\n");
        assert_eq!(of_body(TopicType::String, text.clone()), Ok(text.clone()));
        assert_eq!(to_body(None, text.clone()), text);
    }
}
