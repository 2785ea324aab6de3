//! Whether one selector that is not a set selects a path, and the range of paths that it can
//! select.

#[cfg(feature = "machine")]
use std::cell::OnceCell;

#[cfg(feature = "machine")]
use super::pattern::COMPARISON_WORK;
use super::pattern::Pattern;
use crate::topic::path::TopicPath;
use crate::topic::path_range::PathRange;

/// Which topics a selector selects relative to the paths that its pattern matches. The pattern is
/// matched against paths, so topics below a matching path are selected even if there is no topic at
/// that path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// No suffix: the matching paths.
    Itself,
    /// `/`: what is below them.
    Below,
    /// `//`: both.
    Branch,
}

/// One selector that is not a set.
#[derive(Debug, Clone)]
pub(super) struct Member {
    /// Its canonical text.
    pub(super) text: Box<str>,
    pub(super) form: Form,
}

/// Its parsed form.
#[derive(Debug, Clone)]
pub(super) enum Form {
    /// One path.
    Path(TopicPath),
    /// An expression that is plain text. If that is not a legal path, it selects nothing.
    Branch { root: Box<str>, reach: Reach },
    /// `lead` is empty or ends with a slash; a pattern for each segment after it, at least one.
    Split { lead: Box<str>, rest: Box<[Pattern]>, reach: Reach },
    /// A pattern for whole paths.
    Full { pattern: Box<Pattern>, reach: Reach },
}

/// A path whose comparison with the members of a set is estimated. Its slashes are counted once for all of them.
#[cfg(feature = "machine")]
pub(super) struct Measured<'a> {
    text: &'a str,
    with_ancestors: OnceCell<(usize, usize)>,
}

#[cfg(feature = "machine")]
impl<'a> Measured<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, with_ancestors: OnceCell::new() }
    }

    /// The number of paths at and above it, and their bytes.
    fn with_ancestors(&self) -> (usize, usize) {
        *self.with_ancestors.get_or_init(|| {
            let slashes = self.text.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
            slashes.fold((1, self.text.len()), |(count, bytes), (at, _)| (count + 1, bytes + at))
        })
    }
}

impl Member {
    /// It selects the topic at `path`.
    pub(super) fn matches(&self, path: &str) -> bool {
        match &self.form {
            Form::Path(selected) => selected.as_str() == path,
            Form::Branch { root, reach } => match path.strip_prefix(&**root) {
                Some("") => *reach != Reach::Below,
                Some(rest) => *reach != Reach::Itself && rest.starts_with('/'),
                None => false,
            },
            Form::Split { lead, rest, reach } => {
                path.strip_prefix(&**lead).is_some_and(|path| matches_segments(path, rest, *reach))
            }
            Form::Full { pattern, reach } => {
                (*reach != Reach::Below && pattern.matches(path))
                    || (*reach != Reach::Itself && pattern.matches_ancestor(path))
            }
        }
    }

    /// The most work that [`Self::matches`] takes for `path`.
    #[cfg(feature = "machine")]
    pub(super) fn work(&self, measured: &Measured<'_>) -> usize {
        let path = measured.text;
        let of_patterns = match &self.form {
            Form::Path(_) | Form::Branch { .. } => 0,
            Form::Split { lead, rest, .. } => path.strip_prefix(&**lead).map_or(0, |path| {
                let pairs = rest.iter().zip(path.split('/'));
                let works = pairs.map(|(pattern, segment)| pattern.work(1, segment.len()));
                works.fold(path.len(), usize::saturating_add)
            }),
            Form::Full { pattern, reach: Reach::Itself } => {
                match path.starts_with(pattern.beginning()) {
                    true => pattern.work(1, path.len()),
                    false => 0,
                }
            }
            Form::Full { pattern, .. } => {
                // The pattern is compared with every path above this one too.
                let (count, bytes) = measured.with_ancestors();
                match path.starts_with(pattern.beginning()) {
                    true => pattern.work(count, bytes).saturating_add(path.len()),
                    false => 2 * count * COMPARISON_WORK + bytes / 8,
                }
            }
        };
        of_patterns.saturating_add(COMPARISON_WORK + path.len() / 16)
    }

    /// The literal path that everything selected is at or below; none is the root.
    pub(super) fn prefix(&self) -> Option<TopicPath> {
        let text = match &self.form {
            Form::Path(path) => return Some(path.clone()),
            Form::Branch { root, .. } => Some(&**root),
            Form::Split { lead, .. } => lead.strip_suffix('/'),
            Form::Full { pattern, .. } => {
                // The last segment of the prefix may be incomplete.
                pattern.beginning().rsplit_once('/').map(|(whole, _)| whole)
            }
        };
        text.and_then(|text| TopicPath::parse(text).ok())
    }

    /// What each segment after the prefix ends with in all selected paths, as far as that is known.
    #[cfg(feature = "machine")]
    pub(super) fn endings(&self) -> impl Iterator<Item = &[u8]> {
        let patterns: &[Pattern] = match &self.form {
            Form::Split { rest, .. } => rest,
            _ => &[],
        };
        patterns.iter().map(Pattern::ending)
    }

    /// The smallest range of paths that contains every path with the selector's literal prefix.
    pub(super) fn range(&self) -> PathRange {
        match &self.form {
            Form::Path(path) => PathRange::exactly(path),
            Form::Branch { root, reach } => match (TopicPath::parse(root), reach) {
                (Ok(root), Reach::Itself) => PathRange::exactly(&root),
                (Ok(root), Reach::Below) => PathRange::below(&root),
                (Ok(root), Reach::Branch) => PathRange::branch(&root),
                (Err(_), _) => PathRange::empty(),
            },
            Form::Split { rest, .. } if rest.iter().any(|p| matches!(p, Pattern::Nothing)) => {
                PathRange::empty()
            }
            Form::Split { lead, rest, .. } => {
                let beginning = rest.first().map_or("", Pattern::beginning);
                PathRange::beginning_with(&format!("{lead}{beginning}"))
            }
            Form::Full { pattern, .. } if matches!(**pattern, Pattern::Nothing) => {
                PathRange::empty()
            }
            Form::Full { pattern, .. } => PathRange::beginning_with(pattern.beginning()),
        }
    }
}

fn matches_segments(path: &str, patterns: &[Pattern], reach: Reach) -> bool {
    let mut segments = path.split('/');
    for pattern in patterns {
        if !segments.next().is_some_and(|segment| pattern.matches(segment)) {
            return false;
        }
    }
    match reach {
        Reach::Itself => segments.next().is_none(),
        Reach::Below => segments.next().is_some(),
        Reach::Branch => true,
    }
}
