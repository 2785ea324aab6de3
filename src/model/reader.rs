//! The text reader of topic views, removal policies and session filters.
//!
//! Letters of words, numbers and escapes in quotes differ between these languages, so each defines
//! them itself. Their texts are in the log: a change here changes the result of replaying it.

/// The first error of a text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("at byte {at}: {text}")]
pub struct TextError {
    /// The byte of the text at which it starts.
    pub at: usize,
    /// The message for the author of the text.
    pub text: String,
}

/// The result of reading, or the first error.
pub type Parsed<T> = Result<T, TextError>;

/// A place in a text.
pub struct Reader<'a> {
    text: &'a str,
    /// The byte that is read next.
    pub at: usize,
    /// The start of the text in the one that errors are about.
    pub offset: usize,
    /// Whether a character is part of a word.
    is_letter: fn(char) -> bool,
}

impl<'a> Reader<'a> {
    /// A reader at the start of the text.
    pub fn new(text: &'a str, is_letter: fn(char) -> bool) -> Self {
        Self { text, at: 0, offset: 0, is_letter }
    }

    /// An error at a place of this text.
    pub fn error(&self, at: usize, text: impl Into<String>) -> TextError {
        TextError { at: self.offset + at, text: text.into() }
    }

    /// The unread text, white space included.
    pub(super) fn ahead(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or("")
    }

    /// The unread text after white space, which is skipped.
    pub fn rest(&mut self) -> &'a str {
        let trimmed = self.ahead().trim_start();
        self.at = self.text.len() - trimmed.len();
        trimmed
    }

    /// The next character.
    pub fn next_letter(&mut self) -> Option<char> {
        let next = self.ahead().chars().next()?;
        self.at += next.len_utf8();
        Some(next)
    }

    /// The next word, after white space.
    pub fn word(&mut self) -> &'a str {
        let rest = self.rest();
        rest.split(|letter| !(self.is_letter)(letter)).next().unwrap_or("")
    }

    /// Skips a word, in any case, if it is the next.
    pub fn take(&mut self, word: &str) -> bool {
        let is_next = self.word().eq_ignore_ascii_case(word);
        self.at += if is_next { word.len() } else { 0 };
        is_next
    }

    /// Takes this word, or fails.
    pub fn expect(&mut self, word: &str) -> Parsed<()> {
        match self.take(word) {
            true => Ok(()),
            false => Err(self.error(self.at, format!("expected {word}"))),
        }
    }

    /// Skips a sign if it is the next, after white space.
    pub fn take_sign(&mut self, sign: &str) -> bool {
        let is_next = self.rest().starts_with(sign);
        self.at += if is_next { sign.len() } else { 0 };
        is_next
    }

    /// Takes this sign, or fails.
    pub fn expect_sign(&mut self, sign: &str) -> Parsed<()> {
        match self.take_sign(sign) {
            true => Ok(()),
            false => Err(self.error(self.at, format!("expected {sign}"))),
        }
    }

    /// Whether a quote comes next, after white space.
    pub fn is_quoted(&mut self) -> bool {
        self.rest().starts_with(['\'', '"'])
    }
}

/// The only part, or all of them combined.
pub(super) fn one_or<T>(parts: Vec<T>, combine: fn(Vec<T>) -> T) -> T {
    match <[T; 1]>::try_from(parts) {
        Ok([only]) => only,
        Err(parts) => combine(parts),
    }
}
