//! A topic's type and its properties, which `property.rs` lists.
//!
//! `COMPRESSION`, `PERSISTENT` and `VALIDATE_VALUES` are validated and make specifications differ, but have no other
//! effect. Numeric topics ignore `COMPRESSION` and `PUBLISH_VALUES_ONLY`. A time series ignores `CONFLATION` and
//! `PUBLISH_VALUES_ONLY`, because every event is sent, and is sent in full.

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

/// A topic's type and its validated properties. Two specifications are equal if their types and all their effective
/// properties are equal. A property makes no difference if it is set to its default or does not apply to the type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Specification {
    topic_type: TopicType,
    conflation: Conflation,
    priority: Priority,
    dont_retain_value: bool,
    publish_values_only: bool,
    /// Of a time series, which events it keeps.
    time_series: Option<RetainedRange>,
    names_retention: IsNamed,
    /// The canonical texts of all properties that differ from their defaults.
    properties: BTreeMap<&'static str, Arc<str>>,
}

/// Whether a property was given. `properties` cannot tell, because it omits `limit 10`, which stored series have by
/// default. It makes no difference between specifications.
#[derive(Debug, Clone, Copy, Eq)]
struct IsNamed(bool);

impl PartialEq for IsNamed {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

/// Points to `REMOVAL` if the key is what other systems call a time to live.
fn expiry_advice(key: &str) -> &'static str {
    let key = key.to_ascii_uppercase();
    if ["TTL", "EXPIR", "TIME_TO_LIVE"].iter().any(|word| key.contains(word)) {
        "for a time to live, use a removal policy such as 'REMOVAL=when no updates for 1h'; "
    } else {
        ""
    }
}

/// The reason why a specification is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecificationError {
    /// There is no property with this key.
    #[error(
        "{key:?} is not a topic property; {}the properties are {}",
        expiry_advice(key),
        listed_keys()
    )]
    UnknownKey {
        /// The key, truncated to 64 characters.
        key: String,
    },
    /// This server does not support the property.
    #[error("topic property {key} is not supported by this server; leave it out")]
    NotBuilt {
        /// The property's key.
        key: &'static str,
    },
    /// The event type cannot be set as a property, because a time series has the same type as its events.
    #[error(
        "there is no topic property {EVENT_VALUE_TYPE}: a time series has the type of its events' values"
    )]
    EventValueType,
    /// `TIME_SERIES` and `DONT_RETAIN_VALUE` are both set, and contradict each other.
    #[error(
        "a topic cannot have both {TIME_SERIES} and DONT_RETAIN_VALUE: a time series keeps its events"
    )]
    Unretained,
    /// The value is not valid for the property.
    #[error("topic property {key} cannot be {value:?}; it must be {legal}")]
    IllegalValue {
        /// The property's key.
        key: &'static str,
        /// The value, truncated to 64 characters.
        value: String,
        /// A description of the valid values.
        legal: &'static str,
    },
    /// The removal policy cannot be parsed.
    #[error("topic property REMOVAL is not a removal policy: {reason}")]
    Removal {
        /// The location and a description of the problem.
        reason: String,
    },
}

impl Specification {
    /// Creates a specification of this type, with every property at its default.
    #[must_use]
    pub fn plain(topic_type: TopicType) -> Self {
        Self {
            topic_type,
            conflation: Conflation::default(),
            priority: Priority::default(),
            dont_retain_value: false,
            publish_values_only: false,
            time_series: None,
            names_retention: IsNamed(false),
            properties: BTreeMap::new(),
        }
    }

    /// Creates a specification from properties given as strings, and validates them. If a key occurs twice, the last
    /// value wins.
    ///
    /// # Errors
    /// Returns a [`SpecificationError`] that identifies the key and describes what is valid. Properties that do not
    /// apply to the type are also validated, and then ignored.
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
            RETAINED_RANGE => self.names_retention = IsNamed(true),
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

    /// Returns the topic's type.
    #[must_use]
    pub fn topic_type(&self) -> TopicType {
        self.topic_type
    }

    /// Returns what happens to this topic's queued updates when a session lags.
    #[must_use]
    pub fn conflation(&self) -> Conflation {
        self.conflation
    }

    /// Returns the topic's priority in the delivery of initial and bulk values.
    #[must_use]
    pub fn priority(&self) -> Priority {
        self.priority
    }

    /// Returns the removal policy as a string, if the topic has one.
    #[must_use]
    pub fn removal(&self) -> Option<&str> {
        self.properties.get(REMOVAL).map(|policy| &**policy)
    }

    /// Returns the principal whose sessions may update and remove the topic, regardless of their roles.
    #[must_use]
    pub fn owner(&self) -> Option<String> {
        self.properties.get("OWNER").and_then(|owner| parse_owner(owner))
    }

    /// Returns `true` if the topic does not keep its last value. Such a topic has no value to fetch and no initial
    /// value, and every update is published even if it equals the previous update.
    #[must_use]
    pub fn dont_retain_value(&self) -> bool {
        self.dont_retain_value
    }

    /// Returns which events a time series retains, or `None` if the topic is not a time series.
    #[must_use]
    pub fn time_series(&self) -> Option<RetainedRange> {
        self.time_series
    }

    /// Returns `true` if subscribers may receive a value as a delta from the previous value. Deltas are not used if a
    /// subscriber might lack the previous value, as when queued values are always replaced or no value is retained.
    #[must_use]
    pub fn has_deltas(&self) -> bool {
        !self.publish_values_only
            && !self.dont_retain_value
            && self.time_series.is_none()
            && !self.topic_type.is_number()
            && self.conflation != Conflation::Always
    }

    /// Returns the properties that differ from their defaults, in canonical form. Passing them to [`Self::new`] creates
    /// an equal specification.
    #[must_use]
    pub fn properties(&self) -> BTreeMap<String, String> {
        let properties = self.properties.iter();
        properties.map(|(key, value)| ((*key).to_owned(), value.to_string())).collect()
    }

    /// Returns the properties for a request that adds the topic. They include a retention that was given as `limit 10`.
    #[doc(hidden)]
    #[must_use]
    pub fn requested_properties(&self) -> BTreeMap<String, String> {
        let mut properties = self.properties();
        if let Some(range) = self.time_series.filter(|_| self.names_retention.0) {
            properties.insert(RETAINED_RANGE.to_owned(), range.to_string());
        }
        properties
    }

    /// Returns `true` for a time series whose retention was not given. A node refuses to add it.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_retention(&self) -> bool {
        self.time_series.is_some() && !self.names_retention.0
    }

    /// The same as [`Self::properties`] without copies.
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
                "TIME_SERIES_RETAINED_RANGE cannot be \"10\"; it must be limit N",
            ),
            (
                "CONFLATION",
                "Off",
                "topic property CONFLATION cannot be \"Off\"; it must be off, conflate,",
            ),
            (
                "PRIORITY",
                "",
                "topic property PRIORITY cannot be \"\"; it must be low, default or high",
            ),
            (
                "PERSISTENT",
                "yes",
                "topic property PERSISTENT cannot be \"yes\"; it must be true or false",
            ),
            (
                "OWNER",
                "admin",
                "topic property OWNER cannot be \"admin\"; it must be $Principal is",
            ),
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
