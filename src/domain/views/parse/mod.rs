//! Reads a view's specification.

mod options;
mod process;
mod reader;
mod template;

use self::options::options;
pub(super) use self::process::patch_operation;
use self::process::{Steps, constant, patch, process};
pub use self::reader::ViewError;
use self::reader::{Parsed, Reader, ViewReader as _, is_letter, with_what_is_there};
use self::template::template;
use super::specification::{Insertion, Transformation, ViewSpecification};
use crate::limits;
use crate::selector::Selector;

impl ViewSpecification {
    /// Reads a specification of at most [`limits::VIEW_BYTES_MAX`].
    ///
    /// # Errors
    /// The first thing that is wrong with the text.
    pub fn parse(text: &str) -> Result<Self, ViewError> {
        Self::read(text).map_err(|error| with_what_is_there(error, text))
    }

    fn read(text: &str) -> Result<Self, ViewError> {
        let mut reader = Reader::new(text, is_letter);
        if text.len() > limits::VIEW_BYTES_MAX {
            let most = limits::VIEW_BYTES_MAX;
            return Err(reader.error(0, format!("a specification has at most {most} bytes")));
        }
        reader.expect("map")?;
        let selector = selector(&mut reader)?;
        let from = {
            reader.rest();
            reader.at
        };
        if reader.take("from") {
            return Err(reader.error(from, "topics of other clusters are not supported yet"));
        }
        reader.expect("to")?;
        let path = template(&mut reader, true)?;
        let (mut transformations, mut steps) = (Vec::new(), Steps::default());
        loop {
            if reader.take("patch") {
                transformations.push(Transformation::Patch(patch(&mut reader, &mut steps)?));
            } else if reader.take("process") {
                transformations.push(Transformation::Process(process(&mut reader, &mut steps)?));
            } else {
                break;
            }
        }
        let mut insertions = Vec::new();
        while reader.take("insert") {
            steps.add(&reader)?;
            insertions.push(insertion(&mut reader)?);
        }
        let options = options(&mut reader)?;
        if !reader.rest().is_empty() {
            let at = reader.at;
            let is_late = reader.take("patch") || reader.take("process") || reader.take("insert");
            let text = match is_late {
                true => "transformations come first, then insertions, then options",
                false => {
                    "expected patch, process, insert, as, with, throttle, delay, separator, preserve, type or the end"
                }
            };
            return Err(reader.error(at, text));
        }
        let (text, compiled_bytes) = (text.trim().into(), steps.compiled_bytes);
        Ok(Self { text, selector, path, transformations, insertions, options, compiled_bytes })
    }
}

/// A selector in quotes or up to white space, before which a backslash is left out.
fn selector(reader: &mut Reader<'_>) -> Parsed<Selector> {
    if reader.is_quoted() {
        let start = reader.at;
        let text = reader.quoted("a selector")?.text;
        return Selector::parse(&text).map_err(|error| reader.error(start, error.to_string()));
    }
    let (start, mut text) = (reader.at, String::new());
    loop {
        let at = reader.at;
        match reader.next_letter() {
            Some('\\') => match reader.next_letter() {
                Some(space) if space.is_whitespace() => text.push(space),
                // Regular expressions have their own escapes.
                other => {
                    text.push('\\');
                    text.extend(other);
                }
            },
            Some(letter) if !letter.is_whitespace() => text.push(letter),
            _ => {
                reader.at = at;
                break;
            }
        }
    }
    Selector::parse(&text).map_err(|error| reader.error(start, error.to_string()))
}

/// What follows `insert`.
fn insertion(reader: &mut Reader<'_>) -> Parsed<Insertion> {
    let path = template(reader, false)?;
    let key = reader.take("key").then(|| reader.pointer_word()).transpose()?;
    reader.expect("at")?;
    let at = reader.pointer_word()?;
    let default = reader.take("default").then(|| constant(reader)).transpose()?;
    Ok(Insertion { path, key, at, default })
}
