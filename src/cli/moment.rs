//! Past times as people type them: `2026-12-31 18:00 +01:00`, `18:00`, `yesterday 18:00` or `10 minutes ago`.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use quorate_runtime::clock::{milliseconds, wall_time_text};
use quorate_runtime::config::parse_duration;

const DAY_MS: u64 = 86_400_000;
/// The units of [`parse_duration`], each with its other names.
const UNITS: [(&str, &[&str]); 5] = [
    ("ms", &[]),
    ("s", &["sec", "secs", "second", "seconds"]),
    ("m", &["min", "mins", "minute", "minutes"]),
    ("h", &["hour", "hours"]),
    ("d", &["day", "days"]),
];

/// A time that a user has typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    /// The text has no time zone, and was read as UTC. The user may have meant local time, and should be informed.
    pub assumes_utc: bool,
}

impl Moment {
    /// Parses a time. `now_ms` is the basis of durations, and of times without a date.
    #[must_use]
    pub fn parse(text: &str, now_ms: u64) -> Option<Self> {
        let text = text.trim().to_ascii_lowercase();
        let duration = text.strip_suffix("ago").or_else(|| text.strip_prefix('-'));
        match duration_ms(duration.unwrap_or(&text)) {
            Some(ms) => Some(Self { wall_ms: now_ms.saturating_sub(ms), assumes_utc: false }),
            None => Self::of_calendar(&text, now_ms),
        }
    }

    fn of_calendar(text: &str, now_ms: u64) -> Option<Self> {
        let (date, rest) = match ["today", "yesterday"].iter().find(|day| text.starts_with(**day)) {
            Some(day) => text.split_at_checked(day.len())?,
            None if text.find('-') == Some(4) && !text.get(..4)?.contains(':') => {
                text.split_at_checked(10)?
            }
            None => ("", text),
        };
        let rest = rest.trim_start_matches(['t', ' ']);
        let length = rest.bytes().take_while(|byte| b"0123456789:.".contains(byte)).count();
        let (clock, zone) = rest.split_at_checked(length)?;
        let clock = match clock.split(':').collect::<Vec<_>>()[..] {
            [""] if !date.is_empty() => "00:00:00".to_owned(),
            [hour, minute] => format!("{hour:0>2}:{minute}:00"),
            [hour, minute, second] => format!("{hour:0>2}:{minute}:{second}"),
            _ => return None,
        };
        let offset_ms = offset_ms(zone.trim())?;
        let on = |date: &str| {
            let time = OffsetDateTime::parse(&format!("{date}T{clock}Z"), &Rfc3339).ok()?;
            u64::try_from(time.unix_timestamp_nanos() / 1_000_000 - i128::from(offset_ms)).ok()
        };
        let today = || on(wall_time_text(now_ms.checked_add_signed(offset_ms)?).get(..10)?);
        let wall_ms = match date {
            "today" => today()?,
            "" if today()? <= now_ms => today()?,
            "" | "yesterday" => today()?.checked_sub(DAY_MS)?,
            date => on(date)?,
        };
        Some(Self { wall_ms, assumes_utc: zone.is_empty() })
    }
}

/// A duration such as `90s`, `1h30m` or `10 minutes`.
fn duration_ms(text: &str) -> Option<u64> {
    let (mut rest, mut sum) = (text.trim(), None);
    while !rest.is_empty() {
        let (number, after) = rest.split_at_checked(rest.find(char::is_alphabetic)?)?;
        let end = after.find(|letter: char| !letter.is_alphabetic()).unwrap_or(after.len());
        let (name, after) = after.split_at_checked(end)?;
        let (unit, _) =
            UNITS.iter().find(|(unit, names)| *unit == name || names.contains(&name))?;
        let part = milliseconds(parse_duration(&format!("{}{unit}", number.trim()))?);
        (rest, sum) = (after, Some(part.checked_add(sum.unwrap_or(0))?));
    }
    sum
}

/// How far a zone such as `utc`, `+01:00`, `-0500` or `+2` is ahead of UTC.
fn offset_ms(zone: &str) -> Option<i64> {
    let zone = ["utc", "gmt", "z"].iter().find_map(|name| zone.strip_prefix(name)).unwrap_or(zone);
    let (sign, digits) = match zone.split_at_checked(1) {
        Some(("+", digits)) => (1, digits),
        Some(("-", digits)) => (-1, digits),
        _ => return zone.is_empty().then_some(0),
    };
    let packed = || digits.split_at_checked(2).filter(|_| digits.len() == 4);
    let (hours, minutes) = digits.split_once(':').or_else(packed).unwrap_or((digits, "0"));
    let below = |text: &str, end| text.parse::<u8>().ok().filter(|it| *it < end).map(i64::from);
    Some(sign * (below(hours, 24)? * 60 + below(minutes, 60)?) * 60_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-31T23:30:00Z.
    const NOW_MS: u64 = 1_798_759_800_000;

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, time, assumes_utc) in [
            ("2026-12-31T18:00:00.25Z", "2026-12-31T18:00:00.25Z", false),
            ("2026-12-31 18:00 +01:00", "2026-12-31T17:00:00Z", false),
            ("2026-12-31 18:00:07-0530", "2026-12-31T23:30:07Z", false),
            ("2026-12-31 8:00 UTC", "2026-12-31T08:00:00Z", false),
            ("2026-12-31 18:00", "2026-12-31T18:00:00Z", true),
            ("2026-12-30", "2026-12-30T00:00:00Z", true),
            ("18:00", "2026-12-31T18:00:00Z", true),
            ("8:00-05", "2026-12-31T13:00:00Z", false),
            ("23:45", "2026-12-30T23:45:00Z", true),
            ("today 0:15 UTC+1", "2026-12-31T23:15:00Z", false),
            ("Yesterday 18:00", "2026-12-30T18:00:00Z", true),
            ("10 minutes ago", "2026-12-31T23:20:00Z", false),
            ("1h30m", "2026-12-31T22:00:00Z", false),
            ("-1.5s", "2026-12-31T23:29:58.5Z", false),
        ] {
            let moment = Moment::parse(text, NOW_MS).expect(text);
            assert_eq!((&*wall_time_text(moment.wall_ms), moment.assumes_utc), (time, assumes_utc));
        }
    }

    #[test]
    fn nothing_is_guessed() {
        for text in
            ["", "ago", "78", "25:00", "6:00 pm", "18:00 CET", "01/02/2026", "2026-02-30", "é"]
        {
            assert_eq!(Moment::parse(text, NOW_MS), None, "{text}");
        }
    }
}
