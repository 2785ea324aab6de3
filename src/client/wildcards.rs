//! Refuses a selector that is written with the wildcards of MQTT or of a shell. It is a legal path, so the cluster would
//! accept it, and select nothing.

use crate::error::RequestError;
use quorate_model::selector::Selector;

/// Checks a selector for such wildcards.
///
/// # Errors
/// [`RequestError::Wildcards`] names both readings.
pub fn check(selector: &str) -> Result<(), RequestError> {
    match meant_by(selector) {
        Some(meant) => {
            Err(RequestError::Wildcards { selector: selector.into(), meant: meant.into() })
        }
        None => Ok(()),
    }
}

/// Parses the selector of a subscription.
pub(crate) fn parse(selector: &str) -> Result<Selector, RequestError> {
    check(selector)?;
    Ok(Selector::parse(selector)?)
}

/// `None` if the text has no such wildcard, or names its kind of selector.
fn meant_by(text: &str) -> Option<String> {
    let is_wildcard = |level: &str| matches!(level, "+" | "*" | "#");
    let has_kind = text.starts_with(['>', '?', '*', '#']) && !is_wildcard(text);
    if has_kind || !text.split('/').any(is_wildcard) {
        return None;
    }
    let (levels, below) = match text.strip_suffix("/#") {
        Some(levels) => (levels, "//"),
        None if text == "#" => ("+", "//"),
        None => (text, ""),
    };
    let pattern = |level: &str| match level {
        "" => "%".to_owned(),
        _ if is_wildcard(level) => ".*".to_owned(),
        _ => level.chars().flat_map(quoted).collect(),
    };
    Some(format!("?{}{below}", levels.split('/').map(pattern).collect::<Vec<_>>().join("/")))
}

/// A letter as a regular expression that matches only that letter.
fn quoted(letter: char) -> impl Iterator<Item = char> {
    r"\.+*?()|[]{}^$".contains(letter).then_some('\\').into_iter().chain([letter])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_of_mqtt_and_of_shells_have_a_selector() {
        for (text, meant) in [
            ("home/#", Some("?home//")),
            ("home/*", Some("?home/.*")),
            ("home/+/x", Some("?home/.*/x")),
            ("#", Some("?.*//")),
            ("$SYS/v1.2/#", Some(r"?\$SYS/v1\.2//")),
            ("home/c++", None),
            (">home/#", None),
            ("*home/.*", None),
            ("#>a////?b//", None),
        ] {
            assert_eq!(meant_by(text).as_deref(), meant, "{text}");
        }
    }
}
