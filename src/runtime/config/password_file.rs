//! Reads a file that holds one password: the same rule for nodes and clients.

use std::path::Path;

use super::error::ConfigError;
use super::text_file::read_text;

/// The password in a file: its only line, which is not empty. One line break at the end does not
/// belong to it. `key` is the setting that names the file.
///
/// # Errors
/// [`ConfigError::ReadNamed`] or [`ConfigError::PasswordFile`], naming key and file.
pub fn read_password(key: &'static str, path: &Path) -> Result<String, ConfigError> {
    let unread = |source| ConfigError::ReadNamed { key, path: path.to_owned(), source };
    let text = read_text(path).map_err(unread)?;
    let line = text.strip_suffix('\n').unwrap_or(&text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    let wrong = |found| ConfigError::PasswordFile { key, path: path.to_owned(), found };
    if line.is_empty() {
        return Err(wrong("is empty"));
    }
    if line.contains(['\n', '\r']) {
        return Err(wrong("has several lines"));
    }
    Ok(line.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_only_line_of_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pw");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            read_password("password_file", &path).map_err(|error| error.to_string())
        };
        for text in ["geheim ", "geheim \n", "geheim \r\n", "\u{feff}geheim \r\n"] {
            assert_eq!(read(text).as_deref(), Ok("geheim "));
        }
        for (text, words) in [
            ("", "is empty"),
            ("g\0e\0", "cannot read"),
            ("\n", "is empty"),
            ("geheim\n\n", "has several lines"),
            ("geheim\n# since November\n", "has several lines"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(words) && error.contains("/pw"), "{error}");
            assert!(error.contains("password_file"), "{error}");
        }
        let gone = read_password("password_file", &dir.path().join("gone")).unwrap_err();
        assert!(matches!(gone, ConfigError::ReadNamed { .. }));
    }
}
