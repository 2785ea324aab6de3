//! A line of an input as an update: what programs write, and what the exports of Quorate write.
//!
//! A line needs a topic and a value. Programs may have other fields in it, which mean nothing here. Exports say more: of
//! which type a topic is and with which properties, which headers a value has, and its place in the log. They are known by
//! that place, or by the name `path`.

use std::borrow::Cow;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use quorate_domain::id::Position;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::json::topic_line::{TopicLine, TopicLineError};
use quorate_domain::topic::path::{PathError, TopicPath};
use quorate_domain::topic::specification::{Specification, SpecificationError, TopicType};

/// What an input asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Update {
    /// Which topic.
    pub(crate) topic: TopicPath,
    /// Its type, if it has to be added.
    pub(crate) topic_type: TopicType,
    /// The same with its properties, if the line has them.
    pub(crate) specification: Option<Box<Specification>>,
    pub(crate) change: Change,
    /// What is sent with the value.
    pub(crate) headers: Headers,
    /// Its line in the file, counted from 1.
    pub(crate) line: u64,
}

/// What happens to the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// It has this value, as a topic of its type holds it; none is null. Of a JSON value the text as it is written in the
    /// line.
    Set(Option<Bytes>),
    /// It exists.
    Add,
}

impl Update {
    /// A JSON value, for a topic with the usual properties.
    pub(crate) fn json(topic: TopicPath, value: Bytes, line: u64) -> Self {
        Self {
            topic,
            topic_type: TopicType::Json,
            specification: None,
            change: Change::Set(Some(value)),
            headers: Headers::none(),
            line,
        }
    }
}

/// Why a line is no update.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LineProblem {
    /// Not JSON, or without a topic or a value.
    #[error("{}; a line is {{\"topic\": …, \"value\": …}}", within_line(.0))]
    Json(#[from] serde_json::Error),
    /// Not an object.
    #[error("not an object; a line is {{\"topic\": …, \"value\": …}}")]
    NoObject,
    /// A path that no topic can have.
    #[error("{0}")]
    Topic(#[from] PathError),
    /// A list that has no values.
    #[error(
        "the list has no values; create it with `quorate topics list --json --values`, or over HTTP with \
         `values=true`"
    )]
    NoValues,
    /// Of an export, and damaged.
    #[error("{0}")]
    Export(TopicLineError),
    /// Properties that a topic cannot have.
    #[error("{0}")]
    Specification(#[from] SpecificationError),
    /// A list that a node has not finished.
    #[error("the list is incomplete, because the node that produced it failed: {detail}")]
    Failed {
        /// Its error.
        detail: String,
    },
    /// A line of `topics series`.
    #[error(
        "`topics load` cannot load time series events; append them with `quorate topics append PATH VALUE \
         --at TIME`"
    )]
    Event,
}

impl From<TopicLineError> for LineProblem {
    fn from(error: TopicLineError) -> Self {
        match error {
            TopicLineError::Json(error) => Self::Json(error),
            TopicLineError::Path(error) => Self::Topic(error),
            TopicLineError::Listed => Self::NoValues,
            error => Self::Export(error),
        }
    }
}

/// An error of the parser, which knows one line only.
fn within_line(error: &serde_json::Error) -> String {
    error.to_string().replace(" at line 1 column ", " at column ")
}

/// What a line has that tells who wrote it, whatever programs mean by the same names.
#[derive(Debug, Default, Deserialize)]
struct Marks<'a> {
    #[serde(borrow)]
    topic: Option<&'a RawValue>,
    path: Option<&'a RawValue>,
    version: Option<&'a RawValue>,
    index: Option<&'a RawValue>,
    position: Option<&'a RawValue>,
    ordinal: Option<&'a RawValue>,
    kind: Option<&'a RawValue>,
    transient: Option<&'a RawValue>,
    id: Option<&'a RawValue>,
    properties: Option<&'a RawValue>,
    time: Option<&'a RawValue>,
    event: Option<&'a RawValue>,
    author: Option<&'a RawValue>,
    error: Option<&'a RawValue>,
    #[serde(rename = "type")]
    topic_type: Option<&'a RawValue>,
}

/// Who wrote a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// A program.
    Program,
    /// A list of topics, or a state.
    List,
    /// A history, at this position.
    History(Position),
    /// `topics watch`: a value, a topic, or something else.
    Watch(Watched),
    /// `topics series`.
    Series,
    /// A node that could not finish its list.
    Failure,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Watched {
    Value,
    Topic,
    Other,
}

impl Marks<'_> {
    fn origin(&self) -> Origin {
        let position = |field: Option<&RawValue>| text_of(field?)?.parse::<Position>().ok();
        let is_there = |field: Option<&RawValue>| field.is_some();
        match position(self.position) {
            Some(_) if is_there(self.ordinal) && is_there(self.kind) => {
                return Origin::Watch(match self.kind.and_then(text_of).as_deref() {
                    Some("value") if !is_there(self.transient) => Watched::Value,
                    Some("added" | "subscribed") => Watched::Topic,
                    _ => Watched::Other,
                });
            }
            Some(position) if is_there(self.time) && is_there(self.topic_type) => {
                return Origin::History(position);
            }
            _ => {}
        }
        if !is_there(self.topic) {
            return match (self.error, self.path) {
                (Some(_), None) => Origin::Failure,
                (_, Some(_)) => Origin::List,
                (None, None) => Origin::Program,
            };
        }
        if is_there(self.event) && is_there(self.author) && is_there(self.time) {
            return Origin::Series;
        }
        let has_place = position(self.version).or_else(|| position(self.index)).is_some();
        let is_listed = is_there(self.id) && is_there(self.properties);
        match is_there(self.topic_type) && (has_place || is_listed) {
            true => Origin::List,
            false => Origin::Program,
        }
    }
}

fn text_of(field: &RawValue) -> Option<Cow<'_, str>> {
    #[derive(Deserialize)]
    struct Text<'a>(#[serde(borrow)] Cow<'a, str>);
    serde_json::from_str::<Text<'_>>(field.get()).ok().map(|Text(text)| text)
}

/// Reads the text of a line; none if it asks for nothing. An update of a history comes with its position.
///
/// # Errors
/// [`LineProblem`].
pub(super) fn read(
    text: &[u8],
    line: u64,
) -> Result<Option<(Update, Option<Position>)>, LineProblem> {
    // The library accepts an array as an object whose fields are in order.
    if text.starts_with(b"[") {
        return Err(LineProblem::NoObject);
    }
    let marks: Marks<'_> = serde_json::from_slice(text).unwrap_or_default();
    Ok(match marks.origin() {
        Origin::Program => Some((of_program(text, line)?, None)),
        Origin::List => Some((of_export(text, line)?, None)),
        Origin::History(position) => Some((of_export(text, line)?, Some(position))),
        Origin::Watch(Watched::Value) => Some((of_export(text, line)?, None)),
        Origin::Watch(Watched::Topic) => {
            Some((Update { change: Change::Add, ..of_export(text, line)? }, None))
        }
        Origin::Watch(Watched::Other) => None,
        Origin::Series => return Err(LineProblem::Event),
        Origin::Failure => {
            let detail = marks.error.map_or("", RawValue::get).to_owned();
            return Err(LineProblem::Failed { detail });
        }
    })
}

#[derive(Deserialize)]
struct ProgramLine<'a> {
    topic: Cow<'a, str>,
    #[serde(borrow)]
    value: &'a RawValue,
}

/// The line of a program. Its other fields mean something to the program only, also `type`.
fn of_program(text: &[u8], line: u64) -> Result<Update, LineProblem> {
    let written: ProgramLine<'_> = serde_json::from_slice(text)?;
    let json = Bytes::copy_from_slice(written.value.get().as_bytes());
    Ok(Update::json(TopicPath::parse(&written.topic)?, json, line))
}

/// The line of an export. One that names no properties has a topic without any.
fn of_export(text: &[u8], line: u64) -> Result<Update, LineProblem> {
    let export = TopicLine::read(text)?;
    let topic_type = export.topic_type()?.unwrap_or(TopicType::Json);
    let specification = Some(Box::new(Specification::new(topic_type, export.properties()?)?));
    let value = export.value(topic_type)?;
    // A topic of some types cannot be null: it has no value yet.
    let change = match export.json() {
        Some(_) if value.is_some() || topic_type.allows_null() => Change::Set(value),
        _ => Change::Add,
    };
    let headers = written_headers(&export.headers()?);
    let topic = export.path;
    Ok(Update { topic, topic_type, specification, change, headers, line })
}

/// Headers without those that the cluster adds to the events of time series.
fn written_headers(headers: &Headers) -> Headers {
    let written = headers.iter().filter(|(name, _)| !name.starts_with('$'));
    // They were legal with the others.
    Headers::new(written.collect::<Vec<_>>()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::topic::value;

    /// An update in one line: topic, type, properties, headers, value.
    fn shown(text: &str) -> Result<String, String> {
        let Some((update, position)) =
            read(text.as_bytes(), 1).map_err(|problem| problem.to_string())?
        else {
            return Ok("nothing".to_owned());
        };
        let Update { topic, topic_type, specification, change, headers, .. } = update;
        let change = match change {
            Change::Add => "is added".to_owned(),
            Change::Set(value) => value::to_text(topic_type, value.as_deref()),
        };
        let properties =
            specification.map(|specification| format!(" {:?}", specification.properties()));
        let headers = if headers.is_empty() { String::new() } else { format!(" {headers:?}") };
        let at = position.map_or(String::new(), |position| format!(" at {position}"));
        Ok(format!("{topic} {topic_type}{}{headers} {change}{at}", properties.unwrap_or_default()))
    }

    #[test]
    fn the_lines_of_programs_are_read_as_ever() {
        for (text, expected) in [
            (r#"{"at":1,"topic":"a/b","value":{ "x" : 1.50 }}"#, r#"a/b json { "x" : 1.50 }"#),
            (r#"{"value":null,"topic":"c"}"#, "c json null"),
            // Fields with the names of exports that mean something else.
            (r#"{"topic":"a","type":"departure","value":"x"}"#, r#"a json "x""#),
            (r#"{"topic":"a","type":"double","value":{"beds":1}}"#, r#"a json {"beds":1}"#),
            (r#"{"topic":"a","type":"Feature","properties":{"x":1},"value":5}"#, "a json 5"),
            (
                r#"{"topic":"a","path":["x"],"headers":3,"kind":"x","position":{"x":1},"value":5}"#,
                "a json 5",
            ),
            (r#"{"topic":"a","version":3,"id":7,"error":null,"time":"now","value":5}"#, "a json 5"),
            (r#"{"topic":"a","type":"string","value":"x"}"#, r#"a json "x""#),
        ] {
            assert_eq!(shown(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn exports_come_back_with_types_properties_and_headers() {
        for (text, expected) in [
            (
                r#"{"id":"7","properties":{"CONFLATION":"off"},"topic":"a","type":"string","version":"78.3","value":"x","headers":{"$author":"ann","unit":"oz"}}"#,
                r#"a string {"CONFLATION": "off"} {"unit": "oz"} x"#,
            ),
            (
                r#"{"id":"7","properties":{},"topic":"a","type":"json","version":null,"value":null}"#,
                "a json {} is added",
            ),
            (r#"{"path":"a","type":"int64","value":5,"version":"78.3"}"#, "a int64 {} 5"),
            (r#"{"path":"a","value":5}"#, "a json {} 5"),
            (r#"{"topic":"a","type":"binary","index":"78.3","value":"AP8="}"#, "a binary {} AP8="),
            (
                r#"{"id":"7","position":"78.3","time":"2026-01-01T00:00:00Z","topic":"a","type":"double","value":"NaN"}"#,
                "a double {} NaN at 78.3",
            ),
            (
                r#"{"index":"5111811","kind":"value","ordinal":0,"position":"78.3","topic":"a","type":"string","value":"x"}"#,
                "a string {} x",
            ),
            (
                r#"{"index":"5111811","kind":"added","ordinal":0,"position":"78.3","topic":"a","value":null,"type":"json"}"#,
                "a json {} is added",
            ),
            (
                r#"{"index":"5111811","kind":"removed","ordinal":0,"position":"78.3","topic":"a","value":null}"#,
                "nothing",
            ),
            (
                r#"{"index":"5111811","kind":"reset","ordinal":0,"position":"78.3","topic":null,"value":null,"lineage":"1"}"#,
                "nothing",
            ),
        ] {
            assert_eq!(shown(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_is_wrong_with_a_line_is_named() {
        for (text, expected) in [
            ("nonsense", "expected ident at column 2; a line is"),
            (r#"{"topic":"a"}"#, "missing field `value`"),
            (r#"{"topic":"a//b","value":1}"#, "empty segment"),
            (r#"["a",{"x":1}]"#, "not an object"),
            (
                r#"{"id":"7","properties":{},"topic":"a","type":"json","version":"78.3"}"#,
                "--values",
            ),
            (r#"{"path":"a","type":"int46","value":1}"#, "\"int46\" is not a topic type"),
            (r#"{"path":"a","type":"int64","value":"x"}"#, "\"x\" is not a number"),
            (
                r#"{"path":"a","value":1,"properties":{"SIZE":"5"}}"#,
                "\"SIZE\" is not a topic property",
            ),
            (r#"{"error":{"status":503,"detail":"no quorum"}}"#, "no quorum"),
            (
                r#"{"author":"ann","edits":null,"event":3,"time":"2026-01-01T00:00:00Z","topic":"a","type":"json","value":5}"#,
                "topics append",
            ),
        ] {
            let refused = shown(text).unwrap_err();
            assert!(refused.contains(expected), "{text}: {refused}");
        }
    }
}
