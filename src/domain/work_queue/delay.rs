//! The headers that postpone a job, or cancel postponed jobs.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::DELAY_MS_MAX;
use crate::outcome::Rejection;
use crate::topic::headers::Headers;

/// The header that postpones a job by a duration.
pub const DELAY_HEADER: &str = "quorate-delay";
/// The header that postpones a job until a time.
pub const AT_HEADER: &str = "quorate-at";

const UNITS_MS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
/// A smaller number is a time in seconds, which would silently make the job due at once.
const TIME_MS_MIN: u64 = 100_000_000_000;

/// The wall time at which a job with these headers is due.
///
/// # Errors
/// [`Rejection::InvalidDelay`].
pub fn due_ms(headers: &Headers, now_ms: u64) -> Result<u64, Rejection> {
    let due = match (header(headers, DELAY_HEADER), header(headers, AT_HEADER)) {
        (None, None) => Some(now_ms),
        (Some(delay), None) => duration_ms(delay).and_then(|it| it.checked_add(now_ms)),
        (None, Some(time)) => time_ms(time),
        (Some(_), Some(_)) => None,
    };
    due.filter(|due| due.saturating_sub(now_ms) <= DELAY_MS_MAX).ok_or(Rejection::InvalidDelay)
}

/// Whether a value with these headers cancels the delayed jobs of its path. [`due_ms`] refuses such headers.
#[must_use]
pub fn is_cancellation(headers: &Headers) -> bool {
    header(headers, DELAY_HEADER) == Some("cancel") && header(headers, AT_HEADER).is_none()
}

fn header<'a>(headers: &'a Headers, name: &str) -> Option<&'a str> {
    headers.iter().find(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1.trim())
}

fn duration_ms(text: &str) -> Option<u64> {
    let (number, unit_ms) =
        UNITS_MS.iter().find_map(|(unit, ms)| Some((text.strip_suffix(unit)?, *ms)))?;
    number.trim_end().parse::<u64>().ok()?.checked_mul(unit_ms)
}

fn time_ms(text: &str) -> Option<u64> {
    let of_date = || {
        u64::try_from(
            OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos() / 1_000_000,
        )
        .ok()
    };
    text.parse().ok().filter(|it| *it >= TIME_MS_MIN).or_else(of_date)
}
