//! How the events of one session are delivered, whatever its topics say. Kept as fixed properties of the session, so
//! that they move with it, and that filters and listings show them.

use super::profile::ProfileChangeError;

/// The property for [`SessionConflation`]: `always` or `off`.
pub const CONFLATION: &str = "$Conflation";
/// The property for the most events a second.
pub const EVENTS_PER_SECOND: &str = "$EventsPerSecond";
/// The highest rate that can be chosen: above it no client would notice a limit.
const EVENTS_PER_SECOND_MAX: u32 = 1_000_000;

/// How the events of one session are delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeliverySettings {
    /// Which values may be left out.
    pub conflation: SessionConflation,
    /// The most events a second; none: as many as the client reads.
    pub events_per_second: Option<u32>,
}

/// Which values of topics may be left out in favour of newer ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SessionConflation {
    /// What the `CONFLATION` of each topic allows while the session reads too slowly.
    #[default]
    ByTopic,
    /// The same, and values of topics with `conflate` as soon as one waits: the client only sees the newest.
    Always,
    /// None: the session receives every value for as long as the log has it.
    Off,
}

impl DeliverySettings {
    /// The settings that these properties hold. Values that are not legal count as none.
    pub(super) fn of<'a>(property: impl Fn(&str) -> Option<&'a str>) -> Self {
        let events_per_second = property(EVENTS_PER_SECOND).and_then(events_per_second);
        let conflation = match property(CONFLATION) {
            Some("always") => SessionConflation::Always,
            Some("off") => SessionConflation::Off,
            // Values that the session has no time for would wait longer and longer.
            _ if events_per_second.is_some() => SessionConflation::Always,
            _ => SessionConflation::ByTopic,
        };
        Self { conflation, events_per_second }
    }

    /// This property is one of the settings.
    #[must_use]
    pub fn has(key: &str) -> bool {
        matches!(key, CONFLATION | EVENTS_PER_SECOND)
    }

    /// Checks the value of a property; those of other properties are all legal.
    ///
    /// # Errors
    /// [`ProfileChangeError::Value`] names the legal ones.
    pub fn check(key: &str, value: &str) -> Result<(), ProfileChangeError> {
        let (is_legal, legal) = match key {
            CONFLATION => (matches!(value, "always" | "off"), "always or off"),
            EVENTS_PER_SECOND => (events_per_second(value).is_some(), "a number from 1 to 1000000"),
            _ => return Ok(()),
        };
        if is_legal {
            return Ok(());
        }
        Err(ProfileChangeError::Value { key: key.to_owned(), value: value.to_owned(), legal })
    }
}

fn events_per_second(text: &str) -> Option<u32> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    let rate = text.parse().ok().filter(|_| is_plain)?;
    (1..=EVENTS_PER_SECOND_MAX).contains(&rate).then_some(rate)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn properties_are_settings() {
        let settings = |pairs: &[(&str, &str)]| {
            let properties: BTreeMap<String, String> =
                pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
            let settings = DeliverySettings::of(|key| properties.get(key).map(String::as_str));
            (settings.conflation, settings.events_per_second)
        };
        assert_eq!(settings(&[]), (SessionConflation::ByTopic, None));
        let both = settings(&[(CONFLATION, "always"), (EVENTS_PER_SECOND, "20")]);
        assert_eq!(both, (SessionConflation::Always, Some(20)));
        assert_eq!(settings(&[(CONFLATION, "off")]), (SessionConflation::Off, None));
        assert_eq!(settings(&[(CONFLATION, "x"), (EVENTS_PER_SECOND, "0")]), settings(&[]));
    }
}
