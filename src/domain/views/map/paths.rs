//! The paths of reference topics, and the part of the value that belongs to each.

use super::{Missing, Work};
use crate::limits;
use crate::topic::json::{Pointer, Scan, Token, children, unescape};
use crate::topic::path::TopicPath;
use crate::views::specification::{Fragment, ViewOptions};

/// A path that is being put together, and the part of the value that its next directive reads.
#[derive(Debug, Clone)]
pub(super) struct Branch<'a> {
    pub(super) path: String,
    pub(super) value: &'a str,
}

impl Branch<'_> {
    /// Appends a text to the path, with `separator` in place of slashes. False if no path is so long: the path stays as it
    /// is then, and `missing` has the reason.
    fn append(&mut self, text: &str, separator: &str, missing: &mut Option<Missing>) -> bool {
        let slashes = text.matches('/').count();
        let bytes = text.len() - slashes + slashes.saturating_mul(separator.len());
        if self.path.len().saturating_add(bytes) > limits::PATH_BYTES_MAX {
            *missing = Some(Missing::LongPath);
            return false;
        }
        for (at, part) in text.split('/').enumerate() {
            self.path.push_str(if at == 0 { "" } else { separator });
            self.path.push_str(part);
        }
        true
    }
}

/// The path of a reference topic that depends on the source's path only.
pub(super) fn by_path(fragments: &[Fragment], source: &TopicPath) -> Result<TopicPath, Missing> {
    let mut path = String::with_capacity(source.as_str().len());
    for fragment in fragments {
        match fragment {
            Fragment::Text(text) => path.push_str(text),
            Fragment::Segments { start, count } => {
                path.push_str(segments(source, *start, *count)?);
            }
            Fragment::Scalar(_) | Fragment::Expand { .. } => return Err(Missing::NoValue),
        }
    }
    TopicPath::parse(&path).map_err(|_| Missing::IllegalPath(path))
}

/// Some segments of a path, at least one.
fn segments(path: &TopicPath, start: usize, count: Option<usize>) -> Result<&str, Missing> {
    let path = path.as_str();
    let from = match start.checked_sub(1) {
        None => Some(0),
        Some(slash) => path.match_indices('/').nth(slash).map(|(at, _)| at + 1),
    };
    let rest = from.and_then(|from| path.get(from..)).ok_or(Missing::NoSegment(start))?;
    let end = count.and_then(|count| rest.match_indices('/').nth(count.saturating_sub(1)));
    Ok(end.and_then(|(at, _)| rest.get(..at)).unwrap_or(rest))
}

/// The paths that a value leads to, at most [`limits::VIEW_EXPANDED_MAX`], and why one is missing.
pub(super) fn branches<'a>(
    fragments: &[Fragment],
    options: &ViewOptions,
    source: &TopicPath,
    value: &'a str,
    work: &Work,
) -> (Vec<Branch<'a>>, Option<Missing>) {
    let mut branches = vec![Branch { path: String::new(), value }];
    let mut missing = None;
    let separator = options.separator.as_deref().unwrap_or("/");
    for fragment in fragments {
        if let Err(reason) = work.check() {
            return (Vec::new(), Some(reason));
        }
        match fragment {
            Fragment::Text(text) => {
                branches.retain_mut(|branch| branch.append(text, "/", &mut missing));
            }
            Fragment::Segments { start, count } => match segments(source, *start, *count) {
                Ok(text) => {
                    branches.retain_mut(|branch| branch.append(text, "/", &mut missing));
                }
                Err(reason) => return (Vec::new(), Some(reason)),
            },
            Fragment::Scalar(pointer) => branches.retain_mut(|branch| {
                let Some(text) = scalar(pointer, branch.value, work) else {
                    missing = Some(Missing::NoScalar(pointer.to_string()));
                    return false;
                };
                branch.append(&text, separator, &mut missing)
            }),
            Fragment::Expand { items, key } => {
                let mut expanded = Vec::new();
                for branch in &branches {
                    let is_little = work.add(branch.value.len()).is_ok();
                    match items.find(branch.value).filter(|_| is_little) {
                        Some(part) => {
                            let key = key.as_ref();
                            expand(branch, part, key, separator, work, &mut expanded, &mut missing);
                        }
                        None => missing = Some(Missing::NothingToExpand(items.to_string())),
                    }
                }
                if expanded.is_empty() {
                    missing.get_or_insert_with(|| Missing::NothingToExpand(items.to_string()));
                }
                branches = expanded;
            }
        }
    }
    (branches, missing)
}

/// One branch for each child of a part of the value; a text or number is its own only child, and has no name.
fn expand<'a>(
    branch: &Branch<'a>,
    part: &'a str,
    key: Option<&Pointer>,
    separator: &str,
    work: &Work,
    expanded: &mut Vec<Branch<'a>>,
    missing: &mut Option<Missing>,
) {
    let room = limits::VIEW_EXPANDED_MAX.saturating_sub(expanded.len());
    let Some(children) = children(part, room) else {
        if room > 0 {
            expanded.push(Branch { path: branch.path.clone(), value: part });
        }
        return;
    };
    for (name, value) in children {
        let named = key.and_then(|key| scalar(key, value, work));
        let name = named.unwrap_or_else(|| name.into_owned());
        let mut child = Branch { path: branch.path.clone(), value };
        if child.append(&name, separator, missing) {
            expanded.push(child);
        }
    }
}

/// The text, number or word at a place of a value.
fn scalar(pointer: &Pointer, value: &str, work: &Work) -> Option<String> {
    work.add(value.len()).ok()?;
    match Scan::new(pointer.find(value)?).next_token().ok()?? {
        Token::String(escaped) => Some(unescape(escaped).into_owned()),
        Token::Number(number) => Some(number.to_owned()),
        Token::Boolean(boolean) => Some(boolean.to_string()),
        Token::Null => Some("null".to_owned()),
        _ => None,
    }
}
