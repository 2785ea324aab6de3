//! The statements of a `.store` file. Its language is that of our rules, except that lists may have several lines, texts
//! may be in single quotes and have a lone backslash, and a few statements have other words.

use crate::commands::import::source::Source;
use crate::commands::import::translation::Translation;
use quorate_domain::security::script::{Script, ScriptLine, quoted};

/// How the hash of a password begins; [`read`] puts it in place of one that is marked as `hashed`.
pub(super) const FOREIGN_HASH: &str = "PBKDF";

/// A word, a bracket or a quoted text, as our rules write it.
#[derive(Debug, Clone)]
struct Token {
    text: String,
    line: usize,
    column: usize,
}

/// The version of a store's language. A file that names none has the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Language {
    /// The nearest path with an assignment decides, whichever role it is for.
    First,
    Second,
}

/// Lines and columns of the script are those of the file.
pub(super) fn read(source: &Source, to: &mut Translation) -> anyhow::Result<(Script, Language)> {
    let (mut script, mut language) = (Script::default(), Language::First);
    let mut tokens = Vec::new();
    let mut is_in_list = false;
    for (line, text) in (1..).zip(source.text.lines()) {
        for token in split(source, line, text)? {
            is_in_list = token.text == "[" || (is_in_list && token.text != "]");
            tokens.push(token);
        }
        if !is_in_list {
            script.statements.extend(statement(
                source,
                &std::mem::take(&mut tokens),
                &mut language,
                to,
            )?);
        }
    }
    match tokens.iter().find(|token| token.text == "[") {
        Some(open) => Err(source.at(open.line, open.column).refuse("this list has no ]")),
        None => Ok((script, language)),
    }
}

fn split(source: &Source, line: usize, text: &str) -> anyhow::Result<Vec<Token>> {
    let is_of_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let mut tokens = Vec::new();
    let mut rest = (1..).zip(text.chars()).peekable();
    while let Some((column, first)) = rest.next() {
        let mut text = String::new();
        match first {
            '#' => break,
            ' ' | '\t' | ',' => continue,
            '"' | '\'' => {
                let unclosed =
                    || source.at(line, column).refuse("the quoted text does not end on its line");
                loop {
                    match rest.next().ok_or_else(unclosed)?.1 {
                        '\\' => {
                            let escaped = rest.next_if(|(_, next)| "\\\"'".contains(*next));
                            text.push(escaped.map_or('\\', |(_, letter)| letter));
                        }
                        end if end == first => break,
                        letter => text.push(letter),
                    }
                }
                text = quoted(&text);
            }
            _ => {
                text.push(first);
                let continues = |(_, next): &(usize, char)| is_of_word(first) && is_of_word(*next);
                text.extend(std::iter::from_fn(|| rest.next_if(continues)).map(|(_, next)| next));
            }
        }
        tokens.push(Token { text, line, column });
    }
    Ok(tokens)
}

fn statement(
    source: &Source,
    tokens: &[Token],
    language: &mut Language,
    to: &mut Translation,
) -> anyhow::Result<Option<ScriptLine>> {
    let Some(first) = tokens.first() else { return Ok(None) };
    let place = source.at(first.line, first.column);
    let words: Vec<&str> = tokens.iter().map(|token| token.text.as_str()).collect();
    let hash = quoted(FOREIGN_HASH);
    let words = match words[..] {
        ["language", "version", "1"] => return Ok(None),
        ["language", "version", "2"] => {
            *language = Language::Second;
            let why = "the nearest path with an assignment decides for all roles of a session; check with `quorate security may`";
            to.note(&place, "sessions with several roles may have fewer permissions", why);
            return Ok(None);
        }
        ["set", "role", role, "locked", "by", holder] => {
            vec!["lock", role, "role", "by", "principal", holder]
        }
        [verb, noun, name, "hashed", _, ref rest @ ..] => {
            [&[verb, noun, name, "", hash.as_str()], rest].concat()
        }
        ["set", .., "permissions" | "includes" | "sessions"] => [&words[..], &["[]"]].concat(),
        _ => words,
    };
    let parsed = Script::parse(&words.join(" ")).map_err(|error| {
        let mut end = 0;
        let wrong = words.iter().zip(tokens).find(|(word, _)| {
            end += word.chars().count() + 1;
            end >= error.column
        });
        let token = wrong.map_or(first, |(_, token)| token);
        let place = source.at(token.line, token.column);
        match words[..] {
            // The problem may cite the password.
            ["add", "principal", _, password, ..] | ["set", "password", _, password, ..]
                if !password.is_empty() && !password.starts_with('"') =>
            {
                place.refuse("a name and a password are expected, each in quotes")
            }
            _ => place.refuse(error.problem),
        }
    })?;
    let placed = |found| ScriptLine { line: first.line, column: first.column, ..found };
    Ok(parsed.statements.into_iter().next().map(placed))
}
