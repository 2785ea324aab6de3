//! A compiled regular expression.

use std::sync::Arc;

use regex_automata::meta::Regex;
use regex_automata::util::syntax;

use crate::limits::REGEX_BYTES_MAX;

/// Memory limit of the lazily built automaton of one expression, in bytes, without the compiled form itself.
const AUTOMATON_BYTES_MAX: usize = 64 * 1024;

/// A compiled regular expression that matches whole texts.
#[derive(Debug, Clone)]
pub struct Matcher {
    text: Arc<str>,
    regex: Regex,
}

impl Matcher {
    /// Compiles an expression in the notation of the `regex` crate. None: it is too large.
    pub(super) fn new(text: &str) -> Option<Self> {
        // If any crate of the program enables full DFAs, the default is to build one for each small expression. That takes
        // several times as long as the rest of the compilation, and the `regex` crate has no switch for it.
        let config = Regex::config()
            .dfa(false)
            .nfa_size_limit(Some(REGEX_BYTES_MAX))
            .hybrid_cache_capacity(AUTOMATON_BYTES_MAX);
        let regex = Regex::builder()
            .configure(config)
            .syntax(syntax::Config::new().dot_matches_new_line(true))
            .build(&format!(r"\A(?:{text})\z"));
        Some(Self { text: text.into(), regex: regex.ok()? })
    }

    /// Whether it matches the whole of `text`.
    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// The expression.
    pub(super) fn as_str(&self) -> &str {
        &self.text
    }
}
