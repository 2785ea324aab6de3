//! A JSON patch (RFC 6902) for a topic's own value. It has the operations of the patches of views, and their limit of work.

use bytes::Bytes;

use super::change::{TOO_LARGE, bounded, operate};
use super::{Missing, PatchCharge, Work};
use crate::limits::{JSON_DEPTH_MAX, VALUE_BYTES_MAX};
use crate::outcome::Rejection;
use crate::topic::json::Tree;
use crate::topic::specification::TopicType;
use crate::topic::value;
use crate::views::parse::patch_operation;
use crate::views::specification::PatchOperation;

/// An explanation repeats no more of a patch.
const QUOTED_LETTERS_MAX: usize = 256;

/// The operations of a patch.
#[derive(Debug, Clone)]
pub struct JsonPatch(Vec<PatchOperation>);

/// Why a patch changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PatchFailure {
    /// The operation that has failed, counted from 1. `None` if the patch fails as a whole.
    pub operation: Option<u16>,
    pub reason: Rejection,
}

impl JsonPatch {
    /// Reads a patch, which can be as long as a value.
    ///
    /// # Errors
    /// The first mistake, for the author of the patch.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        value::check(TopicType::Json, Some(text)).map_err(|error| error.to_string())?;
        let Some(Tree::Array(written)) = std::str::from_utf8(text).ok().and_then(Tree::parse)
        else {
            let example = r#"[{"op":"replace","path":"/bid","value":5}]"#;
            return Err(format!("a patch must be an array of operations, such as {example}"));
        };
        let operations = written.iter().zip(1_usize..).map(|(operation, number)| {
            let read = patch_operation(operation).and_then(checked);
            read.map_err(|mistake| format!("operation {number}: {}", shortened(&mistake)))
        });
        operations.collect::<Result<_, _>>().map(Self)
    }

    /// The patched JSON value, without white space. Numbers keep their digits, and members their order.
    ///
    /// # Errors
    /// [`PatchFailure`], which [`explain`](Self::explain) puts into words.
    pub fn apply(&self, value: Option<&[u8]>) -> Result<Bytes, PatchFailure> {
        let of_whole = |reason| PatchFailure { operation: None, reason };
        let tree = value.and_then(|it| std::str::from_utf8(it).ok()).and_then(Tree::parse);
        let mut tree = tree.ok_or_else(|| of_whole(Rejection::PatchFailed))?;
        let work = Work { patches: PatchCharge::Limited, ..Work::default() };
        for (operation, number) in self.0.iter().zip(1_usize..) {
            charge(operation, &tree, &work)
                .and_then(|()| operate(operation, &mut tree, &work))
                .map_err(|missing| PatchFailure {
                    operation: u16::try_from(number).ok(),
                    reason: reason_of(operation, &missing, &work),
                })?;
        }
        let mut text = String::new();
        tree.write(&mut text);
        match text.len() <= VALUE_BYTES_MAX {
            true => Ok(text.into()),
            false => Err(of_whole(Rejection::ValueTooLarge)),
        }
    }

    /// Says which operation has failed, and why. `None` if the reason is not in the patch.
    #[must_use]
    pub fn explain(&self, PatchFailure { operation, reason }: PatchFailure) -> Option<String> {
        let cause = match (reason, operation) {
            (Rejection::PatchFailed, None) => "the topic has no value yet; set it first".to_owned(),
            (Rejection::PatchFailed, _) => "the value has no such place".to_owned(),
            (Rejection::UnsatisfiedConstraint, Some(_)) => "the value differs there".to_owned(),
            (Rejection::TooExpensive, Some(_)) => {
                "use fewer operations, or set the whole value".to_owned()
            }
            (Rejection::ValueTooLarge, _) => format!(
                "the result can have at most {VALUE_BYTES_MAX} bytes and {JSON_DEPTH_MAX} levels"
            ),
            _ => return None,
        };
        let Some(number) = operation else { return Some(cause) };
        let named = described(self.0.get(usize::from(number).checked_sub(1)?)?);
        Some(format!("operation {number} ({}): {cause}", shortened(&named)))
    }
}

/// The RFC forbids a move into the moved value. In an array it would end up in the next item.
fn checked(operation: PatchOperation) -> Result<PatchOperation, String> {
    if let PatchOperation::Move { from, to } = &operation
        && to.as_str().strip_prefix(from.as_str()).is_some_and(|rest| rest.starts_with('/'))
    {
        return Err("a value cannot be moved into itself".to_owned());
    }
    Ok(operation)
}

/// Counts the searches and comparisons, which a view need not count because it has few operations.
fn charge(operation: &PatchOperation, value: &Tree<'_>, work: &Work) -> Result<(), Missing> {
    match operation {
        PatchOperation::Replace(place, _) | PatchOperation::Copy { from: place, .. } => {
            work.add_place(value, place)
        }
        PatchOperation::Test(place, _) => {
            work.add_place(value, place)?;
            value.find(place).map_or(Ok(()), |found| bounded(found, work))
        }
        PatchOperation::Add(..) | PatchOperation::Remove(_) | PatchOperation::Move { .. } => Ok(()),
    }
}

fn reason_of(operation: &PatchOperation, missing: &Missing, work: &Work) -> Rejection {
    match (operation, missing) {
        _ if work.check().is_err() => Rejection::TooExpensive,
        (_, Missing::Failed(why)) if why == TOO_LARGE => Rejection::ValueTooLarge,
        (PatchOperation::Test(..), _) => Rejection::UnsatisfiedConstraint,
        _ => Rejection::PatchFailed,
    }
}

fn described(operation: &PatchOperation) -> String {
    let (name, from, place) = match operation {
        PatchOperation::Add(place, _) => ("add", None, place),
        PatchOperation::Remove(place) => ("remove", None, place),
        PatchOperation::Replace(place, _) => ("replace", None, place),
        PatchOperation::Test(place, _) => ("test", None, place),
        PatchOperation::Move { from, to } => ("move", Some(from), to),
        PatchOperation::Copy { from, to } => ("copy", Some(from), to),
    };
    match from {
        Some(from) => format!("{name} {:?} to {:?}", from.as_str(), place.as_str()),
        None => format!("{name} {:?}", place.as_str()),
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(QUOTED_LETTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patched(value: &str, operations: &[String]) -> Result<Bytes, (u16, String)> {
        let patch = JsonPatch::parse(format!("[{}]", operations.join(",")).as_bytes()).unwrap();
        let result = patch.apply(Some(value.as_bytes()));
        result.map_err(|failure| (failure.reason.code(), patch.explain(failure).unwrap()))
    }

    fn copy(from: &str, path: &str) -> String {
        format!(r#"{{"op":"copy","from":"{from}","path":"{path}"}}"#)
    }

    fn with(op: &str, path: &str, value: &str) -> String {
        format!(r#"{{"op":"{op}","path":"{path}","value":{value}}}"#)
    }

    #[test]
    fn numbers_keep_their_digits_and_members_their_order() {
        let operations = [with("test", "/z", "1.1"), with("add", "/b", "0.12345678901234567890")];
        assert_eq!(
            patched(r#"{"z": 1.10, "a": 12345678901234567890123}"#, &operations).unwrap(),
            r#"{"z":1.10,"a":12345678901234567890123,"b":0.12345678901234567890}"#
        );
    }

    #[test]
    fn a_failure_names_its_operation() {
        let text = r#"operation 2 (copy "/c" to "/d"): the value has no such place"#;
        let failed = patched(r#"{"a":1}"#, &[copy("/a", "/b"), copy("/c", "/d")]);
        assert_eq!(failed, Err((330, text.to_owned())));
        let text = r#"operation 1 (test "/a"): the value differs there"#;
        assert_eq!(patched(r#"{"a":1}"#, &[with("test", "/a", "2")]), Err((306, text.to_owned())));
    }

    #[test]
    fn mistakes_are_found_before_a_value_is_known() {
        for (text, expected) in [
            ("[", "the JSON value is not well-formed"),
            ("{}", "a patch must be an array"),
            (
                r#"[{"op":"add","path":"/a"}]"#,
                "operation 1: an operation of the patch has no value",
            ),
            (
                r#"[{"op":"move","from":"/0","path":"/0/a"}]"#,
                "operation 1: a value cannot be moved",
            ),
        ] {
            let mistake = JsonPatch::parse(text.as_bytes()).unwrap_err();
            assert!(mistake.starts_with(expected), "{mistake}");
        }
    }

    #[test]
    fn size_depth_and_work_are_limited() {
        let code =
            |value: &str, operations: Vec<String>| patched(value, &operations).unwrap_err().0;
        let long = |bytes| format!(r#"{{"a":"{}"}}"#, "x".repeat(bytes));
        assert_eq!(
            code(&long(1_000), (0..40).map(|it| copy("", &format!("/{it}"))).collect()),
            308
        );
        assert_eq!(code("{}", (0..8).map(|it| copy("", &"/a".repeat(1 << it))).collect()), 308);
        assert_eq!(code(&long(600_000), vec![copy("/a", "/b")]), 308);
        let members: Vec<String> = (0..50_000).map(|it| format!("\"{it}\":0")).collect();
        let wide = format!("{{{}}}", members.join(","));
        assert_eq!(code(&wide, vec![with("replace", "/0", "1"); 1_000]), 321);
        let removal = r#"{"op":"remove","path":"/a"}"#.to_owned();
        assert!(patched(&long(VALUE_BYTES_MAX - 100), &[copy("/a", "/b"), removal]).is_ok());
    }
}
