//! Carries out transformations and insertions.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::{Look, Missing, Work};
use crate::limits::{JSON_DEPTH_MAX, VALUE_BYTES_MAX, VIEW_MATCHED_BYTES_MAX};
use crate::topic::json::{Pointer, Scan, Token, Tree};
use crate::topic::path::TopicPath;
use crate::views::decimal::Decimal;
use crate::views::map::paths::{Branch, branches};
use crate::views::specification::{
    Arithmetic, Calculation, Condition, Format, Insertion, Operand, Operation, Origin,
    PatchOperation, Process, Relation, Transformation, ViewSpecification,
};

/// Why a change fails whose result would be over the limits.
pub(super) const TOO_LARGE: &str = "it becomes too large or too deep";

/// The text of a value after all changes; `text` itself if the view makes none.
pub(super) fn changed<'a>(
    view: &ViewSpecification,
    path: &TopicPath,
    text: &'a str,
    look: Look<'_>,
    work: &Work,
) -> Result<Cow<'a, str>, Missing> {
    if view.transformations.is_empty() && view.insertions.is_empty() {
        return Ok(Cow::Borrowed(text));
    }
    let mut inserted: Vec<Option<String>> = Vec::with_capacity(view.insertions.len());
    for insertion in &view.insertions {
        inserted.push(found(insertion, view, path, text, look, work)?);
    }
    work.add(text.len())?;
    let mut value = Tree::parse(text).ok_or(Missing::NoValue)?;
    for transformation in &view.transformations {
        value = match transformation {
            Transformation::Patch(operations) => patched(operations, value, work)?,
            Transformation::Process(process) => processed(process, value, work)?,
        };
    }
    for (insertion, text) in view.insertions.iter().zip(&inserted) {
        insert(insertion, text.as_deref(), &mut value, work)?;
    }
    let mut written = String::new();
    value.write(&mut written);
    work.add(written.len())?;
    Ok(Cow::Owned(written))
}

/// The text of the value to be inserted.
fn found(
    insertion: &Insertion,
    view: &ViewSpecification,
    source: &TopicPath,
    value: &str,
    look: Look<'_>,
    work: &Work,
) -> Result<Option<String>, Missing> {
    let (mut branches, _) = branches(&insertion.path, &view.options, source, value, work);
    let path = branches.pop().and_then(|Branch { path, .. }| TopicPath::parse(&path).ok());
    let Some(text) = path.and_then(|path| look(&path)) else { return Ok(None) };
    // It is read again for each path of the source.
    work.add(text.len())?;
    Ok(match &insertion.key {
        Some(key) => key.find(&text).map(str::to_owned),
        None => Some(text),
    })
}

fn insert<'a>(
    insertion: &'a Insertion,
    text: Option<&'a str>,
    value: &mut Tree<'a>,
    work: &Work,
) -> Result<(), Missing> {
    let inserted = text.and_then(Tree::parse).or_else(|| insertion.default.clone());
    let Some(inserted) = inserted else { return Ok(()) };
    match value.set(&insertion.at, inserted) {
        true => bounded(value, work),
        false => Err(failed("nothing holds", &insertion.at)),
    }
}

fn failed(what: &str, pointer: &Pointer) -> Missing {
    Missing::Failed(format!("{what} {:?}", pointer.as_str()))
}

/// Copies of copies grow exponentially.
pub(super) fn bounded(value: &Tree<'_>, work: &Work) -> Result<(), Missing> {
    fits(value, 0, work)
}

/// Whether a value can be put below so many levels. It is checked before: functions that call themselves for each level
/// walk over the result, also when it is dropped.
fn fits(value: &Tree<'_>, above: usize, work: &Work) -> Result<(), Missing> {
    let (bytes, levels) = value.size();
    work.add(bytes)?;
    match bytes <= 2 * VALUE_BYTES_MAX && above + levels <= JSON_DEPTH_MAX {
        true => Ok(()),
        false => Err(Missing::Failed(TOO_LARGE.to_owned())),
    }
}

/// The levels above a place.
fn levels_above(pointer: &Pointer) -> usize {
    pointer.as_str().matches('/').count()
}

fn patched<'a>(
    operations: &'a [PatchOperation],
    mut value: Tree<'a>,
    work: &Work,
) -> Result<Tree<'a>, Missing> {
    for operation in operations {
        operate(operation, &mut value, work)?;
    }
    bounded(&value, work)?;
    Ok(value)
}

/// Carries out one operation of a patch.
pub(super) fn operate<'a>(
    operation: &'a PatchOperation,
    value: &mut Tree<'a>,
    work: &Work,
) -> Result<(), Missing> {
    match operation {
        PatchOperation::Add(place, _)
        | PatchOperation::Remove(place)
        | PatchOperation::Copy { to: place, .. } => work.add_place(value, place)?,
        PatchOperation::Move { from, to } => {
            work.add_place(value, from)?;
            work.add_place(value, to)?;
        }
        PatchOperation::Replace(..) | PatchOperation::Test(..) => {}
    }
    let (is_done, pointer) = match operation {
        PatchOperation::Add(to, constant) => {
            fits(constant, levels_above(to), work)?;
            (value.insert(to, constant.clone()), to)
        }
        PatchOperation::Remove(from) => (value.remove(from).is_some(), from),
        PatchOperation::Replace(to, constant) => {
            fits(constant, levels_above(to), work)?;
            (value.find(to).is_some() && value.set(to, constant.clone()), to)
        }
        PatchOperation::Move { from, to } => {
            let moved = value.remove(from);
            let moved = moved.ok_or_else(|| failed("there is nothing to move at", from))?;
            fits(&moved, levels_above(to), work)?;
            (value.insert(to, moved), to)
        }
        PatchOperation::Copy { from, to } => {
            let copied = value.find(from);
            let copied = copied.ok_or_else(|| failed("there is nothing to copy at", from))?;
            fits(copied, levels_above(to), work)?;
            work.add_copy(copied)?;
            let copied = copied.clone();
            let is_done = value.insert(to, copied);
            bounded(value, work)?;
            (is_done, to)
        }
        PatchOperation::Test(part, expected) => {
            (value.find(part).is_some_and(|found| is_same(found, expected, work)), part)
        }
    };
    if is_done { Ok(()) } else { Err(failed("the patch fails at", pointer)) }
}

/// Equality as of JSON patches: numbers by their value, members in any order. Each is looked for among all others, which
/// counts as work.
fn is_same(left: &Tree<'_>, right: &Tree<'_>, work: &Work) -> bool {
    match (left, right) {
        (Tree::Number(one), Tree::Number(other)) if one != other => {
            compared(left, right) == Some(Ordering::Equal)
        }
        (Tree::Array(left), Tree::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(a, b)| is_same(a, b, work))
        }
        (Tree::Object(left), Tree::Object(right)) => {
            let has = |(name, value): &(Cow<'_, str>, Tree<'_>)| {
                right.iter().any(|(other, there)| other == name && is_same(value, there, work))
            };
            left.len() == right.len()
                && work.add(left.len() * right.len()).is_ok()
                && left.iter().all(has)
        }
        _ => left == right,
    }
}

fn processed<'a>(process: &'a Process, value: Tree<'a>, work: &Work) -> Result<Tree<'a>, Missing> {
    let branch = process.branches.iter().find(|(condition, _)| holds(condition, &value, work));
    // It is copied.
    work.add(value.size().0)?;
    let operations = branch.map(|(_, operations)| operations).or(process.otherwise.as_ref());
    let operations = operations.ok_or(Missing::NoBranch)?;
    // All operations read the value as it was.
    let (mut result, mut copied_bytes) = (value.clone(), 0);
    for operation in operations {
        match operation {
            Operation::Continue => {}
            Operation::Remove(pointer) => drop(result.remove(pointer)),
            Operation::Set { to, from, format } => {
                let new = match from {
                    Origin::Constant(constant) => constant.clone(),
                    Origin::Part(part) => {
                        let found = value.find(part);
                        let found = found.ok_or_else(|| failed("there is nothing at", part))?;
                        let bytes = found.size().0;
                        work.add(bytes)?;
                        copied_bytes += bytes;
                        if copied_bytes > 2 * VALUE_BYTES_MAX {
                            return Err(failed("it becomes too large at", to));
                        }
                        found.clone()
                    }
                    Origin::Calculation(calculation) => {
                        let number = calculated(calculation, &value);
                        let number = number.ok_or_else(|| failed("no result for", to))?;
                        Tree::Number(number.to_string().into())
                    }
                };
                let new = match format {
                    Some(format) => formatted(&new, *format)
                        .ok_or_else(|| failed("no number of this format at", to))?,
                    None => new,
                };
                if !result.set(to, new) {
                    return Err(failed("nothing holds", to));
                }
            }
        }
    }
    bounded(&result, work)?;
    Ok(result)
}

fn formatted<'a>(value: &Tree<'_>, format: Format) -> Option<Tree<'a>> {
    let Format { is_text, scale, rounding } = format;
    let number = number(value)?;
    let text = match scale {
        Some(scale) => number.with_digits(scale, rounding)?,
        None => number.to_string(),
    };
    Some(if is_text { Tree::String(text.into()) } else { Tree::Number(text.into()) })
}

fn calculated(calculation: &Calculation, value: &Tree<'_>) -> Option<Decimal> {
    match calculation {
        Calculation::Number(number) => Some(*number),
        Calculation::Part(part) => number(value.find(part)?),
        Calculation::Binary(left, operator, right) => {
            let (left, right) = (calculated(left, value)?, calculated(right, value)?);
            match operator {
                Arithmetic::Plus => left.plus(right),
                Arithmetic::Minus => left.minus(right),
                Arithmetic::Times => left.times(right),
                Arithmetic::Over => left.over(right),
            }
        }
    }
}

/// The number that a value is, or that its text writes.
fn number(value: &Tree<'_>) -> Option<Decimal> {
    match value {
        Tree::Number(text) => Decimal::parse(text),
        Tree::String(text) => match Scan::new(text).next_token() {
            Ok(Some(Token::Number(number))) if number.len() == text.len() => Decimal::parse(text),
            _ => None,
        },
        _ => None,
    }
}

fn holds(condition: &Condition, value: &Tree<'_>, work: &Work) -> bool {
    match condition {
        Condition::Not(inner) => !holds(inner, value, work),
        Condition::Every(parts) => parts.iter().all(|part| holds(part, value, work)),
        Condition::Any(parts) => parts.iter().any(|part| holds(part, value, work)),
        Condition::Matches { part, expression, states } => match value.find(part) {
            Some(Tree::String(text) | Tree::Number(text)) => {
                // Each letter may visit each state.
                text.len() <= VIEW_MATCHED_BYTES_MAX
                    && work.add(text.len().saturating_mul(*states)).is_ok()
                    && expression.is_match(text)
            }
            _ => false,
        },
        Condition::Compare { part, relation, with } => {
            let other = match with {
                Operand::Constant(constant) => Some(constant),
                Operand::Part(other) => value.find(other),
            };
            // What is not there is not different either.
            let (Some(found), Some(other)) = (value.find(part), other) else { return false };
            let order = compared(found, other);
            match relation {
                Relation::Equal => order == Some(Ordering::Equal),
                Relation::NotEqual => order != Some(Ordering::Equal),
                Relation::Greater => order == Some(Ordering::Greater),
                Relation::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
                Relation::Less => order == Some(Ordering::Less),
                Relation::LessOrEqual => order.is_some_and(Ordering::is_le),
            }
        }
    }
}

/// The order of two values; none if they have none. Texts are compared by their characters, and with a number as the
/// number that they write.
fn compared(left: &Tree<'_>, right: &Tree<'_>) -> Option<Ordering> {
    match (left, right) {
        (Tree::String(left), Tree::String(right)) => Some(left.cmp(right)),
        (Tree::Number(_) | Tree::String(_), Tree::Number(_) | Tree::String(_)) => {
            number(left)?.compare(number(right)?)
        }
        _ => (left == right).then_some(Ordering::Equal),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_equal_whatever_their_digits() {
        let tree = |text| Tree::parse(text).unwrap();
        let is_same = |left, right| is_same(&tree(left), &tree(right), &Work::default());
        assert!(is_same(r#"{"a":1.0,"b":[2]}"#, r#"{"b":[2e0],"a":1}"#));
        assert!(!is_same(r#"{"a":1}"#, r#"{"a":"1"}"#));
    }

    #[test]
    fn members_that_are_looked_for_count_as_work() {
        let names: Vec<String> = (0..500).map(|number| format!("\"{number}\":1")).collect();
        let reversed: Vec<String> = names.iter().rev().cloned().collect();
        let [left, right] = [names, reversed].map(|names| format!("{{{}}}", names.join(",")));
        let work = Work::default();
        let (left, right) = (Tree::parse(&left).unwrap(), Tree::parse(&right).unwrap());
        assert!(is_same(&left, &right, &work));
        assert!(work.done() >= 500 * 500, "{}", work.done());
    }
}
