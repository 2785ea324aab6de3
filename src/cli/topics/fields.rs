//! The fields of a line of JSON that say what a value is. `topics load` reads them back.

use serde_json::Value;

use crate::output;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::json::export::exact_text;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::value;

/// The field `headers` of a line of JSON, if there are any.
pub fn json_headers(headers: &Headers) -> String {
    if headers.is_empty() {
        return String::new();
    }
    let fields = headers.iter().map(|(name, text)| (name.to_owned(), text.into()));
    format!(",\"headers\":{}", Value::Object(fields.collect()))
}

/// The field `value` of a line of JSON, and `encoding` where it is needed.
pub fn json_value(topic_type: TopicType, bytes: Option<&[u8]>) -> String {
    // It takes one line, however the value was written.
    let text = value::to_json(topic_type, bytes);
    let encoding = match (topic_type, bytes) {
        (TopicType::Binary, Some(_)) => ",\"encoding\":\"base64\"",
        _ => "",
    };
    format!("\"value\":{text}{encoding}")
}

/// As [`json_value`] for an export. A JSON value with line breaks is repeated in the field `text`, from which a load restores them.
pub fn exported_value(topic_type: TopicType, bytes: Option<&[u8]>) -> String {
    json_value(topic_type, bytes) + &exact_text(topic_type, bytes)
}

/// The type as which a value is printed. With `as_text`, a binary value that is valid UTF-8 is a string.
pub fn printed_type(topic_type: TopicType, bytes: Option<&[u8]>, as_text: bool) -> TopicType {
    let is_text = || bytes.is_some_and(|bytes| std::str::from_utf8(bytes).is_ok());
    match as_text && topic_type == TopicType::Binary && is_text() {
        true => TopicType::String,
        false => topic_type,
    }
}

/// A value as a part of a line of text.
pub fn value_in_line(topic_type: TopicType, bytes: Option<&[u8]>) -> String {
    // Line breaks between the tokens of JSON mean nothing, and an escape sequence there would not be JSON.
    let text = match topic_type {
        TopicType::Json => value::to_json(topic_type, bytes),
        _ => value::to_text(topic_type, bytes),
    };
    output::visible(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_take_one_line() {
        assert_eq!(json_value(TopicType::Json, Some(b"{\n \"a\": 1}")), "\"value\":{ \"a\": 1}");
        assert_eq!(
            json_value(TopicType::Binary, Some(b"\x00\x01")),
            "\"value\":\"AAE=\",\"encoding\":\"base64\""
        );
        assert_eq!(json_value(TopicType::String, None), "\"value\":null");
        assert_eq!(value_in_line(TopicType::Json, Some(b"{\n \"a\": 1}")), "{ \"a\": 1}");
        assert_eq!(value_in_line(TopicType::String, Some(b"a\nb")), "a\\nb");
    }
}
