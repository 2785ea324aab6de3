//! Which events a time series keeps.
//!
//! ```text
//! range    = part (space part)*
//! part     = "limit" space count | "last" space duration
//! duration = number ("ms" | "s" | "m" | "h" | "d")
//! ```
//!
//! In any case. Of several parts, the one that keeps the fewest events counts. Events are dropped in
//! `quorate_domain::topic::series::events`.

use std::fmt;

use crate::limits::SERIES_EVENTS_MAX;

/// Units of durations, the longest first.
const UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Which events a time series keeps: at most so many, and none that is older than the newest by more than a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetainedRange {
    limit: Option<usize>,
    last_ms: Option<u64>,
}

impl Default for RetainedRange {
    fn default() -> Self {
        Self { limit: Some(10), last_ms: None }
    }
}

impl RetainedRange {
    /// Reads a range; none if it is not one.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_ascii_whitespace();
        let (mut limit, mut last_ms) = (None, None);
        while let Some(keyword) = words.next() {
            let value = words.next()?;
            if keyword.eq_ignore_ascii_case("limit") {
                let count = number(value)?;
                let count = usize::try_from(count).ok()?;
                let is_legal = (1..=SERIES_EVENTS_MAX).contains(&count);
                limit = Some(limit.unwrap_or(count).min(is_legal.then_some(count)?));
            } else if keyword.eq_ignore_ascii_case("last") {
                let duration = duration_ms(value)?;
                last_ms = Some(last_ms.unwrap_or(duration).min(duration));
            } else {
                return None;
            }
        }
        (limit.is_some() || last_ms.is_some()).then_some(Self { limit, last_ms })
    }

    /// Most events.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.limit.unwrap_or(SERIES_EVENTS_MAX)
    }

    /// How much older than the newest event another one may be, in milliseconds.
    #[must_use]
    pub fn last_ms(&self) -> Option<u64> {
        self.last_ms
    }
}

impl fmt::Display for RetainedRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(limit) = self.limit {
            write!(formatter, "limit {limit}")?;
        }
        let Some(last_ms) = self.last_ms else { return Ok(()) };
        let separator = if self.limit.is_some() { " " } else { "" };
        let whole = UNITS.into_iter().find(|(_, unit_ms)| last_ms % unit_ms == 0);
        let (unit, unit_ms) = whole.unwrap_or(("ms", 1));
        write!(formatter, "{separator}last {}{unit}", last_ms / unit_ms)
    }
}

/// Digits alone: no sign.
fn number(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// A duration such as `10m`, in milliseconds.
#[must_use]
pub fn duration_ms(text: &str) -> Option<u64> {
    let digits = text.find(|letter: char| !letter.is_ascii_digit())?;
    let (count, unit) = text.split_at_checked(digits)?;
    let (_, unit_ms) = UNITS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
    number(count)?.checked_mul(unit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_one_text() {
        for (text, expected) in [
            ("limit 10", "limit 10"),
            ("LIMIT 007", "limit 7"),
            ("last 10m", "last 10m"),
            (" last  600S ", "last 10m"),
            ("last 1500MS", "last 1500ms"),
            ("last 48h", "last 2d"),
            ("last 0s", "last 0d"),
            ("last 5s limit 3", "limit 3 last 5s"),
            ("limit 9 limit 3 last 1h last 2s", "limit 3 last 2s"),
            ("limit 100000", "limit 100000"),
        ] {
            let range = RetainedRange::parse(text).unwrap();
            assert_eq!(range.to_string(), expected, "{text}");
            assert_eq!(RetainedRange::parse(expected), Some(range));
        }
        assert_eq!(RetainedRange::default().to_string(), "limit 10");
    }

    #[test]
    fn what_is_no_range() {
        for text in [
            "",
            " ",
            "limit",
            "limit 0",
            "limit 100001",
            "limit -1",
            "limit +1",
            "limit ten",
            "limit 1 2",
            "last",
            "last 5",
            "last s",
            "last 5 s",
            "last 5y",
            "last -5s",
            "10",
            "first 10",
            "limit 10, last 5s",
            "last 99999999999999999999s",
            "last 9999999999999999999s",
            "last 5é",
            "limit 99999999999999999999999",
        ] {
            assert_eq!(RetainedRange::parse(text), None, "{text}");
        }
    }
}
