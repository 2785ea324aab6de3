//! JSON pointers: places in a JSON value.

use std::fmt;
use std::str::FromStr;

use super::scan::{Container, Scan, Token};
use super::unescape;
use crate::limits;

/// A place in a JSON value (RFC 6901): empty for the whole, else `/` before each name or index,
/// with `~0` for `~` and `~1` for `/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pointer {
    text: String,
    steps: Vec<String>,
}

/// A text that is not a JSON pointer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PointerError {
    /// It does not start with a slash.
    #[error("a JSON pointer is empty or starts with a slash; {text:?} does not")]
    NoSlash {
        /// What was given.
        text: String,
    },
    /// A tilde that is followed by neither 0 nor 1.
    #[error("in a JSON pointer ~ is written ~0 and / inside a name ~1; {text:?} has another ~")]
    Tilde {
        /// What was given.
        text: String,
    },
    /// Longer than [`limits::POINTER_BYTES_MAX`], or deeper than a JSON value can be.
    #[error(
        "a JSON pointer has at most {} bytes and {} steps",
        limits::POINTER_BYTES_MAX,
        limits::JSON_DEPTH_MAX
    )]
    TooLong,
}

impl Pointer {
    /// The pointer's text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The names and indices on the way to the place.
    pub(super) fn steps(&self) -> &[String] {
        &self.steps
    }

    /// The text of the value at this place; none when there is none or `text` is not well-formed.
    #[must_use]
    pub fn find<'a>(&self, text: &'a str) -> Option<&'a str> {
        let mut scan = Scan::new(text);
        // Containers 1 to `followed` of the open ones are on the path. `ahead` has, for each array among them, the number of
        // items before the searched one, until that item is reached.
        let (mut depth, mut followed) = (0_usize, 0_usize);
        let mut ahead: Vec<Option<usize>> = Vec::with_capacity(self.steps.len());
        // The next value is the one that the last followed container was searched for.
        let mut on_the_way = true;
        let mut found: Option<(usize, usize)> = None;
        // The target is open: where it starts, and the depth outside of it.
        let mut target: Option<(usize, usize)> = None;
        while let Some(token) = scan.next_token().ok()? {
            let (start, end) = scan.span();
            if let Token::Name(name) = token {
                let searched = self.steps.get(followed.wrapping_sub(1));
                on_the_way =
                    depth == followed && searched.is_some_and(|step| unescape(name) == *step);
                continue;
            }
            if let Token::Close(_) = token {
                if followed == depth {
                    followed -= 1;
                    ahead.pop();
                }
                depth -= 1;
                if let Some((begun, _)) = target.take_if(|(_, outside)| *outside == depth) {
                    found = Some((begun, end));
                }
                on_the_way = false;
                continue;
            }
            if depth > 0
                && depth == followed
                && let Some(left) = ahead.last_mut()
                && let Some(items) = *left
            {
                (on_the_way, *left) = (items == 0, items.checked_sub(1));
            }
            let is_target = on_the_way && followed == self.steps.len();
            if on_the_way {
                // An earlier member of the same name no longer counts.
                found = is_target.then_some((start, end));
            }
            if let Token::Open(container) = token {
                if is_target {
                    found = None;
                    target = Some((start, depth));
                } else if on_the_way {
                    let step = self.steps.get(followed).filter(|_| container == Container::Array);
                    ahead.push(step.and_then(|step| index_of(step)));
                    followed += 1;
                }
                depth += 1;
            }
            on_the_way = false;
        }
        found.and_then(|(start, end)| text.get(start..end))
    }
}

/// The index of which `step` is the decimal text, without leading zeros.
pub(super) fn index_of(step: &str) -> Option<usize> {
    let plain = step == "0" || !step.starts_with('0');
    step.parse().ok().filter(|_| plain && step.bytes().all(|byte| byte.is_ascii_digit()))
}

impl FromStr for Pointer {
    type Err = PointerError;

    fn from_str(text: &str) -> Result<Self, PointerError> {
        if text.len() > limits::POINTER_BYTES_MAX {
            return Err(PointerError::TooLong);
        }
        let mut steps = Vec::new();
        if !text.is_empty() {
            let Some(rest) = text.strip_prefix('/') else {
                return Err(PointerError::NoSlash { text: text.to_owned() });
            };
            for step in rest.split('/') {
                let tildes = step.matches('~').count();
                if tildes != step.matches("~0").count() + step.matches("~1").count() {
                    return Err(PointerError::Tilde { text: text.to_owned() });
                }
                steps.push(step.replace("~1", "/").replace("~0", "~"));
            }
        }
        if steps.len() > limits::JSON_DEPTH_MAX {
            return Err(PointerError::TooLong);
        }
        Ok(Self { text: text.to_owned(), steps })
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::topic::json::tests::any_json;

    proptest! {
        #[test]
        fn pointers_agree_with_serde_json(value in any_json(), pretty: bool) {
            let text = if pretty {
                serde_json::to_string_pretty(&value).unwrap()
            } else {
                value.to_string()
            };
            let mut open = vec![(String::new(), &value)];
            while let Some((pointer, expected)) = open.pop() {
                let found = pointer.parse::<Pointer>().unwrap().find(&text);
                let found: Option<serde_json::Value> = found.map(|t| serde_json::from_str(t).unwrap());
                prop_assert_eq!(found.as_ref(), Some(expected), "{} in {}", pointer, text);
                let missing = format!("{pointer}/none");
                prop_assert_eq!(missing.parse::<Pointer>().unwrap().find(&text), None);
                match expected {
                    serde_json::Value::Array(items) => {
                        for (index, item) in items.iter().enumerate() {
                            open.push((format!("{pointer}/{index}"), item));
                        }
                    }
                    serde_json::Value::Object(members) => {
                        for (name, member) in members {
                            let name = name.replace('~', "~0").replace('/', "~1");
                            open.push((format!("{pointer}/{name}"), member));
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}
