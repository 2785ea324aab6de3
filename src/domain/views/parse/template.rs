//! Reads the path of reference topics.

use super::reader::{Parsed, Reader, ViewReader as _};
use crate::topic::path::TopicPath;
use crate::views::specification::Fragment;

/// A path with directives, in quotes or up to white space. Only that of reference topics can expand values.
pub(super) fn template(reader: &mut Reader<'_>, can_expand: bool) -> Parsed<Vec<Fragment>> {
    let quote = reader.is_quoted().then(|| reader.next_letter()).flatten();
    let start = reader.at;
    let (mut fragments, mut text) = (Vec::new(), String::new());
    // The path with something in place of each directive.
    let mut shape = String::new();
    loop {
        let at = reader.at;
        match reader.next_letter() {
            None if quote.is_some() => {
                return Err(reader.error(start, "the path has no closing quote"));
            }
            None => break,
            letter if quote.is_some() && letter == quote => break,
            Some(letter) if quote.is_none() && letter.is_whitespace() => {
                reader.at = at;
                break;
            }
            Some('\\') => match reader.next_letter() {
                Some('/') => return Err(reader.error(at, "a slash cannot be part of a segment")),
                Some(letter) => text.push(letter),
                None => return Err(reader.error(at, "nothing follows the backslash")),
            },
            Some('<') => {
                if !text.is_empty() {
                    shape.push_str(&text);
                    fragments.push(Fragment::Text(std::mem::take(&mut text).into()));
                }
                shape.push('x');
                fragments.push(directive(reader, can_expand)?);
            }
            Some(letter) => text.push(letter),
        }
    }
    if !text.is_empty() {
        shape.push_str(&text);
        fragments.push(Fragment::Text(text.into()));
    }
    if fragments.is_empty() {
        return Err(reader.error(start, "expected a path such as a/<path(0)>"));
    }
    TopicPath::parse(&shape).map_err(|error| reader.error(start, error.to_string()))?;
    Ok(fragments)
}

/// What follows `<`.
fn directive(reader: &mut Reader<'_>, can_expand: bool) -> Parsed<Fragment> {
    let start = reader.at;
    let (is_path, is_scalar) = (reader.take("path"), reader.take("scalar"));
    let expands = !is_path && !is_scalar && reader.take("expand");
    if !(is_path || is_scalar || expands) {
        return Err(reader.error(start, "expected path, scalar or expand"));
    }
    if expands && !can_expand {
        return Err(reader.error(start, "the path of an inserted topic cannot expand a value"));
    }
    reader.expect_sign("(")?;
    let fragment = if is_path {
        let start = reader.number("the number of a segment, from 0 on")?;
        let second = reader.at + 1;
        let count = reader.take_sign(",").then(|| reader.number("a number of segments"));
        let count: Option<usize> = count.transpose()?;
        if count == Some(0) {
            return Err(reader.error(second, "a path has at least one segment"));
        }
        Fragment::Segments { start, count }
    } else {
        let pointer = reader.pointer()?;
        let second = reader.at;
        match reader.take_sign(",") {
            true if is_scalar => {
                return Err(reader.error(second, "values of ancestors are not supported yet"));
            }
            true => Fragment::Expand { items: pointer, key: Some(reader.pointer()?) },
            false if is_scalar => Fragment::Scalar(pointer),
            false => Fragment::Expand { items: pointer, key: None },
        }
    };
    reader.expect_sign(")")?;
    reader.expect_sign(">")?;
    Ok(fragment)
}
