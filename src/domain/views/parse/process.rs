//! Reads transformations: patches and processes.

use super::reader::{Parsed, Quoted, Reader, ViewReader as _};
use crate::limits::SELECTOR_COMPILED_BYTES_MAX;
use crate::selector::whole_value;
use crate::topic::json::{Pointer, Tree};
use crate::views::decimal::{Decimal, Rounding};
use crate::views::specification::{
    Arithmetic, Calculation, Condition, Constant, Format, Operand, Operation, Origin,
    PatchOperation, Process, Relation,
};

/// Operations, comparisons and operators of a view together: each visits the value.
pub(super) const STEPS_MAX: usize = 128;
/// How deeply parentheses may be nested.
const NESTING_MAX: usize = 16;
/// Digits after the point that a format can ask for.
const FORMAT_SCALE_MAX: u32 = 20;
/// Estimated memory of a state of a compiled regular expression, in bytes.
const STATE_BYTES: usize = 48;

/// Counts what a view does with a value, and the memory of its expressions.
#[derive(Debug, Default)]
pub(super) struct Steps {
    count: usize,
    nesting: usize,
    pub(super) compiled_bytes: usize,
}

impl Steps {
    pub(super) fn add(&mut self, reader: &Reader<'_>) -> Parsed<()> {
        self.count += 1;
        match self.count > STEPS_MAX {
            true => {
                let text = format!("a view has at most {STEPS_MAX} operations and comparisons");
                Err(reader.error(reader.at, text))
            }
            false => Ok(()),
        }
    }
}

/// The operations of a patch.
pub(super) fn patch(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Vec<PatchOperation>> {
    let quoted = reader.quoted("a JSON patch")?;
    let wrong = |text: &str| Reader::inside(&quoted).error(0, text);
    let Some(Tree::Array(operations)) = Tree::parse(&quoted.text) else {
        return Err(wrong("a JSON patch is an array of operations"));
    };
    let mut read = Vec::new();
    for operation in &operations {
        steps.add(reader)?;
        read.push(patch_operation(operation).map_err(|text| wrong(&text))?);
    }
    Ok(read)
}

pub(in crate::views) fn patch_operation(operation: &Tree<'_>) -> Result<PatchOperation, String> {
    let pointer = |name: &str| -> Result<Pointer, String> {
        let Some(Tree::String(text)) = member(operation, name) else {
            return Err(format!("an operation of the patch has no text {name}"));
        };
        text.parse().map_err(|error| format!("{name} in the patch: {error}"))
    };
    let value = || {
        let value = member(operation, "value").map(owned);
        value.ok_or_else(|| "an operation of the patch has no value".to_owned())
    };
    let Some(Tree::String(name)) = member(operation, "op") else {
        return Err("an operation of the patch has no text op".to_owned());
    };
    Ok(match &**name {
        "add" => PatchOperation::Add(pointer("path")?, value()?),
        "remove" => PatchOperation::Remove(pointer("path")?),
        "replace" => PatchOperation::Replace(pointer("path")?, value()?),
        "move" => PatchOperation::Move { from: pointer("from")?, to: pointer("path")? },
        "copy" => PatchOperation::Copy { from: pointer("from")?, to: pointer("path")? },
        "test" => PatchOperation::Test(pointer("path")?, value()?),
        other => return Err(format!("a JSON patch has no operation {other:?}")),
    })
}

fn member<'t, 'a>(object: &'t Tree<'a>, name: &str) -> Option<&'t Tree<'a>> {
    let Tree::Object(members) = object else { return None };
    members.iter().rfind(|(other, _)| other == name).map(|(_, value)| value)
}

/// A copy that borrows nothing.
fn owned(tree: &Tree<'_>) -> Constant {
    match tree {
        Tree::Null => Tree::Null,
        Tree::Boolean(boolean) => Tree::Boolean(*boolean),
        Tree::Number(text) => Tree::Number(text.to_string().into()),
        Tree::String(text) => Tree::String(text.to_string().into()),
        Tree::Array(items) => Tree::Array(items.iter().map(owned).collect()),
        Tree::Object(members) => {
            let members = members.iter();
            Tree::Object(
                members.map(|(name, value)| (name.to_string().into(), owned(value))).collect(),
            )
        }
    }
}

/// What follows `process`.
pub(super) fn process(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Process> {
    reader.expect_sign("{")?;
    let mut branches = Vec::new();
    let otherwise = if reader.take("if") {
        branches.push((quoted_condition(reader, steps)?, operations(reader, steps)?));
        while reader.take("elseif") || reader.take("elsf") {
            branches.push((quoted_condition(reader, steps)?, operations(reader, steps)?));
        }
        reader.take("else").then(|| operations(reader, steps)).transpose()?
    } else {
        Some(operations(reader, steps)?)
    };
    reader.expect_sign("}")?;
    Ok(Process { branches, otherwise })
}

fn operations(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Vec<Operation>> {
    let mut operations = vec![operation(reader, steps)?];
    while reader.take_sign(";") {
        operations.push(operation(reader, steps)?);
    }
    Ok(operations)
}

fn operation(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Operation> {
    steps.add(reader)?;
    if reader.take("continue") {
        return Ok(Operation::Continue);
    }
    let removes = reader.take("remove");
    if !removes && !reader.take("set") {
        return Err(reader.error(reader.at, "expected set, remove or continue"));
    }
    reader.expect_sign("(")?;
    let start = reader.at;
    let to = reader.pointer()?;
    if removes {
        if to.as_str().is_empty() {
            return Err(reader.error(start, "the whole value cannot be removed"));
        }
        reader.expect_sign(")")?;
        return Ok(Operation::Remove(to));
    }
    let from = match reader.take_sign(",") {
        true => origin(reader, steps)?,
        false => Origin::Part(to.clone()),
    };
    reader.expect_sign(")")?;
    let format = reader.take("format").then(|| format(reader)).transpose()?;
    Ok(Operation::Set { to, from, format })
}

fn origin(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Origin> {
    if reader.rest().starts_with('/') {
        return Ok(Origin::Part(reader.pointer()?));
    }
    if reader.take("calc") {
        let quoted = reader.quoted("a calculation")?;
        let mut inside = Reader::inside(&quoted);
        let calculation = sum(&mut inside, steps)?;
        return match inside.rest() {
            "" => Ok(Origin::Calculation(calculation)),
            _ => Err(inside.error(inside.at, "expected +, -, *, / or the end")),
        };
    }
    Ok(Origin::Constant(constant(reader)?))
}

/// A constant of a specification.
pub(super) fn constant(reader: &mut Reader<'_>) -> Parsed<Constant> {
    if reader.is_quoted() {
        return Ok(Tree::String(reader.plain_text("a text")?.into()));
    }
    for (word, value) in [
        ("true", Tree::Boolean(true)),
        ("false", Tree::Boolean(false)),
        ("null", Tree::Null),
        ("empty_object", Tree::Object(Vec::new())),
        ("empty_array", Tree::Array(Vec::new())),
    ] {
        if reader.take(word) {
            return Ok(value);
        }
    }
    let number = number(reader)?;
    Ok(Tree::Number(number.to_string().into()))
}

fn number(reader: &mut Reader<'_>) -> Parsed<Decimal> {
    let rest = reader.rest();
    let digits = rest.strip_prefix('-').unwrap_or(rest);
    let is_over = |letter: char| !letter.is_ascii_digit() && letter != '.';
    let length = rest.len() - digits.len() + digits.find(is_over).unwrap_or(digits.len());
    let text = rest.get(..length).unwrap_or("");
    let is_number = matches!(Tree::parse(text), Some(Tree::Number(_)));
    let number = is_number.then(|| Decimal::parse(text)).flatten();
    let expected = "expected a number, a text in quotes, true, false, null, empty_object, empty_array or a pointer";
    let number = number.ok_or_else(|| reader.error(reader.at, expected))?;
    reader.at += length;
    Ok(number)
}

/// `type=number`, `scale=2`, `round=half_up`, separated by commas.
fn format(reader: &mut Reader<'_>) -> Parsed<Format> {
    let quoted = reader.quoted("a format")?;
    let wrong = |text: &str| Err(Reader::inside(&quoted).error(0, text));
    let mut format = Format { is_text: false, scale: None, rounding: Rounding::HalfUp };
    for part in quoted.text.split(',') {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        let (key, value) = (key.trim().to_ascii_lowercase(), value.trim().to_ascii_lowercase());
        match (key.as_str(), value.as_str()) {
            ("type", "number") => format.is_text = false,
            ("type", "string") => format.is_text = true,
            ("scale", digits) => match digits.parse() {
                Ok(scale) if scale <= FORMAT_SCALE_MAX => format.scale = Some(scale),
                _ => return wrong("a scale is a number from 0 to 20"),
            },
            ("round", name) => {
                let named = Rounding::NAMED.iter().find(|(other, _)| *other == name);
                let Some((_, rounding)) = named else {
                    return wrong(
                        "round is up, down, ceiling, floor, half_up, half_down, half_even or unnecessary",
                    );
                };
                format.rounding = *rounding;
            }
            _ => return wrong("expected type=number, type=string, scale=2 or round=half_up"),
        }
    }
    Ok(format)
}

fn sum(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Calculation> {
    let mut left = product(reader, steps)?;
    loop {
        let operator = match reader.rest().chars().next() {
            Some('+') => Arithmetic::Plus,
            Some('-') => Arithmetic::Minus,
            _ => return Ok(left),
        };
        reader.at += 1;
        left = Calculation::Binary(Box::new(left), operator, Box::new(product(reader, steps)?));
    }
}

fn product(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Calculation> {
    let mut left = factor(reader, steps)?;
    loop {
        let operator = match reader.rest().chars().next() {
            Some('*') => Arithmetic::Times,
            Some('/') => Arithmetic::Over,
            _ => return Ok(left),
        };
        reader.at += 1;
        left = Calculation::Binary(Box::new(left), operator, Box::new(factor(reader, steps)?));
    }
}

fn factor(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Calculation> {
    steps.add(reader)?;
    if reader.take_sign("(") {
        steps.nesting += 1;
        if steps.nesting > NESTING_MAX {
            return Err(too_deep(reader));
        }
        let inner = sum(reader, steps)?;
        steps.nesting -= 1;
        reader.expect_sign(")")?;
        return Ok(inner);
    }
    match reader.rest().starts_with('/') {
        true => Ok(Calculation::Part(reader.pointer_word()?)),
        false => Ok(Calculation::Number(number(reader)?)),
    }
}

fn too_deep(reader: &Reader<'_>) -> super::ViewError {
    reader.error(reader.at, format!("at most {NESTING_MAX} parentheses can be nested"))
}

fn quoted_condition(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Condition> {
    let quoted: Quoted = reader.quoted("a condition")?;
    let mut inside = Reader::inside(&quoted);
    let condition = any(&mut inside, steps)?;
    match inside.rest() {
        "" => Ok(condition),
        _ => Err(inside.error(inside.at, "expected and, or or the end")),
    }
}

fn any(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Condition> {
    let first = every(reader, steps)?;
    let mut parts = vec![first];
    while reader.take("or") || reader.take_sign("|") {
        parts.push(every(reader, steps)?);
    }
    Ok(Condition::Any(parts))
}

fn every(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Condition> {
    let first = part(reader, steps)?;
    let mut parts = vec![first];
    while reader.take("and") || reader.take_sign("&") {
        parts.push(part(reader, steps)?);
    }
    Ok(Condition::Every(parts))
}

fn part(reader: &mut Reader<'_>, steps: &mut Steps) -> Parsed<Condition> {
    steps.add(reader)?;
    let is_not = reader.take("not");
    if is_not || reader.take_sign("(") {
        steps.nesting += 1;
        if steps.nesting > NESTING_MAX {
            return Err(too_deep(reader));
        }
        let inner = if is_not { part(reader, steps)? } else { any(reader, steps)? };
        steps.nesting -= 1;
        if is_not {
            return Ok(Condition::Not(Box::new(inner)));
        }
        reader.expect_sign(")")?;
        return Ok(inner);
    }
    if !reader.rest().starts_with('/') {
        return Err(
            reader.error(reader.at, "expected a pointer such as /a/b, not or a parenthesis")
        );
    }
    let part = reader.pointer_word()?;
    if reader.take("matches") || reader.take_sign("=~") {
        let start = reader.at;
        let text = reader.quoted("a regular expression")?.text;
        let (expression, bytes) =
            whole_value(&text).map_err(|problem| reader.error(start, problem.to_string()))?;
        steps.compiled_bytes += bytes;
        if steps.compiled_bytes > SELECTOR_COMPILED_BYTES_MAX {
            let text = "the regular expressions of a view are too complex together";
            return Err(reader.error(start, text));
        }
        return Ok(Condition::Matches { part, expression, states: 1 + bytes / STATE_BYTES });
    }
    let relation = relation(reader)?;
    let with = match reader.rest().starts_with('/') {
        true => Operand::Part(reader.pointer_word()?),
        false => Operand::Constant(constant(reader)?),
    };
    Ok(Condition::Compare { part, relation, with })
}

fn relation(reader: &mut Reader<'_>) -> Parsed<Relation> {
    // The longer sign of two that begin alike comes first.
    for (sign, word, relation) in [
        ("!=", "ne", Relation::NotEqual),
        (">=", "ge", Relation::GreaterOrEqual),
        ("<=", "le", Relation::LessOrEqual),
        ("=", "eq", Relation::Equal),
        (">", "gt", Relation::Greater),
        ("<", "lt", Relation::Less),
    ] {
        if reader.take_sign(sign) || reader.take(word) {
            return Ok(relation);
        }
    }
    Err(reader.error(reader.at, "expected =, !=, >, >=, <, <=, =~ or matches, after white space"))
}
