//! Reads text files: settings, passwords, rules, tables and updates.
//!
//! A file is UTF-8, unless it begins with a byte order mark or the caller names its encoding. Nothing is guessed, and
//! nothing is replaced: the text ends with an error at the first character that does not fit.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};
use std::path::Path;

use encoding_rs::UTF_8;
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

pub use encoding_rs::Encoding;

const MARK_BYTES_MAX: u64 = 3;

/// Reads a whole file that is UTF-8 or has a byte order mark.
///
/// # Errors
/// Those of the operating system, and [`NotText`].
pub fn read_text(path: &Path) -> io::Result<String> {
    decode(File::open(path)?, None)
}

/// Reads all the text of a [`TextReader`].
///
/// # Errors
/// Those of `bytes`, and [`NotText`].
pub fn decode(bytes: impl Read, encoding: Option<&'static Encoding>) -> io::Result<String> {
    io::read_to_string(TextReader::new(bytes, encoding)?)
}

/// Text as valid UTF-8, without its byte order mark. It gives all the text before a fault, and then [`NotText`].
pub struct TextReader<R> {
    decoded: BufReader<Decoded<R>>,
    encoding: &'static Encoding,
    is_marked: bool,
    /// Text that has been checked. Its position is that of the next read.
    checked: Cursor<String>,
    /// What follows `checked`.
    unchecked: Vec<u8>,
    /// The line on which `checked` ends.
    line: u64,
}

type Decoded<R> = DecodeReaderBytes<Chain<Cursor<Vec<u8>>, R>, Vec<u8>>;

impl<R: Read> TextReader<R> {
    /// A byte order mark takes precedence over `encoding`. Without either, the text is UTF-8.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read.
    pub fn new(mut bytes: R, encoding: Option<&'static Encoding>) -> io::Result<Self> {
        let mut head = Vec::new();
        bytes.by_ref().take(MARK_BYTES_MAX).read_to_end(&mut head)?;
        let marked = Encoding::for_bom(&head).map(|(encoding, _)| encoding);
        let encoding = marked.or(encoding).unwrap_or(UTF_8);
        // UTF-8 bypasses the decoder, so that it may contain U+FFFD, and so that an error can name the wrong byte.
        let decoded = DecodeReaderBytesBuilder::new()
            .encoding((encoding != UTF_8).then_some(encoding))
            .utf8_passthru(true)
            .strip_bom(true)
            .build(Cursor::new(head).chain(bytes));
        Ok(Self {
            decoded: BufReader::new(decoded),
            encoding,
            is_marked: marked.is_some(),
            checked: Cursor::default(),
            unchecked: Vec::new(),
            line: 1,
        })
    }

    /// Replaces `checked` with the text that follows it, if there is any.
    fn advance(&mut self) -> io::Result<()> {
        let mut is_at_end = false;
        while self.valid_text().is_empty() {
            if let Some(fault) = self.fault(is_at_end) {
                let Self { line, encoding, is_marked, .. } = *self;
                let error = NotText { line, encoding, is_marked, fault };
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            if is_at_end {
                return Ok(());
            }
            let length = self.decoded.fill_buf()?.len();
            self.unchecked.extend_from_slice(self.decoded.buffer());
            self.decoded.consume(length);
            is_at_end = length == 0;
        }
        let text = self.valid_text().to_owned();
        self.unchecked.drain(..text.len());
        // A line ends with CR, LF or CRLF, whose two bytes may arrive separately.
        let is_split = self.checked.get_ref().ends_with('\r') && text.starts_with('\n');
        let pairs = text.matches("\r\n").count() + usize::from(is_split);
        self.line += (text.matches('\r').count() + text.matches('\n').count() - pairs) as u64;
        self.checked = Cursor::new(text);
        Ok(())
    }

    /// The start of `unchecked`, up to a fault or an incomplete character.
    fn valid_text(&self) -> &str {
        let text = self.unchecked.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let text = text.split('\0').next().unwrap_or_default();
        if self.encoding == UTF_8 {
            return text;
        }
        // The decoder reports malformed input only by writing this character.
        text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default()
    }

    /// Why `unchecked` does not begin with valid text, unless further bytes could change that.
    fn fault(&self, is_at_end: bool) -> Option<Fault> {
        match *self.unchecked.first()? {
            0 => Some(Fault::Nul),
            _ if self.unchecked.len() < char::MAX_LEN_UTF8 && !is_at_end => None,
            byte if self.encoding == UTF_8 => Some(Fault::Byte(byte)),
            _ => Some(Fault::Malformed),
        }
    }
}

impl<R: Read> BufRead for TextReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.checked.fill_buf()?.is_empty() {
            self.advance()?;
        }
        self.checked.fill_buf()
    }

    fn consume(&mut self, length: usize) {
        self.checked.consume(length);
    }
}

impl<R: Read> Read for TextReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.checked.read(buffer)
    }
}

/// Bytes that are not text in their encoding. Readers return it inside an [`io::Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not {}: {fault}; save the file as UTF-8", encoding.name())]
pub struct NotText {
    /// The line of the fault, counted from 1.
    pub line: u64,
    /// The encoding in which the file was read.
    pub encoding: &'static Encoding,
    /// Whether a byte order mark has named that encoding.
    pub is_marked: bool,
    /// What is wrong.
    pub fault: Fault,
}

impl NotText {
    /// The cause of a reader's error, if it is of this type.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

/// Why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The first byte that is not valid UTF-8.
    Byte(u8),
    /// Bytes that are not valid in an encoding other than UTF-8.
    Malformed,
    /// The character U+0000. Without this check, most UTF-16 would pass as UTF-8, and most UTF-32 as UTF-16.
    Nul,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Byte(byte) => write!(formatter, "it has the byte {byte:#04x}"),
            Self::Malformed => formatter.write_str("it has invalid bytes, or the character U+FFFD"),
            Self::Nul => formatter.write_str(
                "it has a NUL character, so it is damaged, UTF-32, or UTF-16 without a byte order mark",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pipe that gives one byte at a time.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.by_ref().take(1).read(buffer)
        }
    }

    /// The text before the first fault, and the fault's message. Neither depends on how the bytes arrive.
    fn read(bytes: &[u8], label: &str) -> (String, Option<String>) {
        let sources: [Box<dyn Read + '_>; 2] = [Box::new(bytes), Box::new(Trickle(bytes))];
        let [whole, trickled] = sources.map(|source| {
            let mut reader =
                TextReader::new(source, Encoding::for_label(label.as_bytes())).unwrap();
            let mut text = Vec::new();
            let error = reader.read_to_end(&mut text).err();
            let error = error.map(|error| NotText::of(&error).unwrap().to_string());
            (String::from_utf8(text).unwrap(), error)
        });
        assert_eq!(whole, trickled, "{bytes:x?}");
        whole
    }

    #[test]
    fn a_mark_or_a_label_names_the_encoding() {
        let text = "name = \"Zoë\"\r\n🦀";
        let low: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let high: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (mark, bytes, label) in [
            (&b""[..], text.as_bytes(), ""),
            (b"\xef\xbb\xbf", text.as_bytes(), ""),
            (b"\xff\xfe", &low, ""),
            (b"\xfe\xff", &high, ""),
            (b"", &low, "utf-16le"),
            (b"", &high, "utf-16be"),
            (b"\xef\xbb\xbf", text.as_bytes(), "windows-1252"),
            (b"\xfe\xff", &high, "utf-16le"),
        ] {
            let found = read(&[mark, bytes].concat(), label);
            assert_eq!(found, (text.to_owned(), None), "{mark:x?} {label}");
        }
        assert_eq!(read(b"K\xf6ln \x80", "latin1"), ("Köln €".to_owned(), None));
        assert_eq!(read("\u{fffd}".as_bytes(), ""), ("\u{fffd}".to_owned(), None));
        for empty in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe"] {
            assert_eq!(read(empty, ""), (String::new(), None));
        }
    }

    #[test]
    fn the_text_ends_at_a_fault_whose_line_is_named() {
        for (bytes, label, before, expected) in [
            (&b"a\nb\nZo\xeb"[..], "", "a\nb\nZo", "line 3 is not UTF-8: it has the byte 0xeb"),
            (b"a\r\nb\r\n\rc\xfc and", "", "a\r\nb\r\n\rc", "line 4 is not UTF-8"),
            (b"\xef\xbb\xbfa\xfc", "", "a", "line 1 is not UTF-8: it has the byte 0xfc"),
            (b"a\0b\0", "", "a", "line 1 is not UTF-8: it has a NUL"),
            (b"\xff\xfea\0\n\0b", "", "a\n", "line 2 is not UTF-16LE: it has invalid bytes"),
            (b"\xff\xfe\0\xd8a\0", "", "", "line 1 is not UTF-16LE: it has invalid bytes"),
            (b"\xff\xfe\0\0a\0\0\0", "", "", "damaged, UTF-32, or"),
            (b"\0\0\xfe\xff\0\0\0a", "", "", "damaged, UTF-32, or"),
            (b"a\nK\xf6\n", "shift_jis", "a\nK", "line 2 is not Shift_JIS"),
        ] {
            let (text, error) = read(bytes, label);
            let error = error.unwrap();
            assert_eq!(text, before, "{error}");
            assert!(error.contains(expected) && error.ends_with("as UTF-8"), "{error}");
        }
    }
}
