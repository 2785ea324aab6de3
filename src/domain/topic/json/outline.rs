//! The places of all values in a JSON text, for following many pointers after one pass.

use std::borrow::Cow;

use super::pointer::{Pointer, index_of};
use super::scan::{Scan, Token};
use super::unescape;

/// The values of a text in the order in which they begin.
#[derive(Debug)]
pub(crate) struct Outline<'a> {
    text: &'a str,
    values: Vec<Place>,
    /// The names of members, without escapes.
    names: Vec<Cow<'a, str>>,
}

/// One value. The numbers are small, since a text may have half a million values.
#[derive(Debug, Clone, Copy)]
struct Place {
    start: u32,
    end: u32,
    /// The number of the first value that is not a part of this one.
    after: u32,
    /// If it is a member, the number of its name.
    name: u32,
}

impl<'a> Outline<'a> {
    /// None if the text is not well-formed.
    pub(crate) fn of(text: &'a str) -> Option<Self> {
        u32::try_from(text.len()).ok()?;
        let (mut values, mut names) = (Vec::<Place>::new(), Vec::new());
        let (mut scan, mut open) = (Scan::new(text), Vec::<usize>::new());
        while let Some(token) = scan.next_token().ok()? {
            let (start, end) = scan.span();
            let (start, end, count) = (start as u32, end as u32, values.len() as u32);
            match token {
                Token::Name(escaped) => names.push(unescape(escaped)),
                Token::Close(_) => {
                    let container = values.get_mut(open.pop()?)?;
                    (container.end, container.after) = (end, count);
                }
                value => {
                    if let Token::Open(_) = value {
                        open.push(values.len());
                    }
                    let name = names.len().saturating_sub(1) as u32;
                    values.push(Place { start, end, after: count + 1, name });
                }
            }
        }
        Some(Self { text, values, names })
    }

    /// The same as [`Pointer::find`] in the text.
    pub(crate) fn find(&self, pointer: &Pointer) -> Option<&'a str> {
        let found = pointer.steps().iter().try_fold(0, |value, step| self.child(value, step))?;
        let place = self.values.get(found)?;
        self.text.get(place.start as usize..place.end as usize)
    }

    fn child(&self, value: usize, step: &str) -> Option<usize> {
        let parent = self.values.get(value)?;
        let is_inside = |child: &usize| *child < parent.after as usize;
        let next = |child: &usize| Some(self.values.get(*child)?.after as usize).filter(is_inside);
        let mut children = std::iter::successors(Some(value + 1).filter(is_inside), next);
        let is_named = |child: &usize| {
            let name = self.values.get(*child).and_then(|it| self.names.get(it.name as usize));
            name.is_some_and(|name| name == step)
        };
        match self.text.as_bytes().get(parent.start as usize)? {
            b'{' => children.filter(is_named).last(),
            _ => children.nth(index_of(step)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_finds_what_a_pointer_finds() {
        let steps = ["", "/", "/a", "/b", "/0", "/1", "/2", "/01"];
        let mut found = 0;
        for text in [
            r#" {"a": [1, {"b": null}, [] ], "\u0062": {"a": "x", "0": {}}, "": 2} "#,
            r#"{"a": {"b": 1}, "b": [[0, 1], 2], "a": 3}"#,
            r#"[{"a": [true]}, "a", [[], [5]]]"#,
            "7",
            "[1,",
        ] {
            let outline = Outline::of(text);
            for number in 0..steps.len().pow(3) {
                let pointer = [1, 8, 64].map(|unit| steps[number / unit % 8]).concat();
                let pointer: Pointer = pointer.parse().unwrap();
                let value = outline.as_ref().and_then(|outline| outline.find(&pointer));
                assert_eq!(value, pointer.find(text), "{pointer} in {text}");
                found += usize::from(value.is_some());
            }
        }
        assert!(found > 50);
    }
}
