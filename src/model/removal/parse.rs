//! Reads removal policies.

use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};

use super::{Condition, ConditionKind, Formula, RemovalPolicy};
use crate::limits;
pub use crate::reader::TextError as RemovalPolicyError;
use crate::reader::{Parsed, Reader, one_or};
use crate::selector::Selector;
use crate::session::filter::SessionFilter;

/// How deeply parentheses may be nested.
const NESTING_MAX: usize = 16;

/// What makes expressions costly. Policies are read again and again, on every node.
const COSTLY: [char; 3] = ['{', '\\', '('];

impl RemovalPolicy {
    /// Reads a policy of at most [`limits::REMOVAL_POLICY_BYTES_MAX`].
    ///
    /// # Errors
    /// The first thing that is wrong with the text.
    pub fn parse(text: &str) -> Parsed<Self> {
        let reader = Reader::new(text, |letter| letter.is_ascii_alphanumeric());
        let mut parser = Parser { reader, depth: 0, conditions: Vec::new() };
        if text.len() > limits::REMOVAL_POLICY_BYTES_MAX {
            let most = limits::REMOVAL_POLICY_BYTES_MAX;
            return Err(parser.reader.error(0, format!("a policy can have at most {most} bytes")));
        }
        parser.reader.expect("when")?;
        let formula = parser.any()?;
        let target = match parser.reader.take("remove") {
            true => Some(parser.selector()?),
            false => None,
        };
        if !parser.reader.rest().is_empty() {
            let text = "expected and, or, remove or the end";
            return Err(parser.reader.error(parser.reader.at, text));
        }
        Ok(Self { conditions: parser.conditions, formula, target })
    }

    /// What is recorded of the conditions of a topic that is added now.
    pub fn initially(&self, log_time_ms: u64) -> Vec<Option<u64>> {
        let about_updates = self.about_updates();
        let since = |at| (about_updates == Some(at)).then_some(log_time_ms);
        (0..self.condition_count()).map(since).collect()
    }

    /// The place of the condition `no updates`.
    pub fn about_updates(&self) -> Option<usize> {
        let mut kinds = self.conditions.iter().map(|condition| &condition.kind);
        kinds.position(|kind| matches!(kind, ConditionKind::NoUpdates))
    }
}

/// Reads by recursive descent.
struct Parser<'a> {
    reader: Reader<'a>,
    depth: usize,
    conditions: Vec<Condition>,
}

impl Parser<'_> {
    fn any(&mut self) -> Parsed<Formula> {
        let mut parts = vec![self.every()?];
        while self.reader.take("or") {
            parts.push(self.every()?);
        }
        Ok(one_or(parts, Formula::Any))
    }

    fn every(&mut self) -> Parsed<Formula> {
        let mut parts = vec![self.part()?];
        while self.reader.take("and") {
            parts.push(self.part()?);
        }
        Ok(one_or(parts, Formula::Every))
    }

    fn part(&mut self) -> Parsed<Formula> {
        let (rest, start) = (self.reader.rest(), self.reader.at);
        if !rest.starts_with('(') {
            let condition = self.condition()?;
            if self.conditions.len() == limits::REMOVAL_CONDITIONS_MAX {
                let most = limits::REMOVAL_CONDITIONS_MAX;
                let message = format!("a policy can have at most {most} conditions");
                return Err(self.reader.error(start, message));
            }
            self.conditions.push(condition);
            return Ok(Formula::Condition(self.conditions.len() - 1));
        }
        self.reader.at += 1;
        self.depth += 1;
        if self.depth > NESTING_MAX {
            let message = format!("at most {NESTING_MAX} parentheses can be nested");
            return Err(self.reader.error(start, message));
        }
        let formula = self.any()?;
        self.depth -= 1;
        if !self.reader.take_sign(")") {
            let message = "expected and, or or a closing parenthesis";
            return Err(self.reader.error(self.reader.at, message));
        }
        Ok(formula)
    }

    fn condition(&mut self) -> Parsed<Condition> {
        self.reader.rest();
        let start = self.reader.at;
        if self.reader.take("time") {
            self.reader.expect("after")?;
            let kind = ConditionKind::TimeAfter(self.time()?);
            self.once(start, |kind| matches!(kind, ConditionKind::TimeAfter(_)))?;
            return Ok(Condition { kind, lasts_ms: 0, after_ms: 0 });
        }
        if self.reader.take("this") {
            self.reader.expect("session")?;
            self.reader.expect("closes")?;
            let kind = ConditionKind::OwnSessionsClosed;
            return Ok(Condition { kind, lasts_ms: 0, after_ms: 0 });
        }
        let (kind, has_period) = if self.reader.take("no") {
            let is_local = self.reader.take("local");
            if !is_local && self.reader.take("updates") {
                self.once(start, |kind| matches!(kind, ConditionKind::NoUpdates))?;
                (ConditionKind::NoUpdates, true)
            } else {
                self.reader.expect("session")?;
                self.reader.expect("has")?;
                (self.no_session()?, false)
            }
        } else {
            let is_local = self.reader.take("local");
            if !self.reader.take("subscriptions") {
                let text = match is_local {
                    true => "expected subscriptions",
                    false => "expected time, subscriptions, no, this or a parenthesis",
                };
                return Err(self.reader.error(self.reader.at, text));
            }
            self.reader.expect_sign("<")?;
            self.once(start, |kind| matches!(kind, ConditionKind::SubscriptionsBelow(_)))?;
            (ConditionKind::SubscriptionsBelow(self.number("a number of subscriptions")?), true)
        };
        if has_period {
            self.reader.expect("for")?;
        }
        let lasts_ms = if has_period || self.reader.take("for") { self.period()? } else { 0 };
        let after_ms = if self.reader.take("after") { self.period()? } else { 0 };
        Ok(Condition { kind, lasts_ms, after_ms })
    }

    /// Refuses a second condition of a kind that a policy has once.
    fn once(&self, start: usize, is_same: fn(&ConditionKind) -> bool) -> Parsed<()> {
        match self.conditions.iter().any(|condition| is_same(&condition.kind)) {
            true => Err(self.reader.error(start, "a policy has such a condition only once")),
            false => Ok(()),
        }
    }

    fn no_session(&mut self) -> Parsed<ConditionKind> {
        let (start, text) = self.quoted("a session filter")?;
        if text.to_ascii_lowercase().contains("matches") && text.contains(COSTLY) {
            let message = "a filter with matches is without {, \\ and ( here";
            return Err(self.reader.error(start, message));
        }
        let filter = SessionFilter::parse(&text).map_err(|error| {
            self.reader.error(start, format!("the session filter is not legal: {error}"))
        })?;
        Ok(ConditionKind::NoSession { text, filter })
    }

    fn selector(&mut self) -> Parsed<Selector> {
        let (start, text) = self.quoted("a selector")?;
        if !Selector::is_quick(&text) {
            let message = "the selector is short and without {, \\ and ( here";
            return Err(self.reader.error(start, message));
        }
        Selector::parse(&text).map_err(|error| {
            self.reader.error(start, format!("the selector is not legal: {error}"))
        })
    }

    /// Milliseconds since 1970.
    fn time(&mut self) -> Parsed<u64> {
        if self.reader.rest().starts_with(|first: char| first.is_ascii_digit()) {
            return self.number("milliseconds since 1970");
        }
        let (start, text) = self.quoted("milliseconds since 1970 or a date")?;
        let time = OffsetDateTime::parse(&text, &Rfc2822)
            .or_else(|_| OffsetDateTime::parse(&text, &Rfc3339));
        let ms = time.ok().and_then(|time| u64::try_from(time.unix_timestamp()).ok());
        ms.and_then(|seconds| seconds.checked_mul(1_000)).ok_or_else(|| {
            let legal = "expected a date such as \"Tue, 03 Jun 2025 11:05:30 GMT\"";
            self.reader.error(start, legal)
        })
    }

    fn period(&mut self) -> Parsed<u64> {
        self.reader.rest();
        let start = self.reader.at;
        let legal = "expected a period such as 30s, 10m, 12h or 7d";
        let number: u64 = self.number(legal).map_err(|_| self.reader.error(start, legal))?;
        let seconds = match self.reader.next_letter() {
            Some('s') => 1,
            Some('m') => 60,
            Some('h') => 3_600,
            Some('d') => 86_400,
            _ => return Err(self.reader.error(start, legal)),
        };
        let is_over = !self.reader.ahead().starts_with(|next: char| next.is_ascii_alphanumeric());
        let ms = number.checked_mul(seconds * 1_000).filter(|_| is_over);
        ms.ok_or_else(|| self.reader.error(start, legal))
    }

    fn number<T: std::str::FromStr>(&mut self, what: &str) -> Parsed<T> {
        let rest = self.reader.rest();
        let digits =
            rest.len() - rest.trim_start_matches(|digit: char| digit.is_ascii_digit()).len();
        let number = rest.get(..digits).and_then(|digits| digits.parse().ok());
        let number =
            number.ok_or_else(|| self.reader.error(self.reader.at, format!("expected {what}")))?;
        self.reader.at += digits;
        Ok(number)
    }

    /// A text in quotes, and where it begins.
    fn quoted(&mut self, what: &str) -> Parsed<(usize, String)> {
        let (rest, start) = (self.reader.rest(), self.reader.at);
        let Some(quote) = rest.chars().next().filter(|first| matches!(first, '\'' | '"')) else {
            return Err(self.reader.error(start, format!("expected {what} in quotes")));
        };
        let (mut text, mut is_escaped) = (String::new(), false);
        for (place, character) in rest.char_indices().skip(1) {
            // Only quotes and backslashes are escapes: expressions have others of their own.
            if std::mem::take(&mut is_escaped) {
                if !matches!(character, '\'' | '"' | '\\') {
                    text.push('\\');
                }
                text.push(character);
            } else if character == '\\' {
                is_escaped = true;
            } else if character == quote {
                self.reader.at = start + place + 1;
                return Ok((start, text));
            } else {
                text.push(character);
            }
        }
        Err(self.reader.error(start, "the text has no closing quote"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_are_read_or_refused_with_the_place() {
        let cases = include_str!("../../../tests/fixtures/removal-policies.txt");
        let (mut count, mut wrong) = (0, Vec::new());
        for line in cases.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
            let (expected, policy) = line.split_once('|').unwrap();
            let found = match RemovalPolicy::parse(policy.strip_prefix(' ').unwrap_or(policy)) {
                Ok(read) => format!("ok {}", read.condition_count()),
                Err(RemovalPolicyError { at, text }) => format!("{at} {text}"),
            };
            if !found.starts_with(expected.trim()) {
                wrong.push(format!("{line}\n  {found}"));
            }
            count += 1;
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        assert!(count >= 60, "{count}");
    }

    #[test]
    fn limits_hold() {
        let many = |count| vec!["this session closes"; count].join(" or ");
        assert!(
            RemovalPolicy::parse(&format!("when {}", many(limits::REMOVAL_CONDITIONS_MAX))).is_ok()
        );
        let more =
            RemovalPolicy::parse(&format!("when {}", many(limits::REMOVAL_CONDITIONS_MAX + 1)));
        assert!(more.unwrap_err().text.contains("conditions"));
        let deep = format!("when {}", "(".repeat(NESTING_MAX + 1));
        assert!(RemovalPolicy::parse(&deep).unwrap_err().text.contains("nested"));
        let long = format!("when {}", " ".repeat(limits::REMOVAL_POLICY_BYTES_MAX));
        assert!(RemovalPolicy::parse(&long).unwrap_err().text.contains("bytes"));
    }
}
