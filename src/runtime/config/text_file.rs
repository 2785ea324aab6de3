//! Texts that people write: settings, rules, tables.
//!
//! Most editors save UTF-8, some of them with a byte order mark before it. Windows PowerShell and spreadsheets also save
//! UTF-16, which says so by its first bytes. A file in a code page says nothing: it is refused, with the first byte that
//! cannot be UTF-8.

use std::io;
use std::path::Path;

const MARK: &[u8] = b"\xef\xbb\xbf";

/// Bytes that are no text, or in a form that does not say what they mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotText {
    /// Neither UTF-8 nor marked as something else.
    #[error(
        "line {line} is not UTF-8: it has the byte {byte:#04x}. Save the file as UTF-8, or convert it: iconv -f WINDOWS-1252 -t UTF-8"
    )]
    CodePage {
        /// Counted from 1.
        line: u64,
        /// The first one that cannot be there.
        byte: u8,
    },
    /// UTF-16 with half of a letter.
    #[error("the text starts like UTF-16 but is not valid UTF-16; save the file as UTF-8")]
    Utf16,
    /// UTF-32.
    #[error(
        "the text is in UTF-32; save the file as UTF-8, or convert it: iconv -f UTF-32 -t UTF-8"
    )]
    Utf32,
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Whether a text that begins with these bytes has more than one byte for each letter. Without a mark that is seen by its
/// first letter, which is mostly one of ASCII.
#[must_use]
pub fn is_wide(head: &[u8]) -> bool {
    head.starts_with(b"\0\0\xfe\xff") || unit_of(head).is_some()
}

/// How two bytes of UTF-16 that begins with these are one unit; none: it is no UTF-16.
fn unit_of(head: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match *head {
        [0xff, 0xfe, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] => Some(u16::from_be_bytes),
        [letter, 0, ..] if letter != 0 => Some(u16::from_le_bytes),
        [0, letter, ..] if letter != 0 => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// The text of a whole file, without its mark.
///
/// # Errors
/// [`NotText`].
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    if bytes.starts_with(b"\xff\xfe\0\0") || bytes.starts_with(b"\0\0\xfe\xff") {
        return Err(NotText::Utf32);
    }
    if let Some(unit) = unit_of(&bytes) {
        let (units, rest) = bytes.as_chunks::<2>();
        let letters = char::decode_utf16(units.iter().map(|bytes| unit(*bytes)));
        let text = letters.collect::<Result<String, _>>().map_err(|_| NotText::Utf16)?;
        return match (rest, text.strip_prefix('\u{feff}')) {
            ([_, ..], _) => Err(NotText::Utf16),
            ([], Some(text)) => Ok(text.to_owned()),
            ([], None) => Ok(text),
        };
    }
    let text = String::from_utf8(bytes).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        not_utf8(error.as_bytes(), at, 1)
    })?;
    Ok(text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text))
}

/// The error for bytes that begin on line `first_line` and are UTF-8 up to `at`.
#[must_use]
pub fn not_utf8(bytes: &[u8], at: usize, first_line: u64) -> NotText {
    let before = bytes.get(..at).unwrap_or_default();
    let breaks = before.iter().filter(|byte| **byte == b'\n').count() as u64;
    NotText::CodePage {
        line: first_line + breaks,
        byte: bytes.get(at).copied().unwrap_or_default(),
    }
}

/// Bytes without the mark before UTF-8.
#[must_use]
pub fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(MARK).unwrap_or(bytes)
}

/// Reads a file that people write.
///
/// # Errors
/// Those of the operating system, and [`NotText`].
pub fn read_text(path: &Path) -> io::Result<String> {
    Ok(decode(std::fs::read(path)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_read_as_editors_and_shells_save_them() {
        let text = "name = \"Zoë\"\r\n🦀";
        let low: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let high: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (mark, bytes) in [
            (&b""[..], text.as_bytes()),
            (b"\xef\xbb\xbf", text.as_bytes()),
            (b"\xff\xfe", &low),
            (b"\xfe\xff", &high),
            (b"", &low),
            (b"", &high),
        ] {
            assert_eq!(decode([mark, bytes].concat()).as_deref(), Ok(text), "{mark:x?}");
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
    }

    #[test]
    fn what_is_no_text_is_refused_by_its_line() {
        let code_page = decode(b"a\nb\nZo\xeb".to_vec()).unwrap_err();
        assert_eq!(code_page, NotText::CodePage { line: 3, byte: 0xeb });
        let text = code_page.to_string();
        assert!(
            text.contains("line 3") && text.contains("0xeb") && text.contains("iconv"),
            "{text}"
        );
        assert_eq!(decode(b"\xff\xfea\0b".to_vec()), Err(NotText::Utf16));
        assert_eq!(decode(b"\xff\xfe\0\xd8a\0".to_vec()), Err(NotText::Utf16));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0".to_vec()), Err(NotText::Utf32));
    }
}
