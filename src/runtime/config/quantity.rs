//! Parses and prints sizes like `2GiB` and durations like `50ms`.

use std::time::Duration;

const SIZES: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];
const DURATIONS_MS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
const DURATIONS_US: [(&str, u64); 3] = [("s", 1_000_000), ("ms", 1_000), ("us", 1)];

/// The bytes in `512KiB`, `64MiB`, `1.5GiB`, `1TiB` or `100B`.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<u64> {
    parse(text, &SIZES)
}

/// The duration in `50ms`, `2.5s`, `5m`, `24h` or `7d`.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    parse(text, &DURATIONS_MS).map(Duration::from_millis)
}

/// The duration in `200us`, `0.5ms` or `0`.
pub(super) fn parse_short_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    parse(&text.replace('µ', "u"), &DURATIONS_US).map(Duration::from_micros)
}

/// The shortest text that means this duration, of whole microseconds.
pub(super) fn short_duration_text(duration: Duration) -> String {
    match u64::try_from(duration.as_micros()).unwrap_or(u64::MAX) {
        0 => "0".to_owned(),
        microseconds => text(microseconds, &DURATIONS_US),
    }
}

/// The shortest text that means these bytes.
pub(super) fn bytes_text(bytes: u64) -> String {
    text(bytes, &SIZES)
}

/// The shortest text that means this duration, of whole milliseconds.
pub(super) fn duration_text(duration: Duration) -> String {
    text(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX), &DURATIONS_MS)
}

/// A fraction is rounded down to the smallest unit. One that would be lost entirely, as in `0.5ms`, is refused.
fn parse(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let length = text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
    let (number, unit) = text.split_at_checked(length)?;
    let &(_, factor) = units.iter().find(|(name, _)| *name == unit.trim_start())?;
    let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
    let numerator = decimals.parse::<u128>().ok()?;
    let denominator = 10_u128.checked_pow(u32::try_from(decimals.len()).ok()?)?;
    let fraction = u64::try_from(numerator.checked_mul(factor.into())? / denominator).ok()?;
    if fraction == 0 && numerator != 0 {
        return None;
    }
    whole.parse::<u64>().ok()?.checked_mul(factor)?.checked_add(fraction)
}

fn text(amount: u64, units: &[(&str, u64)]) -> String {
    let fits = |(_, factor): &&(&str, u64)| amount != 0 && amount.is_multiple_of(*factor);
    let smallest = units.iter().min_by_key(|(_, factor)| *factor);
    match units.iter().filter(fits).max_by_key(|(_, factor)| *factor).or(smallest) {
        Some((name, factor)) => format!("{}{name}", amount / factor),
        None => amount.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_come_back() {
        for (text, bytes) in [
            ("0B", 0),
            ("100B", 100),
            ("64MiB", 64 << 20),
            ("2GiB", 2 << 30),
            ("1025KiB", 1_049_600),
        ] {
            assert_eq!(parse_bytes(text), Some(bytes));
            assert_eq!(bytes_text(bytes), text);
        }
        assert_eq!(parse_bytes("2 GiB"), Some(2 << 30));
        for (text, ms) in
            [("0ms", 0), ("50ms", 50), ("2s", 2_000), ("90s", 90_000), ("1d", 86_400_000)]
        {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(ms)));
            assert_eq!(duration_text(Duration::from_millis(ms)), text);
        }
        for bad in ["", "5", "GiB", "-1s", "2gb", "2 fortnights", "99999999999TiB"] {
            assert_eq!((parse_bytes(bad), parse_duration(bad)), (None, None), "{bad}");
        }
    }

    #[test]
    fn decimal_fractions_are_exact() {
        assert_eq!(parse_bytes("1.5GiB"), Some(1_536 << 20));
        assert_eq!(parse_bytes("0.1 KiB"), Some(102));
        for (text, ms) in [("1.5h", 5_400_000), ("0.05s", 50), ("1.001s", 1_001), ("2.0ms", 2)] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for bad in ["1,5GiB", "1.GiB", ".5s", "1.2.3s", "1.5", "1.5B", "0.5ms", "0.0001s"] {
            assert_eq!((parse_bytes(bad), parse_duration(bad)), (None, None), "{bad}");
        }
    }
}
