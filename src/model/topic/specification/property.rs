//! The properties of topics: one row for each, with the texts that it can have. `docs/guides/topics.md` says
//! what they do.

use super::Specification;
use super::owner::{parse_owner, print_owner};
use crate::topic::series::retained_range::RetainedRange;

/// A property and the texts that it can have, the default first.
pub(super) struct Property {
    pub(super) key: &'static str,
    pub(super) values: &'static [&'static str],
    pub(super) legal: &'static str,
    /// Copies and reference topics take it from their source, and a view can set it.
    is_inherited: bool,
}

/// All properties, in the order of their keys. Copies and reference topics inherit only the rows marked `.inherited()`. A
/// new row needs the newest feature level in the domain's `legacy/levels.rs`, because older nodes cannot decode it.
pub(super) const PROPERTIES: &[Property] = &[
    row("COMPRESSION", &["low", "off", "medium", "high"], "off, low, medium or high").inherited(),
    row(
        "CONFLATION",
        &["conflate", "off", "unsubscribe", "always"],
        "off, conflate, unsubscribe or always",
    )
    .inherited(),
    switch("DONT_RETAIN_VALUE").inherited(),
    row("OWNER", &[], "$Principal is \"name\", the name of 1 to 256 bytes"),
    row("PERSISTENT", &["true", "false"], "true or false"),
    row("PRIORITY", &["default", "low", "high"], "low, default or high").inherited(),
    switch("PUBLISH_VALUES_ONLY").inherited(),
    row(REMOVAL, &[], "a removal policy"),
    switch(TIDY_ON_UNSUBSCRIBE).inherited(),
    switch(TIME_SERIES),
    row(
        RETAINED_RANGE,
        &["limit 10"],
        "limit N with N from 1 to 100000, last DURATION such as last 10m, or both",
    ),
    switch("VALIDATE_VALUES"),
];

const TIDY_ON_UNSUBSCRIBE: &str = "TIDY_ON_UNSUBSCRIBE";
/// The property with the removal policy.
pub(super) const REMOVAL: &str = "REMOVAL";
/// The property of a topic whose updates are events.
pub(super) const TIME_SERIES: &str = "TIME_SERIES";
/// The property with the range of the events that are kept.
pub(super) const RETAINED_RANGE: &str = "TIME_SERIES_RETAINED_RANGE";
/// A property of other servers: here the type of the topic says it.
pub(super) const EVENT_VALUE_TYPE: &str = "TIME_SERIES_EVENT_VALUE_TYPE";

const fn row(key: &'static str, values: &'static [&'static str], legal: &'static str) -> Property {
    Property { key, values, legal, is_inherited: false }
}

/// A property that is `false` by default, so a specification has its key only if it is `true`.
const fn switch(key: &'static str) -> Property {
    row(key, &["false", "true"], "true or false")
}

/// Whether copies and reference topics take a property from their source. An unknown key is passed on, to be refused there.
#[must_use]
pub fn is_inherited(key: &str) -> bool {
    PROPERTIES.iter().all(|property| property.key != key || property.is_inherited)
}

/// The keys of the properties that a view can set.
pub fn inherited_keys() -> impl Iterator<Item = &'static str> {
    PROPERTIES.iter().filter(|property| property.is_inherited).map(|property| property.key)
}

/// All keys, for messages.
pub(super) fn listed_keys() -> String {
    PROPERTIES.iter().map(|property| property.key).collect::<Vec<_>>().join(", ")
}

impl Specification {
    /// Values that wait for a session when it deselects the topic are not sent.
    #[must_use]
    pub fn is_tidy(&self) -> bool {
        self.properties.contains_key(TIDY_ON_UNSUBSCRIBE)
    }
}

/// Keys of properties that this server does not have; they are refused by name, not ignored, since
/// a topic without them would not behave as requested.
pub(super) const KEYS_NOT_BUILT: [&str; 2] = ["SCHEMA", "TIME_SERIES_SUBSCRIPTION_RANGE"];

impl Property {
    const fn inherited(self) -> Self {
        Self { is_inherited: true, ..self }
    }

    /// The one text for a value that it can have.
    pub(super) fn canonical(&self, value: &str) -> Option<String> {
        let value = match (self.key, value) {
            ("OWNER", value) => return parse_owner(value).map(|owner| print_owner(&owner)),
            // It has been checked.
            (REMOVAL, value) => return Some(value.trim().to_owned()),
            (RETAINED_RANGE, value) => {
                return RetainedRange::parse(value).map(|range| range.to_string());
            }
            ("COMPRESSION", "true") => "medium",
            ("COMPRESSION", "false") => "off",
            (_, value) => value,
        };
        self.values.contains(&value).then(|| value.to_owned())
    }
}
