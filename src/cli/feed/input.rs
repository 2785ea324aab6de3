//! The text of an input: a file, a pipe or standard input, plain or gzip, as UTF-8.
//!
//! It is opened and read once, since a pipe has nothing for a second reader.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use indicatif::ProgressBar;

use crate::compression::{GZIP, HEAD_BYTES, other_format};
use quorate_runtime::config::text_file::{Encoding, TextReader};

/// Bytes that are read at once.
const BUFFER_BYTES: usize = 256 * 1024;

/// An input that is no text, or no readable one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refused {
    /// It cannot be opened or read.
    #[error("cannot read {name}: {error}")]
    Io {
        /// Which input.
        name: String,
        /// What happened.
        error: io::Error,
    },
    /// A directory, perhaps of a node.
    #[error(
        "{name} is a directory. To load the topics from a node's data directory, run: quorate state {name} \
         --json | quorate topics load -"
    )]
    Directory {
        /// Which.
        name: String,
    },
    /// A file of `quorate backup`.
    #[error(
        "{name} is a backup of a whole cluster. `quorate restore {name} DIR --name n1` creates a node from \
         it, and `quorate state {name} --json | quorate topics load -` loads its topics"
    )]
    Backup {
        /// Which input.
        name: String,
    },
    /// Compressed in a way that is not read.
    #[error("{name} is compressed: {command} {name} | quorate topics load -")]
    Compressed {
        /// Which input.
        name: String,
        /// The program that decompresses it.
        command: &'static str,
    },
    /// An archive, or a file of a spreadsheet, which is one too.
    #[error("{name} is a spreadsheet or an archive: save its sheet as CSV, or unpack it")]
    Archive {
        /// Which input.
        name: String,
    },
}

/// An input that has been opened.
pub(super) struct Input {
    pub(super) name: String,
    pub(super) text: Box<dyn BufRead + Send>,
}

impl Input {
    /// Opens a file; `-` is standard input. What is read of it moves the progress.
    ///
    /// # Errors
    /// [`Refused`].
    pub(super) fn open(
        path: &Path,
        encoding: Option<&'static Encoding>,
        progress: &ProgressBar,
    ) -> Result<Self, Refused> {
        let name = path.display().to_string();
        if path == Path::new("-") {
            return Self::of(
                "standard input".to_owned(),
                progress.wrap_read(io::stdin()),
                encoding,
            );
        }
        let failed = |error| Refused::Io { name: name.clone(), error };
        let file = File::open(path).map_err(failed)?;
        if file.metadata().map_err(failed)?.is_dir() {
            return Err(Refused::Directory { name });
        }
        Self::of(name, progress.wrap_read(file), encoding)
    }

    /// The text of these bytes.
    ///
    /// # Errors
    /// [`Refused`].
    pub(super) fn of(
        name: String,
        bytes: impl Read + Send + 'static,
        encoding: Option<&'static Encoding>,
    ) -> Result<Self, Refused> {
        match Self::text_of(&name, Box::new(bytes), encoding) {
            Ok(Ok(text)) => Ok(Self { name, text }),
            Ok(Err(refused)) => Err(refused),
            Err(error) => Err(Refused::Io { name, error }),
        }
    }

    fn text_of(
        name: &str,
        bytes: Box<dyn Read + Send>,
        encoding: Option<&'static Encoding>,
    ) -> io::Result<Result<Box<dyn BufRead + Send>, Refused>> {
        let (mut head, mut bytes) = begin(bytes)?;
        if head.starts_with(GZIP) {
            (head, bytes) = begin(Box::new(MultiGzDecoder::new(bytes)))?;
        }
        if let Some(refused) = refused(name, &head) {
            return Ok(Err(refused));
        }
        Ok(Ok(Box::new(TextReader::new(bytes, encoding)?)))
    }
}

/// The first bytes of an input, and all of it. A pipe may give them one by one.
fn begin(mut bytes: Box<dyn Read + Send>) -> io::Result<(Vec<u8>, Box<dyn BufRead + Send>)> {
    let mut head = Vec::new();
    bytes.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    let rest = BufReader::with_capacity(BUFFER_BYTES, bytes);
    Ok((head.clone(), Box::new(Cursor::new(head).chain(rest))))
}

/// What an input is that begins like this, if it is no text.
fn refused(name: &str, head: &[u8]) -> Option<Refused> {
    let name = name.to_owned();
    if head.starts_with(&quorate_storage::snapshot::format::MAGIC) {
        return Some(Refused::Backup { name });
    }
    match head {
        // An older kind of spreadsheet is no archive.
        [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => Some(Refused::Archive { name }),
        _ => other_format(head).map(|(_, command)| Refused::Compressed { name, command }),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        let input = Input::of("x".to_owned(), Cursor::new(bytes.to_vec()), None);
        let mut text = String::new();
        let mut input = input.map_err(|refused| refused.to_string())?;
        input.text.read_to_string(&mut text).map_err(|error| error.to_string())?;
        Ok(text)
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn texts_are_read_however_they_are_packed() {
        let wide: Vec<u8> = "\u{feff}a\nä".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, text) in [
            (b"".to_vec(), ""),
            (b"a".to_vec(), "a"),
            ("\u{feff}a\nä".into(), "a\nä"),
            (wide.clone(), "a\nä"),
            (gzip(&wide), "a\nä"),
            ([gzip(b"one\n"), gzip(b""), gzip(b"two\n")].concat(), "one\ntwo\n"),
        ] {
            assert_eq!(read(&bytes).as_deref(), Ok(text), "{bytes:x?}");
        }
    }

    #[test]
    fn what_is_no_text_is_refused_with_the_way_to_one() {
        for (bytes, fix) in [
            (&b"QRTESNAP\x01\0"[..], "quorate restore x"),
            (b"PK\x03\x04....", "as CSV"),
            (b"\xfd7zXZ\0..", "xzcat x | quorate topics load -"),
            (b"BZh91AY&", "bzcat x"),
            (b"\x28\xb5\x2f\xfd....", "zstdcat x"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            for bytes in [bytes.to_vec(), gzip(bytes)] {
                let refused = read(&bytes).unwrap_err();
                assert!(refused.contains(fix), "{refused}");
            }
        }
        let cut = gzip(b"a text that is longer than its head");
        assert!(read(&cut[..cut.len() - 12]).is_err());
    }
}
