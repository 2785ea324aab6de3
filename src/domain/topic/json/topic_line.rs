//! A line of JSON that names a topic and its value: what exports write, and imports read.
//!
//! ```text
//! {"path":"prices/gold","type":"json","properties":{"CONFLATION":"off"},"value":{"bid":1},"headers":{"unit":"oz"}}
//! ```
//!
//! | field | meaning |
//! |---|---|
//! | `path` or `topic` | which topic |
//! | `value` | as the type says: any JSON, a text, a number or its digits, base64, null |
//! | `type`, `properties` | of the topic, if it has to be added |
//! | `text` | a JSON value with its line breaks, which `value` cannot hold |
//! | `derived`, `events` | the topic's [`Mark`] |
//! | `event`, `time`, `edits` | of an event of a time series |
//! | `headers` | of the value |
//! | [`REPORTED`] | what an export says beside that: no import can write it |
//!
//! Whether another field is a mistake is for the reader to say: see [`TopicLine::unknown`].

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::export::Mark;
use crate::id::Position;
use crate::topic::headers::{Headers, HeadersError};
use crate::topic::path::{PathError, TopicPath};
use crate::topic::series::retained_range::RetainedRange;
use crate::topic::specification::{TopicType, TopicTypeError};
use crate::topic::value::{self, ValueError};

/// Fields of exports that say when and where a value was read. They have no effect on an import.
pub const REPORTED: [&str; 12] = [
    "version", "index", "position", "time", "id", "size", "stale", "age_ms", "encoding", "text",
    "event", "author",
];

/// Fields that an import uses.
pub const IMPORTED: [&str; 9] =
    ["path", "topic", "value", "type", "properties", "headers", "derived", "events", "edits"];

/// A set of the fields in [`IMPORTED`] and [`REPORTED`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FieldSet(u32);

impl FieldSet {
    /// The names of the fields in the set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let known = IMPORTED.into_iter().chain(REPORTED).enumerate();
        known.filter(move |(bit, _)| (self.0 >> bit) & 1 == 1).map(|(_, name)| name)
    }

    /// Adds a field, and returns whether it was in the set already.
    fn add(&mut self, name: &str) -> bool {
        let bit = IMPORTED.iter().chain(&REPORTED).position(|known| *known == name);
        let mask = bit.map_or(0, |bit| 1_u32 << bit);
        let was_there = self.0 & mask != 0;
        self.0 |= mask;
        was_there
    }
}

/// One line. Its value is the text of the line.
#[derive(Debug, Clone)]
pub struct TopicLine<'a> {
    /// Which topic.
    pub path: TopicPath,
    fields: Fields<'a>,
}

/// Why a text is not such a line, or a field not what it has to be.
#[derive(Debug, thiserror::Error)]
pub enum TopicLineError {
    /// It is no JSON object, or the path no text.
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    /// It names no topic.
    #[error("missing field `path`{}", beside(unknown.as_deref()))]
    NoPath {
        /// A field that no line has: it may be misspelt.
        unknown: Option<String>,
    },
    /// It names something that no topic can be.
    #[error("{0}")]
    Path(#[from] PathError),
    /// It has no value, and does not say either that the topic has none.
    #[error("missing field `value`{}", beside(unknown.as_deref()))]
    NoValue {
        /// A field that no line has: it may be misspelt.
        unknown: Option<String>,
    },
    /// It comes from a list without values.
    #[error("missing field `value`: this list was made without values, as its version shows")]
    Listed,
    /// It comes from a list without the events of time series.
    #[error(
        "the list lacks the events of this time series; export it with `quorate topics list --json --values` and \
         without --read stale, or over HTTP with `Accept: application/x-ndjson`"
    )]
    EventsOmitted,
    /// An edit refers to a sequence number, and imported events get new ones.
    #[error(
        "this time series event is an edit; export the series with `quorate topics list --json --values` and the \
         permission QUERY_OBSOLETE_TIME_SERIES_EVENTS, or apply it with `quorate topics edit PATH EVENT VALUE`"
    )]
    Edit,
    /// The time of an event.
    #[error("the time of a time series event must be a string such as \"2026-12-31T18:00:00Z\"")]
    Time,
    /// There is no such type.
    #[error("{0}")]
    Type(#[from] TopicTypeError),
    /// A field is no object of texts, or no text.
    #[error("{field}: {error}")]
    Field {
        /// Which.
        field: &'static str,
        /// What is wrong with it.
        error: serde_json::Error,
    },
    /// The headers are not legal.
    #[error("{0}")]
    Headers(#[from] HeadersError),
    /// The value is none of its type.
    #[error("{0}")]
    Value(#[from] ValueError),
    /// The value is not written as those of its type are.
    #[error("a {topic_type} value is a JSON string")]
    NoText {
        /// The type.
        topic_type: TopicType,
    },
}

fn beside(unknown: Option<&str>) -> String {
    unknown.map(|name| format!(", unknown field `{name}`")).unwrap_or_default()
}

/// The fields as they are written.
#[derive(Debug, Clone, Default)]
struct Fields<'a> {
    topic: Option<Cow<'a, str>>,
    path: Option<Cow<'a, str>>,
    value: Option<&'a RawValue>,
    topic_type: Option<&'a RawValue>,
    properties: Option<&'a RawValue>,
    headers: Option<&'a RawValue>,
    version: Option<&'a RawValue>,
    position: Option<&'a RawValue>,
    encoding: Option<&'a RawValue>,
    text: Option<&'a RawValue>,
    key: Option<&'a RawValue>,
    derived: Option<&'a RawValue>,
    events: Option<&'a RawValue>,
    event: Option<&'a RawValue>,
    edits: Option<&'a RawValue>,
    time: Option<&'a RawValue>,
    ignored: FieldSet,
    unknown: Option<String>,
}

impl<'a> TopicLine<'a> {
    /// Reads a line, without its end.
    ///
    /// # Errors
    /// [`TopicLineError`]: it names no topic, or has neither a value nor a reason for that.
    pub fn read(text: &'a [u8]) -> Result<Self, TopicLineError> {
        let mut fields: Fields<'a> = serde_json::from_slice(text)?;
        let path = match (fields.topic.take(), fields.path.take()) {
            (Some(topic), None) => topic,
            (Some(topic), Some(_)) => {
                fields.unknown.get_or_insert_with(|| "path".to_owned());
                topic
            }
            (None, Some(path)) => path,
            (None, None) => return Err(TopicLineError::NoPath { unknown: fields.unknown }),
        };
        if fields.value.is_none() {
            // A topic that never had a value has no version.
            if fields.version.is_some_and(|version| version.get() != "null") {
                return Err(TopicLineError::Listed);
            }
            if fields.topic_type.is_none() {
                return Err(TopicLineError::NoValue { unknown: fields.unknown });
            }
        }
        Ok(Self { path: TopicPath::parse(&path)?, fields })
    }

    /// The type that the topic has, if the line says so.
    ///
    /// # Errors
    /// [`TopicLineError`]: there is no such type.
    pub fn topic_type(&self) -> Result<Option<TopicType>, TopicLineError> {
        let name: Option<Cow<'_, str>> = read_field("type", self.fields.topic_type)?;
        Ok(name.map(|name| name.parse()).transpose()?)
    }

    /// The properties that the topic has. They are not checked here.
    ///
    /// # Errors
    /// [`TopicLineError`]: they are no texts.
    pub fn properties(&self) -> Result<BTreeMap<String, String>, TopicLineError> {
        let mut properties: BTreeMap<String, String> =
            read_field("properties", self.fields.properties)?.unwrap_or_default();
        // A new series needs a retention, and an export omits the retention that stored series have by default.
        let is_exported = self.fields.version.is_some() || self.fields.events.is_some();
        if is_exported && properties.get("TIME_SERIES").is_some_and(|value| value == "true") {
            let retention = properties.entry("TIME_SERIES_RETAINED_RANGE".to_owned());
            retention.or_insert_with(|| RetainedRange::default().to_string());
        }
        Ok(properties)
    }

    /// What an export says about the topic. It is never [`Mark::EventsOmitted`].
    ///
    /// # Errors
    /// [`TopicLineError`]: the export lacks the topic's events, or the fields have other types.
    pub fn mark(&self) -> Result<Mark, TopicLineError> {
        if self.fields.events.is_some_and(|events| events.get() == "false") {
            return Err(TopicLineError::EventsOmitted);
        }
        if read_field("derived", self.fields.derived)? == Some(true) {
            return Ok(Mark::Derived);
        }
        Ok(read_field("events", self.fields.events)?.map_or(Mark::None, Mark::Events))
    }

    /// The time in milliseconds since 1970, if the line is an event of a time series.
    ///
    /// # Errors
    /// [`TopicLineError`]: the event is an edit, or has no valid time.
    pub fn event_time_ms(&self) -> Result<Option<u64>, TopicLineError> {
        if self.fields.edits.is_some_and(|edits| edits.get() != "null") {
            return Err(TopicLineError::Edit);
        }
        if self.fields.event.is_none() {
            return Ok(None);
        }
        let time_ms = || {
            let text: Cow<'_, str> = read_field("time", self.fields.time).ok()??;
            let time = OffsetDateTime::parse(&text, &Rfc3339).ok()?;
            u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
        };
        time_ms().map(Some).ok_or(TopicLineError::Time)
    }

    /// The headers of the value.
    ///
    /// # Errors
    /// [`TopicLineError`]: they are no texts, or too long.
    pub fn headers(&self) -> Result<Headers, TopicLineError> {
        let texts: Option<BTreeMap<String, String>> = read_field("headers", self.fields.headers)?;
        Ok(Headers::new(texts.unwrap_or_default())?)
    }

    /// The value as JSON, byte for byte; none: the topic has no value.
    #[must_use]
    pub fn json(&self) -> Option<&'a str> {
        let json = self.fields.value?.get();
        // `null` is a JSON value too, but one without a version was never set.
        let was_set = self.fields.version.is_none_or(|version| version.get() != "null");
        (was_set || json != "null").then_some(json)
    }

    /// The value of a topic of this type; none: it has no value, or the null value.
    ///
    /// # Errors
    /// [`TopicLineError`]: it is none of this type.
    pub fn value(&self, topic_type: TopicType) -> Result<Option<Bytes>, TopicLineError> {
        let text = self.fields.text.filter(|_| topic_type == TopicType::Json);
        // The field `value` decides if somebody has edited it.
        let is_same = |text: &String| {
            ["", " "].iter().any(|gap| Some(text.replace(['\n', '\r'], gap).trim()) == self.json())
        };
        if let Some(text) = text.and_then(|it| serde_json::from_str(it.get()).ok()).filter(is_same)
        {
            return Ok(Some(text.into()));
        }
        self.json().map_or(Ok(None), |json| value_of(topic_type, json))
    }

    /// The place of the value in the log, if the line is of a history.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        let text: Cow<'_, str> = read_field("position", self.fields.position).ok()??;
        text.parse().ok()
    }

    /// The known fields that have no effect on a topic of this type. A repeated field is one of them, because only its
    /// last occurrence is used.
    #[must_use]
    pub fn ignored(&self, topic_type: TopicType) -> FieldSet {
        let mut ignored = self.fields.ignored;
        if let Some(encoding) = self.fields.encoding
            && (topic_type != TopicType::Binary || encoding.get() != "\"base64\"")
        {
            ignored.add("encoding");
        }
        if self.fields.time.is_some() && self.fields.event.is_none() {
            ignored.add("time");
        }
        let has_events = self.fields.events.is_some_and(|events| events.get() != "0");
        let is_unset = self.json().is_none() && !topic_type.allows_null();
        if self.fields.headers.is_some() && (is_unset || has_events || self.fields.event.is_some())
        {
            ignored.add("headers");
        }
        ignored
    }

    /// The idempotency key.
    ///
    /// # Errors
    /// [`TopicLineError`] if the key is not a string.
    pub fn key(&self) -> Result<Option<String>, TopicLineError> {
        read_field("key", self.fields.key)
    }

    /// The first field that no line has; none: all are known.
    #[must_use]
    pub fn unknown(&self) -> Option<&str> {
        self.fields.unknown.as_deref()
    }
}

/// The value that a JSON text represents; none: null. Of a JSON value the text itself, which is not checked.
fn value_of(topic_type: TopicType, json: &str) -> Result<Option<Bytes>, TopicLineError> {
    if topic_type == TopicType::Json {
        return Ok(Some(Bytes::copy_from_slice(json.as_bytes())));
    }
    let text = match json {
        "null" => return Ok(None),
        // A large or special number may be in quotes.
        quoted if quoted.starts_with('"') => serde_json::from_str::<String>(quoted)?,
        number if matches!(topic_type, TopicType::Int64 | TopicType::Double) => number.to_owned(),
        _ => return Err(TopicLineError::NoText { topic_type }),
    };
    Ok(Some(value::from_text(topic_type, &text)?))
}

/// A field that may be missing, or null.
fn read_field<'a, T: Deserialize<'a>>(
    field: &'static str,
    written: Option<&'a RawValue>,
) -> Result<Option<T>, TopicLineError> {
    let read = written.map(|written| serde_json::from_str::<Option<T>>(written.get()));
    read.transpose().map(Option::flatten).map_err(|error| TopicLineError::Field { field, error })
}

impl<'de: 'a, 'a> Deserialize<'de> for Fields<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Only an object: the library would also take an array whose fields are in order.
        deserializer.deserialize_map(FieldsVisitor)
    }
}

/// Texts that have no escapes are not copied.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct FieldsVisitor;

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Fields<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
        let (mut fields, mut seen) = (Fields::default(), FieldSet::default());
        while let Some(Text(name)) = map.next_key()? {
            let written: &'de RawValue = map.next_value()?;
            let text = || match serde_json::from_str::<Text<'de>>(written.get()) {
                Ok(Text(text)) => Ok(Some(text)),
                Err(_) => Err(A::Error::custom(format_args!("the field {name:?} is a text"))),
            };
            if seen.add(&name)
                || !matches!(&*name, "encoding" | "time") && REPORTED.contains(&&*name)
            {
                fields.ignored.add(&name);
            }
            match &*name {
                "path" => fields.path = text()?,
                "topic" => fields.topic = text()?,
                "value" => fields.value = Some(written),
                "type" => fields.topic_type = Some(written),
                "properties" => fields.properties = Some(written),
                "headers" => fields.headers = Some(written),
                "version" => fields.version = Some(written),
                "position" => fields.position = Some(written),
                "text" => fields.text = Some(written),
                "derived" => fields.derived = Some(written),
                "events" => fields.events = Some(written),
                "event" => fields.event = Some(written),
                "edits" => fields.edits = Some(written),
                "time" => fields.time = Some(written),
                "key" => fields.key = Some(written),
                "encoding" => fields.encoding = Some(written),
                reported if REPORTED.contains(&reported) => {}
                other => {
                    fields.unknown.get_or_insert_with(|| other.to_owned());
                }
            }
        }
        Ok(fields)
    }
}
