//! The JSON text of a value as parts of the previous value's text and literal parts, such as `[[0,4995],"end\""]`.

use bytes::BytesMut;
use serde::Serialize;

use super::{put, put_value};
use crate::value_delta;

/// Clients do not keep a shorter value.
pub(super) const BASE_BYTES_MIN: usize = 128;

#[derive(Serialize)]
#[serde(untagged)]
enum Part<'a> {
    /// An offset and a length in the base, in bytes.
    Copy(usize, usize),
    Literal(&'a str),
}

/// The delta between two values of a type; `None` unless it saves at least half of the bytes.
#[must_use]
pub fn text_delta(topic_type: u8, base: &[u8], value: &[u8]) -> Option<BytesMut> {
    if base.len() < BASE_BYTES_MIN {
        return None;
    }
    let [base, value] = [base, value].map(|bytes| {
        let mut text = BytesMut::new();
        put_value(&mut text, topic_type, Some(bytes));
        text
    });
    let mut binary = BytesMut::new();
    value_delta::put(&mut binary, &base, &value).then_some(())?;
    let mut delta = BytesMut::new();
    put(&mut delta, &parts(&binary, str::from_utf8(&value).ok()?)?);
    (delta.len() <= value.len() / 2).then_some(delta)
}

/// Narrows each copy of a binary delta to whole characters.
fn parts<'a>(binary: &[u8], value: &'a str) -> Option<Vec<Part<'a>>> {
    let mut parts = Vec::new();
    let mut in_base = 0;
    let mut in_value = 0;
    let mut written = 0;
    for [copied, skipped, inserted] in value_delta::steps(binary).chain([[value.len(), 0, 0]]) {
        let start = value.ceil_char_boundary(in_value);
        let end = value.floor_char_boundary(in_value + copied);
        if start < end {
            parts.push(Part::Literal(value.get(written..start)?));
            parts.push(Part::Copy(in_base + start - in_value, end - start));
            written = end;
        }
        in_base += copied + skipped;
        in_value += copied + inserted;
    }
    parts.push(Part::Literal(value.get(written..)?));
    parts.retain(|part| !matches!(part, Part::Literal("")));
    Some(parts)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    const STRING: u8 = 1;

    #[test]
    fn an_appended_word_is_a_literal_between_two_copies() {
        let delta = |bytes: usize| {
            let base = "a".repeat(bytes);
            text_delta(STRING, base.as_bytes(), format!("{base} end").as_bytes())
        };
        assert_eq!(delta(128).unwrap(), r#"[[0,129]," end",[129,1]]"#);
        assert_eq!(delta(127), None);
    }

    proptest! {
        #[test]
        fn the_parts_are_whole_characters_and_give_the_value(
            common in prop::array::uniform2("[aäö€₭😀😁\"\n]{400}"),
            changes in prop::array::uniform2(prop::array::uniform2("[aäöĤ€₭😀😁]{0,4}")),
        ) {
            let [base, value] = changes.map(|[one, two]| format!("{}{one}the same words in both{two}{}", common[0], common[1]));
            let delta = text_delta(STRING, base.as_bytes(), value.as_bytes()).unwrap();
            let (base, parts) = (Value::from(base).to_string(), serde_json::from_slice::<Vec<Value>>(&delta).unwrap());
            let number = |it: &Value| it.as_u64().unwrap() as usize;
            let texts = parts.iter().map(|it| it.as_str().unwrap_or_else(|| &base[number(&it[0])..][..number(&it[1])]));
            prop_assert_eq!(texts.collect::<String>(), Value::from(value).to_string());
        }
    }
}
