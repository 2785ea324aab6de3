//! The words, numbers, quotes and pointers of a view's specification.

pub use crate::reader::TextError as ViewError;
pub(super) use crate::reader::{Parsed, Reader};
use crate::topic::json::Pointer;

/// Characters of the specification that an error repeats.
const SHOWN_MAX: usize = 40;

/// Adds the word that was found in place of what was expected.
pub(super) fn with_what_is_there(mut error: ViewError, specification: &str) -> ViewError {
    if error.text.starts_with("expected ") {
        let ahead = specification.get(error.at..).unwrap_or("").trim_start();
        let word = ahead.split(char::is_whitespace).next().unwrap_or("");
        let word: String = word.chars().take(SHOWN_MAX).collect();
        error.text +=
            &if word.is_empty() { ", not the end".to_owned() } else { format!(", not {word:?}") };
    }
    error
}

/// A text in quotes, and where it begins.
pub(super) struct Quoted {
    pub(super) at: usize,
    pub(super) text: String,
}

/// The words that the language of views adds to the text reader.
pub(super) trait ViewReader<'a> {
    /// Reads a text that was in quotes.
    fn inside(quoted: &'a Quoted) -> Self;

    /// A number without a sign.
    fn number<T: std::str::FromStr>(&mut self, what: &str) -> Parsed<T>;

    /// A text in quotes. Only a backslash before the same quote is left out: what is inside has its own rules.
    fn quoted(&mut self, what: &str) -> Parsed<Quoted>;

    /// A text in quotes in which a backslash makes any character a part of it.
    fn plain_text(&mut self, what: &str) -> Parsed<String>;

    /// A parameter: up to a comma or a closing parenthesis, which a backslash makes a part of it. White space before it
    /// is left out.
    fn parameter(&mut self) -> Parsed<Quoted>;

    /// A JSON pointer as a parameter; nothing is the whole value.
    fn pointer(&mut self) -> Parsed<Pointer>;

    /// A JSON pointer up to white space or a closing parenthesis.
    fn pointer_word(&mut self) -> Parsed<Pointer>;
}

impl<'a> ViewReader<'a> for Reader<'a> {
    fn inside(quoted: &'a Quoted) -> Self {
        let mut reader = Self::new(&quoted.text, is_letter);
        reader.offset = quoted.at;
        reader
    }

    fn number<T: std::str::FromStr>(&mut self, what: &str) -> Parsed<T> {
        let word = self.word();
        let number = word.bytes().all(|digit| digit.is_ascii_digit()).then(|| word.parse().ok());
        let number =
            number.flatten().ok_or_else(|| self.error(self.at, format!("expected {what}")))?;
        self.at += word.len();
        Ok(number)
    }

    fn quoted(&mut self, what: &str) -> Parsed<Quoted> {
        if !self.is_quoted() {
            return Err(self.error(self.at, format!("expected {what} in quotes")));
        }
        let (start, quote) = (self.at, self.next_letter());
        let (inside, mut text) = (self.at, String::new());
        while let Some(letter) = self.next_letter() {
            if Some(letter) == quote {
                return Ok(Quoted { at: self.offset + inside, text });
            }
            text.push(letter);
            if letter == '\\'
                && let Some(escaped) = self.next_letter()
            {
                if Some(escaped) == quote {
                    text.pop();
                }
                text.push(escaped);
            }
        }
        Err(self.error(start, "the text has no closing quote"))
    }

    fn plain_text(&mut self, what: &str) -> Parsed<String> {
        let quoted = self.quoted(what)?.text;
        let (mut text, mut letters) = (String::with_capacity(quoted.len()), quoted.chars());
        while let Some(letter) = letters.next() {
            text.push(if letter == '\\' { letters.next().unwrap_or(letter) } else { letter });
        }
        Ok(text)
    }

    fn parameter(&mut self) -> Parsed<Quoted> {
        self.rest();
        let (start, mut text) = (self.at, String::new());
        loop {
            let place = self.at;
            match self.next_letter() {
                Some(',' | ')') => {
                    self.at = place;
                    return Ok(Quoted { at: self.offset + start, text });
                }
                Some('\\') => text.extend(self.next_letter()),
                Some(letter) => text.push(letter),
                None => return Err(self.error(start, "expected a closing parenthesis")),
            }
        }
    }

    fn pointer(&mut self) -> Parsed<Pointer> {
        let Quoted { at, text } = self.parameter()?;
        pointer(at, &text)
    }

    fn pointer_word(&mut self) -> Parsed<Pointer> {
        let rest = self.rest();
        let start = self.at;
        let is_over = |letter: char| letter.is_whitespace() || letter == ')';
        let text = rest.split(is_over).next().unwrap_or("");
        self.at += text.len();
        pointer(self.offset + start, text)
    }
}

/// Whether a character is part of a word.
pub(super) fn is_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

fn pointer(at: usize, text: &str) -> Parsed<Pointer> {
    text.parse().map_err(|error: crate::topic::json::PointerError| ViewError {
        at,
        text: error.to_string(),
    })
}
