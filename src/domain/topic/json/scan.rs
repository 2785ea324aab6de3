//! A validating tokenizer for JSON texts.

use super::{JsonError, JsonProblem};
use crate::limits;

/// Where the value that `text` begins with starts and ends; anything may follow it.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn first_value(text: &str) -> Result<(usize, usize), JsonError> {
    let mut scan = Scan::new(text);
    scan.next_token()?;
    let start = scan.start;
    while scan.expect != Expect::Nothing {
        scan.next_token()?;
    }
    Ok((start, scan.at))
}

/// One token of a text: a scalar, a member's name, or the beginning or end of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Token<'a> {
    /// `{` or `[`.
    Open(Container),
    /// `}` or `]`.
    Close(Container),
    /// The name of a member, without its quotes, still escaped.
    Name(&'a str),
    /// A string without its quotes, still escaped.
    String(&'a str),
    /// A number as written.
    Number(&'a str),
    /// `true` or `false`.
    Boolean(bool),
    /// `null`.
    Null,
}

/// A kind of container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Container {
    /// In braces.
    Object,
    /// In brackets.
    Array,
}

/// What may come next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expect {
    Value,
    ValueOrEnd,
    Name,
    NameOrEnd,
    CommaOrEnd,
    Nothing,
}

/// A validating tokenizer. The kinds of the open containers are bits of one number.
#[derive(Debug, Clone)]
pub(crate) struct Scan<'a> {
    text: &'a str,
    at: usize,
    /// Where the last token begins.
    start: usize,
    depth: usize,
    /// Bit n: the container at depth n is an object.
    objects: u128,
    expect: Expect,
}

const _: () = assert!(limits::JSON_DEPTH_MAX <= 128, "one bit per level");

impl<'a> Scan<'a> {
    /// At the beginning of `text`.
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, at: 0, start: 0, depth: 0, objects: 0, expect: Expect::Value }
    }

    /// Where the last token begins and ends.
    pub(super) fn span(&self) -> (usize, usize) {
        (self.start, self.at)
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn wrong(&self, problem: JsonProblem) -> JsonError {
        let problem = if self.at >= self.text.len() { JsonProblem::CutShort } else { problem };
        JsonError { at: self.at, problem }
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\n' | b'\r' | b'\t')) {
            self.at += 1;
        }
    }

    /// The next token; none at the end of a well-formed text.
    ///
    /// It is inlined into the loops that call it: most of them ignore the content of most tokens.
    #[inline(always)]
    pub(crate) fn next_token(&mut self) -> Result<Option<Token<'a>>, JsonError> {
        self.skip_space();
        if self.expect == Expect::Nothing {
            return match self.peek() {
                None => Ok(None),
                Some(_) => Err(self.wrong(JsonProblem::Trailing)),
            };
        }
        if self.expect == Expect::CommaOrEnd {
            match self.peek() {
                Some(b',') => {
                    self.at += 1;
                    self.skip_space();
                    self.expect = if self.in_object() { Expect::Name } else { Expect::Value };
                }
                Some(b'}') if self.in_object() => return Ok(Some(self.close())),
                Some(b']') if !self.in_object() => return Ok(Some(self.close())),
                _ => return Err(self.wrong(JsonProblem::NoComma)),
            }
        }
        match (self.expect, self.peek()) {
            (Expect::ValueOrEnd, Some(b']')) | (Expect::NameOrEnd, Some(b'}')) => {
                Ok(Some(self.close()))
            }
            (Expect::Name | Expect::NameOrEnd, _) => self.name().map(Some),
            _ => self.value().map(Some),
        }
    }

    fn in_object(&self) -> bool {
        self.depth > 0 && self.objects >> (self.depth - 1) & 1 == 1
    }

    #[inline]
    fn close(&mut self) -> Token<'a> {
        let container = if self.in_object() { Container::Object } else { Container::Array };
        self.start = self.at;
        self.at += 1;
        self.depth -= 1;
        self.value_done();
        Token::Close(container)
    }

    fn value_done(&mut self) {
        self.expect = if self.depth == 0 { Expect::Nothing } else { Expect::CommaOrEnd };
    }

    fn name(&mut self) -> Result<Token<'a>, JsonError> {
        if self.peek() != Some(b'"') {
            return Err(self.wrong(JsonProblem::NoName));
        }
        let name = self.string()?;
        let start = self.start;
        self.skip_space();
        if self.peek() != Some(b':') {
            return Err(self.wrong(JsonProblem::NoColon));
        }
        self.at += 1;
        self.start = start;
        self.expect = Expect::Value;
        Ok(Token::Name(name))
    }

    #[inline(always)]
    fn value(&mut self) -> Result<Token<'a>, JsonError> {
        self.start = self.at;
        let token = match self.peek() {
            Some(b'{') => return self.open(Container::Object),
            Some(b'[') => return self.open(Container::Array),
            Some(b'"') => Token::String(self.string()?),
            Some(b't') => self.word("true", Token::Boolean(true))?,
            Some(b'f') => self.word("false", Token::Boolean(false))?,
            Some(b'n') => self.word("null", Token::Null)?,
            Some(b'-' | b'0'..=b'9') => Token::Number(self.number()?),
            _ => return Err(self.wrong(JsonProblem::NoValue)),
        };
        self.value_done();
        Ok(token)
    }

    #[inline]
    fn open(&mut self, container: Container) -> Result<Token<'a>, JsonError> {
        if self.depth == limits::JSON_DEPTH_MAX {
            return Err(self.wrong(JsonProblem::TooDeep));
        }
        let bit = 1_u128 << self.depth;
        self.at += 1;
        self.depth += 1;
        match container {
            Container::Object => {
                self.objects |= bit;
                self.expect = Expect::NameOrEnd;
            }
            Container::Array => {
                self.objects &= !bit;
                self.expect = Expect::ValueOrEnd;
            }
        }
        Ok(Token::Open(container))
    }

    fn word(&mut self, word: &str, token: Token<'a>) -> Result<Token<'a>, JsonError> {
        for byte in word.bytes() {
            if self.peek() != Some(byte) {
                return Err(self.wrong(JsonProblem::NoValue));
            }
            self.at += 1;
        }
        Ok(token)
    }

    #[inline]
    fn digits(&mut self) -> Result<(), JsonError> {
        if !self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            return Err(self.wrong(JsonProblem::Number));
        }
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        Ok(())
    }

    #[inline(always)]
    fn number(&mut self) -> Result<&'a str, JsonError> {
        let start = self.at;
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        if self.peek() == Some(b'0') {
            self.at += 1;
            if self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
                return Err(self.wrong(JsonProblem::Number));
            }
        } else {
            self.digits()?;
        }
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            self.at += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digits()?;
        }
        Ok(self.text.get(start..self.at).unwrap_or(""))
    }

    fn string(&mut self) -> Result<&'a str, JsonError> {
        self.start = self.at;
        self.at += 1;
        let bytes = self.text.as_bytes();
        loop {
            let rest = bytes.get(self.at..).unwrap_or(&[]);
            self.at += plain_bytes(rest);
            match self.peek() {
                Some(b'"') => break,
                Some(b'\\') => self.escape()?,
                _ => return Err(self.wrong(JsonProblem::ControlCharacter)),
            }
        }
        self.at += 1;
        Ok(self.text.get(self.start + 1..self.at - 1).unwrap_or(""))
    }

    fn escape(&mut self) -> Result<(), JsonError> {
        let start = self.at;
        self.at += 1;
        match self.peek() {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => self.at += 1,
            Some(b'u') => {
                self.at += 1;
                let unit = self.hex()?;
                let lone = JsonError { at: start, problem: JsonProblem::LoneSurrogate };
                if (0xdc00..0xe000).contains(&unit) {
                    return Err(lone);
                }
                if (0xd800..0xdc00).contains(&unit) {
                    if !self.text.as_bytes().get(self.at..).is_some_and(|b| b.starts_with(b"\\u")) {
                        return Err(lone);
                    }
                    self.at += 2;
                    if !(0xdc00..0xe000).contains(&self.hex()?) {
                        return Err(lone);
                    }
                }
            }
            _ => return Err(self.wrong(JsonProblem::Escape)),
        }
        Ok(())
    }

    fn hex(&mut self) -> Result<u32, JsonError> {
        let mut unit = 0;
        for _ in 0..4 {
            let digit = self.peek().and_then(|byte| char::from(byte).to_digit(16));
            unit = unit << 4 | digit.ok_or_else(|| self.wrong(JsonProblem::Escape))?;
            self.at += 1;
        }
        Ok(unit)
    }
}

/// The number of bytes before the first quote, backslash or control character.
fn plain_bytes(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    // The top bit is set in the first byte that is below the limit, and in none before it.
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & (ONES << 7);
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    let (words, rest) = bytes.as_chunks::<8>();
    for (at, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = below(word, 0x20) | equal(word, b'"') | equal(word, b'\\');
        if found != 0 {
            return at * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    let plain = rest.iter().position(|byte| matches!(byte, 0..0x20 | b'"' | b'\\'));
    words.len() * 8 + plain.unwrap_or(rest.len())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_plain_part_of_a_string_ends_at_the_first_special_byte() {
        for filler in [b' ', b'!', b'#', b']', 0x80, 0xa2, 0xdc, 0xff] {
            for (byte, at) in (0..=u8::MAX).flat_map(|byte| (0..19).map(move |at| (byte, at))) {
                let mut bytes = [filler; 19];
                bytes[at] = byte;
                let is_special = byte < 0x20 || byte == b'"' || byte == b'\\';
                assert_eq!(
                    super::plain_bytes(&bytes),
                    if is_special { at } else { 19 },
                    "{bytes:?}"
                );
            }
        }
    }
}
