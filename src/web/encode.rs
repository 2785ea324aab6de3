//! Items as lines of JSON, for clients of the [JSON protocol](quorate_protocol::json).
//!
//! ```text
//! {"p":"78.4","last":true,"t":"17","v":{"bid":1943.5}}
//! {"item":{"t":"17","path":"prices/gold","type":"json"},"version":"78.4","v":{"bid":1943.5}}
//! ```
//!
//! Events begin with their position. A block's events are encoded once for all sessions, into the buffer that they are
//! sent from: values need no memory beside it.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use bytes::BytesMut;

use quorate_domain::id::Position;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::info::TopicInfo;
use quorate_gateway::delivery::item::{Encoding, Item, Slot};
use quorate_protocol::json;

/// Items as lines of JSON. Clients of it read headers and transient values, and no deltas.
pub(super) const JSON: Encoding = Encoding::new(Slot::Json, put);

/// The same for clients that have asked for deltas.
pub(super) const JSON_WITH_DELTAS: Encoding = JSON.with_deltas(&DELTAS);
static DELTAS: Encoding = Encoding::new(Slot::JsonDeltas, put_as_delta);

fn put_as_delta(buffer: &mut BytesMut, item: &Item<'_>) {
    let Item::Value {
        position,
        last,
        single,
        topic,
        topic_type,
        value: Some(value),
        headers,
        base: Some((version, base)),
        ..
    } = *item
    else {
        return put(buffer, item);
    };
    let Some(delta) = json::text_delta(topic_type.code(), base, value) else {
        return put(buffer, item);
    };
    let _infallible = put_head(buffer, position, last).and_then(|()| {
        write!(buffer, r#","t":"{}"{},"d":"#, topic.0, mark(single))?;
        buffer.extend_from_slice(&delta);
        write!(buffer, r#","base":"{version}""#)?;
        put_headers(buffer, headers)?;
        buffer.write_str("}\n")
    });
}

fn put(buffer: &mut BytesMut, item: &Item<'_>) {
    // A buffer in memory takes everything.
    let _infallible = put_item(buffer, item).and_then(|()| buffer.write_str("}\n"));
}

/// Appends an item without the end of its line.
fn put_item(buffer: &mut BytesMut, item: &Item<'_>) -> fmt::Result {
    match *item {
        Item::Value {
            position,
            last,
            single,
            topic,
            topic_type,
            value,
            headers,
            transient,
            ..
        } => {
            put_head(buffer, position, last)?;
            write!(buffer, r#","t":"{}"{},"v":"#, topic.0, mark(single))?;
            json::put_value(buffer, topic_type.code(), value);
            put_headers(buffer, headers)?;
            if transient { buffer.write_str(r#","transient":true"#) } else { Ok(()) }
        }
        Item::Current { version, topic, specification, value, headers } => {
            buffer.write_str(r#"{"item":{"#)?;
            put_topic(buffer, topic, &specification.properties)?;
            write!(buffer, r#"}},"version":"{version}""#)?;
            if value.is_some() {
                buffer.write_str(r#","v":"#)?;
                json::put_value(buffer, specification.topic_type, value);
            }
            put_headers(buffer, headers)
        }
        Item::CurrentEnd { count } => write!(buffer, r#"{{"bulk_end":{{"count":{count}}}"#),
        Item::Subscribed { position, last, topic } => {
            put_head(buffer, position, last)?;
            buffer.write_str(r#","sub":{"#)?;
            put_topic(buffer, topic, &topic.specification.properties())?;
            buffer.write_str("}")
        }
        Item::Unsubscribed { position, last, topic, reason, .. } => {
            put_head(buffer, position, last)?;
            write!(buffer, r#","unsub":{{"t":"{}","reason":"#, topic.0)?;
            json::put(buffer, &reason);
            buffer.write_str("}")
        }
        Item::Notified { position, listener, change, topic } => {
            put_head(buffer, position, false)?;
            write!(buffer, r#","note":{{"listener":{listener},"change":"#)?;
            json::put(buffer, &change);
            buffer.write_str(",")?;
            put_topic(buffer, topic, &topic.specification.properties())?;
            buffer.write_str("}")
        }
        Item::Begin { lineage, after } => {
            put_head(buffer, after, false)?;
            write!(buffer, r#","events":{{"lineage":"{}"}}"#, lineage.0)
        }
        Item::Reset { position, reason, lineage } => {
            put_head(buffer, position, false)?;
            buffer.write_str(r#","reset":{"reason":"#)?;
            json::put(buffer, &reason);
            write!(buffer, r#","lineage":"{}"}}"#, lineage.0)
        }
        Item::Initial { position, request, bulk } => {
            put_head(buffer, position, false)?;
            write!(buffer, r#","initial":{{"request":{request},"bulk":{bulk}}}"#)
        }
        Item::Progress { position } => {
            put_head(buffer, position, false)?;
            buffer.write_str(r#","progress":true"#)
        }
        Item::Lagged { position, skipped } => {
            put_head(buffer, position, false)?;
            write!(buffer, r#","lagged":{{"skipped":{skipped}}}"#)
        }
    }
}

/// The field `single`. It precedes the value, whose text clients keep as the base of deltas.
fn mark(single: bool) -> &'static str {
    if single { r#","single":true"# } else { "" }
}

/// Appends what every event begins with.
fn put_head(buffer: &mut BytesMut, position: Position, last: bool) -> fmt::Result {
    write!(buffer, r#"{{"p":"{position}""#)?;
    if last { buffer.write_str(r#","last":true"#) } else { Ok(()) }
}

/// Appends the fields that introduce a topic.
fn put_topic(
    buffer: &mut BytesMut,
    topic: &TopicInfo,
    properties: &BTreeMap<String, String>,
) -> fmt::Result {
    write!(buffer, r#""t":"{}","path":"#, topic.id.0)?;
    json::put_text(buffer, topic.path.as_str());
    write!(buffer, r#","type":"{}""#, topic.specification.topic_type())?;
    if !properties.is_empty() {
        buffer.write_str(r#","properties":"#)?;
        json::put(buffer, properties);
    }
    Ok(())
}

fn put_headers(buffer: &mut BytesMut, headers: &Headers) -> fmt::Result {
    if !headers.is_empty() {
        buffer.write_str(r#","h":"#)?;
        json::put(buffer, headers);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use quorate_domain::id::{Index, TopicId};
    use quorate_domain::topic::path::TopicPath;
    use quorate_domain::topic::specification::{Specification, TopicType};
    use quorate_protocol::delivery::{BulkMessage, Event, EventMessage, NewValue};
    use quorate_protocol::json::samples::{lines_of, native_messages};
    use quorate_protocol::kind;
    use quorate_protocol::topic::WireSpecification;

    fn line(item: &Item<'_>) -> String {
        let mut buffer = BytesMut::new();
        JSON.put(&mut buffer, item);
        String::from_utf8(buffer.to_vec()).unwrap()
    }

    fn info(id: TopicId, specification: &WireSpecification, path: &TopicPath) -> TopicInfo {
        let topic_type = TopicType::from_code(specification.topic_type).unwrap();
        let specification = Specification::new(topic_type, &specification.properties).unwrap();
        TopicInfo {
            id,
            path: path.clone(),
            specification: Arc::new(specification),
            added: Index(0),
            derivation: 0,
            owner_needs_permission: false,
        }
    }

    /// The line of the item that the native encoding writes as this message.
    fn line_of_event(message: &EventMessage) -> String {
        let (position, last, event) = match message {
            EventMessage::Begin { lineage, after } => {
                return line(&Item::Begin { lineage: *lineage, after: *after });
            }
            EventMessage::Event { position, last, event } => (*position, *last, event),
        };
        match event {
            Event::Subscribed { topic, specification, path } => {
                let topic = &info(*topic, specification, path);
                line(&Item::Subscribed { position, last, topic })
            }
            Event::Value(NewValue { topic, value, headers, transient, .. }) => {
                let (topic, value, transient) = (*topic, value.as_deref(), *transient);
                let is_json = value.is_some_and(|value| !value.is_empty());
                let topic_type = if is_json { TopicType::Json } else { TopicType::String };
                let base = None;
                line(&Item::Value {
                    position,
                    last,
                    single: false,
                    topic,
                    path: "",
                    topic_type,
                    value,
                    headers,
                    transient,
                    dealt: &[],
                    base,
                })
            }
            Event::Unsubscribed { topic, reason } => line(&Item::Unsubscribed {
                position,
                last,
                topic: *topic,
                path: "",
                reason: *reason,
            }),
            Event::Notified { listener, change, topic, specification, path } => {
                let (topic, listener) = (&info(*topic, specification, path), *listener);
                line(&Item::Notified { position, listener, change: *change, topic })
            }
            Event::Reset { reason, lineage } => {
                line(&Item::Reset { position, reason: *reason, lineage: *lineage })
            }
            Event::Progress => line(&Item::Progress { position }),
            Event::Initial { request, bulk } => {
                line(&Item::Initial { position, request: *request, bulk: *bulk })
            }
            Event::Lagged { skipped } => line(&Item::Lagged { position, skipped: *skipped }),
        }
    }

    /// The same for the streams of initial values; none for the messages that JSON clients are not sent.
    fn line_of_bulk(message: &BulkMessage) -> Option<String> {
        match message {
            BulkMessage::Item { version, topic, specification, path, value, headers } => {
                let (version, value) = (*version, value.as_deref());
                let topic = &info(*topic, specification, path);
                Some(line(&Item::Current { version, topic, specification, value, headers }))
            }
            BulkMessage::End { count, .. } => Some(line(&Item::CurrentEnd { count: *count })),
            BulkMessage::Begin(_) | BulkMessage::Row(_) => None,
        }
    }

    #[test]
    fn every_event_and_initial_value_has_its_golden_line() {
        let mut count = 0;
        for (name, kind, body) in native_messages() {
            let written = match kind {
                // JSON clients are sent whole values.
                kind::DELTA => continue,
                kind::EVENTS..=kind::LAGGED => {
                    line_of_event(&EventMessage::decode(kind, body).unwrap())
                }
                kind::BULK..=kind::BULK_END => {
                    match line_of_bulk(&BulkMessage::decode(kind, body).unwrap()) {
                        Some(line) => line,
                        None => continue,
                    }
                }
                _ => continue,
            };
            assert_eq!(written, lines_of(name), "{name}");
            count += 1;
        }
        assert_eq!(count, 20);
    }

    #[test]
    fn types_have_one_name() {
        for topic_type in TopicType::ALL {
            let text = format!("{{\"type\":\"{topic_type}\"}}");
            let read: WireSpecification = serde_json::from_str(&text).unwrap();
            assert_eq!(read.topic_type, topic_type.code());
        }
    }
}
