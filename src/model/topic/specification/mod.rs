//! A topic's type and its properties, which `property.rs` lists.
//!
//! `COMPRESSION`, `PERSISTENT` and `VALIDATE_VALUES` are checked, make a difference between specifications, and change
//! nothing else. `COMPRESSION` and `PUBLISH_VALUES_ONLY` are ignored for numbers, `CONFLATION` and `PUBLISH_VALUES_ONLY`
//! for a time series, whose events are all sent, and whole.

mod owner;
mod property;
mod topic_type;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::owner::parse_owner;
pub use self::owner::print_owner;
use self::property::{
    EVENT_VALUE_TYPE, KEYS_NOT_BUILT, PROPERTIES, REMOVAL, RETAINED_RANGE, TIME_SERIES, listed_keys,
};
pub use self::property::{inherited_keys, is_inherited};
pub use self::topic_type::{TopicType, TopicTypeError};
use crate::topic::series::retained_range::RetainedRange;

/// What happens to a topic's waiting updates when a session lags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Conflation {
    /// Each update is delivered.
    Off,
    /// A session that lags may jump to the newest value.
    #[default]
    Conflate,
    /// A session that lags is unsubscribed from the topic.
    Unsubscribe,
    /// A waiting update is always replaced by the next one.
    Always,
}

/// In which order initial and bulk values are sent; live events are always in position order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Priority {
    /// After all others.
    Low,
    /// Between.
    #[default]
    Default,
    /// Before all others.
    High,
}

impl Conflation {
    fn named(name: &str) -> Self {
        match name {
            "off" => Self::Off,
            "unsubscribe" => Self::Unsubscribe,
            "always" => Self::Always,
            _ => Self::Conflate,
        }
    }
}

impl Priority {
    fn named(name: &str) -> Self {
        match name {
            "low" => Self::Low,
            "high" => Self::High,
            _ => Self::Default,
        }
    }
}

/// A topic's type and properties, checked. Two specifications are equal when the types and all
/// effective properties are: a property that is set to its default, or that has no meaning for the
/// type, makes no difference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Specification {
    topic_type: TopicType,
    conflation: Conflation,
    priority: Priority,
    dont_retain_value: bool,
    publish_values_only: bool,
    /// Of a time series, which events it keeps.
    time_series: Option<RetainedRange>,
    /// The canonical texts of all properties that differ from their defaults.
    properties: BTreeMap<&'static str, Arc<str>>,
}

/// Why a specification is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecificationError {
    /// No such property.
    #[error("{key:?} is not a topic property; the properties are {}", listed_keys())]
    UnknownKey {
        /// What was given, at most its first 64 characters.
        key: String,
    },
    /// A property that this server does not support.
    #[error("topic property {key} is not supported by this server; leave it out")]
    NotBuilt {
        /// Which.
        key: &'static str,
    },
    /// The type of a time series is that of its events.
    #[error(
        "there is no topic property {EVENT_VALUE_TYPE}: a time series has the type of its events' values"
    )]
    EventValueType,
    /// Properties that contradict each other.
    #[error(
        "a topic cannot have both {TIME_SERIES} and DONT_RETAIN_VALUE: a time series keeps its events"
    )]
    Unretained,
    /// A value that the property cannot have.
    #[error("topic property {key} cannot be {value:?}; it is {legal}")]
    IllegalValue {
        /// Which property.
        key: &'static str,
        /// What was given, at most its first 64 characters.
        value: String,
        /// What it can be.
        legal: &'static str,
    },
    /// A removal policy that cannot be read.
    #[error("topic property REMOVAL is not a removal policy: {reason}")]
    Removal {
        /// Where, and what is wrong there.
        reason: String,
    },
}

impl Specification {
    /// A topic of this type with every property at its default.
    #[must_use]
    pub fn plain(topic_type: TopicType) -> Self {
        Self {
            topic_type,
            conflation: Conflation::default(),
            priority: Priority::default(),
            dont_retain_value: false,
            publish_values_only: false,
            time_series: None,
            properties: BTreeMap::new(),
        }
    }

    /// Checks properties given as texts. A key given twice has its last value.
    ///
    /// # Errors
    /// [`SpecificationError`] names the key and what is legal. Properties without meaning for the
    /// type are checked too, then ignored.
    pub fn new<K: AsRef<str>, V: AsRef<str>>(
        topic_type: TopicType,
        properties: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, SpecificationError> {
        let mut specification = Self::plain(topic_type);
        for (key, value) in properties {
            specification.set(key.as_ref(), value.as_ref())?;
        }
        specification.settle()?;
        Ok(specification)
    }

    /// Drops properties that have no meaning beside the others.
    fn settle(&mut self) -> Result<(), SpecificationError> {
        if !self.properties.contains_key(TIME_SERIES) {
            self.properties.remove(RETAINED_RANGE);
            return Ok(());
        }
        if self.dont_retain_value {
            return Err(SpecificationError::Unretained);
        }
        self.properties.retain(|key, _| !matches!(*key, "CONFLATION" | "PUBLISH_VALUES_ONLY"));
        (self.conflation, self.publish_values_only) = (Conflation::Off, false);
        let retained = self.properties.get(RETAINED_RANGE);
        let retained = retained.and_then(|range| RetainedRange::parse(range));
        self.time_series = Some(retained.unwrap_or_default());
        Ok(())
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), SpecificationError> {
        let Some(property) = PROPERTIES.iter().find(|property| property.key == key) else {
            return Err(match KEYS_NOT_BUILT.into_iter().find(|known| *known == key) {
                Some(key) => SpecificationError::NotBuilt { key },
                None if key == EVENT_VALUE_TYPE => SpecificationError::EventValueType,
                None => SpecificationError::UnknownKey { key: shortened(key) },
            });
        };
        let key = property.key;
        if key == REMOVAL {
            check_removal(value)?;
        }
        let canonical = property.canonical(value).ok_or_else(|| {
            SpecificationError::IllegalValue { key, value: shortened(value), legal: property.legal }
        })?;
        match key {
            "CONFLATION" => self.conflation = Conflation::named(&canonical),
            "PRIORITY" => self.priority = Priority::named(&canonical),
            "DONT_RETAIN_VALUE" => self.dont_retain_value = canonical == "true",
            "COMPRESSION" | "PUBLISH_VALUES_ONLY" if self.topic_type.is_number() => return Ok(()),
            "PUBLISH_VALUES_ONLY" => self.publish_values_only = canonical == "true",
            _ => {}
        }
        if property.values.first() == Some(&canonical.as_str()) {
            self.properties.remove(key);
        } else {
            self.properties.insert(key, canonical.into());
        }
        Ok(())
    }

    /// What values the topic takes.
    #[must_use]
    pub fn topic_type(&self) -> TopicType {
        self.topic_type
    }

    /// What happens to this topic's waiting updates when a session lags.
    #[must_use]
    pub fn conflation(&self) -> Conflation {
        self.conflation
    }

    /// Its priority among initial and bulk values.
    #[must_use]
    pub fn priority(&self) -> Priority {
        self.priority
    }

    /// The text of the removal policy.
    #[must_use]
    pub fn removal(&self) -> Option<&str> {
        self.properties.get(REMOVAL).map(|policy| &**policy)
    }

    /// The principal whose sessions may update and remove the topic, whatever their roles.
    #[must_use]
    pub fn owner(&self) -> Option<String> {
        self.properties.get("OWNER").and_then(|owner| parse_owner(owner))
    }

    /// No last value is kept: nothing to fetch, no initial value, and every update is published
    /// even when it equals the one before.
    #[must_use]
    pub fn dont_retain_value(&self) -> bool {
        self.dont_retain_value
    }

    /// Which events a time series keeps; none: the topic is no time series.
    #[must_use]
    pub fn time_series(&self) -> Option<RetainedRange> {
        self.time_series
    }

    /// Whether subscribers may receive a value as the difference to the one before. Not if they may lack that: where
    /// waiting values are always replaced, or none is kept.
    #[must_use]
    pub fn has_deltas(&self) -> bool {
        !self.publish_values_only
            && !self.dont_retain_value
            && self.time_series.is_none()
            && !self.topic_type.is_number()
            && self.conflation != Conflation::Always
    }

    /// The properties that differ from their defaults, in their canonical texts. [`Self::new`] of
    /// them gives an equal specification.
    #[must_use]
    pub fn properties(&self) -> BTreeMap<String, String> {
        let properties = self.properties.iter();
        properties.map(|(key, value)| ((*key).to_owned(), value.to_string())).collect()
    }

    /// The same without copies.
    #[cfg(feature = "machine")]
    #[doc(hidden)]
    pub fn property_texts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.properties.iter().map(|(key, value)| (*key, &**value))
    }

    /// Estimated memory of the properties, in bytes.
    #[cfg(feature = "machine")]
    #[doc(hidden)]
    pub fn property_bytes(&self) -> usize {
        self.properties.iter().map(|(key, value)| key.len() + value.len()).sum()
    }
}

#[cfg(feature = "machine")]
fn check_removal(policy: &str) -> Result<(), SpecificationError> {
    use crate::removal::RemovalPolicy;

    match RemovalPolicy::parse(policy) {
        Ok(_) => Ok(()),
        Err(error) => Err(SpecificationError::Removal { reason: error.to_string() }),
    }
}

/// The node checks it.
#[cfg(not(feature = "machine"))]
#[expect(clippy::unnecessary_wraps, reason = "as with the state machine")]
fn check_removal(_policy: &str) -> Result<(), SpecificationError> {
    Ok(())
}

/// The part of a received text that an error message repeats.
fn shortened(text: &str) -> String {
    text.chars().take(64).collect()
}

impl From<TopicType> for Specification {
    fn from(topic_type: TopicType) -> Self {
        Self::plain(topic_type)
    }
}

impl From<&Self> for Specification {
    fn from(specification: &Self) -> Self {
        specification.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(
        topic_type: TopicType,
        pairs: &[(&str, &str)],
    ) -> Result<Specification, SpecificationError> {
        Specification::new(topic_type, pairs.iter().copied())
    }

    #[test]
    fn defaults_make_no_difference() {
        let defaults = [
            ("COMPRESSION", "low"),
            ("CONFLATION", "conflate"),
            ("DONT_RETAIN_VALUE", "false"),
            ("PERSISTENT", "true"),
            ("PRIORITY", "default"),
            ("PUBLISH_VALUES_ONLY", "false"),
            ("TIDY_ON_UNSUBSCRIBE", "false"),
            ("VALIDATE_VALUES", "false"),
        ];
        let given = new(TopicType::Json, &defaults).unwrap();
        assert_eq!(given, Specification::plain(TopicType::Json));
        assert!(given.properties().is_empty());
        assert_ne!(given, Specification::plain(TopicType::String));
    }

    #[test]
    fn properties_print_and_parse() {
        let given = [
            ("COMPRESSION", "high"),
            ("CONFLATION", "off"),
            ("DONT_RETAIN_VALUE", "true"),
            ("OWNER", r#"$Principal is "a \"b\" \\ c""#),
            ("PERSISTENT", "false"),
            ("PRIORITY", "high"),
            ("PUBLISH_VALUES_ONLY", "true"),
            ("REMOVAL", "when this session closes"),
            ("TIDY_ON_UNSUBSCRIBE", "true"),
            ("VALIDATE_VALUES", "true"),
        ];
        let specification = new(TopicType::Json, &given).unwrap();
        let printed = specification.properties();
        assert_eq!(
            printed.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect::<Vec<_>>(),
            given
        );
        assert_eq!(Specification::new(TopicType::Json, printed), Ok(specification.clone()));
        assert_eq!(specification.conflation(), Conflation::Off);
        assert_eq!(specification.priority(), Priority::High);
        assert!(specification.dont_retain_value() && specification.is_tidy());
    }

    #[test]
    fn every_value_of_every_property_is_kept_but_for_the_default() {
        assert!(PROPERTIES.is_sorted_by_key(|property| property.key));
        for property in PROPERTIES {
            for (place, value) in property.values.iter().enumerate() {
                let kept = new(TopicType::Json, &[(property.key, value)]).unwrap().properties();
                let expected = (place > 0).then_some(*value);
                assert_eq!(
                    kept.get(property.key).map(String::as_str),
                    expected,
                    "{}",
                    property.key
                );
            }
        }
    }

    #[test]
    fn what_means_nothing_for_the_type_is_checked_and_ignored() {
        for (key, value) in [("COMPRESSION", "high"), ("PUBLISH_VALUES_ONLY", "true")] {
            assert_eq!(
                new(TopicType::Int64, &[(key, value)]),
                Ok(Specification::plain(TopicType::Int64))
            );
            assert_ne!(
                new(TopicType::Binary, &[(key, value)]),
                Ok(Specification::plain(TopicType::Binary))
            );
        }
        assert!(new(TopicType::Int64, &[("COMPRESSION", "much")]).is_err());
    }

    #[test]
    fn a_time_series_sends_and_keeps_every_event() {
        let range = "TIME_SERIES_RETAINED_RANGE";
        let ignored = [("CONFLATION", "always"), ("PUBLISH_VALUES_ONLY", "true")];
        let given =
            [(range, "last 600s  Limit 5"), ("TIME_SERIES", "true"), ignored[0], ignored[1]];
        let series = new(TopicType::Json, &given).unwrap();
        let printed = series.properties();
        let expected = [("TIME_SERIES", "true"), (range, "limit 5 last 10m")];
        assert!(printed.iter().map(|(key, value)| (key.as_str(), value.as_str())).eq(expected));
        assert_eq!(Specification::new(TopicType::Json, printed), Ok(series.clone()));
        assert_eq!((series.conflation(), series.has_deltas()), (Conflation::Off, false));
        assert_eq!(series.time_series(), RetainedRange::parse("limit 5 last 10m"));
        // It has no meaning for other topics.
        let other = new(TopicType::Json, &[(range, "limit 5")]);
        assert_eq!(other, Ok(Specification::plain(TopicType::Json)));
        let unretained = [("TIME_SERIES", "true"), ("DONT_RETAIN_VALUE", "true")];
        assert_eq!(new(TopicType::Json, &unretained), Err(SpecificationError::Unretained));
    }

    #[test]
    fn older_texts_of_compression_are_read() {
        for (older, now) in [("true", "medium"), ("false", "off")] {
            let [older, now] =
                [older, now].map(|text| new(TopicType::Json, &[("COMPRESSION", text)]).unwrap());
            assert_eq!(older, now);
        }
    }

    #[test]
    fn errors_name_the_key_and_what_is_legal() {
        for (key, value, expected) in [
            (
                "CONFLATE",
                "off",
                "\"CONFLATE\" is not a topic property; the properties are COMPRESSION,",
            ),
            ("conflation", "off", "\"conflation\" is not a topic property"),
            (
                "REMOVAL",
                "when …",
                "topic property REMOVAL is not a removal policy: at byte 5: expected",
            ),
            (
                "TIME_SERIES_SUBSCRIPTION_RANGE",
                "limit 1",
                "TIME_SERIES_SUBSCRIPTION_RANGE is not supported",
            ),
            ("TIME_SERIES_EVENT_VALUE_TYPE", "json", "a time series has the type of its events"),
            (
                "TIME_SERIES_RETAINED_RANGE",
                "10",
                "TIME_SERIES_RETAINED_RANGE cannot be \"10\"; it is limit N",
            ),
            (
                "CONFLATION",
                "Off",
                "topic property CONFLATION cannot be \"Off\"; it is off, conflate,",
            ),
            ("PRIORITY", "", "topic property PRIORITY cannot be \"\"; it is low, default or high"),
            (
                "PERSISTENT",
                "yes",
                "topic property PERSISTENT cannot be \"yes\"; it is true or false",
            ),
            ("OWNER", "admin", "topic property OWNER cannot be \"admin\"; it is $Principal is"),
            ("OWNER", "$Principal is \"\"", "topic property OWNER cannot be"),
            ("OWNER", "$Principalis \"a\"", "topic property OWNER cannot be"),
            ("OWNER", "$Principal is \"a\" ", ""),
            ("OWNER", "$Principal is \"a' x", "topic property OWNER cannot be"),
        ] {
            let made = new(TopicType::Json, &[(key, value)]);
            if expected.is_empty() {
                assert!(made.is_ok(), "{value}: {made:?}");
            } else {
                let message = made.unwrap_err().to_string();
                assert!(message.contains(expected), "{key} {value}: {message}");
            }
        }
    }
}
