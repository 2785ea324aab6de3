//! Splits a line of a script into words, numbers, quoted texts and brackets.

use super::Problem;

/// A part of a line, and the column where it begins, counted in characters from 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) column: usize,
    pub(super) kind: TokenKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// A keyword or the name of a permission.
    Word(String),
    /// Decimal digits.
    Number(String),
    /// A quoted text, without its quotes.
    Text(String),
    /// `[`
    Open,
    /// `]`
    Close,
}

/// The tokens of a line; everything after `#` outside of quotes is a comment.
///
/// # Errors
/// [`Problem`] and its column.
pub(super) fn tokens(line: &str) -> Result<Vec<Token>, (usize, Problem)> {
    let mut tokens = Vec::new();
    let mut rest = line.chars().enumerate().map(|(at, found)| (at + 1, found)).peekable();
    while let Some((column, first)) = rest.next() {
        let kind = match first {
            '#' => break,
            // Items of a list may be separated by commas.
            ' ' | '\t' | '\r' | ',' => continue,
            '[' => TokenKind::Open,
            ']' => TokenKind::Close,
            '"' => {
                let mut text = String::new();
                loop {
                    match rest.next() {
                        None => return Err((column, Problem::Unclosed)),
                        Some((_, '"')) => break,
                        Some((at, '\\')) => match rest.next() {
                            Some((_, escaped @ ('"' | '\\'))) => text.push(escaped),
                            Some((_, 'n')) => text.push('\n'),
                            _ => return Err((at, Problem::Escape)),
                        },
                        Some((_, other)) => text.push(other),
                    }
                }
                TokenKind::Text(text)
            }
            letter if letter.is_ascii_alphabetic() => {
                let mut word = String::from(letter);
                while let Some((_, more)) =
                    rest.next_if(|(_, next)| next.is_ascii_alphanumeric() || *next == '_')
                {
                    word.push(more);
                }
                TokenKind::Word(word)
            }
            digit if digit.is_ascii_digit() => {
                let mut digits = String::from(digit);
                while let Some((_, more)) = rest.next_if(|(_, next)| next.is_ascii_digit()) {
                    digits.push(more);
                }
                TokenKind::Number(digits)
            }
            other => return Err((column, Problem::Character(other))),
        };
        tokens.push(Token { column, kind });
    }
    Ok(tokens)
}

/// Converts the CR line ends of a script that a user has written to LF. A carriage return in a quoted text is kept.
///
/// The parser does not do this itself: it also reads the scripts in the log, whose meaning must never change.
#[must_use]
pub fn with_line_feeds(script: &str) -> String {
    #[derive(Clone, Copy)]
    enum Place {
        Statement,
        Comment,
        Text,
        Escape,
    }

    let (mut converted, mut place) = (String::with_capacity(script.len()), Place::Statement);
    let mut rest = script.chars().peekable();
    while let Some(found) = rest.next() {
        let found = match (place, found) {
            (Place::Statement | Place::Comment, '\r') if rest.peek() != Some(&'\n') => '\n',
            _ => found,
        };
        place = match (place, found) {
            (_, '\n') | (Place::Text, '"') => Place::Statement,
            (Place::Statement, '#') => Place::Comment,
            (Place::Statement, '"') | (Place::Escape, _) => Place::Text,
            (Place::Text, '\\') => Place::Escape,
            _ => place,
        };
        converted.push(found);
    }
    converted
}

/// A text as it is written in a script.
#[must_use]
pub fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for one in text.chars() {
        match one {
            '"' | '\\' => quoted.extend(['\\', one]),
            '\n' => quoted.push_str("\\n"),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    quoted
}
