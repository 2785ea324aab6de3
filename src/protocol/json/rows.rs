//! Answers with bare values, whose type is written once, beside them.

use std::collections::BTreeMap;

use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use super::fields::TypeName;
use super::values::BareValue;
use crate::queues::WireJob;
use crate::read::series::TimeSeriesPage;
use crate::read::{Row, UpdatePage};
use quorate_model::id::{Index, TopicId};
use quorate_model::topic::headers::Headers;

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields<'a> {
            path: &'a str,
            topic: TopicId,
            #[serde(rename = "type")]
            topic_type: TypeName,
            #[serde(skip_serializing_if = "Option::is_none")]
            properties: Option<&'a BTreeMap<String, String>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            value: Option<BareValue<'a>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            version: Option<Index>,
            #[serde(skip_serializing_if = "Option::is_none")]
            size: Option<u64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            headers: Option<Headers>,
            #[serde(skip_serializing_if = "Option::is_none")]
            derived: Option<bool>,
        }
        let topic_type = self.specification.topic_type;
        let properties = &self.specification.properties;
        let value = self.value.as_deref();
        let fields = Fields {
            path: &self.path,
            topic: self.topic,
            topic_type: TypeName(topic_type),
            properties: (!properties.is_empty()).then_some(properties),
            value: value.map(|value| BareValue(topic_type, Some(value))),
            version: self.version,
            size: self.size,
            headers: self.headers.as_deref().and_then(|map| Headers::from_bytes(map).ok()),
            derived: self.derived,
        };
        fields.serialize(serializer)
    }
}

impl Serialize for UpdatePage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields<'a> {
            topic: TopicId,
            #[serde(rename = "type")]
            topic_type: TypeName,
            values: Vec<Value<'a>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            next: Option<Index>,
            #[serde(skip_serializing_if = "Option::is_none")]
            purged_before: Option<Index>,
        }
        #[derive(Serialize)]
        struct Value<'a> {
            index: Index,
            wall_time_ms: u64,
            value: BareValue<'a>,
            #[serde(skip_serializing_if = "Headers::is_empty")]
            headers: Headers,
        }
        let values = self.values.iter().map(|value| Value {
            index: value.index,
            wall_time_ms: value.wall_time_ms,
            value: BareValue(self.topic_type, value.value.as_deref()),
            headers: value.headers(),
        });
        let fields = Fields {
            topic: self.topic,
            topic_type: TypeName(self.topic_type),
            values: values.collect(),
            next: self.next,
            purged_before: self.purged_before,
        };
        fields.serialize(serializer)
    }
}

impl Serialize for TimeSeriesPage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields<'a> {
            #[serde(rename = "type")]
            topic_type: TypeName,
            events: Vec<Event<'a>>,
            selected: u64,
        }
        #[derive(Serialize)]
        struct Event<'a> {
            sequence: u64,
            timestamp_ms: u64,
            author: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            original: Option<u64>,
            value: BareValue<'a>,
        }
        let events = self.events.iter().map(|event| Event {
            sequence: event.sequence,
            timestamp_ms: event.timestamp_ms,
            author: &event.author,
            original: event.original,
            value: BareValue(self.topic_type, event.value.as_deref()),
        });
        let topic_type = TypeName(self.topic_type);
        Fields { topic_type, events: events.collect(), selected: self.selected }
            .serialize(serializer)
    }
}

impl Serialize for WireJob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("id", &self.id)?;
        if !self.receipt.is_empty() {
            fields.serialize_entry("receipt", &self.receipt)?;
            fields.serialize_entry("lease_ms", &self.lease_ms)?;
        }
        fields.serialize_entry("path", &self.path)?;
        fields.serialize_entry("type", &TypeName(self.value.value_type))?;
        fields.serialize_entry(
            "value",
            &BareValue(self.value.value_type, self.value.bytes.as_deref()),
        )?;
        fields.serialize_entry("removed", &self.removed)?;
        fields.serialize_entry("headers", &self.headers)?;
        fields.serialize_entry("principal", &self.principal)?;
        fields.serialize_entry("position", &self.position)?;
        fields.serialize_entry("timestamp_ms", &self.timestamp_ms)?;
        fields.serialize_entry("attempt", &self.attempt)?;
        if let Some(error) = &self.error {
            fields.serialize_entry("error", error)?;
        }
        fields.end()
    }
}
