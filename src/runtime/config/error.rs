//! Errors of a configuration, each with what to do.

use std::io;
use std::path::{Path, PathBuf};

/// Why a configuration is refused; always exit code 2.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// What the operating system says.
        source: io::Error,
    },
    /// A file that a setting names cannot be read.
    #[error("{key}: cannot read {}", path.display())]
    ReadNamed {
        /// The key with its section.
        key: &'static str,
        /// Which file.
        path: PathBuf,
        /// What the operating system says.
        source: io::Error,
    },
    /// A file that should hold a password holds something else.
    #[error("{key}: {} {found}; write only the password or token into it, on one line", path.display())]
    PasswordFile {
        /// The key with its section.
        key: &'static str,
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        found: &'static str,
    },
    /// The file is not TOML, or a value has the wrong type.
    #[error("cannot parse {}: {message}", path.display())]
    Syntax {
        /// Which.
        path: PathBuf,
        /// The parser's message, with line and column.
        message: String,
    },
    /// An unknown key.
    #[error("{}: there is no key {key}{}", path.display(), suggestion(.key, .nearest.as_deref()))]
    UnknownKey {
        /// Which file.
        path: PathBuf,
        /// The key with its section.
        key: String,
        /// The most similar known key, if there is one.
        nearest: Option<&'static str>,
    },
    /// An environment variable whose name is nearly that of a setting.
    #[error("the variable {name} is not a setting; rename it to {nearest}, or unset it")]
    UnknownVariable {
        /// The name in the environment.
        name: String,
        /// The name of the most similar setting.
        nearest: String,
    },
    /// A required key is missing.
    #[error("{key} is missing: {fix}")]
    Missing {
        /// The key with its section.
        key: &'static str,
        /// What to do.
        fix: &'static str,
    },
    /// A value that a setting cannot have.
    #[error("{key} = {value}: {limit}; {fix}")]
    Value {
        /// The key with its section.
        key: &'static str,
        /// What was given.
        value: String,
        /// What is allowed.
        limit: String,
        /// What to do.
        fix: &'static str,
    },
}

impl ConfigError {
    /// Text that is not TOML. A letter that only looks like one of TOML is named: the parser's message does not help there.
    #[cfg(feature = "profile")]
    pub(super) fn syntax(path: &Path, text: &str, error: &toml::de::Error) -> Self {
        let at = error.span().map_or(0, |span| span.start);
        let before = text.get(..at).unwrap_or_default();
        let begin = before.rfind('\n').map_or(0, |at| at + 1);
        let line = text.get(begin..).and_then(|rest| rest.lines().next()).unwrap_or_default();
        let found = line.chars().find_map(|letter| Some((letter, looks_like(letter)?)));
        let hint = found.map(|(letter, other)| {
            format!(
                "\nThe line has the character U+{:04X}, which only looks like {other}",
                u32::from(letter)
            )
        });
        let message = format!("{}{}", error.to_string().trim_end(), hint.unwrap_or_default());
        Self::Syntax { path: path.to_owned(), message }
    }
}

/// What people mean by a letter that an editor or a web page has put in place of another.
#[cfg(feature = "profile")]
fn looks_like(letter: char) -> Option<&'static str> {
    match letter {
        '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{3000}' => Some("a space"),
        '\u{201c}'..='\u{201f}' | '\u{ff02}' => Some("a double quote"),
        '\u{2018}'..='\u{201b}' | '\u{ff07}' => Some("a single quote"),
        _ => None,
    }
}

fn suggestion(key: &str, nearest: Option<&str>) -> String {
    let Some(nearest) = nearest else { return String::new() };
    match key.split_once('.') {
        Some((section, name)) if name == nearest => format!(
            "; the line that begins with `{name}` is in the section [{section}], and belongs above the first section"
        ),
        _ => format!("; did you mean {nearest}?"),
    }
}

#[cfg(all(test, feature = "profile"))]
mod tests {
    use super::*;

    #[test]
    fn letters_that_only_look_right_are_named() {
        let refused = |text: &str| {
            let error = toml::from_str::<toml::Table>(text).unwrap_err();
            ConfigError::syntax(Path::new("node.toml"), text, &error).to_string()
        };
        let space = refused("a = 1\nname\u{a0}= \"n1\"\n");
        assert!(
            space.contains("line 2") && space.contains("U+00A0, which only looks like a space"),
            "{space}"
        );
        let quote = refused("name = “n1”\n");
        assert!(quote.contains("U+201C, which only looks like a double quote"), "{quote}");
        assert!(!refused("name = n1\n").contains("looks like"));
    }
}
