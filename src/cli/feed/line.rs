//! A line of an input as an update: what programs write, and what the exports of Quorate write.
//!
//! A line needs a topic and a value. Exports also have a topic's type and properties, and a value's headers. Every field
//! and line that has no effect is recorded in the load's findings.

use std::borrow::Cow;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::ReadOptions;
use super::fields::{Fields, Origin};
use super::findings::{Findings, Subject};
use quorate_domain::id::Position;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::json::export::Mark;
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
    /// It is a time series, and gets this event.
    Append { value: Option<Bytes>, time_ms: u64 },
    /// It is removed.
    Remove,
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
    /// Nothing says which occurrence is meant.
    #[error("the field {field:?} occurs twice; delete one of them")]
    Repeated {
        /// Its name.
        field: String,
    },
    /// `type`, `properties` or `headers` in a plain line.
    #[error(
        "the field {field:?} may describe the topic, or may be other data: to apply it, pass --typed; otherwise pass \
         --ignore-field {field}"
    )]
    Untyped {
        /// Its name.
        field: String,
    },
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

/// Reads the text of a line; none if it asks for nothing. An update of a history comes with its position.
///
/// # Errors
/// [`LineProblem`].
pub(super) fn read(
    text: &[u8],
    line: u64,
    options: &ReadOptions,
) -> Result<Option<(Update, Option<Position>)>, LineProblem> {
    // The library accepts an array as an object whose fields are in order.
    if text.starts_with(b"[") {
        return Err(LineProblem::NoObject);
    }
    let (fields, findings) = (Fields::of(text), &options.findings);
    let origin = fields.origin(options);
    let export = || of_export(text, line, findings);
    let update = match origin {
        Origin::Program => of_program(text, line)?,
        Origin::List => match TopicLine::read(text)?.mark()? {
            Mark::Derived => {
                findings.add(Subject::Derived, line, export()?.topic.as_str());
                return Ok(None);
            }
            // Its value is the last of the events that follow.
            Mark::Events(1..) => Update { change: Change::Add, ..export()? },
            _ => export()?,
        },
        // A plain line gets the loader's default properties, also with `--typed`.
        Origin::Typed if fields.has(&["topic"]) && !fields.has(&["properties"]) => {
            Update { specification: None, ..export()? }
        }
        Origin::Typed | Origin::History(_) => export()?,
        Origin::Watch => match of_watcher(text, &fields, line, options)? {
            Some(update) => update,
            None => return Ok(None),
        },
        Origin::Series => as_event(export()?, text)?,
        Origin::Failure => {
            let detail = fields.json("error").unwrap_or_default().to_owned();
            return Err(LineProblem::Failed { detail });
        }
    };
    let is_void = |name: &str| match name {
        "path" => fields.has(&["topic"]),
        "encoding" => {
            update.topic_type != TopicType::Binary || fields.text(name).as_deref() != Some("base64")
        }
        "headers" => !update.headers.is_empty() && !matches!(update.change, Change::Set(_)),
        _ => false,
    };
    fields.report_unused(origin, is_void, line, options)?;
    let position = if let Origin::History(position) = origin { Some(position) } else { None };
    Ok(Some((update, position)))
}

/// A line of `topics watch`; none if it is skipped.
fn of_watcher(
    text: &[u8],
    fields: &Fields<'_>,
    line: u64,
    options: &ReadOptions,
) -> Result<Option<Update>, LineProblem> {
    let export = || of_export(text, line, &options.findings);
    let [kind, reason, topic] =
        ["kind", "reason", "topic"].map(|name| fields.text(name).unwrap_or_default());
    let skipped = match (&*kind, &*reason) {
        ("value", _) if fields.json("transient") == Some("true") => Subject::Transient,
        ("value", _) => return export().map(Some),
        ("added" | "subscribed", _) => {
            return Ok(Some(Update { change: Change::Add, ..export()? }));
        }
        ("removed", "") | ("unsubscribed", "removed") => match options.removes {
            true => return Ok(Some(Update { change: Change::Remove, ..export()? })),
            false => Subject::Removal,
        },
        // The topic has only left the watcher's view, so it must not be removed.
        ("removed" | "unsubscribed" | "reset", _) => Subject::Interruption,
        // The end of a batch has no content.
        ("end", _) => return Ok(None),
        _ => Subject::UnknownEvent,
    };
    options.findings.add(skipped, line, &topic);
    Ok(None)
}

/// An update as an event of a time series, at the time in its line.
fn as_event(update: Update, text: &[u8]) -> Result<Update, LineProblem> {
    let time_ms = TopicLine::read(text)?.event_time_ms()?.ok_or(TopicLineError::Time)?;
    let Change::Set(value) = update.change else { return Err(LineProblem::NoValues) };
    Ok(Update { change: Change::Append { value, time_ms }, ..update })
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
fn of_export(text: &[u8], line: u64, findings: &Findings) -> Result<Update, LineProblem> {
    let export = TopicLine::read(text)?;
    let topic_type = export.topic_type()?.unwrap_or(TopicType::Json);
    let specification = Some(Box::new(Specification::new(topic_type, export.properties()?)?));
    let value = export.value(topic_type)?;
    // A topic of some types cannot be null: it has no value yet.
    let change = match export.json() {
        Some(_) if value.is_some() || topic_type.allows_null() => Change::Set(value),
        _ => Change::Add,
    };
    let headers = written_headers(&export.headers()?, findings);
    let topic = export.path;
    Ok(Update { topic, topic_type, specification, change, headers, line })
}

/// Headers without those that the cluster adds to the events of time series.
fn written_headers(headers: &Headers, findings: &Findings) -> Headers {
    if headers.iter().any(|(name, _)| name.starts_with('$')) {
        findings.add_metadata("time series headers");
    }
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
        let ignored = ["type", "properties", "headers"].map(str::to_owned).into();
        let Some((update, position)) =
            read(text.as_bytes(), 1, &ReadOptions { ignored, ..ReadOptions::default() })
                .map_err(|problem| problem.to_string())?
        else {
            return Ok("nothing".to_owned());
        };
        let Update { topic, topic_type, specification, change, headers, .. } = update;
        let change = match change {
            Change::Add => "is added".to_owned(),
            Change::Remove => "is removed".to_owned(),
            Change::Append { time_ms, .. } => format!("gets an event at {time_ms}"),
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
    fn no_field_is_ignored_silently() {
        for (text, is_typed, expected) in [
            (r#"{"topic":"a","value":1}"#, false, ""),
            (r#"{"topic":"a","value":1,"at":2,"quiet":3}"#, false, "at"),
            (r#"{"topic":"a","value":1,"path":"b","type":"int64"}"#, true, "path"),
            (r#"{"path":"a","value":1,"time":5,"encoding":"base64"}"#, false, "encoding time"),
            (r#"{"path":"a","type":"json","headers":{"a":"b"}}"#, false, "headers"),
            (r#"{"path":"a","type":"json","version":"7.0","value":1,"ttl":5}"#, false, "ttl"),
        ] {
            let options = ReadOptions {
                is_typed,
                ignored: vec!["quiet".to_owned()],
                ..ReadOptions::default()
            };
            read(text.as_bytes(), 1, &options).unwrap().unwrap();
            let warnings = options.findings.warnings();
            let names = warnings
                .iter()
                .map(|warning| warning.to_json()["name"].as_str().unwrap().to_owned());
            assert_eq!(names.collect::<Vec<_>>().join(" "), expected, "{text}");
        }
    }

    #[test]
    fn only_a_true_removal_removes_a_topic() {
        for (event, is_removal) in [
            (r#""removed""#, true),
            (r#""unsubscribed","reason":"removed""#, true),
            (r#""removed","reason":"deselected""#, false),
            (r#""unsubscribed","reason":"authorization""#, false),
            (r#""value","transient":true"#, false),
        ] {
            let text = format!(
                r#"{{"position":"7.0","ordinal":0,"topic":"a","value":null,"kind":{event}}}"#
            );
            for removes in [false, true] {
                let options = ReadOptions { removes, ..ReadOptions::default() };
                let change =
                    read(text.as_bytes(), 1, &options).unwrap().map(|(update, _)| update.change);
                assert_eq!(change, (removes && is_removal).then_some(Change::Remove), "{event}");
                assert_eq!(options.findings.warnings().is_empty(), change.is_some(), "{event}");
            }
        }
    }

    #[test]
    fn what_is_wrong_with_a_line_is_named() {
        for (text, expected) in [
            ("nonsense", "expected ident at column 2; a line is"),
            (r#"{"path":"a","value":1,"value":2}"#, "\"value\" occurs twice"),
            (
                r#"{"path":"a","type":"json","value":1,"version":"7.0","events":false}"#,
                "lacks the events",
            ),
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
                r#"{"author":"ann","edits":2,"event":3,"time":"2026-01-01T00:00:00Z","topic":"a","type":"json","value":5}"#,
                "topics edit",
            ),
        ] {
            let refused = shown(text).unwrap_err();
            assert!(refused.contains(expected), "{text}: {refused}");
        }
    }
}
