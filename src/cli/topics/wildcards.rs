//! Refuses a selector that is written with the wildcards of MQTT or of a shell. It is a legal path, so the cluster would
//! accept it, and select nothing.

use crate::failure::Failure;

/// Refuses a selector that probably means other topics than it selects, and names both readings.
pub(crate) fn check(selector: &str) -> anyhow::Result<()> {
    if let Some(meant) = meant_by(selector) {
        return Err(Failure::usage(format!(
            "selectors do not have the wildcards of {selector}; write '{meant}', or '>{selector}' for the topic with this path"
        )));
    }
    if let Some(meant) = with_literal_plus(selector) {
        return Err(Failure::usage(format!(
            "in {selector}, + would repeat the previous character; write '{meant}' for a plus sign, or {{1,}} for a repetition"
        )));
    }
    Ok(())
}

/// A split-path selector with the segments quoted that look like `a+b@example.com`. `None` if it has no such segment.
fn with_literal_plus(text: &str) -> Option<String> {
    let is_word = |word: &str| {
        word.ends_with(char::is_alphanumeric)
            && word.chars().all(|found| found.is_alphanumeric() || "@.-_: ".contains(found))
    };
    let literal = |segment: &str| match segment.contains('+') && segment.split('+').all(is_word) {
        true => format!(r"\Q{segment}\E"),
        false => segment.to_owned(),
    };
    let segments: Vec<String> = text.strip_prefix('?')?.split('/').map(literal).collect();
    Some(format!("?{}", segments.join("/"))).filter(|meant| meant != text)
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
    fn a_plus_sign_in_a_name_is_quoted() {
        let meant = r"?users/\Qa+b@example.com\E//";
        assert_eq!(with_literal_plus("?users/a+b@example.com//").as_deref(), Some(meant));
        for text in [meant, "?a/.+", "?a/x.+y", r"?a/\d+x", "?a/b+", "a/b+c"] {
            assert_eq!(with_literal_plus(text), None, "{text}");
        }
    }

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
