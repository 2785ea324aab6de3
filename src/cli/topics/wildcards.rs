//! Refuses a selector that is written with the wildcards of MQTT or of a shell. It is a legal path, so the cluster would
//! accept it, and select nothing.

use crate::failure::Failure;

/// Refuses a selector that probably means other topics than it selects, and names both readings.
pub(crate) fn check(selector: &str) -> anyhow::Result<()> {
    quorate_client::wildcards::check(selector)
        .map_err(|error| Failure::usage(error.to_string()))?;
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
}
