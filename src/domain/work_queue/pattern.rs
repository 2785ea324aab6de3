//! Selectors whose segments are literals or wildcards, so that they can be indexed and compared.

use crate::selector::{Selector, SelectorKind};

#[derive(Debug, Clone)]
pub(super) struct Pattern {
    /// `None` matches every segment.
    segments: Vec<Option<String>>,
    /// Whether it matches all longer paths that begin with the segments too.
    is_branch: bool,
}

impl Pattern {
    pub(super) fn of(selector: &Selector) -> Option<Self> {
        if !matches!(selector.kind(), SelectorKind::Path | SelectorKind::Split) {
            return None;
        }
        let text = selector.as_str().get(1..)?;
        let literals = selector.literal_segments(usize::MAX);
        let mut segments = Vec::new();
        for (place, written) in text.trim_matches('/').split('/').enumerate() {
            let literal = literals.get(place).copied().flatten();
            if literal.is_none() && written != ".*" {
                return None;
            }
            segments.push(literal.map(str::to_owned));
        }
        let is_branch = text.ends_with('/');
        if is_branch && !text.ends_with("//") {
            segments.push(None);
        }
        Some(Self { segments, is_branch })
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = Option<&str>> {
        self.segments.iter().map(Option::as_deref)
    }

    fn reaches(&self, other: &Self) -> bool {
        self.segments.len() == other.segments.len()
            || self.is_branch && self.segments.len() < other.segments.len()
    }

    /// Whether a path exists that both match.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        (self.reaches(other) || other.reaches(self))
            && self
                .segments()
                .zip(other.segments())
                .all(|(own, its)| own.is_none() || its.is_none() || own == its)
    }

    /// Whether it matches every path that the other pattern matches.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.reaches(other)
            && (self.is_branch || !other.is_branch)
            && self.segments().zip(other.segments()).all(|(own, its)| own.is_none() || own == its)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_compare_as_their_selectors_match() {
        let texts = [
            "a", ">a/b", "?a/", "?a//", "?a/.*", "?.*/b", "?.*//", "?a/b//", "?b/.*/", "?.*",
            r"?a\.b//",
        ];
        let mut paths: Vec<String> = ["a", "b", "c", "a.b"].map(str::to_owned).into();
        for _ in 0..3 {
            paths.extend(
                paths
                    .clone()
                    .iter()
                    .flat_map(|it| ["a", "b", "c"].map(|last| format!("{it}/{last}"))),
            );
        }
        let selectors = texts.map(|it| Selector::parse(it).unwrap());
        for (one, other) in
            selectors.iter().flat_map(|one| selectors.iter().map(move |other| (one, other)))
        {
            let [left, right] = [one, other].map(|it| Pattern::of(it).unwrap());
            let mut also =
                paths.iter().filter(|it| other.matches_str(it)).map(|it| one.matches_str(it));
            assert_eq!(left.overlaps(&right), also.clone().any(|it| it), "{one} {other}");
            assert_eq!(left.covers(&right), also.all(|it| it), "{one} {other}");
        }
        for text in ["?a/b.*", "*a/.*b", "#>a////>b", "?[ab]/c"] {
            assert!(Pattern::of(&Selector::parse(text).unwrap()).is_none(), "{text}");
        }
    }
}
