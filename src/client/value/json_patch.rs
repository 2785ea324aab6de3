//! Changes of parts of a JSON value. Needs the feature `json`.

use json_patch::{Patch, PatchOperation};
use serde_json::Value as Json;

use super::json::JsonError;
use crate::completion::Answered;
use crate::error::RequestError;
use crate::value::{Value, arguments};
use crate::{Client, ConstraintNode, SetTopic, TopicPath};
use quorate_model::id::Index;
use quorate_model::limits::{JSON_DEPTH_MAX, VALUE_BYTES_MAX};
use quorate_model::topic::specification::TopicType;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Fetch, Level};

/// Attempts to change a value that other clients change too.
const ATTEMPTS_MAX: u32 = 100;
/// The size to which copies may grow a value. It is above the limit of the result, so that a patch can copy a part and then
/// remove the original.
const COPIED_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

impl Client {
    /// Applies a JSON patch (RFC 6902) to a topic's value. The patch is atomic: if one operation fails, none is
    /// applied. If another client changes the value first, the patch is reapplied to the newer value. The result is
    /// written as a whole document, with sorted keys. The patch is rejected if rewriting the document would make a
    /// number lose digits.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let patch = serde_json::json!([{ "op": "replace", "path": "/bid", "value": 1943.5 }]);
    /// client.patch_json("prices/gold", &patch).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`RequestError::Json`] if the patch is malformed, an operation fails or makes the value too large or too
    /// deep, or the topic has no JSON value.
    /// The call can also fail for the same reasons as [`set_topic`](Self::set_topic). The error code is
    /// `UnsatisfiedConstraint` (306) if other clients changed the value first in each of 100 attempts.
    pub async fn patch_json(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        patch: &Json,
    ) -> Result<Answered, RequestError> {
        let path = arguments::path(path)?;
        let fault = |reason: String| JsonError { path: path.clone(), reason };
        let patch: Patch = serde_json::from_value(patch.clone())
            .map_err(|error| fault(format!("a patch must be an array of operations: {error}")))?;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (version, value) = self.json_value(&path).await?;
            let value = patched(value, &patch)
                .map_err(|error| fault(format!("{error}; nothing was changed")))?;
            let text = serde_json::to_vec(&value).map_err(|error| fault(error.to_string()))?;
            let set = SetTopic {
                path: &path,
                specification: None,
                constraint: &[ConstraintNode::Version { version }],
                value: Value::Json(&text),
            };
            match self.set_topic(set).await {
                // Another client was faster.
                Err(error)
                    if error.code() == Some(ErrorCode::UnsatisfiedConstraint)
                        && attempts < ATTEMPTS_MAX => {}
                done => return done,
            }
        }
    }

    /// The newest value of a JSON topic, and its version.
    async fn json_value(&self, path: &TopicPath) -> Result<(Index, Json), RequestError> {
        let fault = |reason: String| JsonError { path: path.clone(), reason };
        let selector = format!(">{path}");
        let fetch = Fetch { selector, values: Some(0), ..Fetch::default() };
        let fetched = self.fetch(fetch, Level::Linearizable).await?;
        let topic = fetched.topics.into_iter().next();
        let topic = topic.ok_or_else(|| fault("no such topic".to_owned()))?;
        if let Some(other) = topic.topic_type.filter(|other| *other != TopicType::Json) {
            return Err(fault(format!("its type is {}, not json", other.name())).into());
        }
        let (Some(version), Some(Value::Json(text))) = (topic.version, topic.as_value()) else {
            return Err(fault("it has no value yet".to_owned()).into());
        };
        if let Some(number) = std::str::from_utf8(text).ok().and_then(lossy_number) {
            return Err(fault(format!("{number} has more digits than a patch can preserve")).into());
        }
        let value = serde_json::from_slice(text).map_err(|error| fault(error.to_string()))?;
        Ok((version, value))
    }
}

/// Applies the operations one by one. Each is checked before: a copy can double the size and the depth of a value.
fn patched(mut value: Json, patch: &[PatchOperation]) -> Result<Json, String> {
    // Never less than the size of the value. Measuring that for every operation would be slow.
    let mut bytes = bytes_of(&value);
    for (number, operation) in patch.iter().enumerate() {
        let placed = match operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Move(moved) => value.pointer(moved.from.as_str()),
            PatchOperation::Copy(copy) => value.pointer(copy.from.as_str()),
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        if let Some(placed) = placed {
            let path = operation.path();
            let refused =
                |reason| Err(format!("operation '/{number}' failed at path '{path}': {reason}"));
            if path.count() + levels_of(placed) > JSON_DEPTH_MAX {
                return refused(format!(
                    "the value would be nested more than {JSON_DEPTH_MAX} levels deep"
                ));
            }
            let added = bytes_of(placed) + path.as_str().len();
            bytes += added;
            if bytes > COPIED_BYTES_MAX && matches!(operation, PatchOperation::Copy(_)) {
                bytes = bytes_of(&value) + added;
                if bytes > COPIED_BYTES_MAX {
                    return refused(format!(
                        "the value would be over the limit of {VALUE_BYTES_MAX} bytes"
                    ));
                }
            }
        }
        json_patch::patch(&mut value, std::slice::from_ref(operation)).map_err(|mut error| {
            error.operation = number;
            error.to_string()
        })?;
    }
    Ok(value)
}

fn bytes_of(value: &Json) -> usize {
    value.to_string().len()
}

/// The levels of arrays and objects.
fn levels_of(value: &Json) -> usize {
    let below = match value {
        Json::Array(items) => items.iter().map(levels_of).max(),
        Json::Object(members) => members.values().map(levels_of).max(),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => return 0,
    };
    1 + below.unwrap_or(0)
}

/// The first number of a JSON text that has another value once it has been read and written.
fn lossy_number(text: &str) -> Option<&str> {
    let mut rest = text;
    while let Some(start) = rest.find(|letter: char| letter == '"' || letter.is_ascii_digit()) {
        let (token, behind) = match rest.get(start..)?.strip_prefix('"') {
            Some(string) => (None, string.get(end_of_string(string)..)?),
            None => {
                let number = rest.get(start..)?;
                let is_behind =
                    |letter: char| !matches!(letter, '0'..='9' | '.' | 'e' | 'E' | '+' | '-');
                let (number, behind) =
                    number.split_at(number.find(is_behind).unwrap_or(number.len()));
                (Some(number), behind)
            }
        };
        if let Some(number) = token.filter(|number| !is_kept(number)) {
            return Some(number);
        }
        rest = behind;
    }
    None
}

/// Where the string whose content begins here ends, after its quotation mark.
fn end_of_string(content: &str) -> usize {
    let mut is_escaped = false;
    let end = content.find(|letter: char| {
        let is_end = letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_end
    });
    end.map_or(content.len(), |end| end + 1)
}

fn is_kept(number: &str) -> bool {
    let digits = |text: &str| -> String {
        let digits = text.split(['e', 'E']).next().unwrap_or_default();
        let digits: String = digits.chars().filter(char::is_ascii_digit).collect();
        digits.trim_matches('0').to_owned()
    };
    let is_integer = number.parse::<u64>().is_ok();
    is_integer || number.parse().is_ok_and(|read: f64| digits(number) == digits(&read.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn apply(value: Json, operations: impl IntoIterator<Item = Json>) -> Result<Json, String> {
        patched(value, &serde_json::from_value::<Patch>(operations.into_iter().collect()).unwrap())
    }

    fn copy(from: &str, path: &str) -> Json {
        json!({ "op": "copy", "from": from, "path": path })
    }

    #[test]
    fn copies_of_copies_are_refused_before_they_are_made() {
        let wide = (0..40).map(|number| copy("", &format!("/{number}")));
        let refused = apply(json!({ "a": "x".repeat(1_000) }), wide).unwrap_err();
        assert!(refused.starts_with("operation '/11' ") && refused.contains("bytes"), "{refused}");
        let deep = (0..16).map(|number| copy("", &"/a".repeat(1 << number)));
        let refused = apply(json!({}), deep).unwrap_err();
        assert!(refused.starts_with("operation '/7' ") && refused.contains("levels"), "{refused}");
    }

    #[test]
    fn a_large_part_can_be_copied_if_the_original_is_removed() {
        let value = json!({ "a": "x".repeat(VALUE_BYTES_MAX - 100) });
        let remove = |path: &str| json!({ "op": "remove", "path": path });
        let operations = [copy("/a", "/b"), remove("/a"), copy("/b", "/a"), remove("/b")];
        assert_eq!(apply(value.clone(), operations), Ok(value));
    }

    #[test]
    fn an_error_names_its_operation() {
        let refused = apply(json!({ "a": 1 }), [copy("/a", "/b"), copy("/c", "/d")]).unwrap_err();
        assert!(refused.starts_with("operation '/1' failed at path '/d'"), "{refused}");
    }

    #[test]
    fn numbers_with_too_many_digits_are_found() {
        for kept in [
            r#"{"a":1.10,"b":-5,"c":18446744073709551615,"d":1e300,"e":10.357019999999999}"#,
            r#"["12345678901234567890123", "\"0.12345678901234567890", 0.1]"#,
            "{}",
        ] {
            assert_eq!(lossy_number(kept), None, "{kept}");
        }
        let lossy = r#"{"x":"\\","big":12345678901234567890123}"#;
        assert_eq!(lossy_number(lossy), Some("12345678901234567890123"));
        assert_eq!(lossy_number("[0.12345678901234567890]"), Some("0.12345678901234567890"));
    }
}
