//! The work of compiling the regular expressions in a text, estimated without compiling them.
//!
//! The size of the compiled form has its own limits, but three things take time and leave no trace in it: the set-up of each
//! expression, reading the tables of named sets, and case folding, which visits every letter of a set. The estimate reads
//! only the text, also where an expression is quoted in another language, and errs on the high side.
//!
//! Results of commands depend on these prices, so the prices of a released feature level never change.

use super::parse::SEPARATOR;

/// Work of setting up one expression, however small.
const EXPRESSION_WORK: usize = 40_000;
/// Further work for an expression with a set that is not confined to ASCII, such as `.` or `[^/]`: its encodings need tables.
const WIDE_EXPRESSION_WORK: usize = 100_000;
/// Work for each byte of a text with an expression.
const BYTE_WORK: usize = 1_000;
/// Work of building a set that has an escape of one letter, such as `\w`.
const CLASS_WORK: usize = 12_000;
/// Work of reading a set that is named by `\p`.
const NAMED_SET_WORK: usize = 100_000;
/// The same for a set of characters by their age, which is made of a table for each version of Unicode.
pub const AGE_SET_WORK: usize = 200_000;

/// The prices by which the work is estimated.
#[derive(Debug, Clone, Copy)]
pub enum Prices {
    /// The real costs. The prices of bytes and named sets include case folding.
    Current,
    /// The prices of an earlier feature level: a function gives the further work for a text that has expressions.
    Raised(fn(&str) -> usize),
}

/// The most work that it takes to compile a selector.
#[must_use]
pub fn selector_work(text: &str, prices: Prices) -> usize {
    let members = members(text).filter(|member| member.starts_with(['?', '*']));
    work(text, members.map(segment_expressions).sum(), prices)
}

/// The same for a text in which each expression follows the word `matches`, such as a session filter.
#[must_use]
pub fn conditions_work(text: &str, prices: Prices) -> usize {
    work(text, occurrences(text, "matches"), prices)
}

/// The same for a text with such conditions and a selector, such as a topic view or a removal policy.
#[must_use]
pub fn specification_work(text: &str, prices: Prices) -> usize {
    // After a quote, a member may continue with another part of the text.
    let is_path = |member: &&str| member.starts_with('>') && !member.contains(['\'', '"']);
    let of_selector: usize = members(text).filter(|it| !is_path(it)).map(segment_expressions).sum();
    work(text, of_selector + occurrences(text, "matches"), prices)
}

fn work(text: &str, expressions: usize, prices: Prices) -> usize {
    if expressions == 0 {
        return 0;
    }
    let named = occurrences(text, r"\p");
    let of_ages = age_sets(text) * AGE_SET_WORK;
    let surcharge = match prices {
        Prices::Current => 0,
        Prices::Raised(surcharge) => surcharge(text),
    };
    let wide = text.bytes().filter(|byte| matches!(byte, b'.' | b'^' | b'\\' | 0xc0..)).count();
    let of_expressions =
        expressions * EXPRESSION_WORK + wide.min(expressions) * WIDE_EXPRESSION_WORK;
    let classes: usize =
        [r"\d", r"\h", r"\s", r"\v", r"\w"].map(|it| occurrences(text, it)).iter().sum();
    let of_text = of_expressions + text.len() * BYTE_WORK + classes * CLASS_WORK;
    surcharge.saturating_add(of_text + named * NAMED_SET_WORK + of_ages)
}

/// The number of sets of characters by their age.
#[must_use]
pub fn age_sets(text: &str) -> usize {
    set_names(text).filter(|name| name.contains("age=")).count()
}

/// How often an ASCII word occurs, in either case.
#[must_use]
pub fn occurrences(text: &str, word: &str) -> usize {
    let windows = text.as_bytes().windows(word.len());
    windows.filter(|window| window.eq_ignore_ascii_case(word.as_bytes())).count()
}

/// What may be the members of a selector set.
fn members(text: &str) -> impl Iterator<Item = &str> {
    text.split(SEPARATOR).map(|member| member.trim_start_matches(['/', '#']))
}

/// The pieces between slashes that may need a regular expression.
fn segment_expressions(member: &str) -> usize {
    let segments = member.strip_prefix(['?', '*']).unwrap_or(member).split('/');
    segments.filter(|segment| !is_plain(segment)).count()
}

/// Whether it has only literal characters and `.*`.
fn is_plain(segment: &str) -> bool {
    let mut bytes = segment.bytes();
    while let Some(byte) = bytes.next() {
        let is_plain = match byte {
            b'\\' => bytes.next().is_some_and(|next| next.is_ascii_punctuation() && next != b'\\'),
            b'.' => bytes.next() == Some(b'*'),
            _ => !b"[(|+?*{^$".contains(&byte),
        };
        if !is_plain {
            return false;
        }
    }
    true
}

/// The names in `\p{…}` as the tables compare them: in lower case and without underscores.
pub fn set_names(text: &str) -> impl Iterator<Item = String> {
    let names =
        text.split('\\').filter_map(|rest| rest.strip_prefix(['p', 'P'])?.strip_prefix('{'));
    names.map(|rest| rest.split('}').next().unwrap_or("").replace('_', "").to_ascii_lowercase())
}
