//! What all exports and imports share, on the command line and over HTTP.
//!
//! An export has a [line](super::topic_line) for each topic. The line of a time series is followed by one for each event.

use serde_json::{Value, json};

use crate::topic::specification::TopicType;

/// What the line of a topic says beside the topic's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// The line has all there is.
    None,
    /// A view or a remote server maintains the topic, so an import skips it.
    Derived,
    /// The topic is a time series, and this many events follow.
    Events(u64),
    /// The topic is a time series whose events the list lacks, so an import refuses it.
    EventsOmitted,
}

impl Mark {
    /// The field in a line, with the comma before it.
    #[must_use]
    pub fn field(self) -> String {
        match self {
            Self::None => String::new(),
            Self::Derived => ",\"derived\":true".to_owned(),
            Self::Events(count) => format!(",\"events\":{count}"),
            Self::EventsOmitted => ",\"events\":false".to_owned(),
        }
    }
}

/// The line of an event without its value.
#[derive(Debug, Clone, Copy)]
pub struct EventHead<'a> {
    pub path: &'a str,
    pub topic_type: TopicType,
    pub sequence: u64,
    /// In the format of RFC 3339.
    pub time: &'a str,
    pub author: &'a str,
    /// The sequence of the original, if the event is an edit.
    pub edits: Option<u64>,
}

impl EventHead<'_> {
    /// The whole line, with the path in the field `path_field`. `value_fields` begins with `"value":`.
    #[must_use]
    pub fn line(&self, path_field: &str, value_fields: &str) -> String {
        let Self { path, topic_type, sequence, time, author, edits } = self;
        let head = json!({
            path_field: path, "type": topic_type.name(), "event": sequence, "time": time, "author": author,
            "edits": edits,
        })
        .to_string();
        format!("{},{value_fields}}}", head.strip_suffix('}').unwrap_or(&head))
    }
}

/// The field `text`, with the comma before it, for a JSON value whose white space a line cannot hold. Otherwise it is empty.
#[must_use]
pub fn exact_text(topic_type: TopicType, value: Option<&[u8]>) -> String {
    let text = value.filter(|_| topic_type == TopicType::Json).map(String::from_utf8_lossy);
    match text.filter(|text| text.contains(['\n', '\r']) || text.trim().len() < text.len()) {
        Some(text) => format!(",\"text\":{}", Value::from(text)),
        None => String::new(),
    }
}

/// The end that a time series had before an import. Events up to there are not appended, so an import can be repeated.
#[derive(Debug, Clone, Copy, Default)]
pub struct SeriesEnd {
    /// The time of the newest event.
    pub time_ms: u64,
    /// The events at this time that the import has not repeated yet.
    pub events: u64,
}

impl SeriesEnd {
    /// Takes the next event of the import. Returns whether the series has this event or a later one.
    pub fn covers(&mut self, time_ms: u64) -> bool {
        let is_repeated = time_ms == self.time_ms && self.events > 0;
        self.events -= u64::from(is_repeated);
        is_repeated || time_ms < self.time_ms
    }
}
