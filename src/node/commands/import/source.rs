//! The files that are imported, as text, and places in them.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use quorate_cli::failure::Failure;
use quorate_runtime::config::text_file::{self, Encoding};

const IMPORTED_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// A file; its lines end with a line feed.
#[derive(Debug)]
pub(super) struct Source {
    name: &'static str,
    pub(super) text: String,
}

/// A file or flag, with line and column unless they are 0.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub(super) struct Place {
    file: String,
    line: usize,
    column: usize,
}

impl Source {
    /// `None` if there is no such file.
    pub(super) fn read(dir: &Path, name: &'static str) -> anyhow::Result<Option<Self>> {
        let place = Place::of(name);
        let bytes = match bytes_of(&dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(place.refuse(format!("cannot read it in {}: {error}", dir.display())));
            }
            Ok(bytes) => bytes,
        };
        let declared = declared_encoding(&bytes).filter(|_| !bytes.is_ascii()).map(|label| {
            // A declaration that can be read as ASCII is not in UTF-16, whatever it says.
            let encoding = Encoding::for_label_no_replacement(label.as_bytes());
            encoding.map(Encoding::output_encoding).ok_or_else(|| {
                place.refuse(format!(
                    "line 1 declares the encoding {label:?}; save and declare the file as UTF-8"
                ))
            })
        });
        let text = text_file::decode(bytes.as_slice(), declared.transpose()?);
        let text = text.map_err(|error| place.refuse(error))?;
        Ok(Some(Self { name, text: text.replace("\r\n", "\n").replace('\r', "\n") }))
    }

    pub(super) fn at(&self, line: usize, column: usize) -> Place {
        Place { file: self.name.to_owned(), line, column }
    }
}

/// The content of a file that is not too large to be imported.
pub(super) fn bytes_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(path)?.take(IMPORTED_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if read as u64 > IMPORTED_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {IMPORTED_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// The encoding in an XML declaration. A byte order mark overrides it.
fn declared_encoding(bytes: &[u8]) -> Option<&str> {
    let declaration = bytes.strip_prefix(b"<?xml")?.split(|byte| *byte == b'>').next()?;
    let (_, rest) = str::from_utf8(declaration).ok()?.split_once("encoding")?;
    rest.split(['"', '\'']).nth(1)
}

/// The configuration files of a folder that are not among the `known`.
pub(super) fn others(dir: &Path, known: &[&str]) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let configures = |name: &str| [".xml", ".yaml", ".store"].iter().any(|end| name.ends_with(end));
    names.filter(|name| configures(name) && !known.contains(&name.as_str())).collect()
}

impl Place {
    pub(super) fn of(file: &str) -> Self {
        Self { file: file.to_owned(), line: 0, column: 0 }
    }

    /// The start of a line.
    pub(super) fn of_line(file: &str, line: usize) -> Self {
        Self { file: file.to_owned(), line, column: 1 }
    }

    /// The error that ends the import.
    pub(super) fn refuse(&self, problem: impl fmt::Display) -> anyhow::Error {
        Failure::usage(format!("{self}: {problem}"))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { file, line: 0, .. } => formatter.write_str(file),
            Self { file, line, column } => write!(formatter, "{file}:{line}:{column}"),
        }
    }
}
