//! Session filters: conditions on the properties of sessions.
//!
//! | filter | matches sessions |
//! |---|---|
//! | `all` | every one |
//! | `has Team` | that have this property |
//! | `hasRoles ['client' 'operator']` | that have all of these roles |
//! | `Team is 'blue'`, `Team eq 'blue'` | whose property has this value |
//! | `Team ne 'blue'` | that do not match `Team is 'blue'`; those without the property match |
//! | `Team in ['blue', 'red']` | whose property has one of these values |
//! | `Team matches 'b.*'` | whose whole value the expression matches, in the notation of [selectors](crate::selector) |
//! | `not C`, `C and D`, `C or D`, `(C)` | combinations; `and` binds tighter than `or` |
//!
//! Operators may be written in any case; properties and values are compared exactly. Values are in single or double quotes, in
//! which `\'`, `\"` and `\\` stand for the second character.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::limits;
use crate::reader::{Reader, one_or};
use crate::selector::{Matcher, expression_work, whole_value};

/// How deeply parentheses may be nested.
const NESTING_MAX: usize = 32;

/// What a filter asks of a session.
pub trait Filtered {
    /// The value of a property, fixed ones (`$…`) included.
    fn property(&self, key: &str) -> Option<Cow<'_, str>>;
    /// The roles of the session.
    fn roles(&self) -> &[String];
}

/// A condition on the properties and roles of sessions.
#[derive(Debug, Clone)]
pub struct SessionFilter {
    condition: Condition,
    /// Estimated size of its compiled expressions.
    compiled_bytes: usize,
}

#[derive(Debug, Clone)]
enum Condition {
    All,
    Has(String),
    HasRoles(Vec<String>),
    In(String, Vec<String>),
    /// With the estimated size of the compiled expression.
    Matches(String, Matcher, usize),
    Not(Box<Self>),
    Every(Vec<Self>),
    Any(Vec<Self>),
}

impl SessionFilter {
    /// Reads a filter of at most [`limits::SELECTOR_BYTES_MAX`].
    ///
    /// # Errors
    /// Everything that is wrong with the text.
    pub fn parse(text: &str) -> Result<Self, SessionFilterError> {
        let reader = Reader::new(text, |letter| !ends_key(letter) && letter != '[');
        let mut parser =
            Parser { reader, depth: 0, is_cut: false, compiled: 0, problems: Vec::new() };
        if text.len() > limits::SELECTOR_BYTES_MAX {
            parser.problem(0, format!("a filter has at most {} bytes", limits::SELECTOR_BYTES_MAX));
        } else if text.trim().is_empty() {
            parser.problem(0, "the filter is empty; write all for every session");
        } else {
            let condition = parser.whole();
            if parser.problems.is_empty() {
                return Ok(Self { condition, compiled_bytes: parser.compiled });
            }
        }
        let mut problems = parser.problems;
        problems.sort_by_key(|problem| problem.at);
        Err(SessionFilterError { problems })
    }

    /// The properties that it names.
    #[must_use]
    pub fn keys(&self) -> BTreeSet<&str> {
        let mut keys = BTreeSet::new();
        self.condition.add_keys(&mut keys);
        keys
    }

    /// Estimated size of its compiled expressions, in bytes.
    #[must_use]
    pub fn compiled_bytes(&self) -> usize {
        self.compiled_bytes
    }

    /// Whether it is `all`.
    #[must_use]
    pub fn selects_all(&self) -> bool {
        matches!(self.condition, Condition::All)
    }

    /// Whether it says that it selects no sessions but those of a principal, by a condition on `$Principal`.
    #[must_use]
    pub fn selects_only(&self, principal: &str) -> bool {
        self.condition.is_only_of(principal)
    }

    /// Whether a session meets the condition.
    #[must_use]
    pub fn matches(&self, session: &impl Filtered) -> bool {
        self.condition.holds(session)
    }

    /// The most work that [`Self::matches`] takes for a session.
    #[must_use]
    pub fn work(&self, session: &impl Filtered) -> usize {
        self.condition.work(session)
    }
}

/// A fuzz target: lines of text, the first a session filter, the others properties such as `key=value` or the names
/// of roles.
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub fn fuzz_session_filter(bytes: &[u8]) {
    struct Session(std::collections::BTreeMap<String, String>, Vec<String>);
    impl Filtered for Session {
        fn property(&self, key: &str) -> Option<Cow<'_, str>> {
            self.0.get(key).map(|value| value.as_str().into())
        }
        fn roles(&self) -> &[String] {
            &self.1
        }
    }

    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (filter, session) = text.split_once('\n').unwrap_or((text, ""));
    let parsed = match SessionFilter::parse(filter) {
        Ok(parsed) => parsed,
        Err(error) => {
            assert!(!error.problems.is_empty() && error.problems.is_sorted_by_key(|one| one.at));
            let places = error.problems.iter().map(|problem| problem.at);
            assert!({ places }.all(|at| filter.is_char_boundary(at)), "places are in the text");
            return;
        }
    };
    let (mut properties, mut roles) = (std::collections::BTreeMap::new(), Vec::new());
    for line in session.split('\n') {
        match line.split_once('=') {
            Some((key, value)) => drop(properties.insert(key.to_owned(), value.to_owned())),
            None => roles.push(line.to_owned()),
        }
    }
    let session = Session(properties, roles);
    let holds = parsed.matches(&session);
    // They may exceed a limit that the filter itself keeps.
    for (text, expected) in [
        (format!("({filter})"), holds),
        (format!("not ({filter})"), !holds),
        (format!("({filter}) or all"), true),
        (format!("({filter}) and not all"), false),
    ] {
        if let Ok(other) = SessionFilter::parse(&text) {
            assert_eq!(other.matches(&session), expected, "{text}");
        }
    }
}

impl FromStr for SessionFilter {
    type Err = SessionFilterError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text)
    }
}

impl Condition {
    fn add_keys<'a>(&'a self, keys: &mut BTreeSet<&'a str>) {
        match self {
            Self::All | Self::HasRoles(_) => {}
            Self::Has(key) | Self::In(key, _) | Self::Matches(key, ..) => {
                keys.insert(key);
            }
            Self::Not(condition) => condition.add_keys(keys),
            Self::Every(conditions) | Self::Any(conditions) => {
                conditions.iter().for_each(|condition| condition.add_keys(keys));
            }
        }
    }

    fn is_only_of(&self, principal: &str) -> bool {
        match self {
            Self::In(key, values) => {
                key == "$Principal" && values.iter().all(|value| value == principal)
            }
            Self::Every(conditions) => conditions.iter().any(|part| part.is_only_of(principal)),
            Self::Any(conditions) => conditions.iter().all(|part| part.is_only_of(principal)),
            Self::All | Self::Has(_) | Self::HasRoles(_) | Self::Matches(..) | Self::Not(_) => {
                false
            }
        }
    }

    fn work(&self, session: &impl Filtered) -> usize {
        /// Work of finding a property.
        const LOOKUP_WORK: usize = 100;
        /// Work of comparing two short texts.
        const TEXT_WORK: usize = 10;
        // The value of `$Roles` is put together for each look-up.
        let lookup = |key: &str| match key {
            "$Roles" => LOOKUP_WORK * (1 + 2 * session.roles().len()),
            _ => LOOKUP_WORK,
        };
        match self {
            Self::All => 1,
            Self::Has(key) => lookup(key),
            Self::HasRoles(roles) => TEXT_WORK * roles.len() * (1 + session.roles().len()),
            Self::In(key, values) => lookup(key) + TEXT_WORK * values.len(),
            Self::Matches(key, _, compiled_bytes) => {
                let bytes = session.property(key).map_or(0, |own| 1 + own.len());
                expression_work(*compiled_bytes, bytes).saturating_add(2 * lookup(key))
            }
            Self::Not(condition) => condition.work(session),
            Self::Every(conditions) | Self::Any(conditions) => {
                conditions.iter().map(|part| part.work(session)).fold(0, usize::saturating_add)
            }
        }
    }

    fn holds(&self, session: &impl Filtered) -> bool {
        match self {
            Self::All => true,
            Self::Has(key) => session.property(key).is_some(),
            Self::HasRoles(roles) => roles.iter().all(|role| session.roles().contains(role)),
            Self::In(key, values) => {
                session.property(key).is_some_and(|own| values.iter().any(|value| *value == own))
            }
            Self::Matches(key, regex, _) => {
                session.property(key).is_some_and(|own| regex.is_match(&own))
            }
            Self::Not(condition) => !condition.holds(session),
            Self::Every(conditions) => conditions.iter().all(|part| part.holds(session)),
            Self::Any(conditions) => conditions.iter().any(|part| part.holds(session)),
        }
    }
}

/// Everything that is wrong with a filter, in the order of the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionFilterError {
    /// At least one.
    pub problems: Vec<SessionFilterProblem>,
}

/// One error in a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionFilterProblem {
    /// The byte of the text at which it starts.
    pub at: usize,
    /// What is wrong there, and how to correct it.
    pub text: String,
}

impl fmt::Display for SessionFilterError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, SessionFilterProblem { at, text }) in self.problems.iter().enumerate() {
            let separator = if number == 0 { "" } else { "; " };
            write!(formatter, "{separator}at byte {at}: {text}")?;
        }
        Ok(())
    }
}

impl std::error::Error for SessionFilterError {}

/// Reads a filter by recursive descent. After an error it continues behind the next operator, so
/// that one reading finds all errors.
struct Parser<'a> {
    reader: Reader<'a>,
    depth: usize,
    /// An error has made the rest unreadable.
    is_cut: bool,
    /// Estimated size of the compiled expressions, in bytes.
    compiled: usize,
    problems: Vec<SessionFilterProblem>,
}

/// The clause has an error, which has been recorded.
struct Skipped;

impl Parser<'_> {
    fn whole(&mut self) -> Condition {
        let condition = self.group();
        while self.reader.take_sign(")") {
            self.problem(self.reader.at - 1, "no parenthesis is open here");
            if self.reader.take("and") || self.reader.take("or") {
                self.group();
            }
        }
        condition
    }

    /// Everything up to a closing parenthesis or the end.
    fn group(&mut self) -> Condition {
        let condition = self.any();
        while !self.reader.rest().is_empty() && !self.reader.rest().starts_with(')') {
            self.problem(self.reader.at, "expected and, or, a closing parenthesis or the end");
            self.skip_clause();
            if self.reader.take("and") || self.reader.take("or") {
                self.any();
            }
        }
        condition
    }

    fn any(&mut self) -> Condition {
        let mut parts = vec![self.every()];
        while self.reader.take("or") {
            parts.push(self.every());
        }
        one_or(parts, Condition::Any)
    }

    fn every(&mut self) -> Condition {
        let mut parts = vec![self.unary()];
        while self.reader.take("and") {
            parts.push(self.unary());
        }
        one_or(parts, Condition::Every)
    }

    fn unary(&mut self) -> Condition {
        let mut is_negated = false;
        while self.reader.take("not") {
            is_negated = !is_negated;
        }
        let start = self.reader.at;
        let condition = if self.reader.take_sign("(") {
            self.nested(start)
        } else {
            self.clause().unwrap_or_else(|Skipped| {
                self.skip_clause();
                Condition::All
            })
        };
        if is_negated { Condition::Not(Box::new(condition)) } else { condition }
    }

    /// What follows an opening parenthesis.
    fn nested(&mut self, start: usize) -> Condition {
        self.depth += 1;
        if self.depth > NESTING_MAX {
            self.problem(start, format!("at most {NESTING_MAX} parentheses can be nested"));
            self.cut();
            return Condition::All;
        }
        let condition = self.group();
        self.depth -= 1;
        if !self.reader.take_sign(")") && !self.is_cut {
            self.problem(start, "the parenthesis is not closed");
        }
        condition
    }

    fn clause(&mut self) -> Result<Condition, Skipped> {
        if self.reader.take("all") {
            return Ok(Condition::All);
        }
        if self.reader.take("hasRoles") {
            return self.values().map(Condition::HasRoles);
        }
        if self.reader.take("has") {
            return self.key().map(Condition::Has);
        }
        let key = self.key()?;
        if self.reader.take("is") || self.reader.take("eq") {
            return Ok(Condition::In(key, vec![self.value()?]));
        }
        if self.reader.take("ne") {
            return Ok(Condition::Not(Box::new(Condition::In(key, vec![self.value()?]))));
        }
        if self.reader.take("in") {
            if !self.reader.rest().starts_with('[') {
                return Err(self.problem(self.reader.at, "expected a list: ['a', 'b']"));
            }
            return self.values().map(|values| Condition::In(key, values));
        }
        if self.reader.take("matches") {
            return self.expression().map(|(regex, bytes)| Condition::Matches(key, regex, bytes));
        }
        let text = format!("expected is, eq, ne, in or matches after the property {key:?}");
        Err(self.problem(self.reader.at, text))
    }

    /// The name of a property.
    fn key(&mut self) -> Result<String, Skipped> {
        let rest = self.reader.rest();
        if rest.starts_with(['\'', '"']) {
            return self.value();
        }
        let key = rest.split(ends_key).next().unwrap_or("");
        if key.is_empty() {
            return Err(self.problem(self.reader.at, "expected the name of a property"));
        }
        self.reader.at += key.len();
        Ok(key.to_owned())
    }

    /// One value, or several in brackets.
    fn values(&mut self) -> Result<Vec<String>, Skipped> {
        if !self.reader.take_sign("[") {
            return Ok(vec![self.value()?]);
        }
        let mut values = vec![self.value()?];
        while !self.reader.take_sign("]") {
            self.reader.take_sign(",");
            values.push(self.value()?);
        }
        Ok(values)
    }

    fn value(&mut self) -> Result<String, Skipped> {
        let rest = self.reader.rest();
        let start = self.reader.at;
        let Some(quote) = rest.chars().next().filter(|first| matches!(first, '\'' | '"')) else {
            return Err(self.problem(start, "expected a value in quotes"));
        };
        let (mut value, mut is_escaped) = (String::new(), false);
        for (place, character) in rest.char_indices().skip(1) {
            if std::mem::take(&mut is_escaped) {
                if !matches!(character, '\'' | '"' | '\\') {
                    // What follows an unknown escape is still part of the value.
                    self.problem(start + place - 1, r#"only \', \" and \\ are escapes"#);
                }
                value.push(character);
            } else if character == '\\' {
                is_escaped = true;
            } else if character == quote {
                self.reader.at = start + place + 1;
                return Ok(value);
            } else {
                value.push(character);
            }
        }
        self.cut();
        Err(self.problem(start, "the value has no closing quote"))
    }

    fn expression(&mut self) -> Result<(Matcher, usize), Skipped> {
        self.reader.rest();
        let start = self.reader.at;
        let value = self.value()?;
        let (regex, bytes) =
            whole_value(&value).map_err(|problem| self.problem(start, problem.to_string()))?;
        self.compiled += bytes;
        if self.compiled > limits::SELECTOR_COMPILED_BYTES_MAX {
            // The others are not compiled.
            self.cut();
            return Err(self.problem(start, "the expressions are too large when compiled"));
        }
        Ok((regex, bytes))
    }

    /// Ends the reading, since the rest has no meaning after this error.
    fn cut(&mut self) {
        self.reader.at += self.reader.ahead().len();
        self.is_cut = true;
    }

    /// Continues at the operator, or the closing parenthesis, behind a clause with an error.
    fn skip_clause(&mut self) {
        let mut depth = 0_usize;
        loop {
            let Some(next) = self.reader.rest().chars().next() else { return };
            let word = self.reader.word();
            let is_operator = word.eq_ignore_ascii_case("and") || word.eq_ignore_ascii_case("or");
            if depth == 0 && (next == ')' || is_operator) {
                return;
            }
            match next {
                '\'' | '"' => {
                    let known = self.problems.len();
                    let _skipped = self.value();
                    self.problems.truncate(known);
                }
                _ => {
                    let word = self.reader.rest().split(ends_key).next().unwrap_or("");
                    self.reader.at += if word.is_empty() { next.len_utf8() } else { word.len() };
                    match next {
                        '(' => depth += 1,
                        ')' => depth -= 1,
                        _ => {}
                    }
                }
            }
        }
    }

    fn problem(&mut self, at: usize, text: impl Into<String>) -> Skipped {
        self.problems.push(SessionFilterProblem { at, text: text.into() });
        Skipped
    }
}

/// Whether a character ends the name of a property that is not in quotes. No key may contain it.
pub fn ends_key(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\'' | '"' | '(' | ')')
}
