//! Reads the options at the end of a specification.

use super::reader::{Parsed, Reader, ViewReader as _};
use crate::topic::path::TopicPath;
use crate::topic::specification::{Specification, TopicType, inherited_keys};
use crate::views::specification::{Throttle, ViewOptions};

/// The longest delay, and the longest period of a throttle.
const PERIOD_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// Options in any order, each once.
pub(super) fn options(reader: &mut Reader<'_>) -> Parsed<ViewOptions> {
    let mut options = ViewOptions::default();
    loop {
        let start = {
            reader.rest();
            reader.at
        };
        let is_new = if reader.take("as") {
            reader.expect_sign("<")?;
            reader.expect("value")?;
            reader.expect_sign("(")?;
            let pointer = reader.pointer()?;
            reader.expect_sign(")")?;
            reader.expect_sign(">")?;
            options.value.replace(pointer).is_none()
        } else if reader.take("with") {
            reader.expect("properties")?;
            let is_new = options.properties.is_empty();
            options.properties = properties(reader)?;
            is_new
        } else if reader.take("throttle") {
            options.throttle.replace(throttle(reader)?).is_none()
        } else if reader.take("delay") {
            reader.expect("by")?;
            options.delay_ms.replace(period(reader)?).is_none()
        } else if reader.take("separator") {
            let text = reader.plain_text("a separator")?;
            if !text.is_empty() && TopicPath::parse(&format!("a{text}a")).is_err() {
                return Err(reader.error(start, "the separator has an empty segment"));
            }
            options.separator.replace(text.into()).is_none()
        } else if reader.take("preserve") {
            reader.expect("topics")?;
            !std::mem::replace(&mut options.preserves, true)
        } else if reader.take("type") {
            options.topic_type.replace(topic_type(reader)?).is_none()
        } else {
            return Ok(options);
        };
        if !is_new {
            return Err(reader.error(start, "a view has each option only once"));
        }
    }
}

fn topic_type(reader: &mut Reader<'_>) -> Parsed<TopicType> {
    let word = reader.word();
    let name = word.to_ascii_lowercase();
    if name == "time_series" {
        return Err(reader.error(reader.at, "time series are not supported yet"));
    }
    let topic_type: TopicType = name
        .parse()
        .map_err(|_| reader.error(reader.at, "expected string, json, binary, int64 or double"))?;
    reader.at += word.len();
    Ok(topic_type)
}

/// `KEY:value`, separated by commas.
fn properties(reader: &mut Reader<'_>) -> Parsed<Vec<(String, String)>> {
    let mut properties: Vec<(String, String)> = Vec::new();
    loop {
        let word = reader.word();
        let (start, key) = (reader.at, word.to_ascii_uppercase());
        reader.at += word.len();
        if key.starts_with("TIME_SERIES") {
            return Err(reader.error(start, "time series are not supported yet"));
        }
        if !inherited_keys().any(|legal| legal == key) {
            let legal = inherited_keys().collect::<Vec<_>>().join(", ");
            return Err(reader.error(start, format!("a view can set the properties {legal}")));
        }
        reader.expect_sign(":")?;
        let value = match reader.is_quoted() {
            true => reader.plain_text("a value")?,
            false => {
                let value = reader.word();
                reader.at += value.len();
                value.to_owned()
            }
        };
        let checked = Specification::new(TopicType::Json, [(&key, &value)]);
        checked.map_err(|error| reader.error(start, error.to_string()))?;
        if properties.iter().any(|(other, _)| *other == key) {
            return Err(reader.error(start, format!("{key} is given twice")));
        }
        properties.push((key, value));
        if !reader.take_sign(",") {
            return Ok(properties);
        }
    }
}

/// `to 1 update every 10 seconds`.
fn throttle(reader: &mut Reader<'_>) -> Parsed<Throttle> {
    reader.expect("to")?;
    let start = reader.at;
    let updates: u32 = reader.number("a number of updates")?;
    if updates == 0 {
        return Err(reader.error(start, "at least one update passes in each period"));
    }
    if !reader.take("updates") {
        reader.expect("update")?;
    }
    reader.expect("every")?;
    Ok(Throttle { updates, period_ms: period(reader)? })
}

/// `5 minutes`, or `minute` for one; in milliseconds.
fn period(reader: &mut Reader<'_>) -> Parsed<u64> {
    reader.rest();
    let start = reader.at;
    let legal = "a period such as 10 seconds, 5 minutes or 1 hour, of at most 7 days";
    let has_number = reader.word().starts_with(|first: char| first.is_ascii_digit());
    let number: u64 = if has_number { reader.number(legal)? } else { 1 };
    let unit_ms = if reader.take("seconds") || reader.take("second") {
        1_000
    } else if reader.take("minutes") || reader.take("minute") {
        60_000
    } else if reader.take("hours") || reader.take("hour") {
        3_600_000
    } else {
        return Err(reader.error(start, format!("expected {legal}")));
    };
    let period_ms = number.checked_mul(unit_ms).filter(|ms| (1..=PERIOD_MS_MAX).contains(ms));
    period_ms.ok_or_else(|| reader.error(start, format!("expected {legal}")))
}
