//! A JSON value as a tree, for changes of its parts. Numbers keep their spelling, and objects the order of their members.
//! Of members with the same name the last one counts.

use std::borrow::Cow;

use super::pointer::Pointer;
use super::scan::{Container, Scan, Token};
use super::unescape;

/// A JSON value. Its texts are borrowed from the one that it was read from, where nothing had to be unescaped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Tree<'a> {
    Null,
    Boolean(bool),
    /// As written.
    Number(Cow<'a, str>),
    /// Without escapes.
    String(Cow<'a, str>),
    Array(Vec<Self>),
    Object(Vec<(Cow<'a, str>, Self)>),
}

impl<'a> Tree<'a> {
    /// The value that a text is; none if it is not well-formed.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let mut scan = Scan::new(text);
        // The open containers, each with its name in the one around it.
        let mut open: Vec<(Cow<'a, str>, Self)> = Vec::new();
        let mut name = Cow::Borrowed("");
        loop {
            let value = match scan.next_token().ok()?? {
                Token::Name(escaped) => {
                    name = unescape(escaped);
                    continue;
                }
                Token::Open(container) => {
                    let empty = match container {
                        Container::Array => Self::Array(Vec::new()),
                        Container::Object => Self::Object(Vec::new()),
                    };
                    open.push((std::mem::take(&mut name), empty));
                    continue;
                }
                Token::Close(_) => {
                    let (its_name, value) = open.pop()?;
                    name = its_name;
                    value
                }
                Token::String(escaped) => Self::String(unescape(escaped)),
                Token::Number(number) => Self::Number(Cow::Borrowed(number)),
                Token::Boolean(boolean) => Self::Boolean(boolean),
                Token::Null => Self::Null,
            };
            match open.last_mut() {
                None => return scan.next_token().ok()?.is_none().then_some(value),
                Some((_, Self::Array(items))) => items.push(value),
                Some((_, Self::Object(members))) => {
                    members.push((std::mem::take(&mut name), value));
                }
                Some(_) => return None,
            }
        }
    }

    /// The value at a place.
    pub(crate) fn find(&self, pointer: &Pointer) -> Option<&Self> {
        pointer.steps().iter().try_fold(self, |value, step| value.child(step))
    }

    fn child(&self, step: &str) -> Option<&Self> {
        match self {
            Self::Array(items) => items.get(index(step)?),
            Self::Object(members) => {
                members.iter().rfind(|(name, _)| name == step).map(|(_, value)| value)
            }
            _ => None,
        }
    }

    fn child_mut(&mut self, step: &str) -> Option<&mut Self> {
        match self {
            Self::Array(items) => items.get_mut(index(step)?),
            Self::Object(members) => {
                members.iter_mut().rfind(|(name, _)| name == step).map(|(_, value)| value)
            }
            _ => None,
        }
    }

    /// Sets the value at a place: a member is added if there is none, an item only at the end. False if there is nothing
    /// that could hold it.
    pub(crate) fn set(&mut self, pointer: &Pointer, value: Self) -> bool {
        self.put(pointer, value, false)
    }

    /// As [`Self::set`], but an item is put before the one at its place.
    pub(crate) fn insert(&mut self, pointer: &Pointer, value: Self) -> bool {
        self.put(pointer, value, true)
    }

    fn put(&mut self, pointer: &Pointer, value: Self, inserts: bool) -> bool {
        let Some((last, above)) = pointer.steps().split_last() else {
            *self = value;
            return true;
        };
        match self.below(above) {
            Some(Self::Object(members)) => {
                match members.iter_mut().rfind(|(name, _)| name == last) {
                    Some((_, former)) => *former = value,
                    None => members.push((Cow::Owned(last.clone()), value)),
                }
                true
            }
            Some(Self::Array(items)) => {
                let at = if last == "-" { Some(items.len()) } else { index(last) };
                match at.filter(|at| *at <= items.len()) {
                    Some(at) if inserts || at == items.len() => items.insert(at, value),
                    Some(at) => {
                        if let Some(item) = items.get_mut(at) {
                            *item = value;
                        }
                    }
                    None => return false,
                }
                true
            }
            _ => false,
        }
    }

    /// Removes the value at a place, which cannot be the whole.
    pub(crate) fn remove(&mut self, pointer: &Pointer) -> Option<Self> {
        let (last, above) = pointer.steps().split_last()?;
        match self.below(above)? {
            Self::Object(members) => {
                let at = members.iter().rposition(|(name, _)| name == last)?;
                let (_, removed) = members.remove(at);
                members.retain(|(name, _)| name != last);
                Some(removed)
            }
            Self::Array(items) => {
                let at = index(last).filter(|at| *at < items.len())?;
                Some(items.remove(at))
            }
            _ => None,
        }
    }

    fn below(&mut self, steps: &[String]) -> Option<&mut Self> {
        let mut value = self;
        for step in steps {
            value = value.child_mut(step)?;
        }
        Some(value)
    }

    /// Bytes of its text, about, and levels of nesting.
    #[inline]
    pub(crate) fn size(&self) -> (usize, usize) {
        match self {
            Self::Null | Self::Boolean(_) => (5, 0),
            Self::Number(text) | Self::String(text) => (text.len() + 2, 0),
            Self::Array(items) => Self::size_of_container(items.iter().map(|item| (0, item))),
            Self::Object(members) => {
                Self::size_of_container(members.iter().map(|(name, value)| (name.len() + 3, value)))
            }
        }
    }

    /// `children` come with the bytes of their names.
    fn size_of_container<'t>(children: impl Iterator<Item = (usize, &'t Self)>) -> (usize, usize)
    where
        'a: 't,
    {
        children.fold((2, 1), |(bytes, levels), (name, child)| {
            let (more, deeper) = child.size();
            (bytes + name + more + 1, levels.max(deeper + 1))
        })
    }

    /// The members that are searched and the items that are shifted when a value is inserted or removed at a place.
    pub(crate) fn passed(&self, pointer: &Pointer) -> usize {
        let (mut passed, mut value) = (0, Some(self));
        for (step, number) in pointer.steps().iter().zip(1..) {
            passed += match value {
                Some(Self::Object(members)) => members.len(),
                Some(Self::Array(items)) if number == pointer.steps().len() => {
                    index(step).map_or(0, |at| items.len().saturating_sub(at))
                }
                _ => 0,
            };
            value = value.and_then(|value| value.child(step));
        }
        passed
    }

    /// The number of values in it, itself included.
    pub(crate) fn values(&self) -> usize {
        1 + match self {
            Self::Array(items) => items.iter().map(Self::values).sum(),
            Self::Object(members) => members.iter().map(|(_, value)| value.values()).sum(),
            _ => 0,
        }
    }

    /// Appends the value's text, without white space between its tokens.
    pub(crate) fn write(&self, to: &mut String) {
        match self {
            Self::Null => to.push_str("null"),
            Self::Boolean(boolean) => to.push_str(if *boolean { "true" } else { "false" }),
            Self::Number(text) => to.push_str(text),
            Self::String(text) => write_string(text, to),
            Self::Array(items) => {
                to.push('[');
                for (at, item) in items.iter().enumerate() {
                    to.push_str(if at == 0 { "" } else { "," });
                    item.write(to);
                }
                to.push(']');
            }
            Self::Object(members) => {
                to.push('{');
                for (at, (name, value)) in members.iter().enumerate() {
                    to.push_str(if at == 0 { "" } else { "," });
                    write_string(name, to);
                    to.push(':');
                    value.write(to);
                }
                to.push('}');
            }
        }
    }
}

fn write_string(text: &str, to: &mut String) {
    let is_plain = text.bytes().all(|byte| byte >= 0x20 && !matches!(byte, b'"' | b'\\'));
    if is_plain {
        to.push('"');
        to.push_str(text);
        to.push('"');
    } else {
        to.push_str(&serde_json::Value::from(text).to_string());
    }
}

/// The number of an item: decimal digits without leading zeros.
fn index(step: &str) -> Option<usize> {
    let is_plain = step == "0" || !step.starts_with('0');
    let is_number = is_plain && step.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { step.parse().ok() } else { None }
}

/// The members of an object, or the items of an array with their numbers: at most `limit`. None for any other value, or
/// one that is not well-formed.
pub(crate) fn children(text: &str, limit: usize) -> Option<Vec<(Cow<'_, str>, &str)>> {
    let mut scan = Scan::new(text);
    let Token::Open(container) = scan.next_token().ok()?? else { return None };
    let mut found: Vec<(Cow<'_, str>, &str)> = Vec::new();
    let (mut name, mut depth, mut start) = (Cow::Borrowed(""), 1_usize, 0);
    while found.len() < limit {
        let token = scan.next_token().ok()??;
        let (from, to) = scan.span();
        match token {
            Token::Name(escaped) => {
                if depth == 1 {
                    name = unescape(escaped);
                }
                continue;
            }
            Token::Open(_) => {
                if depth == 1 {
                    start = from;
                }
                depth += 1;
                continue;
            }
            Token::Close(_) => {
                depth -= 1;
                if depth == 0 {
                    break;
                }
            }
            _ if depth == 1 => start = from,
            _ => {}
        }
        if depth == 1 {
            let child = text.get(start..to)?;
            let name = match container {
                Container::Object => std::mem::take(&mut name),
                Container::Array => Cow::Owned(found.len().to_string()),
            };
            found.push((name, child));
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::topic::json::tests::any_json;

    fn pointer(text: &str) -> Pointer {
        text.parse().unwrap()
    }

    fn text(tree: &Tree<'_>) -> String {
        let mut text = String::new();
        tree.write(&mut text);
        text
    }

    #[test]
    fn parts_are_found_set_and_removed() {
        let mut tree = Tree::parse(r#" {"a": [1.50, "x\ny"], "b": {}, "a~": null} "#).unwrap();
        assert_eq!(tree.find(&pointer("/a/0")), Some(&Tree::Number("1.50".into())));
        assert_eq!(tree.find(&pointer("/a/2")), None);
        assert!(tree.set(&pointer("/a/0"), Tree::Boolean(true)));
        assert!(tree.set(&pointer("/a/-"), Tree::Null));
        assert!(tree.insert(&pointer("/a/0"), Tree::Number("0".into())));
        assert!(tree.set(&pointer("/b/c"), Tree::String("\"".into())));
        for missing in ["/c/d", "/a/9", "/a~0/x", "/a/01"] {
            assert!(!tree.set(&pointer(missing), Tree::Null), "{missing}");
        }
        assert_eq!(tree.remove(&pointer("/a~0")), Some(Tree::Null));
        assert_eq!(tree.remove(&pointer("/a~0")), None);
        assert_eq!(text(&tree), r#"{"a":[0,true,"x\ny",null],"b":{"c":"\""}}"#);
        assert_eq!(Tree::parse("[1,]"), None);
    }

    #[test]
    fn children_are_named_or_numbered() {
        let found = |text: &str| -> Option<Vec<String>> {
            let children = children(text, 3)?;
            Some(children.iter().map(|(name, child)| format!("{name}={child}")).collect())
        };
        let names = |all: &[&str]| Some(all.iter().map(|one| (*one).to_owned()).collect());
        assert_eq!(
            found(r#"{"a":1, "b\u0031": {"c": [2]} , "":"x"}"#),
            names(&["a=1", r#"b1={"c": [2]}"#, r#"="x""#])
        );
        assert_eq!(found("[[1,[2]], {} ,3,4]"), names(&["0=[1,[2]]", "1={}", "2=3"]));
        assert_eq!(found("[]"), names(&[]));
        assert_eq!(found("5"), None);
        assert_eq!(found("[1"), None);
    }

    proptest! {
        #[test]
        fn a_tree_is_written_as_it_was_read(value in any_json()) {
            let written = value.to_string();
            let tree = Tree::parse(&written).unwrap();
            let again = text(&tree);
            prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&again).unwrap(), value);
            prop_assert_eq!(Tree::parse(&again), Some(tree));
        }
    }
}
