//! Finds the few of many patterns that can match a path.

use std::sync::Arc;

use imbl::OrdSet;

use crate::hash::digest;

/// One bit for each of the first segments of a pattern, set if that segment is literal.
type Shape = u8;

/// The names of patterns by their literal segments. A path costs one lookup for each shape that the patterns have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentIndex {
    /// With the digest of the literal segments. A name is `None` only in the bound of a range.
    names: OrdSet<(Shape, u64, Option<Arc<str>>)>,
}

impl SegmentIndex {
    /// Later segments of a pattern are not looked at.
    pub const SEGMENTS: usize = Shape::BITS as usize;

    /// Adds a pattern by the first segments of all paths that it matches; `None` is a wildcard.
    pub fn insert<'a>(&mut self, name: &str, segments: impl IntoIterator<Item = Option<&'a str>>) {
        let (shape, literals) = key_of(segments);
        self.names.insert((shape, literals, Some(name.into())));
    }

    /// Removes a pattern that was added with these segments.
    pub fn remove<'a>(&mut self, name: &str, segments: impl IntoIterator<Item = Option<&'a str>>) {
        let (shape, literals) = key_of(segments);
        self.names.remove(&(shape, literals, Some(Arc::<str>::from(name))));
    }

    /// The names of all patterns that match a path, and perhaps of others.
    pub fn candidates(&self, path: &str) -> impl Iterator<Item = &str> {
        let after = move |shape: Shape, literals: u64| {
            self.names.range((shape, literals, None::<Arc<str>>)..)
        };
        let first = self.names.get_min().map(|it| it.0);
        let shapes = std::iter::successors(first, move |shape| {
            after(shape.checked_add(1)?, 0).next().map(|it| it.0)
        });
        shapes.flat_map(move |shape| {
            let segments = (0..Shape::BITS).zip(path.split('/'));
            let segments = segments.map(|(at, text)| (shape & (1 << at) != 0).then_some(text));
            let (_, literals) = key_of(segments);
            let found =
                after(shape, literals).take_while(move |it| (it.0, it.1) == (shape, literals));
            found.filter_map(|it| it.2.as_deref())
        })
    }
}

fn key_of<'a>(segments: impl IntoIterator<Item = Option<&'a str>>) -> (Shape, u64) {
    let (mut shape, mut literals): (Shape, u64) = (0, 0);
    for (at, segment) in (0..Shape::BITS).zip(segments) {
        if let Some(text) = segment {
            shape |= 1 << at;
            literals = literals.rotate_left(7) ^ digest(text.as_bytes());
        }
    }
    (shape, literals)
}
