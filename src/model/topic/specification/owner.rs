//! The value of the property `OWNER`.

use crate::limits;

/// `$Principal is "name"`, the name in single or double quotes with backslash escapes.
pub(super) fn parse_owner(value: &str) -> Option<String> {
    let rest = value.trim().strip_prefix("$Principal")?;
    let name = rest.trim_start().strip_prefix("is")?;
    if name.len() == rest.len() - 2 {
        return None;
    }
    let name = name.trim_start();
    let quote = name.chars().next().filter(|first| matches!(first, '"' | '\''))?;
    let mut characters = name.chars().skip(1);
    let mut principal = String::new();
    loop {
        match characters.next()? {
            '\\' => principal.push(characters.next()?),
            other if other == quote => break,
            other => principal.push(other),
        }
    }
    let is_legal = characters.next().is_none()
        && !principal.is_empty()
        && principal.len() <= limits::PRINCIPAL_BYTES_MAX;
    is_legal.then_some(principal)
}

/// The value of `OWNER` for this principal.
#[must_use]
pub fn print_owner(principal: &str) -> String {
    let mut text = String::from("$Principal is \"");
    for character in principal.chars() {
        if matches!(character, '"' | '\\') {
            text.push('\\');
        }
        text.push(character);
    }
    text.push('"');
    text
}
