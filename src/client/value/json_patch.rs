//! Changes of parts of a JSON value. Needs the feature `json`.

use json_patch::Patch;
use serde_json::Value as Json;

use super::json::JsonError;
use crate::completion::Answered;
use crate::error::RequestError;
use crate::value::{Value, arguments};
use crate::{Client, ConstraintNode, SetTopic, TopicPath};
use quorate_model::id::Index;
use quorate_model::topic::specification::TopicType;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Fetch, Level};

/// Attempts to change a value that other clients change too.
const ATTEMPTS_MAX: u32 = 100;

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
    /// Returns [`RequestError::Json`] if the patch is malformed, an operation fails, or the topic has no JSON value.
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
            .map_err(|error| fault(format!("a patch is an array of operations: {error}")))?;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (version, mut value) = self.json_value(&path).await?;
            json_patch::patch(&mut value, &patch)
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
            return Err(fault(format!("{number} has more digits than a patch can keep")).into());
        }
        let value = serde_json::from_slice(text).map_err(|error| fault(error.to_string()))?;
        Ok((version, value))
    }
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
    use super::lossy_number;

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
