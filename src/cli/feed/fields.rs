//! The fields of a JSON line: which program wrote them, and which of them a load does not use.

use std::borrow::Cow;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::value::RawValue;

use super::ReadOptions;
use super::findings::Subject;
use super::line::LineProblem;
use quorate_domain::id::Position;
use quorate_domain::topic::json::topic_line::REPORTED;

/// The fields of a line, in their order and with repetitions.
#[derive(Debug, Default)]
pub(super) struct Fields<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

/// Who wrote a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A program, which may mean something else by `type`, `properties` and `headers`.
    Program,
    /// A program that uses these fields as `POST /v1/updates` does.
    Typed,
    /// A list of topics, or a state.
    List,
    /// A history, at this position.
    History(Position),
    /// `topics watch`.
    Watch,
    /// An event of `topics series`, or of a state.
    Series,
    /// A node that could not finish its list.
    Failure,
}

impl Origin {
    fn uses(self, field: &str) -> bool {
        match field {
            "topic" | "value" => true,
            "path" | "type" | "encoding" => self != Self::Program,
            "properties" | "headers" => !matches!(self, Self::Program | Self::Series),
            "events" | "derived" => self == Self::List,
            "kind" | "reason" => self == Self::Watch,
            "time" | "edits" => self == Self::Series,
            _ => false,
        }
    }

    /// The fields with which an export describes its source.
    fn metadata(self) -> &'static [&'static str] {
        match self {
            Self::List | Self::History(_) => &REPORTED,
            Self::Watch => &["position", "index", "ordinal"],
            Self::Series => &["event", "author", "text"],
            Self::Program | Self::Typed | Self::Failure => &[],
        }
    }
}

impl<'a> Fields<'a> {
    /// A text that is no JSON object has no fields.
    pub(super) fn of(text: &'a [u8]) -> Self {
        let mut parser = serde_json::Deserializer::from_slice(text);
        let fields = parser.deserialize_map(FieldsVisitor);
        fields.ok().filter(|_| parser.end().is_ok()).unwrap_or_default()
    }

    /// The JSON of a field; none if it is missing or null.
    pub(super) fn json(&self, name: &str) -> Option<&'a str> {
        let (_, value) = self.0.iter().rfind(|(other, _)| other == name)?;
        Some(value.get()).filter(|json| *json != "null")
    }

    /// A field that is a string.
    pub(super) fn text(&self, name: &str) -> Option<Cow<'a, str>> {
        serde_json::from_str::<Text<'a>>(self.json(name)?).ok().map(|Text(text)| text)
    }

    pub(super) fn has(&self, names: &[&str]) -> bool {
        names.iter().all(|name| self.json(name).is_some())
    }

    /// Exports are recognized by their position in the log.
    pub(super) fn origin(&self, options: &ReadOptions) -> Origin {
        let position = |name| self.text(name)?.parse::<Position>().ok();
        let has_place = position("version").or_else(|| position("index")).is_some();
        let (has_topic, has_path) = (self.has(&["topic"]), self.has(&["path"]));
        // A topic without a value has no position.
        let is_marked = has_path && !has_topic && (self.has(&["events"]) || self.has(&["derived"]));
        let is_listed =
            self.has(&["type"]) && (has_place || is_marked || self.has(&["id", "properties"]));
        match position("position") {
            Some(_) if self.has(&["ordinal", "kind"]) => Origin::Watch,
            Some(position) if self.has(&["time", "type"]) => Origin::History(position),
            _ if !has_topic && !has_path && self.has(&["error"]) => Origin::Failure,
            _ if (has_topic || has_path) && self.has(&["event", "author", "time"]) => {
                Origin::Series
            }
            _ if is_listed => Origin::List,
            _ if options.is_typed || has_path && !has_topic => Origin::Typed,
            _ => Origin::Program,
        }
    }

    /// Records every field that has no effect. `is_void` selects fields that lines of this origin use, but not this line.
    ///
    /// # Errors
    /// [`LineProblem`] if the field may have been meant to change what is stored.
    pub(super) fn report_unused(
        &self,
        origin: Origin,
        is_void: impl Fn(&str) -> bool,
        line: u64,
        options: &ReadOptions,
    ) -> Result<(), LineProblem> {
        let mut used = Vec::new();
        for (name, _) in &self.0 {
            let name: &str = name;
            if origin.uses(name) && !is_void(name) {
                if used.contains(&name) {
                    return Err(LineProblem::Repeated { field: name.to_owned() });
                }
                used.push(name);
            } else if options.ignored.iter().any(|ignored| ignored == name) {
                // The user expects this field.
            } else if let Some(field) = origin.metadata().iter().find(|field| **field == name) {
                options.findings.add_metadata(field);
            } else if origin == Origin::Program && matches!(name, "type" | "properties" | "headers")
            {
                return Err(LineProblem::Untyped { field: name.to_owned() });
            } else {
                options.findings.add(Subject::Field(name.to_owned()), line, "");
            }
        }
        Ok(())
    }
}

/// A string, which is only copied if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct FieldsVisitor;

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Fields<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
        let mut fields = Vec::new();
        while let Some((Text(name), value)) = map.next_entry()? {
            fields.push((name, value));
        }
        Ok(Fields(fields))
    }
}
